//! The watched units and the units that they depend on, and how each one's last run ended. No I/O.
//!
//! systemd does not say why it stopped a unit, so the reason is worked out from the order of its D-Bus signals:
//!
//! * A unit that leaves `active` without a job, or during a reload, has ended by itself, whatever it reported.
//! * A job was caused by another unit if that unit can stop this one, and had a job with a lower ID at the same time.
//!   systemd numbers the requested job first. A job is also caused by a unit in `BindsTo=` that has gone down.
//! * A unit with `StopWhenUnneeded=` is stopped because of the units that need it, unless one of them still runs.
//! * Any other job that leaves the unit down without a new run is the operator's stop of that very unit.
//! * `try-restart` of a unit that is down does not count as a stop: its job never shows in the unit's `Job` property.
//!
//! If those signals were missed, [`guess`] works from the timestamps. [`hindsight`] applies what shows only later,
//! and [`other_jobs`] finds a conflicting unit that has already finished. [`judge`] turns the result into a unit's
//! state, and [`job_trouble`] finds a job that counts as working, but does not run or does not end.

mod guess;
mod hindsight;
mod job_trouble;
mod judge;
mod other_jobs;
#[cfg(test)]
mod tests;

pub(super) use judge::JudgedUnit;
pub use judge::UnitExpectations;

use super::facts::{UnitPhase, UnitProperties};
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
pub struct RunEnding {
    /// The unit that caused the ending: this unit itself, or one that it depends on.
    pub origin: String,
    /// What happened to that unit.
    pub event: EndingEvent,
    /// The last attempt to start this unit before the ending, in monotonic microseconds. A later one outdates it.
    pub run: u64,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum EndingEvent {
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
    /// The operator stopped the unit, or stopped another unit whose stop spread to it.
    Stopped,
    /// The unit is down, but not because the operator stopped it.
    TakenDown,
    /// A failed dependency blocked the start.
    Blocked,
}

#[derive(Clone, Debug)]
struct TrackedJob {
    id: u32,
    /// The unit's last start attempt when the job appeared. `None` for a start that was already under way.
    run: Option<u64>,
    found_unit_down: bool,
    /// The unit began to reload during this job. No signal has a job's type.
    is_reload: bool,
    /// The highest job ID of any unit when this job ended.
    ended_at: Option<u32>,
    /// The unit and the event that caused the job, as seen when this unit began to stop.
    cause: Option<(String, EndingEvent)>,
}

impl TrackedJob {
    /// Whether the job may stop its running unit.
    fn may_stop(&self) -> bool {
        !self.found_unit_down && !self.is_reload
    }
}

#[derive(Clone, Debug, Default)]
struct GraphUnit {
    facts: UnitProperties,
    subject: Option<SubjectName>,
    /// The phase at the last complete update. A change comes in two signals.
    phase: UnitPhase,
    /// The phase in the last signal, and when that phase began. Before any signal, it is the phase in this connection's
    /// first read. A later read can show a newer phase.
    signalled: Option<(UnitPhase, u64)>,
    /// Whether a `PropertiesChanged` signal has arrived for this unit. Signals that were queued before the unit's first
    /// read do not include its changes.
    has_signals: bool,
    job: Option<TrackedJob>,
    /// The latest ending, which may be that of an earlier run.
    ending: Option<RunEnding>,
    /// The properties when the unit was last seen down after a run.
    after_run: Option<UnitProperties>,
}

impl GraphUnit {
    /// The properties that show how the last run ended. systemd forgets them if no other unit refers to this one.
    fn last_run(&self) -> &UnitProperties {
        match &self.after_run {
            Some(after_run) if self.facts.last_attempt_at() == 0 => after_run,
            _ => &self.facts,
        }
    }

    /// Takes the phase from the properties. If the unit is down after a run, also keeps a copy of them.
    fn update_phase(&mut self) {
        self.phase = self.facts.phase();
        if self.phase == UnitPhase::Down && self.facts.last_attempt_at() != 0 {
            self.after_run = Some(self.facts.clone());
        }
    }

    /// The ending of the unit's latest run.
    fn current_ending(&self) -> Option<&RunEnding> {
        self.ending.as_ref().filter(|ending| self.facts.last_attempt_at() <= ending.run)
    }

