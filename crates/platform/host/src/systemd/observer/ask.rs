//! Requests to the observer task: read a unit, queue a job for it, or wait for a job's result.
//!
//! A read normally fetches only a few properties ([`bus::read_key_properties`]). If they match the D-Bus signals
//! received so far, no signal was missed. Otherwise the whole unit is read again.
//!
//! If a request times out or loses the connection before its job is sent to systemd, the unit is left unchanged.

use super::super::bus;
use super::super::proxy::JOB_MODE_FAIL;
use super::super::watched::WatchedUnit;
use super::UnitObserver;
use crate::clock;
use crate::systemd::bus::BusError;
use crate::systemd::{BackendError, BackendEvent};
use tokio::sync::oneshot;
use zeta_bft_policy::evidence::UnitState;
use zeta_bft_policy::types::{Incarnation, SubjectName, Timestamp};

/// Maximum attempts to read a unit that keeps changing during the read. After the last attempt, the properties from
/// systemd's D-Bus signals are used.
const MAX_READ_ATTEMPTS: usize = 5;

/// A request to the observer task.
#[derive(Debug)]
pub enum ObserverRequest {
    ReadState(SubjectName, oneshot::Sender<Result<UnitState, BackendError>>),
    /// Read a unit's state and, if it passes the [`JobOrder`]'s check, queue a systemd job at once. The reply is the
    /// job's D-Bus object path.
    QueueJob(JobOrder, oneshot::Sender<Result<String, BackendError>>),
    /// Wait for the result of the systemd job with this D-Bus object path.
    AwaitJob(String, oneshot::Sender<String>),
}

/// Checks whether a unit's state allows a job.
pub type StateCheck = Box<dyn Fn(&UnitState) -> Result<(), BackendError> + Send>;

/// A request to queue a systemd job for one unit.
pub struct JobOrder {
    pub subject: SubjectName,
    /// The unit invocation that the agents voted to repair.
    pub run: Incarnation,
    /// The check to apply to the unit's state just before the job is queued.
    pub check: StateCheck,
    pub job: JobKind,
}

impl std::fmt::Debug for JobOrder {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        write!(f, "{:?} of {}", self.job, self.subject)
    }
}

/// A request for a systemd job that may go ahead, because the unit's state was just read and allows it.
struct AllowedJob {
    /// The unit's D-Bus object path.
    path: String,
    unit: String,
    run: Incarnation,
    job: JobKind,
    /// When the last check of the unit's state, just before the action, began.
    check_began_at: Timestamp,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum JobKind {
    /// Restarts the unit. A unit that is down is started instead, because a restart would spread to its dependants and
    /// to all the units that they want.
    Restart,
    /// Clears systemd's start limit, then restarts the unit.
    ResetAndRestart,
    Stop,
}

impl UnitObserver {
    /// Carries out one request and sends its reply. The reply for a job that has not ended yet is sent when it ends. An
    /// error means that talking to systemd failed.
    pub(super) async fn handle_request(&mut self, request: ObserverRequest) -> Result<(), BusError> {
        match request {
            ObserverRequest::ReadState(subject, reply) => {
                let current = self.current_state(&subject).await?;
                let _ = reply.send(current.map(|(_, state)| state));
            }
            ObserverRequest::QueueJob(order, reply) => match self.check_before_job(order).await {
                Ok(Ok(allowed)) => {
                    let ordered = self.queue_job(allowed).await?;
                    let _ = reply.send(ordered);
                }
                Ok(Err(refused)) => drop(reply.send(Err(refused))),
                Err(error) => {
                    let _ = reply.send(Err(final_check_error(&error)));
                    return Err(error);
                }
            },
            ObserverRequest::AwaitJob(path, reply) => match self.ended_jobs.iter().find(|(job, _)| *job == path) {
                Some((_, result)) => drop(reply.send(result.clone())),
                None => {
                    self.job_waiters.retain(|(_, caller)| !caller.is_closed());
                    self.job_waiters.push((path, reply));
                }
            },
        }

        Ok(())
    }

    /// Asks systemd whether the system is shutting down, if a D-Bus signal suggested a change.
    pub(super) async fn refresh_shutdown_state(&mut self) -> Result<(), BusError> {
        while std::mem::take(&mut self.must_check_shutdown) {
            let manager = self.manager.clone();
            self.is_shutting_down = self.await_reply(manager.system_state()).await?? == "stopping";
            self.pending_events.push(BackendEvent::Stopping(self.is_shutting_down));
        }
        Ok(())
    }

