//! The warden daemon: connects the protocol core to its sockets, the service manager and the journal.
//!
//! * One task owns the core (`engine`); sockets only queue inputs for it ([`mailbox`]).
//! * The journal is opened and locked first, so a second warden in the same directory fails early. With a damaged
//!   journal the warden runs and reports it, but makes no repairs and writes no records.
//! * A failed write or sync ends the process ([`journal_thread`]), and the next warden treats the journal as damaged
//!   until the operator clears it. After a full disk, the warden resumes automatically once there is space.
//! * The warden is not a network client. It listens on Unix sockets and its metrics port, and reaches the service
//!   manager through [`zeta_bft_backend`].
//! * This crate does not parse the configuration or depend on the guard-post code. The caller passes in
//!   [`WardenSettings`].
//!
//! ```text
//! agents, wrappers ─▶ agents_socket ──┐
//! root ─────────────▶ operator_socket ┼▶ mailbox ─▶ engine ─▶ journal_thread ─▶ disk
//! any user ─────────▶ inspect_socket ─┘               ├─────▶ backend (systemd)
//!                                                     └─────▶ observer ─▶ pager_link, metrics
//!                                          sources ─▶ survey ───▲
//! ```

pub mod agents_socket;
mod diagnosis;
mod drill;
mod engine;
mod executor_watch;
mod fleet_socket;
mod forecasts;
pub mod inspect_socket;
pub mod journal_thread;
mod lookups;
pub mod mailbox;
pub mod metrics;
mod observer;
mod open_journal;
pub mod operator_socket;
mod outages;
mod page_socket;
mod pager_link;
mod runbooks;
pub mod settings;
mod sources;
pub mod subscribers;
pub mod succession;
mod survey;
pub mod timeline;

pub use open_journal::OpenJournal;

use agents_socket::AgentsSocket;
use engine::{Engine, EngineError, EngineParts};
use inspect_socket::{Committee, InspectSocket};
use journal_thread::JournalThread;
use mailbox::Mailbox;
use metrics::WardenMetrics;
use open_journal::{DiskTrouble, exit_after_journal_failure, wait_for_space};
use operator_socket::{AllowedOperators, OperatorSocket};
use pager_link::{Pager, PagerLink};
use settings::WardenSettings;
use std::sync::Arc;
use succession::SuccessionError;
use tokio::sync::{mpsc, watch};
use tokio::task::JoinSet;
use tracing::info;
use zeta_bft_backend::Backend;
use zeta_bft_core::protocol::roster::Roster;
use zeta_bft_core::protocol::signing::{KeyError, SigningKey};
use zeta_bft_core::protocol::types::{BootId, PersonaId, PublicKey};
use zeta_bft_core::protocol::warden::{
    RecoveredJournal, Warden, WardenConfig, WardenEffect, WardenInput, WardenOptions,
};
use zeta_bft_core::wire::Proto;
use zeta_bft_diagnosis::coordinator;
use zeta_bft_host::clock;
use zeta_bft_host::paths::{Paths, ServiceManager};
use zeta_bft_host::service_manager::notify;
use zeta_bft_journal::{Journal, JournalError};
use zeta_bft_net::grpc::limits::unit_uids;
use zeta_bft_net::grpc::server::{KEEP_ALIVE, QUIET_KEEP_ALIVE, ServeError, UnixServer, refused_processes, serve};
use zeta_bft_net::http::{self, DaemonHealth, HttpError};
use zeta_bft_published::own_text::{OwnTextReaders, TextReader};
use zeta_bft_status::problems::SurveyedNode;
use zeta_bft_status::receipts::{self, Receipts};
use zeta_bft_status::site::LocalSetup;
use zeta_bft_status::step_names::StepNames;
use zeta_bft_status::tracker::ProblemTracker;

/// After writing this many bytes, the warden restarts to compact its journal. This keeps the file well below the
/// largest size that the warden can open.
const RESTART_AFTER_BYTES: u64 = 64 * 1024 * 1024;

