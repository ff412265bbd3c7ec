//! systemd's state of a unit, and the verdict that follows from that state.
//!
//! * The agents and the warden both call [`classify_unit`], so they interpret a unit state identically.
//! * If systemd will restart a unit soon, zeta-bft does not repair the unit. A unit that waits for `Restart=` counts as
//!   crashed only if `RestartSec=` is long and enough of the wait remains.

use super::Reason;
use crate::types::{Incarnation, Timestamp};
use std::time::Duration;

/// A unit's activity: a simplified form of systemd's `ActiveState` and `SubState`.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub enum Activity {
    /// The main process is running.
    Active,
    Activating,
    /// Waiting for systemd's automatic restart (`Restart=`).
    AutoRestart {
        /// When systemd will restart the unit.
        due: Timestamp,
        /// How long the whole wait is (`RestartSec=`).
        wait: Duration,
    },
    Deactivating,
    /// The unit is not running, and systemd has not marked it as failed.
    Inactive,
    /// The last run failed, and systemd will not restart the unit.
    Failed,
}

/// How the last run of a unit ended (systemd's `Result`, `ExecMainCode`, `ExecMainStatus`).
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash, serde::Serialize, serde::Deserialize)]
pub enum LastExit {
    /// The unit has not exited, or never ran.
    None,
    /// Exit status.
    Code(i32),
    /// Killed by a signal.
    Signal(i32),
    /// systemd refused to start the unit again because of its start rate limit.
    StartLimit,
    /// A dependency or start condition failed.
    Dependency,
}

/// Whether the unit is meant to run (systemd's `LoadState` and `UnitFileState`).
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub enum Enablement {
    /// Enabled, static, or started on demand.
    Enabled,
    Disabled,
    Masked,
    /// The unit file is missing, or a persona's unit does not run the wrapper.
    NotFound,
}

/// The state of a unit. It is read from systemd, never from the service itself.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub struct UnitState {
    pub incarnation: Incarnation,
    pub activity: Activity,
    /// The main process, if there is one.
    pub main_pid: Option<u32>,
    /// How the last run ended.
    pub last_exit: LastExit,
    pub enablement: Enablement,
    /// A systemd job is queued or running for the unit.
    pub job_pending: bool,
    /// The operator stopped the unit, or has otherwise shown that it is meant to be down.
    pub stop_requested: bool,
    /// The operator froze the unit (cgroup freezer).
    pub frozen: bool,
    /// When the unit last became active; `None` if it is not active.
    pub active_since: Option<Timestamp>,
    /// When systemd began to start the unit; `None` unless it is running or starting.
    pub began_at: Option<Timestamp>,
    /// The number of automatic restarts by systemd (`NRestarts`).
    pub restarts: u32,
}

impl UnitState {
    /// The state of a unit that has never run.
    pub fn never_started(incarnation: Incarnation) -> Self {
        Self {
            incarnation,
            activity: Activity::Inactive,
            main_pid: None,
            last_exit: LastExit::None,
            enablement: Enablement::Enabled,
            job_pending: false,
            stop_requested: false,
            frozen: false,
            active_since: None,
            began_at: None,
            restarts: 0,
        }
    }

    /// Whether the unit's main process is running.
    pub fn is_running(&self) -> bool {
        self.activity == Activity::Active
    }
}

/// The verdict that follows from systemd's state alone.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum UnitReading {
    /// The unit is running. Pings, ticks or probes must show whether it works.
    Running,
    /// systemd reports that the unit is down.
    Crashed(Reason),
    /// The unit must be left alone: it is stopped, disabled, masked, frozen or missing, it ended without a failure, or
    /// a dependency failed.
    Operator(Reason),
    /// The unit is changing state, so the agent abstains.
    Unknown(Reason),
}

/// How to interpret exit status 0 of a subject.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash, serde::Serialize, serde::Deserialize)]
pub enum ExitZero {
    /// Exit status 0 is an intended stop.
    Operator,
    /// Exit status 0 is a fault, because this service should never exit by itself.
    Fault,
}

/// If a unit's `RestartSec=` is at most this long, zeta-bft leaves the restart to systemd.
pub(crate) const AUTO_RESTART_SHORT: Duration = Duration::from_secs(1);
/// If systemd's own restart of a unit is due in less than this time, zeta-bft leaves the restart to systemd, however
/// long `RestartSec=` is.
pub(crate) const AUTO_RESTART_LEFT: Duration = Duration::from_millis(500);

