//! Adds systemd's state and the wait for a recovery to each subject's [`Reported`] health, and dates its [`Outage`].
//!
//! An outage does not ask why the subject is not working, so it needs no list of bad states. That is what rule L5 in
//! docs/protocol.md rests on.

use super::super::{Subject, Warden};
use super::{Blindness, Health, Obstacle, Outage, Runs, Setback};
use crate::protocol::codec::StatementCodec;
use crate::protocol::evidence::{Activity, LastExit, Reason, UnitReading, is_intended};
use crate::protocol::health::Reported;
use crate::protocol::markers::AGENT_RELOAD_STATUS;
use crate::protocol::policy::SubjectKind;
use crate::protocol::types::{SubjectName, Timestamp, VendorId};
use std::time::Duration;

/// An outage that began at most this long before the voters went missing may have no other cause.
const BLINDNESS_LAG: Duration = Duration::from_secs(10);

/// What the warden keeps of a subject only to publish it.
#[derive(Clone, Debug, Default)]
pub(in super::super) struct Observed {
    pub(super) health: Health,
    /// It lasts through a hold, but is not published then.
    outage: Option<Outage>,
    /// When a persona that still runs had its first failed tick after a good one, in Unix milliseconds.
    failing_since_ms: Option<u64>,
    /// Whether it has been down since it last worked.
    was_down: bool,
    pub(super) recoveries: u32,
    pub(super) runs: Runs,
    pub(super) orders: u32,
    /// What stopped the last attempt at a repair.
    pub(super) obstacle: Option<Obstacle>,
    pub(super) setbacks: Vec<Setback>,
}

impl Observed {
    pub(in super::super) fn new(now: Timestamp, wall_ms: u64) -> Self {
        Self {
            outage: Some(Outage { since: now, since_ms: wall_ms, is_inherited: true, is_only_noticed: true }),
            ..Self::default()
        }
    }
}

impl<C: StatementCodec> Warden<C> {
    pub(super) fn observed_mut(&mut self, name: &SubjectName) -> &mut Observed {
        &mut self.plan_mut(name).observed
    }

    /// Updates every subject's health and outage. It is the last thing that a step does to them.
    pub(in super::super) fn track_health(&mut self) {
        self.blind_since = self.blindness().map(|_| self.blind_since.unwrap_or(self.now()));

        let all: Vec<_> = self.subjects().map(|subject| self.observe(subject)).collect();
        for (plan, observed) in self.kernel.plans_mut().zip(all) {
            plan.observed = observed;
        }
    }

    fn observe(&self, subject: &Subject) -> Observed {
        let mut observed = subject.plan.observed.clone();
        let mut outage = self.continued_outage(subject);
        let health = self.judge_health(subject, outage);

        let context = subject.context();
        let ended_ms = context.trouble_since.filter(|_| context.job_trouble.is_none()).map(|at| self.wall_ms_at(at));

        // Only systemd can show a fault now. Until it did, nothing was known to be wrong with the subject.
        let was_only_unseen = observed.health == Health::Unseen && !observed.was_down;
        if was_only_unseen && health == Health::Down && self.blind_since.is_some() {
            outage.since_ms = ended_ms.unwrap_or(self.kernel.wall_ms());
        }
        // Once the subject was seen down, the run that has ended may be a later one.
        if let Some(ended_ms) = ended_ms.filter(|_| outage.is_only_noticed && !observed.was_down) {
            outage = Outage { since_ms: outage.since_ms.min(ended_ms), is_only_noticed: false, ..outage };
        }
        if self.kernel.local_hold_on(&subject.name).is_some() {
            outage = Outage { since: self.now(), is_inherited: false, ..outage };
        }

        observed.failing_since_ms = match (std::mem::replace(&mut observed.health, health), health) {
            (Health::Works, Health::Runs) => Some(self.kernel.wall_ms()),
            (Health::Runs, Health::Runs) => observed.failing_since_ms,
            _ => None,
        };

        let is_shown = observed.health.is_up() && !self.is_recovering(subject);
        let is_stopped = matches!(observed.health, Health::Stopped { .. });
        observed.outage = (!is_shown && !is_stopped).then_some(outage);

        observed.runs.describe(subject.context());
        if let Some(unit) = &subject.unit {
            observed.runs.observe(self.now(), unit, subject.context());
        }

        observed.was_down |= observed.health == Health::Down;
        if observed.health == Health::Works {
            observed.recoveries += u32::from(std::mem::take(&mut observed.was_down));
            self.end_setbacks(subject, &mut observed);
        }
        observed
    }

