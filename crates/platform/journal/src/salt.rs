//! A per-file secret that distinguishes real records from look-alike bytes inside a record.
//!
//! Records contain votes and heartbeats, and a faulty agent can hide a forged record in their unknown fields. If a
//! power loss tears the outer record, the reader could mistake the forgery for a later, intact record and report the
//! torn write as damage. All repairs would then stop.
//!
//! * Each record starts with a *mark*, 64 bits of the salt. The search for later records examines only offsets that
//!   have the mark. If the mark were public, an agent could fill a record with fake headers and make the search give
//!   up.
//! * The checksum is 64 bits of SHA-256 over the salt and the record. A salted CRC would not do: it is linear, so an
//!   agent could craft a sector whose loss goes unnoticed.
//! * An agent controls fewer than 2^17 bytes of a record. Per torn record, its chance of guessing the mark is below
//!   2^-47, and of also matching the checksum below 2^-111.

use super::JournalError;
use std::fmt;
use zeta_bft_core::protocol::types::Digest;

/// How many leading bytes of the salt are written at the start of each record, to mark it.
pub(super) const MARK_LEN: usize = 8;
/// Length of a checksum, in bytes.
pub(super) const CHECKSUM_LEN: usize = 8;

/// A secret that tells real records from forged ones. Each journal file has its own, stored in its header. `Debug`
/// hides the value.
#[derive(Clone, Copy, PartialEq, Eq)]
pub struct Salt(pub(super) [u8; 16]);

impl Salt {
    /// Creates a salt from `bytes`, which must be unpredictable.
    pub const fn new(bytes: [u8; 16]) -> Self {
        Self(bytes)
    }

    /// Generates a salt from the kernel's random source.
    pub fn random() -> Result<Self, JournalError> {
        let mut bytes = [0; 16];
        let filled = getrandom::fill(&mut bytes).map_err(std::io::Error::other);
        filled.map_err(super::io_error("generate a salt for"))?;
        Ok(Self(bytes))
    }

    /// The bytes that start each record.
    pub(super) fn mark(&self) -> &[u8] {
        &self.0[..MARK_LEN]
    }

    /// The salted checksum that ends a record.
    pub(super) fn salted_checksum(&self, record: &[u8]) -> [u8; CHECKSUM_LEN] {
        truncated_sha256(&[&self.0, record].concat())
    }
}

impl fmt::Debug for Salt {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("Salt(..)")
    }
}

/// SHA-256, truncated to [`CHECKSUM_LEN`] bytes.
pub(super) fn truncated_sha256(bytes: &[u8]) -> [u8; CHECKSUM_LEN] {
    let mut check = [0; CHECKSUM_LEN];
    check.copy_from_slice(&Digest::sha256(bytes).0[..CHECKSUM_LEN]);
    check
}
