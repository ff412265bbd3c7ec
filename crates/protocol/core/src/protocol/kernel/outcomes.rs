//! Ends a ladder step with its OUTCOME, or with ABORT if nothing was changed.
//!
//! The step keeps its slot until then (rule S5). The next round begins only once that receipt is on disk (rules S2 and
//! S9). A step that a restart of the warden has interrupted is never run again.

use super::journal::truncate_detail;
use super::{Kernel, Refusal, RunbookCommandEnd, StepKind, SubjectRecord, TrustedInput, WardenEvent};
use crate::protocol::codec::StatementCodec;
use crate::protocol::episode::{ActionPhase, Attempt, EpisodeState, RunningAction};
use crate::protocol::evidence::{Activity, FaultClass, LastExit, UnitState};
use crate::protocol::record::OpenIntent;
use crate::protocol::runbook::entry::RunbookEntry;
use crate::protocol::statement::{ActionKind, ActionOutcome, Receipt, ReceiptKind};
use crate::protocol::types::{Incarnation, Rung, SubjectName};
use crate::protocol::why::StateReason;
use std::time::Duration;

/// How long the end of a repair's systemd job is awaited.
const MAX_JOB_WAIT: Duration = Duration::from_hours(1);

/// Why an action did not succeed.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum ActionError {
    /// Nothing changed: the unit is no longer in the state that was voted on, or systemd refused the job.
    Untouched(String),
    /// The executor could not be reached. Nothing changed.
    NotAsked(String),
    /// The action started and failed.
    Failed(String),
}

/// A step whose end receipt has just been appended.
#[derive(Clone, Debug)]
pub struct StepEnd {
    pub subject: SubjectName,
    pub step: Rung,
    pub action: ActionKind,
    pub ending: StepEnding,
    pub detail: String,
}

/// How a ladder step ended.
#[derive(Clone, Copy, Debug)]
pub enum StepEnding {
    Ran(ActionOutcome),
    Aborted(Refusal),
    /// The warden was restarted meanwhile.
    Reconciled(ActionOutcome),
}

/// A step whose end receipt is on disk. The proposers must now choose the subject's state.
#[derive(Clone, Copy, Debug)]
pub struct NextRound {
    pub attempt: Attempt,
    pub class: FaultClass,
    /// Why the step did not run, or `None` if it ran.
    pub not_run_reason: Option<StateReason>,
    /// The invocation that the episode followed until now, if the unit has a new one.
    pub replaced_run: Option<Incarnation>,
}

impl<C: StatementCodec, P> Kernel<C, P> {
    /// Handles the executor's result, and returns the step's end if the result completes it. Does nothing unless
    /// `attempt` is a ladder step that is being executed.
    pub(crate) fn handle_step_result(
        &mut self,
        _: TrustedInput,
        attempt: Attempt,
        result: &Result<(), ActionError>,
        output: &str,
    ) -> Option<StepEnd> {
        let name = &self.find_acting_subject(attempt, &ActionPhase::Executing)?.0.name.clone();
        match result {
            Err(ActionError::Untouched(text)) => self.abort_step(name, Refusal::Untouched, text),
            Err(ActionError::NotAsked(text)) => self.abort_step(name, Refusal::NotAsked, text),
            Err(ActionError::Failed(text)) if text.trim().is_empty() => {
                self.end_step(name, ActionOutcome::Failed, "the executor reported a failure without a message")
            }
            Err(ActionError::Failed(text)) => self.end_step(name, ActionOutcome::Failed, text),
            Ok(()) => {
                self.running_action_mut(name)?.output = Some(output.to_owned());
                self.end_step_if_complete(name)
            }
        }
    }

    /// Ends a ladder step as unconfirmed, because its result was lost. The action may or may not have run, and is not
    /// repeated.
    pub(crate) fn handle_lost_step_result(&mut self, _: TrustedInput, attempt: Attempt, why: &str) -> Option<StepEnd> {
        let name = &self.find_acting_subject(attempt, &ActionPhase::Executing)?.0.name.clone();
        self.end_step(name, ActionOutcome::Unconfirmed, why)
    }

