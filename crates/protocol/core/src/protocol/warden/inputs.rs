//! Passes each input to the kernel, and what the kernel makes of it to the proposers.
//!
//! Only this module has the kernel's [`Trusted`] token, so it is part of what the safety rules rest on.

use super::WardenOptions;
use super::facts::health::Observed;
use super::plan::Plan;
use super::runbooks::Runbooks;
use super::{Answer, Attempt, NotDone, ReplyTo, Warden, WardenConfig, WardenEffect, WardenInput};
use crate::protocol::codec::StatementCodec;
use crate::protocol::episode::Phase;
use crate::protocol::kernel::{Config, Kernel, Started, Trusted};
use crate::protocol::statement::Outcome;
use crate::protocol::types::Timestamp;

/// Keeps the token from the other modules.
#[derive(Clone, Copy)]
pub(super) struct Token(Trusted);

impl<C: StatementCodec> Warden<C> {
    /// Starts a warden from a recovered journal. The returned effects append the BOOT record. Once that record is on
    /// disk, every subject's first episode is published.
    pub fn new(config: WardenConfig<C>, now: Timestamp, wall_ms: u64) -> (Self, Vec<WardenEffect>) {
        let WardenConfig { key, roster, policy, boot, codec, entropy, recovered, options } = config;
        let soft_from = now + policy.timing.resume_grace;
        let plan = Plan { soft_from, observed: Observed::new(now, wall_ms), ..Plan::default() };

        let WardenOptions { default_limits, stored_retries, runbooks, .. } = options;
        let config = Config {
            key,
            roster,
            policy: policy.clone(),
            default_limits,
            stored_retries,
            runbooks,
            boot,
            codec,
            entropy,
        };
        let Started { kernel, trusted, interrupted } = Kernel::start(config, &recovered, &plan, now, wall_ms);

        let mut warden = Self {
            kernel,
            token: Token(trusted),
            policy,
            certified: 0,
            places: 0,
            soft_from,
            mass_accusation: None,
            blind_since: None,
            gate: None,
            runbooks: Runbooks::default(),
        };
        warden.recover_plans(&recovered);
        warden.command_ended(interrupted);
        warden.use_runbooks(options.quote);
        if let Some(fleet) = options.fleet {
            warden.join_fleet(fleet.last_restart);
            warden.kernel.set_fleet_hold(trusted, fleet.hold);
        }

        warden.propose();
        let effects = warden.kernel.take_effects(trusted);
        (warden, effects)
    }

    /// Processes one input at `now` and returns the effects to carry out. `wall_ms` is Unix time, used only for the
    /// length of holds and for display; no safety rule reads it.
    pub fn step(&mut self, now: Timestamp, wall_ms: u64, input: WardenInput) -> Vec<WardenEffect> {
        self.step_with(now, wall_ms, input, Self::propose)
    }

    pub(super) fn step_with(
        &mut self,
        now: Timestamp,
        wall_ms: u64,
        input: WardenInput,
        propose: impl FnOnce(&mut Self),
    ) -> Vec<WardenEffect> {
        let Token(trusted) = self.token;
        if input.is_only_stored() {
            self.handle(now, input);
        } else {
            self.kernel.set_time(trusted, now, wall_ms);
            self.handle(now, input);
            propose(self);
        }
        self.kernel.take_effects(trusted)
    }

