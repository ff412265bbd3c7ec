//! The agent daemon: connects the agent's protocol state machine (`Agent`) to probes, peers and the warden.
//!
//! * One task (`event_loop`) owns the [`Agent`] and never blocks. Other
//!   tasks deliver its inputs and carry out its effects. The event loop answers the warden's liveness challenges
//!   itself, so an agent whose loop is stuck fails them.
//! * The agent makes its own observations: unit states from the service manager, and pings and tick states from each
//!   wrapper, whose process is identified by the kernel.
//! * Peer messages are rate-limited per peer before verification and wait in bounded queues, votes first. Challenges,
//!   the agent's own observations and the warden's messages have priority over peer messages.
//! * Every connection reconnects with backoff. The agent never contacts a vendor.

mod configuration;
mod connections;
mod delay;
mod diagnosis;
mod event_loop;
mod first_success;
mod inspect;
mod k3s;
mod lateness;
mod mailbox;
pub mod metrics;
mod node_watch;
mod observers;
mod outbox;
mod pace;
mod peers;
mod ping_schedule;
mod probes;
mod pulses;
mod receipt;
mod runbooks;
mod servers;
mod status_page;
mod tcp;
mod units;
mod warden;
mod wrappers;

#[cfg(test)]
mod tests;

pub use probes::try_probe;

use crate::metrics::AgentMetrics;
use event_loop::EventLoop;
use observers::Observers;
use peers::AgentContext;
use servers::AgentServers;
use std::future::Future;
use std::sync::Arc;
use tokio::task::{self, JoinSet};
use tracing::info;
use zeta_bft_backend::Backend;
use zeta_bft_config::{self as config, Settings};
use zeta_bft_core::protocol::agent::{Agent, AgentConfig, AgentInput};
use zeta_bft_core::protocol::roster::Roster;
use zeta_bft_core::protocol::signing::SigningKey;
use zeta_bft_core::protocol::types::{PersonaId, VendorId};
use zeta_bft_core::wire::Proto;
use zeta_bft_host::clock;
use zeta_bft_host::service_manager::notify;
use zeta_bft_k3s::SettingsError;
use zeta_bft_net::grpc::error::ServeError;
use zeta_bft_net::grpc::tls;
use zeta_bft_net::http;
use zeta_bft_net::keys;
use zeta_bft_runbooks::node::RunbookContext;
use zeta_bft_runbooks::voter::RunbookVoter;

/// Why an agent exited on purpose.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum AgentExit {
    Requested,
    /// The roster or the configuration has changed, and the agent must start again to load it.
    Outdated,
}

