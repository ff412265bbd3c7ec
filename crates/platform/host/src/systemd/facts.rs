//! Derives a [`UnitState`] from a unit's systemd properties. No I/O.
//!
//! * A run is one start of the unit, identified by the boot ID and `InvocationID`. A unit that never ran has no
//!   invocation ID.
//! * A unit looks stopped on request if it left `active` *before* its main process exited. In a crash the order is
//!   reversed. After a kill by systemd's watchdog, `RuntimeMaxSec=` or the OOM killer, the unit also leaves `active`
//!   first, but that counts as a crash. [`super::graph`] corrects the result, if D-Bus signals or other units show
//!   more.
//! * A stop that timed out leaves the unit failed with result `timeout`. It still counts as a stop.
//! * A stop does not count if the start limit refused a start after it, because the last request was to run the unit.
//! * An inactive unit with a failure result also counts as stopped: the stop came while it waited for its automatic
//!   restart.
//! * While a job is pending, `inactive` or `failed` does not count as an exit, because every restart passes through one
//!   of them.
//! * A unit with `Restart=` can be `failed` briefly before its automatic restart, so `failed` is trusted only after
//!   [`AUTO_RESTART_GRACE`]. Newer systemd versions call that moment `failed-before-auto-restart`.
//! * Any exit that systemd counts as success (status 0, SIGTERM, `SuccessExitStatus=`) is read as exit status 0. That
//!   holds even if `ExecStop=` then fails, as it often does when it finds nothing to stop. So is the end of a daemon
//!   whose main process systemd does not know.
//! * A wrapper that has exited with [`RESTART_STATUS`] counts as starting while it waits for its automatic restart.
//!
//! Since systemd 254:
//! * If a dependency blocks an automatic restart, the unit stays in `auto-restart-queued` without a job. That counts as
//!   down.
//! * `RestartUSecNext` changes without a D-Bus signal, so a unit with `RestartSteps=` is read again when it starts to
//!   wait for a restart.
//! * In systemd 262, `start-limit-hit` replaces the result of a crash loop's last run. Its exit status is still there.
//! * With `RestartMode=direct` a unit does not pass through `inactive`. `InactiveExitTimestamp` stays that of the first
//!   run, and the start job of a run that crashed stays installed. That job is not an operator's request.

mod history;
mod note;
mod timer;

pub(super) use history::UnitPhase;

use super::links::UnitLinks;
use super::wrapper::{RESTART_STATUS, ServiceDefinition};
use std::collections::BTreeMap;
use std::time::Duration;
use zbus::Variant;
use zeta_bft_policy::evidence::{ActiveState, Activity, Enablement, LastExit, RunResult, SubState, UnitState};
use zeta_bft_policy::types::{BootId, Incarnation, InvocationId, Timestamp};

/// `ExecMainCode` when the main process exited (`CLD_EXITED` of `waitid(2)`).
const CLD_EXITED: i32 = 1;

/// How long to wait for systemd's automatic restart to begin before a unit with `Restart=` is considered down.
pub(super) const AUTO_RESTART_GRACE: Duration = Duration::from_millis(50);

