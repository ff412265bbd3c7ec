//! Tests the scheduler's shared state file and the personas' memory files on a real file system.

use crate::memory::history::MemoryHistory;
use crate::memory::workspace::TickWorkspace;
use crate::memory::{self, MAX_COPY_BYTES, MAX_FILE_BYTES, MAX_FILES, MAX_TOTAL_BYTES, MemoryAuthor, MemoryFiles};
use crate::state::PostsState;
use crate::store::{LoadedState, StateStore};
use proptest::prelude::*;
use std::fs;
use std::os::unix::fs::{PermissionsExt as _, symlink};
use std::sync::mpsc;
use zeta_bft_net::v1::MemoryChange;

fn intact(loaded: LoadedState) -> PostsState {
    match loaded {
        LoadedState::Intact(state) => *state,
        LoadedState::Lost(why) => panic!("the state was lost: {why}"),
    }
}

/// A state update that adds 1 to `rotated_at`, which the tests use as a counter.
fn increment(loaded: LoadedState) -> (PostsState, ()) {
    let state = intact(loaded);
    (PostsState { rotated_at: state.rotated_at + 1, ..state }, ())
}

#[test]
fn concurrent_updates_of_the_state_file_are_all_kept() {
    let dir = tempfile::tempdir().unwrap();
    let store = StateStore::new(dir.path().join("posts"));
    std::thread::scope(|scope| {
        for _ in 0..4 {
            scope.spawn(|| (0..25).for_each(|_| drop(store.update(increment).unwrap())));
        }
    });
    assert_eq!(intact(store.load().unwrap()).rotated_at, 100);
}

#[test]
fn a_frozen_writer_neither_blocks_nor_overwrites_other_updates() {
    let dir = tempfile::tempdir().unwrap();
    let store = &StateStore::new(dir.path().to_owned());
    let (frozen, is_frozen) = mpsc::channel();
    let (thaw, thawed) = mpsc::channel::<()>();
    std::thread::scope(|scope| {
        scope.spawn(move || {
            let freeze_once = |loaded| {
                frozen.send(()).unwrap();
                let _ = thawed.recv();
                increment(loaded)
            };
            store.update(freeze_once).unwrap()
        });
        is_frozen.recv().unwrap();
        assert_eq!(store.update(increment).unwrap().0.rotated_at, 1);
        assert_eq!(store.update(increment).unwrap().0.rotated_at, 2);
        drop(thaw);
    });
    assert_eq!(intact(store.load().unwrap()).rotated_at, 3);
}

#[test]
fn a_damaged_or_deleted_state_file_is_detected_and_a_damaged_file_is_backed_up() {
    let dir = tempfile::tempdir().unwrap();
    let store = StateStore::new(dir.path().to_owned());
    store.update(increment).unwrap();
    let newer = fs::read_to_string(store.state_file()).unwrap().replace("\"format\":1", "\"format\":2");
    for text in ["", "{}", "{\"format\":1,\"sta", &newer] {
        fs::write(store.state_file(), text).unwrap();
        assert!(
            store.update(|loaded| (PostsState::default(), matches!(loaded, LoadedState::Lost(_)))).unwrap().1,
            "{text}"
        );
        assert_eq!(fs::read_to_string(dir.path().join("state.json.damaged")).unwrap(), text);
    }
    fs::remove_file(store.state_file()).unwrap();
    assert!(matches!(store.load().unwrap(), LoadedState::Lost(_)));
}

fn files(entries: &[(&str, &str)]) -> MemoryFiles {
    entries.iter().map(|(path, text)| ((*path).to_owned(), (*text).to_owned())).collect()
}

fn by<'a>(model_line: &'a str, instance: &'a str) -> MemoryAuthor<'a> {
    MemoryAuthor { model_line, instance, is_late: false }
}

fn write(path: &str, text: &str, base: Option<&str>) -> Vec<MemoryChange> {
    vec![MemoryChange { path: path.into(), text: Some(text.into()), base: base.map(memory::digest) }]
}

