//! Requests to the observer task: read a unit, queue a job for it, or wait for a job's result.
//!
//! A read normally fetches only a few properties ([`bus::glance`]). If they match the D-Bus signals received so far, no
//! signal was missed. Otherwise the whole unit is read again.
//!
//! If a request times out or loses the connection before its job is sent to systemd, the unit is left unchanged.

use super::super::bus;
use super::super::proxy::FAIL;
use super::super::watched::Watched;
use super::Observer;
use crate::clock;
use crate::systemd::bus::Lost;
use crate::systemd::{BackendError, BackendEvent};
use tokio::sync::oneshot;
use zeta_bft_policy::evidence::UnitState;
use zeta_bft_policy::types::{Incarnation, SubjectName, Timestamp};

/// Maximum attempts to read a unit that keeps changing during the read. After the last attempt, the properties from
/// systemd's D-Bus signals are used.
const READINGS: usize = 5;

/// A request to the observer task.
#[derive(Debug)]
pub enum Ask {
    Read(SubjectName, oneshot::Sender<Result<UnitState, BackendError>>),
    /// Read a unit's state and, if it passes the [`Order`]'s check, queue a systemd job at once. The reply is the job's
    /// D-Bus object path.
    Order(Order, oneshot::Sender<Result<String, BackendError>>),
    /// Wait for the result of the systemd job with this D-Bus object path.
    Job(String, oneshot::Sender<String>),
}

/// Checks whether a unit's state allows a job.
pub type Check = Box<dyn Fn(&UnitState) -> Result<(), BackendError> + Send>;

/// A request to queue a systemd job for one unit.
pub struct Order {
    pub subject: SubjectName,
    /// The unit invocation that the agents voted to repair.
    pub run: Incarnation,
    /// The check to apply to the unit's state just before the job is queued.
    pub check: Check,
    pub job: Job,
}

impl std::fmt::Debug for Order {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        write!(f, "{:?} of {}", self.job, self.subject)
    }
}

/// A request for a systemd job that may go ahead, because the unit's state was just read and allows it.
struct Allowed {
    /// The unit's D-Bus object path.
    path: String,
    unit: String,
    run: Incarnation,
    job: Job,
    /// When the last check of the unit's state, just before the action, began.
    began: Timestamp,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Job {
    /// Restarts the unit, or starts it if it is down. A restart would spread to its dependants, and to all that they want.
    Restart,
    /// Clears systemd's start limit, then restarts the unit.
    ResetAndRestart,
    Stop,
}

impl Observer {
    pub(super) async fn answer(&mut self, ask: Ask) -> Result<(), Lost> {
        match ask {
            Ask::Read(subject, answer) => {
                let looked = self.current_state(&subject).await?;
                let _ = answer.send(looked.map(|(_, state)| state));
            }
            Ask::Order(order, answer) => match self.final_check(order).await {
                Ok(Ok(allowed)) => {
                    let ordered = self.order(allowed).await?;
                    let _ = answer.send(ordered);
                }
                Ok(Err(refused)) => drop(answer.send(Err(refused))),
                Err(lost) => {
                    let _ = answer.send(Err(check_failed(&lost)));
                    return Err(lost);
                }
            },
            Ask::Job(path, answer) => match self.ended_jobs.iter().find(|(job, _)| *job == path) {
                Some((_, result)) => drop(answer.send(result.clone())),
                None => {
                    self.waiting.retain(|(_, caller)| !caller.is_closed());
                    self.waiting.push((path, answer));
                }
            },
        }

        Ok(())
    }

    /// Asks systemd whether the system is shutting down, if a D-Bus signal suggested a change.
    pub(super) async fn ask_whether_stopping(&mut self) -> Result<(), Lost> {
        while std::mem::take(&mut self.ask_whether_stopping) {
            let manager = self.manager.clone();
            self.stopping = self.attend(manager.system_state()).await?? == "stopping";
            self.news.push(BackendEvent::Stopping(self.stopping));
        }
        Ok(())
    }

