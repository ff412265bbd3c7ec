//! The kernel's record of one subject, and what its unit's state means.

use super::ballots::BallotBox;
use super::budgets::RunbookCredit;
use super::ledger::RepairLedger;
use super::vote_keeper::VoteKeeper;
use super::{Kernel, StepKind};
use crate::protocol::codec::StatementCodec;
use crate::protocol::crash_loop::CrashLoopDetector;
use crate::protocol::episode::{Attempt, EpisodeState, GrantedApproval, ReportedVerdict};
use crate::protocol::evidence::{Activity, UnitReading, UnitState, classify_with_stop_intent};
use crate::protocol::policy::{Action, RungPolicy, SubjectKind, SubjectPolicy};
use crate::protocol::statement::{ActionKind, Envelope, EpisodeStatement};
use crate::protocol::types::{PersonaId, Rung, SubjectName, Timestamp};
use crate::protocol::why::StateReason;
use std::collections::{BTreeMap, BTreeSet};

/// Everything that the warden knows of one subject.
///
/// The kernel never hands out a mutable reference to this type, so its public fields can only be read.
#[derive(Clone, Debug)]
pub struct SubjectRecord<P> {
    pub name: SubjectName,
    pub policy: SubjectPolicy,
    /// The latest state from systemd; `None` if it cannot be read.
    pub unit: Option<UnitState>,
    pub(in crate::protocol) crash_loop: CrashLoopDetector,
    /// Whether the operator has paused this persona's ticks.
    pub(super) is_paused: bool,

    /// The episode that votes must match. Its `state`, `challenge` and `budget` fields are set only in the copy that is
    /// published to the agents.
    pub episode: EpisodeStatement,
    /// The episode as last published to the agents, and its signed envelope.
    pub published: Option<(EpisodeStatement, Envelope)>,
    /// The votes of this round.
    pub votes: VoteKeeper,
    /// Each agent's latest verdict.
    pub verdicts: BTreeMap<PersonaId, ReportedVerdict>,
    /// The ballots on its runbooks. `None` if it has no runbooks.
    pub ballots: Option<BallotBox>,
    /// The operator's approval of the current step, if any.
    pub approval: Option<GrantedApproval>,

    pub state: EpisodeState,
    /// When the subject entered `state`.
    pub state_since: Timestamp,
    /// Why the subject entered `state`.
    pub reason: StateReason,
    /// Set from a step's INTENT until its end is on disk. Meanwhile, no proposer can change the state or the episode.
    pub(super) step_under_way: Option<StepKind>,

    /// The subject's repair budget, cool-down and next repair step.
    pub ledger: RepairLedger,
    /// The steps that have copied k3s's datastore since it last worked.
    pub(super) used_copy_steps: BTreeSet<Rung>,
    pub(super) runbook_credit: RunbookCredit,
    /// The failed steps of earlier ladders. They return to the budget once a quorum sees the subject up.
    pub(super) failed_steps: usize,
    /// The earliest time for the next retry.
    pub retry_from: Timestamp,
    /// Until this time, no further retry of this subject may use the node's reserve of repairs.
    pub(super) reserve_used_until: Timestamp,

    /// The proposers' own state.
    pub proposer: P,
}

impl<P> SubjectRecord<P> {
    /// The ID of the action that a quorum would authorise now.
    pub fn current_attempt(&self) -> Attempt {
        Attempt { episode: self.episode.id, rung: self.episode.rung, round: self.episode.round }
    }

    pub fn step(&self, number: Rung) -> Option<&RungPolicy> {
        self.policy.ladder.get(number.0 as usize)
    }

    /// The numbers of the ladder's steps.
    pub(crate) fn step_numbers(&self) -> impl Iterator<Item = Rung> + use<P> {
        (0..).map(Rung).take(self.policy.ladder.len())
    }

    /// The kind of action that this step runs. A step past the end of the ladder counts as a page.
    pub(crate) fn action_kind(&self, number: Rung) -> ActionKind {
        self.step(number).map_or(ActionKind::Page, |step| step.action.kind())
    }

    /// Whether this step copies k3s's datastore aside.
    pub fn is_datastore_copy(&self, number: Rung) -> bool {
        let action = self.step(number).map(|step| &step.action);
        self.policy.kind == SubjectKind::K3s && matches!(action, Some(Action::CopyAside { .. }))
    }

    /// Whether no repair step is left to try.
    pub(crate) fn is_ladder_spent(&self) -> bool {
        self.ledger.exhausted || self.step(self.ledger.rung).is_none()
    }

    pub(crate) fn is_unit_failed(&self) -> bool {
        self.unit.is_some_and(|unit| unit.activity == Activity::Failed)
    }

    /// Whether systemd may still be stopping or starting the unit.
    ///
    /// That includes a unit whose state is unknown, because no unit can be read while systemd reloads. It excludes k3s,
    /// whose ladder handles a start that hangs.
    pub(crate) fn may_have_systemd_job(&self) -> bool {
        self.policy.kind != SubjectKind::K3s && self.unit.is_none_or(|unit| unit.job_pending && !unit.is_running())
    }
}

impl<C: StatementCodec, P> Kernel<C, P> {
    pub fn subjects(&self) -> &BTreeMap<SubjectName, SubjectRecord<P>> {
        &self.subjects
    }

    pub(super) fn subject_mut(&mut self, name: &SubjectName) -> &mut SubjectRecord<P> {
        self.subjects.get_mut(name).expect("callers pass a configured subject")
    }

    pub(crate) fn proposer_state_mut(&mut self, name: &SubjectName) -> &mut P {
        &mut self.subject_mut(name).proposer
    }

    /// The proposers' state for each subject, in the order of [`Self::subjects`].
    pub(crate) fn proposer_states_mut(&mut self) -> impl Iterator<Item = &mut P> {
        self.subjects.values_mut().map(|subject| &mut subject.proposer)
    }

    /// Classifies the unit's systemd state, with the same code that agents use.
    pub fn unit_reading(&self, subject: &SubjectRecord<P>) -> Option<UnitReading> {
        subject.unit.as_ref().map(|unit| classify_with_stop_intent(unit, subject.policy.exit_zero, self.now))
    }

    pub fn has_crashed(&self, subject: &SubjectRecord<P>) -> bool {
        matches!(self.unit_reading(subject), Some(UnitReading::Crashed(_)))
    }

    /// Whether the subject is held, or its unit is stopped, disabled or masked.
    pub(crate) fn is_held_or_stopped(&self, subject: &SubjectRecord<P>) -> bool {
        self.is_held(subject) || matches!(self.unit_reading(subject), Some(UnitReading::Operator(_)))
    }

    /// Whether systemd keeps restarting a plain unit or a wrapper.
    ///
    /// k3s's crash loops are left to its fault table, which knows their causes. An agent's crash loop shows as a
    /// missing vote.
    pub fn is_crash_looping(&self, subject: &SubjectRecord<P>) -> bool {
        matches!(subject.policy.kind, SubjectKind::Unit | SubjectKind::Wrapper(_))
            && subject.crash_loop.is_looping(self.now)
            && !matches!(self.unit_reading(subject), Some(UnitReading::Operator(_)))
    }

    /// Whether the subject is in a crash loop that the agents can report, which they do for plain units.
    pub(crate) fn is_crash_looping_service(&self, subject: &SubjectRecord<P>) -> bool {
        subject.policy.kind == SubjectKind::Unit && !subject.is_unit_failed() && self.is_crash_looping(subject)
    }
}
