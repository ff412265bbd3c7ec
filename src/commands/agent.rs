//! `zeta-bft agent`

use super::daemon;
use std::process::ExitCode;
use std::sync::Arc;
use zeta_bft_agent::{self as agent, AgentError, AgentExit, AgentStartup};
use zeta_bft_backend::process::ProcessBackend;
use zeta_bft_backend::systemd::SystemdBackend;
use zeta_bft_cli::error::Failure;
use zeta_bft_config::loaded::{self, Daemon};
use zeta_bft_core::protocol::markers::AGENT_RELOAD_STATUS;
use zeta_bft_core::protocol::types::PersonaId;
use zeta_bft_host::paths::{Paths, ServiceManager};
use zeta_bft_net::grpc::error::ServeError;

const RESTORE_KEY_HINT: &str = "restore its key, or replace it with `zeta-bft rotate-key NAME`";

/// Run a persona's agent, which checks every subject and votes on repairs.
#[derive(Debug, clap::Args)]
pub struct Args {
    /// The persona that this agent votes for. It must be in the roster.
    #[arg(long, value_name = "NAME", value_parser = PersonaId::new)]
    persona: PersonaId,
    /// Shut down when this `up` process exits.
    #[arg(long, value_name = "PID", hide = true)]
    parent: Option<u32>,
    /// Only run the probe on standard input once, and print the result. Both are JSON. Run by `zeta-bft guard`.
    #[arg(long, hide = true)]
    try_probe: bool,
}

/// Runs the persona's agent until it is stopped, on systemd or under `up`. With `--try-probe`, only runs one probe.
pub fn run(paths: &Paths, args: Args) -> Result<ExitCode, Failure> {
    if args.try_probe {
        return try_probe();
    }

    daemon::start_log();
    loaded::publish_stamp(paths, &Daemon::Agent(args.persona.clone()));
    let (settings, roster) = daemon::load_committee(paths)?;
    let key = daemon::load_key(paths, paths.persona_key(&args.persona))
        .map_err(|error| Failure::new(error).hint(RESTORE_KEY_HINT))?;
    let persona = args.persona;

    let mut code = ExitCode::SUCCESS;
    let code_after_run = &mut code;
    daemon::block_on(args.parent, |shutdown| async move {
        let policy = Arc::clone(&settings.policy);
        let ended = if ServiceManager::for_paths(paths) == ServiceManager::Up {
            let backend = ProcessBackend::new(paths.pid1_socket(), policy.subjects.keys().cloned());
            agent::run(AgentStartup { persona, key, settings, roster, backend }, shutdown).await
        } else {
            let backend = SystemdBackend::new(policy, paths.clone());
            agent::run(AgentStartup { persona, key, settings, roster, backend }, shutdown).await
        };
        if ended.map_err(with_hint)? == AgentExit::Outdated {
            // The reason is already logged. Exit with a failure status, so that `Restart=` starts the agent again.
            *code_after_run = ExitCode::from(AGENT_RELOAD_STATUS as u8);
        }
        Ok(())
    })?;
    Ok(code)
}

/// Runs the probe that standard input describes once, and prints the result. Both are JSON.
fn try_probe() -> Result<ExitCode, Failure> {
    let probe = serde_json::from_reader(std::io::stdin())?;
    let result = super::ask::block_on(async { Ok(agent::try_probe(&probe).await) })?;
    super::ask::print(&serde_json::to_string(&result)?)?;
    Ok(ExitCode::SUCCESS)
}

fn with_hint(error: AgentError) -> Failure {
    let hint = match &error {
        AgentError::Socket(ServeError::InUse { .. }) => "stop the other agent, or give this one its own --dir",
        AgentError::Socket(ServeError::PathTooLong { .. }) => "choose a shorter --dir",
        AgentError::NotTheRosters(_) => RESTORE_KEY_HINT,
        _ => return Failure::new(error),
    };
    Failure::new(error).hint(hint)
}
