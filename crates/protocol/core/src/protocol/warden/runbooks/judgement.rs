//! Verifies each runbook that has run, and then keeps it, undoes it or leaves it in place.
//!
//! A subject may have two faults, so a step that did not help stays in place while the other applicable runbooks run.
//! Such steps form a *chain*, of which only the newest is judged. If it is kept, all are. Otherwise they are undone one
//! by one, newest first. A preventive runbook is judged by itself.
//!
//! | phase | event | next |
//! |---|---|---|
//! | Verifying | the subject recovered | ended: kept, or left in place if the step had already failed to help |
//! | Verifying | the subject worked, then failed although the precondition is false | ended: left in place |
//! | Verifying | the precondition is false, there is no undo, and k3s fails on an empty key | ended: left in place |
//! | Verifying | a preventive runbook has no undo, and its problem is back, or the subject has another | ended: left in place |
//! | Verifying | the subject did not recover, and no other runbook will start | UndoDue |
//! | Verifying | another subject got worse | UndoDue |
//! | UndoDue | the limit on concurrent repairs allows it | Undoing; if there is no undo, ended: left in place |
//! | UndoDue | the operator holds, stops or restarts the subject | Verifying |
//! | UndoLost | the subject recovered | ended: left as it is |
//! | UndoLost | the subject did not recover | ended: the subject is held |
//! | any of these | the subject was held or stopped for an hour | ended: left in place |

use super::super::facts::UndoResult;
use super::super::{EpisodeState, Subject, Warden};
use super::blame::BLAME_WINDOW;
use crate::protocol::codec::StatementCodec;
use crate::protocol::evidence::{Activity, FaultClass, Reason, Remedy};
use crate::protocol::policy::{Mode, SubjectKind};
use crate::protocol::runbook::entry::{RunbookEvent, RunbookTransaction, TransactionPhase};
use crate::protocol::runbook::verification::{MAX_PAUSE, SampledHealth, VerificationResult, VerificationSample};
use crate::protocol::runbook::{ChosenBy, Runbook};
use crate::protocol::statement::ActionOutcome;
use crate::protocol::types::Rung;
use crate::protocol::why::StateReason;
use std::time::Duration;

impl<C: StatementCodec> Warden<C> {
    pub(super) fn judge_transactions(&mut self) {
        let newest_first = self.kernel.runbooks().saved.transactions.iter().rev();
        for name in newest_first.map(|transaction| transaction.runbook.name.clone()).collect::<Vec<_>>() {
            self.judge_transaction(&name);
        }
    }

