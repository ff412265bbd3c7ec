//! Corrects a unit's state by what the other units show, and describes its context.
//!
//! * A unit counts as stopped on request only if the operator stopped that very unit, or another unit that took it
//!   along and is still stopped. So does a clean exit that the operator has declared as intended.
//! * A unit that another unit took down is left alone, as for a failed dependency. If a failure was the cause, it counts
//!   as failed itself once all that it requires runs again, so that it is started.
//! * A unit that a timer, socket or path unit starts counts as active between its runs, and a job during them too,
//!   unless its last run failed.
//!   It counts as enabled while that unit is enabled and active. A timer does neither for a daemon, which is a service
//!   that is no oneshot, and that starts at boot or whose timer has fired for the last time, as it was meant to.

use super::{Ending, Event, Graph, MAX_DEPTH, Unit};
use crate::systemd::facts::{Clocks, Facts, Phase, whole_seconds};
use std::collections::BTreeSet;
use std::time::Duration;
use zeta_bft_policy::evidence::{
    Activity, DownCause, DownUnit, Enablement, ExitZero, LastExit, Part, UnitContext, UnitState,
};
use zeta_bft_policy::types::Timestamp;

/// How long a required unit must have run before the units that it took down are started. In a crash loop, each of its
/// runs would otherwise cost them a repair.
const STEADY: Duration = Duration::from_secs(5);

/// What the configuration expects of a unit.
#[derive(Clone, Copy, Debug, Default)]
pub struct Expectations {
    /// The value of `exit0`, if the operator wrote it.
    pub exit_zero: Option<ExitZero>,
}

/// A unit's state and context.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(in crate::systemd) struct Reading {
    pub state: UnitState,
    pub context: UnitContext,
    /// When the reading changes without a D-Bus signal, in boot time.
    pub expires_at: Option<Timestamp>,
}

impl Graph {
    /// `state` is what the unit's own properties show. `is_stop_saved` says that a stop job has ended for this run.
    pub(in crate::systemd) fn judge(
        &self,
        name: &str,
        state: UnitState,
        is_stop_saved: bool,
        expected: Expectations,
        clocks: Clocks,
    ) -> Reading {
        let mut reading = Reading { state, context: UnitContext::default(), expires_at: None };
        let Some(unit) = self.units.get(name) else { return reading };
        reading.context = self.context(name, unit, expected, clocks);
        let is_triggered = self.is_triggered(name, unit);
        let is_live =
            |trigger: &str| self.units[trigger].phase == Phase::Up && !self.units[trigger].facts.is_disabled();
        let starts_by_trigger = is_triggered || unit.facts.links.wanted_by.is_empty();
        if starts_by_trigger && state.enablement == Enablement::Disabled && self.triggers(name, unit).any(is_live) {
            reading.state.enablement = Enablement::Enabled;
        }

        let is_down = matches!(state.activity, Activity::Inactive | Activity::Failed);
        if is_down && !state.job_pending {
            let ending = self.ending(name);
            let is_own_stop = ending.map_or(state.stop_requested, |it| self.is_own_stop(name, it));
            reading.context.is_own_stop = is_own_stop && !is_triggered && !reading.context.is_forgotten;

            match ending {
                Some(ending) if ending.origin != name => self.judge_by_other_unit(unit, ending, clocks, &mut reading),
                Some(Ending { event: Event::Stopped, .. }) => reading.state.stop_requested = true,
                _ if is_stop_saved && !unit.facts.check_failed() => {}
                ending => self.judge_own_end(name, unit, ending.is_some(), expected, &mut reading),
            }
        } else if unit.current_ending().is_some_and(|ending| ending.event != Event::Stopped) {
            // Before its automatic restart, a unit that reported `STOPPING=1` looks stopped for a moment.
            reading.state.stop_requested = false;
        }

        if is_triggered && !reading.state.stop_requested && expected.exit_zero != Some(ExitZero::Fault) {
            self.judge_triggered(name, unit, clocks, &mut reading);
        }

        let mut trouble_at = None;
        if let Some((trouble, since, grace)) = self.job_trouble(name, unit, &reading, clocks) {
            trouble_at = Some(since + grace);
            if since + grace <= clocks.boot {
                reading.context.job_trouble = Some(trouble);
                reading.context.trouble_since = Some(whole_seconds(since));
            }
        } else if is_down && !is_triggered && !state.job_pending && !reading.state.stop_requested {
            // A job is left out, because the runs before its last one may have failed too.
            reading.context.trouble_since = unit.facts.went_down_at(clocks).map(whole_seconds);
        }

        let coming =
            [trouble_at, unit.facts.stop_is_slow_at(clocks)].into_iter().flatten().filter(|at| *at > clocks.boot);
        reading.expires_at = coming.chain(reading.expires_at).min();
        reading
    }

