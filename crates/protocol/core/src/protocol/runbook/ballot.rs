//! An agent's signed vote on the runbooks of one subject.

use super::question::{EvidenceNote, ModelAnswer, ModelQuestion};
use super::{ChosenBy, Runbook, reported_fault_or_crash_loop, to_json};
use crate::protocol::evidence::{Attestation, FaultClass};
use crate::protocol::rejection::check_fields;
use crate::protocol::roster::{Member, Roster};
use crate::protocol::signing::SigningKey;
use crate::protocol::types::{Digest, EpisodeId, Incarnation, PersonaId, SubjectName, Timestamp};
use data_encoding::BASE64;
use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;
use std::time::Duration;

const DST_BALLOT: &str = "zeta-bft/v1/runbook-ballot";
/// A ballot counts for this long after it was signed (rule S4 in docs/protocol.md).
pub const BALLOT_TTL: Duration = Duration::from_secs(3);
/// The maximum size of a signed ballot as JSON, in bytes. It is small enough for one ballot per vendor to fit in a
/// receipt.
const MAX_BYTES: usize = 2560;

/// The warden's request that agents send ballots (their votes on runbooks) for one subject.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct BallotRequest {
    pub subject: SubjectName,
    pub episode: String,
    /// Keeps stale precondition results from counting. It changes with each fault and after each step, and a result
    /// counts only if the agent checked the precondition under the current value.
    pub nonce: String,
    /// Whether the warden wants the agents to vote on this subject's runbooks now. If false, an agent still votes when
    /// it finds that the precondition of a preventive runbook holds.
    pub open: bool,
    /// Whether a quorum sees the subject working, and the warden is not still verifying a runbook's effect on it.
    pub healthy: bool,
    pub question: Option<ModelQuestion>,
    /// The personas whose models are asked to choose a runbook.
    pub asked: Vec<String>,
}

/// An agent's vote on the runbooks of one subject: its precondition results, and its model's answer.
#[derive(Clone, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub struct RunbookBallot {
    /// The digest of the agent's policy.
    pub policy: String,
    pub subject: SubjectName,
    pub episode: String,
    /// The [`BallotRequest::nonce`] of the warden's request that this ballot answers. It keeps stale precondition
    /// results from counting.
    pub nonce: String,
    /// The boot and the invocation of the subject's unit that the agent observed.
    pub incarnation: String,
    /// The fault class that the agent sees, if any.
    pub fault: Option<String>,
    /// When the ballot was signed, in nanoseconds of `CLOCK_BOOTTIME`.
    pub signed_at: u64,
    /// Whether each precondition holds, by the runbook's index. A check that could not run is left out.
    pub checks: BTreeMap<usize, bool>,
    /// For each precondition that is false only because too little time has passed: when it will hold, in nanoseconds
    /// of `CLOCK_BOOTTIME`. It authorises nothing.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    pub due: BTreeMap<usize, u64>,
    pub answer: Option<ModelAnswer>,
}

impl RunbookBallot {
    /// Creates a ballot from the agent's current `verdict` on the subject. It has no precondition results or model
    /// answer yet.
    pub fn new(request: &BallotRequest, policy: Digest, verdict: &Attestation, now: Timestamp) -> Self {
        Self {
            policy: policy.to_string(),
            subject: request.subject.clone(),
            episode: request.episode.clone(),
            nonce: request.nonce.clone(),
            incarnation: incarnation_text(verdict.incarnation),
            fault: reported_fault_or_crash_loop(verdict).map(|class| class.to_string()),
            signed_at: now.as_nanos(),
            checks: BTreeMap::new(),
            due: BTreeMap::new(),
            answer: None,
        }
    }

    /// Signs the ballot with the persona's key, not a session key, so that verifying it needs only the roster.
    pub fn sign(&self, persona: &PersonaId, key: &SigningKey) -> SignedBallot {
        let payload = to_json(self);
        let signature = BASE64.encode(&key.sign_with_tag(DST_BALLOT, payload.as_bytes()));
        SignedBallot { persona: persona.to_string(), payload, signature }
    }

