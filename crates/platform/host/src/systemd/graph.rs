//! The watched units and the units that they depend on, and how each one's last run ended. No I/O.
//!
//! systemd does not say why it stopped a unit, so the reason is worked out from the order of its D-Bus signals:
//!
//! * A unit that leaves `active` without a job, or during a reload, has ended by itself, whatever it reported.
//! * A job was caused by another unit if that unit can stop this one, and had a job with a lower ID at the same time.
//!   systemd numbers the requested job first. A job is also caused by a unit in `BindsTo=` that has gone down.
//! * A unit with `StopWhenUnneeded=` is stopped because of the units that need it, unless one of them still runs.
//! * Any other job that leaves the unit down without a new run is the operator's stop of that very unit.
//! * `try-restart` of a unit that is down is no stop, because its job never shows in the unit's `Job` property.
//!
//! If those signals were missed, [`guess`] works from the timestamps. [`hindsight`] applies what shows only later,
//! and [`other_jobs`] finds a conflicting unit that has already finished. [`judge`] turns the result into a unit's state,
//! and [`job_trouble`] finds a job that counts as working, but does not run or does not end.

mod guess;
mod hindsight;
mod job_trouble;
mod judge;
mod other_jobs;
#[cfg(test)]
mod tests;

pub use judge::Expectations;
pub(super) use judge::Reading;

use super::facts::{Facts, Phase};
use other_jobs::OtherJobs;
use serde::{Deserialize, Serialize};
use std::collections::{BTreeMap, BTreeSet};
use zbus::Variant;
use zeta_bft_policy::types::SubjectName;

/// The most units that are followed besides the subjects' own.
const MAX_RELATED: usize = 256;
/// The longest chain of units through which a stop is traced. It also ends cycles.
const MAX_DEPTH: usize = 8;

/// What ended a unit's run, or kept it from starting.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Ending {
    /// The unit at which it began: this unit itself, or one that it depends on.
    pub origin: String,
    /// What happened to that unit.
    pub event: Event,
    /// The last attempt to start this unit before the ending, in monotonic microseconds. A later one outdates it.
    pub run: u64,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum Event {
    /// The operator stopped it.
    Stopped,
    Failed,
    /// It ended without a failure, and nothing shows that the operator asked for that.
    Ended,
    /// It was started, and conflicts with this unit.
    Started,
    /// It was a transient unit, and is gone. Either it conflicted with this unit, or the operator stopped this one.
    Vanished,
}

/// What a job that has ended did to its unit.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum JobEnd {
    /// The operator stopped it, or a unit that took it along.
    Stopped,
    /// It is down, but not for the operator.
    TakenDown,
    /// A failed dependency blocked the start.
    Blocked,
}

#[derive(Clone, Debug)]
struct Job {
    id: u32,
    /// The unit's last start attempt when the job appeared. `None` for a start that was already under way.
    run: Option<u64>,
    found_unit_down: bool,
    /// The unit began to reload during this job. No signal has a job's type.
    is_reload: bool,
    /// The highest job ID of any unit when this job ended.
    ended_at: Option<u32>,
    /// Who caused the job, as seen when the unit began to stop.
    cause: Option<(String, Event)>,
}

impl Job {
    /// Whether the job may stop its running unit.
    fn may_stop(&self) -> bool {
        !self.found_unit_down && !self.is_reload
    }
}

#[derive(Clone, Debug, Default)]
struct Unit {
    facts: Facts,
    subject: Option<SubjectName>,
    /// The phase at the last complete update. A change comes in two signals.
    phase: Phase,
    /// The phase that the last signal showed, or the first read of this connection, and when it began. A later read can
    /// be ahead of it.
    signalled: Option<(Phase, u64)>,
    /// Whether a signal has shown a change of it. Signals that were queued before its first read lack its changes.
    has_signals: bool,
    job: Option<Job>,
    /// The latest ending, which may be that of an earlier run.
    ending: Option<Ending>,
    /// The properties when the unit was last seen down after a run.
    after_run: Option<Facts>,
}

impl Unit {
    /// The properties that show how the last run ended. systemd forgets them if no other unit refers to this one.
    fn last_run(&self) -> &Facts {
        self.after_run.as_ref().filter(|_| self.facts.last_attempt_at() == 0).unwrap_or(&self.facts)
    }

    fn set_phase(&mut self) {
        self.phase = self.facts.phase();
        if self.phase == Phase::Down && self.facts.last_attempt_at() != 0 {
            self.after_run = Some(self.facts.clone());
        }
    }