/// The properties of one unit, from the last full read and any later D-Bus signals.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(super) struct UnitProperties {
    pub(super) definition: ServiceDefinition,
    pub(super) links: UnitLinks,
    load_state: String,
    active_state: String,
    sub_state: String,
    unit_file_state: String,
    freezer_state: String,
    invocation: Vec<u8>,
    job_id: u32,
    condition_result: bool,
    condition_at: u64,
    assert_result: bool,
    assert_at: u64,
    state_changed_at: u64,
    inactive_enter_at: u64,
    inactive_exit_at: u64,
    active_enter_at: u64,
    active_exit_at: u64,
    main_pid: u32,
    result: String,
    main_code: i32,
    main_status: i32,
    main_start_at: u64,
    main_exit_at: u64,
    restarts: u32,
    restart_policy: String,
    restart_delay_us: Option<u64>,
    next_restart_delay_us: Option<u64>,
    restart_steps: u32,
    restart_mode: String,
    service_type: String,
    remain_after_exit: bool,
    pub(super) stops_when_unneeded: bool,
    start_timeout: Option<u64>,
    stop_timeout: Option<u64>,
    abort_timeout: Option<u64>,
    schedule: timer::TimerSchedule,
    runtime_limit: Option<u64>,
    /// When an earlier `RuntimeMaxSec=` ended a run.
    timed_out_at: Option<u64>,
    /// `RestartPreventExitStatus=`.
    restart_prevent_exits: ExitStatusSet,
    /// `SuccessExitStatus=`.
    success_exits: ExitStatusSet,
    /// The ID of the unit's pending job, if the job is known to be a start job.
    start_job: Option<u32>,
    /// Whether the unit's `SubState` or job changed after the last full read. If so, properties for which systemd sends
    /// no D-Bus signal may be stale.
    changed_since_read: bool,
}

/// A list of the ways in which a process can end.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
struct ExitStatusSet {
    statuses: Vec<i32>,
    signals: Vec<i32>,
}

impl ExitStatusSet {
    /// Reads a property such as `SuccessExitStatus`, which is a pair of lists: exit statuses, then signals.
    fn set_from_property(&mut self, value: &Variant<'_>) {
        if let Variant::Structure(lists) = value {
            self.statuses = i32_list(lists.fields().first());
            self.signals = i32_list(lists.fields().get(1));
        }
    }
}

/// The few unit properties that are read to detect a missed D-Bus signal.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct KeyProperties {
    pub(super) invocation: InvocationId,
    pub(super) active_state: String,
    pub(super) sub_state: String,
    /// The ID of the unit's job, or 0.
    pub(super) job: u32,
    /// systemd's `FreezerState` (see `systemctl freeze`): `running`, `frozen` or a transition between them. Empty if
    /// this systemd version lacks the property.
    pub(super) freezer_state: String,
}

/// Simultaneous readings of two clocks, used to convert systemd's monotonic timestamps to boot time.
#[derive(Clone, Copy, Debug)]
pub(super) struct ClockReadings {
    /// `CLOCK_BOOTTIME`.
    pub(super) boot: Timestamp,
    /// `CLOCK_MONOTONIC`.
    pub(super) monotonic: Timestamp,
}

impl ClockReadings {
    /// Converts a systemd timestamp from `CLOCK_MONOTONIC` microseconds to `CLOCK_BOOTTIME`, by adding all the time
    /// spent suspended. The result is too late if a suspend came after the timestamp.
    pub(super) fn boot_time(self, micros: u64) -> Timestamp {
        let suspended = self.boot.saturating_since(self.monotonic);
        Timestamp::from_nanos(micros.saturating_mul(1000)) + suspended
    }
}

/// Cuts a converted timestamp to whole seconds, so that the jitter between the two clocks does not change a reading.
pub(super) fn truncate_to_seconds(at: Timestamp) -> Timestamp {
    Timestamp::ZERO + Duration::from_secs(at.saturating_since(Timestamp::ZERO).as_secs())
}

/// Facts about a unit that its systemd properties do not show, remembered from earlier events.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(super) struct UnitMemory {
    /// The invocation that was stopped after it had already failed. It is remembered because stopping a failed unit
    /// changes none of the unit's properties.
    pub(super) stopped_invocation: Option<InvocationId>,
    /// Set when a start job fails because of a dependency. Holds the unit's last invocation ID at that time, so that
    /// the failure stops counting once the unit runs again.
    pub(super) blocked_invocation: Option<InvocationId>,
    /// Whether one of the unit's repair steps is running.
    pub(super) is_repair_step_running: bool,
}

impl UnitProperties {
    /// Stores the properties from a `PropertiesChanged` D-Bus signal, and notes if the sub-state or the job has changed
    /// since the last full read.
    pub(super) fn apply_signal(&mut self, changed: &BTreeMap<&str, Variant<'_>>) {
        let sub_state_before = self.sub_state.clone();
        let job_before = self.job_id;

        changed.iter().for_each(|(name, value)| self.set_property(name, value));
        self.changed_since_read |= sub_state_before != self.sub_state || job_before != self.job_id;
    }