    /// The Unix time of an earlier moment of this boot, in milliseconds.
    pub(super) fn wall_ms_at(&self, at: Timestamp) -> u64 {
        let age_ms = u64::try_from(self.now().saturating_since(at).as_millis()).unwrap_or(u64::MAX);
        self.kernel.wall_ms().saturating_sub(age_ms)
    }

    pub(super) fn published_outage(&self, subject: &Subject) -> Option<Outage> {
        subject.plan.observed.outage.filter(|_| self.kernel.local_hold_on(&subject.name).is_none())
    }

    /// The subject's outage, if it does not work now.
    fn continued_outage(&self, subject: &Subject) -> Outage {
        let observed = &subject.plan.observed;
        observed.outage.unwrap_or_else(|| {
            let first_failure_ms = observed.failing_since_ms.filter(|_| subject.unit.is_some_and(|it| it.is_running()));
            Outage {
                since: self.now(),
                since_ms: first_failure_ms.unwrap_or(self.kernel.wall_ms()),
                is_inherited: false,
                is_only_noticed: false,
            }
        })
    }

    fn judge_health(&self, subject: &Subject, outage: Outage) -> Health {
        let reading = self.kernel.reading(subject);
        if reading.is_some_and(is_intended) {
            let is_stop = reading == Some(UnitReading::Operator(Reason::Stopped));
            return Health::Stopped { is_own_stop: is_stop && subject.context().is_own_stop };
        }
        if self.shows_fault(subject) {
            return Health::Down;
        }

        let reported = self.reported_health(subject);
        let awaits_recovery = subject.plan.downtime.since.is_some();
        let is_shown = reading == Some(UnitReading::Running) && reported.is_up() && !awaits_recovery;

        if is_shown || self.is_recovering(subject) {
            match reported {
                Reported::Works | Reported::Unverified if is_shown => Health::Works,
                Reported::Works | Reported::Unverified => Health::Recovering,
                _ => Health::Runs,
            }
        } else if awaits_recovery && subject.plan.observed.health == Health::Down {
            Health::Down
        } else if self.blind_since.is_some_and(|since| since <= outage.since + BLINDNESS_LAG) {
            Health::Unseen
        } else {
            Health::Unproven
        }
    }

    /// Whether systemd or a quorum shows a fault now.
    pub(super) fn shows_fault(&self, subject: &Subject) -> bool {
        (self.kernel.has_crashed(subject) || self.is_down(subject)) && !subject.has_exited_to_reload()
    }

    pub(super) fn blindness(&self) -> Option<Blindness> {
        if !self.kernel.journal().is_booted {
            Some(Blindness::Starting)
        } else if !self.kernel.all_voters().count(self.voting_vendors()).is_quorum() {
            Some(Blindness::TooFewVoters)
        } else {
            self.subjects().all(|subject| subject.unit.is_none()).then_some(Blindness::NoUnitStates)
        }
    }

    /// Whether too few vendors can vote for the subject to be repaired.
    pub(super) fn lacks_voters(&self, subject: &Subject) -> bool {
        !self.kernel.voters_on(subject).count(self.voting_vendors()).is_quorum()
    }

    fn voting_vendors(&self) -> impl Iterator<Item = &VendorId> {
        self.kernel.agents().values().filter(|agent| self.can_vote(agent, self.now())).map(|agent| &agent.vendor)
    }
}

impl Subject {
    /// Whether this is an agent that has exited to load new settings. It is not shown to work meanwhile, so it still
    /// pages if it does not return.
    fn has_exited_to_reload(&self) -> bool {
        matches!(self.policy.kind, SubjectKind::Agent(_))
            && self.unit.is_some_and(|unit| !unit.is_running() && unit.last_exit == LastExit::Code(AGENT_RELOAD_STATUS))
    }

    pub(super) fn is_activating(&self) -> bool {
        self.unit.is_some_and(|unit| unit.activity == Activity::Activating)
    }
}
