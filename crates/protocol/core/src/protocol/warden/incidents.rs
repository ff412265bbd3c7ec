//! Keeps a subject's outages apart (rule L6 in docs/protocol.md).
//!
//! * An *incident* begins when a quorum sees a fault, and ends when the subject has [recovered](super::downtime).
//! * If the next incident has a [different fault](super::fault), the last repair keeps its credit, and the steps and
//!   runbooks that were tried are available again. The daily count stays as it is (rule S6).
//! * Within an incident, a new symptom renews no step.
//!
//! * k3s's steps are renewed if the first repairable fault of an incident differs from every fault that was repaired
//!   within `ladder_reset`. A restarted warden reads the last such fault from the votes in its receipts.
//! * They are also renewed after a recovery if every step was used, or if k3s was BROKEN and still works when `settle`
//!   ends.

use super::fault::Fault;
use super::moves::Move;
use super::{Recovered, State, Subject, Warden};
use crate::protocol::codec::StatementCodec;
use crate::protocol::policy::SubjectKind;
use crate::protocol::statement::{Codec, Receipt, ReceiptKind, Vote};
use crate::protocol::types::{SubjectName, Timestamp};
use crate::protocol::view::HeldBy;
use crate::protocol::why::Why;
use std::time::Duration;

/// A run that ends sooner does not show that the repair before it helped.
const MIN_WORK: Duration = Duration::from_secs(2);

/// What the warden remembers of one subject's incidents.
#[derive(Clone, Debug, Default)]
pub(super) struct Incidents {
    is_open: bool,
    pub(super) repairs: Repairs,
}

/// The part of [`Incidents`] that decides repairs.
#[derive(Clone, Debug, Default, Hash)]
pub(super) struct Repairs {
    /// The last fault that was seen in this incident. It stays known while the unit restarts.
    pub(super) fault: Option<Fault>,
    /// The last fault of the previous incident, until this one has a fault.
    previous: Option<Fault>,
    /// The first fault of this incident that the ladder could repair.
    first_repairable: Option<Fault>,
    /// The faults for which a step or a runbook has recently started, oldest first.
    repaired: Vec<(Fault, Timestamp)>,
    aftermath: Aftermath,
    /// Whether a ladder step has run in this incident.
    pub(super) has_run_step: bool,
}

/// How the subject has done since its last repair began.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Hash)]
enum Aftermath {
    /// There was no repair, or a later incident has been given its own steps.
    #[default]
    Settled,
    Down,
    /// A quorum has seen it run. So does a unit that exits at once.
    Ran,
    /// A quorum has seen it work for [`MIN_WORK`], which is too short for a recovery.
    Worked,
    Recovered {
        /// Whether the repair brought that about, with no further failure or restart in between.
        has_credit: bool,
    },
}

impl Incidents {
    pub(super) fn awaits_recovery(&self) -> bool {
        self.is_open || matches!(self.repairs.aftermath, Aftermath::Down | Aftermath::Ran | Aftermath::Worked)
    }

    /// Notes the present fault. Returns whether it is the first since a recovery from a different one.
    fn observe(&mut self, seen: Fault) -> bool {
        let repairs = &mut self.repairs;
        let follows_another = repairs.previous.take().is_some_and(|previous| previous.differs_from(seen));
        let fault = repairs.fault.map_or(seen, |known| known.updated(seen));
        repairs.fault = Some(fault);

        if fault.is_repairable() && repairs.first_repairable.is_none_or(|first| !first.differs_from(fault)) {
            repairs.first_repairable = Some(fault);
        }
        follows_another
    }
}

impl Repairs {
    fn has_recovered(&self) -> bool {
        matches!(self.aftermath, Aftermath::Recovered { .. })
    }

