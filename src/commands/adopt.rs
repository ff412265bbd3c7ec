//! `zeta-bft adopt`

use std::path::Path;
use std::process::ExitCode;
use std::time::Duration;
use zeta_bft_adopt::change::Adopter;
use zeta_bft_adopt::plan::{self, AdoptRequest, AdoptionPlan, INSTALLED_PROGRAM, UnitDecision};
use zeta_bft_adopt::{AdoptError, root_access};
use zeta_bft_cli::error::Failure;
use zeta_bft_config::default_node_toml;
use zeta_bft_core::protocol::types::{ClusterId, NodeId, PersonaId};
use zeta_bft_host::paths::{Paths, ServiceManager};
use zeta_bft_settings::platform::current_platform;
use zeta_bft_setup::{self as setup, systemctl};
use zeta_bft_untrusted as untrusted;

/// Guard personas that already run as shell loops in your own systemd units.
///
/// Without options, shows a plan and changes nothing. Your unit files and scripts are never edited: a drop-in makes each unit run
/// the wrapper instead of the loop. Stopped, disabled and masked units stay that way. Works before or after `zeta-bft init`.
///
/// Exit code: 0 success, 1 a unit cannot be adopted or a step failed.
#[derive(Debug, clap::Args)]
pub(crate) struct Args {
    /// Only these personas [default: all].
    #[arg(value_name = "PERSONA")]
    personas: Vec<String>,
    /// Carry out the plan. Restarts running loops. Safe to repeat after an interruption.
    #[arg(long)]
    apply: bool,
    /// Remove what --apply added, and restart running units with their own loops.
    #[arg(long, conflicts_with_all = ["apply", "interval", "command"])]
    undo: bool,
    /// Time between ticks, such as 60s [default: the loop's sleep].
    #[arg(long, value_parser = zeta_bft_settings::duration::parse_argument, value_name = "DURATION")]
    interval: Option<Duration>,
    /// The command of one tick, for a single persona whose loop cannot be read.
    #[arg(last = true, value_name = "COMMAND")]
    command: Vec<String>,
}

/// Prints the plan for adopting the personas' units. With `--apply` carries it out, and with `--undo` reverts it.
pub(crate) fn run(paths: &Paths, args: Args) -> Result<ExitCode, Failure> {
    check_preconditions(paths, &args)?;
    let personas = resolve_personas(paths, &args)?;
    // Make new files world-readable, because every daemon's user reads the configuration.
    rustix::process::umask(rustix::fs::Mode::from_raw_mode(0o022));

    let say = |line: &str| say!("{line}");
    let adopter = if args.apply || args.undo { Some(Adopter::lock(paths, &say).map_err(with_hint)?) } else { None };
    if args.undo
        && let Some(adopter) = &adopter
    {
        match adopter.undo(&personas).map_err(with_hint)? {
            0 => say!("nothing to undo"),
            count => say!("restored {count} unit(s). zeta-bft does not guard them any more."),
        }
        return Ok(ExitCode::SUCCESS);
    }

    let node = NodeId::new(&super::init::host_name()).or_else(|_| NodeId::new("node"))?;
    let request = AdoptRequest { personas, command: args.command, interval: args.interval };
    let plan = plan::build(paths, default_node_toml(&ClusterId::new("zeta")?, &node), &request).map_err(with_hint)?;
    print_plan(paths, &plan);
    for (user, units) in &plan.units_by_user {
        let lines = super::ask::block_on(async { Ok(root_access::warning_lines(user, units).await) })?;
        for line in &lines {
            say!("{}", untrusted::strip_controls(line).replace(['\n', '\r'], " "));
        }
        if !lines.is_empty() {
            say!("");
        }
    }

    let any_step = |test: fn(&UnitDecision) -> bool| plan.personas.iter().any(|entry| test(&entry.decision));
    if any_step(|step| matches!(step, UnitDecision::Refuse(_))) {
        return Err(Failure::new("some units cannot be adopted; nothing was changed").hint(
            "fix the cause, name only the other personas, or give the command of one tick: \
             `zeta-bft adopt PERSONA --interval 60s -- PROGRAM ARGUMENTS`",
        ));
    }

    let adopts = any_step(|step| matches!(step, UnitDecision::Adopt(_)));
    match adopter {
        Some(adopter) => adopter.apply(&plan).map_err(with_hint)?,
        None if adopts => {
            say!("Nothing was changed. To carry out this plan, run the same command with --apply.");
            return Ok(ExitCode::SUCCESS);
        }
        None => {}
    }

    if !adopts && !any_step(|step| matches!(step, UnitDecision::AlreadyAdopted)) {
        say!("Nothing to adopt.");
    } else if setup::is_initialised(paths) {
        say!("\nnext: check the result with `zeta-bft quorum`. To revert: zeta-bft adopt --undo");
    } else {
        say!("\nnext: start monitoring with `zeta-bft init`. To revert: zeta-bft adopt --undo");
    }
    Ok(ExitCode::SUCCESS)
}

