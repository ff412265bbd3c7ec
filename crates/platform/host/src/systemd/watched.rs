//! One watched unit: its systemd properties, and the state that was last reported.
//!
//! * For a short period after a unit goes down, systemd may still restart it, so its state is provisional. The state is
//!   recomputed when that period ends, even if the period ended before the observer set its timer.
//! * Stopping a unit that has already failed changes no property. Only the job's result shows the stop, so the result
//!   is remembered for that run.

use super::facts::{ClockReadings, UnitMemory, UnitProperties};
use super::graph::{EndingEvent, JobEnd, JudgedUnit, RunEnding, UnitGraph};
use super::wrapper::WrapperCheck;
use std::time::Duration;
use zeta_bft_policy::action::RungPolicy;
use zeta_bft_policy::evidence::{Activity, ExitZero, UnitContext, UnitState};
use zeta_bft_policy::steps;
use zeta_bft_policy::types::{BootId, InvocationId, SubjectName, Timestamp};

#[derive(Debug)]
pub(super) struct WatchedUnit {
    pub(super) subject: SubjectName,
    pub(super) unit: String,
    pub(super) properties: UnitProperties,
    /// Counts the unit's `PropertiesChanged` D-Bus signals, so that a read can be repeated if one arrived during it.
    pub(super) signal_count: u64,
    pub(super) memory: UnitMemory,
    /// Whether the operator has stopped the unit since a repair's final check. Unlike `memory`, no later job clears it.
    pub(super) was_stopped_since_check: bool,
    /// Whether the last reported state is provisional, because systemd might still restart the unit.
    is_provisional: bool,
    /// When the last reported state expires for another reason.
    expires_at: Option<Timestamp>,
    reported: Option<Option<UnitState>>,
    pub(super) details: WatchedUnitDetails,
    exit_zero: Option<ExitZero>,
    wrapper: Option<WrapperCheck>,
}

impl WatchedUnit {
    /// Starts watching a unit. `memory` holds the facts learnt from the unit's earlier events, so that they survive a
    /// D-Bus reconnect.
    pub(super) fn new(wanted: &UnitToWatch, memory: UnitMemory) -> Self {
        Self {
            subject: wanted.subject.clone(),
            unit: wanted.unit.clone(),
            properties: UnitProperties::default(),
            signal_count: 0,
            memory,
            was_stopped_since_check: false,
            is_provisional: false,
            expires_at: None,
            reported: None,
            details: WatchedUnitDetails::default(),
            exit_zero: wanted.exit_zero,
            wrapper: wanted.is_persona.then(|| WrapperCheck::new(wanted.subject.as_str())),
        }
    }

    /// The last reported state, or `None` if it is unknown.
    pub(super) fn state(&self) -> Option<UnitState> {
        self.reported.flatten()
    }

    /// Recomputes the state, which is unknown while systemd reloads. Returns whether it or its details changed.
    pub(super) fn recompute_state(
        &mut self,
        graph: &UnitGraph,
        boot: BootId,
        clocks: ClockReadings,
        reloading: bool,
    ) -> bool {
        self.is_provisional = !reloading && self.properties.restart_grace_left(clocks).is_some();
        if let Some(ending) = graph.ending_if_down(&self.unit)
            && ending.origin != self.unit
            && ending.event != EndingEvent::Stopped
        {
            // What looked like the operator's stop was in fact caused by another unit.
            self.memory.stopped_invocation = None;
            self.was_stopped_since_check = false;
        }

        let own_state = if reloading { None } else { self.properties.unit_state(self.memory, boot, clocks) };
        let is_stop_saved = self.memory.stopped_invocation == Some(self.properties.invocation());
        let judged = own_state.map(|state| graph.judge_unit(&self.unit, state, is_stop_saved, self.exit_zero, clocks));
        self.expires_at = judged.as_ref().and_then(|judged| judged.expires_at);

        let mut has_new_details = false;
        let mut state = None;
        if let Some(JudgedUnit { state: judged_state, context, .. }) = judged {
            let details = WatchedUnitDetails { context, ending: graph.ending_if_down(&self.unit).cloned() };
            has_new_details = std::mem::replace(&mut self.details, details) != self.details;
            state = Some(match &mut self.wrapper {
                Some(check) => check.mark_if_not_wrapper(judged_state, &self.properties.definition, clocks.boot),
                None => judged_state,
            });
        } else if !reloading {
            // The note names the state that could not be read.
            let note = self.properties.status_note(clocks);
            has_new_details = std::mem::replace(&mut self.details.context.note, note) != self.details.context.note;
        }

        let is_unchanged = self.reported.is_some_and(|reported| is_same_state(reported, state));
        self.reported = Some(state);
        !is_unchanged || has_new_details
    }

