//! The recent jobs of services that are not followed.
//!
//! systemd lists a conflict only while it has the other unit loaded. If that unit runs briefly, its job is the only
//! sign that it stopped a subject.

use super::{Event, Graph};
use crate::systemd::facts::Facts;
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
    pub(super) fn end(&mut self, id: u32, newest_job: u32) {
        if let Some(job) = self.0.get_mut(&id) {
            job.ended_at = Some(newest_job);
        }
    }
}

impl Graph {
    /// Applies a `JobNew` D-Bus signal. For a unit that is followed, another signal has already shown the job.
    pub(in crate::systemd) fn job_began(&mut self, name: &str, id: u32) {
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
    pub(in crate::systemd) fn suspects(&self, name: &str) -> Vec<String> {
        let unit = self.units.get(name).filter(|unit| unit.has_unexplained_stop(name));
        let Some(stop) = unit.and_then(|unit| unit.job.as_ref()) else { return Vec::new() };

        let earlier = self.other_jobs.0.range(..stop.id).rev().map(|(_, job)| job);
        let overlapping = earlier.filter(|job| job.ended_at.is_none_or(|newest| newest >= stop.id));
        overlapping.take(MAX_SUSPECTS).map(|job| job.unit.clone()).collect()
    }

    /// Applies the properties of a suspect. Returns whether it explains the unit's stop, or puts it in doubt.
    pub(in crate::systemd) fn judge_suspect(&mut self, name: &str, suspect: &str, facts: &Facts) -> bool {
        let event = if facts.is_gone() {
            Event::Vanished
        } else if facts.links.conflicts.iter().any(|rival| rival == name) {
            Event::Started
        } else {
            return false;
        };

        if self.units.get(name).is_some_and(|unit| unit.has_unexplained_stop(name)) {
            self.revise(name, (suspect.to_owned(), event));
        }
        true
    }

    /// Whether the operator may have stopped the unit, or one that took it along. No repair may start it then.
    pub(super) fn is_stop_in_doubt(&self, name: &str) -> bool {
        let own = self.ending(name);
        let of_origin = own.and_then(|ending| self.ending(&ending.origin));
        own.into_iter().chain(of_origin).any(|ending| ending.event == Event::Vanished)
    }
}