#[test]
fn only_regular_text_files_are_saved_from_a_ticks_memory_directory() {
    let dir = tempfile::tempdir().unwrap();
    let workspace = TickWorkspace { dir: dir.path().join("tick") };
    let mut stored = files(&[("old.md", "old"), ("same.md", "same"), ("big.md", "small")]);
    workspace.create(&stored, "brief").unwrap();
    assert!(workspace.create(&stored, "brief").is_err(), "an instance runs once");
    let login = dir.path().join("login");
    let at = |name: &str| workspace.memory_dir().join(name);
    fs::write(&login, "secret").unwrap();
    symlink(&login, at("link")).unwrap();
    symlink(dir.path(), at("linked-dir")).unwrap();
    fs::hard_link(&login, at("hard-link")).unwrap();
    fs::create_dir_all(at(".git/hooks")).unwrap();
    fs::create_dir(at("notes")).unwrap();
    let big = "x".repeat(MAX_FILE_BYTES + 1);
    for (name, text) in [
        (".git/hooks/pre-commit", "run"),
        ("auth.json", "{}"),
        ("run.sh", "run"),
        ("binary", "a\0b"),
        ("id", "-----BEGIN OPENSSH PRIVATE KEY-----\nabc"),
        ("big.md", &big),
        ("notes/größe.md", "key sk-ant-api03-0123456789abcdefghij\nend\n"),
    ] {
        fs::write(at(name), text).unwrap();
    }
    fs::set_permissions(at("run.sh"), fs::Permissions::from_mode(0o755)).unwrap();
    fs::remove_file(at("old.md")).unwrap();

    let found = workspace.find_changes();
    let notes = memory::apply_changes(&mut stored, &found.changes, by("openai", "1"));
    assert_eq!(stored, files(&[("big.md", "small"), ("notes/größe.md", "key [masked]\nend\n"), ("same.md", "same")]));
    assert_eq!((found.notes.len(), notes.len()), (7, 2), "{:?} {notes:?}", found.notes);
    assert!(found.notes.contains(&"big.md was not saved: it is larger than 64 KiB".to_owned()));

    fs::remove_dir_all(workspace.memory_dir()).unwrap();
    assert_eq!(workspace.find_changes().changes, [], "a removed directory does not erase the memory");
}

#[test]
fn a_conflicting_write_is_stored_once_and_a_revert_restores_an_earlier_version() {
    let dir = tempfile::tempdir().unwrap();
    let history = MemoryHistory::new(dir.path().join("otto"));
    history.commit(&write("a", "one", None), by("anthropic", "01"), 1).unwrap();
    history.commit(&write("a", "two", Some("one")), by("openai", "03"), 2).unwrap();
    let late = write("a", "late", Some("one"));
    history.commit(&late, by("anthropic", "02"), 3).unwrap();
    assert_eq!(history.read_latest().unwrap().files, files(&[("a", "two"), ("a.from-02", "late")]));
    history.revert(1, 4).unwrap();
    history.commit(&write("a", "three", Some("one")), by("openai", "04"), 5).unwrap();
    history.commit(&late, by("anthropic", "02"), 6).unwrap();
    let writers: Vec<_> =
        history.version_numbers().unwrap().iter().map(|n| history.read_version(*n).unwrap().written_by).collect();
    assert_eq!(writers, ["anthropic", "openai", "anthropic", "operator", "openai"]);

    fs::write(dir.path().join("otto/5.json"), "{\"numb").unwrap();
    assert_eq!(history.read_latest().unwrap().files, files(&[("a", "one")]), "a damaged version is skipped");
}

#[test]
fn storing_a_ticks_changes_a_second_time_does_not_undo_a_revert() {
    let dir = tempfile::tempdir().unwrap();
    let history = MemoryHistory::new(dir.path().to_owned());
    history.commit(&write("a", "good", None), by("anthropic", "01"), 1).unwrap();
    let bad = write("a", "bad", Some("good"));
    history.commit(&bad, by("openai", "02"), 2).unwrap();
    history.revert(1, 3).unwrap();
    history.commit(&bad, by("openai", "02"), 4).unwrap();
    assert_eq!(history.read_latest().unwrap().files, files(&[("a", "good")]));
}

#[test]
fn one_vendor_cannot_push_the_previous_vendors_last_version_out_of_the_history() {
    let dir = tempfile::tempdir().unwrap();
    let history = MemoryHistory::new(dir.path().to_owned());
    history.commit(&write("a", "0", None), by("anthropic", "0"), 0).unwrap();
    for n in 1..=60 {
        history
            .commit(&write("a", &n.to_string(), Some(&(n - 1).to_string())), by("openai", &n.to_string()), n)
            .unwrap();
    }
    assert_eq!(history.version_numbers().unwrap(), [1].into_iter().chain(12..=61).collect::<Vec<_>>());
}

