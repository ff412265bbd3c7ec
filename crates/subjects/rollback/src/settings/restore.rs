//! Installs the repaired settings files, and puts the rejected ones back if that did not help.

use super::content::{checksum, read_settings, read_stored_copy};
use super::hooks::ScriptFile;
use super::state::{
    self, DamageFinding, LastRestore, PRIVATE_MODE, Remedy, RestoredFile, RunBit, SETTINGS_STORE, SettingsState,
    StoredVersion, TrackedFile,
};
use crate::error::{AtPath as _, RollbackError};
use crate::target::{RestoreRequester, RollbackTarget};
use crate::tree;
use std::fs;
use std::os::unix::fs::{DirBuilderExt as _, MetadataExt as _, PermissionsExt as _};
use std::path::{Path, PathBuf};
use zeta_bft_core::protocol::markers::ROLLBACK_OUTPUT;
use zeta_bft_host::files;
use zeta_bft_published::settings_note::{REJECTED_SLOTS, SettingsDamage};

/// Restores the damaged files that `requester` may restore, and returns a line for the receipt. `None` if the last tick
/// found no such file.
pub fn restore_settings(target: &RollbackTarget, requester: RestoreRequester) -> Result<Option<String>, RollbackError> {
    let dir = target.store.join(SETTINGS_STORE);
    if !dir.is_dir() {
        return Ok(None);
    }
    let allowed = if requester == RestoreRequester::Operator { Remedy::Approval } else { Remedy::Votes };

    SettingsState::update(&dir, |state| {
        if state.findings().all(|finding| finding.remedy > allowed) {
            return Ok(None);
        }

        let mut damaged = Vec::new();
        let mut misses_restriction = false;
        for (path, tracked, finding) in state.damaged_files() {
            if finding.remedy > allowed {
                continue;
            }
            match DamagedFile::read_if_unchanged(path, tracked, finding) {
                Some(file) => damaged.push(file),
                None => misses_restriction |= finding.is_only_loosened,
            }
        }

        // Restore nothing if a loosened file has changed again, or if no file is left that is really damaged.
        if misses_restriction || damaged.iter().all(|file| file.finding.is_only_loosened) {
            return Ok(Some("the settings have changed again since the last tick; nothing was changed".into()));
        }
        restore_all(&dir, state, &damaged, requester).map(Some)
    })
}

struct DamagedFile {
    path: PathBuf,
    content: Vec<u8>,
    finding: DamageFinding,
}

impl DamagedFile {
    /// Reads a damaged file. Returns `None` unless the damage is still as the last tick found it, because the operator
    /// may be fixing it right now.
    fn read_if_unchanged(path: &Path, tracked: &TrackedFile, finding: &DamageFinding) -> Option<Self> {
        let content = read_settings(path)?;
        let is_missing_file_back =
            (tracked.is_lost && path.exists()) || finding.missing.iter().any(ScriptFile::can_start);
        let is_unchanged = checksum(&content) == tracked.seen && !is_missing_file_back;
        if !is_unchanged {
            return None;
        }
        Some(Self { path: path.to_owned(), content, finding: finding.clone() })
    }
}