    fn handle(&mut self, now: Timestamp, input: WardenInput) {
        let Token(trusted) = self.token;
        match input {
            // The disk, systemd and the clock.
            WardenInput::Synced(head) => {
                self.kernel.set_synced(trusted, head);
                self.continue_actions();
            }
            WardenInput::UnitChanged { subject, state } => {
                if self.kernel.set_unit(trusted, &subject, state) {
                    self.follow_new_run(&subject);
                }
                let end = self.kernel.close_if_complete(&subject);
                self.step_ended(end);
            }
            WardenInput::UnitContextRead { subject, context } => self.set_context(&subject, context),
            WardenInput::SystemStopping(stopping) => self.kernel.set_stopping(trusted, stopping),
            WardenInput::Resumed => {
                self.kernel.resume(trusted);
                self.resumed();
            }
            WardenInput::Timer => {}

            // The agents.
            WardenInput::NonceWanted { peer, reply } => self.kernel.issue_nonce(trusted, &peer, reply),
            WardenInput::SessionWanted { peer, request, reply } => {
                self.kernel.open_session(trusted, &peer, &request, reply);
            }
            WardenInput::Submitted(envelope) => self.kernel.take_statement(trusted, &envelope),
            WardenInput::ProofSubmitted(proof) => self.kernel.take_proof(trusted, proof),
            WardenInput::ReceiptShown(envelope) => self.kernel.check_for_rollback(trusted, &envelope),
            WardenInput::BallotCast { pid, report, reply } => {
                let taken = self.kernel.take_ballot(trusted, now, pid, *report);
                let taken = taken.map(|(persona, ballot)| self.note_answer(&persona, &ballot));
                self.accept_or_refuse(reply, taken.map_err(str::to_owned));
            }

            // A challenged process.
            WardenInput::ChallengeLeft { pid, nonce } => self.challenge_sent(pid, nonce),
            WardenInput::ChallengeAnswered { pid, nonce } => self.challenge_answered(pid, nonce),
            WardenInput::ChallengeUnanswerable { nonce } => self.excuse_silence(nonce),
            WardenInput::CpuRead { nonce, reading } => self.cpu_read(nonce, reading),

            // An action.
            WardenInput::Reread { attempt, state } => {
                let acting = self.kernel.acting_on(attempt, &Phase::Rereading);
                let is_restrained = acting.is_some_and(|(subject, _)| self.restraint(subject).is_some());
                let end = self.kernel.take_reread(trusted, attempt, state, is_restrained);
                self.step_ended(end);
            }
            // A shutdown cancels jobs and kills commands, so a failure then says nothing about the action.
            WardenInput::Acted { attempt, result: Err(NotDone::Failed(why)), .. } if self.kernel.is_stopping() => {
                self.take_lost_result(attempt, &format!("the system is shutting down: {why}"));
            }
            WardenInput::Acted { attempt, result, output } => self.take_result(attempt, &result, &output),
            WardenInput::ResultLost { attempt, why } => self.take_lost_result(attempt, &why),
            WardenInput::ExecutorReturned => {
                for name in self.executor_returned() {
                    self.kernel.restart_cool_down(trusted, &name);
                }
            }

            // The operator.
            WardenInput::Ordered { uid, order, reason, reply } => match self.check_order(&order, &reason) {
                Ok(()) => {
                    let applied = self.kernel.take_order(trusted, uid, order, reason);
                    let text = self.follow_order(&applied);
                    self.kernel.reply_when_synced(reply, Answer::Done(text));
                }
                Err((reason, text)) => self.kernel.reply(reply, Answer::Refused { reason, text }),
            },
            WardenInput::RunbookOrdered { order, dry_run, reply } => {
                let checked = self.check_new_runbook_order(&order);
                if checked.is_ok() && !dry_run {
                    self.kernel.take_runbook_order(trusted, order);
                }
                self.accept_or_refuse(reply, checked);
            }
            WardenInput::SlotOverridden { uid, reason, reply } => {
                let taken = self.override_slot();
                let taken = taken.map(|episode| self.kernel.record_override(trusted, uid, episode, &reason));
                self.accept_or_refuse(reply, taken);
            }

            // The fleet process.
            WardenInput::FleetReported { report, reply } => {
                let status = self.take_fleet_report(report);
                self.kernel.reply(reply, Answer::Gate(status));
            }
            WardenInput::FleetHoldSet { hold, reply } => {
                self.kernel.set_fleet_hold(trusted, hold.filter(|_| self.gate.is_some()));
                self.accept_or_refuse(reply, Ok(()));
            }
        }
    }

    /// An attempt is a ladder step's or a runbook's, so the kernel ignores one of the two calls.
    fn take_result(&mut self, attempt: Attempt, result: &Result<(), NotDone>, output: &str) {
        let Token(trusted) = self.token;
        let end = self.kernel.take_result(trusted, attempt, result, output);
        self.step_ended(end);

        let (outcome, detail) = match result {
            Ok(()) => (Outcome::Ok, output),
            Err(NotDone::Untouched(why) | NotDone::NotAsked(why)) => (Outcome::Aborted, why.as_str()),
            Err(NotDone::Failed(why)) => (Outcome::Failed, why.as_str()),
        };
        let end = self.kernel.take_command_result(trusted, attempt, outcome, detail);
        self.command_ended(end);
    }

    fn take_lost_result(&mut self, attempt: Attempt, why: &str) {
        let Token(trusted) = self.token;
        let end = self.kernel.take_lost_result(trusted, attempt, why);
        self.step_ended(end);

        let end = self.kernel.take_command_result(trusted, attempt, Outcome::Unconfirmed, why);
        self.command_ended(end);
    }

    fn accept_or_refuse(&mut self, to: ReplyTo, taken: Result<(), String>) {
        let answer = match taken {
            Ok(()) => Answer::Accepted { seq: self.kernel.journal().head.seq },
            Err(text) => Answer::Refused { reason: "precondition", text },
        };
        self.kernel.reply(to, answer);
    }
}
