//! Reads the wrapper's files as release 0.4.0 wrote them; see `tests/fixtures/released/README.md`.

#[path = "../../../../../../tests/programs/compat/whole.rs"]
pub(in crate::rollback) mod whole;

use crate::rollback::record::Record;
use crate::rollback::unfinished;
use crate::tool_watch::History;
use std::collections::BTreeMap;
use std::fs;
use tempfile::TempDir;
use whole::{assert_whole, read_whole};

const FILES: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/../../../tests/fixtures/released-46003824/files");

pub(in crate::rollback) fn recorded(name: &str) -> String {
    fs::read_to_string(format!("{FILES}/{name}.json")).unwrap()
}

/// A directory in which the recording `name` is stored as `file`.
pub(in crate::rollback) fn store_with(name: &str, file: &str) -> TempDir {
    let store = tempfile::tempdir().unwrap();
    fs::write(store.path().join(file), recorded(name)).unwrap();
    store
}

fn trial(name: &str) -> Record {
    let record = Record::read(store_with(name, "trial.json").path(), 0);
    assert_whole(&record, &recorded(name));
    record
}

#[test]
fn the_tools_that_worked_with_an_update_are_read_whole() {
    let record = trial("trial-tools-of-update");
    let (update, tools) = record.tools_of_update.clone().unwrap();

    assert_eq!(record.release(&update).unwrap().version.as_deref(), Some("1.0.1"));
    assert!(!tools.is_empty() && tools == record.tools_worked);
}

#[test]
fn a_failure_from_before_an_update_is_read_whole() {
    let record = trial("trial-earlier-failure");
    assert!(record.excuses_more_than(&Record::default()));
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
    let histories: BTreeMap<String, History> = read_whole(&recorded("tools-failing"));
    assert!(histories["otto"].is_worth_keeping() && histories["otto"].last_tick_failed);
}
