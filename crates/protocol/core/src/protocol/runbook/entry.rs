//! The runbook part of a receipt.
//!
//! An [`Entry`] is JSON in protobuf field 100, at the start of the receipt's signed payload. Earlier releases skip that
//! field. Every entry holds the warden's whole [`Saved`] state, so the newest one is enough to recover.
//!
//! Running a runbook (its *step*) writes a start receipt (INTENT), then an end receipt (OUTCOME or ABORT). So does
//! undoing it. Every other event writes only an OUTCOME.

pub use super::saved::{MAX_OPEN_BYTES, Mark, Phase, PreventiveRuns, Saved, Transaction};

use super::ballot::{SignedBallot, Terms};
use super::question::{ModelAnswer, Question};
use super::{Runbook, to_json};
use crate::protocol::statement::Envelope;
use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;

/// The bytes that introduce an [`Entry`] in a receipt: the protobuf tag of field 100, with the length-delimited wire
/// type.
const TAG: [u8; 2] = [0xa2, 0x06];
/// The version that is written. Version 1 is still read.
pub const VERSION: u32 = 2;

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
    /// The subject has recovered, so the runbook's change is kept. The outcome is `unconfirmed` if the subject
    /// recovered only after a later runbook.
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
        serde_json::from_slice(rest.get(..length)?).ok().filter(|entry: &Self| (1..=VERSION).contains(&entry.version))
    }

    /// Encodes this entry as a protobuf field that holds JSON. The result is prepended to the encoded receipt.
    pub fn encode(&self) -> Vec<u8> {
        let json = to_json(self);
        let mut bytes = TAG.to_vec();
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
