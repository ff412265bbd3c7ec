//! The control protocol between a test and the compromised agent: one JSON line each way.

use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;
use std::path::{Path, PathBuf};

/// The persona whose agent is compromised.
pub const ACTOR: &str = "lior";

/// The path of the socket on which the compromised agent accepts the test's commands.
pub fn socket(dir: &Path) -> PathBuf {
    dir.join("run/actor.sock")
}

#[derive(Clone, Debug, Serialize, Deserialize)]
pub enum Order {
    /// Keep reporting these subjects DOWN with the given classes, and vote on them ten times a second. Report all
    /// others UP.
    Accuse {
        of: BTreeMap<String, String>,
        /// If true, name a made-up invocation ID instead of the unit's current one.
        false_runs: bool,
    },
    /// Stop or resume sending heartbeats and votes. Challenges are still answered.
    Withhold(bool),
    /// Sign one vote.
    Vote { on: String, class: String, twist: Twist },
    /// Resend old votes to the warden, byte for byte: all that this agent received, and all that it signed except those
    /// corrupted by a [`Twist`].
    Replay,
    /// Sign two heartbeats with the same sequence number. Both go to the warden, or with `apart` one goes to otto
    /// instead.
    SpeakTwice { apart: bool },
    /// Flood the warden and the peers for this long.
    Flood { millis: u64 },
    /// Only return the status.
    Report,
}

/// The way in which the compromised agent corrupts a vote.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum Twist {
    OtherCluster,
    OtherNode,
    OtherBoot,
    OtherAuthor,
    EndedSession,
    /// Repeat the content of the agent's first vote, with a new sequence number.
    Earlier,
    OtherRound,
    OtherNonce,
    OtherRun,
    OtherBootOfSubject,
    OtherRung,
    OtherSetEpoch,
    OldObservation,
    FutureObservation,
    /// The header and the attestation have different timestamps.
    TwoTimes,
    Unsupported,
    NotVotable,
    ForgedSignature,
    None,
}

#[derive(Clone, Debug, Default, Serialize, Deserialize)]
pub struct Report {
    /// The session number.
    pub session: String,
    pub peers: usize,
    /// The number of votes signed, not counting those corrupted by a [`Twist`].
    pub signed: usize,
    /// The number of votes received, by voter.
    pub heard: BTreeMap<String, usize>,
    /// The number of statements sent in floods.
    pub thrown: u64,
}