    /// Whether the unit must be read again, because its state depends on a property that changes without a D-Bus
    /// signal.
    pub(super) fn needs_read(&self) -> bool {
        let has_growing_restart_delay = self.sub_state() == Some(SubState::AutoRestart) && self.restart_steps != 0;
        self.changed_since_read && (has_growing_restart_delay || self.needs_job_type())
    }

    /// Whether systemd must be asked for the type of the unit's pending job. With `RestartMode=direct`, a start that
    /// crashed can leave its job pending. The type tells that job from an operator's (see `has_leftover_job`).
    pub(super) fn needs_job_type(&self) -> bool {
        self.sub_state() == Some(SubState::AutoRestart) && self.restart_mode == "direct" && self.job_id != 0
    }

    /// Remembers job `id` if it is a start job, for `has_leftover_job`.
    pub(super) fn set_job_type(&mut self, id: u32, job_type: &str) {
        self.start_job = (job_type == "start").then_some(id);
    }

    /// Whether the unit's pending job is left over from a start that crashed, as happens with `RestartMode=direct`. A
    /// start job in the sub-state `auto-restart` must be such a job: an operator's `systemctl start` would have ended
    /// that sub-state.
    pub(super) fn has_leftover_job(&self) -> bool {
        self.needs_job_type() && self.start_job == Some(self.job_id)
    }

    /// Stores one property. Unknown names and values of the wrong type are ignored.
    pub(super) fn set_property(&mut self, name: &str, value: &Variant<'_>) {
        let value = match value {
            Variant::Variant(inner) => inner,
            value => value,
        };
        match name {
            "ExecStart" => self.definition.set_property(name, value),
            "Type" => {
                self.definition.set_property(name, value);
                store(&mut self.service_type, value);
            }
            "RemainAfterExit" => self.remain_after_exit = matches!(value, Variant::Bool(true)),
            "StopWhenUnneeded" => self.stops_when_unneeded = matches!(value, Variant::Bool(true)),
            "TimeoutStartUSec" => self.start_timeout = finite_limit(value),
            "TimeoutStopUSec" => self.stop_timeout = finite_limit(value),
            "TimeoutAbortUSec" => self.abort_timeout = finite_limit(value),
            "TimersMonotonic" | "TimersCalendar" | "NextElapseUSecRealtime" => self.schedule.set_property(name, value),
            "RuntimeMaxUSec" => self.runtime_limit = finite_limit(value),
            "RestartPreventExitStatus" => self.restart_prevent_exits.set_from_property(value),
            "SuccessExitStatus" => self.success_exits.set_from_property(value),
            "LoadState" => store(&mut self.load_state, value),
            "ActiveState" => store(&mut self.active_state, value),
            "SubState" => store(&mut self.sub_state, value),
            "UnitFileState" => store(&mut self.unit_file_state, value),
            "FreezerState" => store(&mut self.freezer_state, value),
            "Result" => store(&mut self.result, value),
            "Restart" => store(&mut self.restart_policy, value),
            "RestartMode" => store(&mut self.restart_mode, value),
            "InvocationID" => {
                if let Variant::Array(bytes) = value {
                    self.invocation = bytes
                        .iter()
                        .filter_map(|byte| if let Variant::U8(byte) = byte { Some(*byte) } else { None })
                        .collect();
                }
            }
            "Job" => {
                if let Variant::Structure(job) = value
                    && let Some(Variant::U32(id)) = job.fields().first()
                {
                    self.job_id = *id;
                }
            }
            "ConditionResult" => {
                if let Variant::Bool(met) = value {
                    self.condition_result = *met;
                }
            }
            "ConditionTimestampMonotonic" => store(&mut self.condition_at, value),
            "AssertResult" => self.assert_result = matches!(value, Variant::Bool(true)),
            "AssertTimestampMonotonic" => store(&mut self.assert_at, value),
            "StateChangeTimestampMonotonic" => store(&mut self.state_changed_at, value),
            "InactiveEnterTimestampMonotonic" => store(&mut self.inactive_enter_at, value),
            "InactiveExitTimestampMonotonic" => store(&mut self.inactive_exit_at, value),
            "ActiveEnterTimestampMonotonic" => store(&mut self.active_enter_at, value),
            "ActiveExitTimestampMonotonic" => store(&mut self.active_exit_at, value),
            "ExecMainStartTimestampMonotonic" => store(&mut self.main_start_at, value),
            "ExecMainExitTimestampMonotonic" => store(&mut self.main_exit_at, value),
            "RestartUSec" => self.restart_delay_us = as_u64(value).or(self.restart_delay_us),
            "RestartUSecNext" => self.next_restart_delay_us = as_u64(value).or(self.next_restart_delay_us),
            "MainPID" => store(&mut self.main_pid, value),
            "RestartSteps" => store(&mut self.restart_steps, value),
            "NRestarts" => store(&mut self.restarts, value),
            "ExecMainCode" => store(&mut self.main_code, value),
            "ExecMainStatus" => store(&mut self.main_status, value),
            _ => self.links.set_property(name, value),
        }
    }