    /// The ending of the unit's latest run.
    fn current_ending(&self) -> Option<&Ending> {
        self.ending.as_ref().filter(|ending| self.facts.last_attempt_at() <= ending.run)
    }
}

/// The units by primary name. It outlives a D-Bus connection.
#[derive(Clone, Debug, Default)]
pub(super) struct Graph {
    units: BTreeMap<String, Unit>,
    newest_job: u32,
    other_jobs: OtherJobs,
    unexplained_stops: BTreeSet<String>,
}

impl Graph {
    /// A copy for the next D-Bus connection, which will have missed signals.
    pub(super) fn for_new_connection(&self) -> Self {
        let mut graph = self.clone();
        graph.units.values_mut().for_each(|unit| unit.signalled = None);
        graph.other_jobs = OtherJobs::default();
        graph
    }

    /// Adds a subject's unit. `saved` is the ending that an earlier process saw.
    pub(super) fn watch(&mut self, unit: &str, subject: &SubjectName, saved: Option<&Ending>) {
        let known = self.units.entry(unit.to_owned()).or_default();
        known.subject = Some(subject.clone());
        known.ending = known.ending.take().or_else(|| saved.cloned());
    }

    /// The units that can stop or start a subject, or that a subject's repair affects, as far as their dependencies are
    /// known. Reading them may show more.
    pub(super) fn related(&self) -> BTreeSet<String> {
        let subjects: Vec<_> = self.units.iter().filter(|(_, unit)| unit.subject.is_some()).collect();
        let names = || subjects.iter().map(|(name, _)| name.as_str());
        let starters = subjects.iter().flat_map(|(name, unit)| unit.facts.possible_starters(name));
        let dependants = self.reach(names(), |facts| facts.links.dependants().collect());

        // A dependant can lead to most of the system, so those units come last.
        let all = self.around_start(names()).chain(starters).chain(self.around_start(dependants.into_iter()));
        let mut related = BTreeSet::new();
        for name in all.filter(|name| self.units.get(name).is_none_or(|unit| unit.subject.is_none())) {
            if related.len() < MAX_RELATED {
                related.insert(name);
            }
        }
        related
    }

