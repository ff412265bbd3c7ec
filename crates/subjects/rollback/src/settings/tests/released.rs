//! Reads `state.json` as releases 0.4.0 to 0.6.0 wrote it; see `tests/fixtures/released/README.md`.

use crate::cli::tests::released::{store_with, without};
use crate::settings::hooks::ScriptFile;
use crate::settings::notes;
use crate::settings::state::{ChangePeriod, Remedy, RunBit, SettingsState, Suspicion};
use std::path::Path;
use testkit::whole::assert_whole;
use zeta_bft_published::settings_note::{SettingsDamage, SettingsStage};

fn read(case: &str) -> SettingsState {
    let name = format!("settings-{case}");
    let state = SettingsState::update(store_with(&name, "state.json").path(), |state| Ok(state.clone())).unwrap();
    assert_whole(&state, &without(&name, &["command", "tools"]));
    state
}

#[test]
fn each_recorded_damage_keeps_its_kind_and_its_remedy() {
    for (case, damage, stage) in [
        ("shared", SettingsDamage::Changed, SettingsStage::IsShared),
        ("may-loosen", SettingsDamage::Changed, SettingsStage::MayLoosen),
        ("other-file-loosened", SettingsDamage::Syntax, SettingsStage::OtherFileLoosened),
        ("only-loosened", SettingsDamage::Syntax, SettingsStage::AwaitsVotes),
        ("invalid-hook", SettingsDamage::Hook, SettingsStage::AwaitsVotes),
        ("lost-script", SettingsDamage::Script, SettingsStage::AwaitsVotes),
    ] {
        let note = notes::damage_note(&read(case), Path::new("")).unwrap();
        assert_eq!((note.damage, note.stage), (damage, stage), "{case}");
    }
}

#[test]
fn a_hook_with_a_syntax_error_is_still_suspected_of_failing_the_tools() {
    let state = read("invalid-hook");
    let finding = state.findings().next().unwrap();

    assert_eq!(finding.suspicion, Some(Suspicion::FailedTools));
    assert!(matches!(&finding.missing[..], [ScriptFile::Invalid { path, .. }] if path.ends_with("invalid.sh")));
}

#[test]
fn a_restore_that_was_undone_is_not_reported_as_a_restore() {
    let restore = read("undone").restore.unwrap();

    assert_eq!(restore.files.len(), 1);
    assert!(notes::restore_note(Path::new(""), &restore).is_none());
}

#[test]
fn damage_that_keeps_a_restriction_out_of_force_still_does() {
    for (case, damage, remedy) in [
        ("ignored", SettingsDamage::Ignored, Remedy::Votes),
        ("deleted", SettingsDamage::Deleted, Remedy::Votes),
        ("unreadable", SettingsDamage::Unreadable, Remedy::Edit),
        ("run-bit", SettingsDamage::Script, Remedy::Votes),
        ("cut", SettingsDamage::Deleted, Remedy::Votes),
    ] {
        let state = read(case);
        let found: Vec<_> = state.findings().map(|finding| (finding.damage, finding.remedy)).collect();

        assert_eq!(found, [(damage, remedy)], "{case}");
        assert!(state.has_lost_restriction_to_damage(), "{case}");
    }
}

#[test]
fn a_restriction_that_a_tick_removed_is_still_named() {
    let note = notes::loosening_note(&read("loosened")).unwrap();
    assert_eq!(note.stage, SettingsStage::Loosened { keys: "permissions.deny".into() });
}

#[test]
fn a_tick_that_had_not_ended_is_still_open() {
    assert_eq!(read("during-tick").period, ChangePeriod::Interrupted);
}

#[test]
fn a_guards_run_bit_a_file_from_git_and_an_exposure_before_a_restore_are_remembered() {
    let files = read("guarded").files;
    assert!(files.values().any(|file| file.run_bit == RunBit::Set));
    assert!(files.values().any(|file| file.was_in_git));

    assert!(read("exposed").restore.unwrap().was_exposed);
}
