//! The roster file: one encoded envelope, signed by the operator key that it names.
//!
//! Rules:
//! * it is believed for where it lies (root's folder) and for its signature; a wrong signature, a weak key, or two holders of
//!   one key are refused;
//! * it must fit `node.toml`: the same cluster and node, the same personas with the same vendors.

use super::settings::Settings;
use crate::protocol::roster::{Member, Roster, RosterError, RosterStatement};
use crate::protocol::signing::SigningKey;
use crate::protocol::statement::{Codec, DecodeError, Envelope, OpenError, Statement as _};
use crate::protocol::types::{Digest, PersonaId, PublicKey, VendorId};
use crate::sys::files;
use crate::wire::{decode_envelope, encode_envelope};
use std::collections::BTreeMap;
use std::io;
use std::path::{Path, PathBuf};
use std::sync::Arc;

/// Largest roster file that is read, in bytes.
pub(crate) const MAX_BYTES: u64 = 128 * 1024;

/// Why there is no roster.
#[derive(Debug, thiserror::Error)]
pub enum RosterFileError {
    /// It is not there.
    #[error("roster {} not found: run `zeta-bft init` to create it", path.display())]
    Missing {
        /// Where.
        path: PathBuf,
    },
    /// The system refused.
    #[error("cannot {doing} the roster {}: {source}", path.display())]
    Io {
        /// What was tried.
        doing: &'static str,
        /// Where.
        path: PathBuf,
        /// What it said.
        source: io::Error,
    },
    /// It holds something else.
    #[error("{} is not a valid roster: {source}", path.display())]
    Malformed {
        /// Where.
        path: PathBuf,
        /// What is wrong.
        source: DecodeError,
    },
    /// Its signature does not hold, or it is something else that was signed.
    #[error("the roster was changed after it was signed, or is not a roster: {0}")]
    BadSignature(#[from] OpenError),
    /// It breaks a rule.
    #[error("invalid roster: {0}")]
    Refused(#[from] RosterError),
    /// It is for another cluster or node.
    #[error(
        "the roster is for {what} `{roster}`, but node.toml says `{configured}`: restore {what} = \"{roster}\" \
         (on NixOS: zeta.bft.{what} = \"{roster}\";). If this is a different machine, set it up with its own keys"
    )]
    Elsewhere {
        /// `cluster` or `node`.
        what: &'static str,
        /// In the roster.
        roster: String,
        /// In node.toml.
        configured: String,
    },
    /// node.toml has a persona that the roster does not have.
    #[error(
        "persona {0} is in node.toml but not in the roster: sign a new roster (`zeta-bft apply`), or remove \
         it from node.toml"
    )]
    MissingMember(PersonaId),
    /// The roster has a persona that node.toml does not have.
    #[error(
        "persona {0} is in the roster but not in node.toml: add [personas.{0}], or sign a new roster (`zeta-bft \
         apply`)"
    )]
    MissingPersona(PersonaId),
    /// The two disagree on a vendor.
    #[error(
        "persona {persona} has vendor {roster} in the roster but {configured} in node.toml: correct node.toml, or \
         sign a new roster (`zeta-bft apply`)"
    )]
    OtherVendor {
        /// Who.
        persona: PersonaId,
        /// In the roster.
        roster: VendorId,
        /// In node.toml.
        configured: VendorId,
    },
    /// A key that the roster needs was not given.
    #[error("persona {0} has no key: create one with `zeta-bft keygen`")]
    NoKey(PersonaId),
}

/// Reads and checks a roster file.
///
/// # Errors
/// [`RosterFileError`] says what is wrong with it.
pub fn load(path: &Path, codec: &impl Codec<RosterStatement>) -> Result<Arc<Roster>, RosterFileError> {
    open(&read(path)?, codec)
}

/// Reads the envelope of a roster file, unchecked: what the journal keeps.
///
/// # Errors
/// [`RosterFileError`] when it is missing or no envelope.
pub fn read(path: &Path) -> Result<Envelope, RosterFileError> {
    let io = |source: io::Error| match source.kind() {
        io::ErrorKind::NotFound => RosterFileError::Missing { path: path.into() },
        _ => RosterFileError::Io { doing: "read", path: path.into(), source },
    };
    let bytes = files::read_regular(path, MAX_BYTES).map_err(io)?;
    decode_envelope(&bytes).map_err(|source| RosterFileError::Malformed { path: path.into(), source })
}

