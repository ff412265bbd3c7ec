//! Computes each subject's health from its [`ReportedHealth`] health, systemd's state and the wait for a recovery. Also
//! tracks when its [`Outage`] began.
//!
//! A subject has an outage whenever it is not shown to work, whatever the cause, so no list of bad states is needed.
//! Rule L5 in docs/protocol.md rests on that.

use super::super::{Subject, Warden};
use super::{Blindness, Outage, RepairObstacle, RunHistory, Setback, SubjectHealth};
use crate::protocol::codec::StatementCodec;
use crate::protocol::evidence::{Activity, LastExit, Reason, UnitReading, is_operator_intent};
use crate::protocol::health::ReportedHealth;
use crate::protocol::markers::AGENT_RELOAD_STATUS;
use crate::protocol::policy::SubjectKind;
use crate::protocol::types::{SubjectName, Timestamp, VendorId};
use std::time::Duration;

/// If an outage began at most this long before the warden went blind, the blindness may be its only cause.
const BLINDNESS_LAG: Duration = Duration::from_secs(10);

/// What the warden keeps of a subject only to publish it.
#[derive(Clone, Debug, Default)]
pub(in super::super) struct TrackedFacts {
    pub(super) health: SubjectHealth,
    /// The current outage. It lasts through a hold, but is not published then.
    outage: Option<Outage>,
    /// When a persona that still runs had its first failed tick after a good one, in Unix milliseconds.
    failing_since_ms: Option<u64>,
    /// Whether it has been down since it last worked.
    was_down: bool,
    pub(super) recoveries: u32,
    pub(super) runs: RunHistory,
    pub(super) orders: u32,
    /// What stopped the last attempt at a repair.
    pub(super) obstacle: Option<RepairObstacle>,
    pub(super) setbacks: Vec<Setback>,
}

impl TrackedFacts {
    pub(in super::super) fn new(now: Timestamp, wall_ms: u64) -> Self {
        Self {
            outage: Some(Outage { since: now, since_ms: wall_ms, is_inherited: true, is_only_noticed: true }),
            ..Self::default()
        }
    }
}

impl<C: StatementCodec> Warden<C> {
    pub(super) fn tracked_facts_mut(&mut self, name: &SubjectName) -> &mut TrackedFacts {
        &mut self.plan_mut(name).observed
    }

    /// Updates every subject's health and outage. Call this last in a step, after every change of state.
    pub(in super::super) fn track_health(&mut self) {
        if self.blindness().is_none() {
            self.blind_since = None;
        } else if self.blind_since.is_none() {
            self.blind_since = Some(self.now());
        }

        let all: Vec<_> = self.subjects().map(|subject| self.updated_facts(subject)).collect();
        for (plan, observed) in self.kernel.plans_mut().zip(all) {
            plan.observed = observed;
        }
    }

    /// The subject's tracked facts, with its health, outage and run history brought up to date.
    fn updated_facts(&self, subject: &Subject) -> TrackedFacts {
        let mut observed = subject.plan.observed.clone();
        let mut outage = self.current_or_new_outage(subject);
        let health = self.judge_health(subject, outage);

        let context = subject.unit_context();
        let ended_ms = match context.trouble_since {
            Some(at) if context.job_trouble.is_none() => Some(self.wall_ms_at(at)),
            _ => None,
        };

        // While the warden is blind, only systemd can show a fault. Nothing was known to be wrong with the subject
        // before that, so the outage is shown as starting with the fault.
        let was_only_unseen = observed.health == SubjectHealth::Unseen && !observed.was_down;
        if was_only_unseen && health == SubjectHealth::Down && self.blind_since.is_some() {
            outage.since_ms = ended_ms.unwrap_or(self.kernel.wall_ms());
        }
        // Date an inherited outage from the end of the unit's last run. Once the subject has been seen down, that run
        // may be a later one than the run whose end began the outage.
        if outage.is_only_noticed
            && !observed.was_down
            && let Some(ended_ms) = ended_ms
        {
            outage = Outage { since_ms: outage.since_ms.min(ended_ms), is_only_noticed: false, ..outage };
        }
        if self.kernel.local_hold_on(&subject.name).is_some() {
            outage = Outage { since: self.now(), is_inherited: false, ..outage };
        }

        let previous_health = std::mem::replace(&mut observed.health, health);
        observed.failing_since_ms = match (previous_health, health) {
            (SubjectHealth::Works, SubjectHealth::Runs) => Some(self.kernel.wall_ms()),
            (SubjectHealth::Runs, SubjectHealth::Runs) => observed.failing_since_ms,
            _ => None,
        };

        let is_shown = observed.health.is_up() && !self.is_recovering(subject);
        let is_stopped = matches!(observed.health, SubjectHealth::Stopped { .. });
        observed.outage = if is_shown || is_stopped { None } else { Some(outage) };

        observed.runs.update_from_context(subject.unit_context());
        if let Some(unit) = &subject.unit {
            observed.runs.observe(self.now(), unit, subject.unit_context());
        }

        observed.was_down |= observed.health == SubjectHealth::Down;
        if observed.health == SubjectHealth::Works {
            observed.recoveries += u32::from(std::mem::take(&mut observed.was_down));
            self.expire_setbacks(subject, &mut observed);
        }
        observed
    }