/// Why the warden failed to start, or exited.
#[derive(Debug, thiserror::Error)]
pub enum WardenError {
    #[error(transparent)]
    Journal(#[from] JournalError),
    /// The warden's key differs from the one in the roster.
    #[error("the warden's key {held} does not match the roster, which lists {named}")]
    NotTheRosters {
        /// The key in the roster.
        named: PublicKey,
        /// The key in the warden's key file.
        held: PublicKey,
    },
    /// The roster is not a successor of the journal's last roster.
    #[error(transparent)]
    Succession(#[from] SuccessionError),
    #[error(transparent)]
    Key(#[from] KeyError),
    #[error(transparent)]
    Serve(#[from] ServeError),
    #[error(transparent)]
    Http(#[from] HttpError),
    #[error("cannot {what}")]
    System { what: &'static str, source: std::io::Error },
    /// The engine stopped without being asked to.
    #[error(transparent)]
    Engine(#[from] EngineError),
    /// The disk has free space again. The warden exits because it opens the journal only at startup.
    #[error("disk space for the journal is available again; the warden exits and resumes repairs after its restart")]
    RoomAgain,
}

/// Runs a warden until `shutdown` completes, then stops accepting calls and flushes the journal.
///
/// # Errors
/// [`WardenError`] if it cannot start, or loses its connection to systemd. A journal write failure exits the process at
/// once with code 1 (rule S10).
pub async fn run<B: Backend>(
    settings: WardenSettings,
    roster: Arc<Roster>,
    key: SigningKey,
    mut open: OpenJournal,
    backend: B,
    shutdown: impl Future<Output = ()>,
) -> Result<(), WardenError> {
    check_key_matches_roster(&roster, &key)?;
    let settings = Arc::new(settings);
    let backend = Arc::new(backend);
    let WardenSettings { paths, policy, isolation, fleet, .. } = &*settings;

    let stop = watch::Sender::new(false);
    let metrics = register_metrics(&settings, &roster);
    let health = DaemonHealth::starting();
    let scrape = serve_metrics(&settings, &metrics, &health, stop.subscribe()).await?;

    let fleet_wait = fleet.as_ref().map(|fleet| fleet.page_after).unwrap_or_default();
    let setup = LocalSetup::read(paths, Some(policy)).with_fleet_wait(fleet_wait);
    let tracker = ProblemTracker::new(setup, observer::load_log(paths, read_boot_id()?), clock::now());
    let (mailbox, inbox) = Mailbox::open(tracker.clone());
    let (pager, outbox) = Pager::new();
    let committee = Committee {
        roster: Arc::clone(&roster),
        policy: Arc::clone(policy),
        isolation: *isolation,
        disk_trouble: open.disk.is_some(),
    };
    let mut monitors = JoinSet::new();
    let coordinator =
        diagnosis::start_coordinator(&settings, committee.clone(), mailbox.clone(), pager.clone(), &mut monitors);

    let _fleet_socket = fleet.as_ref().map(|fleet| fleet_socket::listen(fleet, paths, mailbox.clone())).transpose()?;
    let agents = AgentsSocket::new(Arc::clone(&backend), Arc::clone(policy), mailbox.clone(), metrics.clone());
    let [agents, operator, inspect] =
        serve_sockets(&settings, agents, committee.clone(), &mailbox, &pager, &coordinator)?;
    let pager_socket =
        pager_link::listen(paths).map_err(|source| WardenError::System { what: "open the pager's socket", source })?;

    // Write to the journal only after all sockets are open, so that a failure to open one leaves the journal's roster
    // unchanged.
    open.adopt_roster(&roster, paths)?;
    if let Some(damage) = &open.recovered.damage {
        health.not_ready(damage.clone());
    }
    let returns = mpsc::unbounded_channel();
    let journal_file = open.journal.as_ref().and_then(zeta_bft_journal::duplicate_file);
    let journal = open.journal.map(|journal| start_journal(journal, paths, returns.0.clone())).transpose()?;

    let is_executor_failing = watch::Sender::new(false);
    let sources = sources::all_sources(sources::SourceParts {
        settings: Arc::clone(&settings),
        roster: Arc::clone(&roster),
        tracker: tracker.clone(),
        metrics: metrics.clone(),
        pager: pager.clone(),
        to_core: returns.0.clone(),
        journal_file,
        is_executor_failing: is_executor_failing.subscribe(),
    });
    let node = SurveyedNode { paths: paths.clone(), policy: Arc::clone(policy) };
    monitors.spawn(executor_watch::run(Arc::clone(&backend), is_executor_failing));
    monitors.spawn(survey::run(node, sources, tracker.clone()));
    monitors.spawn(runbooks::keep_status_published(Arc::clone(&settings), mailbox.clone()));

    let receipts = recent_receipts(&open.recovered);
    let names = StepNames::new(policy);
    let steps = receipts::ended_entries(&receipts, 0, u64::MAX, &TextReader::Operator, |_| true)
        .map(|step| names.with_display_name(step));
    let (outages, outage_writers) = outages::OutageKeeper::open(paths, read_boot_id()?, policy.timing, steps);
    // The log of outages has now read the file that this task hands over.
    let link = PagerLink {
        paths: paths.clone(),
        pager: pager.clone(),
        outbox,
        mailbox,
        metrics: metrics.clone(),
        coordinator,
        report: None,
    };
    let paging = tokio::spawn(link.run(pager_socket, wait_for_stop(stop.subscribe())));

    let snapshots = watch::Sender::default();
    let (forecasts, latest_forecasts) = watch::channel(Default::default());
    let observer = observer::Observer {
        paths: paths.clone(),
        committee: committee.clone(),
        tracker: tracker.clone(),
        metrics: metrics.clone(),
        pager,
        snapshots: snapshots.subscribe(),
        forecasts,
    };
    monitors.spawn(observer.run());

    let parts = EngineParts {
        committee,
        backend,
        snapshots,
        journal,
        bytes_until_compaction: RESTART_AFTER_BYTES,
        receipts,
        synced_head: open.recovered.head,
        metrics,
        health: health.clone(),
        task_results: returns,
        refused_processes: refused_processes(&agents),
        forecasts: latest_forecasts,
        tracker,
        outages,
    };
    let (core, initial_effects) = start_core(&settings, roster, key, open.recovered)?;
    info!(scrape = %scrape.addr, operator = %paths.operator_socket().display(), "warden listening");

    let engine = Engine::new(core, initial_effects, parts);
    let ended = tokio::select! {
        ended = engine.run(inbox, shutdown) => ended.map_err(WardenError::from),
        () = wait_for_space(paths.journal()), if open.disk == Some(DiskTrouble::Full) => Err(WardenError::RoomAgain),
    };

    monitors.abort_all();
    announce_stop(&health, &ended);
    let _ = stop.send(true);
    // Stop the servers concurrently, so that clients that stay connected delay the exit by only one second in total.
    tokio::join!(agents.stop(), operator.stop(), inspect.stop());
    let _ = tokio::join!(scrape.task, paging, outage_writers.flush());
    info!("warden stopped");
    ended
}

fn check_key_matches_roster(roster: &Roster, key: &SigningKey) -> Result<(), WardenError> {
    let named = roster.statement().warden;
    let held = key.public();
    if named == held { Ok(()) } else { Err(WardenError::NotTheRosters { named, held }) }
}

fn register_metrics(settings: &WardenSettings, roster: &Roster) -> WardenMetrics {
    let personas: Vec<PersonaId> = roster.members().map(|member| member.persona.clone()).collect();
    let metrics = WardenMetrics::new(&settings.policy, &personas, settings.isolation);
    for runbook in &settings.runbooks {
        metrics.add_runbook_series(&runbook.subject);
    }
    metrics
}

async fn serve_metrics(
    settings: &WardenSettings,
    metrics: &WardenMetrics,
    health: &DaemonHealth,
    stopped: watch::Receiver<bool>,
) -> Result<http::HttpServer, HttpError> {
    let address_file = settings.paths.metrics_address("warden");
    let routes = http::routes(metrics.exposition(), health.clone());

    // On an installed node the warden has no network access, so systemd passes in the listening socket.
    match http::take_activated_listener()? {
        Some(listener) => http::serve_on(listener, address_file, routes, wait_for_stop(stopped)),
        None => {
            http::serve(
                settings.metrics_address,
                ServiceManager::for_paths(&settings.paths).into(),
                address_file,
                routes,
                wait_for_stop(stopped),
            )
            .await
        }
    }
}

/// Starts the journal thread. If a write fails, that thread ends the process.
fn start_journal(
    journal: Journal,
    paths: &Paths,
    synced: mpsc::UnboundedSender<WardenInput>,
) -> Result<JournalThread, WardenError> {
    let marker = paths.journal_failure();
    let boot = read_boot_id()?;
    let on_failure = move |error| exit_after_journal_failure(&error, &marker, boot);
    JournalThread::spawn(journal, journal_thread::report_synced_to(synced), on_failure)
        .map_err(|source| WardenError::System { what: "start a thread", source })
}

fn recent_receipts(recovered: &RecoveredJournal) -> Receipts {
    let mut receipts = Receipts::default();
    for receipt in &recovered.receipts {
        receipts.insert(receipt.clone());
    }
    receipts
}

/// Creates the protocol core from the state in the journal, and returns it with its initial effects.
fn start_core(
    settings: &WardenSettings,
    roster: Arc<Roster>,
    key: SigningKey,
    mut recovered: RecoveredJournal,
) -> Result<(Warden<Proto>, Vec<WardenEffect>), WardenError> {
    drill::relax_limits(&mut recovered.ledgers, &settings.policy);
    // Mask secrets in the reasons of holds, because earlier releases stored them unmasked.
    for hold in &mut recovered.holds {
        hold.reason = zeta_bft_untrusted::mask::mask_lines(&hold.reason);
    }

    let options = WardenOptions {
        runbooks: settings.runbooks.clone(),
        quote_untrusted: Some(zeta_bft_untrusted::safe_quote),
        fleet: settings.fleet.as_ref().map(|fleet| fleet_socket::load_core_options(fleet, &recovered)),
    };
    let policy = Arc::clone(&settings.policy);
    let config = WardenConfig {
        key,
        roster,
        policy,
        boot: read_boot_id()?,
        codec: Proto,
        entropy: random_seed()?,
        recovered,
        options,
    };
    Ok(Warden::new(config, clock::now(), clock::unix_ms()))
}

/// Marks the warden as not ready, and tells systemd if the stop was requested.
fn announce_stop(health: &DaemonHealth, ended: &Result<(), WardenError>) {
    health.not_ready("stopping");
    // Send STOPPING=1 only on a requested stop, because it would make an exit after an error look deliberate to
    // systemd.
    if ended.is_ok() {
        notify(&[sd_notify::NotifyState::Stopping]);
    }
}

/// Serves the agents', operator and inspect sockets, and returns them in that order.
fn serve_sockets<B: Backend>(
    WardenSettings { paths, policy, .. }: &WardenSettings,
    agents: AgentsSocket<B>,
    committee: Committee,
    mailbox: &Mailbox,
    pager: &Pager,
    coordinator: &mpsc::UnboundedSender<coordinator::CoordinatorInput>,
) -> Result<[UnixServer; 3], ServeError> {
    // Under `zeta-bft up`, one user runs everything, so the sockets are private to that user. On an installed node each
    // persona has its own user, so any user may connect and each call checks its caller.
    let (operators, mode) = match ServiceManager::for_paths(paths) {
        ServiceManager::Up => (AllowedOperators::RootAnd { uid: rustix::process::geteuid().as_raw() }, 0o600),
        ServiceManager::Systemd => (AllowedOperators::Root, 0o666),
    };

    let operator = OperatorSocket::new(operators, Arc::clone(policy), mailbox.clone()).routes();
    let operator = page_socket::add_service(operator, pager, &mailbox.tracker, Some(operators));
    let operator = runbooks::add_service(operator, mailbox, runbooks::AllowedCallers::Operator(operators));
    let operator = diagnosis::add_service(operator, coordinator, runbooks::AllowedCallers::Operator(operators));
    let agents = runbooks::add_service(agents.routes(), mailbox, runbooks::AllowedCallers::for_agents(policy));
    let agents = diagnosis::add_service(agents, coordinator, runbooks::AllowedCallers::for_agents(policy));
    let readers = OwnTextReaders::new(paths, []);
    let inspect = page_socket::add_service(
        InspectSocket::new(committee, mailbox.clone(), readers).routes(),
        pager,
        &mailbox.tracker,
        None,
    );

    let users = || unit_uids(policy);
    let pages = page_socket::NAME;
    Ok([
        serve(
            &paths.warden_socket(),
            mode,
            users(),
            &[AgentsSocket::<B>::NAME, runbooks::NAME, diagnosis::NAME],
            agents,
            QUIET_KEEP_ALIVE,
        )?,
        serve(
            &paths.operator_socket(),
            0o600,
            [],
            &[OperatorSocket::NAME, pages, runbooks::NAME, diagnosis::NAME],
            operator,
            KEEP_ALIVE,
        )?,
        serve(&paths.inspect_socket(), mode, users(), &[InspectSocket::NAME, pages], inspect, KEEP_ALIVE)?,
    ])
}

fn read_boot_id() -> Result<BootId, WardenError> {
    clock::boot_id().map_err(|source| WardenError::System { what: "read the boot id", source })
}

fn random_seed() -> Result<[u8; 32], WardenError> {
    let mut bytes = [0; 32];
    getrandom::fill(&mut bytes)
        .map_err(|error| WardenError::System { what: "get random bytes", source: std::io::Error::other(error) })?;
    Ok(bytes)
}

async fn wait_for_stop(mut stopped: watch::Receiver<bool>) {
    let _ = stopped.wait_for(|stopped| *stopped).await;
}
