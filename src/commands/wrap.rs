//! `zeta-bft wrap`

use super::daemon;
use crate::commands::error::Failure;
use std::process::ExitCode;
use std::time::Duration;
use zeta_bft_config::Settings;
use zeta_bft_config::loaded::{self, Daemon};
use zeta_bft_core::protocol::policy::Action;
use zeta_bft_core::protocol::types::{PersonaId, SubjectName};
use zeta_bft_harness::Harness;
use zeta_bft_harness::node_brief::Evidence;
use zeta_bft_harness::relay::Relay;
use zeta_bft_harness::settings::{Reporting, default_probe};
use zeta_bft_host::paths::Paths;
use zeta_bft_report::{Listed, Reader, Report, client};
use zeta_bft_rollback::{Keeper, Members};
use zeta_bft_up::parent::leave_terminal;
use zeta_bft_wrapper::{self as wrapper, WrapperConfig, WrapperError};

/// How long to wait at exit for the remaining output to be written.
pub(super) const LAST_LINES: Duration = Duration::from_millis(500);

pub(super) const BRIEF_EVIDENCE: Evidence = |paths, view, subject, limit| {
    Box::pin(async move {
        let problems = client::within(limit, client::overview(&paths)).await.unwrap_or_default().problems;
        let listed = Listed { view: &view, problems: &problems, subject: &subject };
        let response = Report::collect(Reader::Brief, &paths, listed, limit).await.response;
        response.lines(zeta_bft_host::clock::unix_ms()).map(|(label, text)| format!("{label}: {text}")).collect()
    })
};

/// Run a persona's command once per tick, with a time limit.
///
/// Reports liveness and tick results to the agents on its own socket. With `[posts]`, runs a tick only when a guard post asks
/// for one. On SIGTERM or SIGINT it stops the running tick and exits 0.
#[derive(Debug, clap::Args)]
pub struct Args {
    /// The persona to run.
    #[arg(long, value_parser = PersonaId::new)]
    persona: PersonaId,
    /// Exit when this parent process exits.
    #[arg(long, value_name = "PID", hide = true)]
    parent: Option<u32>,
    /// Run this command instead of the configured one.
    #[arg(last = true, value_name = "CMD")]
    command: Vec<String>,
}

pub fn run(paths: &Paths, args: Args) -> Result<ExitCode, Failure> {
    loaded::publish(paths, &Daemon::Wrapper(args.persona.clone()));
    let mut settings = zeta_bft_config::load(paths).map_err(super::misconfigured)?;
    let known: Vec<_> = settings.personas.keys().map(PersonaId::as_str).collect();
    let mut persona = settings.personas.get(&args.persona).cloned().ok_or_else(|| {
        Failure::new(format!("persona `{}` is not configured", args.persona))
            .hint(format!("configured personas: {}", known.join(", ")))
    })?;
    let (relay, written) = Relay::start()?;
    log_through(relay.clone());

    let mut posts = settings.posts.take();
    if let Some(posts) = posts.as_mut().filter(|_| !args.command.is_empty()) {
        posts.presets.remove(args.persona.as_str());
    }
    let mut keeper = Keeper::default();
    if args.command.is_empty() {
        // Keep a last-known-good copy of the CLI only when running the configured command, because ticks of another
        // command do not show whether the configured CLI works.
        keeper = Keeper::new(members(&settings), &args.persona);
    } else {
        // The command line overrides the configured command. The default probe is derived from the command, so
        // recompute it. Keep a custom probe.
        if persona.probe == default_probe(&persona.command) {
            persona.probe = default_probe(&args.command);
        }
        persona.harness = Harness::of_command(&args.command).or(persona.harness);
        persona.command = args.command;
        persona.work.ends_with_prompt = false;
        persona.work.reporting = Reporting::default();
    }
    let users = zeta_bft_net::grpc::limits::unit_users(&settings.policy);
    let agent_uid = settings.policy.subject(&SubjectName::agent(&args.persona)).and_then(|agent| agent.uid);
    let posts = posts.map(std::sync::Arc::new);
    let ping = settings.policy.timing.ping;
    let has_custom_repair = has_custom_repair(&settings, &args.persona);
    let config = WrapperConfig {
        persona: args.persona,
        paths: paths.clone(),
        settings: persona,
        users,
        agent_uid,
        posts,
        ping,
        broken_ticks: settings.policy.timing.broken_ticks,
        mode: settings.policy.mode,
        has_custom_repair,
        brief_evidence: Some(BRIEF_EVIDENCE),
    };

    if args.parent.is_some()
        && let Err(error) = leave_terminal()
    {
        tracing::warn!(%error, "cannot detach from the terminal; a tick that prompts there will hang until tick_limit");
    }
    let running = if super::brief_log::is_selected() { Relay::discard() } else { relay.clone() };
    let result = daemon::block_on(args.parent, |shutdown| async move {
        let result = wrapper::run(config, keeper, running, shutdown).await;
        relay.close().await;
        written.wait(LAST_LINES).await;
        result.map_err(explained)
    });
    result.map(|()| ExitCode::SUCCESS)
}

pub(super) fn members(settings: &Settings) -> Members<'_> {
    Members { paths: &settings.paths, policy: &settings.policy, personas: &settings.personas }
}

fn has_custom_repair(settings: &Settings, persona: &PersonaId) -> bool {
    let subject = SubjectName::wrapper(persona);
    let mut ladder = settings.policy.subject(&subject).into_iter().flat_map(|own| &own.ladder);

    ladder
        .any(|step| matches!(step.action, Action::Run { .. } | Action::RunAsPersona { .. } | Action::MoveAside { .. }))
        || settings.runbooks.iter().any(|entry| entry.runbook.subject == subject)
}

fn explained(error: WrapperError) -> Failure {
    match error {
        WrapperError::Socket(_) => {
            Failure::new(error).hint("is another wrapper of this persona running? `zeta-bft quorum` shows its pid")
        }
        _ => Failure::new(error),
    }
}

/// Sends log events through the relay, so that a stalled log reader cannot make this process look hung.
pub(super) fn log_through(relay: Relay) {
    daemon::start_log_to(move || relay.clone(), false);
}
