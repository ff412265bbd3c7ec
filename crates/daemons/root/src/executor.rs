//! The executor (`zeta-bft-root hand`): the root service that carries out the warden's repairs.
//!
//! The warden parses network input, so it has no privileges. The executor runs as root, and parses only one JSON line
//! per request, from one user.
//!
//! * Only the warden's user may connect. The socket's mode and the peer's credentials both enforce this.
//! * A request names a step by number. The action comes from root's configuration.
//! * The unit's state is read again just before acting. The action is cancelled if the unit has restarted, has a
//!   pending job, or was stopped or disabled.
//! * Running as root keeps polkit out of a repair, because systemd does not consult it for root. Any bus client can
//!   stall polkit, which would delay the action until the unit's state is out of date.
//! * A request that has expired, or whose sender has disconnected, is not carried out.
//! * A request is refused unless the executor has a policy that matches the configuration files on disk.
//! * In observe mode every request is refused.
//! * If the warden already uses a newer `node.toml`, the executor exits once idle, and systemd restarts it.
//! * The executor keeps no record of its actions. The warden's journal ensures that no step runs twice (rule S2 in
//!   docs/protocol.md).

pub(crate) mod act;

use crate::policy::{CompiledPolicy, PolicyStore, RootPolicy, RootSubjectKind, Runbook};
use std::io;
use std::sync::Arc;
use std::time::Duration;
use tokio::io::BufReader;
use tokio::net::{UnixListener, UnixStream};
use tokio::sync::{Mutex, Notify, Semaphore, mpsc};
use tracing::{info, warn};
use zeta_bft_host::clock;
use zeta_bft_host::rate::LogThrottle;
use zeta_bft_host::service_manager::set_status;
use zeta_bft_host::systemd::request::{self, ActionRequest};
use zeta_bft_host::systemd::{ActReport, BackendError, SystemdClient, UnitToWatch};
use zeta_bft_policy::evidence::ExitZero;
use zeta_bft_policy::steps::StepId;

/// Limit on concurrent actions. The warden starts at most f repairs at once (f is the number of tolerated faulty
/// vendors). This limit is higher, because a slow `run` step can continue after the warden has stopped counting it.
const MAX_ACTIONS: u32 = 16;
/// How long an action waits while D-Bus reconnects. It is well below the warden's `act_timeout`.
const RECONNECT_TIMEOUT: Duration = Duration::from_secs(2);
/// How long to wait for a request after a connection is accepted.
const REQUEST_TIMEOUT: Duration = Duration::from_secs(5);

/// Limit on concurrent "too many actions" replies.
const MAX_REFUSALS: usize = 64;

/// Why the executor exits.
#[derive(Debug, thiserror::Error)]
pub enum ExecutorError {
    #[error("no socket from systemd: start the executor with `systemctl restart zeta-bft-hand.socket`")]
    NoSocket,
    #[error("the socket from systemd is not a listening Unix socket")]
    Socket(#[source] io::Error),
    #[error("the task that watches systemd has stopped")]
    Blind,
    #[error("the configuration changed; the executor restarts to load it")]
    Outdated,
}

/// Takes the listening socket that systemd passed in.
pub(crate) fn take_activation_socket() -> Result<UnixListener, ExecutorError> {
    let taken = listenfd::ListenFd::from_env().take_unix_listener(0).map_err(ExecutorError::Socket)?;
    let listener = taken.ok_or(ExecutorError::NoSocket)?;
    listener.set_nonblocking(true).and_then(|()| UnixListener::from_std(listener)).map_err(ExecutorError::Socket)
}

/// The root service that carries out the warden's action requests through systemd.
#[derive(Debug)]
pub struct Executor {
    /// The policy loaded at startup. As in the warden, it changes only with a restart.
    pub(super) policy: RootPolicy,
    pub(super) store: PolicyStore,
    systemd: SystemdClient,
    /// Serialises runbooks. Held from the last check before a runbook's command or undo until any follow-up start of
    /// the subject's unit.
    runbook_lock: Mutex<()>,
}

impl Executor {
    pub fn new(policy: RootPolicy, store: PolicyStore, systemd: SystemdClient) -> Self {
        Self { policy, store, systemd, runbook_lock: Mutex::new(()) }
    }

