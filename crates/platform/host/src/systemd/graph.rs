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
    prior_start_attempt: Option<u64>,
    found_unit_down: bool,
    /// The unit began to reload during this job. No signal has a job's type.
    is_reload: bool,
    /// The highest job ID of any unit when this job ended.
    highest_id_at_end: Option<u32>,
    /// The unit and the event that caused the job, as seen when this unit began to stop.
    cause: Option<(String, EndingEvent)>,
}

impl TrackedJob {
    /// Whether the job may be a stop of a running unit: it found the unit running, and is no reload.
    fn may_stop_unit(&self) -> bool {
        !self.found_unit_down && !self.is_reload
    }
}

#[derive(Clone, Debug, Default)]
struct GraphUnit {
    properties: UnitProperties,
    subject: Option<SubjectName>,
    /// The phase at the last complete update. A change comes in two signals.
    phase: UnitPhase,
    /// The phase in the last signal, and when that phase began. Before any signal, it is the phase in this connection's
    /// first read. A later read can show a newer phase.
    last_signalled_phase: Option<(UnitPhase, u64)>,
    /// Whether a `PropertiesChanged` signal has arrived for this unit. Signals that were queued before the unit's first
    /// read do not include its changes.
    has_signals: bool,
    job: Option<TrackedJob>,
    /// The latest ending, which may be that of an earlier run.
    ending: Option<RunEnding>,
    /// When the last signal about a reload came, in monotonic microseconds. No property shows a past reload.
    reloaded_at_us: Option<u64>,
    /// The properties when the unit was last seen down after a run.
    properties_after_run: Option<UnitProperties>,
}

impl GraphUnit {
    /// The properties that show how the last run ended. systemd forgets them if no other unit refers to this one.
    fn last_run_properties(&self) -> &UnitProperties {
        match &self.properties_after_run {
            Some(after_run) if self.properties.last_start_attempt_at() == 0 => after_run,
            _ => &self.properties,
        }
    }

    /// Takes the phase from the properties. If the unit is down after a run, also keeps a copy of them.
    fn update_phase(&mut self) {
        self.phase = self.properties.phase();
        if self.phase == UnitPhase::Down && self.properties.last_start_attempt_at() != 0 {
            self.properties_after_run = Some(self.properties.clone());
        }
    }

    /// How the unit's latest run ended. `None` if no ending is known, or systemd has tried to start the unit since.
    fn current_ending(&self) -> Option<&RunEnding> {
        self.ending.as_ref().filter(|ending| self.properties.last_start_attempt_at() <= ending.run)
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
    highest_job_id: u32,
    other_jobs: OtherJobs,
    unexplained_stops: BTreeSet<String>,
}

impl UnitGraph {
    /// A copy for the next D-Bus connection, which will have missed signals.
    pub(super) fn for_new_connection(&self) -> Self {
        let mut graph = self.clone();
        graph.units.values_mut().for_each(|unit| unit.last_signalled_phase = None);
        graph.other_jobs = OtherJobs::default();
        graph
    }

    /// Adds a subject's unit. `saved_ending` is the ending that an earlier process saw.
    pub(super) fn add_subject(&mut self, unit: &str, subject: &SubjectName, saved_ending: Option<&RunEnding>) {
        let entry = self.units.entry(unit.to_owned()).or_default();
        entry.subject = Some(subject.clone());
        if entry.ending.is_none() {
            entry.ending = saved_ending.cloned();
        }
    }

    /// The units that can stop or start a subject, or that a subject's repair affects, as far as their dependencies are
    /// known. Reading them may show more.
    pub(super) fn related_units(&self) -> BTreeSet<String> {
        let subjects: Vec<_> = self.units.iter().filter(|(_, unit)| unit.subject.is_some()).collect();
        let names = || subjects.iter().map(|(name, _)| name.as_str());
        let starters = subjects.iter().flat_map(|(name, unit)| unit.properties.possible_starters(name));
        let dependants = self.reachable_units(names(), |properties| properties.links.dependants().collect());

        // A dependant can lead to most of the system, so those units come last.
        let all = self
            .units_affected_by_start(names())
            .chain(starters)
            .chain(self.units_affected_by_start(dependants.into_iter()));
        let mut related = BTreeSet::new();
        for name in all.filter(|name| self.units.get(name).is_none_or(|unit| unit.subject.is_none())) {
            if related.len() < MAX_RELATED {
                related.insert(name);
            }
        }
        related
    }

