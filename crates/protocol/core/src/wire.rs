//! The protobuf encoding: generated messages, and the implementation of the core's `Codec`.
//!
//! * Encoding is deterministic, so a statement has one encoding and one digest.
//! * Decoding is strict. It checks each field's presence, length and allowed values, and each list's length. A
//!   [`DecodeError`] names the failure.
//! * Each type has a size limit ([`max_payload`]), so a receipt with its votes always fits in the journal, however a
//!   faulty agent pads the votes.
//! * Unknown fields are accepted: they are signed, and newer versions may add some.

mod attestation;
mod enums;
mod envelope;
mod fields;
mod open_enum;
mod record;
mod statement;
mod subject_view;
mod ticks;

pub use envelope::{MAX_PAYLOAD, decode_envelope, encode_envelope, max_payload};
pub use open_enum::OpenEnum::{self, Known};

use crate::protocol::record::{CompactedHead, Record};
use crate::protocol::roster::RosterStatement;
use crate::protocol::signing::Signatures;
use crate::protocol::statement::{
    Codec, DecodeError, EpisodeStatement, EquivocationProof, Heartbeat, Receipt, Session, SessionRequest, Vote,
};
use prost::Message as _;
use prost::bytes::Bytes;

/// Generated from `proto/zeta/bft/v1`.
#[allow(missing_docs, clippy::all, clippy::pedantic)]
pub mod v1 {
    include!(concat!(env!("OUT_DIR"), "/zeta.bft.v1.rs"));
}

/// The encoded descriptors of all .proto files, for gRPC server reflection.
pub const DESCRIPTORS: &[u8] = include_bytes!(concat!(env!("OUT_DIR"), "/descriptors.bin"));

/// The maximum number of attestations (verdicts on subjects) in a heartbeat.
pub const MAX_ATTESTATIONS: usize = 64;
/// The maximum number of votes or sessions in a certificate, and of members in a roster.
pub const MAX_AGENTS: usize = 16;
/// Longest operator-supplied reason, in bytes. Encoding truncates longer ones.
pub const MAX_REASON: usize = 4096;

/// The protobuf codec for statements and journal records.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Proto;

/// Uses the default methods: Ed25519 with strict verification.
impl Signatures for Proto {}

macro_rules! codec {
    ($($type:ident as $message:ident,)+) => {$(
        impl Codec<$type> for Proto {
            fn encode(&self, statement: &$type) -> Vec<u8> {
                v1::$message::from(statement).encode_to_vec()
            }

            fn decode(&self, bytes: &[u8]) -> Result<$type, DecodeError> {
                v1::$message::decode(Bytes::copy_from_slice(bytes)).map_err(|_| DecodeError::Malformed)?.try_into()
            }
        }
    )+};
}

codec! {
    SessionRequest as SessionRequest,
    Session as Session,
    Heartbeat as Heartbeat,
    EpisodeStatement as Episode,
    Vote as Vote,
    Receipt as Receipt,
    RosterStatement as Roster,
    CompactedHead as JournalHead,
    Record as Record,
    EquivocationProof as EquivocationProof,
}
