//! Says what will happen to a subject. The first answer that applies is the one that a person needs most.

use super::super::{EpisodeState, Subject, VOTABLE_CLASSES, Warden};
use super::{NextAction, RepairObstacle, RetryOutlook, SubjectHealth};
use crate::protocol::codec::StatementCodec;
use crate::protocol::episode::NoRepairCause;
use crate::protocol::evidence::{Activity, Attestation, FaultClass, Reason, UnitReading};
use crate::protocol::meaning::VerdictMeaning;
use crate::protocol::policy::{Mode, SubjectKind};
use std::time::Duration;

/// After this many quorums in a row have led to no repair, their cause is reported as an obstacle.
const MAX_FRUITLESS_QUORUMS: u32 = 3;

impl<C: StatementCodec> Warden<C> {
    /// What will happen to the subject next, or why no repair will.
    pub(super) fn next_action(&self, subject: &Subject) -> NextAction {
        if let Some(obstacle) = self.hanging_step_obstacle(subject) {
            return NextAction::NoRepair(obstacle);
        }
        if self.awaits_fleet_slot(subject) {
            return NextAction::Slot { blocker: self.fleet_slot_blocker() };
        }
        if !self.kernel.is_held(subject) && self.is_left_to_runbooks(subject) {
            return NextAction::Runbook;
        }

        if let SubjectHealth::Stopped { .. } = subject.proposer.tracked.health {
            if subject.state.is_committed() {
                return NextAction::Step;
            }
            return match subject.stopping_step() {
                Some(step) if self.kernel.unit_reading(subject) == Some(UnitReading::Operator(Reason::Stopped)) => {
                    NextAction::NoRepair(RepairObstacle::StoppedByStep(step))
                }
                _ => NextAction::Nothing,
            };
        }
        if let EpisodeState::AwaitingApproval { .. } = subject.state {
            return NextAction::Approval(subject.episode.rung);
        }

        let is_down = subject.proposer.tracked.health == SubjectHealth::Down;
        let find_obstacle = || self.unit_obstacle(subject).or_else(|| self.fault_obstacle(subject));
        if self.kernel.is_held_locally(subject) && !subject.state.is_committed() {
            return match find_obstacle() {
                Some(obstacle) => NextAction::NoRepair(obstacle),
                None if is_down => NextAction::NoRepair(RepairObstacle::Hold),
                None => NextAction::Nothing,
            };
        }

        // A preventive runbook may be on offer while the ladder repairs another fault. The repair is then reported.
        let ladder = self.next_ladder_action(subject);
        if ladder == NextAction::Step && find_obstacle().is_none() {
            return ladder;
        }
        if let Some(offer) = self.runbook_approval_request(subject) {
            return offer;
        }
        find_obstacle().map_or(ladder, NextAction::NoRepair)
    }

    /// The obstacle to report if a repair's systemd job has outlasted the time for a step.
    fn hanging_step_obstacle(&self, subject: &Subject) -> Option<RepairObstacle> {
        let (step, class, due) = match &subject.state {
            EpisodeState::Acting(acting) => (subject.action_kind(acting.attempt.rung), acting.class, acting.slot_until),
            EpisodeState::Reconciling { action, class, until, .. } => (*action, *class, *until),
            _ => return None,
        };

        let is_stopping = subject.unit?.activity == Activity::Deactivating;
        let is_hanging = self.now() >= due && subject.may_have_systemd_job();
        is_hanging.then_some(RepairObstacle::StepHangs { step, class, is_stopping })
    }

    /// The obstacle that the unit's systemd state shows, or the restraint that holds back its repair.
    fn unit_obstacle(&self, subject: &Subject) -> Option<RepairObstacle> {
        if subject.state.is_committed() {
            return None;
        }

        let context = subject.unit_context();
        let is_starved = || self.is_host_in_doubt(subject) && subject.policy.kind == SubjectKind::Unit;

        match self.kernel.unit_reading(subject)? {
            UnitReading::Operator(Reason::NotFound) => Some(RepairObstacle::UnitNotFound),
            UnitReading::Operator(Reason::Exited | Reason::Dependency) => Some(RepairObstacle::LeftDown {
                cause: context.cause.clone(),
                is_job: context.is_job,
                is_forgotten: context.is_forgotten,
            }),
            UnitReading::Unknown(_) if context.is_job && subject.is_activating() => Some(RepairObstacle::JobRuns),
            UnitReading::Running if is_starved() => Some(RepairObstacle::Starved),
            _ => {
                let exit =
                    if self.kernel.has_crashed(subject) { subject.unit.map(|unit| unit.last_exit) } else { None };
                self.active_restraint(subject).map(|restraint| RepairObstacle::Restrained { restraint, exit })
            }
        }
    }

