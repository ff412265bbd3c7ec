//! Ends a ladder step with its OUTCOME, or with ABORT if nothing was changed.
//!
//! The step keeps its slot until then (rule S5). The next round begins only once that receipt is on disk (rules S2 and
//! S9). A step that a restart of the warden has interrupted is never run again.

use super::journal::truncate_detail;
use super::{CommandEnd, Kernel, Refusal, StepKind, Subject, Trusted, WardenEvent};
use crate::protocol::codec::StatementCodec;
use crate::protocol::episode::{Acting, Attempt, Phase, State};
use crate::protocol::evidence::{Activity, FaultClass, LastExit, UnitState};
use crate::protocol::record::OpenIntent;
use crate::protocol::runbook::entry::Entry;
use crate::protocol::statement::{ActionKind, Outcome, Receipt, ReceiptKind};
use crate::protocol::types::{Incarnation, Rung, SubjectName};
use crate::protocol::why::Why;
use std::time::Duration;

/// How long the end of a repair's systemd job is awaited.
const MAX_JOB: Duration = Duration::from_hours(1);

/// Why an action did not succeed.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum NotDone {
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
    pub ending: Ending,
    pub detail: String,
}

#[derive(Clone, Copy, Debug)]
pub enum Ending {
    Ran(Outcome),
    Aborted(Refusal),
    /// The warden was restarted meanwhile.
    Reconciled(Outcome),
}

/// A step whose end receipt is on disk. The proposers must now choose the subject's state.
#[derive(Clone, Copy, Debug)]
pub struct NextRound {
    pub attempt: Attempt,
    pub class: FaultClass,
    /// Set if the step did not run.
    pub not_run: Option<Why>,
    /// The invocation that the episode followed until now, if the unit has a new one.
    pub replaced_run: Option<Incarnation>,
}

impl<C: StatementCodec, P> Kernel<C, P> {
    /// Takes the executor's result, if it is that of a ladder step.
    pub fn take_result(
        &mut self,
        _: Trusted,
        attempt: Attempt,
        result: &Result<(), NotDone>,
        output: &str,
    ) -> Option<StepEnd> {
        let name = &self.acting_on(attempt, &Phase::Executing)?.0.name.clone();
        match result {
            Err(NotDone::Untouched(text)) => self.abort(name, Refusal::Untouched, text),
            Err(NotDone::NotAsked(text)) => self.abort(name, Refusal::NotAsked, text),
            Err(NotDone::Failed(text)) if text.trim().is_empty() => {
                self.close(name, Outcome::Failed, "the executor reported a failure without a message")
            }
            Err(NotDone::Failed(text)) => self.close(name, Outcome::Failed, text),
            Ok(()) => {
                self.acting_mut(name)?.output = Some(output.to_owned());
                self.close_if_complete(name)
            }
        }
    }

    /// The action may or may not have run. It is not repeated.
    pub fn take_lost_result(&mut self, _: Trusted, attempt: Attempt, why: &str) -> Option<StepEnd> {
        let name = &self.acting_on(attempt, &Phase::Executing)?.0.name.clone();
        self.close(name, Outcome::Unconfirmed, why)
    }

    /// Appends OUTCOME if the result is known. A plain restart succeeds as soon as the unit's new invocation is active.
    /// Any other result also needs the executor's reply.
    pub fn close_if_complete(&mut self, name: &SubjectName) -> Option<StepEnd> {
        let subject = self.subjects.get(name)?;
        let State::Acting(Acting { attempt, incarnation, class, phase: Phase::Executing, output, .. }) = &subject.state
        else {
            return None;
        };
        let action = &subject.step(attempt.rung)?.action;
        let printed = output.clone().unwrap_or_default();

        // Count the start as failed only if the unit is down and has no pending job. A unit can look down during a
        // successful start, because systemd announces the new invocation before the process runs, and the executor's
        // reply can overtake systemd's next D-Bus signal.
        let stays_down =
            |unit: &UnitState| matches!(unit.activity, Activity::Failed | Activity::Inactive) && !unit.job_pending;
        let (outcome, detail) = match subject.unit.filter(|unit| unit.incarnation != *incarnation) {
            _ if !action.starts_anew(*class) => (Outcome::Ok, printed),
            Some(unit) if unit.activity == Activity::Active => (Outcome::Ok, printed),
            Some(unit) if stays_down(&unit) && output.is_some() => {
                (Outcome::Failed, format!("{}\n{printed}", start_failure(&unit)).trim_end().to_owned())
            }
            _ => return None,
        };
        if output.is_some() || action.kind().is_restart() { self.close(name, outcome, &detail) } else { None }
    }

