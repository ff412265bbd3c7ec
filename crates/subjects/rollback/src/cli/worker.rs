//! File access for CLI rollback: scans the installed CLI, saves a copy to roll back to, and updates `trial.json`.

use super::installation::Installation;
use super::record::Record;
use super::release::{Release, UNREADABLE, id_of};
use super::restore;
use super::rewrites::Rewrites;
use super::settling::Sample;
use super::store::{self, Manifest, Store};
use crate::error::RollbackError;
use crate::target::Target;
use crate::tree;
use std::collections::BTreeSet;
use std::path::PathBuf;
use std::time::Duration;
use zeta_bft_core::protocol::types::Timestamp;
use zeta_bft_host::clock;

/// How long to wait before trying again to save a copy of the CLI, unless the installed CLI changes first.
const RETRY: Duration = Duration::from_mins(10);
/// How long to wait before verifying the saved copy's checksums again, while the installation is unchanged.
const VERIFY: Duration = Duration::from_hours(24);

pub(crate) type Fingerprint = Vec<(PathBuf, String)>;

/// The state of the installed CLI and of its saved copy before a tick.
#[derive(Debug)]
pub(super) struct Scan {
    pub installed: Release,
    /// The id of the copy of the CLI that is saved for rollback, if there is one.
    pub saved: Option<String>,
    pub record: Record,
    pub sample: Sample,
    pub rewrites_program: bool,
    pub fingerprint: Result<Fingerprint, RollbackError>,
}

#[derive(Debug)]
pub(super) struct Worker {
    target: Target,
    /// The last installation's fingerprint and the copy's id at that time, and the id that the installation then got.
    identified: ((Fingerprint, Option<String>), String),
    /// The installation's id at the last save attempt. The same installation is not saved again before `due`.
    handled: String,
    due: Timestamp,
    last_error: String,
    /// The [`Installation::writes`] and the version in the last scan. `None` if the installation was unfinished.
    before_run: Option<(BTreeSet<u64>, Option<String>)>,
    /// The paths that the last run wrote.
    written: BTreeSet<PathBuf>,
}

impl Worker {
    pub fn new(target: Target) -> Self {
        let (identified, handled, last_error) = Default::default();
        Self {
            target,
            identified,
            handled,
            due: Timestamp::ZERO,
            last_error,
            before_run: None,
            written: BTreeSet::new(),
        }
    }

    /// Scans the CLI's installation. Returns `None` if it can be neither copied nor restored. If `undo_rollback` is set
    /// and the old version restored by a rollback fails too, first puts the newer version back.
    pub fn scan(&mut self, undo_rollback: bool) -> Option<Scan> {
        let mut scan = self.read()?;
        // Undo the rollback only if the restored version is still installed. The operator may have installed another
        // one since the last tick.
        let is_restored = scan.saved.as_ref() == Some(&scan.installed.id);
        let fails_too = scan.record.rollback.as_ref().is_some_and(|rollback| rollback.attempt.has_failed());
        if undo_rollback && is_restored && fails_too {
            match restore::undo_rollback(&self.target) {
                Ok(false) => return Some(scan),
                Ok(true) => tracing::warn!("the old version of the CLI fails too; put the newer one back"),
                Err(error) => tracing::warn!(%error, "cannot put the newer version of the CLI back"),
            }
            scan = self.read()?;
        }
        Some(scan)
    }

    fn read(&mut self) -> Option<Scan> {
        let store = &self.target.store;
        let manifest = Manifest::read(store).ok().filter(|manifest| manifest.cli == self.target.cli);
        let saved = manifest.as_ref().map(|manifest| manifest.release(store));
        let mut record = Record::read(store, clock::unix_ms());

        let mut installed = Release::new(UNREADABLE.to_owned(), None);
        let found = Installation::scan(&self.target);
        let sample = Sample::of(&self.target, found.as_ref().ok());
        let complete = found.as_ref().ok().filter(|_| !sample.is_unfinished);
        let rewrites_program = complete.is_some_and(|found| found.rewrites.contains(&found.executable));
        self.before_run = complete.map(|found| (found.writes(), found.version()));

        let fingerprint = match found {
            Ok(found) => {
                let fingerprint = found.fingerprint();
                let scanned = (fingerprint.clone(), saved.as_ref().map(|saved| saved.id.clone()));
                if self.identified.0 != scanned {
                    let id = match scanned.1.clone() {
                        Some(id) if manifest.is_some_and(|copy| copy.equals(store, &found)) => id,
                        Some(_) => record.id_of(&found),
                        None => id_of(&fingerprint),
                    };
                    self.identified = (scanned, id);
                }
                installed.id.clone_from(&self.identified.1);
                installed.version = found.version();
                Ok(fingerprint)
            }
            Err(error) if error.is_damage() && saved.is_some() => Err(error),
            Err(error) => {
                self.report(Err(error));
                return None;
            }
        };

        // Add the CLI version that is saved for rollback to `record`, if it is missing there. That happens when an
        // older zeta-bft saved it.
        if let Some(saved) =
            saved.as_ref().filter(|saved| saved.id != installed.id && record.release(&saved.id).is_none())
        {
            record.remember(saved.clone(), None);
        }
        Some(Scan { installed, saved: saved.map(|saved| saved.id), record, sample, rewrites_program, fingerprint })
    }