#[test]
fn copies_of_conflicting_memory_writes_never_block_a_write_and_stay_in_the_history() {
    let dir = tempfile::tempdir().unwrap();
    let history = MemoryHistory::new(dir.path().to_owned());
    let text = |n: u64| format!("{}{n}", "note\n".repeat(12_000));
    history.commit(&write("notes", &text(0), None), by("openai", "0"), 0).unwrap();
    let mut removed = 0;
    for n in 1..=6 {
        let late = write("notes", &text(100 + n), Some("older"));
        removed += history.commit(&late, by("openai", &format!("a{n}")), n).unwrap().len();
        let next = write("notes", &text(n), Some(&text(n - 1)));
        assert_eq!(history.commit(&next, by("openai", &n.to_string()), n).unwrap(), [""; 0]);
    }
    let latest = history.read_latest().unwrap().files;
    assert_eq!((latest.len(), removed, &latest["notes"]), (5, 2, &text(6)));
    assert_eq!(memory::files_for_tick(&latest).into_keys().collect::<Vec<_>>(), ["notes", "notes.from-a3"]);

    history.revert(0, 0).unwrap();
    (0..50).for_each(|_| history.revert(0, 0).unwrap());
    let kept: Vec<_> =
        history.version_numbers().unwrap().iter().flat_map(|n| history.read_version(*n).unwrap().files).collect();
    assert!((1..=6).all(|n| kept.contains(&(format!("notes.from-a{n}"), text(100 + n)))));
}

#[test]
fn a_memory_file_collected_late_is_kept_as_a_copy_if_there_is_no_space_or_its_name_is_taken() {
    let big = "note\n".repeat(13_000);
    let long = "n".repeat(160);
    let mut stored = files(&[("a", &big), ("b", &big), (&long, "new")]);
    let late = [write("c", &big, None), write("a/b", "below", None), write(&long, "long", Some("old"))].concat();
    assert_eq!(memory::apply_changes(&mut stored.clone(), &late[..2], by("openai", "01")).len(), 2);
    assert_eq!(
        memory::apply_changes(&mut stored, &late, MemoryAuthor { is_late: true, ..by("openai", "01") }),
        [""; 0]
    );
    let mut copies: Vec<_> =
        stored.iter().filter(|(path, _)| memory::is_conflict_copy(path)).map(|(_, text)| text).collect();
    copies.sort();
    assert_eq!(copies, ["below", "long", &big]);
}

proptest! {
    #![proptest_config(ProptestConfig::with_cases(48))]

    #[test]
    fn a_personas_memory_files_stay_bounded_and_writable_whatever_a_tick_changes(
        reported in prop::collection::vec(("[ab./]{0,5}|[a-z]{3}|\\PC{0,4}", 0..40_usize, any::<bool>()), 0..150),
    ) {
        let change = |(path, size, has_base): &(String, usize, bool)| MemoryChange {
            path: path.clone(),
            text: (*size > 0).then(|| "é".repeat(if *size == 1 { 30_000 } else { *size })),
            base: has_base.then(String::new),
        };
        let mut stored = MemoryFiles::new();
        memory::apply_changes(&mut stored, &reported.iter().map(change).collect::<Vec<_>>(), by("openai", "1"));
        for (copies, limit) in [(false, MAX_TOTAL_BYTES), (true, MAX_COPY_BYTES)] {
            let sizes = stored.iter().filter(|(path, _)| memory::is_conflict_copy(path) == copies).map(|(_, text)| text.len());
            prop_assert!(sizes.clone().count() <= MAX_FILES && sizes.sum::<usize>() <= limit);
        }
        let dir = tempfile::tempdir().unwrap();
        let workspace = TickWorkspace { dir: dir.path().join("tick") };
        workspace.create(&stored, "").unwrap();
        let found = workspace.find_changes();
        prop_assert!(found.changes.is_empty() && found.notes.is_empty(), "{found:?}");
    }
}

#[test]
fn a_file_that_a_power_cut_emptied_does_not_replace_the_saved_text() {
    let dir = tempfile::tempdir().unwrap();
    let workspace = TickWorkspace { dir: dir.path().join("tick") };
    let saved = MemoryFiles::from(["emptied", "edited"].map(|name| (name.to_owned(), "old".to_owned())));
    workspace.create(&saved, "").unwrap();
    fs::write(workspace.memory_dir().join("emptied"), "").unwrap();
    fs::write(workspace.memory_dir().join("edited"), "new").unwrap();
    let collected = || {
        let mut files = saved.clone();
        let author = MemoryAuthor { model_line: "openai", instance: "1a", is_late: true };
        memory::apply_changes(&mut files, &workspace.find_changes().changes, author);
        ["emptied", "edited"].map(|name| files[name].clone())
    };
    assert_eq!(collected(), ["", "new"], "a tick may empty a file");
    fs::write(workspace.dir.join("boot"), "an earlier boot").unwrap();
    assert_eq!(collected(), ["old", "new"]);
}
