//! What one unit's properties say about its past runs and its kind, for [`crate::systemd::graph`]. These methods apply
//! to units of any type. Times are monotonic microseconds.

use super::{CLD_EXITED, ClockReadings, ExitStatusSet, UnitProperties};
use zeta_bft_policy::evidence::{ActiveState, Enablement, PendingWork, RunLimit, RunResult, SubState};
use zeta_bft_policy::types::Timestamp;

/// Two units that left `active` within this many microseconds are taken to have been stopped together.
const SAME_STOP_WINDOW_US: u64 = 1_000_000;
/// SIGHUP, SIGINT, SIGPIPE and SIGTERM, with which a daemon may end without a failure: systemd.service(5).
const CLEAN_SIGNALS: [i32; 4] = [1, 2, 13, 15];

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(in crate::systemd) enum UnitPhase {
    Starting,
    Up,
    Stopping,
    /// Waiting for systemd's automatic restart.
    AwaitingRestart,
    #[default]
    Down,
}

impl UnitProperties {
    /// The unit's coarse phase. A unit whose state is not recognised, or whose automatic restart was blocked, is down.
    pub(in crate::systemd) fn phase(&self) -> UnitPhase {
        let is_waiting = matches!(self.sub_state(), Some(SubState::AutoRestart | SubState::AutoRestartQueued));
        match self.active_state() {
            Some(ActiveState::Active | ActiveState::Reloading | ActiveState::Refreshing) => UnitPhase::Up,
            _ if self.restart_was_refused() => UnitPhase::Down,
            Some(ActiveState::Activating) if is_waiting => UnitPhase::AwaitingRestart,
            Some(ActiveState::Activating) => UnitPhase::Starting,
            Some(ActiveState::Deactivating | ActiveState::Maintenance) => UnitPhase::Stopping,
            Some(ActiveState::Inactive | ActiveState::Failed) | None => UnitPhase::Down,
        }
    }

    /// The ID of the unit's job, or 0.
    pub(in crate::systemd) fn job_id(&self) -> u32 {
        self.job_id
    }

    /// When systemd last tried to start the unit. 0 if it never did, or has unloaded the unit since.
    pub(in crate::systemd) fn last_start_attempt_at(&self) -> u64 {
        self.inactive_exit_at.max(self.active_enter_at).max(self.main_start_at).max(self.condition_at)
    }

    pub(in crate::systemd) fn left_active_at(&self) -> u64 {
        self.active_exit_at
    }

    pub(in crate::systemd) fn start_began_at(&self) -> u64 {
        self.inactive_exit_at
    }

    /// When the unit's state last changed, in monotonic microseconds.
    pub(in crate::systemd) fn state_changed_at_us(&self) -> u64 {
        self.state_changed_at
    }

    /// When the unit's state last changed, on `CLOCK_BOOTTIME`.
    pub(in crate::systemd) fn state_changed_at(&self, clocks: ClockReadings) -> Timestamp {
        clocks.boot_time(self.state_changed_at)
    }

    /// When the unit's last run ended. `None` if it has had none in this boot.
    pub(in crate::systemd) fn went_down_at(&self, clocks: ClockReadings) -> Option<Timestamp> {
        (self.inactive_enter_at != 0).then(|| clocks.boot_time(self.inactive_enter_at))
    }

    /// Whether the unit's latest run had begun at `at_us`, in monotonic microseconds, and had not begun to stop.
    pub(in crate::systemd) fn was_running_at(&self, at_us: u64) -> bool {
        let has_left_active = self.active_exit_at > self.inactive_exit_at;
        at_us > self.inactive_exit_at && (!has_left_active || at_us <= self.active_exit_at)
    }

    /// Whether `at_us` lies between the start of the unit's stop and its last state change, give or take
    /// [`SAME_STOP_WINDOW_US`]. A time of 0 means "never".
    pub(in crate::systemd) fn was_stopping_around(&self, at_us: u64) -> bool {
        at_us != 0
            && at_us + SAME_STOP_WINDOW_US >= self.active_exit_at
            && at_us <= self.state_changed_at + SAME_STOP_WINDOW_US
    }

    /// Whether the last run failed. A device has no result: its absence is the failure.
    pub(in crate::systemd) fn has_failed(&self, unit_name: &str) -> bool {
        let is_failed =
            (self.active_state() == Some(ActiveState::Failed) || self.has_bad_result()) && !self.only_cleanup_failed();
        is_failed || (unit_name.ends_with(".device") && self.is_down())
    }

    /// Whether the unit's `Result` is a failure. An unknown result counts as a failure, as it does for systemd.
    pub(super) fn has_bad_result(&self) -> bool {
        !self.result.is_empty() && !matches!(self.result(), Some(RunResult::Success | RunResult::ExecCondition))
    }

