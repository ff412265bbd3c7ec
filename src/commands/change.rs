//! `zeta-bft mode`, `apply`, `member` and `rotate-key`

use std::path::PathBuf;
use std::process::ExitCode;
use zeta_bft_change::{self as change, ChangeOptions, ChangeRequest, KeyOwner, NewMember};
use zeta_bft_cli::error::Failure;
use zeta_bft_core::protocol::policy::Mode;
use zeta_bft_core::protocol::types::PersonaId;
use zeta_bft_host::paths::{Paths, ServiceManager};

/// Show the mode, or switch between observing and repairing.
///
/// Edits `mode` in the configuration and restarts the daemons one at a time. Personas keep running.
#[derive(Debug, clap::Args)]
pub(super) struct ModeArgs {
    /// The new mode. Without it, the current one is printed.
    mode: Option<ModeArg>,
    #[command(flatten)]
    options: ChangeOptions,
}

#[derive(Clone, Copy, Debug, clap::ValueEnum)]
enum ModeArg {
    /// Only record the repairs that would be made.
    Observe,
    /// Make repairs.
    Act,
}

/// Load a changed configuration into the running committee.
///
/// Checks the configuration, signs a new roster if personas, f or q changed, and restarts the outdated daemons one at a time. A
/// persona restarts between two ticks. Units that you stopped stay stopped. If it is interrupted, run it again.
#[derive(Debug, clap::Args)]
pub(super) struct ApplyArgs {
    /// Also restart the daemons that are up to date, for example after changing a unit or an environment file.
    #[arg(long)]
    restart_all: bool,
    #[command(flatten)]
    options: ChangeOptions,
}

/// Add a persona to the committee, or remove one.
#[derive(Debug, clap::Args)]
pub(super) struct MemberArgs {
    #[command(subcommand)]
    command: MemberCommand,
}

#[derive(Debug, clap::Subcommand)]
enum MemberCommand {
    /// Add a persona: its settings, key, users and units, and a new roster.
    ///
    /// Example: zeta-bft member add riven --vendor xai-grok --operator-key /run/operator.pem
    Add {
        #[command(flatten)]
        member: NewMember,
        #[command(flatten)]
        options: ChangeOptions,
    },
    /// Remove a persona. Its settings become comments; its key, home and receipts are kept.
    Remove {
        /// The persona's name.
        #[arg(value_parser = |name: &str| PersonaId::new(&name.to_lowercase()))]
        name: PersonaId,
        /// Also set q, the number of vendors that must agree.
        #[arg(long, value_name = "Q")]
        quorum: Option<u32>,
        #[command(flatten)]
        options: ChangeOptions,
    },
}

/// Replace the key of a persona, the warden or the operator.
///
/// Generates the key, signs a new roster and restarts the warden and the agents. Old receipts can still be verified. If it is
/// interrupted, run it again.
#[derive(Debug, clap::Args)]
pub(super) struct RotateKeyArgs {
    /// A persona, `warden` or `operator`.
    #[arg(value_name = "NAME", value_parser = KeyOwner::parse)]
    owner: KeyOwner,
    /// For `operator`: the file of the new key, which is generated unless it exists. The old key is not needed.
    #[arg(long, value_name = "FILE", conflicts_with = "operator_key")]
    new_key: Option<PathBuf>,
    #[command(flatten)]
    options: ChangeOptions,
}

pub(super) fn run_mode(paths: &Paths, args: ModeArgs) -> Result<ExitCode, Failure> {
    let mode = match args.mode {
        Some(ModeArg::Observe) => Mode::Observe,
        Some(ModeArg::Act) => Mode::Act,
        None => return show_mode(paths),
    };

    let result = run_request(paths, &ChangeRequest::SetMode(mode), &args.options);
    if result.is_err() && mode == Mode::Observe {
        complain!("note: repairs may still be on; stop them now with `zeta-bft hold --all --reason TEXT`");
    }
    result
}

/// Prints the running warden's mode, or the configured one if the warden does not answer. Notes if the two differ.
fn show_mode(paths: &Paths) -> Result<ExitCode, Failure> {
    let configured = zeta_bft_config::load(paths).map(|settings| settings.policy.mode);
    let Some(view) = change::committee::query_quorum_view(paths) else {
        say!("{}", configured.map_err(super::config_failure)?.as_str());
        complain!("note: this is the configured mode; the warden does not answer");
        return Ok(ExitCode::SUCCESS);
    };

    say!("{}", super::ask::replace_controls(&view.mode));
    if let Ok(configured) = configured
        && view.mode != configured
    {
        complain!("note: the configuration says {}; load it with `zeta-bft apply`", configured.as_str());
    }
    Ok(ExitCode::SUCCESS)
}

pub(super) fn run_apply(paths: &Paths, args: ApplyArgs) -> Result<ExitCode, Failure> {
    run_request(paths, &ChangeRequest::Apply { restart_all: args.restart_all }, &args.options)
}

pub(super) fn run_member(paths: &Paths, args: MemberArgs) -> Result<ExitCode, Failure> {
    match args.command {
        MemberCommand::Add { member, .. }
            if member.no_start && ServiceManager::for_paths(paths) == ServiceManager::Up =>
        {
            Err(Failure::new("--no-start needs systemd; `up` starts every persona").code(2))
        }
        MemberCommand::Add { member, options } => run_request(paths, &ChangeRequest::AddMember(member), &options),
        MemberCommand::Remove { name, quorum, options } => {
            let name = super::names::resolve_persona_or_former(paths, &name)?;
            run_request(paths, &ChangeRequest::RemoveMember { name, q: quorum }, &options)
        }
    }
}

pub(super) fn run_rotate_key(paths: &Paths, args: RotateKeyArgs) -> Result<ExitCode, Failure> {
    if (args.owner == KeyOwner::Operator) != args.new_key.is_some() {
        return Err(Failure::new("--new-key is required for the operator key, and only for that")
            .hint("example: `zeta-bft rotate-key operator --new-key /root/operator-2.pem`")
            .code(2));
    }

    let options = ChangeOptions { operator_key: args.new_key.or(args.options.operator_key), ..args.options };
    let owner = match args.owner {
        KeyOwner::Persona(name) => KeyOwner::Persona(super::names::resolve_persona_or_former(paths, &name)?),
        other => other,
    };
    run_request(paths, &ChangeRequest::RotateKey(owner), &options)
}

/// Carries out a change to the committee, and prints its progress.
pub(super) fn run_request(
    paths: &Paths,
    request: &ChangeRequest,
    options: &ChangeOptions,
) -> Result<ExitCode, Failure> {
    // Make new files world-readable, because every daemon's user reads the configuration and the roster.
    rustix::process::umask(rustix::fs::Mode::from_raw_mode(0o022));
    change::run(paths, request, options, &|line| say!("{line}"))?;
    Ok(ExitCode::SUCCESS)
}
