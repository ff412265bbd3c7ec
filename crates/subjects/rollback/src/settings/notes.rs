//! Describes the settings' state for `status`, for pages and for the persona.

use super::state::{self, ApprovalReason, LastRestore, Remedy, SettingsState, StoredVersion};
use std::path::{Path, PathBuf};
use zeta_bft_published::settings_note::{SettingsDamage, SettingsNote, SettingsStage};

/// Describes the damaged files that are easiest to repair. Any others follow once these are repaired.
pub(super) fn damage_note(state: &SettingsState, store: &Path) -> Option<SettingsNote> {
    let remedy = state.findings().map(|finding| finding.remedy).min()?;
    let files: Vec<_> = state.damaged_files().into_iter().filter(|(.., finding)| finding.remedy == remedy).collect();
    let &(path, first, finding) = files.first()?;

    let stage = match (remedy, finding.caution) {
        (Remedy::Votes, _) => SettingsStage::AwaitsVotes,
        (Remedy::Approval, Some(ApprovalReason::MayLoosen)) => SettingsStage::MayLoosen,
        (Remedy::Approval, Some(ApprovalReason::Shared)) => SettingsStage::IsShared,
        (Remedy::Approval, Some(ApprovalReason::OtherFileLoosened)) => SettingsStage::OtherFileLoosened,
        (Remedy::Approval, None) if first.was_put_back => SettingsStage::PutBack,
        (Remedy::Approval, None) => SettingsStage::AwaitsApproval,
        (Remedy::Edit, _) if finding.may_drop_denial => SettingsStage::HasMistypedRule,
        (Remedy::Edit, _) => SettingsStage::AwaitsEdit { copy: join_paths([&StoredVersion::Good.path(store, path)]) },
    };
    Some(SettingsNote {
        files: join_paths(files.iter().map(|(path, ..)| *path)),
        damage: finding.damage,
        stage,
        exposure: None,
    })
}

/// Describes the files that a restore has replaced. Returns `None` if all of them were put back.
pub(super) fn restore_note(
    store: &Path,
    LastRestore { slot, files, was_exposed, .. }: &LastRestore,
) -> Option<SettingsNote> {
    let kept_in = join_paths([&state::rejected_dir(store, *slot)]);
    let files = files.iter().filter(|file| !file.was_undone);

    Some(SettingsNote {
        damage: files.clone().next()?.damage,
        files: join_paths(files.map(|file| &file.path)),
        stage: SettingsStage::Restored { kept_in, slot: *slot, was_exposed: *was_exposed },
        exposure: None,
    })
}

/// Describes a lost restriction. Returns `None` while a file is damaged, because the note on that damage says more.
pub(super) fn loosening_note(state: &SettingsState) -> Option<SettingsNote> {
    let has_damage = state.findings().next().is_some();
    if has_damage {
        return None;
    }

    let (_, first) = state.loosened.first_key_value()?;
    let stage = SettingsStage::Loosened { keys: first.keys.clone() };
    Some(SettingsNote {
        files: join_paths(state.loosened.keys()),
        damage: SettingsDamage::Changed,
        stage,
        exposure: None,
    })
}

fn join_paths<'a>(paths: impl IntoIterator<Item = &'a PathBuf>) -> String {
    let paths: Vec<_> = paths.into_iter().map(|path| path.to_string_lossy()).collect();
    zeta_bft_untrusted::safe_line(&paths.join(", "))
}