/// Turns systemd's unit state into a verdict. Both the agents and the warden use this function to detect crashes.
///
/// `now` is used only to see how soon systemd will restart the unit by itself.
pub fn classify_unit(state: &UnitState, exit_zero: ExitZero, now: Timestamp) -> UnitReading {
    use UnitReading::{Crashed, Operator, Running, Unknown};

    match state.enablement {
        Enablement::Masked => return Operator(Reason::Masked),
        Enablement::NotFound => return Operator(Reason::NotFound),
        // Leave a disabled unit alone even while it runs, because a repair that stopped it would not be allowed to
        // start it again.
        Enablement::Disabled => return Operator(Reason::Disabled),
        Enablement::Enabled => {}
    }
    if state.frozen {
        return Operator(Reason::FrozenUnit);
    }
    if state.stop_requested {
        return Operator(Reason::Stopped);
    }
    if state.job_pending && !state.is_running() {
        return Unknown(Reason::JobPending);
    }

    let crash_reason = match state.last_exit {
        LastExit::Signal(_) => Reason::Killed,
        LastExit::StartLimit => Reason::StartLimit,
        LastExit::None | LastExit::Code(_) | LastExit::Dependency => Reason::Exited,
    };
    match state.activity {
        Activity::Active => Running,
        Activity::Activating => Unknown(Reason::Starting),
        Activity::Deactivating => Unknown(Reason::Stopping),
        Activity::AutoRestart { due, wait }
            if wait <= AUTO_RESTART_SHORT || due.saturating_since(now) < AUTO_RESTART_LEFT =>
        {
            Unknown(Reason::AutoRestart)
        }
        Activity::AutoRestart { .. } => Crashed(Reason::AutoRestart),
        Activity::Failed if state.last_exit == LastExit::Dependency => Operator(Reason::Dependency),
        Activity::Failed => Crashed(crash_reason),
        Activity::Inactive => match (state.last_exit, exit_zero) {
            // A unit that never ran counts as stopped, even if it is configured to treat a clean exit as a fault
            // (`ExitZero::Fault`).
            (LastExit::None, _) | (LastExit::Code(0), ExitZero::Operator) => Operator(Reason::Stopped),
            (LastExit::Dependency, _) => Operator(Reason::Dependency),
            _ => Crashed(crash_reason),
        },
    }
}

/// Like [`classify_unit`], but the reason is `Stopped` only if the stop was requested. Any other unit that is down
/// without a failure is still left alone, with the reason `Exited`.
pub fn classify_with_stop_intent(state: &UnitState, exit_zero: ExitZero, now: Timestamp) -> UnitReading {
    match classify_unit(state, exit_zero, now) {
        UnitReading::Operator(Reason::Stopped) if !state.stop_requested => UnitReading::Operator(Reason::Exited),
        // Disabling a unit does not stop it, so it does not explain a crash.
        UnitReading::Operator(Reason::Disabled) if state.activity == Activity::Failed && !state.stop_requested => {
            UnitReading::Operator(Reason::Exited)
        }
        reading => reading,
    }
}

/// Whether a result of [`classify_with_stop_intent`] is evidence that the operator wants the unit left as it is.
pub const fn is_operator_intent(reading: UnitReading) -> bool {
    matches!(reading, UnitReading::Operator(Reason::Stopped | Reason::Disabled | Reason::Masked | Reason::FrozenUnit))
}

/// Whether a unit's process runs but has not finished starting, and the operator has not intervened.
pub fn is_starting(unit: &UnitState, reading: UnitReading) -> bool {
    let has_no_operator_action = matches!(reading, UnitReading::Unknown(Reason::Starting | Reason::JobPending));
    unit.activity == Activity::Activating && unit.main_pid.is_some() && has_no_operator_action
}

#[cfg(test)]
mod tests {
    use super::*;

    fn failed() -> UnitState {
        UnitState {
            activity: Activity::Failed,
            last_exit: LastExit::Signal(9),
            ..UnitState::never_started(Incarnation::default())
        }
    }

    #[test]
    fn a_failed_unit_is_a_crash_unless_the_operator_stopped_or_masked_it() {
        let now = Timestamp::from_nanos(1);
        assert_eq!(classify_unit(&failed(), ExitZero::Operator, now), UnitReading::Crashed(Reason::Killed));
        let stopped = UnitState { stop_requested: true, ..failed() };
        assert_eq!(classify_unit(&stopped, ExitZero::Operator, now), UnitReading::Operator(Reason::Stopped));
        let masked = UnitState { enablement: Enablement::Masked, ..failed() };
        assert_eq!(classify_unit(&masked, ExitZero::Fault, now), UnitReading::Operator(Reason::Masked));
    }

    #[test]
    fn exit_zero_is_an_intended_stop_unless_configured_as_a_fault() {
        let now = Timestamp::from_nanos(1);
        let clean = UnitState { activity: Activity::Inactive, last_exit: LastExit::Code(0), ..failed() };
        assert_eq!(classify_unit(&clean, ExitZero::Operator, now), UnitReading::Operator(Reason::Stopped));
        assert_eq!(classify_unit(&clean, ExitZero::Fault, now), UnitReading::Crashed(Reason::Exited));
        let never = UnitState::never_started(Incarnation::default());
        assert_eq!(classify_unit(&never, ExitZero::Fault, now), UnitReading::Operator(Reason::Stopped));
    }

    #[test]
    fn an_imminent_automatic_restart_is_left_to_systemd() {
        let now = Timestamp::from_nanos(10_000_000_000);
        let read = |left, wait| {
            let state = UnitState { activity: Activity::AutoRestart { due: now + left, wait }, ..failed() };
            classify_unit(&state, ExitZero::Operator, now)
        };
        let short = Duration::from_millis(800);
        let long = Duration::from_secs(30);
        assert_eq!(read(short, short), UnitReading::Unknown(Reason::AutoRestart));
        assert_eq!(read(Duration::from_millis(400), long), UnitReading::Unknown(Reason::AutoRestart));
        assert_eq!(read(Duration::from_secs(20), long), UnitReading::Crashed(Reason::AutoRestart));
    }
}