    /// Verifies one open runbook, and keeps it, undoes it or leaves it in place once that can be decided. The table at
    /// the top of this module lists the cases.
    fn judge_transaction(&mut self, runbook: &str) {
        let Some(transaction) = self.kernel.runbooks().saved.transaction(runbook).cloned() else { return };
        let name = &transaction.runbook.subject;
        let is_command_running = self.kernel.runbooks().running_runbook(Some(name)).is_some();
        let has_successor = self.kernel.runbooks().saved.later_transaction_in_chain(&transaction).is_some();
        if is_command_running || has_successor {
            return;
        }
        let Some(subject) = self.kernel.subjects().get(name) else {
            return self.leave_runbook_in_place(&transaction, "its subject is no longer configured");
        };

        let newly_failing = self.newly_failing_subject(&transaction);
        let sample = self.verification_sample(subject, &transaction.runbook, newly_failing.is_some());
        let is_stuck_starting = self.is_stuck_starting(subject);
        let timeout = self.confirmation_timeout(subject);
        let verification = self.runbook_proposer.verifications.entry(runbook.to_owned()).or_default();
        let decision = verification.record_sample(self.kernel.now(), sample, transaction.runbook.verify, timeout);
        let verification = *verification;

        if verification.paused_for >= MAX_PAUSE {
            return self.leave_runbook_in_place(&transaction, "the subject has been held or stopped for an hour");
        }
        if transaction.phase == TransactionPhase::UndoDue {
            if !sample.is_paused && decision != Some(VerificationResult::Restarted) {
                return self.undo_when_possible(&transaction);
            }
            // The operator may be fixing the subject by hand, so check its health again first.
            self.runbook_proposer.verifications.remove(runbook);
            return self.kernel.record_runbook_judgement(runbook, TransactionPhase::Verifying, transaction.failure);
        }

        // Undoing a fix that works is sure to do harm. So once the step has worked, stop blaming it for other subjects'
        // new faults.
        if verification.elapsed >= BLAME_WINDOW || (verification.has_worked && transaction.had_fault()) {
            self.unwatch_healthy_subjects(&transaction);
        }
        // A preventive runbook can start before a fault is agreed. The last repair of the incidents is then an earlier one.
        let has_new_fault = self.subject(name).proposer.incidents.repairs.has_new_fault_since_repair();
        let has_worked = verification.has_worked || (has_new_fault && !transaction.runbook.preventive);
        if sample.is_failing()
            && self.is_original_fault_gone(&transaction)
            && (has_worked || self.has_repairable_empty_key(&transaction))
        {
            let sign = if has_worked { "worked after it" } else { "also has an empty key" };
            let why = format!("{name} {sign}, and its next failure is handled as a new fault");
            return self.end_runbook_chain(&transaction, RunbookEvent::Left, ActionOutcome::Unconfirmed, &why);
        }

        if let Some(why) = self.reason_to_stop_judging(&transaction, sample, decision) {
            return self.end_runbook_chain(&transaction, RunbookEvent::Left, ActionOutcome::Unconfirmed, &why);
        }

        let failure = match decision {
            Some(VerificationResult::Keep) if transaction.failure.is_some() => {
                return self.leave_runbook_in_place(&transaction, "the subject has recovered since");
            }
            Some(VerificationResult::Keep) => {
                return self.end_runbook_chain(&transaction, RunbookEvent::Kept, ActionOutcome::Ok, "");
            }
            Some(VerificationResult::Worse) => {
                let Some(harmed) = newly_failing else { return };
                self.blame_step(&transaction, &harmed);
                format!("{harmed} began to fail after it")
            }
            Some(VerificationResult::Unconfirmed) => "no quorum confirmed that it helped".to_owned(),
            Some(VerificationResult::NotHelped) => format!("{name} did not recover"),
            Some(VerificationResult::Restarted) => {
                return self.handle_runbook_failure(
                    &transaction,
                    format!("{name} still failed when it was restarted by hand"),
                    None,
                );
            }
            None if verification.has_new_run() && self.has_quorum_for_other_runbook(&transaction) => {
                format!("{name} still failed, and another runbook applied")
            }
            None if sample.is_paused || !sample.is_failing() => return,
            None if is_stuck_starting => format!("{name} did not finish starting"),
            None if verification.keeps_crashing() => format!("{name} kept crashing"),
            None => return,
        };
        self.handle_runbook_failure(&transaction, failure, decision);
    }

    /// Why nothing is left to judge of a preventive runbook without an undo. A failing subject has its own repair and
    /// its own page, and a problem that has come back needs the runbook again.
    fn reason_to_stop_judging(
        &mut self,
        transaction: &RunbookTransaction,
        sample: VerificationSample,
        decision: Option<VerificationResult>,
    ) -> Option<String> {
        let Runbook { name, subject, preventive, undo, .. } = &transaction.runbook;
        if !preventive || !undo.is_empty() || transaction.failure.is_some() {
            return None;
        }

        let precondition = self.agreed_precondition(self.subject(subject), self.kernel.runbooks().index_of(name)?);
        let verification = self.runbook_proposer.verifications.get_mut(name)?;
        verification.was_cleared |= precondition == Some(false);
        if verification.was_cleared && precondition == Some(true) {
            return Some("its problem has come back".to_owned());
        }

        let has_other_fault = match decision? {
            VerificationResult::Restarted => true,
            VerificationResult::NotHelped | VerificationResult::Worse => sample.is_failing(),
            VerificationResult::Keep | VerificationResult::Unconfirmed => false,
        };
        let why = format!("its precondition is false, so the failure of {subject} is handled as a new fault");
        (has_other_fault && verification.was_cleared).then_some(why)
    }

    /// Records that a step has not helped, which lets the next runbook start. With a `decision`, its undo becomes due
    /// too, unless another runbook is expected to run first. If its undo's result was lost, holds the subject.
    fn handle_runbook_failure(
        &mut self,
        transaction: &RunbookTransaction,
        failure: String,
        decision: Option<VerificationResult>,
    ) {
        let Runbook { name, subject, preventive, .. } = &transaction.runbook;
        if transaction.failure.is_none() {
            self.kernel.record_runbook_judgement(name, transaction.phase, Some(failure.clone()));
            self.reset_voting_and_ballots(subject, true);
        }
        let Some(decision) = decision else { return };
        if transaction.phase == TransactionPhase::UndoLost {
            return self.give_up_undo(transaction, &format!("its result was lost, and {failure}"));
        }

        let may_be_followed = decision != VerificationResult::Worse && transaction.charged && !preventive;
        if !(may_be_followed && self.is_runbook_start_likely(subject)) {
            self.kernel.record_runbook_judgement(name, TransactionPhase::UndoDue, Some(failure));
            self.judge_transaction(name);
        }
    }