/// Resolves the persona names in `args`. Before `init`, uses the default configuration.
fn resolve_personas(paths: &Paths, args: &Args) -> Result<Vec<PersonaId>, Failure> {
    let default = default_node_toml(&ClusterId::new("zeta")?, &NodeId::new("node")?);
    let settings = if paths.node_toml().exists() {
        zeta_bft_config::load(paths)
    } else {
        zeta_bft_config::parse(&default, "node.toml", paths)
    };
    let names = settings.map(|settings| super::names::NameResolver::for_personas(&settings));
    let resolve = |typed: &String| {
        let name = match &names {
            // `--undo` also accepts a persona that is no longer configured.
            Ok(names) if args.undo => names.resolve_or_keep(typed, 1)?,
            Ok(names) => names.resolve(typed, 1)?,
            Err(_) => typed.clone(),
        };
        PersonaId::new(&name).map_err(|error| Failure::new(error).code(2))
    };
    args.personas.iter().map(resolve).collect()
}

/// Fails, with a hint, if `adopt` cannot run with these arguments, as this user or on this machine.
fn check_preconditions(paths: &Paths, args: &Args) -> Result<(), Failure> {
    let (problem, hint) = if ServiceManager::for_paths(paths) == ServiceManager::Up {
        ("`adopt` works on this node's systemd units", "run it without `--dir` and ZETA_BFT_DIR")
    } else if !args.command.is_empty() && args.personas.len() != 1 {
        ("a command applies to exactly one persona", "zeta-bft adopt PERSONA -- PROGRAM ARGUMENTS")
    } else if (args.apply || args.undo) && !rustix::process::geteuid().is_root() {
        ("only root can change units", "run it with sudo")
    } else if args.undo {
        return Ok(());
    } else if current_platform().is_nixos() {
        ("units on NixOS come from its configuration", "set the personas' options in the zeta-bft NixOS module")
    } else if !systemctl::is_systemd_running() {
        ("systemd is not running", "run `adopt` on the node that has the units")
    } else if !Path::new(INSTALLED_PROGRAM).exists() {
        ("/usr/bin/zeta-bft does not exist", "install the zeta-bft package first")
    } else {
        return Ok(());
    };
    Err(Failure::new(problem).hint(hint))
}

/// Prints what would happen to each persona's unit. If any is to be adopted, also warns of personas that share a user.
fn print_plan(paths: &Paths, plan: &AdoptionPlan) {
    let mut adopts = false;
    for entry in &plan.personas {
        let persona = &entry.persona;
        let unit = &entry.unit;
        match &entry.decision {
            UnitDecision::AlreadyAdopted => say!("{persona}: {unit} is already adopted"),
            UnitDecision::Skip(reason) => say!("{persona}: skipping {unit}: {reason}"),
            UnitDecision::Refuse(reason) => {
                say!("{persona}: cannot adopt {unit}: {}", untrusted::strip_controls(&reason.to_string()))
            }
            UnitDecision::Adopt(adoption) => {
                adopts = true;
                say!("{persona}: adopt {unit}");
                let files = adoption.files.iter().map(|file| ("new file", file.path.display().to_string()));
                for (label, text) in adoption.details.iter().cloned().chain(files) {
                    say!("  {label:12} {}", untrusted::strip_controls(&text).replace(['\n', '\r'], " "));
                }
            }
        }
        say!("");
    }

    if !adopts {
        return;
    }
    if plan.new_node_toml.is_some() {
        say!("{} does not exist yet; the default one will be written.\n", paths.node_toml().display());
    }

    for (user, personas) in &plan.shared_users {
        say!(
            "Shared user: {user} runs {}. This needs allow_shared_uid = true, and `quorum` shows",
            personas.join(", ")
        );
        say!("\"isolation off\". One faulty or compromised persona can then:");
        say!("  - read the others' logins and API keys, and change their CLIs and files;");
        say!("  - kill or impersonate the others' wrappers, so that they look failed or healthy.");
        say!("Agents keep their own users and keys, so it cannot forge votes, unless {user} can become root.\n");
    }
}

fn with_hint(error: AdoptError) -> Failure {
    let hint = match &error {
        AdoptError::Config(_) => "run `zeta-bft check-config`".to_owned(),
        AdoptError::UnknownPersona { .. } => "add its [personas.NAME] section to node.toml first".to_owned(),
        AdoptError::RolledBack { unit, .. } => format!("see `journalctl -u {unit}` and `systemctl cat {unit}`"),
        AdoptError::Command(_) | AdoptError::Io { .. } => "fix the cause, then run the same command again".to_owned(),
        AdoptError::InvalidSystemdReply { .. } | AdoptError::Locked | AdoptError::RepairRunning => {
            return Failure::new(error);
        }
    };
    Failure::new(error).hint(hint)
}