    /// Returns a unit's D-Bus object path and current state. The outer error means that talking to systemd failed. The
    /// inner one means that the subject or its state is unknown, or that the system is shutting down.
    async fn current_state(
        &mut self,
        subject: &SubjectName,
    ) -> Result<Result<(String, UnitState), BackendError>, Lost> {
        let found = self.units.iter().find(|(_, watched)| watched.subject == *subject);
        let Some(path) = found.map(|(path, _)| path.clone()) else {
            return Ok(Err(BackendError::Refused(format!("{subject} is not a configured subject"))));
        };
        if self.confirmed(&path).await?.is_none() {
            self.read(&path).await?;
        }
        self.ask_whether_stopping().await?;
        if self.stopping {
            return Ok(Err(BackendError::Untouched("the system is shutting down".into())));
        }
        let state = self.units.get(&path).and_then(Watched::state);
        let unseen = || BackendError::Untouched(format!("systemd reports no usable state for {subject}"));
        Ok(state.map(|state| (path, state)).ok_or_else(unseen))
    }

    /// The unit's state as derived from D-Bus signals, if a fresh read of a few properties confirms it.
    async fn confirmed(&mut self, path: &str) -> Result<Option<UnitState>, Lost> {
        let Some(unit) = self.units.get(path).map(|watched| watched.unit.clone()) else { return Ok(None) };
        let glance = self.attend(bus::glance(self.connection.clone(), path.to_owned(), unit)).await??;
        let watched = self.units.get(path).filter(|watched| watched.facts.agrees(&glance));
        Ok(watched.and_then(Watched::state))
    }

    /// Reads all of a unit's properties.
    pub(super) async fn read(&mut self, path: &str) -> Result<(), Lost> {
        // A read takes at least two D-Bus calls. A change between them would mix two states, so retry if a D-Bus signal
        // for the unit arrived meanwhile.
        for _ in 0..READINGS {
            let before = self.units.get(path).map(|watched| watched.signals);
            let facts = self.attend(bus::properties(self.connection.clone(), path.to_owned())).await??;
            if self.units.get(path).map(|watched| watched.signals) == before {
                self.know(path, facts);
                break;
            }
        }
        Ok(())
    }

    /// The last check before a repair's systemd job is queued: reads the unit's state and passes it to `order.check`.
    /// If this fails, the unit has not been touched.
    async fn final_check(&mut self, order: Order) -> Result<Result<Allowed, BackendError>, Lost> {
        let Order { subject, run, check, job } = order;
        let found = self.units.iter().find(|(_, watched)| watched.subject == subject);
        let Some((path, unit)) = found.map(|(path, watched)| (path.clone(), watched.unit.clone())) else {
            return Ok(Err(BackendError::Refused(format!("{subject} is not a configured subject"))));
        };
        if job != Job::Stop && self.units.get(&path).is_some_and(|watched| !watched.facts.is_down()) {
            self.look_for_new_dependants(&path).await?;
        }

        let began = clock::monotonic();
        let mut looked = self.confirmed(&path).await?;
        if looked.is_none() {
            self.read(&path).await?;
            looked = self.confirmed(&path).await?;
        }
        if self.stopping || self.ask_whether_stopping {
            return Ok(Err(BackendError::Untouched("the system is shutting down".into())));
        }
        let unseen = || BackendError::Untouched(format!("systemd reports no usable state for {unit}"));
        let side_effect = self.units.get(&path).and_then(|watched| watched.details.context.side_effect());
        if let Some(why) = side_effect.filter(|_| job != Job::Stop) {
            return Ok(Err(BackendError::Untouched(format!("{unit} is not restarted: {why}"))));
        }
        let looked = looked.ok_or_else(unseen).and_then(|state| check(&state));
        Ok(looked.map(|()| Allowed { path, unit, run, job, began }))
    }

    /// systemd sends no D-Bus signal when it loads a unit that depends on this one.
    async fn look_for_new_dependants(&mut self, path: &str) -> Result<(), Lost> {
        let current = self.attend(bus::dependants(self.connection.clone(), path.to_owned())).await??;
        if self.units.get(path).is_some_and(|watched| watched.facts.links.dependants().ne(current.dependants())) {
            self.read(path).await?;
        }

        if self.graph.has_unread_units() { self.fetch_all().await } else { Ok(()) }
    }