    /// The units that a start of `units` starts or stops, and those that can stop them.
    fn units_affected_by_start<'a>(&'a self, units: impl Iterator<Item = &'a str>) -> impl Iterator<Item = String> {
        let started = self.reachable_units(units, |properties| properties.links.started_with().collect());
        let stopping =
            self.reachable_units(started.iter().copied(), |properties| properties.links.stopped_with().collect());
        let conflicts = started
            .into_iter()
            .filter_map(|name| self.properties(name))
            .flat_map(|properties| &properties.links.conflicts);
        stopping.into_iter().map(str::to_owned).chain(conflicts.cloned())
    }

    /// Whether systemd has loaded a related unit that has not been read yet.
    pub(super) fn has_unread_units(&self) -> bool {
        self.related_units().iter().any(|name| !self.units.contains_key(name))
    }

    /// The units in `roots`, and all units that can be reached from them by following `linked_units` repeatedly.
    fn reachable_units<'a>(
        &'a self,
        roots: impl Iterator<Item = &'a str>,
        linked_units: impl Fn(&'a UnitProperties) -> Vec<&'a String>,
    ) -> BTreeSet<&'a str> {
        let mut reached = BTreeSet::new();
        let mut waiting: Vec<_> = roots.collect();
        while let Some(name) = waiting.pop() {
            if reached.insert(name) {
                waiting.extend(self.properties(name).into_iter().flat_map(&linked_units).map(String::as_str));
            }
        }
        reached
    }

    fn properties(&self, name: &str) -> Option<&UnitProperties> {
        self.units.get(name).map(|unit| &unit.properties)
    }

    /// Drops the units that are neither subjects nor in `related`.
    pub(super) fn retain_related(&mut self, related: &BTreeSet<String>) {
        self.units.retain(|name, unit| unit.subject.is_some() || related.contains(name));
    }

    /// Stores the properties from a full read, and updates the unit's phase and its tracked job from them.
    pub(super) fn set_properties(&mut self, name: &str, properties: UnitProperties) {
        let unit = self.units.entry(name.to_owned()).or_default();
        unit.properties = properties;
        unit.update_phase();
        unit.last_signalled_phase.get_or_insert((unit.phase, unit.properties.state_changed_at_us()));
        let is_starting = unit.phase == UnitPhase::Starting;
        self.track_job(name, is_starting);
    }

    /// Applies a `PropertiesChanged` D-Bus signal, and records an ending if the unit has stopped running. `is_complete`
    /// is true for the last signal of a change. Returns whether the change can matter to other units.
    pub(super) fn apply_signal(
        &mut self,
        name: &str,
        changed: &BTreeMap<&str, Variant<'_>>,
        is_complete: bool,
    ) -> bool {
        let Some(unit) = self.units.get_mut(name) else { return false };
        let job_before = unit.properties.job_id();
        let changed_before = unit.properties.state_changed_at_us();
        let had_elapsed = unit.properties.is_elapsed_timer();
        let was_reloading = unit.properties.is_reloading();
        unit.properties.apply_signal(changed);
        unit.has_signals = true;
        if !is_complete {
            return false;
        }

        // A signal that was sent before the last full read continues from the previous signal, not from that read.
        let changed_at = unit.properties.state_changed_at_us();
        let is_replayed = changed_at < changed_before;
        if was_reloading || unit.properties.is_reloading() {
            unit.reloaded_at_us = Some(changed_at);
        }
        let previous_signal = unit.last_signalled_phase.replace((unit.properties.phase(), changed_at));
        if let Some((previous_phase, since)) = previous_signal
            && (since..=changed_before).contains(&changed_at)
        {
            unit.phase = previous_phase;
        } else if is_replayed {
            unit.update_phase();
        }

        let job_id = unit.properties.job_id();
        let has_job = job_before != 0 || job_id != 0;
        let has_failed = unit.properties.has_failed(name);
        let phase = unit.properties.phase();
        let ended_by_itself = unit.was_ended_by(name, EndingEvent::Ended);
        let phase_before = unit.phase;
        let has_elapsed = unit.properties.is_elapsed_timer();
        let begins_reload = unit.properties.is_reloading() && !was_reloading;
        let is_start_under_way = false;
        self.track_job(name, is_start_under_way);

        let mut is_reload = false;
        if let Some(tracked) = self.units.get_mut(name).and_then(|unit| unit.job.as_mut()) {
            tracked.is_reload |= begins_reload && tracked.id == job_id;
            is_reload = tracked.is_reload;
        }

        let caused_by_itself = |event| Some((name.to_owned(), event));
        let cause = match (phase_before, phase) {
            (_, UnitPhase::Up | UnitPhase::Starting) => None,
            (UnitPhase::Up | UnitPhase::Starting, _) if has_failed => caused_by_itself(EndingEvent::Failed),
            (UnitPhase::Up, _) if has_job && !is_reload => Some(self.record_cause_of_job(name)),
            (UnitPhase::Up | UnitPhase::Starting, _) => caused_by_itself(EndingEvent::Ended),
            // The failure of a run that seemed to end cleanly can show later.
            (_, _) if has_failed && ended_by_itself => caused_by_itself(EndingEvent::Failed),
            (_, _) => None,
        };
        self.record_ending(name, cause);
        self.units.entry(name.to_owned()).and_modify(GraphUnit::update_phase);

        let affects_others = is_replayed || phase != phase_before || job_id != job_before || has_elapsed != had_elapsed;
        if affects_others {
            self.revise_endings();
        }
        affects_others
    }

    /// Follows the unit's `Job` property: starts to track a new job, or marks the tracked one as ended if the unit has
    /// none now. `is_start_under_way` says that the unit was already starting when it was read.
    fn track_job(&mut self, name: &str, is_start_under_way: bool) {
        let Some(unit) = self.units.get_mut(name) else { return };
        let id = unit.properties.job_id();
        self.highest_job_id = self.highest_job_id.max(id);

        if unit.job.as_ref().is_some_and(|job| job.id == id) {
            return;
        }
        if id == 0 {
            if let Some(job) = &mut unit.job {
                job.highest_id_at_end = job.highest_id_at_end.or(Some(self.highest_job_id));
            }
            return;
        }

        unit.job = Some(TrackedJob {
            id,
            prior_start_attempt: if is_start_under_way { None } else { Some(unit.properties.last_start_attempt_at()) },
            found_unit_down: unit.phase == UnitPhase::Down,
            is_reload: false,
            highest_id_at_end: None,
            cause: None,
        });
    }

    /// Applies a `JobRemoved` D-Bus signal. Returns what the job did, if it stopped the unit or kept it from starting.
    pub(super) fn apply_job_removed(&mut self, name: &str, job_id: u32, result: &str) -> Option<JobEnd> {
        self.other_jobs.mark_ended(job_id, self.highest_job_id);
        let unit = self.units.get_mut(name)?;
        let job = unit.job.as_mut().filter(|job| job.id == job_id);
        let is_same_run =
            job.as_ref().is_some_and(|job| job.prior_start_attempt == Some(unit.properties.last_start_attempt_at()));
        let is_reload = job.as_ref().is_some_and(|job| job.is_reload);
        let found_unit_up = job.as_ref().is_some_and(|job| !job.found_unit_down);
        if let Some(job) = job {
            job.is_reload |= result == "invalid";
            job.highest_id_at_end = job.highest_id_at_end.or(Some(self.highest_job_id));
        }

        match (result, unit.properties.phase()) {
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
                let event = if unit.properties.has_failed(name) { EndingEvent::Failed } else { EndingEvent::Ended };
                self.record_ending(name, Some((name.to_owned(), event)));
                Some(JobEnd::TakenDown)
            }
            ("dependency", UnitPhase::Down | UnitPhase::AwaitingRestart) => {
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
            unit.ending = Some(RunEnding { origin, event, run: unit.properties.last_start_attempt_at() });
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
        let job = unit.job.as_ref().filter(|job| job.may_stop_unit())?;

        if let Some(cause) = &job.cause {
            return Some(cause.clone());
        }
        if let Some(cause) = self.cause_from_bound_unit(unit) {
            return Some(cause);
        }
        self.cause_from_earlier_job(unit, job, depth).or_else(|| self.cause_from_being_unneeded(name))
    }

    /// Explains the stop of `unit` by the ending of a unit that it is bound to, and that went down while `unit` was
    /// running.
    fn cause_from_bound_unit(&self, unit: &GraphUnit) -> Option<(String, EndingEvent)> {
        let mut bound = unit.properties.links.bound_to().filter_map(|name| self.units.get(name));
        let lost = bound.find(|other| unit.properties.was_running_at(other.properties.left_active_at()))?;
        lost.ending.as_ref().map(RunEnding::cause)
    }

    /// Explains the stop of a unit with `StopWhenUnneeded=` by the ending of a unit that needed it. Returns `None` if
    /// the unit lacks that setting, or if a running unit still needs it.
    fn cause_from_being_unneeded(&self, name: &str) -> Option<(String, EndingEvent)> {
        let needing =
            || self.units.values().filter(|other| other.properties.links.started_with().any(|needed| needed == name));
        if !self.properties(name)?.stops_when_unneeded || needing().any(|other| other.phase == UnitPhase::Up) {
            return None;
        }

        match needing().find_map(GraphUnit::current_ending) {
            Some(ending) => Some(ending.cause()),
            None => Some((name.to_owned(), EndingEvent::Ended)),
        }
    }

    /// Explains `job` by another unit's job that was created before it and had not yet ended: the start of a
    /// conflicting unit, or a stop that spreads to `unit`.
    fn cause_from_earlier_job(
        &self,
        unit: &GraphUnit,
        job: &TrackedJob,
        depth: usize,
    ) -> Option<(String, EndingEvent)> {
        let came_first = |name: &&String| {
            let Some(other_job) = self.units.get(*name).and_then(|other| other.job.as_ref()) else { return false };
            let has_overlapped = other_job.highest_id_at_end.is_none_or(|newest| newest >= job.id);
            other_job.id < job.id && has_overlapped
        };
        if let Some(rival) = unit.properties.links.conflicts.iter().find(came_first) {
            return Some((rival.clone(), EndingEvent::Started));
        }

        // A start job stops only conflicting units, and a reload job stops no unit.
        let is_stop = |name: &&String| self.units[*name].job.as_ref().is_some_and(TrackedJob::may_stop_unit);
        let source = unit.properties.links.stopped_with().filter(came_first).find(is_stop)?;
        Some(self.cause_of_job(source, depth + 1))
    }

    /// Explains a blocked start by the ending of a required unit that is not running. A failure is preferred.
    fn cause_from_required_unit(&self, name: &str) -> Option<(String, EndingEvent)> {
        let required = self.properties(name)?.links.required().filter_map(|name| self.units.get(name));
        let endings = required.filter(|unit| unit.phase != UnitPhase::Up).filter_map(|unit| unit.ending.as_ref());
        endings.min_by_key(|ending| ending.event != EndingEvent::Failed).map(RunEnding::cause)
    }

    /// The ending of a unit that is down.
    pub(super) fn ending_if_down(&self, name: &str) -> Option<&RunEnding> {
        let unit = self.units.get(name)?;
        if unit.properties.phase() == UnitPhase::Down { unit.current_ending() } else { None }
    }
}

impl RunEnding {
    /// The unit that caused the ending, and what happened to that unit.
    fn cause(&self) -> (String, EndingEvent) {
        (self.origin.clone(), self.event)
    }
}
