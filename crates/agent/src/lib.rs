//! The agent daemon: connects the agent's protocol state machine (`Guardian`) to probes, peers and the warden.
//!
//! * One task (`event_loop`) owns the [`Guardian`](zeta_bft_core::protocol::guardian::Guardian) and never blocks. Other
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
mod event_loop;
mod inspect;
mod k3s;
mod lateness;
mod mailbox;
pub mod metrics;
mod outbox;
mod pace;
mod peers;
mod ping_schedule;
mod probes;
mod pulses;
mod receipt;
mod runbooks;
mod status_page;
mod tcp;
mod units;
mod warden;
mod wrappers;

#[cfg(test)]
mod tests;

use crate::metrics::AgentMetrics;
use std::collections::BTreeMap;
use std::future::Future;
use std::sync::Arc;
use tokio::sync::mpsc;
use tokio::task::JoinSet;
use tracing::info;
use zeta_bft_backend::Backend;
use zeta_bft_config::{self as config, Settings};
use zeta_bft_core::protocol::guardian::{Guardian, GuardianConfig};
use zeta_bft_core::protocol::policy::SubjectKind;
use zeta_bft_core::protocol::roster::Roster;
use zeta_bft_core::protocol::signing::SigningKey;
use zeta_bft_core::protocol::types::PersonaId;
use zeta_bft_core::wire::Proto;
use zeta_bft_host::clock;
use zeta_bft_host::paths::Manager;
use zeta_bft_host::service_manager::notify;
use zeta_bft_k3s::SettingsError;
use zeta_bft_k3s::changes::record::Record;
use zeta_bft_k3s::collected::CollectedFile;
use zeta_bft_k3s::sampler::Sampler;
use zeta_bft_net::grpc::error::ServeError;
use zeta_bft_net::grpc::limits::unit_users;
use zeta_bft_net::grpc::{server, tls};
use zeta_bft_net::http;
use zeta_bft_net::keys;
use zeta_bft_net::v1::inspect_service_server::SERVICE_NAME as INSPECT;
use zeta_bft_net::v1::peer_service_server::SERVICE_NAME as PEER;
use zeta_bft_runbooks::node::Node;
use zeta_bft_runbooks::voter::Voter;
use zeta_bft_status::warnings::Board;

/// The mode of the agent's socket. Any local user may connect, because peers are identified by their process, and
/// statements by their signatures.
const SOCKET_MODE: u32 = 0o666;