    /// Queues the job straight after the final check.
    ///
    /// systemd has no compare-and-swap, so an operator's stop can complete between the check and our job. The D-Bus
    /// signals of that stop then arrive before the reply to our call. In that case we stop the unit again, so that the
    /// operator's stop wins.
    async fn order(&mut self, allowed: Allowed) -> Result<Result<String, BackendError>, Lost> {
        let Allowed { path, unit, run, job, began } = allowed;
        if let Some(watched) = self.units.get_mut(&path) {
            watched.was_stopped_since_check = false;
        }

        let manager = self.manager.clone();
        if job == Job::ResetAndRestart
            && let Err(error) = self.attend(manager.reset_failed_unit(&unit)).await?
        {
            return refusal(error);
        }

        let is_down = self.units.get(&path).is_some_and(|watched| watched.facts.is_down());
        let queued = match job {
            Job::Restart | Job::ResetAndRestart if is_down => self.attend(manager.start_unit(&unit, FAIL)).await?,
            Job::Restart | Job::ResetAndRestart => self.attend(manager.restart_unit(&unit, FAIL)).await?,
            Job::Stop => {
                // If a start job is left over from a crash, use job mode `replace`, because mode `fail` would refuse
                // the stop.
                let leftover = self.units.get(&path).is_some_and(|watched| watched.facts.has_leftover_job());
                self.attend(manager.stop_unit(&unit, if leftover { "replace" } else { FAIL })).await?
            }
        };

        let window_us = clock::monotonic().saturating_since(began).as_micros();
        let queued = match queued {
            Ok(job) => job.to_string(),
            Err(error) => return refusal(error),
        };
        tracing::info!(unit, ?job, window_us, "queued systemd job");

        // If the start limit refuses our job, that job may have ended by now too.
        let was_stopped = self
            .units
            .get(&path)
            .is_some_and(|watched| watched.was_stopped_since_check || watched.memory.stopped == Some(run.invocation));
        if job != Job::Stop && was_stopped {
            tracing::warn!(unit, "the operator stopped the unit during the restart; stopping it again");
            // Use mode `replace`, because this stop must cancel our own restart job.
            self.attend(manager.stop_unit(&unit, "replace")).await??;
            let why = format!("the operator stopped {unit} during the restart, so the restart was undone");
            return Ok(Err(BackendError::Refused(why)));
        }
        Ok(Ok(queued))
    }
}

impl Ask {
    /// Rejects a pending request after the D-Bus connection was lost. An `Order` gets the error `Untouched`, so its
    /// sender knows that the unit was not changed. For other requests, the reply channel is just closed.
    pub(in crate::systemd) fn turn_away(self, lost: &Lost) {
        if let Self::Order(_, answer) = self {
            let _ = answer.send(Err(check_failed(lost)));
        }
    }
}

fn check_failed(lost: &Lost) -> BackendError {
    BackendError::Untouched(format!("the final state check failed: {lost}"))
}

/// Classifies an error from queueing a job. Only an error from systemd, or access denied by the bus, proves that
/// nothing was changed. A missing reply does not.
fn refusal<T>(error: zbus::Error) -> Result<Result<T, BackendError>, Lost> {
    match error {
        zbus::Error::MethodError(name, text, _) => {
            let said = format!("{} ({name})", text.unwrap_or_else(|| "no reason given".into()));
            let definite = name.starts_with("org.freedesktop.systemd1.")
                || name.as_str() == "org.freedesktop.DBus.Error.AccessDenied";
            Ok(Err(if definite { BackendError::Untouched(said) } else { BackendError::Nonsense(said) }))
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
        let order = Order { subject, run, check: Box::new(|_| Ok(())), job: Job::Restart };
        let (answer, mut queued) = oneshot::channel();
        Ask::Order(order, answer).turn_away(&Lost::Late);
        assert!(matches!(queued.try_recv(), Ok(Err(BackendError::Untouched(_)))));
    }
}
