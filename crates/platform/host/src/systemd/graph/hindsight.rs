//! Corrects an ending by what shows only afterwards.

use super::{Event, Graph, Job, Unit};
use crate::systemd::facts::Phase;

impl Graph {
    /// Call it whenever a unit has gone down or a job has ended.
    pub(super) fn revise_endings(&mut self) {
        let revised = |(name, unit): (&String, &Unit)| {
            let cause = self.late_explanation(name, unit).or_else(|| self.later_stop_of_whole(unit))?;
            Some((name.clone(), cause))
        };
        let revisions: Vec<_> = self.units.iter().filter_map(revised).collect();
        revisions.into_iter().for_each(|(name, cause)| self.revise(&name, cause));
    }

    pub(super) fn revise(&mut self, name: &str, cause: (String, Event)) {
        if let Some(job) = self.units.get_mut(name).and_then(|unit| unit.job.as_mut()) {
            job.cause = Some(cause.clone());
        }
        self.end(name, Some(cause));
    }

    /// A busy systemd can signal a unit's stop before the failure of the unit that it is bound to. And a rival may have
    /// become known only after its start.
    fn late_explanation(&self, name: &str, unit: &Unit) -> Option<(String, Event)> {
        let job = unit.job.as_ref().filter(|_| unit.has_unexplained_stop(name))?;
        let cause = self.lost_binding(unit).or_else(|| self.earlier_job(unit, job, 0));
        cause.filter(|(_, event)| *event != Event::Stopped).or_else(|| self.unseen_start_of_rival(unit))
    }

    /// A conflicting unit that started at about the time of the unit's stop, and whose job was not seen.
    pub(super) fn unseen_start_of_rival(&self, unit: &Unit) -> Option<(String, Event)> {
        let has_started = |rival: &Unit| rival.job.is_none() && unit.facts.stopped_near(rival.facts.start_began_at());
        let rival = unit.facts.links.conflicts.iter().find(|name| self.units.get(*name).is_some_and(has_started))?;
        Some((rival.clone(), Event::Started))
    }

    /// The operator's stop of a unit that this failed one is part of. systemd passes no job on to a unit that is down, or
    /// that it is already stopping.
    fn later_stop_of_whole(&self, unit: &Unit) -> Option<(String, Event)> {
        let ending = unit.current_ending().filter(|it| it.event == Event::Failed && unit.phase == Phase::Down)?;
        let started_at = unit.facts.last_attempt_at();

        // A whole that its start limit has failed too does not leave `active` again, so only the jobs have an order.
        let last_job = |it: &Unit| it.job.as_ref().map(|job| job.id);
        let is_later = |whole: &&Unit| {
            let are_refused = unit.facts.hit_start_limit() && whole.facts.hit_start_limit();
            if are_refused && whole.job.is_some() {
                last_job(whole) > last_job(unit)
            } else {
                whole.facts.left_active_at() > started_at
            }
        };

        let wholes = unit.facts.links.part_of.iter().filter(|whole| **whole != ending.origin);
        let mut later = wholes.filter_map(|whole| self.units.get(whole)).filter(is_later);
        later.find_map(|whole| {
            let is_down = whole.phase == Phase::Down && whole.facts.job() == 0;
            whole.current_ending().filter(|it| is_down && it.event == Event::Stopped).map(super::Ending::cause)
        })
    }

    /// The next subject whose stop counts as the operator's only because no known unit explains it.
    pub(in crate::systemd) fn take_unexplained_stop(&mut self) -> Option<String> {
        self.unexplained_stops.pop_first()
    }

    pub(in crate::systemd) fn knows_rival(&self, name: &str, rival: &String) -> bool {
        self.facts(name).is_some_and(|facts| facts.links.conflicts.contains(rival))
    }

    /// Adds a conflicting unit that systemd has loaded since the last full read. Its start may explain the stop.
    pub(in crate::systemd) fn add_rival(&mut self, name: &str, rival: &str) {
        if let Some(unit) = self.units.get_mut(name) {
            unit.facts.links.conflicts.push(rival.to_owned());
        }
        self.revise_endings();
    }
}

impl Unit {
    /// Whether a job has stopped the running unit, and no other unit is known to have caused that job.
    pub(super) fn has_unexplained_stop(&self, name: &str) -> bool {
        self.current_ending().is_some_and(|it| it.origin == name && it.event == Event::Stopped)
            && self.job.as_ref().is_some_and(Job::may_stop)
    }
}
