//! An agent's signed vote on the runbooks of one subject.

use super::question::{ModelAnswer, Note, Question};
use super::{ChosenBy, Runbook, fault_or_crash_loop_in, to_json};
use crate::protocol::evidence::{Attestation, FaultClass};
use crate::protocol::rejection::check_fields;
use crate::protocol::roster::{Member, Roster};
use crate::protocol::signing::{SigningKey, sign_tagged, verify_tagged};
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
pub struct Call {
    #[serde(with = "super::subject_name")]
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
    pub question: Option<Question>,
    /// The personas whose models are asked to choose a runbook.
    pub asked: Vec<String>,
}

#[derive(Clone, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub struct Ballot {
    /// The digest of the agent's policy.
    pub policy: String,
    #[serde(with = "super::subject_name")]
    pub subject: SubjectName,
    pub episode: String,
    /// The [`Call::nonce`] of the warden's request that this ballot answers. It keeps stale precondition results from
    /// counting.
    pub nonce: String,
    /// The boot and the invocation of the subject's unit that the agent observed.
    pub incarnation: String,
    /// The fault class that the agent sees, if any.
    pub fault: Option<String>,
    /// When the ballot was signed, in nanoseconds of `CLOCK_BOOTTIME`.
    pub signed_at: u64,
    /// Whether each precondition holds, by the runbook's index. A check that could not run is left out.
    pub checks: BTreeMap<usize, bool>,
    /// When each precondition that lacks only time will hold, in nanoseconds of `CLOCK_BOOTTIME`. It authorises nothing.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    pub due: BTreeMap<usize, u64>,
    pub answer: Option<ModelAnswer>,
}

impl Ballot {
    /// Creates a ballot from the agent's current `verdict` on the subject. It has no precondition results or model
    /// answer yet.
    pub fn new(call: &Call, policy: Digest, verdict: &Attestation, now: Timestamp) -> Self {
        Self {
            policy: policy.to_string(),
            subject: call.subject.clone(),
            episode: call.episode.clone(),
            nonce: call.nonce.clone(),
            incarnation: incarnation_text(verdict.incarnation),
            fault: fault_or_crash_loop_in(verdict).map(|class| class.to_string()),
            signed_at: now.as_nanos(),
            checks: BTreeMap::new(),
            due: BTreeMap::new(),
            answer: None,
        }
    }

    /// Signs the ballot with the persona's key, not a session key, so that verifying it needs only the roster.
    pub fn sign(&self, persona: &PersonaId, key: &SigningKey) -> SignedBallot {
        let payload = to_json(self);
        let signature = BASE64.encode(&sign_tagged(key, DST_BALLOT, payload.as_bytes()));
        SignedBallot { persona: persona.to_string(), payload, signature }
    }

    pub fn is_fresh(&self, now: Timestamp) -> bool {
        Timestamp::from_nanos(self.signed_at).age_at(now).is_some_and(|age| age <= BALLOT_TTL)
    }

    /// The name of the first field that stops this ballot from counting for `motion`, or `None` if the ballot counts.
    /// Both the warden and the offline receipt check call this.
    pub fn mismatch(&self, motion: &Motion<'_>) -> Option<&'static str> {
        let Motion { runbook, terms, .. } = motion;
        let chose = |answer: &ModelAnswer| {
            Some(&answer.question) == terms.question.as_ref() && answer.runbook.as_ref() == Some(&runbook.name)
        };
        let is_chosen = match runbook.chosen_by {
            ChosenBy::Check => true,
            ChosenBy::Models => self.answer.as_ref().is_some_and(chose),
            ChosenBy::Operator => false,
        };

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
pub struct Motion<'a> {
    pub runbook: &'a Runbook,
    pub index: usize,
    pub terms: &'a Terms,
    pub episode: EpisodeId,
    pub incarnation: Incarnation,
    pub class: FaultClass,
    pub at: Timestamp,
}

/// The policy digest, nonce and question that a ballot must name in order to count. They are stored separately from the
/// other values to match, such as the episode, because a receipt has no fields for them.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Terms {
    pub policy: String,
    pub nonce: String,
    /// The digest of the question that the models answered, if they were asked.
    pub question: Option<String>,
    /// systemd keeps restarting the unit, so a ballot may name any invocation of this boot.
    #[serde(default)]
    pub crash_loop: bool,
}

#[derive(Clone, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub struct SignedBallot {
    pub persona: String,
    /// The [`Ballot`] as JSON, exactly as it was signed.
    pub payload: String,
    /// The ballot's signature, in base64.
    pub signature: String,
}

impl SignedBallot {
    /// Verifies the signature, then parses the ballot. Returns `None` if it is invalid or too large.
    pub fn open<'a>(&self, roster: &'a Roster) -> Option<(&'a Member, Ballot)> {
        let member =
            roster.member(&PersonaId::new(&self.persona).ok()?).filter(|_| to_json(self).len() <= MAX_BYTES)?;
        let signature = BASE64.decode(self.signature.as_bytes()).ok()?.try_into().ok()?;
        verify_tagged(&roster.verifying_key(member.key).ok()?, DST_BALLOT, self.payload.as_bytes(), &signature).ok()?;
        Some((member, serde_json::from_str(&self.payload).ok()?))
    }
}

/// An agent's ballot on one subject's runbooks, with its evidence, as sent to the warden.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Report {
    pub ballot: SignedBallot,
    /// Evidence for the models that choose a runbook. Its JSON may be at most [`Note::MAX_PER_AGENT`] bytes long.
    pub notes: Vec<Note>,
}