    /// Whether the unit's latest run was ended by `event` in the unit named `origin`.
    fn was_ended_by(&self, origin: &str, event: EndingEvent) -> bool {
        self.current_ending().is_some_and(|ending| ending.origin == origin && ending.event == event)
    }
}

/// The units by primary name. It outlives a D-Bus connection.
#[derive(Clone, Debug, Default)]
pub(super) struct UnitGraph {
    units: BTreeMap<String, GraphUnit>,
    newest_job: u32,
    other_jobs: OtherJobs,
    unexplained_stops: BTreeSet<String>,
}

impl UnitGraph {
    /// A copy for the next D-Bus connection, which will have missed signals.
    pub(super) fn for_new_connection(&self) -> Self {
        let mut graph = self.clone();
        graph.units.values_mut().for_each(|unit| unit.signalled = None);
        graph.other_jobs = OtherJobs::default();
        graph
    }

    /// Adds a subject's unit. `saved` is the ending that an earlier process saw.
    pub(super) fn add_subject(&mut self, unit: &str, subject: &SubjectName, saved: Option<&RunEnding>) {
        let known = self.units.entry(unit.to_owned()).or_default();
        known.subject = Some(subject.clone());
        if known.ending.is_none() {
            known.ending = saved.cloned();
        }
    }

    /// The units that can stop or start a subject, or that a subject's repair affects, as far as their dependencies are
    /// known. Reading them may show more.
    pub(super) fn related_units(&self) -> BTreeSet<String> {
        let subjects: Vec<_> = self.units.iter().filter(|(_, unit)| unit.subject.is_some()).collect();
        let names = || subjects.iter().map(|(name, _)| name.as_str());
        let starters = subjects.iter().flat_map(|(name, unit)| unit.facts.possible_starters(name));
        let dependants = self.reachable_units(names(), |facts| facts.links.dependants().collect());

        // A dependant can lead to most of the system, so those units come last.
        let all =
            self.units_around_start(names()).chain(starters).chain(self.units_around_start(dependants.into_iter()));
        let mut related = BTreeSet::new();
        for name in all.filter(|name| self.units.get(name).is_none_or(|unit| unit.subject.is_none())) {
            if related.len() < MAX_RELATED {
                related.insert(name);
            }
        }
        related
    }

    /// The units that a start of `units` starts or stops, and those that can stop them.
    fn units_around_start<'a>(&'a self, units: impl Iterator<Item = &'a str>) -> impl Iterator<Item = String> {
        let started = self.reachable_units(units, |facts| facts.links.pulled_in().collect());
        let stopping = self.reachable_units(started.iter().copied(), |facts| facts.links.stopped_with().collect());
        let conflicts =
            started.into_iter().filter_map(|name| self.properties(name)).flat_map(|facts| &facts.links.conflicts);
        stopping.into_iter().map(str::to_owned).chain(conflicts.cloned())
    }

    /// Whether systemd has loaded a related unit that has not been read yet.
    pub(super) fn has_unread_units(&self) -> bool {
        self.related_units().iter().any(|name| !self.units.contains_key(name))
    }

