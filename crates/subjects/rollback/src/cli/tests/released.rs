//! Reads the wrapper's files as releases 0.4.0 to 0.7.0 wrote them; see `tests/fixtures/released/README.md`.

use crate::cli::record::ReleaseRecord;
use crate::cli::store::{CopyManifest, LockedStore};
use crate::cli::unfinished;
use std::collections::BTreeMap;
use std::fs;
use std::process::Command;
use tempfile::TempDir;
use testkit::whole::{assert_whole, read_whole};
use zeta_bft_judge::PersonaHistory;

const FIXTURES: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/../../../tests/fixtures");

/// Reads the file from the first release that has a recording of this name.
fn recorded(name: &str) -> String {
    let read = |version| fs::read_to_string(format!("{FIXTURES}/released/{version}/files/{name}.json"));
    ["0.4.0", "0.5.0", "0.6.0", "0.7.0"].into_iter().find_map(|version| read(version).ok()).unwrap()
}

/// A directory in which the recording `name` is stored as `file`.
pub(crate) fn store_with(name: &str, file: &str) -> TempDir {
    let store = tempfile::tempdir().unwrap();
    fs::write(store.path().join(file), recorded(name)).unwrap();
    store
}

/// The recording without the fields that repeat `tools.json`, which is now the only history of tools.
pub(crate) fn without(name: &str, fields: &[&str]) -> String {
    let mut recorded: serde_json::Map<_, _> = serde_json::from_str(&recorded(name)).unwrap();
    recorded.retain(|key, _| !fields.contains(&key.as_str()));
    serde_json::Value::from(recorded).to_string()
}

fn trial(name: &str) -> ReleaseRecord {
    let record = ReleaseRecord::read(store_with(name, "trial.json").path(), 0);
    assert_whole(&record, &without(name, &["tools_worked", "tools_of_update", "tools_failed"]));
    record
}

#[test]
fn the_tools_that_worked_are_read_for_the_judges_history() {
    let worked = trial("trial-tools-of-update").tools_worked;
    assert!(worked.any && worked.shell);
}

#[test]
fn a_failure_from_before_an_update_is_read_whole() {
    let record = trial("trial-earlier-failure");
    assert!(record.earlier_failure.is_some());
    assert_eq!(record.failing, None);
}

#[test]
fn the_unfinished_runs_of_an_update_still_count() {
    let released: serde_json::Value = serde_json::from_str(&recorded("unfinished")).unwrap();
    let store = store_with("unfinished", "unfinished.json");

    assert_eq!(unfinished::count(store.path(), released["installed"].as_str().unwrap()), 3);
}

#[test]
fn the_history_of_failing_tools_is_read_whole() {
    let histories: BTreeMap<String, PersonaHistory> = read_whole(&recorded("tools-failing"));
    assert!(histories["otto"].shell_has_worked());
}

#[test]
fn the_failure_of_an_update_is_read_whole() {
    let record = ReleaseRecord::read(store_with("trial-update-failure", "trial.json").path(), 0);
    assert_whole(&record, &recorded("trial-update-failure"));
    assert!(record.has_metadata_ids && record.update_failure.is_some());
}

#[test]
fn the_histories_of_working_and_of_denied_calls_are_read_whole() {
    let working: BTreeMap<String, PersonaHistory> = read_whole(&recorded("tools-working"));
    assert!(working["otto"].shell_has_worked() && working["otto"].failed_calls_warning().is_none());

    let denied: BTreeMap<String, PersonaHistory> = read_whole(&recorded("tools-denied"));
    assert!(denied["vera"].failed_calls_warning().unwrap().lacks_permission);
}

#[test]
fn an_update_that_was_set_aside_still_matches_its_outline() {
    let root = tempfile::tempdir().unwrap();
    let dir = "var/lib/zeta/lior/.local/state/zeta-bft-rollback/lior/replaced";
    let archive = format!("{FIXTURES}/released/0.5.0/restrictions.tar.gz");
    let tar = Command::new("tar").args(["--no-same-owner", "-xpzf", &archive, dir]).current_dir(&root).status();
    assert!(tar.unwrap().success());

    let store = root.path().join(dir);
    let manifest = CopyManifest::read(&store).unwrap();
    assert_whole(&manifest, &recorded("manifest-replaced"));
    assert_eq!(LockedStore::lock(&store).unwrap().read_verified_trees(&manifest).unwrap().len(), 1);
}

#[test]
fn a_release_that_started_promptly_is_still_known_for_it() {
    let released: serde_json::Value = serde_json::from_str(&recorded("trial-prompt-starts")).unwrap();
    let id = released["releases"][0]["id"].as_str().unwrap();

    assert!(trial("trial-prompt-starts").release(id).unwrap().starts_promptly());
}
