//! Runs the `rollback` step first when a quorum blames an update of the persona's CLI.
//!
//! * Such a rollback is called a *detour*, because it runs out of order and the saved position in the ladder does not
//!   change. If the rollback does not help, the ladder continues from that position and skips the rollback.
//! * If votes blame an update again after a successful rollback, the CLI must have been updated again. The rollback may
//!   then be repeated, within the budget. A rollback that a reboot interrupted may be repeated too, because votes that
//!   still blame the update show that it had no effect.
//! * **S7** (docs/protocol.md) A detour needs q vendors to start. It is called off only when no vote blames the update
//!   any more, or when the rollback has already run and may not be repeated. A single vendor can neither start nor end
//!   a detour.

use super::moves::EpisodeMove;
use super::{EpisodeState, Subject, Warden};
use crate::protocol::codec::StatementCodec;
use crate::protocol::evidence::Attestation;
use crate::protocol::kernel::vote_keeper::VoteTally;
use crate::protocol::markers::CliReport as _;
use crate::protocol::policy::Mode;
use crate::protocol::statement::ActionOutcome;
use crate::protocol::types::{Rung, SubjectName};
use crate::protocol::why::StateReason;

impl Subject {
    /// Whether the current repair step is a rollback that runs out of ladder order.
    fn is_on_early_rollback(&self) -> bool {
        self.episode.rung != self.ledger.rung && self.policy.rollback_step() == Some(self.episode.rung)
    }

    /// Whether the rollback step has run since the subject's ladder was last reset to its first step.
    pub(super) fn has_rolled_back(&self) -> bool {
        self.policy.rollback_step().is_some_and(|step| self.ledger.has_tried(step))
    }

    /// The index of the step to try after the current one did not help. It skips a rollback that has already run.
    pub(super) fn next_step_index(&self) -> usize {
        // After a rollback that ran out of order, the step at the saved position has not run yet.
        let next = Rung(self.ledger.rung.0.saturating_add(u32::from(!self.is_on_early_rollback())));
        let is_used_rollback = self.policy.rollback_step() == Some(next) && self.has_rolled_back();
        next.0 as usize + usize::from(is_used_rollback)
    }
}

impl<C: StatementCodec> Warden<C> {
    /// Starts or ends an out-of-order rollback, depending on how many vendors blame a CLI update.
    pub(super) fn rollback_move(&self, subject: &Subject, tally: &VoteTally<'_>) -> Option<EpisodeMove> {
        let step = subject.policy.rollback_step()?;
        let blaming = self.kernel.count_votes(tally, |vote| vote.attestation.blames_update());
        let may_run = self.may_roll_back(subject);
        if subject.is_on_early_rollback() {
            let is_called_off = blaming.voted == 0 || !may_run;
            is_called_off.then_some(EpisodeMove::Detour(subject.ledger.rung, StateReason::LadderContinues))
        } else {
            let is_due = blaming.is_quorum() && subject.episode.rung != step && may_run;
            is_due.then_some(EpisodeMove::Detour(step, StateReason::RollbackFirst))
        }
    }

    /// Starts a rollback although the ladder is spent, because a bad update is a new fault.
    pub(super) fn late_rollback_move(&self, subject: &Subject) -> Option<EpisodeMove> {
        let step = subject.policy.rollback_step()?;
        let blames_update = |verdict: &Attestation| verdict.blames_update() && verdict.repairable_fault().is_some();
        let is_due = self.policy.mode == Mode::Act
            && self.may_roll_back(subject)
            && self.kernel.quorum_reports(subject, blames_update)
            && !self.kernel.is_held_or_stopped(subject);
        is_due.then_some(EpisodeMove::Detour(step, StateReason::RollbackFirst))
    }

    /// Whether the rollback step may run: it has not been tried, or its last run did not fail.
    fn may_roll_back(&self, subject: &Subject) -> bool {
        !subject.has_rolled_back() || subject.proposer.was_rolled_back
    }

    /// Records whether the rollback that has just ended may have worked. Only such a rollback may be repeated.
    pub(super) fn note_rollback(&mut self, name: &SubjectName, outcome: ActionOutcome) {
        self.proposer_state_mut(name).was_rolled_back =
            matches!(outcome, ActionOutcome::Ok | ActionOutcome::Inferred | ActionOutcome::Unconfirmed);
    }

    /// Asks for votes on `step` in a new round, without changing the saved position in the ladder.
    pub(super) fn start_out_of_order_step(&mut self, name: &SubjectName, step: Rung, reason: StateReason) {
        self.kernel.start_round(name);
        self.kernel.request_votes_on_step(name, step);
        self.proposer_state_mut(name).unjudged_step = None;
        self.enter_state(name, EpisodeState::Suspect, reason);
    }
}