    /// Returns a unit's D-Bus object path and current state. The outer error means that talking to systemd failed. The
    /// inner one means that the subject or its state is unknown, or that the system is shutting down.
    async fn current_state(
        &mut self,
        subject: &SubjectName,
    ) -> Result<Result<(String, UnitState), BackendError>, BusError> {
        let found = self.units.iter().find(|(_, watched)| watched.subject == *subject);
        let Some(path) = found.map(|(path, _)| path.clone()) else {
            return Ok(Err(BackendError::Refused(format!("{subject} is not a configured subject"))));
        };
        if self.confirmed_state(&path).await?.is_none() {
            self.read_unit(&path).await?;
        }
        self.refresh_shutdown_state().await?;
        if self.is_shutting_down {
            return Ok(Err(BackendError::Untouched("the system is shutting down".into())));
        }

        match self.units.get(&path).and_then(WatchedUnit::state) {
            Some(state) => Ok(Ok((path, state))),
            None => Ok(Err(BackendError::Untouched(format!("systemd reports no usable state for {subject}")))),
        }
    }

    /// The unit's state as derived from D-Bus signals, if a fresh read of a few properties confirms it.
    async fn confirmed_state(&mut self, path: &str) -> Result<Option<UnitState>, BusError> {
        let Some(unit) = self.units.get(path).map(|watched| watched.unit.clone()) else { return Ok(None) };
        let fresh =
            self.await_reply(bus::read_key_properties(self.connection.clone(), path.to_owned(), unit)).await??;

        match self.units.get(path) {
            Some(watched) if watched.properties.agrees_with(&fresh) => Ok(watched.state()),
            _ => Ok(None),
        }
    }

    /// Reads all of a unit's properties.
    pub(super) async fn read_unit(&mut self, path: &str) -> Result<(), BusError> {
        // A read takes at least two D-Bus calls. A change between them would mix two states, so retry if a D-Bus signal
        // for the unit arrived meanwhile.
        for _ in 0..MAX_READ_ATTEMPTS {
            let before = self.units.get(path).map(|watched| watched.signal_count);
            let properties = self.await_reply(bus::read_properties(self.connection.clone(), path.to_owned())).await??;
            if self.units.get(path).map(|watched| watched.signal_count) == before {
                self.store_and_recompute(path, properties);
                break;
            }
        }
        Ok(())
    }

    /// The last check before a repair's systemd job is queued: reads the unit's state and passes it to `order.check`.
    /// It also refuses during a shutdown, and refuses a restart that would have a forbidden effect on another unit.
    ///
    /// The outer error means that talking to systemd failed, and the inner one is a refusal. Neither touches the unit.
    async fn check_before_job(&mut self, order: JobOrder) -> Result<Result<AllowedJob, BackendError>, BusError> {
        let JobOrder { subject, run, check, job } = order;
        let found = self.units.iter().find(|(_, watched)| watched.subject == subject);
        let Some((path, unit)) = found.map(|(path, watched)| (path.clone(), watched.unit.clone())) else {
            return Ok(Err(BackendError::Refused(format!("{subject} is not a configured subject"))));
        };
        if job != JobKind::Stop && self.units.get(&path).is_some_and(|watched| !watched.properties.is_down()) {
            self.look_for_new_dependants(&path).await?;
        }

        let began = clock::monotonic();
        let mut state = self.confirmed_state(&path).await?;
        if state.is_none() {
            self.read_unit(&path).await?;
            state = self.confirmed_state(&path).await?;
        }

        if self.is_shutting_down || self.must_check_shutdown {
            return Ok(Err(BackendError::Untouched("the system is shutting down".into())));
        }
        let side_effect = self.units.get(&path).and_then(|watched| watched.details.context.start_side_effect());
        if job != JobKind::Stop
            && let Some(why) = side_effect
        {
            return Ok(Err(BackendError::Untouched(format!("{unit} is not restarted: {why}"))));
        }
        let Some(state) = state else {
            return Ok(Err(BackendError::Untouched(format!("systemd reports no usable state for {unit}"))));
        };

        Ok(check(&state).map(|()| AllowedJob { path, unit, run, job, check_began_at: began }))
    }

    /// Reads any unit that has come to depend on this one. systemd sends no D-Bus signal when it loads such a unit.
    async fn look_for_new_dependants(&mut self, path: &str) -> Result<(), BusError> {
        let current = self.await_reply(bus::read_dependants(self.connection.clone(), path.to_owned())).await??;
        if self.units.get(path).is_some_and(|watched| watched.properties.links.dependants().ne(current.dependants())) {
            self.read_unit(path).await?;
        }

        if self.graph.has_unread_units() { self.read_all_units().await } else { Ok(()) }
    }

