//! File access for CLI rollback: scans the installed CLI, saves a copy to roll back to, and updates `trial.json`.

use super::installation::Installation;
use super::record::ReleaseRecord;
use super::release::{CliRelease, UNREADABLE_ID, release_id};
use super::restore;
use super::rewrites::RewrittenFiles;
use super::settling::InstallationSample;
use super::store::{self, CopyManifest, LockedStore};
use crate::error::RollbackError;
use crate::target::RollbackTarget;
use crate::tree;
use std::collections::BTreeSet;
use std::path::PathBuf;
use std::time::Duration;
use zeta_bft_core::protocol::types::Timestamp;
use zeta_bft_host::clock;

/// How long to wait before trying again to save a copy of the CLI, unless the installed CLI changes first.
const RETRY_INTERVAL: Duration = Duration::from_mins(10);
/// How long to wait before verifying the saved copy's checksums again, while the installation is unchanged.
const VERIFY_INTERVAL: Duration = Duration::from_hours(24);

/// Each top-level path of an installation, with the fingerprint of its files.
pub(crate) type InstallationFingerprint = Vec<(PathBuf, String)>;

/// The state of the installed CLI and of its saved copy before a tick.
#[derive(Debug)]
pub(super) struct CliScan {
    pub installed: CliRelease,
    /// The id of the copy of the CLI that is saved for rollback, if there is one.
    pub saved_id: Option<String>,
    pub record: ReleaseRecord,
    pub sample: InstallationSample,
    pub rewrites_program: bool,
    pub fingerprint: Result<InstallationFingerprint, RollbackError>,
}

/// The id that an installation got in the last scan. It is valid while the installation and the copy stay the same.
#[derive(Debug, Default)]
struct CachedId {
    fingerprint: InstallationFingerprint,
    /// The id of the saved copy at that time.
    saved_id: Option<String>,
    id: String,
}

/// Does the blocking file work of a `CliKeeper`.
#[derive(Debug)]
pub(super) struct CopyWorker {
    target: RollbackTarget,
    cached_id: CachedId,
    /// The installation's id at the last save attempt. The same installation is not saved again before `next_save_at`.
    last_save_attempt_id: String,
    next_save_at: Timestamp,
    last_error: String,
    /// The [`Installation::write_stamps`] and the version in the last scan. `None` if the installation was unfinished.
    before_run: Option<(BTreeSet<u64>, Option<String>)>,
    /// The paths that the last run wrote.
    written_by_last_run: BTreeSet<PathBuf>,
}

impl CopyWorker {
    pub fn new(target: RollbackTarget) -> Self {
        Self {
            target,
            cached_id: CachedId::default(),
            last_save_attempt_id: String::new(),
            next_save_at: Timestamp::ZERO,
            last_error: String::new(),
            before_run: None,
            written_by_last_run: BTreeSet::new(),
        }
    }

    /// Scans the CLI's installation. Returns `None` if it can be neither copied nor restored. If `undo_rollback` is set
    /// and the old version restored by a rollback fails too, first puts the newer version back.
    pub fn scan(&mut self, undo_rollback: bool) -> Option<CliScan> {
        let mut scan = self.read_state()?;
        // Undo the rollback only if the restored version is still installed. The operator may have installed another
        // one since the last tick.
        let is_restored = scan.saved_id.as_ref() == Some(&scan.installed.id);
        let fails_too = scan.record.rollback.as_ref().is_some_and(|rollback| rollback.attempt.has_failed());
        if undo_rollback && is_restored && fails_too {
            match restore::undo_rollback(&self.target) {
                Ok(false) => return Some(scan),
                Ok(true) => tracing::warn!("the old version of the CLI fails too; put the newer one back"),
                Err(error) => tracing::warn!(%error, "cannot put the newer version of the CLI back"),
            }
            scan = self.read_state()?;
        }
        Some(scan)
    }

    /// Reads the state of the installation and of its saved copy. Returns `None` if rollback cannot work for this CLI.
    fn read_state(&mut self) -> Option<CliScan> {
        let store = &self.target.store;
        let manifest = CopyManifest::read(store).ok().filter(|manifest| manifest.cli == self.target.cli);
        let saved = manifest.as_ref().map(|manifest| manifest.release(store));
        let mut record = ReleaseRecord::read(store, clock::unix_ms());

        let mut installed = CliRelease::new(UNREADABLE_ID.to_owned(), None);
        let found = Installation::scan(&self.target);
        let sample = InstallationSample::from_scan(&self.target, found.as_ref().ok());
        let complete = if sample.is_unfinished { None } else { found.as_ref().ok() };
        let rewrites_program = complete.is_some_and(|found| found.rewritten_files.contains(&found.executable));
        self.before_run = complete.map(|found| (found.write_stamps(), found.version()));

        let fingerprint = match found {
            Ok(found) => {
                let fingerprint = found.fingerprint();
                let saved_id = saved.as_ref().map(|saved| saved.id.clone());
                // Work out the id again only if the installation or the copy has changed, because that can read every
                // file.
                if self.cached_id.fingerprint != fingerprint || self.cached_id.saved_id != saved_id {
                    let id = match saved_id.clone() {
                        Some(id) if manifest.is_some_and(|copy| copy.matches_installation(store, &found)) => id,
                        Some(_) => record.id_for_cli_update(&found),
                        None => release_id(&fingerprint),
                    };
                    self.cached_id = CachedId { fingerprint: fingerprint.clone(), saved_id, id };
                }
                installed.id.clone_from(&self.cached_id.id);
                installed.version = found.version();
                Ok(fingerprint)
            }
            Err(error) if error.may_mean_damaged_cli() && saved.is_some() => Err(error),
            Err(error) => {
                self.log_new_error(Err(error));
                return None;
            }
        };

        // Add the CLI version that is saved for rollback to `record`, if it is missing there. That happens when an
        // older zeta-bft saved it.
        if let Some(saved) = &saved
            && saved.id != installed.id
            && record.release(&saved.id).is_none()
        {
            record.remember_release(saved.clone(), None);
        }
        Some(CliScan {
            installed,
            saved_id: saved.map(|saved| saved.id),
            record,
            sample,
            rewrites_program,
            fingerprint,
        })
    }

