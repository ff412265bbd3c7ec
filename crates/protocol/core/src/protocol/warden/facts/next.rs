//! Says what will happen to a subject. The first answer that applies is the one that a person needs most.

use super::super::{State, Subject, VOTABLE, Warden};
use super::{Health, Next, Obstacle, Outlook};
use crate::protocol::codec::StatementCodec;
use crate::protocol::episode::Fruitless;
use crate::protocol::evidence::{Activity, Attestation, FaultClass, Reason, UnitReading};
use crate::protocol::meaning::Meaning;
use crate::protocol::policy::{Mode, SubjectKind};
use std::time::Duration;

/// This many quorums in a row that led to no repair are no accident.
const MAX_FRUITLESS_QUORUMS: u32 = 3;

impl<C: StatementCodec> Warden<C> {
    pub(super) fn next(&self, subject: &Subject) -> Next {
        let name = &subject.name;
        if let Some(obstacle) = self.hanging_step(subject) {
            return Next::NoRepair(obstacle);
        }
        if self.awaits_slot(subject) {
            return Next::Slot { blocker: self.slot_blocker() };
        }
        if self.kernel.hold_on(name).is_none() && self.is_left_to_runbooks(subject) {
            return Next::Runbook;
        }

        if let Health::Stopped { .. } = subject.plan.observed.health {
            return match subject.stopping_step() {
                _ if subject.state.is_committed() => Next::Step,
                Some(step) if self.kernel.reading(subject) == Some(UnitReading::Operator(Reason::Stopped)) => {
                    Next::NoRepair(Obstacle::StoppedByStep(step))
                }
                _ => Next::Nothing,
            };
        }
        if let State::AwaitingApproval { .. } = subject.state {
            return Next::Approval(subject.episode.rung);
        }

        let is_down = subject.plan.observed.health == Health::Down;
        let offer = || self.runbook_offer(subject);
        let obstacle = || self.obstacle_of_unit(subject).or_else(|| self.obstacle_of_fault(subject));
        if self.kernel.local_hold_on(name).is_some() && !subject.state.is_committed() {
            return obstacle().or(is_down.then_some(Obstacle::Hold)).map_or(Next::Nothing, Next::NoRepair);
        }

        // A preventive runbook may be on offer while the ladder repairs another fault.
        let ladder = self.next_of_ladder(subject);
        let offer = if ladder == Next::Step && obstacle().is_none() { None } else { offer() };
        offer.or_else(|| obstacle().map(Next::NoRepair)).unwrap_or(ladder)
    }

    /// A repair whose systemd job has outlasted the time for a step.
    fn hanging_step(&self, subject: &Subject) -> Option<Obstacle> {
        let (step, class, due) = match &subject.state {
            State::Acting(acting) => (subject.action_kind(acting.attempt.rung), acting.class, acting.slot_until),
            State::Reconciling { action, class, until, .. } => (*action, *class, *until),
            _ => return None,
        };

        let is_stopping = subject.unit?.activity == Activity::Deactivating;
        (self.now() >= due && subject.may_be_in_job()).then_some(Obstacle::StepHangs { step, class, is_stopping })
    }

    /// What systemd shows, or a restraint.
    fn obstacle_of_unit(&self, subject: &Subject) -> Option<Obstacle> {
        let context = subject.context();
        let is_starved = || self.host_is_in_doubt(subject) && subject.policy.kind == SubjectKind::Unit;

        match self.kernel.reading(subject)? {
            _ if subject.state.is_committed() => None,
            UnitReading::Operator(Reason::NotFound) => Some(Obstacle::UnitNotFound),
            UnitReading::Operator(Reason::Exited | Reason::Dependency) => Some(Obstacle::LeftDown {
                cause: context.cause.clone(),
                is_job: context.is_job,
                is_forgotten: context.is_forgotten,
            }),
            UnitReading::Unknown(_) if context.is_job && subject.is_activating() => Some(Obstacle::JobRuns),
            UnitReading::Running if is_starved() => Some(Obstacle::Starved),
            _ => {
                let exit = subject.unit.map(|unit| unit.last_exit).filter(|_| self.kernel.has_crashed(subject));
                self.active_restraint(subject).map(|restraint| Obstacle::Restrained { restraint, exit })
            }
        }
    }