    /// Parses the unit's `ActiveState`. Like [`Self::sub_state`] and [`Self::result`], it returns `None` for a name
    /// that this version does not know.
    fn active_state(&self) -> Option<ActiveState> {
        ActiveState::from_word(&self.active_state)
    }

    fn sub_state(&self) -> Option<SubState> {
        SubState::from_word(&self.sub_state)
    }

    fn result(&self) -> Option<RunResult> {
        RunResult::from_word(&self.result)
    }

    /// The ID of the unit's current or last invocation. All zeros if the unit has not run since boot.
    pub(super) fn invocation(&self) -> InvocationId {
        InvocationId::from_slice(&self.invocation).unwrap_or_default()
    }

    /// Whether the freshly read `fresh` matches these cached properties. If so, no D-Bus signal was missed.
    pub(super) fn agrees_with(&self, fresh: &KeyProperties) -> bool {
        (self.invocation(), &self.active_state, &self.sub_state, self.job_id, &self.freezer_state)
            == (fresh.invocation, &fresh.active_state, &fresh.sub_state, fresh.job, &fresh.freezer_state)
    }

    pub(super) fn is_down(&self) -> bool {
        matches!(self.active_state(), Some(ActiveState::Inactive | ActiveState::Failed))
    }

    /// For a unit with `Restart=` that has just gone down, the time left to wait for systemd's automatic restart to
    /// begin. `None` otherwise.
    pub(super) fn restart_grace_left(&self, clocks: ClockReadings) -> Option<Duration> {
        let may_restart = !matches!(self.restart_policy.as_str(), "" | "no");
        if !may_restart || !self.is_down() || self.state_changed_at == 0 {
            return None;
        }

        let went_down_at = Timestamp::from_nanos(self.state_changed_at.saturating_mul(1000));
        let left = AUTO_RESTART_GRACE.saturating_sub(clocks.monotonic.saturating_since(went_down_at));
        if left.is_zero() { None } else { Some(left) }
    }

    /// Whether the unit is running, starting or stopping.
    pub(super) fn is_busy(&self) -> bool {
        self.active_state().is_some_and(ActiveState::is_started_or_stopping)
    }

    /// Whether the unit's cgroup is frozen (`systemctl freeze`), or is being frozen or thawed.
    pub(super) fn is_frozen(&self) -> bool {
        !matches!(self.freezer_state.as_str(), "" | "running")
    }

