//! Opens the journal at startup. Also records a disk failure, so that the warden still knows about it after a restart.

use super::journal_thread::JournalFailure;
use super::succession::{self, SuccessionError};
use super::{WardenError, read_boot_id};
use std::io::ErrorKind;
use std::path::{Path, PathBuf};
use std::time::Duration;
use tracing::{error, warn};
use zeta_bft_core::protocol::roster::Roster;
use zeta_bft_core::protocol::signing::{SigningKey, VerifyingKey};
use zeta_bft_core::protocol::types::BootId;
use zeta_bft_core::protocol::warden::RecoveredJournal;
use zeta_bft_core::wire::Proto;
use zeta_bft_host::files;
use zeta_bft_host::paths::Paths;
use zeta_bft_journal::archive::Archive;
use zeta_bft_journal::rotation::{reclaim_space, rotate};
use zeta_bft_journal::{Journal, JournalError, last_roster, recover};

/// A journal larger than this, in bytes, is archived and compacted at startup.
const COMPACT_ABOVE_BYTES: u64 = 16 * 1024 * 1024;
/// How often to check for free space while the journal's disk is full.
const FREE_SPACE_POLL: Duration = Duration::from_secs(10);

/// A disk problem that blocks writes. It is distinct from journal damage: the journal may be intact, and replacing it
/// would then lose records for nothing.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum DiskTrouble {
    /// The disk is full. The warden resumes once there is free space.
    Full,
    /// An I/O error occurred. An operator must check the disk.
    Failed,
}

/// A locked journal and the state recovered from it.
#[derive(Debug)]
pub struct OpenJournal {
    /// `None` if the journal is damaged or its disk has a problem.
    pub(crate) journal: Option<Journal>,
    pub(crate) disk: Option<DiskTrouble>,
    pub(crate) recovered: RecoveredJournal,
    /// The roster that the previous warden used.
    roster: Option<Roster>,
}

impl OpenJournal {
    /// Opens and reads the journal, and compacts it if it is large. The journal is left unused if a disk error occurs
    /// now, or if an earlier warden left a failure marker during this boot.
    ///
    /// # Errors
    /// [`JournalError`] if it is missing, too large, or in use by another warden. Damage and disk errors are reported
    /// in [`RecoveredJournal::damage`] instead.
    pub fn open(paths: &Paths, key: &SigningKey) -> Result<Self, WardenError> {
        let marker = paths.journal_failure();
        let failure = match read_failure_marker(&marker, read_boot_id()?) {
            Some(failure) => failure,
            None => match Self::open_and_compact(&paths.journal(), key, COMPACT_ABOVE_BYTES) {
                Err(WardenError::Journal(error)) if error.is_for_room() => {
                    return Ok(Self::unwritable(DiskTrouble::Full, disk_full_message(&paths.journal())));
                }
                Err(WardenError::Journal(error @ JournalError::Io { .. })) => error.to_string(),
                opened => return opened,
            },
        };
        let damage = format!(
            "{failure}. Check `journalctl -k` for disk errors. If the disk is sound, copy the journal, \
             run `rm -f {}` and restart the warden",
            marker.display()
        );
        Ok(Self::unwritable(DiskTrouble::Failed, damage))
    }

    /// The state of a journal that is not used because of a disk problem. `damage` is the message for the operator.
    fn unwritable(disk: DiskTrouble, damage: String) -> Self {
        let recovered = RecoveredJournal { damage: Some(damage), ..RecoveredJournal::default() };
        Self { journal: None, disk: Some(disk), recovered, roster: None }
    }

