//! `zeta-bft init`: creates this node's configuration, keys and roster, then starts the committee.

use super::ask::{ask_overview, block_on, replace_controls};
use std::process::ExitCode;
use std::time::Duration;
use zeta_bft_causes::Cause;
use zeta_bft_cli::error::Failure;
use zeta_bft_config::{self as config, Settings, default_node_toml, roster};
use zeta_bft_core::protocol::policy::Mode;
use zeta_bft_core::protocol::types::{ClusterId, NodeId};
use zeta_bft_core::wire::Proto;
use zeta_bft_host::clock;
use zeta_bft_host::paths::{Paths, ServiceManager};
use zeta_bft_net::v1::QuorumRequest;
use zeta_bft_settings::manual;
use zeta_bft_settings::platform::current_platform;
use zeta_bft_setup::systemctl::{self, UnitStatus};
use zeta_bft_setup::{self as setup, SetupError, activation, outside};
use zeta_bft_status::problems::Severity;
use zeta_bft_status::tracker;

const DAY: Duration = Duration::from_hours(24);
const START_POLL: Duration = Duration::from_millis(200);
const WITHOUT_PERSONAS: &str = "No persona runs, and no vendor is contacted. The agents are copies of one program under \
    separate users, so the quorum protects against one agent that fails or is compromised. It does not protect against a \
    wrong probe or a bug that they share.";

/// Create this node's configuration, keys and roster, then start the committee.
///
/// An existing node.toml and existing keys are used, never overwritten. Units that you stopped, disabled or masked stay that way, and
/// your own units are not touched (see `zeta-bft adopt`).
#[derive(Debug, clap::Args)]
pub struct Args {
    /// Name of this node [default: the host name].
    #[arg(long)]
    node: Option<String>,
    /// Name of the cluster [default: zeta].
    #[arg(long)]
    cluster: Option<String>,
    /// Write the files, but do not enable or start any unit.
    #[arg(long)]
    no_start: bool,
    /// Run only the personas' agents, which guard k3s and your services. No vendor's CLI or account is needed.
    #[arg(long, conflicts_with = "refresh")]
    no_personas: bool,
    /// After a change to node.toml: start the units of added personas and stop those of removed ones.
    /// Changes nothing in /etc/zeta-bft, and restarts no daemon; see `zeta-bft apply`.
    #[arg(long, conflicts_with_all = ["node", "cluster"])]
    refresh: bool,
}

/// Creates the node's configuration, keys and roster, sets up and starts its units, and prints the next steps.
pub fn run(paths: &Paths, args: Args) -> Result<ExitCode, Failure> {
    // Every daemon's user must be able to read the configuration and the roster, whatever the shell's umask.
    rustix::process::umask(rustix::fs::Mode::from_raw_mode(0o022));
    if args.refresh {
        return refresh(paths, args.no_start);
    }

    if args.no_personas {
        check_personas_can_stay_stopped(paths)?;
    }

    let node = match &args.node {
        Some(name) => NodeId::new(name)?,
        None => NodeId::new(&host_name()).map_err(|error| Failure::new(error).hint("pass `--node NAME`"))?,
    };
    let cluster = ClusterId::new(args.cluster.as_deref().unwrap_or("zeta"))?;
    let has_names = args.node.is_some() || args.cluster.is_some();
    if has_names && paths.node_toml().exists() && !setup::is_initialised(paths) {
        let written = config::load(paths).map_err(super::config_failure)?;
        let file = paths.node_toml().display().to_string();
        for (what, was_given, written, wanted) in [
            ("node", args.node.is_some(), written.node.as_str(), node.as_str()),
            ("cluster", args.cluster.is_some(), written.cluster.as_str(), cluster.as_str()),
        ] {
            if was_given && written != wanted {
                return Err(Failure::new(format!("{file} already sets {what} to `{written}`, not `{wanted}`"))
                    .hint(format!("change `{what}` in {file}, or omit `--{what}`")));
            }
        }
    }

    let created =
        setup::initialise(paths, &default_node_toml(&cluster, &node)).map_err(|error| with_hint(paths, error))?;
    if args.no_personas {
        activation::keep_personas_stopped(&created.settings)
            .map_err(|error| Failure::new(format!("cannot mark the personas as stopped: {error}")))?;
    }
    for path in &created.written {
        say!("wrote {}", path.display());
    }
    say!(
        "signed roster {} for node {} in cluster {}: {} personas, f = {}, q = {}",
        created.roster.epoch(),
        created.roster.node(),
        created.roster.cluster(),
        created.settings.personas.len(),
        created.roster.f(),
        created.roster.q()
    );

    // If issuing the TLS certificates fails, report it but continue. Agents load the certificates whenever they appear.
    let certified =
        if created.settings.tcp.is_empty() { Ok(()) } else { super::certify::certify_at_init(paths, &created.roster) };
    if let Err(failure) = &certified {
        complain!("{failure}");
    }

    let mut code = ExitCode::SUCCESS;
    let mut program = "zeta-bft".to_owned();
    if let Some(dir) = paths.dir() {
        program += &format!(" --dir {}", dir.display());
    } else {
        let retire_removed = false;
        code = update_system(&created.settings, args.no_start, retire_removed);
        if !args.no_start {
            await_start(paths)?;
            if let Some(url) = config::status_page::url(&created.settings) {
                say!("status page: {url}");
            }
        }
    }

    if args.no_personas {
        say!("\n{WITHOUT_PERSONAS}");
    } else {
        print_model_runs(&created.settings, &program);
    }

    say!("\nnext:");
    say!("  move {} off this node: this key can change who votes", paths.operator_key().display());
    if paths.ca_key().exists() {
        say!("  move {} off this node too: this key signs the TLS certificates", paths.ca_key().display());
    }
    if !current_platform().is_nixos() {
        say!("  review {}; after editing it, run `{program} apply`", paths.node_toml().display());
    }
    if created.settings.page.destinations().is_empty() {
        say!(
            "  pages are only logged. To receive them, {} (see {}), and run `{program} test-page`",
            current_platform().add_table_advice("page", paths.node_toml()),
            manual::page_path("paging.md")
        );
    }
    match created.settings.policy.mode {
        Mode::Observe => say!(
            "  mode is observe, so nothing is repaired yet. When `{program} history` shows the repairs that you expect, {}",
            current_platform().set_mode_advice(&program, "act")
        ),
        Mode::Act => say!(
            "  mode is act, so faults are repaired. To only record them, {}",
            current_platform().set_mode_advice(&program, "observe")
        ),
    }
    if let Some(hint) = zeta_bft_setup::guard::unguarded_k3s_hint(&created.settings) {
        say!("  {hint}");
    }
    if args.no_personas {
        say!("  to guard a service, run `zeta-bft guard UNIT`");
    }

    Ok(if certified.is_ok() { code } else { ExitCode::FAILURE })
}