    /// Serves requests from the uid `warden_uid` until `shutdown` completes. After an error, systemd should restart the
    /// executor.
    pub async fn run(
        self,
        listener: UnixListener,
        warden_uid: u32,
        shutdown: impl Future<Output = ()>,
    ) -> Result<(), ExecutorError> {
        set_status(|| "ready; no action requested yet".to_owned());
        let units_to_watch = self.policy.subjects.iter().map(|subject| {
            let is_wrapper = subject.kind == RootSubjectKind::Wrapper;
            let mut watched = UnitToWatch::new(&subject.name, &subject.unit, is_wrapper, subject.ladder.iter());
            let runbooks = self.policy.runbooks.iter().filter(|runbook| runbook.subject == subject.name);
            watched.repair_step_units.extend(runbooks.flat_map(Runbook::unit_names));
            watched.exit_zero = Some(subject.exit_zero).filter(|exit_zero| *exit_zero == ExitZero::Fault);
            watched
        });
        let mut unit_events = self.systemd.watch(units_to_watch.collect());

        let executor = Arc::new(self);
        tokio::spawn(Arc::clone(&executor).resume_runbook());

        let action_slots = Arc::new(Semaphore::new(MAX_ACTIONS as usize));
        let refusal_slots = Arc::new(Semaphore::new(MAX_REFUSALS));
        let mut log_throttle = LogThrottle::default();
        let (failure_sender, mut failures) = mpsc::channel::<io::Error>(1);
        let outdated = Arc::new(Notify::new());
        let mut exiting = false;
        tokio::pin!(shutdown);

        loop {
            tokio::select! {
                () = &mut shutdown => return Ok(()),
                // Exit only when idle. Acquiring every permit shows that no action is in progress.
                _ = action_slots.acquire_many(MAX_ACTIONS), if exiting => return Err(ExecutorError::Outdated),
                () = outdated.notified() => exiting = true,
                // Discard unit events, because each action reads its unit's state again.
                event = unit_events.recv() => drop(event.ok_or(ExecutorError::Blind)?),
                Some(error) = failures.recv() => {
                    if let Some(suppressed) = log_throttle.say(clock::now()) {
                        warn!(%error, suppressed, "request rejected");
                    }
                }
                accepted = listener.accept() => match accepted {
                    Ok((stream, _)) => {
                        let executor = Arc::clone(&executor);
                        let failure_sender = failure_sender.clone();
                        let outdated = Arc::clone(&outdated);
                        let action_slot = Arc::clone(&action_slots).try_acquire_owned();
                        let refusal_slot = Arc::clone(&refusal_slots).try_acquire_owned();
                        tokio::spawn(async move {
                            let served = match (&action_slot, &refusal_slot) {
                                (Ok(_), _) => serve_request(&executor, stream, warden_uid, &outdated).await,
                                (Err(_), Ok(_)) => refuse_as_busy(stream, warden_uid).await,
                                (Err(_), Err(_)) => Err(io::Error::other("too many concurrent connections")),
                            };
                            if let Err(error) = served {
                                // If a failure is already waiting to be logged, drop this one.
                                let _ = failure_sender.try_send(error);
                            }
                        });
                    }
                    Err(error) => {
                        warn!(%error, "accept failed");
                        tokio::time::sleep(Duration::from_millis(50)).await;
                    }
                },
            }
        }
    }

    /// Finishes a runbook that the previous executor left running, and logs a failure to do so.
    async fn resume_runbook(self: Arc<Self>) {
        if let Some(Err(error)) = act::runbook::resume_interrupted(&self).await {
            warn!(%error, "cannot start the subject of a runbook that outlived the previous executor");
        }
    }

