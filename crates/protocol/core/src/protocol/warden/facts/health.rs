//! Computes each subject's health from its [`ReportedHealth`], systemd's state and the wait for a recovery. Also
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
    /// Whether it has been down since its last recovery.
    was_down: bool,
    pub(super) recovery_count: u32,
    pub(super) runs: RunHistory,
    pub(super) operator_order_count: u32,
    /// What stopped the last attempt at a repair.
    pub(super) obstacle: Option<RepairObstacle>,
    pub(super) setbacks: Vec<Setback>,
}

impl TrackedFacts {
    /// Starts with an outage that is dated `now`, because no subject has been shown to work when the warden starts.
    pub(in super::super) fn new(now: Timestamp, wall_ms: u64) -> Self {
        Self {
            outage: Some(Outage { since: now, since_ms: wall_ms, is_inherited: true, is_only_noticed: true }),
            ..Self::default()
        }
    }
}

impl<C: StatementCodec> Warden<C> {
    pub(super) fn tracked_facts_mut(&mut self, name: &SubjectName) -> &mut TrackedFacts {
        &mut self.proposer_state_mut(name).tracked
    }

    /// Updates every subject's health and outage. Call this last in a step, after every change of state.
    pub(in super::super) fn track_health(&mut self) {
        if self.blindness().is_none() {
            self.blind_since = None;
        } else if self.blind_since.is_none() {
            self.blind_since = Some(self.now());
        }

        let all: Vec<_> = self.subjects().map(|subject| self.updated_tracked_facts(subject)).collect();
        for (proposer, tracked) in self.kernel.proposer_states_mut().zip(all) {
            proposer.tracked = tracked;
        }
    }

    /// The subject's tracked facts, with its health, outage and run history brought up to date.
    fn updated_tracked_facts(&self, subject: &Subject) -> TrackedFacts {
        let mut tracked = subject.proposer.tracked.clone();
        let mut outage = self.current_or_new_outage(subject);
        let health = self.judge_health(subject, outage);

        let context = subject.unit_context();
        let ended_ms = match context.trouble_since {
            Some(at) if context.job_trouble.is_none() => Some(self.wall_ms_at(at)),
            _ => None,
        };

        // While the warden is blind, only systemd can show a fault. Nothing was known to be wrong with the subject
        // before that, so the outage is shown as starting with the fault.
        let was_only_unseen = tracked.health == SubjectHealth::Unseen && !tracked.was_down;
        if was_only_unseen && health == SubjectHealth::Down && self.blind_since.is_some() {
            outage.since_ms = ended_ms.unwrap_or(self.kernel.wall_ms());
        }
        // Date an inherited outage from the end of the unit's last run. Once the subject has been seen down, that run
        // may be a later one than the run whose end began the outage.
        if outage.is_only_noticed
            && !tracked.was_down
            && let Some(ended_ms) = ended_ms
        {
            outage = Outage { since_ms: outage.since_ms.min(ended_ms), is_only_noticed: false, ..outage };
        }
        if self.kernel.is_held_locally(subject) {
            outage = Outage { since: self.now(), is_inherited: false, ..outage };
        }

        let previous_health = std::mem::replace(&mut tracked.health, health);
        tracked.failing_since_ms = match (previous_health, health) {
            (SubjectHealth::Works, SubjectHealth::Runs) => Some(self.kernel.wall_ms()),
            (SubjectHealth::Runs, SubjectHealth::Runs) => tracked.failing_since_ms,
            _ => None,
        };

        let is_shown_to_work = tracked.health.is_up() && !self.is_recovering(subject);
        let is_stopped = matches!(tracked.health, SubjectHealth::Stopped { .. });
        tracked.outage = if is_shown_to_work || is_stopped { None } else { Some(outage) };

        tracked.runs.update_from_context(subject.unit_context());
        if let Some(unit) = &subject.unit {
            tracked.runs.observe(self.now(), unit, subject.unit_context());
        }

        tracked.was_down |= tracked.health == SubjectHealth::Down;
        if is_shown_to_work {
            tracked.recovery_count += u32::from(std::mem::take(&mut tracked.was_down));
        }
        if tracked.health == SubjectHealth::Works {
            self.expire_setbacks(subject, &mut tracked);
        }
        tracked
    }

    /// The Unix time of an earlier moment of this boot, in milliseconds.
    pub(super) fn wall_ms_at(&self, at: Timestamp) -> u64 {
        let age_ms = u64::try_from(self.now().saturating_since(at).as_millis()).unwrap_or(u64::MAX);
        self.kernel.wall_ms().saturating_sub(age_ms)
    }

    /// The subject's current outage, which is hidden while the operator of this node holds the subject.
    pub(super) fn published_outage(&self, subject: &Subject) -> Option<Outage> {
        let is_held = self.kernel.is_held_locally(subject);
        if is_held { None } else { subject.proposer.tracked.outage }
    }

    /// The subject's ongoing outage, or the one that would begin now if the subject turns out not to work.
    fn current_or_new_outage(&self, subject: &Subject) -> Outage {
        let tracked = &subject.proposer.tracked;
        if let Some(outage) = tracked.outage {
            return outage;
        }

        let is_running = subject.unit.is_some_and(|unit| unit.is_running());
        let since_ms = match tracked.failing_since_ms {
            Some(first_failure_ms) if is_running => first_failure_ms,
            _ => self.kernel.wall_ms(),
        };
        Outage { since: self.now(), since_ms, is_inherited: false, is_only_noticed: false }
    }

    /// Decides the subject's health: stopped by the operator, down, shown to work, or none of these. In the last case
    /// it is `Unseen` if the warden has been blind since about the start of `outage`, and otherwise `Unproven`.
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
        let awaits_recovery = subject.proposer.downtime.down_since.is_some();
        let is_shown_to_work = reading == Some(UnitReading::Running) && reported.is_up() && !awaits_recovery;

        if is_shown_to_work || self.is_recovering(subject) {
            match reported {
                ReportedHealth::Works | ReportedHealth::Unverified if is_shown_to_work => SubjectHealth::Works,
                ReportedHealth::Works | ReportedHealth::Unverified => SubjectHealth::Recovering,
                _ => SubjectHealth::Runs,
            }
        } else if awaits_recovery && subject.proposer.tracked.health == SubjectHealth::Down {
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
        !self.kernel.eligible_voters(subject).count(self.voting_vendors()).is_quorum()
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