/// Fails unless `--no-personas` can be used: only in the first `init` of a node with systemd, and not on NixOS.
fn check_personas_can_stay_stopped(paths: &Paths) -> Result<(), Failure> {
    if ServiceManager::for_paths(paths) == ServiceManager::Up {
        return Err(Failure::new("--no-personas needs systemd; `up` starts every persona").code(2));
    }
    if current_platform().is_nixos() {
        return Err(Failure::new("NixOS manages this node's units").hint("set zeta.bft.personas.NAME.stopped = true"));
    }
    if setup::is_initialised(paths) {
        let settings = config::load(paths).map_err(super::config_failure)?;
        let personas: Vec<_> = settings.personas.keys().cloned().collect();
        let hint = format!("to turn its personas off, {}", activation::stop_personas_instruction(&settings, &personas));
        return Err(Failure::new(SetupError::Finished { roster: paths.roster() }).hint(hint));
    }
    Ok(())
}

/// Says how often the personas with a `quiet_interval` run their models, and where their answers are.
fn print_model_runs(settings: &Settings, program: &str) {
    let mut names = Vec::new();
    let mut runs = 0;
    for (name, persona) in &settings.personas {
        let Some(interval) = persona.work.reporting.quiet_interval else { continue };
        names.push(name.as_str());
        runs += DAY.as_millis().div_ceil(interval.max(persona.tick_interval).as_millis());
    }

    if let Some(first) = names.first() {
        say!("\nmodel runs on a healthy node: {runs} a day in total for {} (`quiet_interval`)", names.join(", "));
        say!("`{program} explain {first}` shows what {first} reports");
    }
}

/// Waits up to `START_LIMIT` for the agents to report to the warden, then prints the node's status. Does nothing if the
/// warden does not answer.
fn await_start(paths: &Paths) -> Result<(), Failure> {
    let deadline = clock::deadline(tracker::START_LIMIT);
    block_on(async {
        while let Ok(overview) = ask_overview(paths, QuorumRequest::default()).await {
            // Wait only for start-up problems above notice severity. A mere notice, such as a persona's unfinished
            // first tick, can last for minutes.
            let is_starting =
                overview.problems.iter().any(|p| p.cause == Cause::Starting && p.severity > Severity::Notice);
            if !is_starting || clock::is_past(deadline) {
                let more = if overview.problems.is_empty() { "" } else { "; see `zeta-bft status`" };
                say!("\n{}: {}{more}", replace_controls(overview.status_text()), overview.totals_text());
                break;
            }
            tokio::time::sleep(START_POLL).await;
        }
        Ok(())
    })
}

