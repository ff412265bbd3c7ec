//! `zeta-bft doctor`

use super::ask::{ask_history, ask_overview, block_on, json_line, print, read_all};
use super::terminal::Terminal;
use std::process::ExitCode;
use zeta_bft_cli::error::Failure;
use zeta_bft_doctor::finding::DoctorReport;
use zeta_bft_doctor::{self as doctor, WardenAnswers};
use zeta_bft_host::paths::Paths;
use zeta_bft_net::v1::QuorumRequest;
use zeta_bft_status::problems::Problem;

/// Check this node and print each problem with its fix.
///
/// Changes nothing. Run it as root: checks that need more access are reported as skipped.
///
/// Exit code: 0 no problems, 1 warnings, 2 errors.
#[derive(Debug, clap::Args)]
pub struct Args {
    /// Print the report as one JSON object.
    #[arg(long)]
    json: bool,
}

pub fn run(paths: &Paths, args: Args) -> Result<ExitCode, Failure> {
    let sections = block_on(async {
        let (answers, problems) = query_warden(paths).await;
        Ok(doctor::examine(paths, &answers, &problems).await)
    })?;
    let report = DoctorReport::from_sections(&sections);
    print(&if args.json { json_line(&report)? } else { format_for_terminal(&report.render(), Terminal::stdout()) })?;
    Ok(ExitCode::from(report.exit_code()))
}

/// Colours the level that begins each finding, and wraps the text beside it.
fn format_for_terminal(report: &str, terminal: Terminal) -> String {
    const TEXT_COLUMN: usize = "warning  ".len();
    let line = |line: &str| {
        if may_be_bare_command(line) {
            return format!("{line}\n");
        }

        let (level, rest) = line.split_at(line.find(' ').unwrap_or(0));
        terminal.wrap(&(terminal.paint_status_word(level) + rest), TEXT_COLUMN) + "\n"
    };
    report.lines().map(line).collect()
}

/// Whether `line` may be a fix that is only a command, which must not be wrapped. Such a fix is indented, has no
/// backquotes, and changes a unit or a file.
fn may_be_bare_command(line: &str) -> bool {
    line.starts_with(' ') && !line.contains('`') && (line.contains("systemctl ") || line.contains(" /"))
}

/// Asks the warden for the committee's status, the repair history and its list of problems.
async fn query_warden(paths: &Paths) -> (WardenAnswers, Vec<Problem>) {
    let history = async { read_all(ask_history(paths, None).await?).await };
    match ask_overview(paths, QuorumRequest::default()).await.map_err(|silence| silence.to_string()) {
        Ok(overview) => {
            let history = history.await.map_err(|silence| silence.to_string());
            (WardenAnswers { view: Ok(overview.view), history }, overview.problems)
        }
        Err(why) => (WardenAnswers { view: Err(why.clone()), history: Err(why) }, Vec::new()),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_fix_that_is_a_command_is_not_wrapped() {
        for command in
            ["systemctl unmask a.service && systemctl start a.service", "chown -h root /opt/a/rather/long/path"]
        {
            let report = format!("         fix: {command}\n");
            assert_eq!(format_for_terminal(&report, Terminal::without_colour(40)), report);
        }
    }
}
