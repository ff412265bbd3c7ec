//! The wrapper process: runs one command per tick, answers pings, and reports how its ticks ended.
//!
//! * [`service`] answers pings independently of ticks. Neither a tick's output nor a stalled log reader can delay an
//!   answer.
//! * The wrapper is the subreaper of each tick, so no process of a tick outlives it ([`process_tree`]).
//! * After a failure with no known cause, a [`probe`] checks whether the CLI still starts.
//! * For ticks of its own persona, the wrapper also checks that the model did some work and is making progress, and
//!   whether an updated CLI still works ([`own_tick`]).
//! * One pure function gives each tick its verdict ([`judge`]). In act mode, no model starts while damaged settings keep
//!   its restrictions out of force. Rules that the CLI cannot load are reported, whoever owns them ([`rules_check`]).
//! * A prompt can include the node's [`brief`], and the model can be skipped while nothing changes ([`quiet`]).
//! * The warden's challenges are answered at once on a stream kept open for them ([`challenge`]).
//! * If guard posts (the failover schedulers in docs/posts.md) are configured, they decide when and for which persona a
//!   tick runs ([`host`]).
//! * The persona's agent can ask the model for a runbook or a diagnosis, even while a tick runs ([`question`]).
//! * The wrapper exits 0 only after SIGTERM, SIGINT or its parent's exit.
//! * If a tick removes the wrapper's socket, the wrapper exits before the next tick so that it is restarted.

mod allowance;
mod backoff;
mod brief;
mod challenge;
mod counts_file;
mod disk_growth;
mod failed_call;
mod histories;
mod host;
mod judge;
mod login;
mod memory;
mod metrics;
mod observation;
mod obstacle;
mod output;
mod own_secrets;
mod own_tick;
mod probe;
mod process;
mod process_tree;
mod program;
mod pulse;
mod question;
mod quiet;
mod quiet_check;
mod repair;
pub mod rollback;
mod rules_check;
mod service;
mod session;
mod shell_test;
mod stale_lock;
mod tick;
mod tick_log;
mod work;

pub use metrics::WrapperMetrics;
pub use question::Model;

use rollback::Keeper;
use service::Progress;
use std::future::Future;
use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;
use tokio::sync::{mpsc, watch};
use zeta_bft_core::protocol::policy::Mode;
use zeta_bft_core::protocol::types::PersonaId;
use zeta_bft_harness::node_brief::Sources;
use zeta_bft_harness::relay::Relay;
use zeta_bft_harness::settings::PersonaSettings;
use zeta_bft_host::clock;
use zeta_bft_host::paths::{Manager, Paths};
use zeta_bft_host::service_manager::{feed_watchdog, notify, set_status};
use zeta_bft_host::users::Login;
use zeta_bft_net::grpc::error::ServeError;
use zeta_bft_net::grpc::server;
use zeta_bft_net::http::{self, Health, HttpError};
use zeta_bft_net::runbook_v1::question_service_server::{self, QuestionServiceServer};
use zeta_bft_net::v1::host_service_server::{self, HostServiceServer};
use zeta_bft_net::v1::wrapper_service_server::{SERVICE_NAME, WrapperServiceServer};
use zeta_bft_posts::settings::PostsConfig;
use zeta_bft_published::recent_ticks::RecentTicks;

/// The socket is open to all users, because agents run as other users. The socket's directory controls access.
const SOCKET_MODE: u32 = 0o666;
/// How long a shutdown waits for the running tick and the metrics server. It is shorter than the stop timeout of
/// systemd and of `zeta-bft up`.
const DRAIN: Duration = Duration::from_secs(4);

#[derive(Clone, Debug)]
pub struct WrapperConfig {
    pub persona: PersonaId,
    pub paths: Paths,
    pub settings: PersonaSettings,
    /// The committee's uids. Each has reserved connections on the socket, which other users cannot take.
    pub users: Vec<u32>,
    /// The uid of this persona's agent. `None` under `zeta-bft up`, which runs everything as one user.
    pub agent_uid: Option<u32>,
    /// The guard posts' configuration. If set, the wrapper runs ticks only when a post asks.
    pub posts: Option<Arc<PostsConfig>>,
    /// The agents' ping interval.
    pub ping: Duration,
    /// The failed ticks in a row after which the agents vote.
    pub broken_ticks: u32,
    /// The configured mode. It applies while the warden does not answer.
    pub mode: Mode,
    /// Whether the persona has a runbook or a step that can fix more than a restart or a rollback does.
    pub has_custom_repair: bool,
    /// Without these, a brief has only the node's status and its list of problems.
    pub brief_sources: Option<Sources>,
}