/// Updates the units to match a changed configuration.
fn refresh(paths: &Paths, no_start: bool) -> Result<ExitCode, Failure> {
    if let Some(dir) = paths.dir() {
        let message = format!("{} has no systemd units to refresh", dir.display());
        return Err(Failure::new(message).hint("use `--refresh` without `--dir`"));
    }
    let settings = config::load(paths).map_err(super::config_failure)?;
    if current_platform().is_nixos() {
        say!(
            "nothing to refresh: NixOS manages the units. To change them, {}",
            current_platform().apply_config_advice()
        );
        return Ok(ExitCode::SUCCESS);
    }

    let roster_check =
        roster::load(&paths.roster(), &Proto).and_then(|roster| roster::check_matches_settings(&roster, &settings));
    roster_check.map_err(super::config_failure)?;

    let retire_removed = true;
    let code = update_system(&settings, no_start, retire_removed);
    say!("\nnext: running daemons keep their old configuration until you run `zeta-bft apply`");
    if let Some(hint) = zeta_bft_setup::guard::unguarded_k3s_hint(&settings) {
        say!("  {hint}");
    }
    Ok(code)
}

/// Updates the agents' sandbox and, unless `no_start`, activates the units. With `retire_removed`,
/// also stops the units of removed personas. A failed step is reported and the others still run.
fn update_system(settings: &Settings, no_start: bool, retire_removed: bool) -> ExitCode {
    let mut failed = false;

    if let Err(failure) = zeta_bft_setup::agent_sandbox::update(settings) {
        failed = true;
        complain!("{failure}");
    }

    if no_start {
        say!("no units were enabled or started (--no-start)");
    } else if current_platform().is_nixos() {
        say!("NixOS enables the units. To start them, run `systemctl restart zeta-bft.target`");
    } else if !systemctl::is_systemd_running() {
        say!("systemd is not running, so no units were enabled or started");
    } else if let Err(failure) = activate_units(settings, retire_removed) {
        failed = true;
        complain!("{failure}");
    }
    if failed { ExitCode::FAILURE } else { ExitCode::SUCCESS }
}

/// Enables and starts new units. With `retire_removed`, also stops those of removed personas.
fn activate_units(settings: &Settings, retire_removed: bool) -> Result<(), Failure> {
    let paths = &settings.paths;
    let policy = &settings.policy;
    let links = outside::enabled_units();
    let unusable =
        |error| Failure::new(format!("cannot use {}: {error}", activation::known_units_file(paths).display()));
    let known = activation::load_known_units(paths, policy, &links).map_err(unusable)?;

    systemctl::run(&["daemon-reload"])?;
    let mut plan = activation::plan_activation(policy, settings.fleet.is_some(), &links, &known, UnitStatus::read)?;
    for note in &plan.notes {
        say!("{note}");
    }
    for unit in &plan.missing {
        complain!("error: unit {unit} does not exist. Install it, then run `zeta-bft init --refresh`");
    }

    let retired = !retire_removed || run_systemctl(&["disable", "--now"], &plan.retire);
    let enabled = run_systemctl(&["enable"], &plan.enable);
    if enabled {
        plan.known_units.extend(plan.enable);
    }
    activation::save_known_units(paths, &plan.known_units).map_err(unusable)?;
    let started = run_systemctl(&["start"], &plan.start);

    if retired && enabled && started && plan.missing.is_empty() {
        return Ok(());
    }
    Err(Failure::new("the configuration is complete, but not all units were set up")
        .hint("find the cause with `journalctl -u UNIT`; `zeta-bft init --refresh` then shows what is left to do"))
}

/// Prints and runs `systemctl VERB UNITS`, unless `units` is empty. Returns false if the command failed.
fn run_systemctl(verb: &[&str], units: &[String]) -> bool {
    if units.is_empty() {
        return true;
    }
    let args: Vec<_> = verb.iter().copied().chain(units.iter().map(String::as_str)).collect();
    say!("systemctl {}", args.join(" "));
    if let Err(error) = systemctl::run(&args) {
        complain!("error: {error}");
        return false;
    }
    true
}

fn with_hint(paths: &Paths, error: SetupError) -> Failure {
    let hint = match &error {
        SetupError::Finished { .. } if ServiceManager::for_paths(paths) == ServiceManager::Systemd => &format!(
            "check it with `zeta-bft check-config`; after changing {}, {}",
            current_platform().configuration_name(),
            current_platform().apply_config_advice()
        ),
        SetupError::Finished { .. } => "check it with `zeta-bft check-config`",
        SetupError::EarlierJournal { .. } => "restore the roster, or move the journal away to start over",
        SetupError::DamagedJournal { .. } => {
            "restore the journal and the roster, or move the journal away to start over"
        }
        SetupError::NoUser { .. } => &current_platform().create_users_advice(),
        SetupError::Io { .. } if ServiceManager::for_paths(paths) == ServiceManager::Systemd => {
            "run it as root, or with `--dir DIR`"
        }
        _ => return Failure::new(error),
    };
    Failure::new(error).hint(hint)
}

/// The host name in lower case, without its domain.
pub(super) fn host_name() -> String {
    let name = std::fs::read_to_string("/proc/sys/kernel/hostname").unwrap_or_default().to_lowercase();
    name.trim().split('.').next().unwrap_or_default().to_owned()
}
