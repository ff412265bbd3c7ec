//! The fleet gate limits k3s restarts across nodes. With `[fleet]` configured, the repair of a running k3s needs a slot
//! as well as a quorum. A slot is one of the fleet's limited permissions to restart, and the fleet process passes it to
//! the warden as a [`SlotGrant`].
//!
//! * The gate is the last check before the repair's start receipt (INTENT) is written, and can only delay a repair.
//!   Votes are counted again when it opens.
//! * The gate starts closed. A grant names one episode, expires within [`GRANT_LIFE`] and allows one repair to start.
//! * A crashed k3s and all other subjects bypass the gate, and never queue behind a k3s that waits for a slot.
//! * Only the operator can open the gate without a slot. That override is journaled.

pub use crate::protocol::kernel::{FleetGateStatus, FleetHold};

use super::moves::EpisodeMove;
use super::{EpisodeState, RecoveredJournal, Subject, VOTABLE_CLASSES, Warden};
use crate::protocol::codec::StatementCodec;
use crate::protocol::episode::{ActionPhase, RunningAction};
use crate::protocol::evidence::{FaultClass, UnitReading};
use crate::protocol::policy::SubjectKind;
use crate::protocol::statement::{Codec, Receipt, ReceiptKind};
use crate::protocol::types::{EpisodeId, SubjectName, Timestamp};
use crate::protocol::why::StateReason;
use std::time::Duration;

/// How long a permission to restart k3s ([`SlotGrant`]) stays valid at most. The time counts from just before the fleet
/// process claims the repair slot in etcd.
pub const GRANT_LIFE: Duration = Duration::from_secs(5);
/// `zeta-bft fleet override` lets a k3s repair run without a fleet slot. The repair still needs fresh votes, and the
/// override expires after this long.
const OVERRIDE_TTL: Duration = Duration::from_secs(600);

/// The fleet process's permission for one k3s restart.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub struct SlotGrant {
    pub episode: EpisodeId,
    pub until: Timestamp,
}

/// What the warden of a fleet node starts with.
#[derive(Clone, Debug, Default)]
pub struct FleetOptions {
    /// The result of [`last_restart_seq`].
    pub last_restart: u64,
    pub hold: Option<FleetHold>,
}

/// A report from the fleet process to the warden.
#[derive(Clone, Debug, Default)]
pub struct FleetReport {
    pub grant: Option<SlotGrant>,
    /// Why the fleet has not granted this node a repair slot, the permission to restart k3s. The text is used in pages.
    pub blocker: Option<String>,
    pub alerts: Vec<FleetAlert>,
    /// Alerts whose condition the fleet process has checked and found absent.
    pub cleared: Vec<FleetCause>,
}

/// The fleet process's latest report.
#[derive(Clone, Debug, Default, Hash, serde::Serialize, serde::Deserialize)]
pub struct FleetFacts {
    /// Before the first report, this is when the warden started.
    pub reported_at: Timestamp,
    /// When the fleet process last reported that etcd is reachable.
    pub reachable_at: Timestamp,
    pub alerts: Vec<FleetAlert>,
    /// The alerts that were checked and do not apply. `None` before the first report.
    pub cleared: Option<Vec<FleetCause>>,
}

crate::protocol::evidence::closed_set!(
    /// The pages that the fleet process may ask for.
    #[derive(serde::Serialize, serde::Deserialize)]
    FleetCause {
        /// etcd does not answer.
        Unreachable = "fleet_unreachable",
        /// The fleet's circuit breaker has tripped, so no running k3s is restarted until `zeta-bft fleet resume`.
        Breaker = "fleet_breaker",
        /// A node has kept its repair slot, the fleet's permission to restart k3s, for too long.
        SlotStuck = "fleet_slot_stuck",
        /// A node of the fleet has stopped reporting.
        Stale = "fleet_stale",
        /// One of this node's certificates for etcd expires soon.
        Credential = "fleet_credential",
        /// A member of etcd is down.
        EtcdMember = "fleet_etcd_member",
        /// etcd has raised an alarm.
        EtcdAlarm = "fleet_etcd_alarm",
    }
);

/// A problem of the fleet that this node should page for.
#[derive(Clone, Debug, PartialEq, Eq, Hash, serde::Serialize, serde::Deserialize)]
pub struct FleetAlert {
    pub cause: FleetCause,
    pub text: String,
    /// When the problem began, in Unix milliseconds, if the fleet process knows.
    pub since_ms: Option<u64>,
    /// The missing nodes, if the alert is about any.
    pub absences: Vec<NodeAbsence>,
}

