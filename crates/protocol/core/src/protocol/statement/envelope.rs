//! Signed envelopes, which are verified before they are parsed.
//!
//! An [`Envelope`] carries a payload exactly as its author encoded it, and is stored and forwarded byte for byte.
//! [`Envelope::open`] verifies the signature before the [`Codec`] parses the payload. It returns a [`Verified`]
//! statement, the only form that the state machines accept.

use crate::protocol::rejection::Rejection;
use crate::protocol::signing::{BadSignature, Domain, Signatures, SigningKey, VerifyingKey};
use crate::protocol::types::{Digest, PublicKey};
use std::sync::Arc;

/// A signed statement, not yet verified.
#[derive(Clone, PartialEq, Eq)]
pub struct Envelope {
    /// The statement type, which the signature covers.
    pub domain: Domain,
    /// The statement as its author encoded it.
    pub payload: Arc<[u8]>,
    /// The Ed25519 signature. It covers the payload and a tag for the statement type (`domain`).
    pub signature: [u8; 64],
    /// The public key of the alleged signer. It only selects the key to verify with, and proves nothing.
    pub key: PublicKey,
}

impl Envelope {
    /// Encodes and signs a statement.
    pub fn seal<T: Statement>(statement: &T, key: &SigningKey, codec: &impl Codec<T>) -> Self {
        let payload: Arc<[u8]> = codec.encode(statement).into();
        let signature = codec.sign(key, T::DOMAIN, &payload);
        Self { domain: T::DOMAIN, payload, signature, key: key.public() }
    }

    /// The statement's identity: SHA-256 of its payload.
    pub fn digest(&self) -> Digest {
        Digest::sha256(&self.payload)
    }

    /// Verifies the signature with `key`, then parses the payload.
    pub fn open<T: Statement>(&self, key: &VerifyingKey, codec: &impl Codec<T>) -> Result<Verified<T>, OpenError> {
        if self.domain != T::DOMAIN {
            return Err(OpenError::WrongDomain { wanted: T::DOMAIN, found: self.domain });
        }
        if self.key != key.public() {
            return Err(OpenError::WrongKey { wanted: key.public(), found: self.key });
        }
        codec.verify(key, self.domain, &self.payload, &self.signature)?;
        let statement = codec.decode(&self.payload)?;
        Ok(Verified { statement, envelope: self.clone() })
    }
}

impl std::fmt::Debug for Envelope {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        write!(f, "Envelope({}, {:?} by {:?})", self.domain.tag(), self.digest(), self.key)
    }
}

/// A message that can be signed.
pub trait Statement: Sized {
    /// The signature domain of this type.
    const DOMAIN: Domain;
}

/// Encodes, decodes and signs statements. The `wire` module implements it, so that the protocol does not depend on
/// protobuf.
pub trait Codec<T>: Signatures {
    fn encode(&self, statement: &T) -> Vec<u8>;
    /// Decodes a statement. Fails if a field is missing or out of range.
    fn decode(&self, bytes: &[u8]) -> Result<T, DecodeError>;
}

/// Why a payload could not be decoded.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum DecodeError {
    #[error("malformed message")]
    Malformed,
    #[error("field `{0}` is missing")]
    Missing(&'static str),
    #[error("field `{0}` is out of range")]
    OutOfRange(&'static str),
    /// A list is longer than a correct author would make it.
    #[error("field `{field}` has {len} entries, at most {max} are allowed")]
    TooMany { field: &'static str, len: usize, max: usize },
}

/// Why an envelope failed verification or decoding.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum OpenError {
    #[error("expected {}, found {}", wanted.tag(), found.tag())]
    WrongDomain { wanted: Domain, found: Domain },
    #[error("signed by key {found}, expected {wanted}")]
    WrongKey { wanted: PublicKey, found: PublicKey },
    #[error(transparent)]
    BadSignature(#[from] BadSignature),
    #[error("signed, but malformed: {0}")]
    Malformed(#[from] DecodeError),
}

impl OpenError {
    /// The reason label for this error in the metric `zeta_bft_statements_rejected_total`.
    pub const fn rejection(&self) -> Rejection {
        match self {
            Self::WrongDomain { .. } => Rejection::WrongDomain,
            Self::WrongKey { .. } => Rejection::WrongKey,
            Self::BadSignature(_) => Rejection::BadSignature,
            Self::Malformed(_) => Rejection::Malformed,
        }
    }
}

/// A statement whose signature was checked, with the bytes that were signed. Made only by [`Envelope::open`].
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Verified<T> {
    statement: T,
    envelope: Envelope,
}

impl<T> Verified<T> {
    /// The statement's original signed bytes.
    pub fn envelope(&self) -> &Envelope {
        &self.envelope
    }

    pub fn into_inner(self) -> T {
        self.statement
    }
}

impl<T> std::ops::Deref for Verified<T> {
    type Target = T;
    fn deref(&self) -> &T {
        &self.statement
    }
}