    /// The time until the state must be recomputed even if no D-Bus signal arrives.
    pub(super) fn time_until_recompute(&self, clocks: ClockReadings) -> Option<Duration> {
        if self.is_provisional {
            return Some(self.properties.restart_grace_left(clocks).unwrap_or_default());
        }
        self.expires_at.map(|at| at.saturating_since(clocks.boot))
    }

    /// Whether the unit must be polled, because its state can change without a D-Bus signal. There are two such
    /// changes: the unit thaws after `systemctl freeze`, or its launcher script `exec`s the wrapper.
    pub(super) fn needs_polling(&self) -> bool {
        let running = self.state().is_some_and(|state| state.is_running());
        self.properties.is_frozen() || (running && self.wrapper.as_ref().is_some_and(WrapperCheck::saw_other_process))
    }

    /// Remembers whether the last job was the operator's stop, or a start that a dependency blocked, for the unit's
    /// current invocation.
    pub(super) fn remember_job_end(&mut self, end: JobEnd) {
        let invocation = self.properties.invocation();
        self.memory.stopped_invocation = (end == JobEnd::Stopped).then_some(invocation);
        self.memory.blocked_invocation = (end == JobEnd::Blocked).then_some(invocation);
        self.was_stopped_since_check |= end == JobEnd::Stopped;
    }
}

/// What is known of a unit besides its state.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct WatchedUnitDetails {
    pub context: UnitContext,
    /// Set while the unit is down, if it has run or was kept from starting.
    pub ending: Option<RunEnding>,
}

/// Whether two states are equal, ignoring the jitter from converting timestamps between clocks.
fn is_same_state(a: Option<UnitState>, b: Option<UnitState>) -> bool {
    const JITTER: Duration = Duration::from_millis(100);
    let near = |a: Timestamp, b: Timestamp| a.saturating_since(b).max(b.saturating_since(a)) < JITTER;
    let (Some(a), Some(mut b)) = (a, b) else { return a == b };

    // Where a timestamp of `b` is near that of `a`, overwrite it, so that the comparison below ignores the jitter.
    if let (Activity::AutoRestart { due: before, .. }, Activity::AutoRestart { due, .. }) =
        (a.activity, &mut b.activity)
        && near(before, *due)
    {
        *due = before;
    }
    if let (Some(before), Some(since)) = (a.active_since, b.active_since)
        && near(before, since)
    {
        b.active_since = a.active_since;
    }
    if let (Some(before), Some(began)) = (a.began_at, b.began_at)
        && near(before, began)
    {
        b.began_at = a.began_at;
    }
    a == b
}

/// A unit to be watched.
#[derive(Clone, Debug)]
pub struct UnitToWatch {
    pub(super) subject: SubjectName,
    pub(super) unit: String,
    /// The units of the subject's repair steps.
    pub repair_step_units: Vec<String>,
    /// Whether the unit is expected to run the wrapper of the persona named `subject`.
    pub(super) is_persona: bool,
    /// The failed invocation that the operator is known to have stopped before the watch began.
    pub stopped_invocation: Option<InvocationId>,
    /// How the unit's last run ended, if that was seen before the watch began.
    pub ending: Option<RunEnding>,
    /// The value of `exit0`, if the operator wrote it.
    pub exit_zero: Option<ExitZero>,
}