    /// Opens and recovers the journal, and compacts it if it has more than `compact_above` bytes.
    fn open_and_compact(path: &Path, key: &SigningKey, compact_above: u64) -> Result<Self, WardenError> {
        let opened = Journal::open(path)?;
        if opened.erased > 0 {
            warn!(bytes = opened.erased, "removed a partly written record from the end of the journal");
        }

        let verifier = VerifyingKey::new(key.public())?;
        let mut recovered = recover(&opened.records, opened.damage.as_ref(), &verifier, &Proto);
        let roster = last_roster(&opened.records, &Proto);
        let mut journal = opened.journal;
        if let Some(damage) = &recovered.damage {
            error!(damage, "the journal is unusable; all repairs are halted");
            return Ok(Self { journal: None, disk: None, recovered, roster });
        }

        // Compaction signs with the warden's current key, so skip it if the journal's last roster still lists another
        // key. After a key change, startup may yet fail, and the journal must then remain valid for the previous key.
        let is_key_known = roster.as_ref().is_some_and(|roster| roster.statement().warden == key.public());
        let archive = Archive::for_journal(path);
        if is_key_known && journal.size() > compact_above {
            rotate(&mut journal, &archive, &opened.records, key)?;
            recovered.head = journal.head();
        }

        reclaim_space(&mut journal, &archive)?;
        if journal.is_full() {
            recovered.damage = Some(disk_full_message(path));
            return Ok(Self { journal: None, disk: Some(DiskTrouble::Full), recovered, roster });
        }
        Ok(Self { journal: Some(journal), disk: None, recovered, roster })
    }

    /// Records `roster` in the journal if it is new. A damaged journal is not written to.
    pub(crate) fn adopt_roster(&mut self, roster: &Roster, paths: &Paths) -> Result<(), SuccessionError> {
        let Some(journal) = &mut self.journal else { return Ok(()) };
        let has_unfinished_repair = !self.recovered.open_intents.is_empty();
        self.recovered.head =
            succession::record_roster(journal, self.roster.as_ref(), has_unfinished_repair, roster, paths)?;
        Ok(())
    }
}

fn disk_full_message(journal: &Path) -> String {
    format!("no disk space for {}; free some, and the warden resumes automatically", journal.display())
}

/// Completes when the journal's disk has free space.
pub(crate) async fn wait_for_space(journal: PathBuf) {
    loop {
        tokio::time::sleep(FREE_SPACE_POLL).await;
        let journal = journal.clone();
        if tokio::task::spawn_blocking(move || Journal::has_room(&journal)).await.unwrap_or(false) {
            return;
        }
    }
}

/// Exits after a journal failure, without a retry or another repair step (rule S10). Leaves a marker file that makes
/// the next warden pause repairs and page. A full disk needs no marker, because the next warden detects it.
pub(crate) fn exit_after_journal_failure(error: &JournalFailure<JournalError>, marker: &Path, boot: BootId) {
    error!(%error, "the journal failed; the warden is exiting");
    let only_full = matches!(error, JournalFailure::Journal(error) if error.is_for_room());
    if !only_full && let Err(error) = std::fs::write(marker, format!("{boot}\n{error}")) {
        error!(%error, "cannot write the journal-failure marker; the next warden will retry the journal");
    }
    std::process::exit(1);
}

/// Returns the error recorded in this boot's journal-failure marker, if any. An unreadable or partly written marker
/// also counts as a failure, because the failing disk may have damaged the marker too.
fn read_failure_marker(marker: &Path, boot: BootId) -> Option<String> {
    match files::read_text(marker, files::SMALL_FILE) {
        Err(error) if error.kind() == ErrorKind::NotFound => None,
        Err(error) => Some(error.to_string()),
        Ok(text) => match text.split_once('\n') {
            Some((marker_boot, failure)) if marker_boot == boot.to_string() => Some(failure.to_owned()),
            Some(_) => None,
            None => Some("the journal failed".to_owned()),
        },
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use zeta_bft_core::protocol::record::Record;
    use zeta_bft_core::protocol::roster::fixture::{PERSONAS, key, statement};
    use zeta_bft_core::protocol::statement::{Codec as _, Envelope};
    use zeta_bft_journal::Salt;

    #[test]
    fn opening_the_journal_with_the_wrong_warden_key_does_not_damage_it() {
        let dir = tempfile::tempdir().unwrap();
        let path = dir.path().join("journal");
        let roster = Record::Roster(Envelope::seal(&statement(&PERSONAS), &key("operator"), &Proto));
        let mut journal = Journal::create(&path, Salt::new([1; 16])).unwrap();
        journal.append(1, journal.head().hash, &Proto.encode(&roster)).unwrap();
        journal.sync().unwrap();
        drop(journal);

        let open_as = |name| OpenJournal::open_and_compact(&path, &key(name), 0).unwrap().recovered;
        open_as("stranger");

        let recovered = open_as("warden");
        assert_eq!(recovered.damage, None);
        assert!(recovered.head.seq > 1, "under the key that the journal knows it is compacted");
        assert_eq!(open_as("warden").damage, None);
    }
}
