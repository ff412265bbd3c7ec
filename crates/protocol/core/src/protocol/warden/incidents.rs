//! Keeps a subject's outages apart (rule L6 in docs/protocol.md).
//!
//! * An *incident* begins when a quorum sees a fault, and ends when the subject has [recovered](super::downtime).
//! * If the next incident has a [different fault](super::fault), the last repair keeps its credit, and the steps and
//!   runbooks that were tried are available again. The daily count stays as it is (rule S6).
//! * Within an incident, a new symptom renews no step.
//! * k3s's steps are renewed if the first repairable fault of an incident differs from every fault that was repaired
//!   within `ladder_reset`. A restarted warden reads the last such fault from the votes in its receipts.
//! * They are also renewed after a recovery if every step was used, or if k3s was BROKEN and still works when `settle`
//!   ends.

use super::fault::Fault;
use super::moves::EpisodeMove;
use super::{EpisodeState, RecoveredJournal, Subject, Warden};
use crate::protocol::codec::StatementCodec;
use crate::protocol::policy::SubjectKind;
use crate::protocol::statement::{Codec, Receipt, ReceiptKind, Vote};
use crate::protocol::types::{SubjectName, Timestamp};
use crate::protocol::view::HeldBy;
use crate::protocol::why::StateReason;
use std::time::Duration;

/// A run that ends sooner does not show that the repair before it helped.
const MIN_WORKING_RUN: Duration = Duration::from_secs(2);

/// What the warden remembers of one subject's incidents.
#[derive(Clone, Debug, Default)]
pub(super) struct Incidents {
    is_open: bool,
    pub(super) repairs: RepairHistory,
}

/// The part of [`Incidents`] that decides repairs.
#[derive(Clone, Debug, Default, Hash)]
pub(super) struct RepairHistory {
    /// The last fault that was seen in this incident. It stays known while the unit restarts.
    pub(super) fault: Option<Fault>,
    /// The last fault of the previous incident, until this one has a fault.
    previous_fault: Option<Fault>,
    /// The first fault of this incident that the ladder could repair.
    first_repairable: Option<Fault>,
    /// The faults for which a step or a runbook has recently started, oldest first.
    repaired_faults: Vec<(Fault, Timestamp)>,
    aftermath: RepairAftermath,
    /// Whether a ladder step has run in this incident.
    pub(super) has_run_step: bool,
}

/// How the subject has done since its last repair began.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Hash)]
enum RepairAftermath {
    /// There was no repair, or a later incident has been given its own steps.
    #[default]
    Settled,
    Down,
    /// A quorum has seen it run. That proves little, because a unit that exits at once also runs for a moment.
    Ran,
    /// A quorum has seen it work for [`MIN_WORKING_RUN`], which is too short for a recovery.
    Worked,
    Recovered {
        /// Whether the repair brought that about, with no further failure or restart in between.
        has_credit: bool,
    },
}

impl Incidents {
    /// Whether an incident is open, or the subject has not yet recovered from its last repair.
    pub(super) fn awaits_recovery(&self) -> bool {
        self.is_open
            || matches!(self.repairs.aftermath, RepairAftermath::Down | RepairAftermath::Ran | RepairAftermath::Worked)
    }

    /// Notes the present fault. Returns whether it is the first since a recovery from a different one.
    fn record_fault(&mut self, seen: Fault) -> bool {
        let repairs = &mut self.repairs;
        let follows_another = repairs.previous_fault.take().is_some_and(|previous| previous.differs_from(seen));
        let fault = repairs.fault.map_or(seen, |known| known.updated_with(seen));
        repairs.fault = Some(fault);

        if fault.is_repairable() && repairs.first_repairable.is_none_or(|first| !first.differs_from(fault)) {
            repairs.first_repairable = Some(fault);
        }
        follows_another
    }
}

impl RepairHistory {
    fn has_recovered(&self) -> bool {
        matches!(self.aftermath, RepairAftermath::Recovered { .. })
    }

    /// Whether the subject has worked since its last repair, and now has another fault than that repair was for.
    pub(super) fn has_new_fault_since_repair(&self) -> bool {
        let Some(fault) = self.fault else { return false };
        let Some((last_repaired, _)) = self.repaired_faults.last() else { return false };

        let has_worked = self.has_recovered() || self.aftermath == RepairAftermath::Worked;
        has_worked && fault.differs_from(*last_repaired)
    }