    /// Whether the subject has worked since its last repair, and now has another fault than that repair was for.
    pub(super) fn has_moved_on(&self) -> bool {
        let is_other = |(fault, (repaired, _)): (Fault, &(Fault, Timestamp))| fault.differs_from(*repaired);
        (self.has_recovered() || self.aftermath == Aftermath::Worked)
            && self.fault.zip(self.repaired.last()).is_some_and(is_other)
    }

    fn deserves_new_steps(&self) -> bool {
        self.first_repairable.is_some_and(|first| self.renews_steps(first))
    }

    /// Whether the steps will be renewed once the agents ask for a trial restart for the present fault.
    pub(super) fn will_renew_steps_for_trial(&self) -> bool {
        self.first_repairable.or(self.fault.map(Fault::unexplained)).is_some_and(|first| self.renews_steps(first))
    }

    fn renews_steps(&self, first: Fault) -> bool {
        let is_new = self.repaired.iter().all(|(repaired, _)| first.differs_from(*repaired));
        self.has_recovered() && !self.repaired.is_empty() && is_new
    }
}

impl<C: StatementCodec> Warden<C> {
    /// Reads from the receipts which fault k3s's used steps were for. Other subjects keep no steps after a recovery.
    pub(super) fn recover_incidents(&mut self, name: &SubjectName, recovered: &Recovered) {
        let subject = self.subject(name);
        if subject.policy.kind != SubjectKind::K3s || !subject.ledger.has_tried_any() {
            return;
        }

        let mut newest_first = recovered.receipts.iter().rev().filter_map(|it| self.kernel.own_receipt(it));
        let repaired = newest_first.find_map(|receipt| self.voted_fault(subject, &receipt)).zip(Some(self.now()));
        let repairs = &mut self.plan_mut(name).incidents.repairs;
        repairs.repaired.extend(repaired);
        repairs.aftermath = Aftermath::Down;
    }

    /// The fault in the votes of a receipt, if it is the start of a ladder step on `subject`.
    fn voted_fault(&self, subject: &Subject, receipt: &Receipt) -> Option<Fault> {
        if receipt.subject != subject.name || receipt.kind != ReceiptKind::Intent {
            return None;
        }

        let votes = receipt.certificate.as_ref()?.votes.iter();
        let votes = votes.filter_map(|envelope| Codec::<Vote>::decode(self.kernel.codec(), &envelope.payload).ok());
        let read = |vote: Vote| {
            let member = self.kernel.roster().member(&vote.header.persona)?;
            Some((&member.vendor, Fault::in_verdict(&subject.policy.kind, &vote.attestation)?))
        };
        let faults: Vec<_> = votes.filter_map(read).collect();

        Fault::agreed(faults.iter().map(|(_, fault)| *fault), |supports| {
            let supporters = faults.iter().filter(|(_, fault)| supports(*fault)).map(|(vendor, _)| *vendor);
            self.kernel.all_voters().count(supporters).is_quorum()
        })
    }

    /// Begins incidents, and notes their faults.
    pub(super) fn track_incidents(&mut self) {
        if !self.kernel.journal().is_usable() {
            return;
        }

        let see = |subject: &Subject| {
            let fault = self.current_fault(subject);
            let aftermath = match subject.plan.incidents.repairs.aftermath {
                unchanged if fault.is_some() => unchanged,
                Aftermath::Down if self.works_steadily(subject) => Aftermath::Ran,
                Aftermath::Ran if subject.plan.downtime.is_up_for(MIN_WORK, self.now()) => Aftermath::Worked,
                unchanged => unchanged,
            };
            (subject.name.clone(), fault, aftermath)
        };
        let seen: Vec<_> = self.subjects().map(see).collect();

        let mut with_new_fault = Vec::new();
        for (plan, (name, fault, aftermath)) in self.kernel.plans_mut().zip(seen) {
            plan.incidents.is_open |= plan.downtime.since.is_some();
            plan.incidents.repairs.aftermath = aftermath;
            if fault.is_some_and(|fault| plan.incidents.observe(fault)) {
                with_new_fault.push(name);
            }
        }

        for name in with_new_fault {
            self.renew_runbooks(&name);
        }
    }

