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
    highest_id_at_end: Option<u32>,
}

impl OtherJobs {
    /// Records that the job has ended. The highest job ID so far stands for the time, because job IDs only grow.
    pub(super) fn mark_ended(&mut self, job_id: u32, highest_job_id: u32) {
        if let Some(job) = self.0.get_mut(&job_id) {
            job.highest_id_at_end = Some(highest_job_id);
        }
    }
}

impl UnitGraph {
    /// Remembers the job from a `JobNew` D-Bus signal if it is for a service that is not followed. For a followed unit,
    /// another signal has already shown the job.
    pub(in crate::systemd) fn apply_job_new(&mut self, name: &str, id: u32) {
        if self.units.get(name).is_some_and(|unit| unit.has_signals) || !name.ends_with(".service") {
            return;
        }

        let jobs = &mut self.other_jobs.0;
        jobs.insert(id, OtherJob { unit: name.to_owned(), highest_id_at_end: None });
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
        let overlapping = earlier.filter(|job| job.highest_id_at_end.is_none_or(|newest| newest >= stop.id));
        overlapping.take(MAX_SUSPECTS).map(|job| job.unit.clone()).collect()
    }

    /// Checks whether the service `suspect` may have stopped the unit `name`: it conflicts with that unit, or was
    /// transient and is gone. If so, makes it the cause of the unit's unexplained stop, and returns true.
    pub(in crate::systemd) fn try_blame_stop_on(
        &mut self,
        name: &str,
        suspect: &str,
        properties: &UnitProperties,
    ) -> bool {
        let event = if properties.is_not_found() {
            EndingEvent::Vanished
        } else if properties.links.conflicts.iter().any(|rival| rival == name) {
            EndingEvent::Started
        } else {
            return false;
        };

        if self.units.get(name).is_some_and(|unit| unit.has_unexplained_stop(name)) {
            self.revise_ending(name, (suspect.to_owned(), event));
        }
        true
    }

    /// Whether the unit's stop, or the stop that spread to it, is blamed on a transient unit that has vanished. The
    /// operator may then have made the stop, so no repair may start the unit.
    pub(super) fn may_be_operator_stop(&self, name: &str) -> bool {
        let Some(unit_ending) = self.ending_if_down(name) else { return false };
        unit_ending.event == EndingEvent::Vanished
            || self.ending_if_down(&unit_ending.origin).is_some_and(|ending| ending.event == EndingEvent::Vanished)
    }
}