    /// Whether this incident has a new kind of fault, and so gets back the steps that earlier incidents used.
    fn deserves_new_steps(&self) -> bool {
        self.first_repairable.is_some_and(|first| self.renews_steps_for(first))
    }

    /// Whether the steps will be renewed once the agents ask for a trial restart for the present fault.
    pub(super) fn will_renew_steps_for_trial(&self) -> bool {
        let first = self.first_repairable.or(self.fault.map(Fault::into_unexplained));
        first.is_some_and(|first| self.renews_steps_for(first))
    }

    /// Whether an incident whose first repairable fault is `first` gets the used steps back. The subject must have
    /// recovered, and the fault must differ from every fault that was recently repaired.
    fn renews_steps_for(&self, first: Fault) -> bool {
        let is_new = self.repaired_faults.iter().all(|(repaired, _)| first.differs_from(*repaired));
        self.has_recovered() && !self.repaired_faults.is_empty() && is_new
    }
}

impl Subject {
    pub(super) fn is_probed_service(&self) -> bool {
        self.policy.kind == SubjectKind::Unit && self.policy.rules.has_probe
    }
}

impl<C: StatementCodec> Warden<C> {
    /// Reads from the receipts which fault k3s's used steps were for. Other subjects keep no steps after a recovery.
    pub(super) fn recover_incidents(&mut self, name: &SubjectName, recovered: &RecoveredJournal) {
        let subject = self.subject(name);
        if subject.policy.kind != SubjectKind::K3s || !subject.ledger.has_tried_any_step() {
            return;
        }

        let mut newest_first =
            recovered.receipts.iter().rev().filter_map(|envelope| self.kernel.open_own_receipt(envelope));
        let last_repaired = newest_first.find_map(|receipt| self.voted_fault(subject, &receipt));

        let now = self.now();
        let repairs = &mut self.proposer_state_mut(name).incidents.repairs;
        if let Some(fault) = last_repaired {
            repairs.repaired_faults.push((fault, now));
        }
        repairs.aftermath = RepairAftermath::Down;
    }

    /// The fault in the votes of a receipt, if it is the start of a ladder step on `subject`.
    fn voted_fault(&self, subject: &Subject, receipt: &Receipt) -> Option<Fault> {
        if receipt.subject != subject.name || receipt.kind != ReceiptKind::Intent {
            return None;
        }

        let votes = receipt.certificate.as_ref()?.votes.iter();
        let votes = votes.filter_map(|envelope| Codec::<Vote>::decode(self.kernel.codec(), &envelope.payload).ok());
        let vendor_and_fault = |vote: Vote| {
            let member = self.kernel.roster().member(&vote.header.persona)?;
            Some((&member.vendor, Fault::from_verdict(&subject.policy.kind, &vote.attestation)?))
        };
        let faults: Vec<_> = votes.filter_map(vendor_and_fault).collect();

        Fault::find_agreed(faults.iter().map(|(_, fault)| *fault), |is_same_fault| {
            let supporters = faults.iter().filter(|(_, fault)| is_same_fault(*fault)).map(|(vendor, _)| *vendor);
            self.kernel.all_voters().count(supporters).is_quorum()
        })
    }

    /// Opens an incident for each subject that is down, records its fault, and tracks how far it has come since its
    /// last repair. A different fault after a recovery lets the subject's runbooks start again.
    pub(super) fn track_incidents(&mut self) {
        if !self.kernel.journal().is_usable() {
            return;
        }

        let assess = |subject: &Subject| {
            let fault = self.current_fault(subject);
            let aftermath = match subject.proposer.incidents.repairs.aftermath {
                unchanged if fault.is_some() => unchanged,
                RepairAftermath::Down if self.works_steadily(subject) => RepairAftermath::Ran,
                RepairAftermath::Ran if subject.proposer.downtime.is_up_for(MIN_WORKING_RUN, self.now()) => {
                    RepairAftermath::Worked
                }
                unchanged => unchanged,
            };
            (subject.name.clone(), fault, aftermath)
        };
        let assessed: Vec<_> = self.subjects().map(assess).collect();

        let mut with_new_fault = Vec::new();
        for (proposer, (name, fault, aftermath)) in self.kernel.proposer_states_mut().zip(assessed) {
            proposer.incidents.is_open |= proposer.downtime.down_since.is_some();
            proposer.incidents.repairs.aftermath = aftermath;
            if let Some(fault) = fault
                && proposer.incidents.record_fault(fault)
            {
                with_new_fault.push(name);
            }
        }

        for name in with_new_fault {
            self.renew_runbooks(&name);
        }
    }

