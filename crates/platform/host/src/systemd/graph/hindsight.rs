//! Corrects a unit's ending when later signals or reads show another cause.

use super::{EndingEvent, GraphUnit, TrackedJob, UnitGraph};
use crate::systemd::facts::UnitPhase;

impl UnitGraph {
    /// Corrects each ending for which a better cause is now known. Call it when a unit goes down or a job ends.
    pub(super) fn revise_endings(&mut self) {
        let revised = |(name, unit): (&String, &GraphUnit)| {
            let cause = self.cause_seen_late(name, unit).or_else(|| self.cause_from_parent_stop(unit))?;
            Some((name.clone(), cause))
        };
        let revisions: Vec<_> = self.units.iter().filter_map(revised).collect();
        revisions.into_iter().for_each(|(name, cause)| self.revise_ending(&name, cause));
    }

    /// Replaces the cause of the unit's ending, and of its job.
    pub(super) fn revise_ending(&mut self, name: &str, cause: (String, EndingEvent)) {
        if let Some(job) = self.units.get_mut(name).and_then(|unit| unit.job.as_mut()) {
            job.cause = Some(cause.clone());
        }
        self.record_ending(name, Some(cause));
    }

    /// Finds another unit that caused a stop which was first taken for the operator's.
    ///
    /// A busy systemd can signal a unit's stop before the failure of the unit that it is bound to. Also, a conflicting
    /// unit may become known only after its start.
    fn cause_seen_late(&self, name: &str, unit: &GraphUnit) -> Option<(String, EndingEvent)> {
        if !unit.has_unexplained_stop(name) {
            return None;
        }
        let job = unit.job.as_ref()?;

        match self.cause_from_bound_unit(unit).or_else(|| self.cause_from_earlier_job(unit, job, 0)) {
            Some((_, EndingEvent::Stopped)) | None => self.cause_from_unseen_conflict(unit),
            cause => cause,
        }
    }

    /// A conflicting unit that started at about the time of the unit's stop, and whose job was not seen.
    pub(super) fn cause_from_unseen_conflict(&self, unit: &GraphUnit) -> Option<(String, EndingEvent)> {
        let has_started = |rival: &GraphUnit| {
            rival.job.is_none() && unit.properties.was_stopping_around(rival.properties.start_began_at())
        };
        let rival =
            unit.properties.links.conflicts.iter().find(|name| self.units.get(*name).is_some_and(has_started))?;
        Some((rival.clone(), EndingEvent::Started))
    }

    /// For a failed unit, finds the operator's later stop of a parent: a unit that it names in `PartOf=`. The failed
    /// unit shows no such stop, because systemd passes no job on to a unit that is down or is already stopping.
    fn cause_from_parent_stop(&self, unit: &GraphUnit) -> Option<(String, EndingEvent)> {
        let ending = unit.current_ending()?;
        if ending.event != EndingEvent::Failed || unit.phase != UnitPhase::Down {
            return None;
        }
        let started_at = unit.properties.last_start_attempt_at();

        // A parent that has also hit its start limit does not leave `active` again, so only the job IDs show the order.
        let last_job = |unit: &GraphUnit| unit.job.as_ref().map(|job| job.id);
        let is_later = |parent: &&GraphUnit| {
            let both_hit_limit = unit.properties.hit_start_limit() && parent.properties.hit_start_limit();
            if both_hit_limit && parent.job.is_some() {
                last_job(parent) > last_job(unit)
            } else {
                parent.properties.left_active_at() > started_at
            }
        };

        let parent_names = unit.properties.links.part_of.iter().filter(|parent| **parent != ending.origin);
        let parents = parent_names.filter_map(|parent| self.units.get(parent)).filter(is_later);
        let down_parents = parents.filter(|parent| parent.phase == UnitPhase::Down && parent.properties.job_id() == 0);
        let stop =
            down_parents.filter_map(GraphUnit::current_ending).find(|ending| ending.event == EndingEvent::Stopped)?;
        Some(stop.cause())
    }

    /// Removes and returns the next subject's unit whose stop counts as the operator's only because no known unit
    /// explains it.
    pub(in crate::systemd) fn take_unexplained_stop(&mut self) -> Option<String> {
        self.unexplained_stops.pop_first()
    }

    pub(in crate::systemd) fn is_known_conflict(&self, name: &str, rival: &String) -> bool {
        self.properties(name).is_some_and(|properties| properties.links.conflicts.contains(rival))
    }

    /// Adds a conflicting unit that systemd has loaded since the last full read. Its start may explain the stop.
    pub(in crate::systemd) fn add_conflict(&mut self, name: &str, rival: &str) {
        if let Some(unit) = self.units.get_mut(name) {
            unit.properties.links.conflicts.push(rival.to_owned());
        }
        self.revise_endings();
    }
}

impl GraphUnit {
    /// Whether a job has stopped the running unit, and no other unit is known to have caused that job.
    pub(super) fn has_unexplained_stop(&self, name: &str) -> bool {
        self.was_ended_by(name, EndingEvent::Stopped) && self.job.as_ref().is_some_and(TrackedJob::may_stop_unit)
    }
}
