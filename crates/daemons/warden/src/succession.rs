//! Checks the configured roster against the rosters in the journal.
//!
//! * The journal holds every roster that a warden has used, so signatures by earlier warden keys can still be verified.
//! * If the configured roster succeeds the journal's last one, it is recorded before anything else is written. No
//!   roster in between may be missing, so those that no warden loaded are read from the files `roster.EPOCH`.
//! * An older or unrelated roster is refused: it was rolled back or belongs to another journal.

use zeta_bft_core::protocol::record::Record;
use zeta_bft_core::protocol::roster::Roster;
use zeta_bft_core::protocol::statement::{Codec as _, JournalHead};
use zeta_bft_core::protocol::types::Digest;
use zeta_bft_core::wire::Proto;
use zeta_bft_host::paths::Paths;
use zeta_bft_journal::{Journal, JournalError};
use zeta_bft_net::roster::{self, RosterFileError};

/// Why the configured roster is refused.
#[derive(Debug, thiserror::Error)]
pub enum SuccessionError {
    /// The configured roster differs from the journal's last roster, but is not newer.
    #[error(
        "the roster was rolled back or replaced: the journal expects roster {known}, but the file holds a different \
         roster, number {given}"
    )]
    RolledBack {
        /// The epoch (version number) of the journal's last roster.
        known: u64,
        /// The epoch (version number) of the roster in the file.
        given: u64,
    },
    /// The configured roster does not descend from the journal's.
    #[error("roster {given} is not a successor of roster {known}, which the journal uses")]
    Unlinked {
        /// The epoch (version number) of the journal's last roster.
        known: u64,
        /// The epoch (version number) of the roster in the file.
        given: u64,
    },
    /// The roster changes the warden's key, but a repair that was started under the old key has no recorded outcome
    /// yet.
    #[error("roster {given} changes the warden's key, but a repair started under the old key has no recorded outcome")]
    Unfinished {
        /// The epoch (version number) of the roster in the file.
        given: u64,
    },
    /// A roster file is invalid or unreadable.
    #[error(transparent)]
    File(#[from] RosterFileError),
    /// The roster file changed after it was read.
    #[error("the roster changed while the warden was starting")]
    Changed,
    /// The roster cannot be written to the journal.
    #[error(transparent)]
    Journal(#[from] JournalError),
}

/// Records `configured` in the journal, unless it is already the last roster there. Returns the new journal head.
///
/// Fails if `configured` is not a successor of `last_recorded`, the journal's last roster, or if it changes the
/// warden's key while a repair is unfinished.
pub fn record_roster(
    journal: &mut Journal,
    last_recorded: Option<&Roster>,
    has_unfinished_repair: bool,
    configured: &Roster,
    paths: &Paths,
) -> Result<JournalHead, SuccessionError> {
    if let Some(last_recorded) = last_recorded {
        if last_recorded.digest() == configured.digest() {
            return Ok(journal.head());
        }
        check_succession(last_recorded, configured, paths)?;
        if has_unfinished_repair && last_recorded.statement().warden != configured.statement().warden {
            return Err(SuccessionError::Unfinished { given: configured.epoch() });
        }
    }

    let envelope = roster::read_envelope(&paths.roster())?;
    if envelope.digest() != configured.digest() {
        return Err(SuccessionError::Changed);
    }

    let head = journal.head();
    journal.append(head.seq.saturating_add(1), head.hash, &Proto.encode(&Record::Roster(envelope)))?;
    tracing::info!(epoch = configured.epoch(), "switched to a new roster");
    Ok(journal.sync()?)
}

/// Checks that the chain of `previous` digests leads from `given` back to `known`.
fn check_succession(known: &Roster, given: &Roster, paths: &Paths) -> Result<(), SuccessionError> {
    let known_epoch = known.epoch();
    let given_epoch = given.epoch();
    if given_epoch <= known_epoch {
        return Err(SuccessionError::RolledBack { known: known_epoch, given: given_epoch });
    }

    let unlinked = SuccessionError::Unlinked { known: known_epoch, given: given_epoch };
    let mut expected_digest: Digest = given.statement().previous;
    for epoch in (known_epoch + 1..given_epoch).rev() {
        let between = roster::load(&paths.roster_of(epoch), &Proto)?;
        if between.digest() != expected_digest || between.epoch() != epoch {
            return Err(unlinked);
        }
        expected_digest = between.statement().previous;
    }
    if expected_digest == known.digest() { Ok(()) } else { Err(unlinked) }
}