    /// Queues the job straight after the final check.
    ///
    /// systemd has no compare-and-swap, so an operator's stop can complete between the check and our job. The D-Bus
    /// signals of that stop then arrive before the reply to our call. In that case we stop the unit again, so that the
    /// operator's stop wins.
    async fn queue_job(&mut self, allowed: AllowedJob) -> Result<Result<String, BackendError>, BusError> {
        let AllowedJob { path, unit, run, job, check_began_at: began } = allowed;
        if let Some(watched) = self.units.get_mut(&path) {
            watched.was_stopped_since_check = false;
        }

        let manager = self.manager.clone();
        if job == JobKind::ResetAndRestart
            && let Err(error) = self.await_reply(manager.reset_failed_unit(&unit)).await?
        {
            return classify_job_error(error);
        }

        let is_down = self.units.get(&path).is_some_and(|watched| watched.properties.is_down());
        let queued = match job {
            JobKind::Restart | JobKind::ResetAndRestart if is_down => {
                self.await_reply(manager.start_unit(&unit, JOB_MODE_FAIL)).await?
            }
            JobKind::Restart | JobKind::ResetAndRestart => {
                self.await_reply(manager.restart_unit(&unit, JOB_MODE_FAIL)).await?
            }
            JobKind::Stop => {
                // If a start job is left over from a crash, use job mode `replace`, because mode `fail` would refuse
                // the stop.
                let leftover = self.units.get(&path).is_some_and(|watched| watched.properties.has_leftover_job());
                self.await_reply(manager.stop_unit(&unit, if leftover { "replace" } else { JOB_MODE_FAIL })).await?
            }
        };

        let window_us = clock::monotonic().saturating_since(began).as_micros();
        let queued = match queued {
            Ok(job) => job.to_string(),
            Err(error) => return classify_job_error(error),
        };
        tracing::info!(unit, ?job, window_us, "queued systemd job");

        // If the start limit refuses our job, that job may have ended by now too.
        let was_stopped = self.units.get(&path).is_some_and(|watched| {
            watched.was_stopped_since_check || watched.memory.stopped_invocation == Some(run.invocation)
        });
        if job != JobKind::Stop && was_stopped {
            tracing::warn!(unit, "the operator stopped the unit during the restart; stopping it again");
            // Use mode `replace`, because this stop must cancel our own restart job.
            self.await_reply(manager.stop_unit(&unit, "replace")).await??;
            let why = format!("the operator stopped {unit} during the restart, so the restart was undone");
            return Ok(Err(BackendError::Refused(why)));
        }
        Ok(Ok(queued))
    }
}

impl ObserverRequest {
    /// Rejects a pending request after the D-Bus connection was lost. `QueueJob` gets the error `Untouched`, so its
    /// sender knows that the unit was not changed. For other requests, the reply channel is just closed.
    pub(in crate::systemd) fn reject(self, error: &BusError) {
        if let Self::QueueJob(_, reply) = self {
            let _ = reply.send(Err(final_check_error(error)));
        }
    }
}

fn final_check_error(error: &BusError) -> BackendError {
    BackendError::Untouched(format!("the final state check failed: {error}"))
}

/// Classifies an error from queueing a job. Only an error from systemd, or access denied by the bus, proves that
/// nothing was changed. A missing reply does not.
fn classify_job_error<T>(error: zbus::Error) -> Result<Result<T, BackendError>, BusError> {
    match error {
        zbus::Error::MethodError(name, text, _) => {
            let why = format!("{} ({name})", text.unwrap_or_else(|| "no reason given".into()));
            let is_definite = name.starts_with("org.freedesktop.systemd1.")
                || name.as_str() == "org.freedesktop.DBus.Error.AccessDenied";
            Ok(Err(if is_definite { BackendError::Untouched(why) } else { BackendError::Nonsense(why) }))
        }
        error => Err(error.into()),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_job_request_dropped_before_it_is_checked_reports_that_nothing_changed() {
        let subject = SubjectName::new("tunnel").unwrap();
        let run = Incarnation::default();
        let order = JobOrder { subject, run, check: Box::new(|_| Ok(())), job: JobKind::Restart };
        let (answer, mut queued) = oneshot::channel();
        ObserverRequest::QueueJob(order, answer).reject(&BusError::ConnectTimeout);
        assert!(matches!(queued.try_recv(), Ok(Err(BackendError::Untouched(_)))));
    }
}