/// A node of the fleet that does not report.
#[derive(Clone, Debug, PartialEq, Eq, Hash, serde::Serialize, serde::Deserialize)]
pub struct NodeAbsence {
    pub node: String,
    /// When it went missing, in Unix milliseconds.
    pub since_ms: u64,
    /// When the first of its recent absences began, in Unix milliseconds.
    pub first_ms: u64,
    /// The number of those absences, including this one.
    pub count: u32,
}

/// Holds back the repair of a running k3s until the fleet grants a slot, or the operator overrides that.
#[derive(Clone, Debug, Default, Hash)]
pub(super) struct SlotGate {
    /// The subject whose repairs must wait for the fleet's permission. `None` on a node without k3s.
    k3s: Option<SubjectName>,
    grant: Option<SlotGrant>,
    /// The operator's permission to repair without a slot.
    operator_override: Option<SlotGrant>,
    last_restart_seq: u64,
    blocker: Option<String>,
    fleet: FleetFacts,
}

/// The journal position of the latest repair of a running (not crashed) k3s that was not aborted; 0 if there is none.
pub fn last_restart_seq(recovered: &RecoveredJournal, k3s: &SubjectName, codec: &impl StatementCodec) -> u64 {
    let receipts = recovered.receipts.iter().rev();
    let receipts = receipts.filter_map(|envelope| Codec::<Receipt>::decode(codec, &envelope.payload).ok());
    let mut aborted = None;
    for receipt in receipts.filter(|receipt| receipt.subject == *k3s && receipt.class != FaultClass::Crash) {
        match receipt.kind {
            ReceiptKind::Abort => aborted = receipt.intent,
            ReceiptKind::Intent if aborted != Some(receipt.seq) => return receipt.seq,
            _ => {}
        }
    }
    0
}

impl<C: StatementCodec> Warden<C> {
    /// Makes repairs of a running k3s wait for a fleet slot, which limits how many nodes restart k3s at once.
    pub(super) fn join_fleet(&mut self, last_restart: u64) {
        let k3s = self.subjects().find(|subject| subject.policy.kind == SubjectKind::K3s);
        self.fleet_gate = Some(SlotGate {
            k3s: k3s.map(|subject| subject.name.clone()),
            last_restart_seq: last_restart,
            fleet: FleetFacts { reported_at: self.now(), reachable_at: self.now(), ..FleetFacts::default() },
            ..SlotGate::default()
        });
    }

    /// Stores a report from the fleet process, and returns the status that it needs to decide on this node's slot.
    /// Returns `None` without a fleet, while the warden is starting, or if the journal is unusable.
    pub(super) fn handle_fleet_report(&mut self, report: FleetReport) -> Option<FleetGateStatus> {
        let status = self.fleet_gate_status();
        let now = self.now();
        let gate = self.fleet_gate.as_mut()?;

        if report.cleared.contains(&FleetCause::Unreachable) {
            gate.fleet.reachable_at = now;
        }
        gate.fleet.alerts = report.alerts;
        gate.fleet.reported_at = now;
        gate.blocker = report.blocker;
        gate.fleet.cleared = Some(report.cleared);
        // Ignore a grant that would last longer than any grant may.
        if let Some(grant) = report.grant
            && grant.until <= now + GRANT_LIFE
        {
            gate.grant = Some(grant);
        }
        status
    }

    /// Lets the k3s repair that is waiting for a fleet slot (its turn among the nodes) run without one. Returns its
    /// episode.
    pub(super) fn override_fleet_slot(&mut self) -> Result<EpisodeId, String> {
        let waiting = self
            .gated_subject()
            .filter(|subject| self.awaits_fleet_slot(subject) && self.kernel.journal().damage.is_none());
        let episode = waiting.ok_or("no repair on this node is waiting for a fleet slot")?.episode.id;
        if let Some(gate) = &mut self.fleet_gate {
            gate.operator_override = Some(SlotGrant { episode, until: self.kernel.now() + OVERRIDE_TTL });
        }
        Ok(episode)
    }

    /// The state of this node's k3s, from which the fleet process decides on its slot. `None` without a fleet, or while
    /// the journal is unusable.
    fn fleet_gate_status(&self) -> Option<FleetGateStatus> {
        let gate = self.fleet_gate.as_ref()?;
        if !self.kernel.journal().is_usable() {
            return None;
        }
        let Some(k3s) = self.gated_subject() else {
            return Some(FleetGateStatus { at: self.now(), ..FleetGateStatus::default() });
        };

        let committed = k3s.state.is_committed();
        Some(FleetGateStatus {
            at: self.now(),
            episode: k3s.episode.id,
            wants_slot: self.awaits_fleet_slot(k3s) && self.lacks_slot_grant(k3s),
            is_repairing: (committed && k3s.state.class() != Some(FaultClass::Crash))
                || self.kernel.runbooks().may_act_on(&k3s.name),
            last_restart: gate.last_restart_seq,
            is_healthy: !committed
                && self.kernel.unit_reading(k3s) == Some(UnitReading::Running)
                && self.quorum_reports_working(k3s)
                && !VOTABLE_CLASSES.iter().any(|class| self.kernel.quorum_reports_down(k3s, *class)),
        })
    }