    /// Whether the main process of the active unit ended cleanly, and only `ExecStop=` or `ExecStopPost=` failed.
    pub(super) fn only_cleanup_failed(&self) -> bool {
        let ended_while_active = self.active_enter_at < self.main_exit_at && self.main_exit_at <= self.active_exit_at;

        let a_command_failed = matches!(
            self.result(),
            Some(RunResult::ExitCode | RunResult::Signal | RunResult::CoreDump | RunResult::Timeout)
        );

        let is_clean = ended_while_active && self.has_clean_exit_status();
        a_command_failed && (is_clean || (self.has_hidden_exit() && self.result() != Some(RunResult::Timeout)))
    }

    /// Whether this is a forking daemon that has run, and of which systemd knew no main process. Its crash cannot be
    /// told from its own stop command.
    pub(super) fn has_hidden_exit(&self) -> bool {
        let has_run = self.active_enter_at != 0 && self.active_enter_at >= self.inactive_exit_at;
        self.service_type == "forking" && has_run && self.main_code == 0 && self.phase() != UnitPhase::Up
    }

    /// Whether the main process ended with status 0, a harmless signal such as SIGTERM, or an entry of
    /// `SuccessExitStatus=`.
    fn has_clean_exit_status(&self) -> bool {
        let is_clean = match self.exit_signal() {
            Some(signal) => CLEAN_SIGNALS.contains(&signal),
            None => self.main_code == CLD_EXITED && self.main_status == 0,
        };
        is_clean || self.exit_is_in(&self.success_exits)
    }

    /// Whether the main process failed without having been told to stop. This does not rely on the unit's result.
    pub(super) fn main_process_crashed(&self) -> bool {
        self.main_code != 0 && !self.has_clean_exit_status() && !self.left_active_before_exit()
    }

    /// Whether systemd counts the last run as a success, or only its `ExecStop=` or `ExecStopPost=` failed.
    pub(super) fn exited_cleanly(&self) -> bool {
        self.result() == Some(RunResult::Success) || self.only_cleanup_failed()
    }

    /// Whether systemd ended the last run because of `RuntimeMaxSec=`.
    pub(in crate::systemd) fn ran_out_of_time(&self) -> bool {
        let runtime = self.active_exit_at.saturating_sub(self.active_enter_at);
        let has_exceeded = self.runtime_limit.is_some_and(|limit| runtime >= limit);
        self.result() == Some(RunResult::Timeout) && (has_exceeded || self.timed_out_at == Some(self.active_exit_at))
    }

    /// Carries over from the `earlier` properties that the last run exceeded `RuntimeMaxSec=`. The new properties may
    /// not show it, because the operator may have raised the limit.
    pub(in crate::systemd) fn remember_runtime_timeout(&mut self, earlier: &Self) {
        self.timed_out_at = earlier.ran_out_of_time().then_some(earlier.active_exit_at);
    }

    pub(in crate::systemd) fn is_reloading(&self) -> bool {
        matches!(self.active_state(), Some(ActiveState::Reloading | ActiveState::Refreshing))
    }

    /// The reload or queued job that is under way, for a unit that is otherwise steadily up or down.
    pub(in crate::systemd) fn pending_operation(&self) -> Option<PendingWork> {
        match self.phase() {
            UnitPhase::Up if self.is_reloading() => Some(PendingWork::Reload),
            UnitPhase::Up | UnitPhase::Down => (self.job_id != 0).then_some(PendingWork::QueuedJob),
            UnitPhase::Starting | UnitPhase::Stopping | UnitPhase::AwaitingRestart => None,
        }
    }

    /// Whether the unit is active although its process has ended, or it never had one.
    pub(in crate::systemd) fn remains_without_process(&self) -> bool {
        self.phase() == UnitPhase::Up && self.remain_after_exit && self.main_pid == 0
    }

    /// Whether the timestamps suggest that a stop job ended the last run.
    pub(in crate::systemd) fn looks_stopped(&self, unit_name: &str) -> bool {
        let left_cleanly = self.active_exit_at >= self.last_start_attempt_at() && !self.has_failed(unit_name);
        match unit_name.rsplit('.').next() {
            Some("service") => {
                !self.start_check_failed() && (self.was_stopped() || self.remain_after_exit && left_cleanly)
            }
            // These also go away without a job.
            Some("mount" | "swap" | "device" | "scope") => false,
            _ => left_cleanly,
        }
    }

    /// Whether the unit is inactive because its main process ran to a successful exit.
    pub(in crate::systemd) fn has_succeeded(&self) -> bool {
        // `reset-failed` also gives the result "success", but changes the state after the run has ended.
        let was_reset = self.state_changed_at != self.inactive_enter_at;
        self.active_state() == Some(ActiveState::Inactive)
            && self.result() == Some(RunResult::Success)
            && self.main_code == CLD_EXITED
            && !was_reset
    }

    pub(in crate::systemd) fn has_restarted(&self) -> bool {
        self.restarts > 0
    }

