//! The recent jobs of services that are not followed.
//!
//! systemd lists a conflict only while it has the other unit loaded. If that unit runs briefly, its job is the only
//! sign that it stopped a subject.

use super::{EndingEvent, UnitGraph};
use crate::systemd::facts::UnitProperties;
use std::collections::BTreeMap;

/// How many jobs are kept.
const MAX_JOBS: usize = 256;
/// How many of them are checked for one stop, because each check is a D-Bus call.
const MAX_SUSPECTS: usize = 4;

/// The jobs by ID.
#[derive(Clone, Debug, Default)]
pub(super) struct OtherJobs(BTreeMap<u32, OtherJob>);

#[derive(Clone, Debug)]
struct OtherJob {
    unit: String,
    /// The highest job ID of any followed unit when this job ended.
    ended_at: Option<u32>,
}

impl OtherJobs {
    pub(super) fn mark_ended(&mut self, id: u32, newest_job: u32) {
        if let Some(job) = self.0.get_mut(&id) {
            job.ended_at = Some(newest_job);
        }
    }
}

impl UnitGraph {
    /// Applies a `JobNew` D-Bus signal. For a unit that is followed, another signal has already shown the job.
    pub(in crate::systemd) fn apply_job_new(&mut self, name: &str, id: u32) {
        if self.units.get(name).is_some_and(|unit| unit.has_signals) || !name.ends_with(".service") {
            return;
        }

        let jobs = &mut self.other_jobs.0;
        jobs.insert(id, OtherJob { unit: name.to_owned(), ended_at: None });
        if jobs.len() > MAX_JOBS {
            jobs.pop_first();
        }
    }

    /// The services whose job may have caused the unit's unexplained stop: it came first, and had not ended yet.
    pub(in crate::systemd) fn stop_suspects(&self, name: &str) -> Vec<String> {
        let Some(unit) = self.units.get(name) else { return Vec::new() };
        let Some(stop) = &unit.job else { return Vec::new() };
        if !unit.has_unexplained_stop(name) {
            return Vec::new();
        }

        let earlier = self.other_jobs.0.range(..stop.id).rev().map(|(_, job)| job);
        let overlapping = earlier.filter(|job| job.ended_at.is_none_or(|newest| newest >= stop.id));
        overlapping.take(MAX_SUSPECTS).map(|job| job.unit.clone()).collect()
    }

    /// Applies the properties of a suspect. Returns whether it explains the unit's stop, or puts it in doubt.
    pub(in crate::systemd) fn judge_suspect(&mut self, name: &str, suspect: &str, facts: &UnitProperties) -> bool {
        let event = if facts.is_gone() {
            EndingEvent::Vanished
        } else if facts.links.conflicts.iter().any(|rival| rival == name) {
            EndingEvent::Started
        } else {
            return false;
        };

        if self.units.get(name).is_some_and(|unit| unit.has_unexplained_stop(name)) {
            self.revise_ending(name, (suspect.to_owned(), event));
        }
        true
    }

    /// Whether the operator may have stopped the unit, or another unit whose stop spread to it. If so, no repair may
    /// start the unit.
    pub(super) fn is_stop_in_doubt(&self, name: &str) -> bool {
        let Some(own) = self.ending(name) else { return false };
        own.event == EndingEvent::Vanished
            || self.ending(&own.origin).is_some_and(|ending| ending.event == EndingEvent::Vanished)
    }
}
