//! What the warden asks its daemon to do. Proposers can add only events, replies, challenges and CPU readings.

use super::journal::DeferredEffect;
use super::{ActionPermit, Kernel};
use crate::protocol::codec::StatementCodec;
use crate::protocol::episode::Attempt;
use crate::protocol::record::Record;
use crate::protocol::rejection::Rejection;
use crate::protocol::statement::{ActionKind, ActionOutcome, Envelope, StateName};
use crate::protocol::types::{Digest, EpisodeId, Nonce, PersonaId, SessionIncarnation, SubjectName, Timestamp};
use crate::protocol::why::StateReason;
use std::time::Duration;

/// Identifies the caller that waits for a [`WardenEffect::Reply`]. The daemon chooses the number.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct ReplyTo(pub u64);

/// Work that the warden asks its daemon to do.
#[derive(Debug, PartialEq)]
pub enum WardenEffect {
    /// Append this record durably and in order, then reply with `WardenInput::Synced`.
    Append {
        /// The record's position: one more than the previous record's.
        seq: u64,
        /// Chain hash of the record before.
        previous: Digest,
        record: Record,
        /// The bytes to write. They can hold more than `record` does.
        encoded: Vec<u8>,
    },
    /// Send a subject's current episode to every agent. Keep the newest per subject for agents that connect later.
    Publish {
        subject: SubjectName,
        /// The episode's state, signed by the warden.
        episode: Envelope,
    },
    /// Send every agent this receipt, which is now on disk.
    PublishReceipt(Envelope),
    /// Send this statement to every agent. An agent that holds a conflicting version can then prove the equivocation.
    ForwardStatement(Envelope),
    /// Answer a caller.
    Reply { to: ReplyTo, answer: WardenAnswer },
    /// Ask the process that is reported as hung to echo a nonce. Send nothing if that process is not connected to the
    /// warden.
    Challenge {
        pid: u32,
        /// The nonce that the answer must echo.
        nonce: Nonce,
    },
    /// Read a challenged process's CPU use, then reply with `WardenInput::CpuRead`.
    ReadCpu {
        pid: u32,
        /// Identifies the challenge.
        nonce: Nonce,
        /// If true, pass all queued inputs to the warden before replying, because the challenge's answer may be among
        /// them.
        hear_out: bool,
    },
    /// Read a unit's state from systemd, then reply with `WardenInput::Reread`.
    Reread { attempt: Attempt, subject: SubjectName },
    /// Run the action, then reply with `WardenInput::Acted`.
    Act(ActionPermit),
    /// Log this event and update the metrics.
    Event(WardenEvent),
}

/// The warden's reply to a request.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum WardenAnswer {
    /// The nonce for a session request.
    Nonce(Nonce),
    Session(Envelope),
    /// The command succeeded; the text is for the operator.
    Done(String),
    /// The request was accepted. `seq` is the journal's last position, including any record of the request.
    Accepted {
        seq: u64,
    },
    /// `None` without a fleet, while the warden is starting, or if the journal is unusable.
    Gate(Option<FleetGateStatus>),
    Refused {
        /// Why the request was refused, as a label from a fixed set.
        reason: &'static str,
        /// The message for the operator.
        text: String,
    },
}

/// The state of this node's k3s, as the warden reports it to the fleet process.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct FleetGateStatus {
    /// When this status was taken. The warden can no longer use a grant (permission to restart k3s) that had
    /// expired by then.
    pub at: Timestamp,
    pub episode: EpisodeId,
    /// A k3s repair is ready, and waits only for the fleet's permission to restart (a slot).
    pub wants_slot: bool,
    /// A repair that needed a fleet slot is in progress.
    pub is_repairing: bool,
    /// The journal position of the latest k3s repair that needed the fleet's permission (a slot) and was not aborted; 0
    /// if there is none.
    pub last_restart: u64,
    /// A quorum sees k3s healthy.
    pub is_healthy: bool,
}

/// Facts for logs and metrics.
#[derive(Clone, Debug, PartialEq)]
pub enum WardenEvent {
    /// A subject's state changed.
    StateChanged { subject: SubjectName, from: StateName, to: StateName, episode: EpisodeId, reason: StateReason },
    /// A statement was refused.
    Rejected {
        reason: Rejection,
        /// The statement's author, if known.
        persona: Option<PersonaId>,
    },
    /// A vote was counted.
    VoteCounted {
        subject: SubjectName,
        persona: PersonaId,
        /// `APPROVE` or `WITHDRAW`.
        kind: &'static str,
    },
    /// A session was opened.
    SessionOpened { persona: PersonaId, incarnation: SessionIncarnation },
    /// A repair was refused.
    Refused {
        subject: SubjectName,
        /// The reason label in the metric `zeta_bft_repairs_refused_total`.
        reason: &'static str,
    },
    /// A repair ended.
    Repaired {
        subject: SubjectName,
        action: ActionKind,
        outcome: ActionOutcome,
        /// Time from the quorum until the action ended, normally with a new process. Zero in observe mode.
        took: Duration,
        /// Time from the oldest observation in the quorum's votes until the quorum was reached.
        detection: Duration,
    },
    /// The last step of a service without a probe was judged.
    ProbationEnded {
        subject: SubjectName,
        /// `None` if that stays unknown.
        has_helped: Option<bool>,
    },
    /// A persona was proven to equivocate.
    Equivocated { persona: PersonaId },
}

impl<C: StatementCodec, P> Kernel<C, P> {
    pub(crate) fn emit_event(&mut self, event: WardenEvent) {
        self.effects.push(WardenEffect::Event(event));
    }

    pub fn reply(&mut self, to: ReplyTo, answer: WardenAnswer) {
        self.effects.push(WardenEffect::Reply { to, answer });
    }

    /// Replies once every record so far is on disk.
    pub(crate) fn reply_when_synced(&mut self, to: ReplyTo, answer: WardenAnswer) {
        if self.journal.synced_seq == self.journal.head.seq {
            return self.reply(to, answer);
        }
        self.journal.deferred_effects.push_back((self.journal.head.seq, DeferredEffect::Reply { to, answer }));
    }

    /// Asks the process `pid`, which is reported as hung, to echo `nonce`.
    pub fn send_challenge(&mut self, pid: u32, nonce: Nonce) {
        self.effects.push(WardenEffect::Challenge { pid, nonce });
    }

    /// Asks the daemon for the CPU use of the process `pid`, for the challenge `nonce`. With `drain_inputs_first`, the
    /// daemon passes on all queued inputs before it replies, because the challenge's answer may be among them.
    pub(crate) fn request_cpu_reading(&mut self, pid: u32, nonce: Nonce, drain_inputs_first: bool) {
        self.effects.push(WardenEffect::ReadCpu { pid, nonce, hear_out: drain_inputs_first });
    }
}