    /// Whether a condition skipped the last start. A unit that was failed before stays failed, and does not count.
    pub(in crate::systemd) fn is_skipped(&self) -> bool {
        self.active_state() == Some(ActiveState::Inactive) && self.condition_failed()
    }

    /// When a condition skipped the last start, if one did.
    pub(in crate::systemd) fn skipped_at(&self, clocks: ClockReadings) -> Option<Timestamp> {
        self.is_skipped().then(|| clocks.boot_time(self.last_start_attempt_at()))
    }

    /// Whether `ExecCondition=` or a `Condition...=` refused the last start.
    pub(in crate::systemd) fn condition_failed(&self) -> bool {
        self.result() == Some(RunResult::ExecCondition)
            || (self.is_down() && self.condition_at != 0 && !self.condition_result)
    }

    /// Whether a condition or an `Assert...=` refused the last start.
    pub(in crate::systemd) fn start_check_failed(&self) -> bool {
        self.condition_failed() || (self.is_down() && self.assert_at != 0 && !self.assert_result)
    }

    pub(in crate::systemd) fn exited_with_zero(&self) -> bool {
        self.exited_cleanly() && self.main_code == CLD_EXITED && self.main_status == 0
    }

    /// The signal that ended the main process. Every `ExecMainCode` above `CLD_EXITED` means a kill by a signal.
    pub(in crate::systemd) fn exit_signal(&self) -> Option<i32> {
        (self.main_code > CLD_EXITED).then_some(self.main_status)
    }

    /// Whether the last exit is in `RestartPreventExitStatus=`.
    pub(in crate::systemd) fn last_exit_prevents_restart(&self) -> bool {
        self.exit_is_in(&self.restart_prevent_exits)
    }

    /// Whether the main process has ended with one of the statuses or signals in `exits`.
    fn exit_is_in(&self, exits: &ExitStatusSet) -> bool {
        let listed = if self.main_code == CLD_EXITED { &exits.statuses } else { &exits.signals };
        self.main_code != 0 && listed.contains(&self.main_status)
    }

    /// Whether the unit is meant to run to its end, and is then inactive.
    pub(in crate::systemd) fn is_oneshot(&self) -> bool {
        self.service_type == "oneshot" && !self.remain_after_exit
    }

    /// Whether the unit's `Type=` is one that only a daemon has.
    pub(in crate::systemd) fn has_daemon_type(&self) -> bool {
        matches!(self.service_type.as_str(), "forking" | "notify" | "notify-reload")
    }

    /// Whether the unit has no definition, like a transient unit that has finished.
    pub(in crate::systemd) fn is_not_found(&self) -> bool {
        self.load_state == "not-found"
    }

    /// The time limit setting for the unit's present phase (start, run or stop), if it is set to `infinity`.
    pub(in crate::systemd) fn missing_time_limit(&self) -> Option<RunLimit> {
        let (setting, limit) = match self.phase() {
            UnitPhase::Starting => (RunLimit::Start, self.start_timeout),
            UnitPhase::Up => (RunLimit::Runtime, self.runtime_limit),
            UnitPhase::Stopping => (RunLimit::Stop, self.stop_timeout),
            UnitPhase::AwaitingRestart | UnitPhase::Down => return None,
        };
        limit.is_none().then_some(setting)
    }

    pub(in crate::systemd) fn can_start(&self) -> bool {
        matches!(self.enablement(), Enablement::Enabled | Enablement::Disabled)
    }

    pub(in crate::systemd) fn is_masked(&self) -> bool {
        self.enablement() == Enablement::Masked
    }

    pub(in crate::systemd) fn is_disabled(&self) -> bool {
        self.enablement() == Enablement::Disabled || self.is_linked()
    }

    /// Whether the unit file is a link that is not enabled. That is how NixOS installs a unit without `wantedBy`.
    pub(in crate::systemd) fn is_linked(&self) -> bool {
        self.unit_file_state.starts_with("linked")
    }

    /// The units that may trigger the service `name`. systemd lists only those that are loaded, and it unloads a timer
    /// that is stopped and disabled. So the timer, socket and path unit with the service's own name are added, unless
    /// the service itself is enabled.
    pub(in crate::systemd) fn possible_triggers(&self, name: &str) -> impl Iterator<Item = String> {
        let stem = name.strip_suffix(".service").filter(|_| self.links.wanted_by.is_empty());
        let siblings =
            stem.into_iter().flat_map(|stem| ["timer", "socket", "path"].map(|kind| format!("{stem}.{kind}")));
        let unlisted = siblings.filter(|sibling| !self.links.triggered_by.contains(sibling));
        self.links.triggered_by.iter().cloned().chain(unlisted)
    }

    /// The units that may start the service `name` at boot or on demand.
    pub(in crate::systemd) fn possible_starters(&self, name: &str) -> impl Iterator<Item = String> {
        self.possible_triggers(name).chain(self.links.wanted_by.iter().cloned())
    }
}
