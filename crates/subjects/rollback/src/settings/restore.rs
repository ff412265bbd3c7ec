//! Installs the repaired settings files, and puts the rejected ones back if that did not help.

use super::content::{checksum, read_settings, read_stored};
use super::hooks::Script;
use super::state::{self, DIRECTORY, Finding, PRIVATE, Remedy, Restore, Restored, RunBit, State, Tracked, Version};
use crate::error::{AtPath as _, RollbackError};
use crate::target::{Requester, Target};
use crate::tree;
use std::fs;
use std::os::unix::fs::{DirBuilderExt as _, MetadataExt as _, PermissionsExt as _};
use std::path::{Path, PathBuf};
use zeta_bft_core::protocol::markers::ROLLBACK_OUTPUT;
use zeta_bft_host::files;
use zeta_bft_published::settings_note::{Damage, REJECTED_SLOTS};

/// Restores the damaged files that `requester` may restore, and returns a line for the receipt. `None` if the last tick
/// found no such file.
pub fn restore_settings(target: &Target, requester: Requester) -> Result<Option<String>, RollbackError> {
    let dir = target.store.join(DIRECTORY);
    if !dir.is_dir() {
        return Ok(None);
    }
    let allowed = if requester == Requester::Operator { Remedy::Approval } else { Remedy::Votes };

    State::update(&dir, |state| {
        if state.findings().all(|finding| finding.remedy > allowed) {
            return Ok(None);
        }

        let mut damaged = Vec::new();
        let mut misses_restriction = false;
        for (path, tracked, finding) in state.damaged_files().into_iter().filter(|(.., it)| it.remedy <= allowed) {
            match Damaged::read(path, tracked, finding) {
                Some(file) => damaged.push(file),
                None => misses_restriction |= finding.is_only_loosened,
            }
        }

        if misses_restriction || damaged.iter().all(|file| file.finding.is_only_loosened) {
            return Ok(Some("the settings have changed again since the last tick; nothing was changed".into()));
        }
        restore_all(&dir, state, &damaged, requester).map(Some)
    })
}

struct Damaged {
    path: PathBuf,
    content: Vec<u8>,
    finding: Finding,
}

impl Damaged {
    /// `None` unless the damage is still as the last tick found it. The operator may be fixing it right now.
    fn read(path: &Path, tracked: &Tracked, finding: &Finding) -> Option<Self> {
        let content = read_settings(path)?;
        let is_back = (tracked.is_lost && path.exists()) || finding.missing.iter().any(Script::can_start);
        let is_unchanged = checksum(&content) == tracked.seen && !is_back;
        is_unchanged.then(|| Self { path: path.to_owned(), content, finding: finding.clone() })
    }
}

fn restore_all(dir: &Path, state: &mut State, damaged: &[Damaged], by: Requester) -> Result<String, RollbackError> {
    let slot = state.restore.as_ref().map_or(1, |last| last.slot.wrapping_add(1) % REJECTED_SLOTS);
    let kept_in = state::rejected_dir(dir, slot);
    tree::remove(&kept_in)?;
    fs::DirBuilder::new().mode(0o700).create(&kept_in).at(&kept_in)?;

    let was_exposed = damaged.iter().any(|file| file.finding.exposes)
        || state.restore.as_ref().is_some_and(|last| last.was_exposed && last.is_listed());
    let mut restore = Restore { slot, was_exposed, was_approved: by == Requester::Operator, ..Restore::default() };
    for Damaged { path, content, finding } in damaged {
        let repaired = Version::Repaired.read(dir, path)?;
        let rejected = kept_in.join(state::stored_name(path));
        files::replace(&rejected, content, PRIVATE).at(&rejected)?;
        Version::Latest.write(dir, path, &repaired)?;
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
        let Tracked { was_edited_outside, run_bit, was_in_git, .. } = *tracked;
        *tracked = Tracked { seen, was_edited_outside, run_bit, was_in_git, ..Tracked::default() };

        // A file that is damaged in itself would keep the persona down after any other fault has ended.
        let may_be_sound = finding.fails_ticks && !finding.needs_no_tick();
        let may_return = may_be_sound && !finding.lacks_restriction && !restore.was_approved;
        let replaceable = may_return.then(|| tracked.seen.clone());
        let damage = finding.damage;
        restore.files.push(Restored { path: path.clone(), rejected, damage, replaceable, was_undone: false });
        state.restore = Some(restore.clone());
    }

    let paths: Vec<_> = damaged.iter().map(|file| format!("{:?}", file.path)).collect();
    let has_rule = damaged.iter().any(|file| file.finding.may_drop_denial);
    let warning = if has_rule { ". It seems to have a new rule, which the restored file lacks" } else { "" };
    Ok(format!("{ROLLBACK_OUTPUT} of {}; the rejected file is in {kept_in:?}{warning}", paths.join(", ")))
}

/// Undoes the latest restore. A file that has changed since then stays, because it may have a new key or rule.
pub(super) fn put_back(dir: &Path, state: &mut State) -> Result<(), RollbackError> {
    let Some(last) = &mut state.restore else { return Ok(()) };
    // The store may have moved since the restore.
    let kept_in = state::rejected_dir(dir, last.slot);
    for Restored { path, replaceable, was_undone, .. } in &mut last.files {
        let Some(restored) = replaceable.take() else { continue };
        if read_settings(path).is_none_or(|content| checksum(&content) != restored) {
            continue;
        }

        let content = read_stored(&kept_in.join(state::stored_name(path)))?;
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
fn recreate(path: &Path, content: &[u8], damage: Damage) -> Result<(), RollbackError> {
    let dir = path.parent().unwrap_or(path);
    fs::DirBuilder::new().recursive(true).mode(0o700).create(dir).at(dir)?;

    let mode = if damage == Damage::Script { 0o700 } else { PRIVATE };
    files::create(path, content, mode).at(path)
}