    /// Whether [`Self::follow_step`] has anything to do.
    pub fn is_step_due(&self, subject: &Subject<P>) -> bool {
        match &subject.state {
            _ if !self.journal.is_usable() => false,
            State::Acting(Acting { phase: Phase::Rereading, slot_until: due, .. })
            | State::Acting(Acting { phase: Phase::Executing, deadline: due, .. }) => self.now >= *due,
            // Wait for the unit's pending systemd job. A start may hang for ever, so wait for it only until the
            // deadline. A stop has no deadline, because a start may still follow it.
            State::Reconciling { until, closing: None, .. } => subject
                .unit
                .is_some_and(|unit| !unit.job_pending || (unit.activity == Activity::Activating && self.now >= *until)),
            _ => false,
        }
    }

    /// Handles a step that has missed its deadline, or that an earlier warden began.
    pub fn follow_step(&mut self, name: &SubjectName) -> Option<StepEnd> {
        let subject = Some(&self.subjects[name]).filter(|subject| self.is_step_due(subject))?;
        let State::Acting(acting) = &subject.state else { return self.reconcile(name) };

        if acting.phase == Phase::Rereading {
            self.abort(name, Refusal::TooLate, Refusal::TooLate.as_str())
        } else if subject.may_be_in_job() && self.now < acting.certified_at + MAX_JOB {
            self.acting_mut(name)?.deadline = self.now + self.policy.timing.act_timeout;
            None
        } else if subject.unit.is_none() {
            self.close(name, Outcome::Unconfirmed, "no result in time, and the unit's state is unknown")
        } else if subject.may_be_in_job() {
            self.close(name, Outcome::Unconfirmed, "systemd has not finished the job")
        } else {
            self.close(name, Outcome::Failed, "no new process within act_timeout")
        }
    }

    fn close(&mut self, name: &SubjectName, outcome: Outcome, detail: &str) -> Option<StepEnd> {
        let acting = self.acting_mut(name)?.clone();
        let subject = self.subject_mut(name);
        subject.approved = None;

        let after = subject.unit.map(|unit| unit.incarnation);
        let blank = self.blank_receipt(name, ReceiptKind::Outcome, acting.attempt, acting.class, acting.incarnation);
        let action = blank.action;
        let record = self.append_end(acting.intent, outcome, detail, Receipt { after, ..blank });
        self.acting_mut(name)?.phase = Phase::Closing { record, aborted: false };

        let took = self.now.saturating_since(acting.certified_at);
        self.report(WardenEvent::Repaired {
            subject: name.clone(),
            action,
            outcome,
            took,
            detection: acting.detection,
        });
        let ending = Ending::Ran(outcome);
        Some(StepEnd { subject: name.clone(), step: acting.attempt.rung, action, ending, detail: detail.to_owned() })
    }

    pub(super) fn abort(&mut self, name: &SubjectName, why: Refusal, detail: &str) -> Option<StepEnd> {
        let acting = self.acting_mut(name)?.clone();
        self.refund_step(name, self.subjects[name].under_way?, &acting);

        let blank = self.blank_receipt(name, ReceiptKind::Abort, acting.attempt, acting.class, acting.incarnation);
        let action = blank.action;
        let record = self.append_end(acting.intent, Outcome::Aborted, detail, blank);
        self.acting_mut(name)?.phase = Phase::Closing { record, aborted: true };

        self.report(WardenEvent::Refused { subject: name.clone(), reason: why.as_str() });
        let ending = Ending::Aborted(why);
        Some(StepEnd { subject: name.clone(), step: acting.attempt.rung, action, ending, detail: detail.to_owned() })
    }

    fn append_end(&mut self, intent: u64, outcome: Outcome, detail: &str, blank: Receipt) -> u64 {
        let detail = truncate_detail(detail);
        self.append_receipt(Receipt { outcome: Some(outcome), intent: Some(intent), detail, ..blank })
    }

