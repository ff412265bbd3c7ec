//! Corrects a unit's state by what the other units show, and describes its context.
//!
//! * A unit counts as stopped on request if the operator stopped that very unit, or stopped another unit whose stop
//!   spread to it and that is still stopped. A clean exit also counts, if the operator has declared it as intended.
//! * A unit that another unit took down is left alone, as for a failed dependency. If a failure was the cause, it
//!   counts as failed itself once all that it requires runs again, so that it is started.
//! * A unit that a timer, socket or path unit starts counts as active between its runs, unless its last run failed. A
//!   scheduled job also counts as active during its runs. The unit counts as enabled while its trigger is enabled and
//!   active.
//! * A timer makes a daemon count as neither active nor enabled. A daemon is a service that is not a oneshot, and that
//!   either starts at boot or has a one-time timer that has already fired.

use super::job_trouble::PendingTrouble;
use super::{EndingEvent, GraphUnit, MAX_DEPTH, RunEnding, UnitGraph};
use crate::systemd::facts::{ClockReadings, UnitPhase, UnitProperties, truncate_to_seconds};
use std::collections::BTreeSet;
use std::time::Duration;
use zeta_bft_policy::evidence::{
    Activity, DownCause, DownUnit, Enablement, ExitZero, LastExit, PartOfUnit, UnitContext, UnitState,
};
use zeta_bft_policy::types::Timestamp;

/// How long a required unit must have run before the units that it took down are started. In a crash loop, each of its
/// runs would otherwise cost them a repair.
const STEADY_RUN_TIME: Duration = Duration::from_secs(5);

/// A unit's state and context.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(in crate::systemd) struct JudgedUnit {
    pub state: UnitState,
    pub context: UnitContext,
    /// When the state or context changes without a D-Bus signal, in boot time.
    pub expires_at: Option<Timestamp>,
}

impl UnitGraph {
    /// Corrects a unit's state by the rules in the module's doc, and adds its context.
    ///
    /// `state` is what the unit's own properties show. `is_stop_saved` says that a stop job has ended for this run.
    pub(in crate::systemd) fn judge_unit(
        &self,
        name: &str,
        state: UnitState,
        is_stop_saved: bool,
        exit_zero: Option<ExitZero>,
        clocks: ClockReadings,
    ) -> JudgedUnit {
        let mut judged = JudgedUnit { state, context: UnitContext::default(), expires_at: None };
        let Some(unit) = self.units.get(name) else { return judged };
        judged.context = self.unit_context(name, unit, exit_zero, clocks);

        let is_triggered = self.is_triggered(name, unit);
        let is_live =
            |trigger: &str| self.units[trigger].phase == UnitPhase::Up && !self.units[trigger].properties.is_disabled();
        let starts_by_trigger = is_triggered || unit.properties.links.wanted_by.is_empty();
        if starts_by_trigger && state.enablement == Enablement::Disabled && self.triggers(name, unit).any(is_live) {
            judged.state.enablement = Enablement::Enabled;
        }

        let is_down = matches!(state.activity, Activity::Inactive | Activity::Failed);
        if is_down && !state.job_pending {
            let ending = self.ending_if_down(name);
            let is_own_stop = ending.map_or(state.stop_requested, |ending| self.should_report_stop(name, ending));
            judged.context.is_own_stop = is_own_stop && !is_triggered && !judged.context.is_forgotten;

            match ending {
                Some(ending) if ending.origin != name => self.judge_by_other_unit(unit, ending, clocks, &mut judged),
                Some(RunEnding { event: EndingEvent::Stopped, .. }) => judged.state.stop_requested = true,
                _ => {
                    let saved_stop_applies = is_stop_saved && !unit.properties.start_check_failed();
                    if !saved_stop_applies {
                        let was_end_seen = ending.is_some();
                        self.judge_own_end(name, unit, was_end_seen, exit_zero, &mut judged);
                    }
                }
            }
        } else if unit.current_ending().is_some_and(|ending| ending.event != EndingEvent::Stopped) {
            // Before its automatic restart, a unit that reported `STOPPING=1` looks stopped for a moment.
            judged.state.stop_requested = false;
        }

        if is_triggered && !judged.state.stop_requested && exit_zero != Some(ExitZero::Fault) {
            self.judge_triggered(name, unit, clocks, &mut judged);
        }

        let mut trouble_at = None;
        if let Some(PendingTrouble { trouble, since, grace }) = self.job_trouble(name, unit, &judged, clocks) {
            trouble_at = Some(since + grace);
            if since + grace <= clocks.boot {
                judged.context.job_trouble = Some(trouble);
                judged.context.trouble_since = Some(truncate_to_seconds(since));
            }
        } else if is_down && !is_triggered && !state.job_pending && !judged.state.stop_requested {
            // A triggered unit gets no such time, because the runs before its last one may have failed too.
            judged.context.trouble_since = unit.properties.went_down_at(clocks).map(truncate_to_seconds);
        }

        let deadlines = [trouble_at, unit.properties.slow_stop_deadline(clocks)];
        let upcoming = deadlines.into_iter().flatten().filter(|at| *at > clocks.boot);
        judged.expires_at = upcoming.chain(judged.expires_at).min();
        judged
    }