    /// The stop of another unit stands for this one only if that has a warning of its own, or is meant to stay down.
    fn is_own_stop(&self, name: &str, ending: &Ending) -> bool {
        let stands_for_it = |it: &Unit| it.subject.is_some() || it.facts.is_disabled() || it.facts.is_masked();
        let is_explained = ending.origin != name && self.units.get(&ending.origin).is_some_and(stands_for_it);
        ending.event == Event::Stopped && !is_explained
    }

    fn judge_by_other_unit(&self, unit: &Unit, ending: &Ending, clocks: Clocks, reading: &mut Reading) {
        let Reading { state, context, expires_at } = reading;
        let origin = ending.origin.clone();
        let is_still_stopping = ending.event == Event::Stopped && self.facts(&origin).is_some_and(|it| it.job() != 0);
        state.stop_requested = ending.event != Event::Started && (is_still_stopping || self.is_off(&origin, 0));
        if state.stop_requested {
            return;
        }

        let ready_at = self.requirements_ready_at(unit, clocks).filter(|_| ending.event == Event::Failed);
        if ready_at.is_some_and(|at| at <= clocks.boot) {
            state.activity = Activity::Failed;
            state.last_exit = unit.facts.last_exit();
        } else {
            state.last_exit = LastExit::Dependency;
            *expires_at = ready_at;
        }
        context.cause = Some(match ending.event {
            Event::Failed => DownCause::FailureOf(origin),
            Event::Stopped | Event::Ended => DownCause::StoppedWith(origin),
            Event::Started => DownCause::DisplacedBy(origin),
            Event::Vanished => DownCause::MaybeDisplacedBy(origin),
        });
    }

    /// Judges a unit that is down although no unit was stopped. `is_known` is false if its end was not seen.
    fn judge_own_end(&self, name: &str, unit: &Unit, is_known: bool, expected: Expectations, reading: &mut Reading) {
        let Reading { state, context, .. } = reading;
        let facts = unit.last_run();
        if state.stop_requested && !is_known && !facts.check_failed() {
            return;
        }

        let cause = match state.last_exit {
            LastExit::StartLimit => None,
            LastExit::Dependency => facts.check_failed().then_some(DownCause::Condition),
            _ if facts.prevents_restart() => Some(DownCause::PreventsRestart),
            _ if state.activity == Activity::Failed => state.stop_requested.then_some(DownCause::AnnouncedStop),
            _ if facts.last_attempt_at() == 0 && !is_known => Some(DownCause::NeverStarted),
            _ => Some(facts.exit_signal().map_or(DownCause::CleanExit, DownCause::Signal)),
        };
        let is_finished_task = facts.is_oneshot() && self.triggers(name, unit).next().is_none();
        state.stop_requested = match (&cause, expected.exit_zero) {
            (Some(DownCause::NeverStarted), _) => self.is_unwanted(name, unit),
            (Some(DownCause::CleanExit), None) => is_finished_task && facts.exited_with_zero(),
            (Some(DownCause::CleanExit | DownCause::PreventsRestart), Some(ExitZero::Operator)) => {
                facts.last_exit() == LastExit::Code(0) && !self.is_triggered(name, unit)
            }
            _ => false,
        };
        context.cause = cause.filter(|_| !state.stop_requested);
    }

