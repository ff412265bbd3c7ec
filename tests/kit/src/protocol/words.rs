//! Builds false attestations and votes that look like a correct agent's. The model checker and the adversary tests use
//! this module too.

use zeta_bft_core::protocol::evidence::{Attestation, EvidenceStrength, FaultClass, Reason, Verdict};
use zeta_bft_core::protocol::statement::{EpisodeStatement, Header, Vote, VoteChoice};
use zeta_bft_core::protocol::types::{Digest, Incarnation, SubjectName, Timestamp};

/// Builds an attestation: DOWN if a fault class is given, otherwise UP.
pub fn attest(
    subject: &SubjectName,
    incarnation: Incarnation,
    class: Option<FaultClass>,
    now: Timestamp,
) -> Attestation {
    Attestation {
        subject: subject.clone(),
        incarnation,
        verdict: if class.is_some() { Verdict::Down } else { Verdict::Up },
        class,
        evidence: class.map_or(EvidenceStrength::Soft, FaultClass::evidence),
        reason: match class {
            None => Reason::Running,
            Some(FaultClass::Crash) => Reason::Killed,
            Some(FaultClass::Hang) => Reason::PingSilent,
            Some(_) => Reason::TickFailed,
        },
        observation: Digest::sha256(b"a lie"),
        observed_at: now,
        resume_at: None,
    }
}

/// Builds a vote that matches `episode`. Its made-up attestation reports `class` and is dated `header.observed_at`.
pub fn vote(header: Header, episode: &EpisodeStatement, class: FaultClass, choice: VoteChoice) -> Vote {
    let attestation = attest(&episode.subject, episode.incarnation, Some(class), header.observed_at);
    Vote {
        header,
        episode: episode.id,
        round: episode.round,
        nonce: episode.nonce,
        set_epoch: episode.set_epoch,
        subject: episode.subject.clone(),
        incarnation: episode.incarnation,
        rung: episode.rung,
        class,
        choice,
        challenge: episode.challenge,
        attestation,
    }
}
