//! Corrects an ending by what shows only afterwards.

use super::{Event, Graph, Unit};
use crate::systemd::facts::Phase;

impl Graph {
    /// Call it whenever a unit has gone down or a job has ended.
    pub(super) fn revise_endings(&mut self) {
        let revised = |(name, unit): (&String, &Unit)| {
            let cause = self.late_binding_loss(name, unit).or_else(|| self.later_stop_of_whole(unit))?;
            Some((name.clone(), cause))
        };
        let revisions: Vec<_> = self.units.iter().filter_map(revised).collect();
        revisions.into_iter().for_each(|(name, cause)| self.revise(&name, cause));
    }

    fn revise(&mut self, name: &str, cause: (String, Event)) {
        if let Some(job) = self.units.get_mut(name).and_then(|unit| unit.job.as_mut()) {
            job.cause = Some(cause.clone());
        }
        self.end(name, Some(cause));
    }

    /// A busy systemd can signal a unit's stop before the failure of the unit that it is bound to.
    fn late_binding_loss(&self, name: &str, unit: &Unit) -> Option<(String, Event)> {
        let lost = unit.has_unexplained_stop(name).then(|| self.lost_binding(unit))?;
        lost.filter(|(_, event)| *event != Event::Stopped)
    }

    /// The operator's stop of a unit that this failed one is part of. systemd passes no job on to a unit that is down.
    fn later_stop_of_whole(&self, unit: &Unit) -> Option<(String, Event)> {
        let ending = unit.current_ending().filter(|it| it.event == Event::Failed && unit.phase == Phase::Down)?;
        let down_at = unit.facts.left_active_at().max(unit.facts.last_attempt_at());

        let wholes = unit.facts.links.part_of.iter().filter(|whole| **whole != ending.origin);
        let mut later =
            wholes.filter_map(|whole| self.units.get(whole)).filter(|it| it.facts.left_active_at() > down_at);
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
        let Some(unit) = self.units.get_mut(name) else { return };
        unit.facts.links.conflicts.push(rival.to_owned());

        let unit = &self.units[name];
        let has_started =
            self.facts(rival).is_some_and(|it| it.job() != 0 || unit.facts.stopped_near(it.start_began_at()));
        if has_started && unit.has_unexplained_stop(name) {
            self.revise(name, (rival.to_owned(), Event::Started));
        }
    }
}

impl Unit {
    /// Whether a job has stopped the running unit, and no other unit is known to have caused that job.
    pub(super) fn has_unexplained_stop(&self, name: &str) -> bool {
        self.current_ending().is_some_and(|it| it.origin == name && it.event == Event::Stopped)
            && self.job.as_ref().is_some_and(|job| !job.found_unit_down)
    }
}
