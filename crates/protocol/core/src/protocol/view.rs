//! Snapshots of the warden and the agents, for `quorum`, `explain` and metrics. No decision depends on them.

use super::evidence::{Attestation, FaultClass, TickState, closed_set};
use super::health::HealthAssessment;
use super::statement::{EpisodeStatement, JournalHead, StateName, Vote};
use super::types::{
    EpisodeId, Incarnation, PersonaId, Round, Rung, SessionIncarnation, SubjectName, Timestamp, VendorId,
    WardenInstance,
};

closed_set!(
    /// The overall status of a node.
    OverallStatus {
        /// There are no warnings or errors.
        Healthy = "healthy",
        /// There is a quorum, but also a warning or an error.
        Degraded = "degraded",
        /// Too few vendors are live to form a quorum, so nothing can be repaired.
        Lost = "lost",
    }
);

/// A snapshot of the warden.
#[derive(Clone, Debug)]
pub struct WardenView {
    /// The warden's instance number, which counts its starts.
    pub instance: WardenInstance,
    /// Every persona of the roster, by name.
    pub personas: Vec<PersonaStatus>,
    /// Every subject, by name.
    pub subjects: Vec<SubjectStatus>,
    /// Distinct vendors with a session, a fresh heartbeat, and no quarantine.
    pub vendors_live: usize,
    pub holds: Vec<HoldStatus>,
    /// Set if the journal is unusable, which pauses all repairs.
    pub journal_damage: Option<String>,
    /// The time until which HANG and BROKEN reports are ignored, and the reason.
    pub frozen_until: Option<(Timestamp, &'static str)>,
}

/// An operator's hold, which pauses repairs.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct HoldStatus {
    /// `None` means all subjects.
    pub subject: Option<SubjectName>,
    /// The user that placed the hold, or the fleet: see `markers::HoldOwner`.
    pub uid: u32,
    pub reason: String,
    /// When the hold ends, in seconds of Unix time; `None` means until released.
    pub until: Option<u64>,
}

/// A persona's agent, as the warden sees it.
#[derive(Clone, Debug)]
pub struct PersonaStatus {
    pub persona: PersonaId,
    pub vendor: VendorId,
    /// The agent's session, if one is open.
    pub session: Option<SessionIncarnation>,
    /// When the last heartbeat arrived, on the warden's clock.
    pub heartbeat_at: Option<Timestamp>,
    /// Whether the agent has an open session and a recent heartbeat.
    pub live: bool,
    /// Whether the agent was proven to equivocate and has not been readmitted.
    pub quarantined: bool,
    /// How overloaded the agent reports itself to be; 0 is healthy.
    pub health: u32,
    /// Whether the agent's roster and policy match the warden's; `None` before its first statement.
    pub policy_matches: Option<bool>,
}

closed_set!(
    /// Why repairs of a subject are paused.
    #[derive(serde::Serialize, serde::Deserialize)]
    HeldBy {
        /// The operator's hold.
        Operator = "operator",
        /// The journal is unusable.
        Journal = "journal",
        /// Every repair step has failed.
        Ladder = "ladder",
        /// The budget is spent. Repairs resume when it refills.
        Budget = "budget",
    }
);

/// One subject, as the warden sees it.
#[derive(Clone, Debug)]
pub struct SubjectStatus {
    pub subject: SubjectName,
    pub health: HealthAssessment,
    pub state: StateName,
    /// Why repairs are paused, if they are.
    pub held_by: Option<HeldBy>,
    /// The reason for `state`, as a label from a fixed set.
    pub reason: &'static str,
    pub episode: EpisodeId,
    pub round: Round,
    pub rung: Rung,
    /// The invocation of the subject's unit that votes must name.
    pub incarnation: Incarnation,
    /// The unit's main PID.
    pub pid: Option<u32>,
    /// The fault that a quorum confirmed, or else the fault that most agents report.
    pub class: Option<FaultClass>,
    /// Each agent's latest verdict.
    pub verdicts: Vec<(PersonaId, Attestation)>,
    /// The votes that count now.
    pub votes: Vec<Vote>,
    /// Repairs left in the subject's budget.
    pub budget: u32,
    /// When the state ends. If the ladder or budget is spent: the next automatic attempt, if there will be one.
    pub deadline: Option<Timestamp>,
    /// How many more vendors can stop voting before too few remain to repair this subject. Negative if too few remain
    /// already.
    pub margin: i32,
    /// When the subject entered `state`.
    pub since: Timestamp,
}

/// An agent's snapshot of its own state. No other process has verified the contents.
#[derive(Clone, Debug, Default)]
pub struct AgentView {
    /// The agent's session, if one is open.
    pub session: Option<SessionIncarnation>,
    /// A score for how overloaded the agent is; higher is worse.
    pub health: u32,
    /// Why the agent abstains, if it does: `policy_mismatch`, `roster_mismatch`, `no_session`, `self_unwell`.
    pub abstains: Option<&'static str>,
    /// The agent's verdict on each subject, sorted by name.
    pub attestations: Vec<Attestation>,
    /// The tick state last read from each wrapper.
    pub ticks: Vec<(SubjectName, TickState)>,
    /// The sequence number and hash of the latest receipt that the agent has seen from the warden.
    pub receipt: JournalHead,
    /// The warden's newest episodes, by subject.
    pub episodes: Vec<EpisodeStatement>,
    /// Every other agent in the roster, sorted by name.
    pub peers: Vec<AgentPeer>,
}

/// One agent's view of another.
#[derive(Clone, Debug)]
pub struct AgentPeer {
    pub persona: PersonaId,
    /// The peer's latest valid session, if any.
    pub session: Option<SessionIncarnation>,
    /// When the peer last showed that it is alive, by a heartbeat or a pulse.
    pub heartbeat_at: Option<Timestamp>,
    /// The verdicts in the peer's last heartbeat.
    pub attestations: Vec<Attestation>,
    /// How overloaded the peer was, according to its last heartbeat. 0 is healthy.
    pub health: u32,
    /// Whether this agent currently quarantines the peer for equivocation.
    pub guilty: bool,
    /// Whether the peer's roster and policy match ours; `None` before its first heartbeat.
    pub policy_matches: Option<bool>,
}
