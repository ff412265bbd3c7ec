//! Reads `state.json` as release 0.4.0 wrote it; see `tests/fixtures/released/README.md`.

use crate::rollback::settings::hooks::Script;
use crate::rollback::settings::notes;
use crate::rollback::settings::state::{State, Suspicion};
use crate::rollback::tests::released::{store_with, without};
use std::path::Path;
use testkit::whole::assert_whole;
use zeta_bft_published::settings_note::{Damage, SettingsStage};

fn read(case: &str) -> State {
    let name = format!("settings-{case}");
    let state = State::update(store_with(&name, "state.json").path(), |state| Ok(state.clone())).unwrap();
    assert_whole(&state, &without(&name, &["command", "tools"]));
    state
}

#[test]
fn each_recorded_damage_keeps_its_kind_and_its_remedy() {
    for (case, damage, stage) in [
        ("shared", Damage::Changed, SettingsStage::IsShared),
        ("may-loosen", Damage::Changed, SettingsStage::MayLoosen),
        ("other-file-loosened", Damage::Syntax, SettingsStage::OtherFileLoosened),
        ("only-loosened", Damage::Syntax, SettingsStage::AwaitsVotes),
        ("invalid-hook", Damage::Hook, SettingsStage::AwaitsVotes),
        ("lost-script", Damage::Script, SettingsStage::AwaitsVotes),
    ] {
        let note = notes::of_damage(&read(case), Path::new("")).unwrap();
        assert_eq!((note.damage, note.stage), (damage, stage), "{case}");
    }
}

#[test]
fn a_hook_with_a_syntax_error_is_still_suspected_of_failing_the_tools() {
    let state = read("invalid-hook");
    let finding = state.findings().next().unwrap();

    assert_eq!(finding.suspicion, Some(Suspicion::FailedTools));
    assert!(matches!(&finding.missing[..], [Script::Invalid { path, .. }] if path.ends_with("invalid.sh")));
}

#[test]
fn a_restore_that_was_undone_is_not_reported_as_a_restore() {
    let restore = read("undone").restore.unwrap();

    assert_eq!(restore.files.len(), 1);
    assert!(notes::of_restore(Path::new(""), &restore).is_none());
}