    /// Call this when a ladder step or a runbook starts for the subject's fault.
    pub(super) fn note_repair(&mut self, name: &SubjectName) {
        let now = self.now();
        let memory = self.policy.timing.ladder_reset;
        let repairs = &mut self.plan_mut(name).incidents.repairs;
        repairs.aftermath = Aftermath::Down;

        let fault = repairs.fault;
        repairs.repaired.retain(|(earlier, at)| Some(*earlier) != fault && now < *at + memory);
        repairs.repaired.extend(fault.map(|fault| (fault, now)));
    }

    /// Call this when the subject has recovered.
    pub(super) fn end_incident(&mut self, name: &SubjectName) {
        let has_credit = !self.subject(name).plan.has_lost_credit;
        let incidents = &mut self.plan_mut(name).incidents;
        if !incidents.awaits_recovery() {
            return;
        }

        let aftermath = match incidents.repairs.aftermath {
            Aftermath::Down | Aftermath::Ran | Aftermath::Worked => Aftermath::Recovered { has_credit },
            unchanged => unchanged,
        };
        let repaired = std::mem::take(&mut incidents.repairs.repaired);
        incidents.repairs = Repairs { previous: incidents.repairs.fault, repaired, aftermath, ..Repairs::default() };
        incidents.is_open = false;

        self.renew_datastore_copy(name);
    }

    /// Leaves the last incident's repair behind, if the subject has recovered from it and now has a different fault.
    pub(super) fn new_incident_move(&self, subject: &Subject) -> Option<Move> {
        let repairs = &subject.plan.incidents.repairs;
        let Aftermath::Recovered { has_credit } = repairs.aftermath else { return None };

        match subject.state {
            State::Settling { .. } if repairs.has_moved_on() => {
                Some(Move::EndJudgement(if has_credit { Why::Recovered } else { Why::RecoveredLater }))
            }
            State::Healthy
            | State::Suspect
            | State::Held(HeldBy::Ladder)
            | State::Challenged(_)
            | State::Certified(_) => {
                let is_due = subject.policy.kind == SubjectKind::K3s
                    && subject.ledger.has_tried_any()
                    && repairs.deserves_new_steps()
                    && !self.kernel.runbooks().blocks_ladder(&subject.name);
                is_due.then_some(Move::RenewSteps)
            }
            _ => None,
        }
    }

    /// Whether the current step has run in this incident, and the unit has not worked since. That happens when it was
    /// restarted after a crash, and then never passes its probe.
    pub(super) fn has_step_failed(&self, subject: &Subject) -> bool {
        let repairs = &subject.plan.incidents.repairs;
        subject.policy.kind == SubjectKind::Unit
            && subject.ledger.has_tried(subject.episode.rung)
            && repairs.has_run_step
            && repairs.aftermath == Aftermath::Down
    }

    /// Whether the subject has recovered from its last repair, and no quorum has named a fault since. An exit then does
    /// not yet show that the repair failed.
    pub(super) fn awaits_new_fault(&self, subject: &Subject) -> bool {
        let repairs = &subject.plan.incidents.repairs;
        repairs.has_recovered() && repairs.fault.is_none()
    }

    /// Ends the judgement of a repair from which the subject has recovered. As after any recovery, a ladder that was
    /// used up starts over.
    pub(super) fn end_judgement(&mut self, name: &SubjectName, reason: Why) {
        if self.subject(name).needs_new_ladder() {
            self.kernel.restart_ladder(name);
        }
        self.plan_mut(name).retries = None;
        self.new_episode(name);
        self.enter(name, State::Healthy, reason);
    }

    pub(super) fn renew_steps(&mut self, name: &SubjectName) {
        self.plan_mut(name).incidents.repairs.aftermath = Aftermath::Settled;
        self.kernel.restart_ladder(name);
        self.end_judgement(name, Why::NewIncident);
    }
}