    /// A fault that a quorum reports, and that no step can fix.
    fn obstacle_of_fault(&self, subject: &Subject) -> Option<Obstacle> {
        let is_environment = |verdict: &Attestation| verdict.class == Some(FaultClass::Environment);
        if self.kernel.quorum_reports(subject, is_environment) {
            let is_agreed =
                |why: &Reason| self.kernel.quorum_reports(subject, |it| is_environment(it) && it.reason == *why);
            let stays_down = self.kernel.has_crashed(subject) && subject.auto_restart().is_none();
            return Some(Obstacle::Environment { reason: Reason::ALL.iter().copied().find(is_agreed), stays_down });
        }

        let is_unrepaired = match subject.state {
            State::Healthy | State::Held(_) => true,
            // The step that is being judged belongs to an earlier incident.
            State::Settling { .. } => !subject.plan.incidents.repairs.has_run_step,
            _ => false,
        };
        let gets_no_restart = self.policy.mode == Mode::Observe || (is_unrepaired && self.is_held_back(subject));
        let request = |verdict: &Attestation| match (&subject.policy.kind, subject.policy.meaning(verdict)) {
            (SubjectKind::K3s, Meaning::Unexplained) => gets_no_restart.then_some(Reason::WantsHuman),
            (SubjectKind::K3s, _) if verdict.repairable_fault().is_none() => Some(verdict.reason),
            (SubjectKind::Unit, Meaning::NeedsOperator) => Some(verdict.reason),
            _ => None,
        };
        let is_agreed = |why: &Reason| self.kernel.quorum_reports(subject, |verdict| request(verdict) == Some(*why));
        Reason::ALL.iter().copied().filter(|why| why.calls_human()).find(is_agreed).map(Obstacle::NoStep)
    }

    fn next_of_ladder(&self, subject: &Subject) -> Next {
        let is_down = subject.plan.observed.health == Health::Down;
        if is_down && self.kernel.journal().damage.is_some() {
            return Next::NoRepair(Obstacle::Journal);
        }
        if is_down && self.kernel.fleet_hold().is_some() && !subject.state.is_committed() {
            return Next::NoRepair(Obstacle::FleetHold);
        }

        if let Some(by) = self.paused_by(subject).filter(|_| !self.has_recovered(subject)) {
            let outlook = if subject.is_retrying() { Outlook::Retry(self.now()) } else { self.outlook(subject) };
            return Next::Paused { by, outlook };
        }
        if let Some(obstacle) = self.obstacle_of_attempts(subject) {
            return Next::NoRepair(obstacle);
        }

        match subject.state {
            _ if is_down && self.policy.mode == Mode::Observe => {
                Next::NoRepair(Obstacle::ObserveMode { is_confirmed: self.would_have_repaired(subject) })
            }
            State::Suspect | State::Challenged(_) if self.is_frozen(subject) && !self.kernel.has_crashed(subject) => {
                Next::NoRepair(Obstacle::Freeze)
            }
            State::Suspect if !VOTABLE.iter().any(|class| self.kernel.has_quorum_of_votes(subject, *class)) => {
                self.votes(subject)
            }
            // The voters name different causes, which need different steps.
            State::Certified(ref certified)
                if self.wanted_step(subject, &self.kernel.tally(subject, certified.class)).is_none() =>
            {
                self.votes(subject)
            }
            State::Unconfirmed { .. } => Next::Unconfirmed,
            State::Healthy | State::Operator(_) | State::Held(_) => Next::Nothing,
            _ => Next::Step,
        }
    }

    fn votes(&self, subject: &Subject) -> Next {
        let is_crash_or_hang =
            |verdict: &Attestation| matches!(verdict.repairable_fault(), Some(FaultClass::Crash | FaultClass::Hang));
        let awaits_tick =
            matches!(subject.policy.kind, SubjectKind::Wrapper(_)) && !self.any_reports(subject, is_crash_or_hang);

        let tick = if awaits_tick { self.policy.timing.tick_limit } else { Duration::ZERO };
        Next::Votes { delay: subject.ledger.cool_down() + tick, lacks_voters: self.lacks_voters(subject) }
    }

    /// What has stopped the recent attempts at a repair.
    fn obstacle_of_attempts(&self, subject: &Subject) -> Option<Obstacle> {
        if subject.plan.observed.health.is_up() {
            return None;
        }

        let fruitless = subject.plan.accused.and_then(|accused| accused.fruitless);
        let repeated = fruitless.filter(|(.., times)| *times >= MAX_FRUITLESS_QUORUMS);
        subject.plan.observed.obstacle.clone().or(repeated.map(|(fruitless, ..)| match fruitless {
            Fruitless::Answer => Obstacle::Unheard,
            Fruitless::Abort => Obstacle::Aborted,
        }))
    }

    /// Observe mode: whether a quorum has confirmed the fault, and it lasts.
    fn would_have_repaired(&self, subject: &Subject) -> bool {
        let reading = self.kernel.reading(subject);
        let is_certified = |class| {
            matches!(&subject.state, State::Certified(certified) if certified.class == class)
                || self.is_already_recorded(subject, class)
        };
        let lasts = |class| match class {
            FaultClass::Crash => self.kernel.has_crashed(subject),
            _ => Self::may_be_unwell(subject, reading) && self.kernel.quorum_reports_down(subject, class),
        };
        VOTABLE.into_iter().any(|class| is_certified(class) && lasts(class))
    }
}