    /// Whether the operator's stop is to be reported for this unit. It is not if the operator stopped another unit that
    /// is a subject, and so gets its own warning, or that is meant to stay down.
    fn should_report_stop(&self, name: &str, ending: &RunEnding) -> bool {
        let explains_stop = |origin: &GraphUnit| {
            origin.subject.is_some() || origin.properties.is_disabled() || origin.properties.is_masked()
        };
        let is_explained = ending.origin != name && self.units.get(&ending.origin).is_some_and(explains_stop);
        ending.event == EndingEvent::Stopped && !is_explained
    }

    /// Judges a unit that is down because of the other unit that `ending` names. It counts as stopped on request while
    /// the operator keeps that unit down. Otherwise it is blocked by a dependency. If that unit failed, this one counts
    /// as failed too once all its requirements have run steadily, so that it is repaired.
    fn judge_by_other_unit(
        &self,
        unit: &GraphUnit,
        ending: &RunEnding,
        clocks: ClockReadings,
        judged: &mut JudgedUnit,
    ) {
        let JudgedUnit { state, context, expires_at } = judged;
        let origin = ending.origin.clone();
        let is_still_stopping = ending.event == EndingEvent::Stopped
            && self.properties(&origin).is_some_and(|properties| properties.job_id() != 0);
        state.stop_requested =
            ending.event != EndingEvent::Started && (is_still_stopping || self.is_switched_off(&origin, 0));
        if state.stop_requested {
            return;
        }

        let ready_at =
            if ending.event == EndingEvent::Failed { self.requirements_ready_at(unit, clocks) } else { None };
        if ready_at.is_some_and(|at| at <= clocks.boot) {
            state.activity = Activity::Failed;
            state.last_exit = unit.properties.last_exit();
        } else {
            state.last_exit = LastExit::Dependency;
            *expires_at = ready_at;
        }
        context.cause = Some(match ending.event {
            EndingEvent::Failed => DownCause::FailureOf(origin),
            EndingEvent::Stopped | EndingEvent::Ended => DownCause::StoppedWith(origin),
            EndingEvent::Started => DownCause::DisplacedBy(origin),
            EndingEvent::Vanished => DownCause::MaybeDisplacedBy(origin),
        });
    }

