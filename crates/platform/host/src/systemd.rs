//! Watches systemd's units over D-Bus. Agents, the warden and the executor share this code, so they agree on a unit's
//! state.
//!
//! * [`facts`] derives a unit's state from systemd's properties alone. Nothing that the service reports is used.
//! * [`graph`] follows the units that it depends on, to tell who stopped it and what its start would do.
//! * Watching needs no privileges. Acting needs root, so the warden sends a [`request`] to the executor.
//! * A lost connection is reopened. Until then every unit's state is unknown and no action is possible.

pub mod bus;
mod facts;
mod filter;
mod graph;
mod links;
mod observer;
pub mod others;
pub mod proxy;
pub mod request;
mod sample;
mod watched;
pub mod wrapper;

pub use graph::RunEnding;
pub use observer::{JobKind, JobOrder, ObserverRequest, SystemdConnection};
pub use sample::{ServiceSample, sample_unit};
pub use watched::{UnitToWatch, WatchedUnitDetails};

use crate::backoff::Backoff;
use bus::BusError;
use observer::{ObserverMemory, UnitObserver};
use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;
use tokio::sync::{mpsc, oneshot, watch};
use zeta_bft_policy::evidence::UnitState;
use zeta_bft_policy::types::SubjectName;

/// The delay between attempts to reconnect to D-Bus.
const RECONNECT_BACKOFF: Backoff = Backoff::new(Duration::from_millis(20), Duration::from_secs(1));
/// Capacity of the event queue.
const EVENT_QUEUE_SIZE: usize = 256;
/// Capacity of the request queue of the observer, the task that watches the units over D-Bus.
const REQUEST_QUEUE_SIZE: usize = 64;
/// The errors with which the bus answers in place of a systemd that is late or has disconnected.
const NO_REPLY_ERRORS: [&str; 4] = [".NoReply", ".TimedOut", ".NameHasNoOwner", ".ServiceUnknown"];

/// A request to the service manager failed.
#[derive(Debug, thiserror::Error)]
pub enum BackendError {
    /// Every unit's state is UNKNOWN until the service manager is reachable again.
    #[error("cannot reach the service manager at {place}: {why}")]
    Unreachable {
        /// The socket path, or the name of the bus.
        place: String,
        why: String,
    },
    /// The request failed, possibly after it changed something.
    #[error("request failed: {0}")]
    Refused(String),
    /// Nothing was changed: the unit is no longer in the state that was voted on, or systemd refused to queue the job.
    #[error("no action taken: {0}")]
    Untouched(String),
    /// Nothing was changed: the executor is unreachable, or refuses to act until the operator fixes its configuration.
    #[error("the executor cannot act: {0}")]
    NotAsked(String),
    /// The reply was missing, malformed or unexpected.
    #[error("no usable reply: {0}")]
    Nonsense(String),
}

/// Whether `error` leaves it unknown what the request did. It may have succeeded.
pub fn is_outcome_unknown(error: &BackendError) -> bool {
    matches!(error, BackendError::Unreachable { .. } | BackendError::Nonsense(_))
}

/// A change that the service manager reports.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum BackendEvent {
    /// A unit's new state, or `None` if it is unknown.
    Unit(SubjectName, Option<UnitState>),
    /// Whether the system is shutting down. A shutdown can be cancelled.
    Stopping(bool),
}

/// The result of a successful repair action.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct ActReport {
    /// The command output of a `run` step, truncated to fit in the action's signed receipt.
    pub output: String,
}

/// A D-Bus client. Clones share the connection.
#[derive(Clone, Debug, Default)]
pub struct SystemdClient {
    current_connection: Arc<watch::Sender<Option<SystemdConnection>>>,
    details: DetailsSender,
}

type DetailsSender = watch::Sender<BTreeMap<SubjectName, WatchedUnitDetails>>;

