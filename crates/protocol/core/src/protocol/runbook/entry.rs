//! The runbook part of a receipt.
//!
//! A [`RunbookEntry`] is JSON in protobuf field 100, at the start of the receipt's signed payload. Earlier releases
//! skip that field. Every entry holds the warden's whole [`SavedRunbookState`], so the newest one is enough to recover.
//!
//! Running a runbook (its *step*) writes a start receipt (INTENT), then an end receipt (OUTCOME or ABORT). So does
//! undoing it. Every other event writes only an OUTCOME.

pub use super::saved::{
    MAX_OPEN_BYTES, PreventiveRuns, RunbookMark, RunbookTransaction, SavedRunbookState, TransactionPhase,
};

use super::ballot::{BallotTerms, SignedBallot};
use super::question::{ModelAnswer, ModelQuestion};
use super::{Runbook, to_json};
use crate::protocol::statement::Envelope;
use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;

/// The bytes that introduce a [`RunbookEntry`] in a receipt: the protobuf tag of field 100, with the length-delimited
/// wire type.
const TAG: [u8; 2] = [0xa2, 0x06];
/// The version that is written. Version 1 is still read.
pub const VERSION: u32 = 2;

/// The runbook part of a receipt: one event, and the runbook state after it.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct RunbookEntry {
    pub version: u32,
    /// The name of the runbook that the event is about, if any.
    pub runbook: Option<String>,
    pub event: RunbookEvent,
    /// The warden's runbook state after the event.
    pub saved: SavedRunbookState,
}

/// What happened to a runbook. The command's output, or the reason for the event, is in the receipt's `detail`.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum RunbookEvent {
    Asked(Box<ModelQuestion>),
    Answered {
        /// Each model's answer, by persona; `None` if the answer did not arrive in time.
        answers: BTreeMap<String, Option<ModelAnswer>>,
        agreed: Option<String>,
    },
    /// The runbook is about to run. In observe mode (a WOULD_ACT receipt), it only would have run.
    Started {
        runbook: Box<Runbook>,
        authority: RunbookAuthority,
    },
    /// The attempt to run the runbook has ended. The receipt's `outcome` says how.
    Ran,
    /// The subject has recovered, so the runbook's change is kept. The outcome is `unconfirmed` if the subject
    /// recovered only after a later runbook.
    Kept,
    /// The runbook's change is left in place, although it is not known to have helped.
    Left,
    /// The undo is about to run. Holds the operator's order, or `None` for an automatic undo, which needs no new
    /// authorisation.
    UndoStarted(Option<RunbookOrder>),
    /// The attempt to undo the runbook has ended. The receipt's `outcome` says how.
    UndoRan,
    /// The operator asked to run or undo a runbook, but the request expired before it could start.
    Expired(RunbookOrder),
    /// The entry exists only to record [`RunbookEntry::saved`].
    Checkpoint,
}

/// What allowed a runbook to start: a quorum's ballots, or the operator's order.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum RunbookAuthority {
    Quorum { terms: BallotTerms, ballots: Vec<SignedBallot> },
    Operator(RunbookOrder),
}

/// The operator's order to run or undo a runbook.
#[derive(Clone, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub struct RunbookOrder {
    pub runbook: String,
    pub undo: bool,
    pub uid: u32,
    pub reason: String,
}

impl RunbookEntry {
    /// Whether a receipt has a runbook part, even one that this version cannot read.
    pub(crate) fn is_in_receipt(receipt: &Envelope) -> bool {
        receipt.payload.starts_with(&TAG)
    }

    /// Decodes the runbook entry that is embedded in a receipt, if there is one. This does not verify the receipt's
    /// signature.
    pub fn from_receipt(receipt: &Envelope) -> Option<Self> {
        let field = receipt.payload.strip_prefix(&TAG)?;

        // The JSON's length comes first, as a varint of at most three bytes.
        let varint_end = field.iter().take(3).position(|byte| *byte < 0x80)? + 1;
        let (varint, rest) = field.split_at(varint_end);
        let length = varint.iter().rev().fold(0, |length, byte| length << 7 | usize::from(byte & 0x7f));

        let entry: Self = serde_json::from_slice(rest.get(..length)?).ok()?;
        (1..=VERSION).contains(&entry.version).then_some(entry)
    }

    /// Encodes this entry as a protobuf field that holds JSON. The result is prepended to the encoded receipt.
    pub fn encode(&self) -> Vec<u8> {
        let json = to_json(self);
        let mut bytes = TAG.to_vec();

        // The JSON's length comes first, as a varint.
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