    /// Records the fault for which a ladder step or a runbook has just started.
    pub(super) fn note_repair_start(&mut self, name: &SubjectName) {
        let now = self.now();
        let remember_for = self.policy.timing.ladder_reset;
        let proposer = self.proposer_state_mut(name);
        proposer.probation.note_repair_start();
        let repairs = &mut proposer.incidents.repairs;
        repairs.aftermath = RepairAftermath::Down;

        let fault = repairs.fault;
        repairs.repaired_faults.retain(|(earlier, at)| Some(*earlier) != fault && now < *at + remember_for);
        if let Some(fault) = fault {
            repairs.repaired_faults.push((fault, now));
        }
    }

    /// Closes the incident of a subject that has recovered, and records whether its last repair gets the credit.
    pub(super) fn end_incident(&mut self, name: &SubjectName) {
        let has_credit = !self.subject(name).proposer.has_step_lost_credit;
        let incidents = &mut self.proposer_state_mut(name).incidents;
        if !incidents.awaits_recovery() {
            return;
        }

        let aftermath = match incidents.repairs.aftermath {
            RepairAftermath::Down | RepairAftermath::Ran | RepairAftermath::Worked => {
                RepairAftermath::Recovered { has_credit }
            }
            unchanged => unchanged,
        };
        let repaired = std::mem::take(&mut incidents.repairs.repaired_faults);
        incidents.repairs = RepairHistory {
            previous_fault: incidents.repairs.fault,
            repaired_faults: repaired,
            aftermath,
            ..RepairHistory::default()
        };
        incidents.is_open = false;

        self.allow_new_datastore_copy(name);
    }

    /// The transition for a subject that has recovered from its last repair, and now has a different fault. It ends the
    /// judgement of that repair, or gives k3s its used steps back.
    pub(super) fn transition_for_new_fault(&self, subject: &Subject) -> Option<EpisodeMove> {
        let repairs = &subject.proposer.incidents.repairs;
        let RepairAftermath::Recovered { has_credit } = repairs.aftermath else { return None };

        match subject.state {
            EpisodeState::Settling { .. } if repairs.has_new_fault_since_repair() => {
                Some(EpisodeMove::EndJudgement(if has_credit {
                    StateReason::Recovered
                } else {
                    StateReason::RecoveredLater
                }))
            }
            EpisodeState::Healthy
            | EpisodeState::Suspect
            | EpisodeState::Held(HeldBy::Ladder)
            | EpisodeState::Challenged(_)
            | EpisodeState::Certified(_) => {
                let is_due = subject.policy.kind == SubjectKind::K3s
                    && subject.ledger.has_tried_any_step()
                    && repairs.deserves_new_steps()
                    && !self.kernel.runbooks().blocks_ladder(&subject.name);
                is_due.then_some(EpisodeMove::RenewSteps)
            }
            _ => None,
        }
    }

    /// Whether the current step has run, and the service has since failed its probation or not passed its probe.
    pub(super) fn has_step_failed(&self, subject: &Subject) -> bool {
        let repairs = &subject.proposer.incidents.repairs;
        let awaits_probe =
            subject.is_probed_service() && repairs.has_run_step && repairs.aftermath == RepairAftermath::Down;
        subject.ledger.has_tried(subject.episode.rung) && (awaits_probe || subject.proposer.probation.has_failed())
    }

    /// Whether the subject has recovered from its last repair, and no quorum has named a fault since. An exit then does
    /// not yet show that the repair failed.
    pub(super) fn awaits_new_fault(&self, subject: &Subject) -> bool {
        let repairs = &subject.proposer.incidents.repairs;
        repairs.has_recovered() && repairs.fault.is_none()
    }

    /// Ends the judgement of a repair from which the subject has recovered. As after any recovery, a ladder that was
    /// used up starts over.
    pub(super) fn end_repair_judgement(&mut self, name: &SubjectName, reason: StateReason) {
        if self.subject(name).needs_new_ladder() {
            self.kernel.restart_ladder(name);
        }
        self.proposer_state_mut(name).retries = None;
        self.start_episode(name);
        self.enter_state(name, EpisodeState::Healthy, reason);
    }

    /// Gives a new incident the whole ladder, in a new episode.
    pub(super) fn renew_steps(&mut self, name: &SubjectName) {
        self.proposer_state_mut(name).incidents.repairs.aftermath = RepairAftermath::Settled;
        self.kernel.restart_ladder(name);
        self.end_repair_judgement(name, StateReason::NewIncident);
    }
}
