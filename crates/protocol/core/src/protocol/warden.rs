//! The warden: the only component that counts votes and authorises repairs.
//!
//! Votes are counted in this one trusted place, so f+1 votes out of 2f+1 vendors suffice to tolerate f faulty vendors.
//! The warden trusts systemd, its own journal and the operating system's peer credentials. It trusts the agents only if
//! a quorum of vendors agrees.
//!
//! The safety rules are in the [`kernel`], to which [`inputs`] passes what happens. All other modules
//! here are *proposers*, which decide what to ask of the kernel:
//!
//! 1. [`moves`] advances each subject's episode from the time, the unit's state and the agents' verdicts.
//! 2. [`challenge`] re-checks a HANG with the accused process, and a BROKEN fault with the voters.
//! 3. [`schedule`] and [`gate`] say whose turn it is, and [`restraints`] holds back repairs that would do harm.
//! 4. [`action`] proposes the step, and [`ladder`] picks the next one if it did not help.
//! 5. [`runbooks`] and [`retries`] handle the faults that no ladder step fixes.
//!
//! [`downtime`] follows each fault to its end, and [`incidents`] tells it from the next one. [`facts`] publishes what
//! the warden knows, including why it takes no action, for which the alerter pages.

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
mod page_cause;
mod plan;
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
    ActionPermit, Answer, NotDone, PeerFacts, PeerUnit, PlacedHold, Recovered, Refusal, ReplyTo, WardenEffect,
    WardenEvent,
};
pub use api::{WardenConfig, WardenInput, WardenOptions};
pub use page_cause::PageCause;

use super::codec::StatementCodec;
use super::episode::{Certified, Challenged, State};
use super::evidence::FaultClass;
use super::kernel::{self, Kernel, VOTABLE};
use super::policy::Policy;
use super::statement::StateName;
use super::types::{SubjectName, Timestamp};
use super::why::Why;
use plan::Plan;
use schedule::MassAccusation;
use std::sync::Arc;

type Subject = kernel::Subject<Plan>;

/// The warden's state machine. It does no I/O: see [`Warden::step`].
pub struct Warden<C: StatementCodec> {
    kernel: Kernel<C, Plan>,
    token: inputs::Token,
    policy: Arc<Policy>,
    /// How many faults were certified, and how many of them got a place in the queue.
    certified: u64,
    places: u64,
    /// HANG and BROKEN reports are ignored until this time, the end of the grace period after a start or resume.
    soft_from: Timestamp,
    mass_accusation: Option<MassAccusation>,
    /// Since when no subject can be judged.
    blind_since: Option<Timestamp>,
    /// Makes k3s repairs wait for a slot from the fleet layer, which limits restarts across nodes. `None` if `[fleet]`
    /// is not configured.
    gate: Option<gate::Gate>,
    runbooks: runbooks::Runbooks,
}

impl<C: StatementCodec> Warden<C> {
    /// Makes all proposals that are due, and publishes the episodes. It runs after every input.
    fn propose(&mut self) {
        self.judge_deferred_steps();
        self.kernel.refill_budgets(Subject::is_retrying);
        self.reset_ladders_after_good_ticks();
        self.track_downtimes();
        self.track_incidents();
        self.track_runs();
        self.kernel.extend_approvals();
        self.detect_mass_accusation();
        self.extend_wait_for_slot();

        let names = self.names();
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
        self.update_gate();
        self.kernel.save_clock();

        self.track_accusations();
        self.track_health();
        names.iter().for_each(|name| self.publish(name));
    }

    fn publish(&mut self, name: &SubjectName) {
        let subject = self.subject(name);
        let state = match self.state_name(subject) {
            // Publish Suspect as Healthy. Otherwise one faulty agent could toggle the state with every heartbeat, and
            // force the warden to sign a new episode each time.
            StateName::Suspect => StateName::Healthy,
            state => state,
        };
        let challenge = match &subject.state {
            State::Challenged(Challenged { class: FaultClass::Broken, nonce, .. }) => Some(*nonce),
            State::Certified(Certified { challenge, .. }) => *challenge,
            _ => None,
        };
        self.kernel.publish(name, state, challenge);
    }

    fn recover_plans(&mut self, recovered: &Recovered) {
        for envelope in &recovered.receipts {
            if let Some(receipt) = self.kernel.own_receipt(envelope) {
                self.note_fault(&receipt.subject, receipt.class);
            }
        }

        for name in &self.names() {
            self.plan_mut(name).acted = self.subject(name).state.is_committed();
            self.recover_downtime(name);
            self.recover_incidents(name, recovered);
        }
    }

    fn follow_new_run(&mut self, name: &SubjectName) {
        let state = &self.subject(name).state;
        let is_being_judged = matches!(state, State::Settling { .. } | State::Unconfirmed { .. });
        let is_open = state.is_open();

        let soft_from = self.soft_from;
        let plan = self.plan_mut(name);
        plan.follow_new_run(soft_from);
        plan.has_lost_credit |= is_being_judged;
        if is_open {
            self.enter(name, State::Healthy, Why::NewIncarnation);
        }
    }

    fn resumed(&mut self) {
        self.soft_from = self.now() + self.policy.timing.resume_grace;
        for name in &self.names_where(|subject| subject.state.is_open()) {
            self.kernel.new_round(name);
            self.enter(name, State::Healthy, Why::Resumed);
        }
    }

    fn enter(&mut self, name: &SubjectName, state: State, reason: Why) {
        let now = self.now();
        let was_asking = matches!(self.subject(name).state, State::AwaitingApproval { .. });
        let plan = self.plan_mut(name);
        if state == State::Healthy {
            plan.kept = 0;
        }
        if let Some(asked) = plan.asked.as_mut().filter(|_| was_asking) {
            asked.until = now;
        }
        self.kernel.enter(name, state, reason);
    }

    fn new_episode(&mut self, name: &SubjectName) {
        self.kernel.new_episode(name);
        self.plan_mut(name).acted = false;
    }

    fn report_refusal(&mut self, name: &SubjectName, refusal: Refusal) {
        self.kernel.report(WardenEvent::Refused { subject: name.clone(), reason: refusal.as_str() });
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

    fn names(&self) -> Vec<SubjectName> {
        self.kernel.subjects().keys().cloned().collect()
    }

    fn names_where(&self, test: impl Fn(&Subject) -> bool) -> Vec<SubjectName> {
        self.subjects().filter(|subject| test(subject)).map(|subject| subject.name.clone()).collect()
    }

    fn plan_mut(&mut self, name: &SubjectName) -> &mut Plan {
        self.kernel.plan_mut(name)
    }
}
