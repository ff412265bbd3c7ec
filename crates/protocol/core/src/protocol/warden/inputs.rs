//! Passes each input to the kernel, and passes the kernel's result on to the proposers.
//!
//! Only this module has the kernel's [`TrustedInput`] token, so it is part of what the safety rules rest on.

use super::WardenOptions;
use super::facts::health::TrackedFacts;
use super::plan::ProposerState;
use super::runbooks::RunbookProposer;
use super::{ActionError, Attempt, ReplyTo, Warden, WardenAnswer, WardenConfig, WardenEffect, WardenInput};
use crate::protocol::codec::StatementCodec;
use crate::protocol::episode::ActionPhase;
use crate::protocol::kernel::{Kernel, KernelConfig, StartedKernel, TrustedInput};
use crate::protocol::statement::ActionOutcome;
use crate::protocol::types::Timestamp;

/// Wraps the kernel's [`TrustedInput`] token in a private field, so that no other module of the warden can use it.
#[derive(Clone, Copy)]
pub(super) struct SealedToken(TrustedInput);

impl<C: StatementCodec> Warden<C> {
    /// Starts a warden from a recovered journal. The returned effects append the BOOT record. Once that record is on
    /// disk, every subject's first episode is published.
    pub fn new(config: WardenConfig<C>, now: Timestamp, wall_ms: u64) -> (Self, Vec<WardenEffect>) {
        let WardenConfig { key, roster, policy, boot, codec, entropy, recovered, options } = config;
        let grace_until = now + policy.timing.resume_grace;
        let proposer = ProposerState {
            no_challenge_before: grace_until,
            tracked: TrackedFacts::new(now, wall_ms),
            ..ProposerState::default()
        };

        let WardenOptions { runbooks, .. } = options;
        let config = KernelConfig { key, roster, policy: policy.clone(), runbooks, boot, codec, entropy };
        let StartedKernel { kernel, trusted, interrupted_command: interrupted } =
            Kernel::start(config, &recovered, &proposer, now, wall_ms);

        let mut warden = Self {
            kernel,
            token: SealedToken(trusted),
            policy,
            faults_certified: 0,
            places_assigned: 0,
            grace_until,
            mass_accusation: None,
            blind_since: None,
            fleet_gate: None,
            runbook_proposer: RunbookProposer::default(),
        };
        warden.recover_proposer_states(&recovered);
        warden.handle_command_end(interrupted);
        warden.init_runbook_votings(options.quote_untrusted);
        if let Some(fleet) = options.fleet {
            warden.join_fleet(fleet.last_restart);
            warden.kernel.set_fleet_hold(trusted, fleet.hold);
        }

        warden.run_proposers();
        let effects = warden.kernel.take_effects(trusted);
        (warden, effects)
    }

    /// Processes one input at `now` and returns the effects to carry out. `wall_ms` is Unix time, used only for the
    /// length of holds and for display; no safety rule reads it.
    pub fn step(&mut self, now: Timestamp, wall_ms: u64, input: WardenInput) -> Vec<WardenEffect> {
        self.step_with(now, wall_ms, input, Self::run_proposers)
    }

    /// Handles one input, and then calls `propose` unless the input is only stored. Returns the effects to carry out.
    pub(super) fn step_with(
        &mut self,
        now: Timestamp,
        wall_ms: u64,
        input: WardenInput,
        propose: impl FnOnce(&mut Self),
    ) -> Vec<WardenEffect> {
        let SealedToken(trusted) = self.token;
        if input.is_only_stored() {
            self.handle_input(now, input);
        } else {
            self.kernel.set_time(trusted, now, wall_ms);
            self.handle_input(now, input);
            propose(self);
        }
        self.kernel.take_effects(trusted)
    }

