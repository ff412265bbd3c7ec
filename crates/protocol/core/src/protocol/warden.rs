//! The warden: the only component that counts votes and authorises repairs.
//!
//! Votes are counted in this one trusted place, so f+1 votes out of 2f+1 vendors suffice to tolerate f faulty vendors.
//! The warden trusts systemd, its own journal and the operating system's peer credentials. It trusts the agents only if
//! a quorum of vendors agrees.
//!
//! The safety rules are in the [`kernel`], and [`inputs`] passes every outside event to it. All other modules here are
//! *proposers*, which decide what to ask of the kernel:
//!
//! 1. [`moves`] advances each subject's episode from the time, the unit's state and the agents' verdicts.
//! 2. [`challenge`] re-checks a HANG with the accused process, and a BROKEN fault with the voters.
//! 3. [`schedule`] and [`gate`] say whose turn it is, and [`restraints`] holds back repairs that would do harm.
//! 4. [`action`] proposes the step, and [`ladder`] picks the next one if it did not help. [`probation`] judges that
//!    for a service without a probe.
//! 5. [`runbooks`] and [`retries`] handle the faults that no ladder step fixes.
//!
//! [`downtime`] tracks each fault until the subject recovers, and [`incidents`] distinguishes it from the next fault.
//! [`facts`] publishes what the warden knows, including why it takes no action. The alerter pages from those facts.

mod accusations;
mod action;
mod api;
mod challenge;
mod downtime;
mod exploration;
pub mod facts;
mod fault;
mod futility;
pub mod gate;
mod incidents;
mod inputs;
mod k3s_steps;
mod ladder;
mod moves;
mod orders;
mod plan;
mod probation;
mod reports;
mod restraints;
mod retries;
mod rollback;
mod runbooks;
mod schedule;
#[cfg(test)]
mod tests;
mod view;

pub use super::episode::Attempt;
pub use super::kernel::{
    ActionError, ActionPermit, PeerFacts, PeerUnit, PlacedHold, RecoveredJournal, Refusal, ReplyTo, WardenAnswer,
    WardenEffect, WardenEvent,
};
pub use api::{WardenConfig, WardenInput, WardenOptions};
pub use downtime::RECOVERY_PERIOD;

use super::codec::StatementCodec;
use super::episode::{CertifiedFault, EpisodeState, RunningChallenge};
use super::evidence::FaultClass;
use super::kernel::{self, Kernel, VOTABLE_CLASSES};
use super::policy::Policy;
use super::statement::StateName;
use super::types::{SubjectName, Timestamp};
use super::why::StateReason;
use plan::ProposerState;
use schedule::MassAccusation;
use std::sync::Arc;

type Subject = kernel::SubjectRecord<ProposerState>;

/// The warden's state machine. It does no I/O: see [`Warden::step`].
pub struct Warden<C: StatementCodec> {
    kernel: Kernel<C, ProposerState>,
    token: inputs::SealedToken,
    policy: Arc<Policy>,
    /// How many faults were certified. The count orders the faults.
    faults_certified: u64,
    /// How many places in the repair queue were assigned. The count orders the queue.
    places_assigned: u64,
    /// HANG and BROKEN reports are ignored until this time, the end of the grace period after a start or resume.
    grace_until: Timestamp,
    mass_accusation: Option<MassAccusation>,
    /// Since when the warden has been unable to judge any subject. [`facts::Blindness`] lists the causes.
    blind_since: Option<Timestamp>,
    /// Makes k3s repairs wait for a slot from the fleet layer, which limits restarts across nodes. `None` if `[fleet]`
    /// is not configured.
    fleet_gate: Option<gate::SlotGate>,
    runbook_proposer: runbooks::RunbookProposer,
}

impl<C: StatementCodec> Warden<C> {
    /// Makes all proposals that are due, and publishes the episodes. It runs after every input.
    fn run_proposers(&mut self) {
        self.judge_deferred_steps();
        self.kernel.refill_budgets(Subject::is_retrying);
        self.reset_ladders_after_good_ticks();
        self.track_probations();
        self.track_downtimes();
        self.track_incidents();
        self.track_stopped_and_proven_runs();
        self.kernel.extend_approvals();
        self.detect_mass_accusation();
        self.extend_wait_for_slot();
        self.extend_waits_for_turn();

        let names = self.subject_names();
        // One subject's transition may unblock another subject, so repeat until no state changes. The loop ends,
        // because a subject cannot return to an earlier state without waiting. The limit of 32 is for a proposal that
        // the kernel keeps refusing.
        for _ in 0..32 {
            let mut moved = false;
            self.assign_queue_places();
            for name in &names {
                if let Some(next) = self.next_move(self.subject(name)) {
                    self.apply_move(name, next);
                    moved = true;
                }
            }
            if !moved {
                break;
            }
        }

        self.advance_runbooks();
        self.schedule_retries();
        self.update_fleet_gate();
        self.kernel.save_uptime_if_due();

        self.track_accusations();
        self.track_health();
        names.iter().for_each(|name| self.publish_episode(name));
    }