    /// Whether a quorum backs another runbook for the subject's fault. Preventive runbooks are left out on both sides.
    fn has_quorum_for_other_runbook(&self, transaction: &RunbookTransaction) -> bool {
        let subject = self.subject(&transaction.runbook.subject);
        let is_backed_repair = |index: usize| {
            !self.kernel.runbooks().configured[index].preventive
                && self.quorum_backed_proposal(subject, index).is_some()
        };
        !transaction.runbook.preventive
            && self.candidate_runbooks(subject, ChosenBy::Check).into_iter().any(is_backed_repair)
    }

    /// How long to wait for a quorum to confirm a recovery.
    fn confirmation_timeout(&self, subject: &Subject) -> Duration {
        let timing = &self.policy.timing;
        let has_ticks = matches!(subject.policy.kind, SubjectKind::Wrapper(_));
        timing.unconfirmed_max + if has_ticks { timing.tick_limit } else { Duration::ZERO }
    }

    /// The subject's present condition, as input to the verification of `runbook`.
    fn verification_sample(&self, subject: &Subject, runbook: &Runbook, is_worse: bool) -> VerificationSample {
        let is_solved = || {
            self.kernel
                .runbooks()
                .index_of(&runbook.name)
                .is_none_or(|index| self.is_runbook_problem_solved(subject, index))
        };
        // While k3s starts, the agents still report its crash loop from before the step. After a lost result, the
        // step's command may still be running.
        let is_too_early = self.now() < self.kernel.runbooks().interrupted_until
            || subject.unit.is_some_and(|unit| unit.activity == Activity::Activating || unit.job_pending);
        let health = if self.is_stuck_starting(subject) {
            SampledHealth::Failing
        } else {
            match self.health_for_runbooks(subject) {
                SampledHealth::Healthy if !is_solved() => SampledHealth::Unknown,
                SampledHealth::Failing | SampledHealth::Dead if is_too_early => SampledHealth::Unknown,
                health => health,
            }
        };
        let is_paused = self.kernel.is_stopping() || self.kernel.is_held_or_stopped(subject);
        VerificationSample {
            health,
            restarts: subject.unit.map(|unit| unit.restarts),
            run: subject.episode.incarnation,
            is_worse,
            is_paused,
        }
    }

    /// Whether the unit has been starting for longer than k3s, the slowest subject, gets after a repair.
    fn is_stuck_starting(&self, subject: &Subject) -> bool {
        let limit = self.policy.timing.settle(FaultClass::Broken, &SubjectKind::K3s);
        let Some(unit) = subject.unit else { return false };
        unit.activity == Activity::Activating && unit.began_at.is_some_and(|began| self.now() >= began + limit)
    }

    /// Whether the runbook's precondition is now false, so that the fault which its step fixed is still gone. An undo
    /// would then only add the old fault to the new one.
    fn is_original_fault_gone(&self, transaction: &RunbookTransaction) -> bool {
        let subject = self.subject(&transaction.runbook.subject);
        let index = self.kernel.runbooks().index_of(&transaction.runbook.name);
        transaction.had_fault() && index.is_some_and(|index| self.agreed_precondition(subject, index) == Some(false))
    }

    /// Whether k3s now fails on an empty key that an untried ladder step can move aside, and no undo is lost by letting
    /// the ladder do so. One power cut can empty several files.
    fn has_repairable_empty_key(&self, transaction: &RunbookTransaction) -> bool {
        let subject = self.subject(&transaction.runbook.subject);
        let mut steps = (0..).map(Rung).zip(&subject.policy.ladder);

        !self.kernel.runbooks().may_act_on(&subject.name)
            && self.kernel.quorum_reports(subject, |verdict| verdict.reason == Reason::EmptyFile)
            && steps.any(|(number, step)| {
                step.action.provides_remedy(Remedy::MoveAside) && !subject.ledger.has_tried(number)
            })
    }