/// Why an agent failed to start, or exited without being asked to.
#[derive(Debug, thiserror::Error)]
pub enum AgentError {
    #[error("persona `{persona}` is not configured; configured personas: {known}")]
    UnknownPersona {
        persona: PersonaId,
        /// The configured personas, separated by commas.
        known: String,
    },
    /// The agent's key differs from its key in the roster.
    #[error("the key of {0} does not match the roster; restore the key or sign a new roster")]
    NotTheRosters(PersonaId),
    #[error(transparent)]
    Socket(#[from] ServeError),
    #[error(transparent)]
    Tls(#[from] tls::TlsKeyError),
    #[error(transparent)]
    Scrape(#[from] http::HttpError),
    #[error(transparent)]
    K3s(#[from] SettingsError),
    #[error("cannot read the boot id")]
    Boot(#[source] std::io::Error),
    /// One of the agent's tasks exited.
    #[error("the agent's {0} task exited unexpectedly")]
    Ended(&'static str),
}

/// Everything that [`run`] needs to start an agent.
#[derive(Debug)]
pub struct AgentStartup<B> {
    /// The persona that this agent belongs to.
    pub persona: PersonaId,
    /// The persona's long-lived signing key.
    pub key: SigningKey,
    pub settings: Settings,
    pub roster: Arc<Roster>,
    pub backend: B,
}

/// Runs an agent until `shutdown` completes, then stops its servers.
pub async fn run<B: Backend>(
    startup: AgentStartup<B>,
    shutdown: impl Future<Output = ()>,
) -> Result<AgentExit, AgentError> {
    let AgentStartup { persona, key, settings, roster, backend } = startup;
    let me = settings.personas.get(&persona).ok_or_else(|| AgentError::UnknownPersona {
        persona: persona.clone(),
        known: settings.personas.keys().map(PersonaId::as_str).collect::<Vec<_>>().join(", "),
    })?;
    if roster.member(&persona).is_none_or(|member| member.key != key.public()) {
        return Err(AgentError::NotTheRosters(persona));
    }

    let (sender, receiver) = mailbox::event_channel();
    let (units, known_units) = units::KnownUnitsWriter::new();
    let personas: Vec<_> = roster.members().map(|member| member.persona.clone()).collect();
    let context = Arc::new(AgentContext {
        me: persona.clone(),
        roster,
        policy: Arc::clone(&settings.policy),
        paths: settings.paths.clone(),
        tcp: tcp::TcpTransport::load(&settings, &persona, &key)?,
        units: known_units,
        sender: sender.clone(),
        metrics: AgentMetrics::new(&settings.policy, &personas, settings.isolation),
        fetch_limits: peers::FetchLimits::for_peers(&personas),
        rate_limits: std::sync::Mutex::default(),
    });
    let ballot_key = (!settings.runbooks.is_empty()).then(|| SigningKey::from_seed(&key.seed()));
    let machine = build_state_machine(&settings, &context, key)?;

    let mut tasks = JoinSet::new();
    let observers = Observers::start(&settings, &context, machine.idle_round(), &mut tasks)?;
    if let Some(key) = ballot_key {
        tasks.spawn(runbook_voter(&settings, &context, &observers, &me.vendor, key).run());
    }
    if settings.diagnosis.as_ref().is_some_and(|table| table.personas.contains(&persona)) {
        tasks.spawn(diagnosis::serve(Arc::new(settings.clone()), persona.clone()));
    }
    node_watch::start(&settings, &persona, &mut tasks);
    tasks.spawn(units::forward_unit_states(backend, units, sender));
    let end_when_outdated = spawn_warden_tasks(&context, &mut tasks);
    for peer in personas.iter().filter(|peer| context.should_dial(peer)) {
        tasks.spawn(Arc::clone(&context).keep_connected(peer.clone()));
    }

    let health = http::DaemonHealth::starting();
    let servers = AgentServers::start(&settings, me.agent_metrics, &context, &observers, &health, &mut tasks).await?;
    notify(&[sd_notify::NotifyState::Ready]);

    let receipts = receipt::spawn_saver(settings.paths.last_receipt(&persona));
    let event_loop = EventLoop::new(machine, context, observers, health, receipts);
    // The event loop is a task of its own, so that its frequent wake-ups do not poll the `select!` below.
    let event_loop = tasks.spawn(event_loop.run(receiver)).id();
    let ended = tokio::select! {
        () = shutdown => Ok(AgentExit::Requested),
        task = tasks.join_next_with_id() => match task {
            Some(Ok((id, _))) if end_when_outdated.contains(&id) => Ok(AgentExit::Outdated),
            Some(Err(error)) if error.id() == event_loop => Err(AgentError::Ended("event loop")),
            _ => Err(AgentError::Ended("observer")),
        },
    };

    info!(%persona, "agent stopping");
    if matches!(ended, Ok(AgentExit::Requested)) {
        // Send STOPPING=1 only if the stop was requested. Sending it when the agent exits by itself would make that
        // exit look like a stop by the operator.
        notify(&[sd_notify::NotifyState::Stopping]);
    }
    tasks.abort_all();
    servers.stop().await;
    ended
}

/// Creates the protocol core with a new session key, and tells it which subjects have a probe.
fn build_state_machine(settings: &Settings, agent: &AgentContext, key: SigningKey) -> Result<Agent<Proto>, AgentError> {
    let mut machine = Agent::new(AgentConfig {
        persona: agent.me.clone(),
        persona_key: key,
        session_key: keys::generate(),
        roster: Arc::clone(&agent.roster),
        policy: Arc::clone(&agent.policy),
        boot: clock::boot_id().map_err(AgentError::Boot)?,
        codec: Proto,
        last_receipt: receipt::load(&agent.paths.last_receipt(&agent.me)),
    });

    for (subject, probe) in &settings.probes {
        machine.step(
            clock::now(),
            AgentInput::ProbeRequired { subject: subject.clone(), max_age: probes::max_result_age(probe) },
        );
    }
    Ok(machine)
}

/// The task that votes on runbooks.
fn runbook_voter(
    settings: &Settings,
    agent: &AgentContext,
    observers: &Observers,
    vendor: &VendorId,
    key: SigningKey,
) -> RunbookVoter<runbooks::AgentObservations> {
    let node = RunbookContext {
        paths: agent.paths.clone(),
        policy: Arc::clone(&agent.policy),
        runbooks: settings.runbooks.clone(),
    };
    let observer = runbooks::AgentObservations {
        sender: agent.sender.clone(),
        results: observers.probe_results.clone(),
        ticks: observers.tick_log.clone(),
        evidence_settings: settings.diagnosis.is_some().then(|| Arc::new(settings.clone())),
    };
    RunbookVoter {
        context: node,
        persona: agent.me.clone(),
        vendor: vendor.clone(),
        key,
        warning_boards: observers.boards.clone(),
        observer,
    }
}

/// Spawns the task that stays connected to the warden, and the one that checks the configuration. Returns their ids.
/// They end when this agent's roster or configuration is outdated.
fn spawn_warden_tasks(agent: &AgentContext, tasks: &mut JoinSet<()>) -> [task::Id; 2] {
    let file = agent.paths.roster();
    let digest = agent.roster.digest();
    let is_outdated = move || config::roster::load(&file, &Proto).is_ok_and(|signed| signed.digest() != digest);

    [
        tasks.spawn(warden::keep_connected(agent.paths.warden_socket(), agent.sender.clone(), is_outdated)).id(),
        tasks
            .spawn(configuration::wait_until_outdated(agent.paths.clone(), agent.policy.digest, agent.sender.clone()))
            .id(),
    ]
}