    /// Passes `input` to the kernel or to its handler, and replies if a caller waits.
    fn handle_input(&mut self, now: Timestamp, input: WardenInput) {
        let SealedToken(trusted) = self.token;
        match input {
            // The disk, systemd and the clock.
            WardenInput::Synced(head) => {
                self.kernel.set_synced(trusted, head);
                self.continue_actions();
            }
            WardenInput::UnitChanged { subject, state } => {
                if self.kernel.record_unit_state(trusted, &subject, state) {
                    self.handle_new_run(&subject);
                }
                let end = self.kernel.end_step_if_complete(&subject);
                self.handle_step_end(end);
            }
            WardenInput::UnitContextRead { subject, context } => self.set_unit_context(&subject, context),
            WardenInput::SystemStopping(stopping) => self.kernel.set_stopping(trusted, stopping),
            WardenInput::Resumed => {
                self.kernel.resume_after_suspend(trusted);
                self.resume_after_suspend();
            }
            WardenInput::Timer => {}

            // The agents.
            WardenInput::NonceWanted { peer, reply } => self.kernel.issue_nonce(trusted, &peer, reply),
            WardenInput::SessionWanted { peer, request, reply } => {
                self.kernel.open_session(trusted, &peer, &request, reply);
            }
            WardenInput::Submissions(inputs) => inputs.into_iter().for_each(|input| self.handle_input(now, input)),
            WardenInput::StatementSubmitted(envelope) => self.kernel.handle_statement(trusted, &envelope),
            WardenInput::ProofSubmitted(proof) => self.kernel.handle_equivocation_proof(trusted, proof),
            WardenInput::SavedReceiptSubmitted(envelope) => self.kernel.check_for_rollback(trusted, &envelope),
            WardenInput::BallotCast { pid, report, reply } => {
                match self.kernel.accept_ballot(trusted, now, pid, *report) {
                    Ok((persona, ballot)) => {
                        self.note_model_answer(&persona, &ballot);
                        self.reply_with_result(reply, Ok(()));
                    }
                    Err(why) => self.reply_with_result(reply, Err(why.to_owned())),
                }
            }

            // A challenged process.
            WardenInput::ChallengeSent { pid, nonce } => self.handle_challenge_sent(pid, nonce),
            WardenInput::ChallengeAnswered { pid, nonce } => self.handle_challenge_answer(pid, nonce),
            WardenInput::ChallengeUnanswerable { nonce } => self.dismiss_unanswerable_challenge(nonce),
            WardenInput::CpuRead { nonce, reading } => self.handle_cpu_reading(nonce, reading),

            // An action.
            WardenInput::Reread { attempt, state } => {
                let acting = self.kernel.find_acting_subject(attempt, &ActionPhase::Rereading);
                let is_restrained = acting.is_some_and(|(subject, _)| self.repair_restraint(subject).is_some());
                let end = self.kernel.permit_or_abort_step(trusted, attempt, state, is_restrained);
                self.handle_step_end(end);
            }
            // A shutdown cancels jobs and kills commands, so a failure then says nothing about the action.
            WardenInput::Acted { attempt, result: Err(ActionError::Failed(why)), .. } if self.kernel.is_stopping() => {
                self.handle_lost_result(attempt, &format!("the system is shutting down: {why}"));
            }
            WardenInput::Acted { attempt, result, output } => self.handle_action_result(attempt, &result, &output),
            WardenInput::ResultLost { attempt, why } => self.handle_lost_result(attempt, &why),
            WardenInput::ExecutorReturned => {
                for name in self.take_aborted_subjects() {
                    self.kernel.shorten_cool_down(trusted, &name);
                }
            }

            // The operator.
            WardenInput::PausesRead(paused) => self.kernel.set_pauses(trusted, &paused),
            WardenInput::Ordered { uid, order, reason, reply } => match self.check_order(&order, &reason) {
                Ok(()) => {
                    let applied = self.kernel.apply_order(trusted, uid, order, reason);
                    let text = self.complete_order(&applied);
                    self.kernel.reply_when_synced(reply, WardenAnswer::Done(text));
                }
                Err((reason, text)) => self.kernel.reply(reply, WardenAnswer::Refused { reason, text }),
            },
            WardenInput::RunbookOrdered { order, dry_run, reply } => {
                let checked = self.check_new_runbook_order(&order);
                if checked.is_ok() && !dry_run {
                    self.kernel.store_runbook_order(trusted, order);
                }
                self.reply_with_result(reply, checked);
            }
            WardenInput::SlotOverridden { uid, reason, reply } => match self.override_fleet_slot() {
                Ok(episode) => {
                    self.kernel.record_fleet_override(trusted, uid, episode, &reason);
                    self.reply_with_result(reply, Ok(()));
                }
                Err(why) => self.reply_with_result(reply, Err(why)),
            },

            // The fleet process.
            WardenInput::FleetReported { report, reply } => {
                let status = self.handle_fleet_report(report);
                self.kernel.reply(reply, WardenAnswer::Gate(status));
            }
            WardenInput::FleetHoldSet { hold, reply } => {
                let hold = if self.fleet_gate.is_some() { hold } else { None };
                self.kernel.set_fleet_hold(trusted, hold);
                self.reply_with_result(reply, Ok(()));
            }
        }
    }

    /// Passes the executor's result to the kernel, both as a ladder step's and as a runbook command's. An attempt is
    /// only one of the two, so the kernel ignores the other call.
    fn handle_action_result(&mut self, attempt: Attempt, result: &Result<(), ActionError>, output: &str) {
        let SealedToken(trusted) = self.token;
        let end = self.kernel.handle_step_result(trusted, attempt, result, output);
        self.handle_step_end(end);

        let (outcome, detail) = match result {
            Ok(()) => (ActionOutcome::Ok, output),
            Err(ActionError::Untouched(why) | ActionError::NotAsked(why)) => (ActionOutcome::Aborted, why.as_str()),
            Err(ActionError::Failed(why)) => (ActionOutcome::Failed, why.as_str()),
        };
        let end = self.kernel.handle_command_result(trusted, attempt, outcome, detail);
        self.handle_command_end(end);
    }

    /// Ends the ladder step or runbook command `attempt` as unconfirmed.
    fn handle_lost_result(&mut self, attempt: Attempt, why: &str) {
        let SealedToken(trusted) = self.token;
        let end = self.kernel.handle_lost_step_result(trusted, attempt, why);
        self.handle_step_end(end);

        let end = self.kernel.handle_command_result(trusted, attempt, ActionOutcome::Unconfirmed, why);
        self.handle_command_end(end);
    }

    fn reply_with_result(&mut self, to: ReplyTo, result: Result<(), String>) {
        let answer = match result {
            Ok(()) => WardenAnswer::Accepted { seq: self.kernel.journal().head.seq },
            Err(text) => WardenAnswer::Refused { reason: "precondition", text },
        };
        self.kernel.reply(to, answer);
    }
}
