//! The backend under `zeta-bft up`: a client of the socket that `up` serves ([`protocol`]).

pub mod protocol;
pub mod runbook;

use super::{ActReport, Backend, BackendError, BackendEvent};
use protocol::{LineError, UpAnswer, UpRequest};
use runbook::{RunbookCommands, RunbookFailure, RunbookRequest};
use serde::de::DeserializeOwned;
use std::collections::BTreeSet;
use std::path::PathBuf;
use std::time::Duration;
use tokio::io::BufReader;
use tokio::net::UnixStream;
use tokio::sync::mpsc;
use zeta_bft_core::protocol::evidence::UnitState;
use zeta_bft_core::protocol::types::SubjectName;
use zeta_bft_core::protocol::warden::{ActionPermit, PeerUnit};
use zeta_bft_host::backoff::Backoff;
use zeta_bft_host::paths::Paths;
use zeta_bft_host::socket;
use zeta_bft_policy::steps::RunbookStep;

/// The delay between attempts to reconnect to `up`.
const RECONNECT_BACKOFF: Backoff = Backoff::new(Duration::from_millis(20), Duration::from_secs(1));
const EVENT_QUEUE: usize = 256;
/// Timeout for requests that only read state.
const REPLY_TIMEOUT: Duration = Duration::from_secs(2);

/// A check that returns true to forbid repairs, for example when an otherwise invalid configuration says `mode =
/// "observe"`.
type RepairVeto = fn(&Paths) -> bool;

/// The backend for units that `zeta-bft up` runs as its children.
#[derive(Clone, Debug)]
pub struct ProcessBackend {
    socket: PathBuf,
    subjects: BTreeSet<SubjectName>,
    /// A check that can forbid an action, and the paths to pass to it. The check runs before each action.
    veto: Option<(Paths, RepairVeto)>,
    runbooks: Vec<RunbookCommands>,
}

impl ProcessBackend {
    /// Creates a client that reports on `subjects` and connects on first use. `socket` is [`Paths::pid1_socket`].
    pub fn new(socket: PathBuf, subjects: impl IntoIterator<Item = SubjectName>) -> Self {
        Self { socket, subjects: subjects.into_iter().collect(), veto: None, runbooks: Vec::new() }
    }

    /// Refuses actions while `forbids_repairs` returns true, even before the warden notices the configuration change.
    pub fn with_veto(self, paths: &Paths, forbids_repairs: RepairVeto) -> Self {
        Self { veto: Some((paths.clone(), forbids_repairs)), ..self }
    }

    /// Sets the node's runbooks. They must be in the same order as the warden's, because a permit names a runbook by
    /// index.
    pub fn with_runbooks(self, runbooks: Vec<RunbookCommands>) -> Self {
        Self { runbooks, ..self }
    }

    /// Asks `up` to run or undo the runbook that `step` names, and waits for the result.
    async fn run_runbook(&self, permit: &ActionPermit, step: RunbookStep) -> Result<ActReport, BackendError> {
        let unknown = || BackendError::Untouched(format!("the configuration has no runbook {}", step.index));
        let runbook = self.runbooks.get(step.index).ok_or_else(unknown)?.clone();
        let request = RunbookRequest { runbook, undo: step.undo, order: permit.into() };
        match self.request_action::<Result<String, RunbookFailure>>(&request).await? {
            Ok(output) => Ok(ActReport { output }),
            Err(RunbookFailure::Untouched(why)) => Err(BackendError::Untouched(why)),
            Err(RunbookFailure::Failed(why)) => Err(BackendError::Refused(why)),
            Err(RunbookFailure::Interrupted) => Err(interrupted_error()),
        }
    }

    /// Sends a request that changes something, and waits for the reply. If the request cannot be sent, the error is
    /// [`BackendError::Untouched`], because nothing was changed.
    async fn request_action<T: DeserializeOwned>(&self, request: &impl serde::Serialize) -> Result<T, BackendError> {
        let stream = self.send_request(request).await.map_err(|error| BackendError::Untouched(error.to_string()))?;
        self.read_reply(stream).await
    }

    /// Sends a request to `up` and waits for its answer. A refusal becomes an error.
    async fn ask(&self, request: &impl serde::Serialize) -> Result<UpAnswer, BackendError> {
        match self.read_reply(self.send_request(request).await?).await? {
            UpAnswer::Refused { why } => Err(BackendError::Refused(why)),
            answer => Ok(answer),
        }
    }

    /// Reads one reply from `up`. A closed or broken connection means that `up` is unreachable.
    async fn read_reply<T: DeserializeOwned>(&self, mut stream: BufReader<UnixStream>) -> Result<T, BackendError> {
        match socket::read_line::<T, _>(&mut stream).await {
            Ok(Some(answer)) => Ok(answer),
            Ok(None) => Err(self.unreachable_error("connection closed without a reply")),
            Err(LineError::Io(error)) => Err(self.unreachable_error(error)),
            Err(error) => Err(malformed_reply_error(error)),
        }
    }

    /// Sends a request that only reads state, and waits up to [`REPLY_TIMEOUT`] for its answer.
    pub(crate) async fn ask_with_timeout(&self, request: &UpRequest) -> Result<UpAnswer, BackendError> {
        let timed_out = |_| self.unreachable_error(format!("no reply within {} s", REPLY_TIMEOUT.as_secs()));
        tokio::time::timeout(REPLY_TIMEOUT, self.ask(request)).await.map_err(timed_out)?
    }