/// Checks a roster's envelope: the signature by the operator key that it names, then its rules.
///
/// # Errors
/// [`RosterFileError`] says what is wrong with it.
pub fn open(envelope: &Envelope, codec: &impl Codec<RosterStatement>) -> Result<Arc<Roster>, RosterFileError> {
    Roster::open(envelope, codec).map(Arc::new).map_err(|error| match error {
        RosterError::NotSigned(why) => RosterFileError::BadSignature(why),
        rule => RosterFileError::Refused(rule),
    })
}

/// Checks that a roster is for the configured cluster and node.
///
/// # Errors
/// [`RosterFileError::Elsewhere`].
pub fn check_place(roster: &Roster, settings: &Settings) -> Result<(), RosterFileError> {
    for (what, in_roster, configured) in [
        ("cluster", roster.cluster().as_str(), settings.cluster.as_str()),
        ("node", roster.node().as_str(), settings.node.as_str()),
    ] {
        if in_roster != configured {
            let (roster, configured) = (in_roster.to_owned(), configured.to_owned());
            return Err(RosterFileError::Elsewhere { what, roster, configured });
        }
    }
    Ok(())
}

/// Checks that a roster fits the configuration.
///
/// # Errors
/// [`RosterFileError`] names the first difference.
pub fn check_fits(roster: &Roster, settings: &Settings) -> Result<(), RosterFileError> {
    check_place(roster, settings)?;
    for (persona, configured) in &settings.personas {
        let member = roster.member(persona).ok_or_else(|| RosterFileError::MissingMember(persona.clone()))?;
        if member.vendor != configured.vendor {
            let (roster, configured) = (member.vendor.clone(), configured.vendor.clone());
            return Err(RosterFileError::OtherVendor { persona: persona.clone(), roster, configured });
        }
    }
    match roster.members().find(|member| !settings.personas.contains_key(&member.persona)) {
        Some(member) => Err(RosterFileError::MissingPersona(member.persona.clone())),
        None => Ok(()),
    }
}

/// The keys that a roster is made of.
#[derive(Debug)]
pub struct RosterKeys<'a> {
    /// Signs it.
    pub operator: &'a SigningKey,
    /// The warden's.
    pub warden: PublicKey,
    /// The personas'.
    pub personas: BTreeMap<PersonaId, PublicKey>,
}

/// Signs a roster of the configured personas, f and q. The first one has epoch 1 and an all-zero `previous`.
///
/// # Errors
/// [`RosterFileError::NoKey`], or [`RosterFileError::Refused`] when it breaks a rule.
pub fn sign(
    settings: &Settings,
    epoch: u64,
    previous: Digest,
    keys: &RosterKeys<'_>,
    codec: &impl Codec<RosterStatement>,
) -> Result<Envelope, RosterFileError> {
    let member = |(persona, configured): (&PersonaId, &super::settings::PersonaSettings)| {
        let key = keys.personas.get(persona).ok_or_else(|| RosterFileError::NoKey(persona.clone()))?;
        Ok(Member { persona: persona.clone(), vendor: configured.vendor.clone(), key: *key })
    };
    let statement = RosterStatement {
        cluster: settings.cluster.clone(),
        node: settings.node.clone(),
        epoch,
        previous,
        members: settings.personas.iter().map(member).collect::<Result<_, RosterFileError>>()?,
        f: settings.f,
        q: settings.q,
        warden: keys.warden,
        operator: keys.operator.public(),
    };
    let envelope = Envelope::seal(&statement, keys.operator, codec);
    debug_assert_eq!(envelope.domain, RosterStatement::DOMAIN);
    open(&envelope, codec)?;
    Ok(envelope)
}

/// Writes a new roster file: whole or not at all, and never over another.
///
/// # Errors
/// [`RosterFileError::Io`].
pub fn write(path: &Path, envelope: &Envelope) -> Result<(), RosterFileError> {
    let io = |source| RosterFileError::Io { doing: "write", path: path.into(), source };
    files::create(path, &encode_envelope(envelope), 0o644).map_err(io)
}
