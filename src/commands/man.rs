//! `zeta-bft man`: prints the man page.

use super::ask::print;
use std::io::Write as _;
use std::process::ExitCode;
use zeta_bft_cli::error::Failure;

pub fn run() -> Result<ExitCode, Failure> {
    let mut text = Vec::new();
    clap_mangen::Man::new(super::command_line()).render(&mut text)?;

    // Put all subcommands on one page, so that it can be searched.
    for mut command in super::command_line().get_subcommands().filter(|command| !command.is_hide_set()).cloned() {
        command.build();
        writeln!(text, ".SH \"{}\"", command.get_name().to_uppercase())?;
        let has_examples = command.get_after_help().is_some();
        let page = clap_mangen::Man::new(command);
        page.render_description_section(&mut text)?;
        page.render_options_section(&mut text)?;
        if has_examples {
            page.render_extra_section(&mut text)?;
        }
    }
    print(&with_example_sections(&String::from_utf8_lossy(&text)))?;
    Ok(ExitCode::SUCCESS)
}

/// Turns each EXTRA section from `clap_mangen`, which has the examples as running text, into an EXAMPLES section with
/// one example per line.
fn with_example_sections(page: &str) -> String {
    let mut sections = page.split(".SH EXTRA\nExamples:\n");
    let mut text = sections.next().unwrap_or_default().to_owned();
    for section in sections {
        let (examples, rest) = section.split_at(section.find("\n.SH").map_or(section.len(), |at| at + 1));
        text += &format!(".SH EXAMPLES\n.nf\n{examples}.fi\n{rest}");
    }
    text
}
