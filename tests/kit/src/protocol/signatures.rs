//! The simulator's signature schemes: real Ed25519, or a symbolic stand-in at a fortieth of the cost.
//!
//! A symbolic signature is a hash of a per-seed secret, the signer's public key, the domain and the payload. It is
//! verified through the same [`Envelope::open`](zeta_bft_core::protocol::statement::Envelope::open). No simulated attacker
//! tries to break the hash, so it need not be secure. This code is not part of the shipped binary.

use std::any::Any;
use std::cell::RefCell;
use std::collections::VecDeque;
use zeta_bft_core::protocol::signing::{BadSignature, Domain, Signatures, SigningKey, VerifyingKey};
use zeta_bft_core::protocol::statement::{Codec, DecodeError};
use zeta_bft_core::protocol::types::PublicKey;
use zeta_bft_core::wire::Proto;

/// The signature scheme of one simulation.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Scheme {
    Ed25519,
    /// A fast keyed hash that stands in for real signatures. The bytes are the secret hash key of this simulation run.
    Symbolic([u8; 32]),
}

/// Mixes `value` into `hash`. Two different hashes stay different when the same value is mixed into both.
pub const fn mix(hash: u64, value: u64) -> u64 {
    (hash ^ value).wrapping_mul(0x0000_0100_0000_01b3).rotate_left(23)
}

fn symbol(secret: &[u8; 32], key: &PublicKey, domain: Domain, payload: &[u8]) -> [u8; 64] {
    let mut hash = payload.len() as u64;
    for part in [secret, &key.0, domain.tag().as_bytes(), payload] {
        for chunk in part.chunks(8) {
            let mut word = [0; 8];
            word[..chunk.len()].copy_from_slice(chunk);
            hash = mix(hash, u64::from_le_bytes(word));
        }
    }
    let mut signature = [0; 64];
    signature[..8].copy_from_slice(&hash.to_le_bytes());
    signature
}

impl Signatures for Scheme {
    fn sign(&self, key: &SigningKey, domain: Domain, payload: &[u8]) -> [u8; 64] {
        match self {
            Self::Ed25519 => Proto.sign(key, domain, payload),
            Self::Symbolic(secret) => symbol(secret, &key.public(), domain, payload),
        }
    }

    fn verify(
        &self,
        key: &VerifyingKey,
        domain: Domain,
        payload: &[u8],
        signature: &[u8; 64],
    ) -> Result<(), BadSignature> {
        match self {
            Self::Ed25519 => Proto.verify(key, domain, payload, signature),
            Self::Symbolic(secret) if symbol(secret, &key.public(), domain, payload) == *signature => Ok(()),
            Self::Symbolic(_) => Err(BadSignature(key.public())),
        }
    }
}

/// An encoded statement and its decoded form.
type Read = (Box<[u8]>, Box<dyn Any>);

const CACHE_SIZE: usize = 16;

thread_local! {
    /// A cache of recently decoded statements. Most statements reach several state machines in quick succession.
    static READ: RefCell<VecDeque<Read>> = const { RefCell::new(VecDeque::new()) };
}

impl<T: Clone + 'static> Codec<T> for Scheme
where
    Proto: Codec<T>,
{
    fn encode(&self, statement: &T) -> Vec<u8> {
        Proto.encode(statement)
    }

    fn decode(&self, bytes: &[u8]) -> Result<T, DecodeError> {
        READ.with_borrow_mut(|read| {
            let mut same = read.iter().filter(|(known, _)| **known == *bytes);
            if let Some(statement) = same.find_map(|(_, statement)| statement.downcast_ref::<T>()) {
                return Ok(statement.clone());
            }
            let statement: T = Proto.decode(bytes)?;
            read.truncate(CACHE_SIZE - 1);
            read.push_front((bytes.into(), Box::new(statement.clone())));
            Ok(statement)
        })
    }
}