    /// The k3s subject whose repairs need a fleet slot. `None` without a fleet or without k3s.
    fn gated_subject(&self) -> Option<&Subject> {
        self.kernel.subjects().get(self.fleet_gate.as_ref()?.k3s.as_ref()?)
    }

    /// Whether the subject has a confirmed fault, but lacks the fleet slot that the repair needs.
    pub(super) fn is_certified_without_slot(&self, subject: &Subject) -> bool {
        matches!(&subject.state, EpisodeState::Certified(certified) if certified.class != FaultClass::Crash)
            && self.lacks_slot_grant(subject)
    }

    /// Whether the subject's restart must still wait for permission. This applies only to k3s on a fleet node, which
    /// needs either a grant from the fleet process or an operator's override.
    pub(super) fn lacks_slot_grant(&self, subject: &Subject) -> bool {
        let Some(gate) = &self.fleet_gate else { return false };
        let opens = |grant: &SlotGrant| grant.episode == subject.episode.id && self.now() < grant.until;
        subject.policy.kind == SubjectKind::K3s && !gate.grant.iter().chain(&gate.operator_override).any(opens)
    }

    /// Whether the subject's repair has passed every other check and is waiting for a fleet slot.
    pub(super) fn awaits_fleet_slot(&self, subject: &Subject) -> bool {
        let step_waits = self.fleet_gate.is_some()
            && matches!(subject.state, EpisodeState::Certified(_))
            && subject.reason == StateReason::FleetSlot;
        let runbook_waits = self.runbook_proposer.subject_awaiting_slot.as_ref() == Some(&subject.name);
        step_waits || runbook_waits
    }

    /// Records a runbook's action on a running k3s as a restart. The node then keeps its fleet slot, which limits how
    /// many nodes restart k3s at once, until k3s is healthy.
    pub(super) fn note_runbook_restart(&mut self, name: &SubjectName, class: FaultClass, intent: u64) {
        if let Some(gate) = &mut self.fleet_gate
            && gate.k3s.as_ref() == Some(name)
            && class != FaultClass::Crash
        {
            gate.last_restart_seq = intent;
        }
    }

    /// Returns the transition that marks the subject as waiting for this node's turn to restart k3s (a fleet slot), or
    /// `None` if it is already waiting.
    pub(super) fn await_slot_move(&self, subject: &Subject) -> Option<EpisodeMove> {
        if self.awaits_fleet_slot(subject) {
            return None;
        }
        Some(EpisodeMove::EnterState(subject.state.clone(), StateReason::FleetSlot))
    }

    /// Keeps a confirmed k3s fault from expiring while this node waits for its turn to restart (a fleet slot). An
    /// expired fault would be challenged again, which would delay other subjects because challenges run one at a time.
    pub(super) fn extend_wait_for_slot(&mut self) {
        let Some(k3s) = self.gated_subject() else { return };
        if !self.awaits_fleet_slot(k3s) {
            return;
        }

        let name = k3s.name.clone();
        let deadline = self.now() + self.policy.timing.act_timeout;
        if let Some(certified) = self.kernel.certified_fault_mut(&name) {
            certified.deadline = deadline;
        }
    }

    /// Updates the fleet's restart gate at the end of each [`Warden::step`]. Drops the permission to restart k3s
    /// (`grant`) once it is not needed, and records finished k3s restarts.
    pub(super) fn update_fleet_gate(&mut self) {
        let Some(k3s) = self.gated_subject() else { return };
        let state = k3s.state.clone();
        let waits = self.awaits_fleet_slot(k3s);
        let Some(gate) = &mut self.fleet_gate else { return };

        if !waits {
            gate.grant = None;
        }
        if !waits && !matches!(state, EpisodeState::Suspect | EpisodeState::Challenged(_) | EpisodeState::Certified(_))
        {
            gate.operator_override = None;
        }
        if let EpisodeState::Acting(RunningAction {
            phase: ActionPhase::Closing { aborted: false, .. },
            class,
            intent,
            ..
        }) = state
            && class != FaultClass::Crash
        {
            gate.last_restart_seq = intent;
        }
    }

    /// Why the fleet has granted no slot, if the fleet process has said so.
    pub(super) fn fleet_slot_blocker(&self) -> Option<String> {
        self.fleet_gate.as_ref()?.blocker.clone()
    }

    pub(super) fn fleet_facts(&self) -> Option<FleetFacts> {
        self.fleet_gate.as_ref().map(|gate| gate.fleet.clone())
    }
}
