//! Executes the repair of a confirmed fault, from its start receipt (INTENT) to its end receipt (OUTCOME, or ABORT if
//! it is cancelled). Every ladder step takes this path.
//!
//! This module implements these rules of docs/protocol.md:
//! * **S1, S4** the certificate is built from the votes that are valid at the moment INTENT is appended;
//! * **S2** nothing happens before INTENT is on disk. Each (episode, step, round) gets at most one INTENT, because a
//!   new round starts after every OUTCOME and ABORT;
//! * **S3** the unit's state, pending job and invocation ID, and any hold, are checked again after INTENT is on disk.
//!   Any change causes an ABORT;
//! * **S6** the repair is charged to the budget in the journal before INTENT. An ABORT refunds that charge and doubles
//!   the cool-down;
//! * **S9** OUTCOME or ABORT is on disk before its receipt or the next round's nonce is published.

use super::api::NotDone;
use super::budgets::Cost;
use super::facts::{Obstacle, SetbackKind};
use super::permit::ActionPermit;
use super::{Refusal, State, Subject, Warden, WardenEffect, WardenEvent};
use crate::protocol::codec::StatementCodec;
use crate::protocol::episode::{Acting, Attempt, Fruitless, Phase};
use crate::protocol::evidence::{Activity, FaultClass, LastExit, UnitReading, UnitState, classify_unit};
use crate::protocol::policy::{Action, SubjectKind};
use crate::protocol::record::OpenIntent;
use crate::protocol::runbook::entry::Entry;
use crate::protocol::statement::{ActionCertificate, ActionKind, JournalHead, Outcome, Receipt, ReceiptKind};
use crate::protocol::types::{Digest, Incarnation, SubjectName};
use std::time::Duration;

impl Subject {
    /// Whether systemd may still be stopping or starting the unit. No unit can be read while systemd reloads. A k3s that
    /// hangs in its start is left to its ladder.
    pub(super) fn may_be_in_job(&self) -> bool {
        self.policy.kind != SubjectKind::K3s && self.unit.is_none_or(|unit| unit.job_pending && !unit.is_running())
    }
}

impl<C: StatementCodec> Warden<C> {
    /// Starts a repair: charges the budgets and writes the INTENT record with the votes that authorise it. From now on
    /// the repair counts against the limit on concurrent repairs.
    pub(super) fn write_intent(&mut self, name: &SubjectName) {
        let State::Certified(certified) = self.subjects[name].state.clone() else { return };
        let Some(certificate) = self.certificate(&self.subjects[name], certified.class) else { return };
        let accumulated = self.accumulated();
        let timing = self.policy.timing;
        let is_retry = self.is_retrying(name);
        self.note_repair(name);

        let subject = self.subjects.get_mut(name).expect("callers pass a configured subject");
        if !is_retry {
            subject.ledger.try_rung(subject.episode.rung);
        }
        subject.acted = true;
        let attempt = subject.attempt();
        let incarnation = subject.episode.incarnation;
        let class = certified.class;
        let on_persona = subject.policy.kind.persona().is_some();
        let rung = subject.policy.ladder.get(attempt.rung.0 as usize);
        let time_limit = rung.map_or(Duration::ZERO, |rung| subject.policy.longest(&rung.action));
        let time_limit = time_limit + subject.policy.time_to_stop(class);
        self.charge(name, self.cost_of(name, attempt));

        let blank = self.blank_receipt(name, ReceiptKind::Intent, attempt, class, incarnation);
        let intent = self.append_receipt(Receipt { certificate: Some(certificate), ..blank });
        if on_persona {
            self.raise_set_epoch();
        }
        let acting = Acting {
            attempt,
            incarnation,
            class,
            phase: Phase::Intending,
            intent,
            certified_at: certified.at,
            detection: certified.detection,
            deadline: self.now + timing.act_timeout + time_limit,
            slot_until: self.now + timing.act_timeout,
            charged_at: accumulated,
            output: None,
        };
        self.enter(name, State::Acting(acting), "intent");
    }

    fn cost_of(&self, name: &SubjectName, attempt: Attempt) -> Cost {
        let subject = &self.subjects[name];
        if self.is_retrying(name) { Self::retry_cost(subject) } else { Self::step_cost(subject, attempt.rung) }
    }