    /// Whether the ballot was signed at most [`BALLOT_TTL`] before `now`, and not after it.
    pub fn is_fresh(&self, now: Timestamp) -> bool {
        Timestamp::from_nanos(self.signed_at).age_at(now).is_some_and(|age| age <= BALLOT_TTL)
    }

    /// The name of the first field that stops this ballot from counting for `motion`, or `None` if the ballot counts.
    /// Both the warden and the offline receipt check call this.
    pub(crate) fn mismatched_field(&self, motion: &RunbookMotion<'_>) -> Option<&'static str> {
        let RunbookMotion { runbook, terms, .. } = motion;
        let chooses_runbook = |answer: &ModelAnswer| {
            Some(&answer.question) == terms.question.as_ref() && answer.runbook.as_ref() == Some(&runbook.name)
        };
        let is_chosen = match runbook.chosen_by {
            ChosenBy::Check => true,
            ChosenBy::Models => self.answer.as_ref().is_some_and(chooses_runbook),
            ChosenBy::Operator => false,
        };

        // A crash loop keeps starting new invocations, so any invocation of this boot counts.
        let is_same_run = if terms.crash_loop && motion.class == FaultClass::Crash {
            self.incarnation.starts_with(&format!("{}/", motion.incarnation.boot))
        } else {
            self.incarnation == incarnation_text(motion.incarnation)
        };

        let fields = [
            (self.policy == terms.policy, "policy"),
            (self.subject == runbook.subject, "subject"),
            (self.episode == motion.episode.to_string(), "episode"),
            (self.nonce == terms.nonce, "nonce"),
            (is_same_run, "incarnation"),
            (runbook.preventive || self.fault.as_deref() == Some(motion.class.as_str()), "fault"),
            (self.is_fresh(motion.at), "signed_at"),
            (self.checks.get(&motion.index) == Some(&true), "checks"),
            (is_chosen, "answer"),
        ];
        check_fields(&fields).err()
    }
}

fn incarnation_text(incarnation: Incarnation) -> String {
    format!("{}/{}", incarnation.boot, incarnation.invocation)
}

/// A proposal to start one runbook. Only ballots that match it count.
#[derive(Clone, Copy, Debug)]
pub(crate) struct RunbookMotion<'a> {
    pub runbook: &'a Runbook,
    pub index: usize,
    pub terms: &'a BallotTerms,
    pub episode: EpisodeId,
    pub incarnation: Incarnation,
    pub class: FaultClass,
    pub at: Timestamp,
}

/// The policy digest, nonce and question that a ballot must name in order to count. They are stored separately from the
/// other values to match, such as the episode, because a receipt has no fields for them.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct BallotTerms {
    pub policy: String,
    pub nonce: String,
    /// The digest of the question that the models answered, if they were asked.
    pub question: Option<String>,
    /// Whether systemd keeps restarting the unit. If so, a ballot may name any invocation of this boot.
    #[serde(default)]
    pub crash_loop: bool,
}

#[derive(Clone, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub struct SignedBallot {
    pub persona: String,
    /// The [`RunbookBallot`] as JSON, exactly as it was signed.
    pub payload: String,
    /// The ballot's signature, in base64.
    pub signature: String,
}

impl SignedBallot {
    /// Verifies the signature, then parses the ballot. Returns `None` if it is invalid or too large.
    pub fn open<'a>(&self, roster: &'a Roster) -> Option<(&'a Member, RunbookBallot)> {
        let persona = PersonaId::new(&self.persona).ok()?;
        let member = roster.member(&persona)?;
        if to_json(self).len() > MAX_BYTES {
            return None;
        }

        let signature = BASE64.decode(self.signature.as_bytes()).ok()?.try_into().ok()?;
        let key = roster.verifying_key(member.key).ok()?;
        key.verify_with_tag(DST_BALLOT, self.payload.as_bytes(), &signature).ok()?;

        let ballot = serde_json::from_str(&self.payload).ok()?;
        Some((member, ballot))
    }
}

/// An agent's ballot on one subject's runbooks, with its evidence, as sent to the warden.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct BallotReport {
    pub ballot: SignedBallot,
    /// Evidence for the models that choose a runbook. Its JSON may be at most [`EvidenceNote::MAX_PER_AGENT`] bytes.
    pub notes: Vec<EvidenceNote>,
}
