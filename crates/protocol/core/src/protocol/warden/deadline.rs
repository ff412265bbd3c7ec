//! The one clock of rule L5 in docs/protocol.md: every subject is working, is left to the operator, or is paged.
//!
//! * A subject's clock runs unless a quorum reports it UP, or there is evidence that the operator wants it as it is. It
//!   does not ask why the subject is not working, so it needs no list of bad states, and a change of state does not
//!   reset it. After a fault, one UP is not enough: the subject must have [recovered](super::downtime).
//! * A subject is *overdue* when its clock reaches [`page_after`]. A longer `grace` that the operator wrote extends that
//!   while the subject starts.
//! * A subject that cannot be seen at all is covered by the page about the missing voters. When they return after that
//!   page, they get [`CATCH_UP`] to report on it.

use super::quorum::count_distinct;
use super::{PageCause, Subject, Warden};
use crate::protocol::codec::StatementCodec;
use crate::protocol::evidence::{Activity, UnitReading, is_intended};
use crate::protocol::policy::{SubjectKind, page_after};
use crate::protocol::types::{SubjectName, Timestamp};
use std::collections::BTreeMap;
use std::time::Duration;

/// How long agents get to report on a subject, after the warden has started or the missing voters have returned.
const CATCH_UP: Duration = Duration::from_secs(60);
/// A subject whose clock started at most this long before its voters went missing may be unseen for that reason alone.
const SAME_TIME: Duration = Duration::from_secs(10);

#[derive(Clone, Debug, Default)]
pub(super) struct Deadlines {
    /// The clocks that are running.
    clocks: BTreeMap<SubjectName, Clock>,
    /// Since when too few vendors can vote, or systemd reports on no unit.
    blind_since: Option<Timestamp>,
}

impl Deadlines {
    pub(super) fn start_over(&mut self, name: &SubjectName) {
        self.clocks.remove(name);
    }
}

#[derive(Clone, Copy, Debug)]
struct Clock {
    since: Timestamp,
    /// The subject is not overdue before this time, because the agents may not have reported yet.
    not_before: Timestamp,
    /// When the unit's state was last known. It is unknown for a moment whenever systemd reloads.
    known_at: Timestamp,
}

impl<C: StatementCodec> Warden<C> {
    /// Whether the subject is held on this node, or its unit shows the operator's intent.
    pub(super) fn is_excused(&self, subject: &Subject) -> bool {
        self.reading(subject).is_some_and(is_intended) || self.local_hold_on(&subject.name).is_some()
    }

    pub(super) fn is_shown_to_work(&self, subject: &Subject) -> bool {
        self.downtimes[&subject.name].since.is_none()
            && self.reading(subject) == Some(UnitReading::Running)
            && self.is_seen_up(subject)
    }

    fn is_blind(&self) -> bool {
        let voters = self.agents.values().filter(|it| self.is_live(it, self.now) && it.policy_matches != Some(false));
        count_distinct(voters.map(|agent| &agent.vendor)) < self.roster.q()
            || self.subjects.values().all(|subject| subject.unit.is_none())
    }

    /// Starts and stops the clocks.
    pub(super) fn track_deadlines(&mut self) {
        if self.damage.is_some() || !self.booted {
            return;
        }
        let now = self.now;
        let catch_up = CATCH_UP.min(page_after(&self.policy.timing));
        self.deadlines.blind_since = self.is_blind().then(|| self.deadlines.blind_since.unwrap_or(now));

        let mut stopped = Vec::new();
        for subject in self.subjects.values() {
            let name = &subject.name;
            if self.is_shown_to_work(subject) || self.is_excused(subject) {
                stopped.extend(self.deadlines.clocks.remove(name).map(|clock| (name.clone(), clock)));
                continue;
            }

            let new = Clock { since: now, not_before: self.started_at + catch_up, known_at: now };
            let mut clock = self.deadlines.clocks.get(name).copied().unwrap_or(new);
            if subject.unit.is_some() {
                clock.known_at = now;
            }
            // A timer's job shows as starting only once it has run for too long.
            let job = subject.unit.filter(|_| self.is_activating(subject) && self.context(name).is_job);
            clock.since = job.and_then(|unit| unit.began_at).map_or(clock.since, |began| began.min(clock.since));
            if let Some(since) = self.unseen_since(subject, clock) {
                let was_paged = now >= since + page_after(&self.policy.timing);
                clock.not_before = now + if was_paged { catch_up } else { SAME_TIME.min(catch_up) };
            }
            self.deadlines.clocks.insert(name.clone(), clock);
        }

        for (name, clock) in stopped {
            // The next outage is a new one, and pages at its own deadline.
            let paged_at = self.pages.get(&(PageCause::StillDown, Some(name.clone())));
            if paged_at.is_some_and(|at| *at >= clock.since) && !self.is_excused(&self.subjects[&name]) {
                self.lift_page_limit(PageCause::StillDown, Some(&name));
            }
        }
    }

    /// Since when voters are missing, if that explains why the subject is not shown to work.
    fn unseen_since(&self, subject: &Subject, clock: Clock) -> Option<Timestamp> {
        let absent_since = match &subject.policy.kind {
            SubjectKind::Agent(persona) => self.agents.get(persona).map(|agent| agent.counted_at),
            _ => None,
        };
        let absent_since = absent_since.filter(|since| self.now.saturating_since(*since) > self.verdict_ttl());
        self.deadlines
            .blind_since
            .into_iter()
            .chain(absent_since)
            .min()
            .filter(|since| *since <= clock.since + SAME_TIME)
    }

    /// Since when the subject has not been shown to work. `None` if it works, or is left to the operator.
    pub(super) fn unproven_since(&self, name: &SubjectName) -> Option<Timestamp> {
        self.deadlines.clocks.get(name).map(|clock| clock.since)
    }

    /// Whether the subject's page no longer waits for anything.
    pub(super) fn is_overdue(&self, name: &SubjectName) -> bool {
        let Some(clock) = self.deadlines.clocks.get(name) else { return false };
        let subject = &self.subjects[name];
        if subject.unit.is_none() && self.now < clock.known_at + SAME_TIME {
            return false;
        }

        let patience = page_after(&self.policy.timing);
        let extended =
            subject.policy.written.grace.filter(|grace| *grace > patience && self.is_starting(subject, *grace));

        let is_due = self.now >= (clock.since + extended.unwrap_or(patience)).max(clock.not_before);
        (is_due || self.is_old_fault(name)) && !self.is_recovering(subject)
    }

    pub(super) fn is_activating(&self, subject: &Subject) -> bool {
        subject.unit.is_some_and(|unit| unit.activity == Activity::Activating)
    }

    fn is_starting(&self, subject: &Subject, grace: Duration) -> bool {
        let active_since = subject.unit.and_then(|unit| unit.active_since);
        self.is_activating(subject) || active_since.is_some_and(|since| self.now < since + grace)
    }
}

/// A duration for a page. It is under a minute only if `page_interval` is.
pub(super) fn minutes(time: Duration) -> String {
    match time.as_secs() {
        seconds @ ..60 => format!("{seconds} s"),
        seconds => format!("{} min", seconds / 60),
    }
}