/// Why an agent exited on purpose.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Exit {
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
    Tls(#[from] tls::BadKey),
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

#[derive(Debug)]
pub struct Agent<B> {
    /// The persona that this agent belongs to.
    pub persona: PersonaId,
    /// The persona's long-lived signing key.
    pub key: SigningKey,
    pub settings: Settings,
    pub roster: Arc<Roster>,
    pub backend: B,
}

/// Runs an agent until `shutdown` completes, then stops its servers.
pub async fn run<B: Backend>(agent: Agent<B>, shutdown: impl Future<Output = ()>) -> Result<Exit, AgentError> {
    let Agent { persona, key, settings, roster, backend } = agent;
    let me = settings.personas.get(&persona).ok_or_else(|| AgentError::UnknownPersona {
        persona: persona.clone(),
        known: settings.personas.keys().map(PersonaId::as_str).collect::<Vec<_>>().join(", "),
    })?;
    if roster.member(&persona).is_none_or(|member| member.key != key.public()) {
        return Err(AgentError::NotTheRosters(persona));
    }
    let (paths, policy) = (&settings.paths, &settings.policy);
    let personas: Vec<_> = roster.members().map(|member| member.persona.clone()).collect();
    let metrics = AgentMetrics::new(policy, &personas, settings.isolation);
    let health = http::Health::starting();
    let receipt = paths.last_receipt(&persona);
    let tcp = tcp::Tcp::of(&settings, &persona, &key)?;
    let ballot_key = (!settings.runbooks.is_empty()).then(|| SigningKey::from_seed(&key.seed()));
    let mut guardian = Guardian::new(GuardianConfig {
        persona: persona.clone(),
        persona_key: key,
        session_key: keys::generate(),
        roster: Arc::clone(&roster),
        policy: Arc::clone(policy),
        boot: clock::boot_id().map_err(AgentError::Boot)?,
        codec: Proto,
        last_receipt: receipt::load(&receipt),
    });

    let (sender, receiver) = mailbox::open();
    let (units, known_units) = units::Units::new();
    let mut tasks = JoinSet::new();
    let mut observers = BTreeMap::new();
    let mut boards = BTreeMap::new();
    let tick_log = status_page::TickLog::default();
    let probe_results = probes::ProbeResults::default();
    let pace = pace::Pace::default();
    let mut schedule = ping_schedule::PingSchedule::new(policy.timing.ping, guardian.idle_round(), pace.clone());
    for (subject, config) in &settings.k3s {
        let Some(configured) = policy.subject(subject) else { continue };
        let (observe, challenges) = mpsc::channel(4);
        observers.insert(subject.clone(), observe);
        let collector =
            (paths.manager() == Manager::Systemd).then(|| CollectedFile::new(paths.lookout(subject), subject.clone()));
        let boot = collector.as_ref().and_then(|_| zeta_bft_host::clock::boot_id().ok());
        let record = boot.map(|boot| Record::open(paths.last_stable_run(&persona, subject), boot));
        let sampler = Sampler::new(subject.clone(), configured.exit_zero, config, collector, record)?;
        let (units, results, metrics) = (known_units.clone(), probe_results.clone(), metrics.clone());
        let board = Board::new(paths, &persona, subject);
        boards.insert(subject.clone(), board.clone());
        let (reports, pods) = tokio::sync::watch::channel(None);
        let link = k3s::Link { subject: subject.clone(), units, sender: sender.clone(), results, metrics, board, pods };
        if let Some(namespaces) = settings.pod_namespaces.get(subject) {
            let publish = move |report| drop(reports.send_replace(Some(report)));
            tasks.spawn(sampler.pod_watcher(namespaces).run(link.board.clone(), publish));
        }
        tasks.spawn(sampler.run(link, challenges));
    }
    for (subject, configured) in &policy.subjects {
        let SubjectKind::Wrapper(watched) = &configured.kind else { continue };
        let (observe, challenges) = mpsc::channel(4);
        observers.insert(subject.clone(), observe);
        let wrapper = wrappers::Wrapper {
            subject: subject.clone(),
            persona: watched.clone(),
            socket: paths.wrapper_socket(watched),
            tick_log: tick_log.clone(),
            pings: schedule.add(subject, &paths.wrapper_socket(watched)),
            pace: pace.clone(),
            vote_ttl: policy.timing.broken.vote_ttl,
            sender: sender.clone(),
            units: known_units.clone(),
            metrics: metrics.clone(),
        };
        tasks.spawn(wrapper.watch(challenges));
    }
    tasks.spawn(schedule.run());
    for (subject, probe) in settings.probes.clone() {
        let (observe, challenges) = mpsc::channel(4);
        observers.insert(subject.clone(), observe);
        guardian.require_probe(&subject, probes::max_age(&probe));
        let (timing, root_owned) = (policy.timing.broken_k3s, paths.manager() == Manager::Systemd);
        let prober = probes::Prober { subject, probe, timing, root_owned, results: probe_results.clone() };
        tasks.spawn(prober.watch(sender.clone(), known_units.clone(), challenges));
    }
    // This also runs if no unit has a probe, so that removing a probe ends its warning.
    if policy.subjects.values().any(|subject| matches!(subject.kind, SubjectKind::Unit)) {
        let probed = settings.probes.keys().cloned().collect();
        tasks.spawn(probes::warnings::publish(Board::of_probes(paths, &persona), probed, probe_results.clone()));
    }
    if let Some(key) = ballot_key {
        let node = Node { paths: paths.clone(), policy: Arc::clone(policy), runbooks: settings.runbooks.clone() };
        let observer =
            runbooks::Observations { sender: sender.clone(), results: probe_results.clone(), ticks: tick_log.clone() };
        tasks.spawn(Voter { node, persona: persona.clone(), vendor: me.vendor.clone(), key, boards, observer }.run());
    }
    tasks.spawn(units::watch(backend, units, sender.clone()));
    let (signed, roster_digest) = (paths.roster(), roster.digest());
    let is_outdated =
        move || config::roster::load(&signed, &Proto).is_ok_and(|signed| signed.digest() != roster_digest);
    let end_when_outdated = [
        tasks.spawn(warden::keep_connected(paths.warden_socket(), sender.clone(), is_outdated)).id(),
        tasks.spawn(configuration::outdated(paths.clone(), policy.digest, sender.clone())).id(),
    ];
    let gossip = Arc::new(peers::Gossip {
        me: persona.clone(),
        roster: Arc::clone(&roster),
        policy: Arc::clone(policy),
        paths: paths.clone(),
        tcp: tcp.clone(),
        units: known_units,
        sender: sender.clone(),
        metrics: metrics.clone(),
        fetches: peers::Fetches::from_each(&personas),
        admissions: std::sync::Mutex::default(),
    });
    for peer in personas.iter().filter(|peer| gossip.dials(peer)) {
        tasks.spawn(Arc::clone(&gossip).keep_connected(peer.clone()));
    }

    let inspector = inspect::Inspector {
        me: persona.clone(),
        roster: Arc::clone(&roster),
        policy: Arc::clone(policy),
        isolation: settings.isolation,
        sender: sender.clone(),
        probe_results,
    };
    let routes = || peers::routes(Arc::clone(&gossip)).add_service(inspect::service(inspector.clone()));
    let place = paths.agent_socket(&persona);
    let socket =
        server::serve(&place, SOCKET_MODE, unit_users(policy), &[PEER, INSPECT], routes(), server::QUIET_KEEP_ALIVE)?;
    let mut tcp_server = None;
    if let Some(tcp) = tcp {
        tcp_server = tcp.serve(routes(), metrics.clone())?;
        tasks.spawn(tcp.follow(metrics.clone()));
    }
    let (drain, draining) = tokio::sync::oneshot::channel::<()>();
    let announce = paths.metrics_address(&format!("agent-{persona}"));
    let page = status_page::routes(&settings, inspector.clone(), tick_log);
    let web = http::routes(metrics.exposition(), health.clone()).merge(page);
    let drained = async {
        let _ = draining.await;
    };
    let scrape = http::serve(me.agent_metrics, paths.manager().into(), announce, web, drained).await?;
    info!(%persona, socket = %socket.path().display(), metrics = %scrape.addr, "agent started");
    notify(&[sd_notify::NotifyState::Ready]);

    let event_loop =
        event_loop::EventLoop::new(guardian, gossip, observers, metrics, health, receipt::keeper(receipt), pace);
    let ended = tokio::select! {
        () = shutdown => Ok(Exit::Requested),
        () = event_loop.run(receiver) => Err(AgentError::Ended("guardian")),
        task = tasks.join_next_with_id() => match task {
            Some(Ok((id, _))) if end_when_outdated.contains(&id) => Ok(Exit::Outdated),
            _ => Err(AgentError::Ended("observer")),
        },
    };
    info!(%persona, "agent stopping");
    if matches!(ended, Ok(Exit::Requested)) {
        // Send STOPPING=1 only if the stop was requested. Sending it when the agent exits by itself would make that
        // exit look like a stop by the operator.
        notify(&[sd_notify::NotifyState::Stopping]);
    }
    tasks.abort_all();
    drop(drain);
    if let Some(tcp_server) = tcp_server {
        tcp_server.stop().await;
    }
    socket.stop().await;
    let _ = scrape.task.await;
    ended
}