    /// Appends OUTCOME if the result is known. A plain restart succeeds as soon as the unit's new invocation is active.
    /// Any other result also needs the executor's reply.
    pub fn end_step_if_complete(&mut self, name: &SubjectName) -> Option<StepEnd> {
        let subject = self.subjects.get(name)?;
        let EpisodeState::Acting(RunningAction {
            attempt,
            incarnation,
            class,
            phase: ActionPhase::Executing,
            output,
            ..
        }) = &subject.state
        else {
            return None;
        };
        let action = &subject.step(attempt.rung)?.action;
        let output_text = output.clone().unwrap_or_default();

        // Count the start as failed only if the unit is down and has no pending job. A unit can look down during a
        // successful start, because systemd announces the new invocation before the process runs, and the executor's
        // reply can overtake systemd's next D-Bus signal.
        let stays_down =
            |unit: &UnitState| matches!(unit.activity, Activity::Failed | Activity::Inactive) && !unit.job_pending;
        let restarted_unit = subject.unit.filter(|unit| unit.incarnation != *incarnation);
        let (outcome, detail) = if action.starts_anew(*class) {
            match restarted_unit {
                Some(unit) if unit.activity == Activity::Active => (ActionOutcome::Ok, output_text),
                Some(unit) if stays_down(&unit) && output.is_some() => {
                    let detail = format!("{}\n{output_text}", start_failure_text(&unit));
                    (ActionOutcome::Failed, detail.trim_end().to_owned())
                }
                _ => return None,
            }
        } else {
            // The action does not restart the unit, so there is no new invocation to wait for.
            (ActionOutcome::Ok, output_text)
        };

        let awaits_reply = output.is_none() && !action.kind().is_restart();
        if awaits_reply {
            return None;
        }
        self.end_step(name, outcome, &detail)
    }

    /// Whether the subject's step has missed its deadline, or was begun by an earlier warden and can be judged now.
    pub(crate) fn is_step_overdue(&self, subject: &SubjectRecord<P>) -> bool {
        if !self.journal.is_usable() {
            return false;
        }

        match &subject.state {
            EpisodeState::Acting(RunningAction { phase: ActionPhase::Rereading, slot_until: due, .. })
            | EpisodeState::Acting(RunningAction { phase: ActionPhase::Executing, deadline: due, .. }) => {
                self.now >= *due
            }
            // Wait for the unit's pending systemd job. A start may hang for ever, so wait for it only until the
            // deadline. A stop has no deadline, because a start may still follow it.
            EpisodeState::Reconciling { until, closing: None, .. } => {
                let Some(unit) = subject.unit else { return false };
                let is_start_overdue = unit.activity == Activity::Activating && self.now >= *until;
                !unit.job_pending || is_start_overdue
            }
            _ => false,
        }
    }

    /// Ends a step that has missed its deadline, or that an earlier warden began, and returns its end. While systemd
    /// may still be running the step's job, extends the deadline instead, up to [`MAX_JOB_WAIT`].
    pub fn handle_overdue_step(&mut self, name: &SubjectName) -> Option<StepEnd> {
        let subject = &self.subjects[name];
        if !self.is_step_overdue(subject) {
            return None;
        }
        let EpisodeState::Acting(acting) = &subject.state else { return self.reconcile_step(name) };

        if acting.phase == ActionPhase::Rereading {
            self.abort_step(name, Refusal::TooLate, Refusal::TooLate.as_str())
        } else if subject.may_have_systemd_job() && self.now < acting.certified_at + MAX_JOB_WAIT {
            self.running_action_mut(name)?.deadline = self.now + self.policy.timing.act_timeout;
            None
        } else if subject.unit.is_none() {
            self.end_step(name, ActionOutcome::Unconfirmed, "no result in time, and the unit's state is unknown")
        } else if subject.may_have_systemd_job() {
            self.end_step(name, ActionOutcome::Unconfirmed, "systemd has not finished the job")
        } else {
            self.end_step(name, ActionOutcome::Failed, "no new process within act_timeout")
        }
    }