    /// Starts a new round for the invocation that systemd now reports, if the end of the subject's step is on disk.
    pub fn next_round(&mut self, name: &SubjectName) -> Option<NextRound> {
        let subject = &self.subjects[name];
        let (record, attempt, class, not_run) = match subject.state {
            State::Acting(Acting { phase: Phase::Closing { record, aborted }, attempt, class, .. }) => {
                (record, attempt, class, aborted.then_some(Why::Aborted))
            }
            State::Reconciling { closing: Some((record, outcome)), attempt, class, .. } => {
                (record, attempt, class, (outcome != Outcome::Inferred).then_some(Why::Abandoned))
            }
            _ => return None,
        };
        if record > self.journal.synced {
            return None;
        }

        if self.subject_mut(name).under_way.take()? == StepKind::Retry && not_run.is_none() {
            self.count_retry(name);
        }
        self.new_round(name);

        let subject = self.subject_mut(name);
        let new_run = subject.unit.map(|unit| unit.incarnation).filter(|run| *run != subject.episode.incarnation);
        let replaced_run = new_run.map(|run| std::mem::replace(&mut subject.episode.incarnation, run));
        if replaced_run.is_some() {
            subject.words.clear();
            subject.approved = None;
        }
        Some(NextRound { attempt, class, not_run, replaced_run })
    }

    /// Records that no quorum could tell whether a step helped, if the subject is in that state.
    pub fn record_unconfirmed(&mut self, name: &SubjectName) {
        if let State::Unconfirmed { attempt, class, incarnation, .. } = self.subjects[name].state
            && self.journal.is_usable()
        {
            let blank = self.blank_receipt(name, ReceiptKind::Outcome, attempt, class, incarnation);
            self.append_receipt(Receipt { outcome: Some(Outcome::Unconfirmed), after: Some(incarnation), ..blank });
        }
    }

    /// Takes over an INTENT that the last warden left without an outcome. A runbook's command ends at once.
    pub(super) fn reconcile_later(&mut self, open: &OpenIntent) -> Option<CommandEnd> {
        let Some(receipt) = self.own_receipt(&open.receipt) else {
            let damage = format!("the INTENT at record {} is not signed by this warden's key", open.seq);
            self.journal.damage = Some(damage);
            return None;
        };
        if Entry::is_in(&open.receipt) {
            return self.reconcile_command(&receipt, Entry::of(&open.receipt));
        }

        let Receipt { subject: ref name, episode, rung, round, before, class, action, .. } = *receipt;
        let attempt = Attempt { episode, rung, round };
        let until = self.now + self.policy.timing.act_timeout;
        if let Some(subject) = self.subjects.get_mut(name) {
            subject.under_way = Some(StepKind::Ladder);
            subject.reason = Why::WardenRestarted;
            subject.state =
                State::Reconciling { intent: open.seq, attempt, before, class, action, until, closing: None };
        } else {
            let text = format!("the warden was restarted, and {name} is no longer configured");
            let blank = self.blank_receipt(name, ReceiptKind::Outcome, attempt, class, before);
            self.append_end(open.seq, Outcome::Unconfirmed, &text, Receipt { action, ..blank });
        }
        None
    }

    /// Records whether a step that began before the warden restarted was carried out.
    fn reconcile(&mut self, name: &SubjectName) -> Option<StepEnd> {
        let subject = self.subject_mut(name);
        let State::Reconciling { intent, attempt, before, class, action, .. } = subject.state else { return None };
        let after = subject.unit?.incarnation;
        let outcome = if after != before { Outcome::Inferred } else { Outcome::Abandoned };

        if outcome == Outcome::Abandoned && action.starts_anew(class) {
            // The unit has not restarted, so the step did not happen.
            subject.copies.remove(&attempt.rung);
            self.forget_steps(name, &[attempt.rung]);
        }

        let detail = "the warden was restarted".to_owned();
        let blank = self.blank_receipt(name, ReceiptKind::Outcome, attempt, class, before);
        let record = self.append_end(intent, outcome, &detail, Receipt { action, after: Some(after), ..blank });
        if let State::Reconciling { closing, .. } = &mut self.subject_mut(name).state {
            *closing = Some((record, outcome));
        }
        Some(StepEnd { subject: name.clone(), step: attempt.rung, action, ending: Ending::Reconciled(outcome), detail })
    }
}

/// Why a unit is down again right after its restart.
fn start_failure(unit: &UnitState) -> String {
    match unit.last_exit {
        _ if unit.stop_requested => "the unit was stopped right after the restart".to_owned(),
        LastExit::Code(status) => format!("the new process exited with status {status}"),
        LastExit::Signal(signal) => format!("the new process was killed by signal {signal}"),
        LastExit::StartLimit => "the unit hit its start limit".to_owned(),
        LastExit::Dependency => "a dependency or condition of the unit failed".to_owned(),
        LastExit::None => "the unit is not running after the restart".to_owned(),
    }
}