    /// The units that a start of `units` starts or stops, and those that can stop them.
    fn around_start<'a>(&'a self, units: impl Iterator<Item = &'a str>) -> impl Iterator<Item = String> {
        let started = self.reach(units, |facts| facts.links.pulled_in().collect());
        let stopping = self.reach(started.iter().copied(), |facts| facts.links.stopped_with().collect());
        let conflicts =
            started.into_iter().filter_map(|name| self.facts(name)).flat_map(|facts| &facts.links.conflicts);
        stopping.into_iter().map(str::to_owned).chain(conflicts.cloned())
    }

    /// Whether systemd has loaded a related unit that has not been read yet.
    pub(super) fn has_unread_units(&self) -> bool {
        self.related().iter().any(|name| !self.units.contains_key(name))
    }

    /// The units in `from`, and all that `next` leads to from them.
    fn reach<'a>(
        &'a self,
        from: impl Iterator<Item = &'a str>,
        next: impl Fn(&'a Facts) -> Vec<&'a String>,
    ) -> BTreeSet<&'a str> {
        let mut reached = BTreeSet::new();
        let mut waiting: Vec<_> = from.collect();
        while let Some(name) = waiting.pop() {
            if reached.insert(name) {
                waiting.extend(self.facts(name).into_iter().flat_map(&next).map(String::as_str));
            }
        }
        reached
    }

    fn facts(&self, name: &str) -> Option<&Facts> {
        self.units.get(name).map(|unit| &unit.facts)
    }

    /// Drops the units that are neither subjects nor in `related`.
    pub(super) fn keep_only(&mut self, related: &BTreeSet<String>) {
        self.units.retain(|name, unit| unit.subject.is_some() || related.contains(name));
    }

    /// Stores the properties from a full read.
    pub(super) fn set(&mut self, name: &str, facts: Facts) {
        let unit = self.units.entry(name.to_owned()).or_default();
        unit.facts = facts;
        unit.set_phase();
        unit.signalled.get_or_insert((unit.phase, unit.facts.last_change_at()));
        let is_starting = unit.phase == Phase::Starting;
        self.track_job(name, is_starting);
    }

    /// Applies a `PropertiesChanged` D-Bus signal. `is_complete` is true for the last signal of a change. Returns
    /// whether the change can matter to other units.
    pub(super) fn apply_signal(
        &mut self,
        name: &str,
        changed: &BTreeMap<&str, Variant<'_>>,
        is_complete: bool,
    ) -> bool {
        let Some(unit) = self.units.get_mut(name) else { return false };
        let job_before = unit.facts.job();
        let changed_before = unit.facts.last_change_at();
        let had_elapsed = unit.facts.has_elapsed();
        let was_reloading = unit.facts.is_reloading();
        unit.facts.apply_signal(changed);
        unit.has_signals = true;
        if !is_complete {
            return false;
        }
        // A signal that was sent before the last full read continues from the previous signal, not from that read.
        let changed_at = unit.facts.last_change_at();
        let is_replayed = changed_at < changed_before;
        match unit.signalled.replace((unit.facts.phase(), changed_at)) {
            Some((previous, since)) if (since..=changed_before).contains(&changed_at) => unit.phase = previous,
            _ if is_replayed => unit.set_phase(),
            _ => {}
        }

        let job = unit.facts.job();
        let has_job = job_before != 0 || job != 0;
        let has_failed = unit.facts.has_failed(name);
        let phase = unit.facts.phase();
        let ended_by_itself = unit.current_ending().is_some_and(|it| it.origin == name && it.event == Event::Ended);
        let before = unit.phase;
        let has_elapsed = unit.facts.has_elapsed();
        let begins_reload = unit.facts.is_reloading() && !was_reloading;
        self.track_job(name, false);

        let mut is_reload = false;
        if let Some(known) = self.units.get_mut(name).and_then(|unit| unit.job.as_mut()) {
            known.is_reload |= begins_reload && known.id == job;
            is_reload = known.is_reload;
        }

        let own = |event| Some((name.to_owned(), event));
        let cause = match (before, phase) {
            (_, Phase::Up | Phase::Starting) => None,
            (Phase::Up | Phase::Starting, _) if has_failed => own(Event::Failed),
            (Phase::Up, _) if has_job && !is_reload => Some(self.note_cause_of_job(name)),
            (Phase::Up | Phase::Starting, _) => own(Event::Ended),
            _ if has_failed && ended_by_itself => own(Event::Failed),
            _ => None,
        };
        self.end(name, cause);
        self.units.entry(name.to_owned()).and_modify(Unit::set_phase);

        let matters = is_replayed || phase != before || job != job_before || has_elapsed != had_elapsed;
        if matters {
            self.revise_endings();
        }
        matters
    }

    /// Records the job that the unit's `Job` property shows.
    fn track_job(&mut self, name: &str, is_running_start: bool) {
        let Some(unit) = self.units.get_mut(name) else { return };
        let id = unit.facts.job();
        self.newest_job = self.newest_job.max(id);

        match &mut unit.job {
            Some(job) if job.id == id => {}
            Some(job) if id == 0 => job.ended_at = job.ended_at.or(Some(self.newest_job)),
            _ if id == 0 => {}
            job => {
                let run = (!is_running_start).then(|| unit.facts.last_attempt_at());
                let found_unit_down = unit.phase == Phase::Down;
                *job = Some(Job { id, run, found_unit_down, is_reload: false, ended_at: None, cause: None });
            }
        }
    }

    /// Applies a `JobRemoved` D-Bus signal.
    pub(super) fn job_ended(&mut self, name: &str, id: u32, result: &str) -> Option<JobEnd> {
        self.other_jobs.end(id, self.newest_job);
        let unit = self.units.get_mut(name)?;
        let job = unit.job.as_mut().filter(|job| job.id == id);
        let is_same_run = job.as_ref().is_some_and(|job| job.run == Some(unit.facts.last_attempt_at()));
        let is_reload = job.as_ref().is_some_and(|job| job.is_reload);
        let found_unit_up = job.as_ref().is_some_and(|job| !job.found_unit_down);
        if let Some(job) = job {
            job.is_reload |= result == "invalid";
            job.ended_at = job.ended_at.or(Some(self.newest_job));
        }

        match (result, unit.facts.phase()) {
            ("done", Phase::Down) if is_same_run && !is_reload => {
                let cause = self.note_cause_of_job(name);
                let end = if cause.1 == Event::Stopped { JobEnd::Stopped } else { JobEnd::TakenDown };
                self.end(name, Some(cause));
                self.revise_endings();
                if self.units[name].subject.is_some() && self.units[name].has_unexplained_stop(name) {
                    self.unexplained_stops.insert(name.to_owned());
                }
                Some(end)
            }
            // A restart that systemd refuses after the stop, as at its start limit, may leave no trace of a new attempt.
            ("failed", Phase::Down) => {
                self.end(name, Some((name.to_owned(), Event::Failed)));
                self.revise_endings();
                Some(JobEnd::TakenDown)
            }
            ("assert", Phase::Down) => {
                self.end(name, Some((name.to_owned(), Event::Ended)));
                Some(JobEnd::TakenDown)
            }
            // A reload that was still queued when the unit went down.
            ("invalid", Phase::Down | Phase::Stopping) if found_unit_up => {
                let event = if unit.facts.has_failed(name) { Event::Failed } else { Event::Ended };
                self.end(name, Some((name.to_owned(), event)));
                Some(JobEnd::TakenDown)
            }
            ("dependency", Phase::Down | Phase::Waiting) => {
                let cause = self.missing_requirement(name);
                self.end(name, Some(cause.unwrap_or((name.to_owned(), Event::Ended))));
                Some(JobEnd::Blocked)
            }
            _ => None,
        }
    }

    fn end(&mut self, name: &str, cause: Option<(String, Event)>) {
        if let Some((unit, (origin, event))) = self.units.get_mut(name).zip(cause) {
            unit.ending = Some(Ending { origin, event, run: unit.facts.last_attempt_at() });
        }
    }

    /// The cause of the unit's job. The first answer is kept, because the other units move on.
    fn note_cause_of_job(&mut self, name: &str) -> (String, Event) {
        let cause = self.cause_of_job(name, 0);
        if let Some(job) = self.units.get_mut(name).and_then(|unit| unit.job.as_mut()) {
            job.cause = Some(cause.clone());
        }
        cause
    }

    fn cause_of_job(&self, name: &str, depth: usize) -> (String, Event) {
        let by_other = || {
            let unit = self.units.get(name).filter(|_| depth < MAX_DEPTH)?;
            let job = unit.job.as_ref().filter(|job| job.may_stop())?;
            let known = job.cause.clone().or_else(|| self.lost_binding(unit));
            known.or_else(|| self.earlier_job(unit, job, depth)).or_else(|| self.lost_need(name))
        };
        by_other().unwrap_or_else(|| (name.to_owned(), Event::Stopped))
    }

    /// The ending of a unit that `unit` is bound to, and that went down during its run.
    fn lost_binding(&self, unit: &Unit) -> Option<(String, Event)> {
        let mut bound = unit.facts.links.bound_to().filter_map(|name| self.units.get(name));
        let lost = bound.find(|other| unit.facts.was_running_at(other.facts.left_active_at()))?;
        lost.ending.as_ref().map(Ending::cause)
    }

    /// For a unit with `StopWhenUnneeded=` that no running unit is known to need: the ending of one that did.
    fn lost_need(&self, name: &str) -> Option<(String, Event)> {
        let needing = || self.units.values().filter(|other| other.facts.links.pulled_in().any(|it| it == name));
        if !self.facts(name)?.stops_when_unneeded || needing().any(|other| other.phase == Phase::Up) {
            return None;
        }
        let ending = needing().find_map(Unit::current_ending);
        Some(ending.map_or((name.to_owned(), Event::Ended), Ending::cause))
    }

    /// The cause of another unit's job that has led to `job`.
    fn earlier_job(&self, unit: &Unit, job: &Job, depth: usize) -> Option<(String, Event)> {
        let came_first = |name: &&String| {
            let theirs = self.units.get(*name).and_then(|other| other.job.as_ref());
            theirs.is_some_and(|theirs| theirs.id < job.id && theirs.ended_at.is_none_or(|newest| newest >= job.id))
        };
        if let Some(rival) = unit.facts.links.conflicts.iter().find(came_first) {
            return Some((rival.clone(), Event::Started));
        }

        // A start stops nothing but rivals, and a reload nothing at all.
        let is_stop = |name: &&String| self.units[*name].job.as_ref().is_some_and(Job::may_stop);
        let source = unit.facts.links.stopped_with().filter(came_first).find(is_stop)?;
        Some(self.cause_of_job(source, depth + 1))
    }

    /// The ending of a required unit that is not running. A failure is preferred.
    fn missing_requirement(&self, name: &str) -> Option<(String, Event)> {
        let required = self.facts(name)?.links.required().filter_map(|name| self.units.get(name));
        let endings = required.filter(|unit| unit.phase != Phase::Up).filter_map(|unit| unit.ending.as_ref());
        endings.min_by_key(|ending| ending.event != Event::Failed).map(Ending::cause)
    }

    /// The ending of a unit that is down.
    pub(super) fn ending(&self, name: &str) -> Option<&Ending> {
        self.units.get(name).filter(|unit| unit.facts.phase() == Phase::Down)?.current_ending()
    }
}

impl Ending {
    fn cause(&self) -> (String, Event) {
        (self.origin.clone(), self.event)
    }
}