    /// The obstacle to report if a quorum sees a fault that no step can fix.
    fn fault_obstacle(&self, subject: &Subject) -> Option<RepairObstacle> {
        let is_environment = |verdict: &Attestation| verdict.class == Some(FaultClass::Environment);
        if self.kernel.quorum_reports(subject, is_environment) {
            let is_agreed = |why: &Reason| {
                self.kernel.quorum_reports(subject, |verdict| is_environment(verdict) && verdict.reason == *why)
            };
            let stays_down = self.kernel.has_crashed(subject) && subject.auto_restart_at().is_none();
            return Some(RepairObstacle::Environment {
                reason: Reason::ALL.iter().copied().find(is_agreed),
                stays_down,
            });
        }

        let is_unrepaired = match subject.state {
            EpisodeState::Healthy | EpisodeState::Held(_) => true,
            // The step that is being judged belongs to an earlier incident.
            EpisodeState::Settling { .. } => !subject.proposer.incidents.repairs.has_run_step,
            _ => false,
        };
        // Find the reason, if any, for which a quorum asks for a person. An unexplained fault of k3s counts only if it
        // will get no restart.
        let gets_no_restart =
            self.policy.mode == Mode::Observe || (is_unrepaired && self.is_ladder_step_withheld(subject));
        let page_reason = |verdict: &Attestation| match (&subject.policy.kind, subject.policy.verdict_meaning(verdict))
        {
            (SubjectKind::K3s, VerdictMeaning::Unexplained) => gets_no_restart.then_some(Reason::WantsHuman),
            (SubjectKind::K3s, _) if verdict.repairable_fault().is_none() => Some(verdict.reason),
            (SubjectKind::Unit, VerdictMeaning::NeedsOperator) => Some(verdict.reason),
            _ => None,
        };
        let is_agreed =
            |why: &Reason| self.kernel.quorum_reports(subject, |verdict| page_reason(verdict) == Some(*why));
        Reason::ALL.iter().copied().filter(|why| why.calls_human()).find(is_agreed).map(RepairObstacle::NoStep)
    }

    /// What the subject's ladder will do next, leaving its runbooks aside.
    fn next_ladder_action(&self, subject: &Subject) -> NextAction {
        let is_down = subject.proposer.tracked.health == SubjectHealth::Down;
        if is_down && self.kernel.journal().damage.is_some() {
            return NextAction::NoRepair(RepairObstacle::Journal);
        }
        if is_down && self.kernel.fleet_hold().is_some() && !subject.state.is_committed() {
            return NextAction::NoRepair(RepairObstacle::FleetHold);
        }

        if let Some(by) = self.ladder_paused_by(subject)
            && !self.has_recovered(subject)
        {
            let outlook =
                if subject.is_retrying() { RetryOutlook::Retry(self.now()) } else { self.retry_outlook(subject) };
            return NextAction::Paused { by, outlook };
        }
        if let Some(obstacle) = self.last_attempt_obstacle(subject) {
            return NextAction::NoRepair(obstacle);
        }

        if is_down && self.policy.mode == Mode::Observe {
            return NextAction::NoRepair(RepairObstacle::ObserveMode {
                is_confirmed: self.would_have_repaired(subject),
            });
        }

        match subject.state {
            EpisodeState::Suspect | EpisodeState::Challenged(_)
                if self.is_frozen(subject) && !self.kernel.has_crashed(subject) =>
            {
                NextAction::NoRepair(RepairObstacle::Freeze)
            }
            EpisodeState::Suspect
                if !VOTABLE_CLASSES.iter().any(|class| self.kernel.has_quorum_of_votes(subject, *class)) =>
            {
                self.vote_wait_action(subject)
            }
            // The voters name different causes, which need different steps.
            EpisodeState::Certified(ref certified)
                if self.wanted_step_index(subject, &self.kernel.tally_votes(subject, certified.class)).is_none() =>
            {
                self.vote_wait_action(subject)
            }
            EpisodeState::Unconfirmed { .. } => NextAction::Unconfirmed,
            EpisodeState::Healthy | EpisodeState::Operator(_) | EpisodeState::Held(_) => NextAction::Nothing,
            _ => NextAction::Step,
        }
    }

    /// Describes the wait for a quorum: how long it may take, and whether enough agents can vote.
    fn vote_wait_action(&self, subject: &Subject) -> NextAction {
        let is_crash_or_hang =
            |verdict: &Attestation| matches!(verdict.repairable_fault(), Some(FaultClass::Crash | FaultClass::Hang));
        let awaits_tick = matches!(subject.policy.kind, SubjectKind::Wrapper(_))
            && !self.any_agent_reports(subject, is_crash_or_hang);

        let tick = if awaits_tick { self.policy.timing.tick_limit } else { Duration::ZERO };
        NextAction::Votes { delay: subject.ledger.cool_down() + tick, lacks_voters: self.lacks_voters(subject) }
    }

    /// What has stopped the recent attempts at a repair.
    fn last_attempt_obstacle(&self, subject: &Subject) -> Option<RepairObstacle> {
        if subject.proposer.tracked.health.is_up() {
            return None;
        }

        if let Some(obstacle) = &subject.proposer.tracked.obstacle {
            return Some(obstacle.clone());
        }

        let (no_repair_cause, _, quorums_in_a_row) = subject.proposer.accusation?.fruitless?;
        if quorums_in_a_row < MAX_FRUITLESS_QUORUMS {
            return None;
        }
        match no_repair_cause {
            NoRepairCause::Answer => Some(RepairObstacle::Unheard),
            NoRepairCause::Abort => Some(RepairObstacle::Aborted),
        }
    }

    /// Observe mode: whether a quorum has confirmed the fault, and it lasts.
    fn would_have_repaired(&self, subject: &Subject) -> bool {
        let reading = self.kernel.unit_reading(subject);
        let is_certified = |class| {
            matches!(&subject.state, EpisodeState::Certified(certified) if certified.class == class)
                || self.has_recorded_would_act(subject, class)
        };
        let lasts = |class| match class {
            FaultClass::Crash => self.kernel.has_crashed(subject),
            _ => Self::may_be_hung_or_broken(subject, reading) && self.kernel.quorum_reports_down(subject, class),
        };
        VOTABLE_CLASSES.into_iter().any(|class| is_certified(class) && lasts(class))
    }
}