    /// Writes the rollback record after a tick. If `save` is true, first saves the CLI that ran the tick as the
    /// last-known-good copy.
    pub fn finish(&mut self, scan: Scan, mut record: Record, save: bool) {
        let is_new = scan.saved.as_ref() != Some(&scan.installed.id);
        let saved = if save {
            scan.fingerprint.and_then(|ticked| self.save(scan.installed.id.clone(), &ticked))
        } else {
            Ok(false)
        };
        record.has_metadata_ids |= save && saved.is_ok();
        if is_new && matches!(saved, Ok(true)) {
            record.rollback = None;
            // From now on, the release has the id of its copy.
            let release = record.release(&scan.installed.id).cloned().unwrap_or(scan.installed);
            record.remember(Release { id: self.handled.clone(), ..release }, None);
        }
        let recorded = self.write(&scan.record, record);
        if save || recorded.is_err() {
            self.report(saved.and(recorded));
        }
    }

    /// Learns from a run that has just ended. One during which the version changed has rewritten nothing.
    pub fn learn_rewrites(&mut self) {
        let written = match (self.before_run.take(), Installation::scan(&self.target)) {
            (Some((writes, version)), Ok(found)) if found.version() == version => found.written_since(&writes),
            _ => BTreeSet::new(),
        };
        if let Err(error) = Rewrites::learn(&self.target.store, &self.written, &written) {
            self.report(Err(error));
        }
        self.written = written;
    }

    pub fn sample(&self) -> Sample {
        Sample::take(&self.target)
    }

    fn write(&self, before: &Record, record: Record) -> Result<(), RollbackError> {
        let replaced = self.target.for_replaced().store;
        if record == *before && (record.rollback.is_some() || !replaced.exists()) {
            return Ok(());
        }
        let store = Store::lock(&self.target.store)?;
        let mut has_rollback = true;
        Record::update(&store, |stored| {
            // If the CLI was rolled back during the tick, `record` is out of date, so keep the stored record.
            if stored.rollback == before.rollback {
                *stored = record;
            }
            has_rollback = stored.rollback.is_some();
        })?;
        if has_rollback { Ok(()) } else { tree::remove(&replaced) }
    }

    /// Saves a copy of the installation if one is needed. Returns whether a copy was written.
    fn save(&mut self, id: String, ticked: &Fingerprint) -> Result<bool, RollbackError> {
        if id == self.handled && clock::now() < self.due && self.target.store.exists() {
            return Ok(false);
        }
        let saved = store::save(&self.target, ticked);
        let copy = Manifest::read(&self.target.store).ok().filter(|_| saved.is_ok());
        self.handled = copy.map_or(id, |manifest| id_of(&manifest.parts));
        let wait = match saved {
            Ok(_) => VERIFY,
            Err(RollbackError::Changed) => Duration::ZERO,
            Err(_) => RETRY,
        };
        self.due = clock::now() + wait;
        let Some(bytes) = saved? else { return Ok(false) };
        tracing::info!(store = %self.target.store.display(), bytes, "saved a last-known-good copy of the CLI");
        Ok(true)
    }

    /// Logs an error once, not after every tick.
    fn report(&mut self, result: Result<(), RollbackError>) {
        let error = result.err().map(|error| error.to_string()).unwrap_or_default();
        if !error.is_empty() && error != self.last_error {
            tracing::warn!(program = %self.target.cli.program.display(), %error, "the CLI was not copied for rollback");
        }
        self.last_error = error;
    }
}
