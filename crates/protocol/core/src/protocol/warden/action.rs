//! Proposes a ladder step to the kernel, and follows up on what becomes of it.

use super::facts::{RepairObstacle, SetbackKind};
use super::{EpisodeState, Refusal, Warden};
use crate::protocol::codec::StatementCodec;
use crate::protocol::episode::{Attempt, NoRepairCause};
use crate::protocol::evidence::FaultClass;
use crate::protocol::kernel::{NextRound, StepEnd, StepEnding, StepKind};
use crate::protocol::policy::SubjectKind;
use crate::protocol::statement::{ActionKind, ActionOutcome};
use crate::protocol::types::SubjectName;
use crate::protocol::why::StateReason;
use std::time::Duration;

impl<C: StatementCodec> Warden<C> {
    /// Asks the kernel to start the subject's current step. If it refuses, the subject stays certified until its
    /// deadline.
    pub(super) fn propose_step(&mut self, name: &SubjectName) {
        let kind = if self.subject(name).is_retrying() { StepKind::Retry } else { StepKind::Ladder };
        if self.kernel.authorise_step(name, kind).is_ok() {
            self.note_repair_start(name);
            self.proposer_state_mut(name).has_acted = true;
        }
    }

    /// Continues the actions whose records have reached the disk.
    pub(super) fn continue_actions(&mut self) {
        for name in &self.subject_names() {
            self.kernel.request_unit_reread(name);
            if let Some(next) = self.kernel.start_round_after_step(name) {
                self.handle_round_after_step(name, next);
            }
        }

        let end = self.kernel.permit_or_abort_command();
        self.handle_command_end(end);
    }

    /// Records the setback, obstacle or rollback that a step has left behind. Does nothing if `end` is `None`.
    pub(super) fn handle_step_end(&mut self, end: Option<StepEnd>) {
        let Some(StepEnd { subject: name, step, action, ending, detail }) = end else { return };
        let name = &name;
        let now = self.now();

        let subject = self.subject(name);
        let setback = match (action, ending) {
            (_, StepEnding::Aborted(why)) => {
                if why == Refusal::NotAsked {
                    self.note_obstacle(name, Some(RepairObstacle::NoExecutor(detail)));
                }
                return self.proposer_state_mut(name).note_unrepaired_quorum(NoRepairCause::Abort, now);
            }
            (ActionKind::CopyAside, StepEnding::Ran(outcome)) => {
                Some(SetbackKind::Copied { outcome, detail: detail.into() })
            }
            (ActionKind::CopyAside, StepEnding::Reconciled(_)) => {
                let detail = "the warden was restarted during the copy".to_owned();
                Some(SetbackKind::Copied { outcome: ActionOutcome::Unconfirmed, detail: detail.into() })
            }
            (ActionKind::Stop, StepEnding::Reconciled(_)) if subject.unit.is_some_and(|unit| unit.is_running()) => None,
            (ActionKind::Stop, _) => Some(SetbackKind::Stopped),
            _ => None,
        };

        if let StepEnding::Ran(outcome) | StepEnding::Reconciled(outcome) = ending
            && subject.step(step).is_some_and(|step| step.action.is_rollback())
        {
            self.note_rollback(name, outcome);
        }
        if let Some(setback) = setback {
            self.note_setback(name, setback);
        }
        if let StepEnding::Ran(_) = ending {
            self.note_obstacle(name, None);
            self.proposer_state_mut(name).accusation = None;
        }
    }

    /// Chooses the subject's state once its step's end is on disk: Settling if the step ran, and otherwise Suspect.
    fn handle_round_after_step(&mut self, name: &SubjectName, next: NextRound) {
        let NextRound { attempt, class, not_run_reason: not_run, replaced_run } = next;
        if let Some(run) = replaced_run {
            let grace_until = self.grace_until;
            self.proposer_state_mut(name).reset_challenges(grace_until);
            if class == FaultClass::Broken && not_run.is_none() {
                self.count_slow_restart(name, run);
            }
        }

        match not_run {
            Some(reason) => self.enter_state(name, EpisodeState::Suspect, reason),
            None => self.start_settling(name, attempt, class),
        }
    }

    /// Starts waiting for the agents to report whether the repair helped.
    fn start_settling(&mut self, name: &SubjectName, attempt: Attempt, class: FaultClass) {
        self.lengthen_retry_interval(name);
        let proposer = self.proposer_state_mut(name);
        proposer.has_step_lost_credit = false;
        proposer.incidents.repairs.has_run_step = true;

        let policy = &self.subject(name).policy;
        let timing = &self.policy.timing;
        // A probe's failures do not count during its grace, so nothing can be judged before that ends.
        let is_probed = class == FaultClass::Broken && policy.kind == SubjectKind::Unit;
        let grace = if is_probed { policy.rules.grace } else { Duration::ZERO };
        let settle = timing.settle(class, &policy.kind) + grace;

        // The repair of a BROKEN persona is confirmed by its next finished tick, which may take up to `tick_limit`.
        let judged_by_tick = class == FaultClass::Broken && matches!(policy.kind, SubjectKind::Wrapper(_));
        let until = self.now() + if judged_by_tick { timing.tick_limit + settle } else { settle };
        if judged_by_tick {
            // If the repair started no new process, the verdicts from before it would otherwise still count.
            self.kernel.forget_verdicts_if_unpublished(name);
        }

        if self.kernel.is_held(self.subject(name)) {
            self.start_episode(name);
            self.enter_state(name, EpisodeState::Healthy, StateReason::Hold);
        } else {
            self.enter_state(name, EpisodeState::Settling { attempt, class, until }, StateReason::Acted);
        }
    }

    /// Forgets that the executor was missing, and which subjects' last repair was aborted. Returns those subjects,
    /// because each abort without an executor has lengthened their cool-down although nothing ran.
    pub(super) fn take_aborted_subjects(&mut self) -> Vec<SubjectName> {
        self.forget_missing_executor();
        let mut aborted = self.subject_names();
        aborted.retain(|name| {
            let accused = &mut self.proposer_state_mut(name).accusation;
            accused.take_if(|accused| matches!(accused.fruitless, Some((NoRepairCause::Abort, ..)))).is_some()
        });
        aborted
    }

    /// Observe mode: records the repair that would have run. There is no result to wait for.
    pub(super) fn record_would_act(&mut self, name: &SubjectName) {
        let Ok(class) = self.kernel.record_would_act(name) else { return };
        let run = self.subject(name).episode.incarnation;

        let proposer = self.proposer_state_mut(name);
        proposer.note_would_act(run, class);
        proposer.has_acted = true;
        proposer.accusation = None;
        self.enter_state(name, EpisodeState::Suspect, StateReason::WouldAct);
    }

    /// Observe mode: reports that no step applies to the fault. The saved budget and ladder position do not change, so
    /// a later switch to act mode is unaffected.
    pub(super) fn record_would_give_up(&mut self, name: &SubjectName) {
        let subject = self.subject(name);
        let run = subject.episode.incarnation;
        if let Some(class) = subject.state.class() {
            self.proposer_state_mut(name).note_would_act(run, class);
        }
        self.report_refusal(name, Refusal::Ladder);
        self.enter_state(name, EpisodeState::Suspect, StateReason::LadderSpent);
    }
}