    /// Proposes the runbook's undo once a slot is free. If no undo can run, ends the transaction instead.
    fn undo_when_possible(&mut self, transaction: &RunbookTransaction) {
        let Runbook { name, subject, undo, .. } = &transaction.runbook;
        if self.kernel.is_busy_for_command(self.subject(subject)) || self.now() < self.kernel.runbooks().retry_from {
            return;
        }

        if undo.is_empty() {
            return self.leave_runbook_in_place(transaction, "it has no undo");
        }
        if self.policy.mode == Mode::Observe {
            return self.leave_runbook_in_place(transaction, "the node is now in observe mode");
        }

        let is_same = |runbook: &Runbook| (&runbook.name, &runbook.subject, &runbook.undo) == (name, subject, undo);
        match self.kernel.runbooks().configured.iter().position(is_same) {
            Some(index) => self.propose_undo(subject, index),
            None => {
                self.give_up_undo(
                    transaction,
                    &format!("the configuration no longer has its undo command: {}", undo.join(" ")),
                );
            }
        }
    }

    /// Ends a transaction whose undo has failed or cannot run, holds its subject, and records the failure.
    fn give_up_undo(&mut self, transaction: &RunbookTransaction, why: &str) {
        self.kernel.give_up_undo(&transaction.runbook.name);
        self.runbook_proposer.verifications.remove(&transaction.runbook.name);
        self.note_runbook_failure(transaction, UndoResult::Failed(self.runbook_proposer.quoted(why).into()));
        self.kernel.record_runbook_event(
            &transaction.runbook.subject,
            Some(&transaction.runbook.name),
            RunbookEvent::UndoRan,
            ActionOutcome::Failed,
            why,
        );
    }

    /// Ends a runbook's run without undoing its step. The step is not known to have helped.
    fn leave_runbook_in_place(&mut self, transaction: &RunbookTransaction, because: &str) {
        let Runbook { name, subject, preventive, .. } = &transaction.runbook;
        self.kernel.close_runbook(name);
        let verification = self.runbook_proposer.verifications.remove(name).unwrap_or_default();
        // Nothing has changed on the node, so what was seen counts for the previous step too.
        if !preventive && let Some(previous) = self.kernel.runbooks().saved.transaction_chain(subject).next_back() {
            self.runbook_proposer.verifications.insert(previous.runbook.name.clone(), verification);
        }

        let outcome = if transaction.failure.is_some() { ActionOutcome::Failed } else { ActionOutcome::Unconfirmed };
        let why = match &transaction.failure {
            Some(failure) => format!("{failure}, and {because}"),
            None => because.to_owned(),
        };
        self.kernel.record_runbook_event(subject, Some(name), RunbookEvent::Left, outcome, &why);

        let undo = if transaction.phase == TransactionPhase::UndoLost {
            UndoResult::Interrupted(because.to_owned())
        } else {
            UndoResult::Skipped(because.to_owned())
        };
        self.note_runbook_failure(transaction, undo);
    }

    /// Ends a runbook after which the subject worked, and the earlier ones of its chain. Those end first, so that a
    /// power cut in between leaves the newest one to be verified again.
    fn end_runbook_chain(
        &mut self,
        transaction: &RunbookTransaction,
        event: RunbookEvent,
        outcome: ActionOutcome,
        why: &str,
    ) {
        let Runbook { name, subject, preventive, .. } = &transaction.runbook;
        let chain = self.kernel.runbooks().saved.transaction_chain(subject).map(|other| other.runbook.name.clone());
        for earlier in chain.filter(|other| other != name && !preventive).collect::<Vec<_>>() {
            self.close_transaction(&earlier);
            let why = format!("{subject} recovered only after runbook {name}");
            self.kernel.record_runbook_event(subject, Some(&earlier), event.clone(), ActionOutcome::Unconfirmed, &why);
        }

        self.close_transaction(name);
        self.rearm_runbooks(|other| {
            other.name == *name || (transaction.had_fault() && other.subject == *subject && !other.preventive)
        });
        self.kernel.record_runbook_event(subject, Some(name), event, outcome, why);
        self.reset_voting_and_ballots(subject, false);

        // A ladder step may be under way beside a preventive runbook.
        if self.subject(subject).state.class().is_none() {
            if transaction.had_fault() {
                let proposer = self.proposer_state_mut(subject);
                proposer.unjudged_step = None;
                proposer.retries = None;
                self.enter_state(subject, EpisodeState::Healthy, StateReason::RunbookHelped);
                self.kernel.refund_ladder(subject);
            }
            self.start_episode(subject);
        }
    }

    fn close_transaction(&mut self, runbook: &str) {
        self.runbook_proposer.verifications.remove(runbook);
        self.kernel.close_runbook(runbook);
    }
}