    /// Appends OUTCOME for the subject's running step, and uses up any approval of it.
    fn end_step(&mut self, name: &SubjectName, outcome: ActionOutcome, detail: &str) -> Option<StepEnd> {
        let acting = self.running_action_mut(name)?.clone();
        let subject = self.subject_mut(name);
        subject.approval = None;

        let after = subject.unit.map(|unit| unit.incarnation);
        let blank = self.blank_receipt(name, ReceiptKind::Outcome, acting.attempt, acting.class, acting.incarnation);
        let action = blank.action;
        let record = self.append_end_receipt(acting.intent, outcome, detail, Receipt { after, ..blank });
        self.running_action_mut(name)?.phase = ActionPhase::Closing { record, aborted: false };

        let took = self.now.saturating_since(acting.certified_at);
        self.emit_event(WardenEvent::Repaired {
            subject: name.clone(),
            action,
            outcome,
            took,
            detection: acting.detection,
        });
        let ending = StepEnding::Ran(outcome);
        Some(StepEnd { subject: name.clone(), step: acting.attempt.rung, action, ending, detail: detail.to_owned() })
    }

    /// Refunds the subject's running step, which has changed nothing, and appends ABORT.
    pub(super) fn abort_step(&mut self, name: &SubjectName, why: Refusal, detail: &str) -> Option<StepEnd> {
        let acting = self.running_action_mut(name)?.clone();
        self.refund_step(name, self.subjects[name].step_under_way?, &acting);

        let blank = self.blank_receipt(name, ReceiptKind::Abort, acting.attempt, acting.class, acting.incarnation);
        let action = blank.action;
        let record = self.append_end_receipt(acting.intent, ActionOutcome::Aborted, detail, blank);
        self.running_action_mut(name)?.phase = ActionPhase::Closing { record, aborted: true };

        self.emit_event(WardenEvent::Refused { subject: name.clone(), reason: why.as_str() });
        let ending = StepEnding::Aborted(why);
        Some(StepEnd { subject: name.clone(), step: acting.attempt.rung, action, ending, detail: detail.to_owned() })
    }

    fn append_end_receipt(&mut self, intent: u64, outcome: ActionOutcome, detail: &str, blank: Receipt) -> u64 {
        let detail = truncate_detail(detail);
        self.append_receipt(Receipt { outcome: Some(outcome), intent: Some(intent), detail, ..blank })
    }

    /// Starts a new round for the invocation that systemd now reports, if the end of the subject's step is on disk.
    pub fn start_round_after_step(&mut self, name: &SubjectName) -> Option<NextRound> {
        let subject = &self.subjects[name];
        let (record, attempt, class, not_run) = match subject.state {
            EpisodeState::Acting(RunningAction {
                phase: ActionPhase::Closing { record, aborted },
                attempt,
                class,
                ..
            }) => (record, attempt, class, aborted.then_some(StateReason::Aborted)),
            EpisodeState::Reconciling { closing: Some((record, outcome)), attempt, class, .. } => {
                (record, attempt, class, (outcome != ActionOutcome::Inferred).then_some(StateReason::Abandoned))
            }
            _ => return None,
        };
        if record > self.journal.synced_seq {
            return None;
        }

        let kind = self.subject_mut(name).step_under_way.take()?;
        if kind == StepKind::Retry && not_run.is_none() {
            self.delay_next_retry(name);
        }
        self.start_round(name);

        let subject = self.subject_mut(name);
        let mut replaced_run = None;
        if let Some(unit) = subject.unit
            && unit.incarnation != subject.episode.incarnation
        {
            replaced_run = Some(subject.episode.incarnation);
            subject.episode.incarnation = unit.incarnation;
            subject.verdicts.clear();
            subject.approval = None;
        }
        Some(NextRound { attempt, class, not_run_reason: not_run, replaced_run })
    }