    /// Continues an action whose record has now reached the disk.
    pub(super) fn continue_action(&mut self, name: &SubjectName, head: JournalHead) {
        let subject = self.subjects.get_mut(name).expect("callers pass a configured subject");
        match &mut subject.state {
            State::Acting(acting) if acting.waits_for() <= head.seq => match acting.phase {
                Phase::Intending => {
                    acting.phase = Phase::Rereading;
                    let attempt = acting.attempt;
                    self.out.push(WardenEffect::Reread { attempt, subject: name.clone() });
                }
                Phase::Closing { aborted, .. } => {
                    let class = acting.class;
                    let attempt = acting.attempt;
                    if aborted { self.retry_in_new_round(name, "aborted") } else { self.settle(name, attempt, class) }
                }
                Phase::Rereading | Phase::Executing => {}
            },
            State::Reconciling { closing: Some((seq, outcome)), attempt, class, .. } if *seq <= head.seq => {
                let attempt = *attempt;
                let class = *class;
                let outcome = *outcome;
                if outcome == Outcome::Inferred {
                    self.settle(name, attempt, class);
                } else {
                    self.retry_in_new_round(name, "abandoned");
                }
            }
            _ => {}
        }
    }

    /// Makes the final check before a repair, using the unit state just read. This is the only function that issues an
    /// [`ActionPermit`] for a ladder step.
    pub(super) fn reread(&mut self, attempt: Attempt, state: Option<UnitState>) {
        let now = self.now;
        let Some(name) = self.subject_of(attempt, &Phase::Rereading) else { return };
        if let Some(why) = self.abort_reason(&name, state.as_ref()) {
            self.abort(&name, why, why.as_str());
            return;
        }
        // Do not store the unit state that was just read, because systemd's D-Bus signals may already have delivered a
        // newer one.
        let subject = self.subjects.get_mut(&name).expect("it was just found");
        let action = subject.policy.ladder.get(attempt.rung.0 as usize).map(|rung| rung.action.clone());
        let State::Acting(acting) = &mut subject.state else { return };
        let Some(action) = action.filter(|_| now < acting.slot_until) else {
            self.abort(&name, Refusal::TooLate, "too_late");
            return;
        };
        acting.phase = Phase::Executing;
        let acting = acting.clone();
        let permit = ActionPermit::mint(&acting, &self.subjects[&name], action);
        self.out.push(WardenEffect::Act(permit));
    }

    fn abort_reason(&self, name: &SubjectName, state: Option<&UnitState>) -> Option<Refusal> {
        let subject = &self.subjects[name];
        let State::Acting(acting) = &subject.state else { return Some(Refusal::NotActing) };
        let Some(unit) = state else { return Some(Refusal::UnitUnseen) };

        let reading = classify_unit(unit, subject.policy.exit_zero, self.now);
        let as_certified = match acting.class {
            FaultClass::Crash => matches!(reading, UnitReading::Crashed(_)),
            _ => subject.policy.may_be_unwell(unit, reading),
        };
        // A pending systemd job blocks the repair, except for the start job of a unit that hangs while starting.
        let is_hung_start = unit.activity == Activity::Activating && as_certified;

        if self.damage.is_some() {
            Some(Refusal::Journal)
        } else if self.stopping {
            Some(Refusal::SystemStopping)
        } else if self.hold_on(name).is_some() {
            Some(Refusal::Hold)
        } else if unit.incarnation != acting.incarnation {
            Some(Refusal::OtherIncarnation)
        } else if unit.job_pending && !is_hung_start {
            Some(Refusal::JobPending)
        } else if let UnitReading::Operator(reason) = reading {
            Some(Refusal::by_operator(reason))
        } else if !as_certified || self.restraint(subject).is_some() {
            Some(Refusal::StateChanged)
        } else {
            None
        }
    }

