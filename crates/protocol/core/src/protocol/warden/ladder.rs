//! Moves a subject along its ladder, and back to the first step once it works again.
//!
//! The quorum's reason can select the step: for k3s, a restart, a move or a copy. A BROKEN verdict with `resume_at` 0
//! asks for a rollback.

use super::{EpisodeState, Refusal, Subject, Warden};
use crate::protocol::codec::StatementCodec;
use crate::protocol::evidence::FaultClass;
use crate::protocol::policy::{Mode, SubjectKind};
use crate::protocol::types::{Rung, SubjectName};
use crate::protocol::view::HeldBy;
use crate::protocol::why::StateReason;

impl<C: StatementCodec> Warden<C> {
    /// Moves on to the next step, because the current one did not help or is skipped. A retry just ends, and observe
    /// mode only starts a new round.
    pub(super) fn advance_ladder(&mut self, name: &SubjectName, reason: StateReason) {
        let subject = self.subject(name);
        if subject.is_retrying() {
            return self.end_retry(name, reason);
        }
        if self.policy.mode == Mode::Observe {
            self.kernel.start_round(name);
            return self.enter_state(name, EpisodeState::Suspect, reason);
        }

        // For k3s the fault's cause selects the step, so earlier steps may have been skipped. After the last step, wrap
        // around if any step is still untried.
        let next = subject.next_step_index();
        let any_untried = subject.step_numbers().any(|step| !subject.ledger.has_tried(step));
        let wraps = subject.policy.kind == SubjectKind::K3s && next >= subject.policy.ladder.len() && any_untried;
        self.go_to_step(name, if wraps { 0 } else { next }, reason);
    }

    /// Starts a new round at the step `step_index`. If that is past the last step, repairs of the subject are paused.
    pub(super) fn go_to_step(&mut self, name: &SubjectName, step_index: usize, reason: StateReason) {
        self.kernel.start_round(name);
        let is_exhausted = step_index >= self.subject(name).policy.ladder.len();
        if is_exhausted && self.policy.mode == Mode::Observe {
            return self.record_would_give_up(name);
        }

        self.proposer_state_mut(name).unjudged_step = None;
        self.kernel.go_to_step(name, Rung(u32::try_from(step_index).unwrap_or(u32::MAX)));
        if is_exhausted {
            self.report_refusal(name, Refusal::Ladder);
            self.enter_state(name, EpisodeState::Held(HeldBy::Ladder), reason);
        } else {
            self.enter_state(name, EpisodeState::Suspect, reason);
        }
    }

    /// Moves past the current step, which is `page`. Records a setback unless it is the ladder's last step.
    pub(super) fn pass_page_step(&mut self, name: &SubjectName) {
        self.kernel.mark_page_step_tried(name);
        let subject = self.subject(name);
        let next = subject.episode.rung.0 as usize + 1;
        if next < subject.policy.ladder.len() {
            self.note_page_step(name);
        }
        self.go_to_step(name, next, StateReason::CalledHuman);
    }

    /// Ends the episode, because the fault is gone after a repair. The reason says whether the repair has earned the
    /// credit.
    pub(super) fn end_recovered_episode(&mut self, name: &SubjectName) {
        let subject = self.subject(name);
        let was_broken = subject.state.class() == Some(FaultClass::Broken);
        let works = self.quorum_reports_working(subject);
        let reason = if subject.is_probed_service() && !works {
            StateReason::ProbeNotPassed
        } else if was_broken && !works {
            StateReason::Blocked
        } else if subject.proposer.has_step_lost_credit {
            StateReason::RecoveredLater
        } else if subject.is_unprobed_service() && !self.policy.drill {
            StateReason::Probation
        } else {
            StateReason::Recovered
        };

        // After a BROKEN fault, reset the ladder only if a quorum reports that the subject does its work again. A
        // running process is not enough. After a retry, it must also keep working: see `downtime`.
        if was_broken && works && !subject.is_retrying() {
            self.kernel.restart_ladder(name);
        }
        if reason == StateReason::Probation {
            self.start_probation(name);
        }
        self.start_episode(name);
        self.enter_state(name, EpisodeState::Healthy, reason);
    }

    /// Ends the episode when the unit runs but no quorum can tell whether the repair helped.
    pub(super) fn end_unconfirmed_episode(&mut self, name: &SubjectName) {
        self.kernel.record_unconfirmed_outcome(name);
        self.start_episode(name);
        self.enter_state(name, EpisodeState::Healthy, StateReason::Unconfirmed);
    }

    /// Records whether a confirmed fault needs a good tick to count as fixed. That is so for a BROKEN wrapper, whose
    /// ticks fail.
    pub(super) fn note_if_good_tick_needed(&mut self, name: &SubjectName, class: FaultClass) {
        let Some(subject) = self.kernel.subjects().get(name) else { return };
        if !class.is_votable() {
            return;
        }

        let has_ticks = matches!(subject.policy.kind, SubjectKind::Wrapper(_));
        self.proposer_state_mut(name).needs_good_tick = has_ticks && class == FaultClass::Broken;
    }

    /// Judges the steps whose subject hung before a tick could show whether they helped. If a good tick now does, the
    /// next fault starts at the first step, as after [`Self::end_recovered_episode`].
    pub(super) fn judge_deferred_steps(&mut self) {
        let is_judged = |subject: &Subject| {
            subject.proposer.unjudged_step.is_some() && self.quorum_reports_up(subject, FaultClass::Broken)
        };
        for name in &self.subject_names_where(is_judged) {
            self.proposer_state_mut(name).unjudged_step = None;
            if self.quorum_reports_working(self.subject(name)) {
                self.kernel.restart_ladder(name);
            }
        }
    }

    /// Resets a persona's ladder to its first step, if its last fault was BROKEN and a quorum now sees a successful
    /// tick.
    ///
    /// Otherwise a vendor error that was misclassified as BROKEN could use up the steps, and leave none for a later
    /// crash.
    pub(super) fn reset_ladders_after_good_ticks(&mut self) {
        let has_good_tick = |subject: &Subject| {
            subject.proposer.needs_good_tick
                && self.kernel.journal().is_usable()
                && self.quorum_reports_working(subject)
                && self.kernel.is_healthy(subject)
                && !subject.is_retrying()
        };
        for name in &self.subject_names_where(has_good_tick) {
            self.proposer_state_mut(name).needs_good_tick = false;
            let subject = self.subject(name);
            if subject.ledger.rung != Rung(0) || subject.has_rolled_back() {
                self.kernel.restart_ladder(name);
                self.kernel.start_round(name);
            }
        }
    }
}
