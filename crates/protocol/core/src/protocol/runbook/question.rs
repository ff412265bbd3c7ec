//! The question that asks the vendors' models to choose a runbook, and their answers.

use super::to_json;
use crate::protocol::types::Digest;
use serde::{Deserialize, Serialize};
use std::time::Duration;

/// How long the warden waits for the models' answers.
pub const MODEL_ANSWER_TIMEOUT: Duration = Duration::from_secs(300);
/// The answer with which a model declines all runbooks. No runbook may have this name.
pub const NO_RUNBOOK_ANSWER: &str = "none";

/// The evidence from which the models choose a runbook. Every model gets the same question, which never changes once
/// asked.
#[derive(Clone, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub struct ModelQuestion {
    pub subject: String,
    /// The kind of subject: `persona`, `agent`, `k3s` or `unit`.
    pub kind: String,
    pub unit: String,
    pub episode: String,
    /// Makes the digest unique, so that an answer to an earlier question cannot be reused.
    pub nonce: String,
    /// The fault class that a quorum reports.
    pub fault: Option<String>,
    /// The reason that a quorum gives for its verdict.
    pub reason: Option<String>,
    pub running: bool,
    pub exit_status: Option<i32>,
    pub exit_signal: Option<i32>,
    /// The ladder steps and runbooks that have not helped.
    pub tried: Vec<String>,
    /// The runbooks whose precondition holds.
    pub runbooks: Vec<OfferedRunbook>,
    /// Text from the agents and from logs, which an attacker may have written.
    pub untrusted: Vec<EvidenceNote>,
}

impl ModelQuestion {
    /// The SHA-256 of the question as compact JSON, in hex.
    pub fn digest(&self) -> String {
        Digest::sha256(to_json(self).as_bytes()).to_string()
    }
}

/// A runbook that a model may choose.
#[derive(Clone, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub struct OfferedRunbook {
    pub name: String,
    pub description: String,
    pub has_undo: bool,
}

/// One line of evidence from an agent.
#[derive(Clone, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub struct EvidenceNote {
    pub kind: NoteKind,
    pub text: String,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
pub enum NoteKind {
    /// A probe's result, or the agent's diagnosis.
    Probe,
    /// Something that has changed since the subject last ran healthily.
    Change,
    Log,
}

impl EvidenceNote {
    /// The maximum size of one agent's notes, in bytes of JSON.
    pub const MAX_PER_AGENT: usize = 4096;

    /// Keeps `notes` in order, skipping duplicates and any note that would take the total above `limit` bytes of JSON.
    pub fn select_within_limit(notes: impl IntoIterator<Item = Self>, mut limit: usize) -> Vec<Self> {
        let mut kept = Vec::new();
        for note in notes {
            let size = to_json(&note).len() + 1;
            if size <= limit && !kept.contains(&note) {
                limit -= size;
                kept.push(note);
            }
        }
        kept
    }
}

/// One model's choice of a runbook.
#[derive(Clone, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub struct ModelAnswer {
    /// The [`ModelQuestion::digest`] of the question that was answered.
    pub question: String,
    /// The chosen runbook's name, or the string [`NO_RUNBOOK_ANSWER`] if the model declined them all. `Option::None`
    /// means that the model gave no valid answer.
    pub runbook: Option<String>,
    /// The model's reason, or why its answer is invalid. Untrusted, and at most [`Self::MAX_WHY`] bytes.
    pub why: String,
}

impl ModelAnswer {
    pub const MAX_WHY: usize = 300;
}