    /// Derives the unit's state from its properties and from what `memory` adds about its stops and blocked starts. A
    /// unit that systemd may be about to restart, or that must be read again, counts as deactivating. Returns `None` if
    /// the properties are missing or not recognised.
    pub(super) fn unit_state(&self, memory: UnitMemory, boot: BootId, clocks: ClockReadings) -> Option<UnitState> {
        let invocation = self.invocation();
        let mut activity = self.activity(clocks)?;
        if self.restart_grace_left(clocks).is_some() || self.needs_read() {
            activity = Activity::Deactivating;
        }

        let is_current = |run: Option<InvocationId>| run == Some(invocation) && self.is_down();
        // If systemd refused to start the unit, ignore an earlier stop: the operator has since tried to start the unit.
        let was_refused = is_current(memory.blocked_invocation) || self.restart_was_refused();
        let was_stopped = is_current(memory.stopped_invocation) || self.was_stopped();

        let has_active_time = activity == Activity::Active && self.active_enter_at != 0;
        let has_start_time = matches!(activity, Activity::Active | Activity::Activating) && self.run_began_at() != 0;

        Some(UnitState {
            incarnation: Incarnation { boot, invocation },
            activity,
            main_pid: Some(self.main_pid).filter(|pid| *pid != 0),
            last_exit: if was_refused { LastExit::Dependency } else { self.last_exit() },
            enablement: self.enablement(),
            job_pending: (self.job_id != 0 && !self.has_leftover_job()) || memory.is_repair_step_running,
            stop_requested: self.job_id == 0 && !was_refused && was_stopped,
            frozen: self.is_frozen(),
            active_since: has_active_time.then(|| clocks.boot_time(self.active_enter_at)),
            began_at: has_start_time.then(|| clocks.boot_time(self.run_began_at())),
            restarts: self.restarts,
        })
    }

    /// Whether a dependency has blocked systemd's automatic restart, which leaves the unit queued without a job.
    fn restart_was_refused(&self) -> bool {
        self.sub_state() == Some(SubState::AutoRestartQueued) && self.job_id == 0
    }

    /// When the unit's current or last invocation began, in monotonic microseconds: the start of its main process or,
    /// until that exists, of the current step such as `ExecStartPre=`.
    fn run_began_at(&self) -> u64 {
        let before_main = self.active_state() == Some(ActiveState::Activating) && self.main_pid == 0;
        self.inactive_exit_at.max(if before_main { self.state_changed_at } else { self.main_start_at })
    }

    /// Whether the unit runs a wrapper that has exited with [`RESTART_STATUS`] in order to be started again.
    fn has_asked_for_restart(&self) -> bool {
        self.main_code == CLD_EXITED
            && self.main_status == i32::from(RESTART_STATUS)
            && self.definition.starts_a_wrapper()
    }

    /// Maps systemd's `ActiveState` and `SubState` to an [`Activity`]. Returns `None` if `ActiveState` is not
    /// recognised, or if the delay of a pending automatic restart is unknown.
    fn activity(&self, clocks: ClockReadings) -> Option<Activity> {
        use ActiveState::{Activating, Active, Deactivating, Failed, Inactive, Maintenance, Refreshing, Reloading};

        Some(match (self.active_state()?, self.sub_state()) {
            (Active | Reloading | Refreshing, _) => Activity::Active,
            (Activating, Some(SubState::AutoRestart)) if self.has_asked_for_restart() => Activity::Activating,
            (Activating, Some(SubState::AutoRestart)) => {
                let wait = match self.next_restart_delay_us {
                    Some(0) | None => self.restart_delay_us?,
                    Some(next) => next,
                };
                Activity::AutoRestart {
                    due: clocks.boot_time(self.state_changed_at.saturating_add(wait)),
                    wait: Duration::from_micros(wait),
                }
            }
            (_, Some(SubState::FailedBeforeAutoRestart | SubState::DeadBeforeAutoRestart)) => Activity::Deactivating,
            (_, Some(SubState::AutoRestartQueued)) if self.restart_was_refused() => Activity::Inactive,
            (Activating, _) => Activity::Activating,
            // `maintenance` (`systemctl clean`) is treated like stopping.
            (Deactivating | Maintenance, _) => Activity::Deactivating,
            (Inactive, _) => Activity::Inactive,
            (Failed, _) if self.only_cleanup_failed() => Activity::Inactive,
            (Failed, _) => Activity::Failed,
        })
    }