    /// Carries out a requested action. The future `announce_start` tells the warden that the action is starting, and
    /// returns whether the warden is still connected. Nothing is done in observe mode, if the warden has another
    /// policy, or if the request has expired.
    pub async fn perform(
        &self,
        request: &ActionRequest,
        announce_start: impl Future<Output = bool>,
    ) -> Result<ActReport, BackendError> {
        if !self.policy.acts {
            let why = "it started in observe mode. If node.toml now has mode = \"act\", run `zeta-bft apply`";
            return Err(BackendError::NotAsked(why.into()));
        }
        if request.policy.to_string() != self.policy.digest {
            let why = "its configuration differs from the warden's. Run `zeta-bft apply`";
            return Err(BackendError::NotAsked(why.into()));
        }
        if self.load_policy(PolicyStore::current).await?.forbids_repairs {
            return Err(BackendError::Untouched(request::OBSERVING.into()));
        }

        // Wait for the connection to systemd. After D-Bus restarts, a request from the warden can arrive before the
        // executor has reconnected.
        let systemd = self.systemd.wait_for_connection(RECONNECT_TIMEOUT).await;
        let systemd = systemd.map_err(|error| BackendError::Untouched(error.to_string()))?;

        if !request.is_timely(clock::now()) {
            return Err(BackendError::Untouched(request::EXPIRED.into()));
        }
        if !announce_start.await {
            return Err(BackendError::Untouched("the warden disconnected before the action began".into()));
        }
        act::perform_step(systemd, self, request).await
    }

    /// Whether this executor's configuration is outdated: the request's policy digest differs from the executor's, but
    /// matches the files now on disk.
    pub async fn is_outdated(&self, request: &ActionRequest) -> bool {
        let digest = request.policy.to_string();
        if digest == self.policy.digest {
            return false;
        }

        let Ok(on_disk) = self.load_policy(PolicyStore::recompile).await else { return false };
        on_disk.policy.is_ok_and(|policy| policy.digest == digest)
    }

    /// Calls `load`, one of the store's blocking methods, on a thread that may block.
    async fn load_policy(
        &self,
        load: fn(&PolicyStore) -> io::Result<CompiledPolicy>,
    ) -> Result<CompiledPolicy, BackendError> {
        let store = self.store.clone();
        let answer = tokio::task::spawn_blocking(move || load(&store)).await.unwrap_or_else(|error| Err(error.into()));
        answer.map_err(|error| BackendError::NotAsked(format!("cannot compile the policy: {error}")))
    }
}

/// Accepts the connection only from the warden's uid.
fn authenticate(stream: UnixStream, warden_uid: u32) -> io::Result<BufReader<UnixStream>> {
    let caller_uid = stream.peer_cred()?.uid();
    if caller_uid == warden_uid {
        Ok(BufReader::new(stream))
    } else {
        Err(io::Error::other(format!("uid {caller_uid} is not the warden's uid ({warden_uid})")))
    }
}

/// Replies that too many actions are in progress.
async fn refuse_as_busy(stream: UnixStream, warden_uid: u32) -> io::Result<()> {
    let why = format!("the executor is at its limit of {MAX_ACTIONS} concurrent actions");
    request::send_result(&mut authenticate(stream, warden_uid)?, Err(BackendError::Untouched(why))).await
}

/// Reads one request from the warden, carries it out and replies. If this executor's configuration is outdated, it
/// refuses the request and notifies `outdated`.
async fn serve_request(executor: &Executor, stream: UnixStream, warden_uid: u32, outdated: &Notify) -> io::Result<()> {
    let mut stream = authenticate(stream, warden_uid)?;
    let received = tokio::time::timeout(REQUEST_TIMEOUT, request::read_request(&mut stream)).await;
    let request = match received.map_err(|_| io::Error::from(io::ErrorKind::TimedOut))? {
        Ok(request) => request,
        Err(error) => {
            request::send_result(&mut stream, Err(BackendError::Untouched(error.to_string()))).await?;
            return Err(error);
        }
    };
    info!(subject = %request.subject, rung = request.step.encode(), run = %request.run, class = %request.class, "action requested");

    if executor.is_outdated(&request).await {
        outdated.notify_one();
        return request::send_result(&mut stream, Err(BackendError::Untouched(ExecutorError::Outdated.to_string())))
            .await;
    }

    let outcome = executor.perform(&request, request::announce_start(&mut stream)).await;
    if let Err(error) = &outcome {
        warn!(subject = %request.subject, %error, "action not completed");
    }

    let result = if outcome.is_ok() { "done" } else { "not completed" };
    let replied = request::send_result(&mut stream, outcome).await;
    let step = match request.step {
        StepId::Ladder(index) => format!("step {}", index + 1),
        StepId::Runbook(_) => "runbook".to_owned(),
    };
    set_status(|| format!("ready; last action: {step} of {}, {result}", request.subject));
    replied
}
