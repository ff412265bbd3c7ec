//! The runbook part of a receipt.
//!
//! An [`Entry`] is JSON in protobuf field 100, at the start of the receipt's signed payload. Earlier releases skip that
//! field. Every entry holds the warden's whole [`Saved`] state, so the newest one is enough to recover.
//!
//! Running a runbook (its *step*) writes a start receipt (INTENT), then an end receipt (OUTCOME or ABORT). So does
//! undoing it. Every other event writes only an OUTCOME.

use super::ballot::{SignedBallot, Terms};
use super::question::{ModelAnswer, Question};
use super::{Runbook, to_json};
use crate::protocol::statement::Envelope;
use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;

/// The bytes that introduce an [`Entry`] in a receipt: the protobuf tag of field 100, with the length-delimited wire
/// type.
const TAG: [u8; 2] = [0xa2, 0x06];
pub const VERSION: u32 = 1;

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Entry {
    pub version: u32,
    /// The name of the runbook that the event is about, if any.
    pub runbook: Option<String>,
    pub event: Event,
    /// The warden's runbook state after the event.
    pub saved: Saved,
}

/// What happened to a runbook. The command's output, or the reason for the event, is in the receipt's `detail`.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum Event {
    Asked(Box<Question>),
    Answered {
        /// Each model's answer, by persona; `None` if the answer did not arrive in time.
        answers: BTreeMap<String, Option<ModelAnswer>>,
        agreed: Option<String>,
    },
    /// The runbook is about to run. In observe mode (a WOULD_ACT receipt), it only would have run.
    Started {
        runbook: Box<Runbook>,
        authority: Authority,
    },
    /// The attempt to run the runbook has ended. The receipt's `outcome` says how.
    Ran,
    /// The subject has recovered, so the runbook's change is kept.
    Kept,
    /// The runbook's change is left in place, although it is not known to have helped.
    Left,
    /// The undo is about to run. Holds the operator's order, or `None` for an automatic undo, which needs no new
    /// authorisation.
    UndoStarted(Option<Order>),
    /// The attempt to undo the runbook has ended. The receipt's `outcome` says how.
    UndoRan,
    /// The operator asked to run or undo a runbook, but the request expired before it could start.
    Expired(Order),
    /// The entry exists only to record [`Entry::saved`].
    Checkpoint,
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum Authority {
    Quorum { terms: Terms, ballots: Vec<SignedBallot> },
    Operator(Order),
}

/// The operator's order to run or undo a runbook.
#[derive(Clone, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub struct Order {
    pub runbook: String,
    pub undo: bool,
    pub uid: u32,
    pub reason: String,
}

/// The runbook state that survives a restart of the warden.
#[derive(Clone, Debug, Default, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub struct Saved {
    /// The runbooks that must not start automatically, by name, each with the reason.
    pub marks: BTreeMap<String, Mark>,
    /// The names of the runbooks whose change is still in effect and can be undone.
    pub applied: Vec<String>,
    pub transaction: Option<Transaction>,
}

/// Why a runbook does not start automatically. Every mark except `Undone` is cleared when the episode ends.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum Mark {
    Tried,
    /// In observe mode, the warden has already recorded that the runbook would have run.
    Observed,
    /// The models did not agree on the runbook, or the executor kept refusing to run it.
    Declined,
    /// The operator undid the runbook. It does not start automatically until the operator has run it again.
    Undone,
}

/// A runbook that has started and is not yet kept or undone.
#[derive(Clone, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub struct Transaction {
    pub runbook: Runbook,
    pub phase: Phase,
    /// The subjects that were healthy before the runbook ran. If one of them now fails, the runbook counts as harmful.
    pub healthy_before: Vec<String>,
    /// Whether this run was charged to the repair budgets. A run that the operator ordered is not charged.
    pub charged: bool,
    /// Why the runbook must be undone, once that is decided.
    pub failure: Option<String>,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum Phase {
    Running,
    Verifying,
    UndoDue,
    Undoing,
}

impl Entry {
    /// Whether a receipt has a runbook part, even one that this version cannot read.
    pub fn is_in(receipt: &Envelope) -> bool {
        receipt.payload.starts_with(&TAG)
    }

    /// Decodes the runbook entry that is embedded in a receipt, if there is one. This does not verify the receipt's
    /// signature.
    pub fn of(receipt: &Envelope) -> Option<Self> {
        let field = receipt.payload.strip_prefix(&TAG)?;
        let (varint, rest) = field.split_at(field.iter().take(3).position(|byte| *byte < 0x80)? + 1);
        let length = varint.iter().rev().fold(0, |length, byte| length << 7 | usize::from(byte & 0x7f));
        serde_json::from_slice(rest.get(..length)?).ok().filter(|entry: &Self| entry.version == VERSION)
    }

    /// Encodes this entry as a protobuf field that holds JSON. The result is prepended to the encoded receipt.
    pub fn encode(&self) -> Vec<u8> {
        let (json, mut bytes) = (to_json(self), TAG.to_vec());
        let mut length = json.len();
        while length >= 0x80 {
            bytes.push(length as u8 | 0x80);
            length >>= 7;
        }
        bytes.push(length as u8);
        bytes.extend(json.bytes());
        bytes
    }
}