    /// Judges a unit that is down although no unit was stopped. Decides whether that is intended, in which case it
    /// counts as stopped on request, and otherwise records the cause in its context.
    fn judge_own_end(
        &self,
        name: &str,
        unit: &GraphUnit,
        was_end_seen: bool,
        exit_zero: Option<ExitZero>,
        judged: &mut JudgedUnit,
    ) {
        let JudgedUnit { state, context, .. } = judged;
        let properties = unit.last_run_properties();
        if state.stop_requested && !was_end_seen && !properties.start_check_failed() {
            return;
        }

        let cause = match state.last_exit {
            _ if state.enablement == Enablement::Disabled && state.activity == Activity::Failed => {
                Some(DownCause::Disabled)
            }
            LastExit::StartLimit => None,
            LastExit::Dependency => properties.start_check_failed().then_some(DownCause::Condition),
            _ => {
                if properties.last_exit_prevents_restart() {
                    Some(DownCause::PreventsRestart)
                } else if state.activity == Activity::Failed {
                    state.stop_requested.then_some(DownCause::AnnouncedStop)
                } else if properties.last_start_attempt_at() == 0 && !was_end_seen {
                    Some(DownCause::NeverStarted)
                } else {
                    Some(properties.exit_signal().map_or(DownCause::CleanExit, DownCause::Signal))
                }
            }
        };
        let is_finished_task = properties.is_oneshot() && self.triggers(name, unit).next().is_none();
        state.stop_requested = match (&cause, exit_zero) {
            (Some(DownCause::NeverStarted), _) => self.is_unwanted(name, unit),
            (Some(DownCause::CleanExit), None) => is_finished_task && properties.exited_with_zero(),
            (Some(DownCause::CleanExit | DownCause::PreventsRestart), Some(ExitZero::Operator)) => {
                properties.last_exit() == LastExit::Code(0) && !self.is_triggered(name, unit)
            }
            _ => false,
        };
        context.cause = if state.stop_requested { None } else { cause };
    }

    /// Shows a unit that waits for its timer or socket, or a job that runs as planned, as active. An idle unit without
    /// an active trigger stays down, and counts as stopped on request if the operator has switched off all its
    /// triggers.
    fn judge_triggered(&self, name: &str, unit: &GraphUnit, clocks: ClockReadings, judged: &mut JudgedUnit) {
        let JudgedUnit { state, context, .. } = judged;
        let Some(first_trigger) = self.triggers(name, unit).next() else { return };
        let has_active_trigger = self.triggers(name, unit).any(|trigger| self.units[trigger].phase == UnitPhase::Up);
        let properties = &unit.properties;
        let is_skipped_job = context.is_job && properties.condition_failed();
        let is_idle =
            state.activity == Activity::Inactive && (state.last_exit != LastExit::Dependency || is_skipped_job);
        let failed_before = unit.ending.as_ref().is_some_and(|ending| ending.event == EndingEvent::Failed);

        if is_idle && !has_active_trigger {
            state.stop_requested = self.triggers(name, unit).all(|trigger| self.is_switched_off(trigger, 0));
            context.cause =
                if state.stop_requested { None } else { Some(DownCause::TriggerDown(first_trigger.to_owned())) };
            return;
        }

        if context.is_job && matches!(context.cause, Some(DownCause::Signal(_))) {
            return;
        }

        let is_on_schedule = context.is_job && !failed_before && !properties.has_failed(name);
        let is_busy = matches!(state.activity, Activity::Activating | Activity::Deactivating);
        let is_retry_queued = state.job_pending && failed_before && !is_skipped_job;
        if (is_idle && !is_retry_queued) || (is_busy && is_on_schedule) {
            state.activity = Activity::Active;
            state.active_since = Some(properties.state_changed_at(clocks));
            context.cause = None;
        }
    }

    /// Whether the unit is a scheduled job, which a timer or a path unit starts, as opposed to a daemon.
    fn is_scheduled_job(&self, name: &str, unit: &GraphUnit) -> bool {
        let mut schedules = self.triggers(name, unit).filter(|trigger| !trigger.ends_with(".socket"));
        if unit.properties.is_oneshot() {
            return schedules.next().is_some();
        }

        // A timer that fires once only delays the start of a daemon.
        let is_spent = |timer: &UnitProperties| {
            let has_fired = timer.is_elapsed_timer() || (timer.is_fired_timer() && unit.phase != UnitPhase::Down);
            has_fired && !timer.is_repeating_timer()
        };
        unit.properties.links.wanted_by.is_empty()
            && schedules.any(|trigger| trigger.ends_with(".path") || !is_spent(&self.units[trigger].properties))
    }

    /// Whether a timer, path unit or socket starts the unit on demand, so that it is meant to be idle between its runs.
    fn is_triggered(&self, name: &str, unit: &GraphUnit) -> bool {
        self.is_scheduled_job(name, unit) || self.triggers(name, unit).any(|trigger| trigger.ends_with(".socket"))
    }