impl UnitToWatch {
    /// Describes a subject's unit, with the units of those steps of its repair ladder that run in a unit of their own.
    pub fn new<'a>(
        subject: &SubjectName,
        unit: &str,
        is_persona: bool,
        ladder: impl Iterator<Item = &'a RungPolicy>,
    ) -> Self {
        let steps = ladder.enumerate().filter(|(_, step)| steps::runs_in_own_unit(&step.action));
        let rungs = steps.map(|(number, step)| steps::step_unit_name(subject, number, &step.action)).collect();
        Self {
            subject: subject.clone(),
            unit: unit.to_owned(),
            repair_step_units: rungs,
            is_persona,
            stopped_invocation: None,
            ending: None,
            exit_zero: None,
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::systemd::facts::AUTO_RESTART_GRACE;
    use zbus::Variant;

    const BOOT: BootId = BootId([1; 16]);

    fn at(micros: u64) -> ClockReadings {
        let now = Timestamp::from_nanos(micros * 1000);
        ClockReadings { boot: now, monotonic: now }
    }

    /// A unit with `Restart=` that failed at `at` microseconds.
    fn failed(at: u64) -> WatchedUnit {
        let subject = SubjectName::new("worker").unwrap();
        let wanted = UnitToWatch::new(&subject, "worker.service", false, [].iter());
        let mut watched = WatchedUnit::new(&wanted, UnitMemory::default());
        for (name, text) in [
            ("LoadState", "loaded"),
            ("ActiveState", "failed"),
            ("SubState", "failed"),
            ("UnitFileState", "enabled"),
            ("Result", "signal"),
            ("Restart", "on-failure"),
        ] {
            watched.properties.set_property(name, &Variant::from(text));
        }
        watched.properties.set_property("StateChangeTimestampMonotonic", &Variant::from(at));
        watched.properties.set_property("InvocationID", &Variant::from(vec![2u8; 16]));
        watched
    }

    #[test]
    fn a_failed_units_state_is_recomputed_even_if_the_wait_for_its_restart_has_already_ended() {
        let end = 1_000_000 + u64::try_from(AUTO_RESTART_GRACE.as_micros()).unwrap();
        let mut watched = failed(1_000_000);
        assert!(watched.recompute_state(&UnitGraph::default(), BOOT, at(end - 1), false));
        assert_eq!(watched.state().unwrap().activity, Activity::Deactivating);
        assert_eq!(watched.time_until_recompute(at(end - 1)), Some(Duration::from_micros(1)));
        // A unit that has just failed counts as deactivating until `end`, in case systemd restarts it. If `end` has
        // passed before the observer sets its timer, the delay must be zero, so that the state is still recomputed.
        assert_eq!(watched.time_until_recompute(at(end + 5)), Some(Duration::ZERO));
        assert!(watched.recompute_state(&UnitGraph::default(), BOOT, at(end + 5), false));
        assert_eq!(watched.state().unwrap().activity, Activity::Failed);
        assert_eq!(watched.time_until_recompute(at(end + 5)), None);
    }

    #[test]
    fn a_refused_start_does_not_hide_the_stop_before_it_from_the_repair() {
        let mut watched = failed(1_000_000);
        watched.remember_job_end(JobEnd::Stopped);
        watched.remember_job_end(JobEnd::TakenDown);
        assert_eq!((watched.memory.stopped_invocation, watched.was_stopped_since_check), (None, true));
    }

    #[test]
    fn a_unit_is_unknown_and_has_no_timer_while_systemd_reloads() {
        let mut watched = failed(1_000_000);
        watched.recompute_state(&UnitGraph::default(), BOOT, at(1_000_001), false);
        assert!(watched.recompute_state(&UnitGraph::default(), BOOT, at(1_000_002), true));
        assert_eq!((watched.state(), watched.time_until_recompute(at(1_000_002))), (None, None));
        assert!(
            !watched.recompute_state(&UnitGraph::default(), BOOT, at(1_000_003), true),
            "the state has not changed"
        );
    }
}