impl SystemdClient {
    /// Connects, reports every unit's state, and then reports each change. Stops when the returned receiver is dropped.
    pub fn watch(&self, units: Vec<UnitToWatch>) -> mpsc::Receiver<BackendEvent> {
        let (events, receiver) = mpsc::channel(EVENT_QUEUE_SIZE);
        tokio::spawn(watch_and_reconnect(units, self.clone(), events));
        receiver
    }

    /// The details of a unit. They are at least as new as its last event, and each change of them causes an event.
    pub fn details(&self, subject: &SubjectName) -> WatchedUnitDetails {
        self.details.borrow().get(subject).cloned().unwrap_or_default()
    }

    /// Returns the current D-Bus connection, or an error while it is being reopened.
    pub fn connection(&self) -> Result<SystemdConnection, BackendError> {
        self.current_connection.borrow().clone().ok_or_else(connection_lost_error)
    }

    /// Returns the current D-Bus connection. If disconnected, waits up to `limit` for a new connection.
    pub async fn wait_for_connection(&self, limit: Duration) -> Result<SystemdConnection, BackendError> {
        let _ = tokio::time::timeout(limit, self.current_connection.subscribe().wait_for(Option::is_some)).await;
        self.connection()
    }
}

impl SystemdConnection {
    /// Reads a unit's current state.
    pub async fn read_state(&self, subject: &SubjectName) -> Result<UnitState, BackendError> {
        let (reply_sender, reply) = oneshot::channel();
        self.requests
            .send(ObserverRequest::ReadState(subject.clone(), reply_sender))
            .await
            .map_err(|_| connection_lost_error())?;
        reply.await.map_err(|_| connection_lost_error())?
    }
}

/// The error for a lost connection.
pub fn connection_lost_error() -> BackendError {
    BackendError::Unreachable { place: "the system bus".into(), why: "connection lost, reconnecting".into() }
}

/// The error for a failed D-Bus call. An error reply means that the request was refused, unless the bus sent it because
/// systemd did not answer. That, and any other failure, means that systemd is unreachable.
pub fn failed_call_error(error: zbus::Error) -> BackendError {
    match error {
        zbus::Error::MethodError(name, text, _) if !NO_REPLY_ERRORS.iter().any(|error| name.ends_with(error)) => {
            BackendError::Refused(format!("{} ({name})", text.unwrap_or_else(|| "no reason given".into())))
        }
        other => BackendError::Unreachable { place: "the system bus".into(), why: other.to_string() },
    }
}

/// Watches all units, reconnecting as needed, until the receiver is dropped. After each lost or failed connection, it
/// rejects the pending requests and reports every unit's state as unknown.
async fn watch_and_reconnect(units: Vec<UnitToWatch>, client: SystemdClient, events: mpsc::Sender<BackendEvent>) {
    let SystemdClient { current_connection: live, details } = client;
    let mut backoff = RECONNECT_BACKOFF;
    let mut memory = ObserverMemory::default();
    let mut logged_cause = None;

    loop {
        let (sender, mut requests) = mpsc::channel(REQUEST_QUEUE_SIZE);
        let error = match UnitObserver::connect(&units, &memory, sender, events.clone(), details.clone()).await {
            Ok((mut observer, connected)) => {
                backoff = RECONNECT_BACKOFF;
                logged_cause = None;
                tracing::info!("connected to systemd");
                live.send_replace(Some(connected));

                let Err(error) = observer.run(&mut requests).await;
                memory = observer.memory();
                requests.close();
                while let Ok(request) = requests.try_recv() {
                    request.reject(&error);
                }
                error
            }
            Err(error) => error,
        };

        live.send_replace(None);
        if matches!(error, BusError::ReceiverDropped) || events.is_closed() {
            return;
        }

        // Log each cause once, not on every retry.
        let cause = error.to_string();
        if logged_cause.as_ref() != Some(&cause) {
            tracing::warn!(cause, "no connection to systemd; unit states are unknown until it is back");
            logged_cause = Some(cause);
        }

        for UnitToWatch { subject, .. } in &units {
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