    /// Describes what kind of unit this is, and which other units its repair would start or stop.
    fn unit_context(
        &self,
        name: &str,
        unit: &GraphUnit,
        exit_zero: Option<ExitZero>,
        clocks: ClockReadings,
    ) -> UnitContext {
        let restarted = self.units_restarted_with(name, unit);
        let would_restart = restarted.iter().filter(|other| **other != name);
        let would_restart = would_restart.filter_map(|other| self.units.get(*other)?.subject.clone()).collect();

        // systemd also starts what a running dependency wants.
        let reached =
            self.reachable_units(restarted.into_iter(), |properties| properties.links.started_with().collect());
        let units = reached.into_iter().filter_map(|name| self.units.get_key_value(name));
        let started: Vec<_> =
            units.filter(|(_, unit)| unit.is_stopping_or_down() && unit.properties.can_start()).collect();

        let is_stopped = |other: &str, unit: &GraphUnit| {
            let has_stop = unit
                .current_ending()
                .is_some_and(|ending| ending.event == EndingEvent::Stopped && ending.origin != name);
            (has_stop && self.is_switched_off(other, 0)) || unit.has_shut_itself_down(other)
        };
        let others = started.iter().filter(|(other, _)| *other != name);
        let would_start = others.map(|(other, unit)| DownUnit {
            unit: (*other).clone(),
            subject: unit.subject.clone(),
            // A unit with a job may be in the middle of a restart. If it is being stopped, systemd keeps that job.
            is_stopped: unit.properties.job_id() == 0 && (is_stopped(other, unit) || self.may_be_operator_stop(other)),
        });
        let rivals = started.iter().flat_map(|(_, unit)| &unit.properties.links.conflicts);
        let is_running = |rival: &&String| self.units.get(*rival).is_some_and(|other| !other.is_stopping_or_down());

        let parts = unit.properties.links.consists_of.iter().filter_map(|part| self.units.get_key_value(part));
        let parts: Vec<_> =
            parts.map(|(name, part)| PartOfUnit { unit: name.clone(), is_subject: part.subject.is_some() }).collect();
        let is_group = name.ends_with(".target") && unit.phase == UnitPhase::Up && !parts.is_empty();

        // The caller may see that a run has ended only after the next run has begun.
        let runs_again = matches!(unit.phase, UnitPhase::Starting | UnitPhase::Up);
        let last_ended = match &unit.properties_after_run {
            Some(after_run) if runs_again => after_run,
            _ => &unit.properties,
        };
        let is_declared_daemon = exit_zero == Some(ExitZero::Fault) && !unit.properties.is_oneshot();

        UnitContext {
            note: unit.properties.status_note(clocks),
            is_timer_in_doubt: self.may_timer_not_repeat(name, unit, clocks) && !is_declared_daemon,
            pending: unit.properties.pending_operation(),
            has_no_process: unit.properties.remains_without_process() || is_group,
            parts,
            is_job: self.is_scheduled_job(name, unit) && !is_declared_daemon,
            is_triggered: self.is_triggered(name, unit),
            has_succeeded: unit.properties.has_succeeded() || unit.properties.remains_without_process(),
            skipped_at: unit.properties.skipped_at(clocks).map(truncate_to_seconds),
            reloaded_at: unit.reloaded_at_us.map(|at| truncate_to_seconds(clocks.boot_time(at))),
            ran_out_of_time: last_ended.ran_out_of_time(),
            is_forgotten: unit.properties.links.wanted_by.is_empty() && self.triggers(name, unit).next().is_none(),
            would_start: would_start.collect(),
            would_restart,
            would_stop: rivals.filter(is_running).cloned().collect(),
            ..UnitContext::default()
        }
    }

    /// The unit, and the running units to which systemd passes its repair on. A unit that is down is started, and
    /// systemd passes on only a restart.
    fn units_restarted_with<'a>(&'a self, name: &'a str, unit: &GraphUnit) -> BTreeSet<&'a str> {
        let both_are_running = |other: &&String| {
            !unit.properties.is_down() && self.properties(other).is_some_and(|properties| !properties.is_down())
        };
        self.reachable_units([name].into_iter(), |properties| {
            properties.links.dependants().filter(both_are_running).collect()
        })
    }