    /// Connects to `up` and sends `request`. Returns the connection, on which the reply will arrive.
    async fn send_request(&self, request: &impl serde::Serialize) -> Result<BufReader<UnixStream>, BackendError> {
        socket::connect_and_send(&self.socket, request).await.map_err(|error| self.unreachable_error(error))
    }

    fn unreachable_error(&self, why: impl ToString) -> BackendError {
        BackendError::Unreachable { place: self.socket.display().to_string(), why: why.to_string() }
    }
}

fn malformed_reply_error(error: LineError) -> BackendError {
    BackendError::Nonsense(error.to_string())
}

fn interrupted_error() -> BackendError {
    BackendError::Nonsense("`up` was stopped during the action".into())
}

fn unexpected_answer_error(answer: &UpAnswer) -> BackendError {
    BackendError::Nonsense(format!("{answer:?}"))
}

impl Backend for ProcessBackend {
    fn watch(&self) -> mpsc::Receiver<BackendEvent> {
        let (events, receiver) = mpsc::channel(EVENT_QUEUE);
        tokio::spawn(watch_units(self.clone(), events));
        receiver
    }

    async fn read(&self, subject: &SubjectName) -> Result<UnitState, BackendError> {
        match self.ask_with_timeout(&UpRequest::Read { subject: subject.to_string() }).await? {
            UpAnswer::Unit(report) => match report.read().map_err(malformed_reply_error)? {
                (named, state) if named == *subject => Ok(state),
                (named, _) => Err(BackendError::Nonsense(format!("asked for {subject}, got {named}"))),
            },
            other => Err(unexpected_answer_error(&other)),
        }
    }

    async fn unit_of(&self, pid: u32) -> Result<Option<PeerUnit>, BackendError> {
        match self.ask_with_timeout(&UpRequest::UnitOf { pid }).await? {
            UpAnswer::Owner(Some(owner)) => Ok(Some(owner.read().map_err(malformed_reply_error)?)),
            UpAnswer::Owner(None) => Ok(None),
            other => Err(unexpected_answer_error(&other)),
        }
    }

    async fn act(&self, permit: ActionPermit) -> Result<ActReport, BackendError> {
        if self.veto.as_ref().is_some_and(|(paths, forbids_repairs)| forbids_repairs(paths)) {
            return Err(BackendError::Untouched(zeta_bft_host::systemd::request::OBSERVING.into()));
        }
        if let Some(step) = permit.step().runbook_step() {
            return self.run_runbook(&permit, step).await;
        }
        match self.request_action(&UpRequest::Act((&permit).into())).await? {
            UpAnswer::Done { output } => Ok(ActReport { output }),
            UpAnswer::Refused { why } => Err(BackendError::Refused(why)),
            UpAnswer::Stopping => Err(interrupted_error()),
            other => Err(unexpected_answer_error(&other)),
        }
    }
}

/// Watches all units, reconnecting as needed, until the receiver is dropped.
async fn watch_units(backend: ProcessBackend, events: mpsc::Sender<BackendEvent>) {
    let mut backoff = RECONNECT_BACKOFF;
    loop {
        let followed = tokio::select! {
            followed = forward_events(&backend, &events, &mut backoff) => followed,
            () = events.closed() => return,
        };
        let why: String = match followed {
            Ok(()) => "connection closed".into(),
            Err(error) => error.to_string(),
        };
        tracing::debug!(socket = %backend.socket.display(), why, "lost the connection to `zeta-bft up`");

        for subject in &backend.subjects {
            if events.send(BackendEvent::Unit(subject.clone(), None)).await.is_err() {
                return;
            }
        }
        tokio::select! {
            () = tokio::time::sleep(backoff.next_delay()) => {}
            () = events.closed() => return,
        }
    }
}

/// Subscribes to `up`'s unit states, and forwards those of the backend's subjects until the connection closes or the
/// receiver is dropped. A subject that is missing from the full list is reported with an unknown state.
async fn forward_events(
    backend: &ProcessBackend,
    events: &mpsc::Sender<BackendEvent>,
    backoff: &mut Backoff,
) -> Result<(), BackendError> {
    let mut stream = backend.send_request(&UpRequest::Watch).await?;
    loop {
        let updates = match socket::read_line(&mut stream).await.map_err(malformed_reply_error)? {
            None => return Ok(()),
            Some(UpAnswer::Units(reports)) => {
                backoff.reset();
                let mut unreported = backend.subjects.clone();
                let mut updates = Vec::new();
                for report in &reports {
                    let (subject, state) = report.read().map_err(malformed_reply_error)?;
                    if unreported.remove(&subject) {
                        updates.push(BackendEvent::Unit(subject, Some(state)));
                    }
                }
                updates.extend(unreported.into_iter().map(|subject| BackendEvent::Unit(subject, None)));
                updates
            }
            Some(UpAnswer::Unit(report)) => {
                let (subject, state) = report.read().map_err(malformed_reply_error)?;
                if !backend.subjects.contains(&subject) {
                    continue;
                }
                vec![BackendEvent::Unit(subject, Some(state))]
            }
            Some(UpAnswer::Stopping) => vec![BackendEvent::Stopping(true)],
            Some(other) => return Err(unexpected_answer_error(&other)),
        };

        for event in updates {
            if events.send(event).await.is_err() {
                return Ok(());
            }
        }
    }
}