    /// Handles the executor's result.
    pub(super) fn handle_result(&mut self, attempt: Attempt, result: Result<(), NotDone>, output: &str) {
        // A shutdown cancels jobs and kills commands, so a failure then says nothing about the action.
        if let Err(NotDone::Failed(why)) = &result
            && self.stopping
        {
            return self.handle_lost_result(attempt, &format!("the system is shutting down: {why}"));
        }
        let Some(name) = self.subject_of(attempt, &Phase::Executing) else {
            return self.runbook_acted(attempt, &result, output);
        };

        match result {
            // The executor changed nothing, so abort this attempt without counting the step as tried.
            Err(NotDone::Untouched(text)) => self.abort(&name, Refusal::Untouched, &text),
            Err(NotDone::NotAsked(text)) => {
                self.abort(&name, Refusal::NotAsked, &text);
                self.note_obstacle(&name, Some(Obstacle::NoExecutor(text)));
            }
            Err(NotDone::Failed(text)) if text.trim().is_empty() => {
                self.close(&name, Outcome::Failed, "the executor reported a failure without a message");
            }
            Err(NotDone::Failed(text)) => self.close(&name, Outcome::Failed, &text),
            Ok(()) => {
                if let State::Acting(acting) = &mut self.subjects.get_mut(&name).expect("it was just found").state {
                    acting.output = Some(output.to_owned());
                }
                self.close_if_complete(&name);
            }
        }
    }

    pub(super) fn handle_lost_result(&mut self, attempt: Attempt, why: &str) {
        match self.subject_of(attempt, &Phase::Executing) {
            Some(name) => self.close(&name, Outcome::Unconfirmed, why),
            None => self.runbook_ended(attempt, Outcome::Unconfirmed, why),
        }
    }