    /// Has the kernel publish the subject's episode, with its displayed state and any challenge to the voters.
    fn publish_episode(&mut self, name: &SubjectName) {
        let subject = self.subject(name);
        let state = match self.displayed_state(subject) {
            // Publish Suspect as Healthy. Otherwise one faulty agent could toggle the state with every heartbeat, and
            // force the warden to sign a new episode each time.
            StateName::Suspect => StateName::Healthy,
            state => state,
        };
        let challenge = match &subject.state {
            EpisodeState::Challenged(RunningChallenge { class: FaultClass::Broken, nonce, .. }) => Some(*nonce),
            EpisodeState::Certified(CertifiedFault { challenge, .. }) => *challenge,
            _ => None,
        };
        self.kernel.publish_episode(name, state, challenge);
    }

    /// Rebuilds the proposers' state for each subject from the recovered receipts.
    fn recover_proposer_states(&mut self, recovered: &RecoveredJournal) {
        for envelope in &recovered.receipts {
            if let Some(receipt) = self.kernel.open_own_receipt(envelope) {
                self.note_if_good_tick_needed(&receipt.subject, receipt.class);
            }
        }

        for name in &self.subject_names() {
            self.proposer_state_mut(name).has_acted = self.subject(name).state.is_committed();
            self.recover_downtime(name);
            self.recover_incidents(name, recovered);
        }
    }

    /// Handles a new invocation of the subject's unit: forgets the old one's challenges, and calls off any repair that
    /// has not started. A step that is being judged gets no credit for a recovery.
    fn handle_new_run(&mut self, name: &SubjectName) {
        let state = &self.subject(name).state;
        let is_being_judged = matches!(state, EpisodeState::Settling { .. } | EpisodeState::Unconfirmed { .. });
        let is_open = state.is_open();

        let grace_until = self.grace_until;
        let proposer = self.proposer_state_mut(name);
        proposer.reset_challenges(grace_until);
        proposer.has_step_lost_credit |= is_being_judged;
        if is_open {
            self.enter_state(name, EpisodeState::Healthy, StateReason::NewIncarnation);
        }
    }

    /// Starts the grace period after a suspend, and calls off every repair that has not started.
    fn resume_after_suspend(&mut self) {
        self.grace_until = self.now() + self.policy.timing.resume_grace;
        for name in &self.subject_names_where(|subject| subject.state.is_open()) {
            self.kernel.start_round(name);
            self.enter_state(name, EpisodeState::Healthy, StateReason::Resumed);
        }
    }

    /// Asks the kernel to change the subject's state, and updates the proposers' state to match.
    fn enter_state(&mut self, name: &SubjectName, state: EpisodeState, reason: StateReason) {
        let now = self.now();
        let was_asking = matches!(self.subject(name).state, EpisodeState::AwaitingApproval { .. });
        let proposer = self.proposer_state_mut(name);
        if state == EpisodeState::Healthy {
            proposer.starved_challenges = 0;
        }
        if was_asking && let Some(request) = &mut proposer.approval_request {
            request.until = now;
        }
        self.kernel.propose_state(name, state, reason);
    }

    fn start_episode(&mut self, name: &SubjectName) {
        self.kernel.start_episode(name);
        self.proposer_state_mut(name).has_acted = false;
    }

    fn report_refusal(&mut self, name: &SubjectName, refusal: Refusal) {
        self.kernel.emit_event(WardenEvent::Refused { subject: name.clone(), reason: refusal.as_str() });
    }

    fn now(&self) -> Timestamp {
        self.kernel.now()
    }

    fn subject(&self, name: &SubjectName) -> &Subject {
        &self.kernel.subjects()[name]
    }

    fn subjects(&self) -> impl Iterator<Item = &Subject> {
        self.kernel.subjects().values()
    }

    fn subject_names(&self) -> Vec<SubjectName> {
        self.kernel.subjects().keys().cloned().collect()
    }

    fn subject_names_where(&self, test: impl Fn(&Subject) -> bool) -> Vec<SubjectName> {
        self.subjects().filter(|subject| test(subject)).map(|subject| subject.name.clone()).collect()
    }

    fn proposer_state_mut(&mut self, name: &SubjectName) -> &mut ProposerState {
        self.kernel.proposer_state_mut(name)
    }
}