    /// Shows a unit that waits for its timer or socket, or a job that runs as planned, as active.
    fn judge_triggered(&self, name: &str, unit: &Unit, clocks: Clocks, reading: &mut Reading) {
        let Reading { state, context, .. } = reading;
        let Some(first) = self.triggers(name, unit).next() else { return };
        let is_armed = self.triggers(name, unit).any(|trigger| self.units[trigger].phase == Phase::Up);
        let facts = &unit.facts;
        let is_skipped_job = context.is_job && facts.condition_failed();
        let is_idle =
            state.activity == Activity::Inactive && (state.last_exit != LastExit::Dependency || is_skipped_job);
        let failed_before = unit.ending.as_ref().is_some_and(|ending| ending.event == Event::Failed);

        if is_idle && !is_armed {
            state.stop_requested = self.triggers(name, unit).all(|trigger| self.is_off(trigger, 0));
            context.cause = (!state.stop_requested).then(|| DownCause::TriggerDown(first.to_owned()));
            return;
        }

        if context.is_job && matches!(context.cause, Some(DownCause::Signal(_))) {
            return;
        }

        let is_on_schedule = context.is_job && !failed_before && !facts.has_failed(name);
        let is_busy = matches!(state.activity, Activity::Activating | Activity::Deactivating);
        if (is_idle && !(state.job_pending && failed_before)) || (is_busy && is_on_schedule) {
            state.activity = Activity::Active;
            state.active_since = Some(facts.changed_at(clocks));
            context.cause = None;
        }
    }

    fn is_job(&self, name: &str, unit: &Unit) -> bool {
        let mut schedules = self.triggers(name, unit).filter(|trigger| !trigger.ends_with(".socket"));
        if unit.facts.is_oneshot() {
            return schedules.next().is_some();
        }

        // A timer that fires once only delays the start of a daemon.
        let is_spent = |timer: &Facts| {
            let has_fired = timer.has_elapsed() || (timer.awaits_end_of_run() && unit.phase != Phase::Down);
            has_fired && !timer.repeats()
        };
        unit.facts.links.wanted_by.is_empty()
            && schedules.any(|trigger| trigger.ends_with(".path") || !is_spent(&self.units[trigger].facts))
    }

    /// Whether the unit is meant to be idle between its runs.
    fn is_triggered(&self, name: &str, unit: &Unit) -> bool {
        self.is_job(name, unit) || self.triggers(name, unit).any(|trigger| trigger.ends_with(".socket"))
    }

    fn context(&self, name: &str, unit: &Unit, expected: Expectations, clocks: Clocks) -> UnitContext {
        // systemd also starts what a running dependency wants.
        let reached =
            self.reach(self.restarted_with(name, unit).into_iter(), |facts| facts.links.pulled_in().collect());
        let units = reached.into_iter().filter_map(|name| self.units.get_key_value(name));
        let started: Vec<_> = units.filter(|(_, unit)| unit.is_going_down() && unit.facts.can_start()).collect();

        let is_stopped = |other: &str, unit: &Unit| {
            let has_stop = unit.current_ending().is_some_and(|it| it.event == Event::Stopped && it.origin != name);
            (has_stop && self.is_off(other, 0)) || unit.has_shut_itself_down(other)
        };
        let others = started.iter().filter(|(other, _)| *other != name);
        let would_start = others.map(|(other, unit)| DownUnit {
            unit: (*other).clone(),
            subject: unit.subject.clone(),
            // A unit with a job may be in the middle of a restart. If it is being stopped, systemd keeps that job.
            is_stopped: unit.facts.job() == 0 && (is_stopped(other, unit) || self.is_stop_in_doubt(other)),
        });
        let rivals = started.iter().flat_map(|(_, unit)| &unit.facts.links.conflicts);
        let is_running = |rival: &&String| self.units.get(*rival).is_some_and(|it| !it.is_going_down());

        let parts = unit.facts.links.consists_of.iter().filter_map(|part| self.units.get_key_value(part));
        let parts: Vec<_> =
            parts.map(|(name, part)| Part { unit: name.clone(), is_subject: part.subject.is_some() }).collect();
        let is_group = name.ends_with(".target") && unit.phase == Phase::Up && !parts.is_empty();

        // A reader may get to the end of a run only when the next has begun.
        let runs_again = matches!(unit.phase, Phase::Starting | Phase::Up);
        let last_ended = unit.after_run.as_ref().filter(|_| runs_again).unwrap_or(&unit.facts);
        let is_declared_daemon = expected.exit_zero == Some(ExitZero::Fault) && !unit.facts.is_oneshot();

        UnitContext {
            cause: None,
            note: unit.facts.note(clocks),
            job_trouble: None,
            trouble_since: None,
            is_timer_in_doubt: self.is_timer_in_doubt(name, unit, clocks) && !is_declared_daemon,
            pending: unit.facts.pending(),
            is_own_stop: false,
            has_no_process: unit.facts.remains_without_process() || is_group,
            parts,
            is_job: self.is_job(name, unit) && !is_declared_daemon,
            is_triggered: self.is_triggered(name, unit),
            has_succeeded: unit.facts.has_succeeded() || unit.facts.remains_without_process(),
            ran_out_of_time: last_ended.ran_out_of_time(),
            is_forgotten: unit.facts.links.wanted_by.is_empty() && self.triggers(name, unit).next().is_none(),
            would_start: would_start.collect(),
            would_stop: rivals.filter(is_running).cloned().collect(),
        }
    }

