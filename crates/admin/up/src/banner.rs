//! The banner that `up` prints after start-up: the `ready:` line, notes on this run, and commands to try.

use super::READY_LIMIT;
use super::directory::LockedDirectory;
use std::path::Path;
use zeta_bft_config::{self as config, Settings, default_up_toml};
use zeta_bft_core::protocol::policy::KindName;
use zeta_bft_core::protocol::types::PersonaId;
use zeta_bft_harness::settings::PersonaSettings;
use zeta_bft_host::files;
use zeta_bft_host::paths::Paths;
use zeta_bft_host::permissions::shell_quote_path;
use zeta_bft_net::v1::QuorumView;
use zeta_bft_status::OverallStatus;

/// The banner. `view` is the warden's last answer, if it gave one.
pub(super) fn lines(directory: &LockedDirectory, dir: &Path, view: Option<&QuorumView>) -> Vec<String> {
    let settings = &directory.settings;
    let mut lines =
        vec![ready_line(directory, dir, view), format!("  ticks: {}", describe_ticks(settings, directory.vendor_clis))];
    lines.extend(config::status_page::url(settings).map(|url| format!("  status page: {url}")));
    if !settings.isolation {
        lines.push("  isolation off: all personas run as one user".into());
    }
    if settings.policy.drill {
        lines.push("  drill: repair budgets and cool-downs are disabled".into());
    }
    let observing = settings.policy.mode == zeta_bft_core::protocol::policy::Mode::Observe;
    if observing {
        lines.push("  mode observe: faults are recorded but not repaired".into());
    }
    lines.extend([String::new(), "Try in another terminal:".into()]);
    lines.extend(suggested_commands(&command_prefix(dir), view, observing));
    lines.extend([String::new(), "Events appear below. Use --verbose for full logs, Ctrl-C to stop.".into()]);
    lines
}

/// Builds the `ready:` line. Scripts wait for this line and read the metrics address from it.
fn ready_line(directory: &LockedDirectory, dir: &Path, view: Option<&QuorumView>) -> String {
    let announced = files::read_text(&directory.paths.metrics_address("warden"), files::SMALL_FILE);
    let metrics = match announced {
        Ok(address) => address.trim().to_owned(),
        Err(_) => directory.settings.warden_metrics.to_string(),
    };

    let q = directory.settings.q;
    let limit = READY_LIMIT.as_secs();
    let vendors = match view {
        Some(view) if view.status == OverallStatus::Healthy => format!("{} vendors", view.vendors_live),
        Some(view) => {
            format!(
                "{} vendors can vote, but {} after {limit} s (see `zeta-bft quorum`)",
                view.vendors_live, view.status
            )
        }
        None => format!("no answer from the warden after {limit} s"),
    };
    format!("ready: {vendors}, quorum of {q}, metrics http://{metrics}/metrics, state in {}", dir.display())
}

/// Describes the personas' commands, and whether they use the operator's credentials.
fn describe_ticks(settings: &Settings, asked_for_clis: bool) -> String {
    // The personas whose command is the default one, with or without `--vendor-clis`.
    let with_default_command = |vendor_clis| -> Vec<&str> {
        let Ok(defaults) = config::parse(&default_up_toml(vendor_clis), "default", &settings.paths) else {
            return Vec::new();
        };
        let has_default_command = |(name, persona): &(&PersonaId, &PersonaSettings)| {
            defaults.personas.get(name).is_some_and(|default| default.command == persona.command)
        };
        settings.personas.iter().filter(has_default_command).map(|(name, _)| name.as_str()).collect()
    };

    let with_demo = with_default_command(false);
    let with_cli = with_default_command(true);
    if with_demo.len() + with_cli.len() < settings.personas.len() {
        "the commands in your configuration".to_owned()
    } else if with_demo.is_empty() {
        "the vendor CLIs, with your credentials".to_owned()
    } else if !with_cli.is_empty() {
        format!(
            "the vendor CLI for {}, with your credentials; a demo command for {}",
            with_cli.join(", "),
            with_demo.join(", ")
        )
    } else if asked_for_clis {
        "a demo command, because claude, gemini and codex are not installed".to_owned()
    } else {
        "a demo command that uses no credentials (--vendor-clis runs the real CLIs)".to_owned()
    }
}

/// The commands to try in another terminal, each with an aligned comment. `zeta_bft` is how to call the program.
fn suggested_commands(zeta_bft: &str, view: Option<&QuorumView>, observing: bool) -> Vec<String> {
    let mut commands = vec![
        (format!("{zeta_bft} status"), "show what is wrong, if anything".to_owned()),
        (format!("{zeta_bft} quorum"), "show the health of every subject".to_owned()),
    ];
    let mut personas =
        view.into_iter().flat_map(|view| &view.subjects).filter(|subject| subject.kind == KindName::Persona);
    if let Some((name, pid)) = personas.find_map(|persona| Some((&persona.name, persona.pid?))) {
        let result = if observing { "detected" } else { "repaired" };
        commands.push((format!("kill -9 {pid}"), format!("crash {name} and watch it get {result}")));
        commands.push((format!("{zeta_bft} explain {name}"), "show what happened and why".into()));
    }
    commands.push((format!("{zeta_bft} history"), "list the repairs".into()));

    let width = commands.iter().map(|(command, _)| command.chars().count()).max().unwrap_or(0);
    commands.iter().map(|(command, purpose)| format!("  {command:width$}  # {purpose}")).collect()
}

/// The command prefix for examples: the program as it was called, plus `--dir` if that is needed.
fn command_prefix(dir: &Path) -> String {
    let program = std::env::args_os().next().unwrap_or_else(|| "zeta-bft".into());
    let program = shell_quote_path(Path::new(&program));
    if Paths::found().dir() == Some(dir) { program } else { format!("{program} --dir {}", shell_quote_path(dir)) }
}
