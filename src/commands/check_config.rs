//! `zeta-bft check-config`

mod diagnosis;
mod steps;

use self::steps::StepProblem;
use super::ask::print;
use std::collections::BTreeSet;
use std::io;
use std::path::PathBuf;
use std::process::ExitCode;
use zeta_bft_cli::error::Failure;
use zeta_bft_config::{self as config, ConfigError, Settings};
use zeta_bft_core::protocol::policy::Mode;
use zeta_bft_doctor::clis;
use zeta_bft_doctor::finding::FindingLevel;
use zeta_bft_doctor::set_up;
use zeta_bft_host::ownership::FileSystemView;
use zeta_bft_host::paths::Paths;
use zeta_bft_host::users::Users;
use zeta_bft_settings::toml_source::one_line_message;

/// Validate the configuration.
///
/// Without FILE, checks node.toml, conf.d, the roster, the keys and the journal. Also reports ladder steps that would be
/// refused at repair time. A configuration file must be UTF-8 and at most 4 MiB.
///
/// Exit code: 0 valid, 1 invalid.
#[derive(Debug, clap::Args)]
pub struct Args {
    /// Check only this file.
    file: Option<PathBuf>,
}

/// Validates the given file, or else this node's whole setup, and prints each note, warning and error. If there is no
/// error, also prints a summary of the configuration.
pub fn run(paths: &Paths, args: Args) -> Result<ExitCode, Failure> {
    let mut findings = Vec::new();
    let (settings, sources) = match &args.file {
        Some(file) => {
            // A pipe can be read only once.
            let sources = vec![config::files::read_argument(file)?];
            (config::check_sources(&sources, paths, &Users::OfThisMachine)?, sources)
        }
        None => {
            let settings = config::load(paths).map_err(|error| match &error {
                ConfigError::Unreadable { source, .. } if source.kind() == io::ErrorKind::NotFound => {
                    Failure::new(error).hint("run `zeta-bft init` to create a configuration")
                }
                _ => Failure::new(error),
            })?;
            findings = set_up::check(&FileSystemView::this(), &settings).findings;
            (settings, config::read_sources(paths).unwrap_or_default())
        }
    };

    let (errors, notes): (Vec<_>, Vec<_>) = findings.iter().partition(|finding| finding.level == FindingLevel::Error);
    for note in notes {
        say!("note: {}", note.text);
    }
    for error in &errors {
        complain!("error: {}", error.text);
        if let Some(fix) = &error.fix {
            complain!("  fix: {fix}");
        }
    }

    for (id, persona) in &settings.personas {
        for message in &persona.overridden {
            complain!("note: {id}: {message}");
        }
    }
    for note in clis::cli_setup_notes(&settings) {
        complain!("note: {note}");
    }
    for limit in config::limits::list_unmeasured(&settings) {
        complain!("warning: {}, so no model runs", limit.text);
        complain!("  fix: {}", limit.fix);
    }
    for (family, text) in clis::shared_model_family_warnings(&settings) {
        complain!("warning: {family}: {text}");
        complain!("  fix: {}", clis::SHARED_FAMILY_FIX);
    }

    for warning in sources.iter().flat_map(config::months::warnings) {
        complain!("warning: {}", one_line_message(&warning));
    }

    let problems = steps::find_problems(&settings);
    for problem in &problems {
        match problem {
            StepProblem::Error(text) => complain!("error: {text}"),
            StepProblem::Warning(text) => complain!("warning: {text}"),
        }
    }

    if !errors.is_empty() || problems.iter().any(|problem| matches!(problem, StepProblem::Error(_))) {
        return Ok(ExitCode::FAILURE);
    }

    print(&config_summary(&settings))?;
    if let Some(table) = &settings.diagnosis {
        print(&diagnosis::overview(&settings, table))?;
    }
    if let Some(posts) = &settings.posts {
        print(&zeta_bft_posts::view::render_overview(posts))?;
    }
    Ok(ExitCode::SUCCESS)
}

/// Summarises the configuration, including the quorum's two margins. One is how many voters can be unavailable without
/// blocking a repair. The other is how many can be mistaken, in addition to f faulty ones, without causing a wrong
/// repair.
fn config_summary(settings: &Settings) -> String {
    let policy = &settings.policy;
    let vendors: BTreeSet<_> = settings.personas.values().map(|persona| &persona.vendor).collect();
    let f = settings.f as usize;
    let q = settings.q as usize;
    let mode = match policy.mode {
        Mode::Observe => "observe (records the repairs it would make and changes nothing)",
        Mode::Act => "act (makes repairs)",
    };

    let margin = |repair: &str, eligible: usize| {
        format!(
            "  {repair}: needs {q} of {eligible} votes; tolerates {} unavailable and {} mistaken voters\n",
            eligible.saturating_sub(q),
            q.saturating_sub(f + 1),
        )
    };

    let listeners: Vec<_> = settings.tcp.iter().map(|(persona, tcp)| format!("{persona} on {}", tcp.listen)).collect();
    let tcp = match listeners[..] {
        [] => String::new(),
        _ => format!("TCP (mutual TLS): {}\n", listeners.join(", ")),
    };
    let subjects: Vec<_> = policy.subjects.keys().map(|subject| subject.as_str()).collect();

    format!(
        "OK: node {} of cluster {}\nmode: {mode}{}\ncommittee: {} personas from {} vendors, f = {f}, q = \
         {q}\n{}{}subjects: {}\n{tcp}policy {}\n",
        settings.node,
        settings.cluster,
        if policy.drill { "; DRILL: budgets or cool-downs are disabled" } else { "" },
        settings.personas.len(),
        vendors.len(),
        margin("repair of an agent", vendors.len().saturating_sub(1)),
        margin("repair of any other subject", vendors.len()),
        subjects.join(", "),
        policy.digest,
    )
}