    /// Appends a second OUTCOME, which says that no quorum could tell whether the step helped. Does nothing unless the
    /// subject is in the state `Unconfirmed`.
    pub fn record_unconfirmed_outcome(&mut self, name: &SubjectName) {
        if let EpisodeState::Unconfirmed { attempt, class, incarnation, .. } = self.subjects[name].state
            && self.journal.is_usable()
        {
            let blank = self.blank_receipt(name, ReceiptKind::Outcome, attempt, class, incarnation);
            self.append_receipt(Receipt {
                outcome: Some(ActionOutcome::Unconfirmed),
                after: Some(incarnation),
                ..blank
            });
        }
    }

    /// Takes over an INTENT that the last warden left without an outcome. A runbook's command ends at once.
    pub(super) fn recover_open_intent(&mut self, open: &OpenIntent) -> Option<RunbookCommandEnd> {
        let Some(receipt) = self.open_own_receipt(&open.receipt) else {
            let damage = format!("the INTENT at record {} is not signed by this warden's key", open.seq);
            self.journal.damage = Some(damage);
            return None;
        };
        if RunbookEntry::is_in_receipt(&open.receipt) {
            return self.reconcile_command(&receipt, RunbookEntry::from_receipt(&open.receipt));
        }

        let Receipt { subject: ref name, episode, rung, round, before, class, action, .. } = *receipt;
        let attempt = Attempt { episode, rung, round };
        let until = self.now + self.policy.timing.act_timeout;
        if let Some(subject) = self.subjects.get_mut(name) {
            subject.step_under_way = Some(StepKind::Ladder);
            subject.reason = StateReason::WardenRestarted;
            subject.state =
                EpisodeState::Reconciling { intent: open.seq, attempt, before, class, action, until, closing: None };
        } else {
            let text = format!("the warden was restarted, and {name} is no longer configured");
            let blank = self.blank_receipt(name, ReceiptKind::Outcome, attempt, class, before);
            self.append_end_receipt(open.seq, ActionOutcome::Unconfirmed, &text, Receipt { action, ..blank });
        }
        None
    }

    /// Appends the OUTCOME of a step that began before the warden restarted. The step is inferred to have run if the
    /// unit has a new invocation, and is otherwise abandoned.
    fn reconcile_step(&mut self, name: &SubjectName) -> Option<StepEnd> {
        let subject = self.subject_mut(name);
        let EpisodeState::Reconciling { intent, attempt, before, class, action, .. } = subject.state else {
            return None;
        };
        let after = subject.unit?.incarnation;
        let outcome = if after != before { ActionOutcome::Inferred } else { ActionOutcome::Abandoned };

        if outcome == ActionOutcome::Abandoned && action.starts_anew(class) {
            // The unit has not restarted, so the step did not happen.
            subject.used_copy_steps.remove(&attempt.rung);
            self.mark_steps_untried(name, &[attempt.rung]);
        }

        let detail = "the warden was restarted".to_owned();
        let blank = self.blank_receipt(name, ReceiptKind::Outcome, attempt, class, before);
        let record = self.append_end_receipt(intent, outcome, &detail, Receipt { action, after: Some(after), ..blank });
        if let EpisodeState::Reconciling { closing, .. } = &mut self.subject_mut(name).state {
            *closing = Some((record, outcome));
        }
        Some(StepEnd {
            subject: name.clone(),
            step: attempt.rung,
            action,
            ending: StepEnding::Reconciled(outcome),
            detail,
        })
    }
}

/// Why a unit is down again right after its restart.
fn start_failure_text(unit: &UnitState) -> String {
    if unit.stop_requested {
        return "the unit was stopped right after the restart".to_owned();
    }

    match unit.last_exit {
        LastExit::Code(status) => format!("the new process exited with status {status}"),
        LastExit::Signal(signal) => format!("the new process was killed by signal {signal}"),
        LastExit::StartLimit => "the unit hit its start limit".to_owned(),
        LastExit::Dependency => "a dependency or condition of the unit failed".to_owned(),
        LastExit::None => "the unit is not running after the restart".to_owned(),
    }
}
