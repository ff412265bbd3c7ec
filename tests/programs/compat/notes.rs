//! Tests that the notes of earlier releases' wrappers open without loss. A wrapper keeps running until its tick ends, so a
//! newer warden reads them.

use crate::{Release, V0_5, V0_6, V0_8};
use std::fs;
use testkit::whole::assert_whole;
use zeta_bft_core::protocol::types::PersonaId;
use zeta_bft_host::paths::Paths;
use zeta_bft_published::settings_note::{RestrictionExposure, SettingsDamage, SettingsStage};
use zeta_bft_published::wrapper_notes::WrapperNotes;

fn read(release: Release, case: &str) -> WrapperNotes {
    let dir = tempfile::tempdir().unwrap();
    let paths = Paths::below(dir.path());
    let released = release.read(&format!("files/notes-{case}.json"));
    fs::create_dir_all(paths.run().join("wrap-otto")).unwrap();
    fs::write(paths.run().join("wrap-otto/notes.json"), &released).unwrap();

    let notes = WrapperNotes::read(&paths, &PersonaId::new("otto").unwrap()).unwrap();
    assert_whole(&notes, &released);
    notes
}

#[test]
fn a_note_on_denied_calls_is_read_whole() {
    assert!(read(V0_5, "denied").calls.unwrap().lacks_permission);
}

#[test]
fn notes_on_lost_restrictions_are_read_whole() {
    let loosened = &read(V0_5, "loosened").settings[0];
    assert_eq!(loosened.stage, SettingsStage::Loosened { keys: "permissions.deny".into() });

    let halted = &read(V0_5, "halted").settings[0];
    assert_eq!((halted.damage, halted.exposure), (SettingsDamage::Deleted, Some(RestrictionExposure::Halted)));
}

#[test]
fn notes_on_rules_that_are_not_in_force_and_on_the_end_of_a_login_are_read_whole() {
    let notes = read(V0_6, "unloaded");
    assert!(notes.has_only_own_rules && notes.login_ends_ms.is_some());
    assert!(notes.unloaded_rules.unwrap().contains("managed-settings.json"));

    let restored = &read(V0_6, "exposed").settings[0];
    assert!(matches!(restored.stage, SettingsStage::Restored { was_exposed: true, .. }));
}

#[test]
fn notes_on_a_spent_limit_and_on_a_tick_that_filled_a_disk_are_read_whole() {
    assert!(read(V0_8, "spent-limit").spent_limit.is_some());
    assert_eq!(read(V0_8, "disk-block").disk_blocks["lior"].resumes_at_percent, 4);
}
