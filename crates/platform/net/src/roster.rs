//! The roster file, which lists the agents that may vote. It holds one encoded envelope, signed by the operator key
//! that the roster names.
//!
//! The file is trusted because root owns its directory and the signature is valid. Weak or shared keys are refused.

use std::io;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use zeta_bft_core::protocol::roster::{Roster, RosterError, RosterStatement};
use zeta_bft_core::protocol::statement::{Codec, DecodeError, Envelope, OpenError};
use zeta_bft_core::protocol::types::{PersonaId, VendorId};
use zeta_bft_core::wire::{decode_envelope, encode_envelope};
use zeta_bft_host::files;

/// Largest roster file that is read, in bytes.
pub const MAX_BYTES: u64 = 128 * 1024;

#[derive(Debug, thiserror::Error)]
pub enum RosterFileError {
    #[error("roster {} not found: run `zeta-bft init` to create it", path.display())]
    Missing { path: PathBuf },
    #[error("cannot {doing} the roster {}: {source}", path.display())]
    Io {
        /// The operation that failed: `read` or `write`.
        doing: &'static str,
        path: PathBuf,
        source: io::Error,
    },
    #[error("{} is not a valid roster: {source}", path.display())]
    Malformed { path: PathBuf, source: DecodeError },
    /// The signature is invalid, or the signed statement is not a roster.
    #[error("the roster was changed after it was signed, or is not a roster: {0}")]
    BadSignature(#[from] OpenError),
    #[error("invalid roster: {0}")]
    Refused(#[from] RosterError),
    /// The roster is for another cluster or node.
    #[error(
        "the roster is for {what} `{roster}`, but node.toml says `{configured}`: restore {what} = \"{roster}\" \
         (on NixOS: zeta.bft.{what} = \"{roster}\";). If this is a different machine, set it up with its own keys"
    )]
    Elsewhere { what: &'static str, roster: String, configured: String },
    #[error(
        "persona {0} is in node.toml but not in the roster: sign a new roster (`zeta-bft apply`), or remove \
         it from the configuration"
    )]
    MissingMember(PersonaId),
    #[error(
        "persona {0} is in the roster but not configured: configure it again, or sign a new roster (`zeta-bft \
         apply`)"
    )]
    MissingPersona(PersonaId),
    #[error(
        "persona {persona} has vendor {roster} in the roster but {configured} in node.toml: correct the vendor, or \
         sign a new roster (`zeta-bft apply`)"
    )]
    OtherVendor { persona: PersonaId, roster: VendorId, configured: VendorId },
    /// No public key was supplied for this persona.
    #[error("persona {0} has no key: create one with `zeta-bft keygen`")]
    NoKey(PersonaId),
}

/// Reads a roster file, and verifies its signature and content.
pub fn load(path: &Path, codec: &impl Codec<RosterStatement>) -> Result<Arc<Roster>, RosterFileError> {
    verify_envelope(&read_envelope(path)?, codec)
}

/// Reads a roster file without verifying it. Returns the signed envelope, which is the form in which the journal stores
/// a roster.
pub fn read_envelope(path: &Path) -> Result<Envelope, RosterFileError> {
    let io = |source: io::Error| match source.kind() {
        io::ErrorKind::NotFound => RosterFileError::Missing { path: path.into() },
        _ => RosterFileError::Io { doing: "read", path: path.into(), source },
    };
    let bytes = files::read_regular(path, MAX_BYTES).map_err(io)?;
    decode_envelope(&bytes).map_err(|source| RosterFileError::Malformed { path: path.into(), source })
}

/// Verifies the signature against the operator key that the roster names, then validates the roster.
pub fn verify_envelope(
    envelope: &Envelope,
    codec: &impl Codec<RosterStatement>,
) -> Result<Arc<Roster>, RosterFileError> {
    Roster::open(envelope, codec).map(Arc::new).map_err(|error| match error {
        RosterError::NotSigned(why) => RosterFileError::BadSignature(why),
        rule => RosterFileError::Refused(rule),
    })
}

/// Writes a new roster file atomically. Fails if the file exists.
pub fn write(path: &Path, envelope: &Envelope) -> Result<(), RosterFileError> {
    let io = |source| RosterFileError::Io { doing: "write", path: path.into(), source };
    files::create(path, &encode_envelope(envelope), 0o644).map_err(io)
}
