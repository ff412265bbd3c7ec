//! Protobuf conversions for envelopes and proofs. Sizes are checked here, before any signature is verified.

use super::enums::parse_domain;
use super::fields::{parse_bytes, required};
use super::v1;
use crate::protocol::signing::Domain;
use crate::protocol::statement::{DecodeError, Envelope, EquivocationProof, Receipt};
use crate::protocol::types::PublicKey;
use prost::Message as _;

/// Largest payload of any statement, in bytes.
pub const MAX_PAYLOAD: usize = 64 * 1024;

/// Largest payload of one type of statement, in bytes.
///
/// The parts of a certificate are limited so that a receipt with [`super::MAX_AGENTS`] votes and sessions fits in
/// [`MAX_PAYLOAD`].
pub const fn max_payload(domain: Domain) -> usize {
    match domain {
        Domain::SessionRequest | Domain::JournalHead => 1024,
        Domain::Session | Domain::Episode | Domain::Vote => 1536,
        Domain::Heartbeat => 32 * 1024,
        Domain::Roster => MAX_PAYLOAD,
        Domain::Receipt => Receipt::MAX_BYTES,
    }
}

/// Encodes an envelope as stored in files and shown by `history --json`.
pub fn encode_envelope(envelope: &Envelope) -> Vec<u8> {
    v1::Envelope::from(envelope).encode_to_vec()
}

/// Decodes an envelope without verifying its signature.
pub fn decode_envelope(bytes: &[u8]) -> Result<Envelope, DecodeError> {
    v1::Envelope::decode(bytes).map_err(|_| DecodeError::Malformed)?.try_into()
}

impl From<&Envelope> for v1::Envelope {
    fn from(envelope: &Envelope) -> Self {
        Self {
            payload: envelope.payload.to_vec(),
            signature: envelope.signature.to_vec(),
            key_id: envelope.key.0.to_vec(),
            r#type: v1::StatementType::from(envelope.domain).into(),
        }
    }
}

impl TryFrom<v1::Envelope> for Envelope {
    type Error = DecodeError;

    fn try_from(message: v1::Envelope) -> Result<Self, DecodeError> {
        let domain = parse_domain(message.r#type)?;
        if message.payload.is_empty() {
            return Err(DecodeError::Missing("payload"));
        }
        if message.payload.len() > max_payload(domain) {
            return Err(DecodeError::OutOfRange("payload"));
        }
        Ok(Self {
            domain,
            signature: parse_bytes(&message.signature, "signature", |slice| slice.try_into().ok())?,
            key: parse_bytes(&message.key_id, "key_id", PublicKey::from_slice)?,
            payload: message.payload.into(),
        })
    }
}

impl From<&EquivocationProof> for v1::EquivocationProof {
    fn from(proof: &EquivocationProof) -> Self {
        Self {
            session: Some((&proof.session).into()),
            first: Some((&proof.first).into()),
            second: Some((&proof.second).into()),
        }
    }
}

impl TryFrom<v1::EquivocationProof> for EquivocationProof {
    type Error = DecodeError;

    fn try_from(message: v1::EquivocationProof) -> Result<Self, DecodeError> {
        Ok(Self {
            session: required(message.session, "session")?.try_into()?,
            first: required(message.first, "first")?.try_into()?,
            second: required(message.second, "second")?.try_into()?,
        })
    }
}
