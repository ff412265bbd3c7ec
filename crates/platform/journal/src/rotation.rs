//! Archives and compacts the journal when the warden starts.

use super::archive::{Archive, RETENTION};
use super::{Journal, JournalError, MAX_FILE, Salt, StoredRecord, compact};
use tracing::{error, warn};
use zeta_bft_core::protocol::signing::SigningKey;
use zeta_bft_core::wire::Proto;

/// A journal above this size in bytes is compacted even if archiving fails, because it would soon be too large to open.
const MUST_COMPACT: u64 = MAX_FILE / 2;

/// Archives and compacts a journal that was just opened. Compaction is postponed if the disk is full, or if archiving
/// fails and the journal is no larger than `MUST_COMPACT`.
pub fn rotate(
    journal: &mut Journal,
    archive: &Archive,
    records: &[StoredRecord],
    key: &SigningKey,
) -> Result<(), JournalError> {
    let dir = archive.dir.display();
    if let Err(error) = archive.link_journal(journal.head()) {
        if journal.size() <= MUST_COMPACT {
            warn!(%error, %dir, "cannot archive the journal; compaction postponed");
            return Ok(());
        }
        error!(%error, %dir, "cannot archive the journal, which is near its size limit; dropping its older records");
    }
    match compact(journal, Salt::random()?, records, key, &Proto) {
        Ok(_) => {}
        Err(JournalError::NoSpace) => warn!("the disk is full; journal compaction postponed"),
        Err(error) => return Err(error),
    }
    if let Err(error) = archive.prune(RETENTION) {
        warn!(%error, %dir, "cannot apply the retention limit to the journal archive");
    }
    Ok(())
}

/// Deletes the oldest archived journal if the disk is too full to record another repair.
///
/// Only one file is deleted per warden start. A snapshot or another writer can keep the disk full, so deleting until
/// there is space could empty the archive.
pub fn reclaim_space(journal: &mut Journal, archive: &Archive) -> Result<(), JournalError> {
    if !journal.is_full() {
        return Ok(());
    }
    match archive.delete_oldest() {
        Ok(Some(path)) => {
            error!(path = %path.display(), "the disk is full; deleted an archived journal to keep repairing")
        }
        Ok(None) => {}
        Err(error) => warn!(%error, "the disk is full, and no archived journal can be deleted"),
    }
    journal.preallocate(0)
}
