//! Domain-separated Ed25519 signatures over a statement's original bytes.
//!
//! The signed bytes are `varint(len(tag)) ‖ tag ‖ payload`. The tag names the statement type, so a signature for one
//! type is invalid for any other. Verification always uses `verify_strict`, and [`VerifyingKey`] rejects weak keys.
//!
//! Envelopes are signed and verified through [`Signatures`]. The architecture tests check that production code never
//! overrides that trait's Ed25519 methods.

use super::types::PublicKey;
use ed25519_dalek::Signer as _;

/// The statement type that a signature is valid for. Its tag is part of the signed bytes.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub enum Domain {
    /// [`super::statement::SessionRequest`]
    SessionRequest,
    /// [`super::statement::Session`]
    Session,
    /// [`super::statement::Heartbeat`]
    Heartbeat,
    /// [`super::statement::EpisodeStatement`]
    Episode,
    /// [`super::statement::Vote`]
    Vote,
    /// [`super::statement::Receipt`]
    Receipt,
    /// [`super::roster::Roster`]
    Roster,
    /// The sequence number and hash of the journal's last record, signed at compaction.
    JournalHead,
}

impl Domain {
    pub const ALL: &'static [Self] = &[
        Self::SessionRequest,
        Self::Session,
        Self::Heartbeat,
        Self::Episode,
        Self::Vote,
        Self::Receipt,
        Self::Roster,
        Self::JournalHead,
    ];

    /// The tag that is signed with the payload, to separate the statement types.
    pub const fn tag(self) -> &'static str {
        match self {
            Self::SessionRequest => "zeta-bft/v1/session-request",
            Self::Session => "zeta-bft/v1/session",
            Self::Heartbeat => "zeta-bft/v1/heartbeat",
            Self::Episode => "zeta-bft/v1/episode",
            Self::Vote => "zeta-bft/v1/vote",
            Self::Receipt => "zeta-bft/v1/receipt",
            Self::Roster => "zeta-bft/v1/roster",
            Self::JournalHead => "zeta-bft/v1/journal-head",
        }
    }
}

/// The bytes that a signature over `payload` covers.
pub fn signed_bytes(tag: &str, payload: &[u8]) -> Vec<u8> {
    let tag = tag.as_bytes();
    // The tag is prefixed with its length as a varint. Tags are shorter than 128 bytes, so that prefix is one byte.
    let mut bytes = Vec::with_capacity(1 + tag.len() + payload.len());
    bytes.push(u8::try_from(tag.len()).expect("a tag is shorter than 128 bytes"));
    bytes.extend_from_slice(tag);
    bytes.extend_from_slice(payload);
    bytes
}

/// Why a key cannot be used.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
pub enum KeyError {
    #[error("public key {0} is not a point on the curve")]
    NotAPoint(PublicKey),
    #[error("public key {0} is weak (small order): its signatures can be forged")]
    Weak(PublicKey),
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
#[error("invalid signature for key {0}")]
pub struct BadSignature(pub PublicKey);

/// A public key that is a valid curve point and not weak.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct VerifyingKey(ed25519_dalek::VerifyingKey);

impl VerifyingKey {
    /// Rejects a key that is not on the curve or is weak.
    pub fn new(key: PublicKey) -> Result<Self, KeyError> {
        let parsed = ed25519_dalek::VerifyingKey::from_bytes(&key.0).map_err(|_| KeyError::NotAPoint(key))?;
        if parsed.is_weak() { Err(KeyError::Weak(key)) } else { Ok(Self(parsed)) }
    }

    /// The raw key bytes.
    pub fn public(&self) -> PublicKey {
        PublicKey(self.0.to_bytes())
    }

    /// Verifies a signature over `payload` in `domain`, under the strict rules of RFC 8032.
    pub fn verify(&self, domain: Domain, payload: &[u8], signature: &[u8; 64]) -> Result<(), BadSignature> {
        self.verify_with_tag(domain.tag(), payload, signature)
    }

    /// Verifies a signature that [`SigningKey::sign_with_tag`] made with this `tag`, under the same rules.
    pub fn verify_with_tag(&self, tag: &str, payload: &[u8], signature: &[u8; 64]) -> Result<(), BadSignature> {
        let signature = ed25519_dalek::Signature::from_bytes(signature);
        self.0.verify_strict(&signed_bytes(tag, payload), &signature).map_err(|_| BadSignature(self.public()))
    }
}

/// A private key. Zeroed on drop, and never printed.
pub struct SigningKey(ed25519_dalek::SigningKey);

impl SigningKey {
    /// Derives a key from its secret `seed`, which must be cryptographically random or read from a key file.
    pub fn from_seed(seed: &[u8; 32]) -> Self {
        Self(ed25519_dalek::SigningKey::from_bytes(seed))
    }

    pub fn public(&self) -> PublicKey {
        PublicKey(self.0.verifying_key().to_bytes())
    }

    /// Signs `payload` in `domain`. Deterministic.
    pub fn sign(&self, domain: Domain, payload: &[u8]) -> [u8; 64] {
        self.sign_with_tag(domain.tag(), payload)
    }

    /// Signs a `payload` that never travels in an envelope, such as a ballot, and so has a `tag` but no [`Domain`].
    pub fn sign_with_tag(&self, tag: &str, payload: &[u8]) -> [u8; 64] {
        self.0.sign(&signed_bytes(tag, payload)).to_bytes()
    }

    /// The secret seed, for writing key files.
    pub fn seed(&self) -> zeroize::Zeroizing<[u8; 32]> {
        zeroize::Zeroizing::new(self.0.to_bytes())
    }
}

impl std::fmt::Debug for SigningKey {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        write!(f, "SigningKey({:?})", self.public())
    }
}

/// The signature scheme, supplied by the codec.
///
/// This is a trait only so that the simulator can use a cheaper scheme than Ed25519 for its million runs. That scheme
/// lives in test code, where the library and the binary cannot reach it.
pub trait Signatures {
    fn sign(&self, key: &SigningKey, domain: Domain, payload: &[u8]) -> [u8; 64] {
        key.sign(domain, payload)
    }

    fn verify(
        &self,
        key: &VerifyingKey,
        domain: Domain,
        payload: &[u8],
        signature: &[u8; 64],
    ) -> Result<(), BadSignature> {
        key.verify(domain, payload, signature)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_signature_is_valid_only_in_its_own_domain() {
        let key = SigningKey::from_seed(&[7; 32]);
        let verifier = VerifyingKey::new(key.public()).unwrap();
        let signature = key.sign(Domain::Heartbeat, b"up");
        for domain in Domain::ALL {
            assert_eq!(verifier.verify(*domain, b"up", &signature).is_ok(), *domain == Domain::Heartbeat, "{domain:?}");
        }
        assert!(verifier.verify(Domain::Heartbeat, b"uq", &signature).is_err());
    }

    #[test]
    fn weak_keys_are_refused() {
        let identity = PublicKey({
            let mut bytes = [0; 32];
            bytes[0] = 1;
            bytes
        });
        assert_eq!(VerifyingKey::new(identity), Err(KeyError::Weak(identity)));
        assert!(VerifyingKey::new(PublicKey([0; 32])).is_err());
    }
}