/// Replaces each damaged file with its repaired version, and keeps the damaged one in a new `rejected` directory.
/// Returns a line for the receipt.
fn restore_all(
    dir: &Path,
    state: &mut SettingsState,
    damaged: &[DamagedFile],
    requester: RestoreRequester,
) -> Result<String, RollbackError> {
    let slot = state.restore.as_ref().map_or(1, |last| last.slot.wrapping_add(1) % REJECTED_SLOTS);
    let kept_in = state::rejected_dir(dir, slot);
    tree::remove(&kept_in)?;
    fs::DirBuilder::new().mode(0o700).create(&kept_in).at(&kept_in)?;

    let was_exposed = damaged.iter().any(|file| file.finding.exposes)
        || state.restore.as_ref().is_some_and(|last| last.was_exposed && last.is_in_problem_list());
    let mut restore = LastRestore {
        slot,
        was_exposed,
        was_approved: requester == RestoreRequester::Operator,
        ..LastRestore::default()
    };
    for DamagedFile { path, content, finding } in damaged {
        let repaired = StoredVersion::Repaired.read(dir, path)?;
        let rejected = kept_in.join(state::stored_name(path));
        files::replace(&rejected, content, PRIVATE_MODE).at(&rejected)?;
        StoredVersion::Latest.write(dir, path, &repaired)?;
        if path.exists() {
            overwrite(path, &repaired)?;
        } else {
            recreate(path, &repaired, finding.damage)?;
        }

        let tracked = state.files.entry(path.clone()).or_default();
        if tracked.run_bit == RunBit::Lost {
            let mode = path.metadata().at(path)?.mode() | 0o100;
            fs::set_permissions(path, fs::Permissions::from_mode(mode)).at(path)?;
            tracked.run_bit = RunBit::Set;
        }
        let seen = checksum(&repaired);
        let TrackedFile { was_edited_outside, run_bit, was_in_git, .. } = *tracked;
        *tracked = TrackedFile { seen, was_edited_outside, run_bit, was_in_git, ..TrackedFile::default() };

        // Only a file that may be sound is ever put back. One that is certainly damaged would keep the persona down
        // after any other fault has ended.
        let may_be_sound = finding.fails_ticks && !finding.is_evident_without_tick();
        let may_undo_restore = may_be_sound && !finding.lacks_restriction && !restore.was_approved;
        let replaceable = may_undo_restore.then(|| tracked.seen.clone());
        let damage = finding.damage;
        restore.files.push(RestoredFile { path: path.clone(), rejected, damage, replaceable, was_undone: false });
        state.restore = Some(restore.clone());
    }

    let paths: Vec<_> = damaged.iter().map(|file| format!("{:?}", file.path)).collect();
    let has_rule = damaged.iter().any(|file| file.finding.may_drop_denial);
    let warning = if has_rule { ". It seems to have a new rule, which the restored file lacks" } else { "" };
    Ok(format!("{ROLLBACK_OUTPUT} of {}; the rejected file is in {kept_in:?}{warning}", paths.join(", ")))
}

/// Undoes the latest restore. A file that has changed since then stays, because it may have a new key or rule.
pub(super) fn undo_last_restore(dir: &Path, state: &mut SettingsState) -> Result<(), RollbackError> {
    let Some(last) = &mut state.restore else { return Ok(()) };
    // The store may have moved since the restore.
    let kept_in = state::rejected_dir(dir, last.slot);
    for RestoredFile { path, replaceable, was_undone, .. } in &mut last.files {
        let Some(restored) = replaceable.take() else { continue };
        if read_settings(path).is_none_or(|content| checksum(&content) != restored) {
            continue;
        }

        let content = read_stored_copy(&kept_in.join(state::stored_name(path)))?;
        overwrite(path, &content)?;
        *was_undone = true;
        tracing::warn!(?path, "restoring the settings did not help; put the rejected file back");

        let tracked = state.files.entry(path.clone()).or_default();
        tracked.seen = checksum(&content);
        tracked.was_put_back = true;
    }
    Ok(())
}

/// Replaces a file atomically. It keeps its mode, and a symbolic link to it stays a link.
fn overwrite(path: &Path, content: &[u8]) -> Result<(), RollbackError> {
    let real = path.canonicalize().at(path)?;
    let mode = real.metadata().at(&real)?.mode() & 0o777;
    files::replace(&real, content, mode).at(&real)
}

/// Brings a deleted file back, for its owner alone.
fn recreate(path: &Path, content: &[u8], damage: SettingsDamage) -> Result<(), RollbackError> {
    let dir = path.parent().unwrap_or(path);
    files::create_directories(dir, 0o700).at(dir)?;

    let mode = if damage == SettingsDamage::Script { 0o700 } else { PRIVATE_MODE };
    files::create(path, content, mode).at(path)
}