    /// The timers, sockets and path units that start this unit.
    pub(super) fn triggers<'a>(&'a self, name: &'a str, unit: &'a GraphUnit) -> impl Iterator<Item = &'a str> {
        let candidates =
            unit.properties.possible_triggers(name).filter_map(|trigger| self.units.get_key_value(&trigger));
        let starting = candidates
            .filter(move |(_, trigger)| trigger.properties.links.triggers.iter().any(|started| started == name));
        starting.map(|(trigger, _)| trigger.as_str())
    }

    /// Whether the unit is down or stopping by the operator's choice: it is masked, was stopped, went down with a unit
    /// that is switched off, or is disabled and has no known ending. `depth` counts the units followed so far.
    fn is_switched_off(&self, name: &str, depth: usize) -> bool {
        let Some(unit) = self.units.get(name) else { return false };
        if !unit.is_stopping_or_down() {
            return false;
        }

        if unit.properties.is_masked() {
            return true;
        }

        match unit.current_ending() {
            Some(ending) if ending.origin == name => ending.event == EndingEvent::Stopped,
            Some(ending) => {
                ending.event != EndingEvent::Started
                    && depth < MAX_DEPTH
                    && self.is_switched_off(&ending.origin, depth + 1)
            }
            None => unit.properties.is_disabled() && unit.properties.job_id() == 0,
        }
    }

    /// Whether the operator has switched off everything that would start the unit at boot.
    fn is_unwanted(&self, name: &str, unit: &GraphUnit) -> bool {
        let wanting = &unit.properties.links.wanted_by;
        let is_off = if wanting.is_empty() {
            unit.properties.is_linked()
        } else {
            wanting.iter().all(|other| self.is_switched_off(other, 0))
        };
        is_off && self.triggers(name, unit).next().is_none()
    }

    /// When all the units that `unit` requires will have run steadily. `None` if one of them is missing.
    fn requirements_ready_at(&self, unit: &GraphUnit, clocks: ClockReadings) -> Option<Timestamp> {
        let origin = unit.ending.as_ref().map(|ending| &ending.origin);

        let mut ready_at = Timestamp::ZERO;
        for name in unit.properties.links.required().chain(origin) {
            let other = self.units.get(name)?;
            let is_up = other.phase == UnitPhase::Up;
            let is_finished_task =
                other.phase == UnitPhase::Down && other.properties.is_oneshot() && other.properties.exited_with_zero();
            // A unit in between, which the same failure took down, is started together with this one.
            let is_in_between = other.subject.is_none()
                && other
                    .current_ending()
                    .is_some_and(|ending| ending.event == EndingEvent::Failed && ending.origin != *name);
            if !is_up && !is_finished_task && !is_in_between {
                return None;
            }

            let since = if is_in_between { Timestamp::ZERO } else { other.properties.state_changed_at(clocks) };
            ready_at = ready_at.max(since + STEADY_RUN_TIME);
        }
        Some(ready_at)
    }
}

impl GraphUnit {
    /// Whether this is a daemon that ended cleanly without a stop job, as after `pg_ctl stop`. Other units may be tasks
    /// that are meant to end, or services that exit when they are idle.
    fn has_shut_itself_down(&self, name: &str) -> bool {
        let properties = self.last_run_properties();
        let is_daemon = (self.subject.is_some() || properties.has_daemon_type()) && !properties.is_oneshot();
        let has_ended = self.was_ended_by(name, EndingEvent::Ended);

        is_daemon
            && has_ended
            && self.phase != UnitPhase::AwaitingRestart
            && properties.links.triggered_by.is_empty()
            && properties.last_exit() == LastExit::Code(0)
    }

    /// Whether the unit is stopping, is waiting for an automatic restart, or is already down.
    fn is_stopping_or_down(&self) -> bool {
        matches!(self.phase, UnitPhase::Stopping | UnitPhase::AwaitingRestart | UnitPhase::Down)
    }
}