    /// Writes the rollback record after a tick. With `should_save_copy`, first saves the CLI that ran the tick as the
    /// last-known-good copy.
    pub fn finish_tick(&mut self, scan: CliScan, mut record: ReleaseRecord, should_save_copy: bool) {
        let is_new = scan.saved_id.as_ref() != Some(&scan.installed.id);
        let saved = if should_save_copy {
            scan.fingerprint
                .and_then(|fingerprint_at_tick| self.save_if_due(scan.installed.id.clone(), &fingerprint_at_tick))
        } else {
            Ok(false)
        };
        record.has_metadata_ids |= should_save_copy && saved.is_ok();
        if is_new && matches!(saved, Ok(true)) {
            record.rollback = None;
            // From now on, the release has the id of its copy.
            let release = record.release(&scan.installed.id).cloned().unwrap_or(scan.installed);
            record.remember_release(CliRelease { id: self.last_save_attempt_id.clone(), ..release }, None);
        }

        let recorded = self.write_record(&scan.record, record);
        if should_save_copy || recorded.is_err() {
            self.log_new_error(saved.and(recorded));
        }
    }

    /// Learns which of the CLI's files the run that has just ended has rewritten. If the version changed during the
    /// run, its writes were an update, and do not count.
    pub(crate) fn learn_rewrites(&mut self) {
        let written = match (self.before_run.take(), Installation::scan(&self.target)) {
            (Some((writes, version)), Ok(found)) if found.version() == version => found.written_since(&writes),
            _ => BTreeSet::new(),
        };
        if let Err(error) = RewrittenFiles::update_stored(&self.target.store, &self.written_by_last_run, &written) {
            self.log_new_error(Err(error));
        }
        self.written_by_last_run = written;
    }

    pub fn sample(&self) -> InstallationSample {
        InstallationSample::take(&self.target)
    }

    /// Stores `record`, which was `before` at the tick's start. Once no rollback is recorded, this also removes the
    /// copy of the update that was rolled back.
    fn write_record(&self, before: &ReleaseRecord, record: ReleaseRecord) -> Result<(), RollbackError> {
        let replaced = self.target.with_replaced_store().store;
        let has_needless_copy = || record.rollback.is_none() && replaced.exists();
        if record == *before && !has_needless_copy() {
            return Ok(());
        }

        let store = LockedStore::lock(&self.target.store)?;
        let mut has_rollback = true;
        ReleaseRecord::update(&store, |stored| {
            // If the CLI was rolled back during the tick, `record` is out of date, so keep the stored record.
            if stored.rollback == before.rollback {
                *stored = record;
            }
            has_rollback = stored.rollback.is_some();
        })?;
        if has_rollback { Ok(()) } else { tree::remove(&replaced) }
    }

    /// Saves or verifies the copy of the installation `id`, unless that was tried recently. `fingerprint_at_tick` is
    /// its fingerprint from the start of the tick. Returns whether a copy was written.
    fn save_if_due(
        &mut self,
        id: String,
        fingerprint_at_tick: &InstallationFingerprint,
    ) -> Result<bool, RollbackError> {
        if id == self.last_save_attempt_id && clock::now() < self.next_save_at && self.target.store.exists() {
            return Ok(false);
        }

        let saved = store::save(&self.target, fingerprint_at_tick);
        self.last_save_attempt_id = match CopyManifest::read(&self.target.store) {
            Ok(manifest) if saved.is_ok() => release_id(&manifest.parts),
            _ => id,
        };
        let wait = match saved {
            Ok(_) => VERIFY_INTERVAL,
            Err(RollbackError::Changed) => Duration::ZERO,
            Err(_) => RETRY_INTERVAL,
        };
        self.next_save_at = clock::now() + wait;

        let Some(bytes) = saved? else { return Ok(false) };
        tracing::info!(store = %self.target.store.display(), bytes, "saved a last-known-good copy of the CLI");
        Ok(true)
    }

    /// Logs an error once, not after every tick.
    fn log_new_error(&mut self, result: Result<(), RollbackError>) {
        let error = result.err().map(|error| error.to_string()).unwrap_or_default();
        if !error.is_empty() && error != self.last_error {
            tracing::warn!(program = %self.target.cli.program.display(), %error, "the CLI was not copied for rollback");
        }
        self.last_error = error;
    }
}