    /// How the unit's last run ended, or why its last start was refused. Any exit that systemd counts as success is
    /// reported as status 0.
    pub(super) fn last_exit(&self) -> LastExit {
        if self.hit_start_limit() && !self.main_process_crashed() {
            return LastExit::StartLimit;
        }
        if self.start_check_failed() {
            return LastExit::Dependency;
        }

        let main_process_ended = self.main_code != 0;
        if self.result() == Some(RunResult::Success) && !main_process_ended && !self.has_hidden_exit() {
            LastExit::None
        } else if self.exited_cleanly() {
            LastExit::Code(0)
        } else if self.main_code == CLD_EXITED {
            LastExit::Code(self.main_status)
        } else if main_process_ended {
            LastExit::Signal(self.main_status)
        } else {
            // The start failed before a process existed, for example for lack of memory or a missing user or program.
            LastExit::Code(1)
        }
    }

    fn enablement(&self) -> Enablement {
        match (self.load_state.as_str(), self.unit_file_state.as_str()) {
            ("masked", _) | (_, "masked" | "masked-runtime") => Enablement::Masked,
            ("loaded", "disabled") => Enablement::Disabled,
            ("loaded", _) => Enablement::Enabled,
            // The unit file is missing or invalid, so the unit cannot be started.
            _ => Enablement::NotFound,
        }
    }

    /// Whether the unit's own properties suggest that it was stopped on request. Either it is inactive with a failure
    /// result, because the stop came while it waited for an automatic restart. Or it left `active` before its main
    /// process exited, and the start limit has refused no start since.
    fn was_stopped(&self) -> bool {
        if self.active_state() == Some(ActiveState::Inactive) && self.has_bad_result() {
            return true;
        }
        self.left_active_before_exit() && !self.hit_start_limit()
    }

    /// Whether the unit is down, and left `active` before its main process exited, without systemd having killed it.
    pub(super) fn left_active_before_exit(&self) -> bool {
        let killed_by_systemd =
            matches!(self.result(), Some(RunResult::Watchdog | RunResult::OomKill)) || self.ran_out_of_time();
        let left_active_in_this_run = self.active_exit_at > self.run_began_at();
        let exited_in_this_run = self.main_exit_at > self.run_began_at();
        self.is_down()
            && !killed_by_systemd
            && left_active_in_this_run
            && exited_in_this_run
            && self.active_exit_at < self.main_exit_at
    }

    /// Whether the start limit has refused the last start. If the stop before it failed, as with Java's status 143,
    /// systemd 252 keeps that result. The refused start then shows only in the time at which it checked the conditions.
    pub(super) fn hit_start_limit(&self) -> bool {
        let was_tried_since =
            self.condition_at > self.inactive_enter_at.max(self.main_exit_at) && !self.start_check_failed();
        let is_failed = self.active_state() == Some(ActiveState::Failed);
        self.result() == Some(RunResult::StartLimitHit)
            || (is_failed && was_tried_since && self.left_active_before_exit())
    }
}

/// Stores `value` in `target`, unless it has another type.
fn store<'a, T: TryFrom<&'a Variant<'a>>>(target: &mut T, value: &'a Variant<'a>) {
    if let Ok(value) = T::try_from(value) {
        *target = value;
    }
}

fn as_u64(value: &Variant<'_>) -> Option<u64> {
    if let Variant::U64(number) = value { Some(*number) } else { None }
}

/// Decodes a time limit or a timestamp. Returns `None` for `infinity`.
fn finite_limit(value: &Variant<'_>) -> Option<u64> {
    as_u64(value).filter(|limit| *limit != u64::MAX)
}

fn i32_list(value: Option<&Variant<'_>>) -> Vec<i32> {
    let Some(Variant::Array(items)) = value else { return Vec::new() };
    items.iter().filter_map(|item| if let Variant::I32(number) = item { Some(*number) } else { None }).collect()
}

#[cfg(test)]
mod tests;