    /// Writes the action's OUTCOME if its result is known. A plain restart succeeds as soon as the unit's new
    /// invocation is active. Any other result also needs the executor's reply.
    pub(super) fn close_if_complete(&mut self, name: &SubjectName) {
        let subject = &self.subjects[name];
        let State::Acting(Acting { attempt, incarnation, class, phase: Phase::Executing, output, .. }) = &subject.state
        else {
            return;
        };
        let Some(action) = self.action_of(name, *attempt) else { return };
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
            _ => return,
        };
        if output.is_some() || action.kind().is_restart() {
            self.close(name, outcome, &detail);
        }
    }

    pub(super) fn await_job(&mut self, name: &SubjectName) {
        if let Some(State::Acting(acting)) = self.subjects.get_mut(name).map(|subject| &mut subject.state) {
            acting.deadline = self.now + self.policy.timing.act_timeout;
        }
    }

    /// Handles a repair that missed its deadline. Aborts the repair if the last check of the unit's state never
    /// returned, and otherwise records a failure.
    pub(super) fn time_out(&mut self, name: &SubjectName) {
        match &self.subjects[name].state {
            State::Acting(acting) if acting.phase == Phase::Rereading => self.abort(name, Refusal::TooLate, "too_late"),
            _ if self.subjects[name].unit.is_none() => {
                self.close(name, Outcome::Unconfirmed, "no result in time, and the unit's state is unknown");
            }
            _ if self.subjects[name].may_be_in_job() => {
                self.close(name, Outcome::Unconfirmed, "systemd has not finished the job");
            }
            _ => self.close(name, Outcome::Failed, "no new process within act_timeout"),
        }
    }

    /// Writes the OUTCOME record, and stops counting the repair against the limit on concurrent repairs. The subject's
    /// state changes only once the record is on disk.
    pub(super) fn close(&mut self, name: &SubjectName, outcome: Outcome, detail: &str) {
        let State::Acting(acting) = self.subjects[name].state.clone() else { return };
        match self.action_of(name, acting.attempt) {
            Some(Action::CopyAside { .. }) => {
                self.note_setback(name, SetbackKind::Copied { outcome, detail: detail.to_owned() });
            }
            Some(Action::Stop) => self.note_setback(name, SetbackKind::Stopped),
            Some(Action::Rollback { .. }) => self.note_rollback(name, outcome),
            _ => {}
        }
        self.note_obstacle(name, None);

        let after = self.subjects[name].unit.map(|unit| unit.incarnation);
        let subject = self.subjects.get_mut(name).expect("it is acting");
        subject.accused = None;
        subject.approved = None;

        let blank = self.blank_receipt(name, ReceiptKind::Outcome, acting.attempt, acting.class, acting.incarnation);
        let intent = Some(acting.intent);
        let detail = truncate_detail(detail);
        let seq = self.append_receipt(Receipt { outcome: Some(outcome), after, intent, detail, ..blank });

        let subject = name.clone();
        let action = self.action_kind(name, acting.attempt);
        let took = self.now.saturating_since(acting.certified_at);
        let detection = acting.detection;
        self.out.push(WardenEffect::Event(WardenEvent::Repaired { subject, action, outcome, took, detection }));

        self.wait_for_close(name, seq, false);
    }

    fn abort(&mut self, name: &SubjectName, why: Refusal, detail: &str) {
        let State::Acting(acting) = self.subjects[name].state.clone() else { return };
        let is_retry = self.is_retrying(name);
        let accumulated = self.accumulated();
        let subject = self.subjects.get_mut(name).expect("it is acting");
        if !is_retry {
            subject.ledger.untry_rung(acting.attempt.rung);
        }
        subject.ledger.wait_after_abort(&subject.policy.paced(&self.policy.timing), accumulated);
        subject.came_to(Fruitless::Abort, self.now);
        self.refund(name, self.cost_of(name, acting.attempt), acting.charged_at);
        let blank = self.blank_receipt(name, ReceiptKind::Abort, acting.attempt, acting.class, acting.incarnation);
        let outcome = Some(Outcome::Aborted);
        let intent = Some(acting.intent);
        let detail = truncate_detail(detail);
        let seq = self.append_receipt(Receipt { outcome, intent, detail, ..blank });
        self.report_refusal(name, why);
        self.wait_for_close(name, seq, true);
    }

    /// Handles the return of a stopped executor. Each repair that was aborted without it has lengthened its
    /// subject's cool-down, although nothing ran. Those cool-downs start over; budgets do not change.
    pub(super) fn executor_returned(&mut self) {
        self.forget_missing_executor();
        for subject in self.subjects.values_mut() {
            let last = subject.accused.and_then(|accused| accused.fruitless);
            if matches!(last, Some((Fruitless::Abort, ..))) {
                subject.ledger.limit_cool_down(self.policy.timing.cool_down);
                subject.accused = None;
            }
        }
    }

    fn wait_for_close(&mut self, name: &SubjectName, record: u64, aborted: bool) {
        if let Some(State::Acting(acting)) = self.subjects.get_mut(name).map(|s| &mut s.state) {
            acting.phase = Phase::Closing { record, aborted };
        }
    }

    /// Starts waiting for the agents to report whether the repair helped, once its end receipt (OUTCOME) is on disk.
    fn settle(&mut self, name: &SubjectName, attempt: Attempt, class: FaultClass) {
        if class == FaultClass::Broken {
            self.count_slow_restart(name);
        }
        self.follow_incarnation(name);
        self.without_credit.remove(name);
        self.count_retry(name);
        self.incidents_mut(name).repairs.has_run_step = true;
        let kind = &self.subjects[name].policy.kind;
        let timing = &self.policy.timing;
        // A probe's failures do not count during its grace, so nothing can be judged before that ends.
        let is_probed = class == FaultClass::Broken && *kind == SubjectKind::Unit;
        let grace = self.subjects[name].policy.written.grace.filter(|_| is_probed);
        let settle = timing.settle(class, kind) + grace.unwrap_or_default();
        // The repair of a BROKEN persona is confirmed by its next finished tick, which may take up to `tick_limit`.
        let judged_by_tick = class == FaultClass::Broken && matches!(kind, SubjectKind::Wrapper(_));
        let until = self.now + if judged_by_tick { timing.tick_limit + settle } else { settle };
        if judged_by_tick && let Some(subject) = self.subjects.get_mut(name) {
            // Drop the verdicts from before the repair. If the repair started no new process, those verdicts would
            // otherwise still count.
            subject.words.clear();
        }
        if self.hold_on(name).is_some() {
            self.new_episode(name);
            self.enter(name, State::Healthy, "hold");
        } else {
            self.enter(name, State::Settling { attempt, class, until }, "acted");
        }
    }

    fn retry_in_new_round(&mut self, name: &SubjectName, reason: &'static str) {
        self.follow_incarnation(name);
        self.enter(name, State::Suspect, reason);
    }

    /// Starts a new voting round for the unit invocation that systemd now reports.
    fn follow_incarnation(&mut self, name: &SubjectName) {
        self.new_round(name);
        let soft_from = self.soft_from;
        let subject = self.subjects.get_mut(name).expect("callers pass a configured subject");
        if let Some(unit) = subject.unit
            && unit.incarnation != subject.episode.incarnation
        {
            subject.follow(unit.incarnation, soft_from);
            subject.approved = None;
        }
    }

    /// Observe mode: records the repair that would have run. There is no result to wait for.
    pub(super) fn would_act(&mut self, name: &SubjectName) {
        let State::Certified(certified) = self.subjects[name].state.clone() else { return };
        let accumulated = self.accumulated();
        let subject = &self.subjects[name];
        let Some(certificate) = self.certificate(subject, certified.class) else { return };

        let attempt = subject.attempt();
        let incarnation = subject.episode.incarnation;
        let class = certified.class;
        let blank = self.blank_receipt(name, ReceiptKind::WouldAct, attempt, class, incarnation);
        let outcome = Some(Outcome::WouldAct);
        let certificate = Some(certificate);
        self.append_receipt(Receipt { outcome, certificate, ..blank });

        self.out.push(WardenEffect::Event(WardenEvent::Repaired {
            subject: name.clone(),
            action: self.action_kind(name, attempt),
            outcome: Outcome::WouldAct,
            took: Duration::ZERO,
            detection: certified.detection,
        }));

        if let Some(subject) = self.subjects.get_mut(name) {
            subject.would_have_acted(class);
            subject.acted = true;
            subject.accused = None;
            // No repair ran, so the fault may persist. Apply the cool-down anyway, so that WOULD_ACT receipts are
            // written no more often than real repairs could run.
            subject.ledger.lengthen_cool_down(&subject.policy.paced(&self.policy.timing), accumulated);
        }

        self.new_round(name);
        self.enter(name, State::Suspect, "would_act");
    }

    /// Observe mode: reports that no step applies to the fault. The saved budget and ladder position do not change, so
    /// a later switch to act mode is unaffected.
    pub(super) fn would_give_up(&mut self, name: &SubjectName) {
        let subject = self.subjects.get_mut(name).expect("callers pass a configured subject");
        if let Some(class) = subject.state.class() {
            subject.would_have_acted(class);
        }
        self.report_refusal(name, Refusal::Ladder);
        self.enter(name, State::Suspect, "ladder_spent");
    }

    /// Records that no quorum could tell whether the repair helped.
    pub(super) fn write_unconfirmed(
        &mut self,
        name: &SubjectName,
        attempt: Attempt,
        class: FaultClass,
        run: Incarnation,
    ) {
        let blank = self.blank_receipt(name, ReceiptKind::Outcome, attempt, class, run);
        self.append_receipt(Receipt { outcome: Some(Outcome::Unconfirmed), after: Some(run), ..blank });
    }

    /// Starts checking the outcome of a repair that a warden restart interrupted. The repair is never run again.
    pub(super) fn reconcile_later(&mut self, open: &OpenIntent) {
        let Some(receipt) = self.own_receipt(&open.receipt) else {
            self.damage = Some(format!("the INTENT at record {} is not signed by this warden's key", open.seq));
            return;
        };
        if Entry::is_in(&open.receipt) {
            return self.reconcile_runbook(&receipt, Entry::of(&open.receipt));
        }

        let until = self.now + self.policy.timing.act_timeout;
        let attempt = Attempt { episode: receipt.episode, rung: receipt.rung, round: receipt.round };
        let Some(subject) = self.subjects.get_mut(&receipt.subject) else {
            // The subject is no longer configured or watched, so write the repair's end receipt now. Otherwise its
            // start receipt (INTENT) would never get one.
            let name = &receipt.subject;
            let text = format!("the warden was restarted, and {name} is no longer configured");
            let blank = self.blank_receipt(name, ReceiptKind::Outcome, attempt, receipt.class, receipt.before);
            self.append_end(open.seq, receipt.action, Outcome::Unconfirmed, &text, blank);
            return;
        };

        subject.acted = true;
        subject.reason = "warden_restarted";
        subject.state = State::Reconciling {
            intent: open.seq,
            attempt,
            before: receipt.before,
            class: receipt.class,
            action: receipt.action,
            until,
            closing: None,
        };
    }

    pub(super) fn reconcile(&mut self, name: &SubjectName, outcome: Outcome) {
        let State::Reconciling { intent, attempt, before, class, action, .. } = self.subjects[name].state else {
            return;
        };

        if action == ActionKind::CopyAside {
            let detail = "the warden was restarted during the copy".to_owned();
            self.note_setback(name, SetbackKind::Copied { outcome: Outcome::Unconfirmed, detail });
        }
        if action == ActionKind::Stop && !self.subjects[name].unit.is_some_and(|unit| unit.is_running()) {
            self.note_setback(name, SetbackKind::Stopped);
        }
        if self.subjects[name].policy.rollback_step() == Some(attempt.rung) {
            self.note_rollback(name, outcome);
        }

        if outcome == Outcome::Abandoned && action.starts_anew(class) {
            // The unit has not restarted, so the step did not happen and counts as untried.
            let subject = self.subjects.get_mut(name).expect("it is reconciling");
            subject.ledger.untry_rung(attempt.rung);
            self.journal_ledger(name);
        }

        let after = self.subjects[name].unit.map(|unit| unit.incarnation);
        let blank = Receipt { after, ..self.blank_receipt(name, ReceiptKind::Outcome, attempt, class, before) };
        let seq = self.append_end(intent, action, outcome, "the warden was restarted", blank);
        if let Some(State::Reconciling { closing, .. }) = self.subjects.get_mut(name).map(|s| &mut s.state) {
            *closing = Some((seq, outcome));
        }
    }

    /// Appends the end receipt (OUTCOME) for a repair whose start receipt (INTENT) was written before the warden
    /// restarted.
    fn append_end(&mut self, intent: u64, action: ActionKind, outcome: Outcome, detail: &str, blank: Receipt) -> u64 {
        let outcome = Some(outcome);
        let intent = Some(intent);
        let detail = truncate_detail(detail);
        self.append_receipt(Receipt { action, outcome, intent, detail, ..blank })
    }

    fn subject_of(&self, attempt: Attempt, phase: &Phase) -> Option<SubjectName> {
        let acting = |subject: &&Subject| match &subject.state {
            State::Acting(acting) => acting.attempt == attempt && acting.phase == *phase,
            _ => false,
        };
        self.subjects.values().find(acting).map(|subject| subject.name.clone())
    }

    fn action_of(&self, name: &SubjectName, attempt: Attempt) -> Option<Action> {
        let ladder = &self.subjects.get(name)?.policy.ladder;
        ladder.get(attempt.rung.0 as usize).map(|rung| rung.action.clone())
    }

    pub(super) fn action_kind(&self, name: &SubjectName, attempt: Attempt) -> ActionKind {
        self.action_of(name, attempt).map_or(ActionKind::Page, |action| action.kind())
    }

    /// Builds a certificate from the currently valid votes, one per vendor, with their sessions and the episode.
    fn certificate(&self, subject: &Subject, class: FaultClass) -> Option<ActionCertificate> {
        let tally = self.tally(subject, class);
        if !tally.is_quorum(&self.roster) {
            return None;
        }
        let mut sessions = Vec::new();
        for vote in &tally.votes {
            let session = self.agents.get(&vote.header.persona)?.session()?.envelope().clone();
            sessions.push(session);
        }
        let votes = tally.votes.iter().map(|vote| vote.envelope().clone()).collect();
        let (_, episode) = subject.published.clone()?;
        Some(ActionCertificate { episode, votes, sessions })
    }

    pub(super) fn blank_receipt(
        &self,
        name: &SubjectName,
        kind: ReceiptKind,
        attempt: Attempt,
        class: FaultClass,
        before: Incarnation,
    ) -> Receipt {
        Receipt {
            cluster: self.roster.cluster().clone(),
            node: self.roster.node().clone(),
            boot: self.boot,
            warden: self.instance,
            seq: 0,
            previous: Digest::default(),
            kind,
            episode: attempt.episode,
            round: attempt.round,
            rung: attempt.rung,
            subject: name.clone(),
            action: self.action_kind(name, attempt),
            class,
            before,
            after: None,
            outcome: None,
            detail: String::new(),
            certificate: None,
            intent: None,
            at: self.now,
            wall_ms: self.wall_ms,
        }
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

/// Truncates `text` to the length that a receipt allows, on a character boundary.
pub(super) fn truncate_detail(text: &str) -> String {
    text[..text.floor_char_boundary(Receipt::MAX_DETAIL)].to_owned()
}