    /// The Unix time of an earlier moment of this boot, in milliseconds.
    pub(super) fn wall_ms_at(&self, at: Timestamp) -> u64 {
        let age_ms = u64::try_from(self.now().saturating_since(at).as_millis()).unwrap_or(u64::MAX);
        self.kernel.wall_ms().saturating_sub(age_ms)
    }

    pub(super) fn published_outage(&self, subject: &Subject) -> Option<Outage> {
        let is_held = self.kernel.local_hold_on(&subject.name).is_some();
        if is_held { None } else { subject.plan.observed.outage }
    }

    /// The subject's ongoing outage, or the one that would begin now if the subject turns out not to work.
    fn current_or_new_outage(&self, subject: &Subject) -> Outage {
        let observed = &subject.plan.observed;
        if let Some(outage) = observed.outage {
            return outage;
        }

        let is_running = subject.unit.is_some_and(|unit| unit.is_running());
        let since_ms = match observed.failing_since_ms {
            Some(first_failure_ms) if is_running => first_failure_ms,
            _ => self.kernel.wall_ms(),
        };
        Outage { since: self.now(), since_ms, is_inherited: false, is_only_noticed: false }
    }

    fn judge_health(&self, subject: &Subject, outage: Outage) -> SubjectHealth {
        let reading = self.kernel.unit_reading(subject);
        if reading.is_some_and(is_operator_intent) {
            let is_stop = reading == Some(UnitReading::Operator(Reason::Stopped));
            return SubjectHealth::Stopped { is_own_stop: is_stop && subject.unit_context().is_own_stop };
        }
        if self.shows_fault(subject) {
            return SubjectHealth::Down;
        }

        let reported = self.reported_health(subject);
        let awaits_recovery = subject.plan.downtime.since.is_some();
        let is_shown = reading == Some(UnitReading::Running) && reported.is_up() && !awaits_recovery;

        if is_shown || self.is_recovering(subject) {
            match reported {
                ReportedHealth::Works | ReportedHealth::Unverified if is_shown => SubjectHealth::Works,
                ReportedHealth::Works | ReportedHealth::Unverified => SubjectHealth::Recovering,
                _ => SubjectHealth::Runs,
            }
        } else if awaits_recovery && subject.plan.observed.health == SubjectHealth::Down {
            SubjectHealth::Down
        } else if self.blind_since.is_some_and(|since| since <= outage.since + BLINDNESS_LAG) {
            SubjectHealth::Unseen
        } else {
            SubjectHealth::Unproven
        }
    }

    /// Whether systemd or a quorum shows a fault now.
    pub(super) fn shows_fault(&self, subject: &Subject) -> bool {
        (self.kernel.has_crashed(subject) || self.is_down(subject)) && !subject.has_exited_to_reload()
    }

    /// Why the warden cannot judge any subject now, if it cannot.
    pub(super) fn blindness(&self) -> Option<Blindness> {
        if !self.kernel.journal().is_booted {
            Some(Blindness::Starting)
        } else if !self.kernel.all_voters().count(self.voting_vendors()).is_quorum() {
            Some(Blindness::TooFewVoters)
        } else if self.subjects().all(|subject| subject.unit.is_none()) {
            Some(Blindness::NoUnitStates)
        } else {
            None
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
    /// Whether this is an agent that has exited to load new settings. It is not shown to work meanwhile, so a page
    /// still follows if it does not return.
    fn has_exited_to_reload(&self) -> bool {
        matches!(self.policy.kind, SubjectKind::Agent(_))
            && self.unit.is_some_and(|unit| !unit.is_running() && unit.last_exit == LastExit::Code(AGENT_RELOAD_STATUS))
    }

    pub(super) fn is_activating(&self) -> bool {
        self.unit.is_some_and(|unit| unit.activity == Activity::Activating)
    }
}