/// Why a wrapper failed to start or stopped unexpectedly.
#[derive(Debug, thiserror::Error)]
pub enum WrapperError {
    #[error("cannot listen on the wrapper's socket")]
    Socket(#[from] ServeError),
    #[error("cannot listen on the wrapper's metrics port")]
    Metrics(#[from] HttpError),
    #[error("cannot become the subreaper of ticks")]
    Subreaper(#[source] std::io::Error),
    #[error("{} was removed, so agents cannot reach this wrapper; exiting to be restarted", .0.display())]
    SocketGone(PathBuf),
    #[error("{0} ended unexpectedly")]
    Ended(&'static str),
}

/// Runs ticks until `shutdown` completes, then stops the running tick and the servers.
pub async fn run(
    config: WrapperConfig,
    keeper: Keeper,
    relay: Relay,
    shutdown: impl Future<Output = ()> + Send + 'static,
) -> Result<(), WrapperError> {
    process_tree::adopt_orphans().map_err(WrapperError::Subreaper)?;

    let (stop, stopped) = watch::channel(false);
    let metrics = WrapperMetrics::new(&config.persona);
    let exposition = metrics.exposition();
    let health = Health::starting();
    let progress = Progress::new(config.settings.tick_interval, metrics);
    if config.posts.is_none() {
        // The agents take a wrapper that has begun no tick for an idle host of guard posts, which is healthy.
        progress.begin(clock::now());
    }

    let socket = config.paths.wrapper_socket(&config.persona);
    let service =
        WrapperServiceServer::new(progress.clone()).max_decoding_message_size(zeta_bft_net::grpc::MAX_MESSAGE);
    let allowance = allowance::Allowance::open(&config);
    let quiet = quiet::Quiet::default();
    let questions = QuestionServiceServer::new(question::Questions::new(question::Asker {
        wrapper: config.clone(),
        allowance: Arc::clone(&allowance),
        has_failed: Arc::clone(&quiet.question_has_failed),
        metrics: progress.metrics.clone(),
        stopped: stopped.clone(),
    }));
    let mut routes = tonic::service::Routes::new(service).add_service(questions);
    let mut services = vec![SERVICE_NAME, question_service_server::SERVICE_NAME];
    let hosting = config.posts.clone().map(|posts| {
        let host = Arc::new(host::Host::new(posts, &config.paths, &config.persona));
        let (accepted, ticks) = mpsc::channel(1);
        let service = host::HostService { host: Arc::clone(&host), wrapper: config.clone(), accepted };
        let service = HostServiceServer::new(service).max_decoding_message_size(zeta_bft_net::grpc::MAX_MESSAGE);
        routes = std::mem::take(&mut routes).add_service(service);
        services.push(host_service_server::SERVICE_NAME);
        (host, ticks)
    });
    // With guard posts, send keep-alive pings often. If a post stops responding, its connection then closes quickly,
    // and the wrapper stops the tick that the post started.
    let keep_alive = if hosting.is_some() { server::KEEP_ALIVE } else { server::QUIET_KEEP_ALIVE };
    let mut server = server::serve(&socket, SOCKET_MODE, config.users.iter().copied(), &services, routes, keep_alive)?;
    let announce = config.paths.metrics_address(&format!("wrap-{}", config.persona));
    let addr = config.settings.wrapper_metrics;
    let scrape = http::serve(
        addr,
        Manager::of(&config.paths).into(),
        announce,
        http::routes(exposition, health.clone()),
        until(stopped.clone()),
    )
    .await?;

    let answering = tokio::spawn(challenge::answer(config.paths.warden_socket()));
    let work = work::Work::open(config.settings.work.clone(), &config.paths, &config.persona, allowance);
    let tick_loop = tick::TickLoop {
        config: config.clone(),
        keeper,
        work,
        recent: RecentTicks::default(),
        quiet,
        histories: histories::Histories::open(&config),
        shell_test: shell_test::ShellTest::default(),
        login: None,
        rules: rules_check::RulesCheck::default(),
        notes: None,
        last_verdict: None,
        stale_lock: None,
        tick_log_fails: false,
        progress: progress.clone(),
        relay,
        stopped,
    };
    let mut ticking = match hosting {
        Some((host, ticks)) => tokio::spawn(tick_loop.host(host, ticks, server.file().clone())),
        None => tokio::spawn(tick_loop.run(server.file().clone())),
    };
    tracing::info!(persona = %config.persona, socket = %socket.display(), metrics = %scrape.addr, "wrapper ready");
    set_status(|| "no tick of its own persona has finished yet".to_owned());
    health.ready();
    notify(&[sd_notify::NotifyState::Ready]);

    // As a task of its own, its wake-ups do not poll the branches below.
    let mut pulse = tokio::task::JoinSet::new();
    pulse.spawn(pulse::keep_writing(socket.clone(), config.ping, progress.clone()));

    let end = tokio::select! {
        () = shutdown => Ok(()),
        () = server.ended() => Err(WrapperError::Ended("the server")),
        _ = &mut ticking => Err(if server.file().is_there() {
            WrapperError::Ended("the tick loop")
        } else {
            WrapperError::SocketGone(socket.clone())
        }),
        never = feed_watchdog() => match never {},
        never = disk_growth::keep_publishing(&config) => match never {},
    };
    drop(pulse);
    tracing::info!(persona = %config.persona, "shutting down");
    health.not_ready("draining");
    if end.is_ok() {
        // Send STOPPING=1 only on a clean shutdown. After a failure, systemd would take it for a deliberate stop.
        notify(&[sd_notify::NotifyState::Stopping]);
    }
    let _ = stop.send(true);
    let ticks = async {
        if !ticking.is_finished() && tokio::time::timeout(DRAIN, &mut ticking).await.is_err() {
            tracing::error!(persona = %config.persona, "the running tick did not stop in time; exiting anyway");
        }
    };
    // Stop the ticks and the servers concurrently, because the service manager waits only 5 s.
    let _ = tokio::join!(ticks, server.stop(), tokio::time::timeout(DRAIN, scrape.task));
    answering.abort();
    end
}

/// The home directory of the user that this process runs as, or an empty path.
fn own_home() -> PathBuf {
    Login::of(rustix::process::geteuid().as_raw()).map(|login| login.home).unwrap_or_default()
}

fn path_variable(name: &str) -> Option<PathBuf> {
    std::env::var_os(name).filter(|value| !value.is_empty()).map(PathBuf::from)
}

/// The home directory as a CLI sees it.
fn cli_home() -> PathBuf {
    std::env::var_os("HOME").map_or_else(own_home, PathBuf::from)
}

async fn until(mut stopped: watch::Receiver<bool>) {
    // A dropped sender also means stop.
    let _ = stopped.wait_for(|stopped| *stopped).await;
}
