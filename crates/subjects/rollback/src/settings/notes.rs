//! Describes the settings' state for `status`, for pages and for the persona.

use super::state::{self, Caution, Remedy, Restore, State, Version};
use std::path::{Path, PathBuf};
use zeta_bft_published::settings_note::{Damage, SettingsNote, SettingsStage};

/// Describes the damaged files that are easiest to repair. Any others follow once these are repaired.
pub(super) fn of_damage(state: &State, store: &Path) -> Option<SettingsNote> {
    let remedy = state.findings().map(|finding| finding.remedy).min()?;
    let files: Vec<_> = state.damaged_files().into_iter().filter(|(.., finding)| finding.remedy == remedy).collect();
    let &(path, first, finding) = files.first()?;

    let stage = match (remedy, finding.caution) {
        (Remedy::Votes, _) => SettingsStage::AwaitsVotes,
        (Remedy::Approval, Some(Caution::MayLoosen)) => SettingsStage::MayLoosen,
        (Remedy::Approval, Some(Caution::Shared)) => SettingsStage::IsShared,
        (Remedy::Approval, Some(Caution::OtherFileLoosened)) => SettingsStage::OtherFileLoosened,
        (Remedy::Approval, None) if first.was_put_back => SettingsStage::PutBack,
        (Remedy::Approval, None) => SettingsStage::AwaitsApproval,
        (Remedy::Edit, _) if finding.may_drop_denial => SettingsStage::HasMistypedRule,
        (Remedy::Edit, _) => SettingsStage::AwaitsEdit { copy: list([&Version::Good.path(store, path)]) },
    };
    Some(SettingsNote {
        files: list(files.iter().map(|(path, ..)| *path)),
        damage: finding.damage,
        stage,
        exposure: None,
    })
}

pub(super) fn of_restore(store: &Path, Restore { slot, files, was_exposed, .. }: &Restore) -> Option<SettingsNote> {
    let kept_in = list([&state::rejected_dir(store, *slot)]);
    let files = files.iter().filter(|file| !file.was_undone);

    Some(SettingsNote {
        damage: files.clone().next()?.damage,
        files: list(files.map(|file| &file.path)),
        stage: SettingsStage::Restored { kept_in, slot: *slot, was_exposed: *was_exposed },
        exposure: None,
    })
}

/// Describes a lost restriction. The note on damage, if there is one, says more.
pub(super) fn of_loosening(state: &State) -> Option<SettingsNote> {
    let (_, first) = state.loosened.first_key_value().filter(|_| state.findings().next().is_none())?;
    let stage = SettingsStage::Loosened { keys: first.keys.clone() };
    Some(SettingsNote { files: list(state.loosened.keys()), damage: Damage::Changed, stage, exposure: None })
}

fn list<'a>(paths: impl IntoIterator<Item = &'a PathBuf>) -> String {
    let paths: Vec<_> = paths.into_iter().map(|path| path.to_string_lossy()).collect();
    zeta_bft_untrusted::line(&paths.join(", "))
}