    /// The unit, and the running units to which systemd passes its repair on. A unit that is down is started, and
    /// systemd passes on only a restart.
    fn restarted_with<'a>(&'a self, name: &'a str, unit: &Unit) -> BTreeSet<&'a str> {
        let is_restarted =
            |other: &&String| !unit.facts.is_down() && self.facts(other).is_some_and(|facts| !facts.is_down());
        self.reach([name].into_iter(), |facts| facts.links.dependants().filter(is_restarted).collect())
    }

    /// The timers, sockets and path units that start this unit.
    pub(super) fn triggers<'a>(&'a self, name: &'a str, unit: &'a Unit) -> impl Iterator<Item = &'a str> {
        let candidates = unit.facts.possible_triggers(name).filter_map(|trigger| self.units.get_key_value(&trigger));
        let starting = candidates.filter(move |(_, trigger)| trigger.facts.links.triggers.iter().any(|it| it == name));
        starting.map(|(trigger, _)| trigger.as_str())
    }

    /// Whether the operator has stopped the unit, or keeps it from starting.
    fn is_off(&self, name: &str, depth: usize) -> bool {
        let Some(unit) = self.units.get(name).filter(|unit| unit.is_going_down()) else { return false };
        match unit.current_ending() {
            _ if unit.facts.is_masked() => true,
            Some(ending) if ending.origin == name => ending.event == Event::Stopped,
            Some(ending) => {
                ending.event != Event::Started && depth < MAX_DEPTH && self.is_off(&ending.origin, depth + 1)
            }
            None => unit.facts.is_disabled() && unit.facts.job() == 0,
        }
    }

    /// Whether the operator has switched off everything that would start the unit at boot.
    fn is_unwanted(&self, name: &str, unit: &Unit) -> bool {
        let wanting = &unit.facts.links.wanted_by;
        let is_off =
            if wanting.is_empty() { unit.facts.is_linked() } else { wanting.iter().all(|it| self.is_off(it, 0)) };
        is_off && self.triggers(name, unit).next().is_none()
    }

    /// When all the units that `unit` requires will have run steadily. `None` if one of them is missing.
    fn requirements_ready_at(&self, unit: &Unit, clocks: Clocks) -> Option<Timestamp> {
        let origin = unit.ending.as_ref().map(|ending| &ending.origin);
        let mut required = unit.facts.links.required().chain(origin);
        required.try_fold(Timestamp::ZERO, |latest, name| {
            let other = self.units.get(name)?;
            let is_up = other.phase == Phase::Up;
            let is_finished_task =
                other.phase == Phase::Down && other.facts.is_oneshot() && other.facts.exited_with_zero();
            // A unit in between, which the same failure took down, is started together with this one.
            let is_in_between = other.subject.is_none()
                && other.current_ending().is_some_and(|it| it.event == Event::Failed && it.origin != *name);

            let since = if is_in_between { Timestamp::ZERO } else { other.facts.changed_at(clocks) };
            (is_up || is_finished_task || is_in_between).then(|| latest.max(since + STEADY))
        })
    }
}

impl Unit {
    /// Whether this is a daemon that ended cleanly without a stop job, as after `pg_ctl stop`. Other units may be tasks
    /// that are meant to end, or services that exit when they are idle.
    fn has_shut_itself_down(&self, name: &str) -> bool {
        let facts = self.last_run();
        let is_daemon = (self.subject.is_some() || facts.has_daemon_type()) && !facts.is_oneshot();
        let has_ended = self.current_ending().is_some_and(|it| it.origin == name && it.event == Event::Ended);

        is_daemon
            && has_ended
            && self.phase != Phase::Waiting
            && facts.links.triggered_by.is_empty()
            && facts.last_exit() == LastExit::Code(0)
    }

    fn is_going_down(&self) -> bool {
        matches!(self.phase, Phase::Stopping | Phase::Waiting | Phase::Down)
    }
}