    /// The units in `from`, and all that `next` leads to from them.
    fn reachable_units<'a>(
        &'a self,
        from: impl Iterator<Item = &'a str>,
        next: impl Fn(&'a UnitProperties) -> Vec<&'a String>,
    ) -> BTreeSet<&'a str> {
        let mut reached = BTreeSet::new();
        let mut waiting: Vec<_> = from.collect();
        while let Some(name) = waiting.pop() {
            if reached.insert(name) {
                waiting.extend(self.properties(name).into_iter().flat_map(&next).map(String::as_str));
            }
        }
        reached
    }

    fn properties(&self, name: &str) -> Option<&UnitProperties> {
        self.units.get(name).map(|unit| &unit.facts)
    }

    /// Drops the units that are neither subjects nor in `related`.
    pub(super) fn keep_only(&mut self, related: &BTreeSet<String>) {
        self.units.retain(|name, unit| unit.subject.is_some() || related.contains(name));
    }

    /// Stores the properties from a full read.
    pub(super) fn set_properties(&mut self, name: &str, facts: UnitProperties) {
        let unit = self.units.entry(name.to_owned()).or_default();
        unit.facts = facts;
        unit.update_phase();
        unit.signalled.get_or_insert((unit.phase, unit.facts.last_change_at()));
        let is_starting = unit.phase == UnitPhase::Starting;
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
        let job_before = unit.facts.job_id();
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
            _ if is_replayed => unit.update_phase(),
            _ => {}
        }

        let job = unit.facts.job_id();
        let has_job = job_before != 0 || job != 0;
        let has_failed = unit.facts.has_failed(name);
        let phase = unit.facts.phase();
        let ended_by_itself = unit.was_ended_by(name, EndingEvent::Ended);
        let phase_before = unit.phase;
        let has_elapsed = unit.facts.has_elapsed();
        let begins_reload = unit.facts.is_reloading() && !was_reloading;
        self.track_job(name, false);

        let mut is_reload = false;
        if let Some(known) = self.units.get_mut(name).and_then(|unit| unit.job.as_mut()) {
            known.is_reload |= begins_reload && known.id == job;
            is_reload = known.is_reload;
        }

        let own = |event| Some((name.to_owned(), event));
        let cause = match (phase_before, phase) {
            (_, UnitPhase::Up | UnitPhase::Starting) => None,
            (UnitPhase::Up | UnitPhase::Starting, _) if has_failed => own(EndingEvent::Failed),
            (UnitPhase::Up, _) if has_job && !is_reload => Some(self.record_cause_of_job(name)),
            (UnitPhase::Up | UnitPhase::Starting, _) => own(EndingEvent::Ended),
            _ if has_failed && ended_by_itself => own(EndingEvent::Failed),
            _ => None,
        };
        self.record_ending(name, cause);
        self.units.entry(name.to_owned()).and_modify(GraphUnit::update_phase);

        let matters = is_replayed || phase != phase_before || job != job_before || has_elapsed != had_elapsed;
        if matters {
            self.revise_endings();
        }
        matters
    }

    /// Records the job that the unit's `Job` property shows.
    fn track_job(&mut self, name: &str, is_running_start: bool) {
        let Some(unit) = self.units.get_mut(name) else { return };
        let id = unit.facts.job_id();
        self.newest_job = self.newest_job.max(id);

        match &mut unit.job {
            Some(job) if job.id == id => {}
            Some(job) if id == 0 => job.ended_at = job.ended_at.or(Some(self.newest_job)),
            _ if id == 0 => {}
            job => {
                let run = (!is_running_start).then(|| unit.facts.last_attempt_at());
                let found_unit_down = unit.phase == UnitPhase::Down;
                *job = Some(TrackedJob { id, run, found_unit_down, is_reload: false, ended_at: None, cause: None });
            }
        }
    }

    /// Applies a `JobRemoved` D-Bus signal. Returns what the job did, if it stopped the unit or kept it from starting.
    pub(super) fn apply_job_removed(&mut self, name: &str, id: u32, result: &str) -> Option<JobEnd> {
        self.other_jobs.mark_ended(id, self.newest_job);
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
            ("done", UnitPhase::Down) if is_same_run && !is_reload => {
                let cause = self.record_cause_of_job(name);
                let end = match cause {
                    (_, EndingEvent::Stopped) => JobEnd::Stopped,
                    _ => JobEnd::TakenDown,
                };
                self.record_ending(name, Some(cause));
                self.revise_endings();
                if self.units[name].subject.is_some() && self.units[name].has_unexplained_stop(name) {
                    self.unexplained_stops.insert(name.to_owned());
                }
                Some(end)
            }
            // If systemd refuses a restart after the stop, as at its start limit, no property may show a new attempt.
            ("failed", UnitPhase::Down) => {
                self.record_ending(name, Some((name.to_owned(), EndingEvent::Failed)));
                self.revise_endings();
                Some(JobEnd::TakenDown)
            }
            ("assert", UnitPhase::Down) => {
                self.record_ending(name, Some((name.to_owned(), EndingEvent::Ended)));
                Some(JobEnd::TakenDown)
            }
            // A reload that was still queued when the unit went down.
            ("invalid", UnitPhase::Down | UnitPhase::Stopping) if found_unit_up => {
                let event = if unit.facts.has_failed(name) { EndingEvent::Failed } else { EndingEvent::Ended };
                self.record_ending(name, Some((name.to_owned(), event)));
                Some(JobEnd::TakenDown)
            }
            ("dependency", UnitPhase::Down | UnitPhase::Waiting) => {
                let cause = self.cause_from_required_unit(name);
                self.record_ending(name, Some(cause.unwrap_or((name.to_owned(), EndingEvent::Ended))));
                Some(JobEnd::Blocked)
            }
            _ => None,
        }
    }

    /// Stores `cause` as the ending of the unit's latest run. Does nothing if `cause` is `None`.
    fn record_ending(&mut self, name: &str, cause: Option<(String, EndingEvent)>) {
        if let Some(unit) = self.units.get_mut(name)
            && let Some((origin, event)) = cause
        {
            unit.ending = Some(RunEnding { origin, event, run: unit.facts.last_attempt_at() });
        }
    }

    /// Finds the cause of the unit's job, and stores it in the job. The first answer is kept, because the other units'
    /// states change afterwards.
    fn record_cause_of_job(&mut self, name: &str) -> (String, EndingEvent) {
        let cause = self.cause_of_job(name, 0);
        if let Some(job) = self.units.get_mut(name).and_then(|unit| unit.job.as_mut()) {
            job.cause = Some(cause.clone());
        }
        cause
    }

    /// The unit and the event that caused this unit's job. If nothing else explains it, the operator stopped this unit.
    fn cause_of_job(&self, name: &str, depth: usize) -> (String, EndingEvent) {
        self.known_cause_of_job(name, depth).unwrap_or_else(|| (name.to_owned(), EndingEvent::Stopped))
    }

    /// The stored cause of the unit's stop job, or else the first cause that the other units show.
    fn known_cause_of_job(&self, name: &str, depth: usize) -> Option<(String, EndingEvent)> {
        if depth >= MAX_DEPTH {
            return None;
        }
        let unit = self.units.get(name)?;
        let job = unit.job.as_ref().filter(|job| job.may_stop())?;

        if let Some(cause) = &job.cause {
            return Some(cause.clone());
        }
        if let Some(cause) = self.cause_from_bound_unit(unit) {
            return Some(cause);
        }
        self.cause_from_earlier_job(unit, job, depth).or_else(|| self.cause_from_being_unneeded(name))
    }

    /// The ending of a unit that `unit` is bound to, and that went down during its run.
    fn cause_from_bound_unit(&self, unit: &GraphUnit) -> Option<(String, EndingEvent)> {
        let mut bound = unit.facts.links.bound_to().filter_map(|name| self.units.get(name));
        let lost = bound.find(|other| unit.facts.was_running_at(other.facts.left_active_at()))?;
        lost.ending.as_ref().map(RunEnding::cause)
    }

    /// Explains the stop of a unit with `StopWhenUnneeded=` by the ending of a unit that needed it. Returns `None` if
    /// the unit lacks that setting, or if a running unit still needs it.
    fn cause_from_being_unneeded(&self, name: &str) -> Option<(String, EndingEvent)> {
        let needing = || self.units.values().filter(|other| other.facts.links.pulled_in().any(|needed| needed == name));
        if !self.properties(name)?.stops_when_unneeded || needing().any(|other| other.phase == UnitPhase::Up) {
            return None;
        }

        match needing().find_map(GraphUnit::current_ending) {
            Some(ending) => Some(ending.cause()),
            None => Some((name.to_owned(), EndingEvent::Ended)),
        }
    }

    /// The cause of another unit's job that has led to `job`.
    fn cause_from_earlier_job(
        &self,
        unit: &GraphUnit,
        job: &TrackedJob,
        depth: usize,
    ) -> Option<(String, EndingEvent)> {
        let came_first = |name: &&String| {
            let Some(other_job) = self.units.get(*name).and_then(|other| other.job.as_ref()) else { return false };
            let has_overlapped = other_job.ended_at.is_none_or(|newest| newest >= job.id);
            other_job.id < job.id && has_overlapped
        };
        if let Some(rival) = unit.facts.links.conflicts.iter().find(came_first) {
            return Some((rival.clone(), EndingEvent::Started));
        }

        // A start job stops only conflicting units, and a reload job stops no unit.
        let is_stop = |name: &&String| self.units[*name].job.as_ref().is_some_and(TrackedJob::may_stop);
        let source = unit.facts.links.stopped_with().filter(came_first).find(is_stop)?;
        Some(self.cause_of_job(source, depth + 1))
    }

    /// The ending of a required unit that is not running. A failure is preferred.
    fn cause_from_required_unit(&self, name: &str) -> Option<(String, EndingEvent)> {
        let required = self.properties(name)?.links.required().filter_map(|name| self.units.get(name));
        let endings = required.filter(|unit| unit.phase != UnitPhase::Up).filter_map(|unit| unit.ending.as_ref());
        endings.min_by_key(|ending| ending.event != EndingEvent::Failed).map(RunEnding::cause)
    }

    /// The ending of a unit that is down.
    pub(super) fn ending(&self, name: &str) -> Option<&RunEnding> {
        let unit = self.units.get(name)?;
        if unit.facts.phase() == UnitPhase::Down { unit.current_ending() } else { None }
    }
}

impl RunEnding {
    fn cause(&self) -> (String, EndingEvent) {
        (self.origin.clone(), self.event)
    }
}
