//! Creates a copy of the sources that contains every mutant, each behind a run-time switch.

use std::collections::BTreeMap;
use std::path::{Path, PathBuf};
use testkit::mutants::weave;
use testkit::repository;

const PARTS: [&str; 9] =
    ["src", "crates", "proto", "tests", "benches", "deploy", "Cargo.toml", "Cargo.lock", "build.rs"];

/// The module with the run-time switch. The environment variable `MUTANT` selects the active mutant.
const SWITCH: &str = r#"//! Which mutant is awake.
use std::sync::OnceLock;
static AWAKE: OnceLock<usize> = OnceLock::new();
pub fn is_on(number: usize) -> bool {
    *AWAKE.get_or_init(|| std::env::var("MUTANT").ok().and_then(|n| n.parse().ok()).unwrap_or(0)) == number
}
"#;

/// Copies the sources to `at`, with all mutants inserted. Files that are already up to date are not touched, so that
/// Cargo does not rebuild them.
pub fn make(at: &Path) {
    let mut files = BTreeMap::new();
    for part in PARTS {
        collect(&repository().join(part), Path::new(part), &mut files);
    }
    for file in weave::files() {
        let text = files.get_mut(Path::new(&weave::path(file))).expect("a mutant's file is there");
        let source = std::str::from_utf8(text).expect("sources are UTF-8");
        *text = weave::mutated(file, source).unwrap_or_else(|stale| panic!("{stale}")).into_bytes();
    }
    let lib = files.get_mut(Path::new("crates/protocol/core/src/lib.rs")).expect("the library exists");
    lib.splice(0..0, b"#![allow(unused_parens)]\n".iter().copied());
    lib.extend_from_slice(b"pub mod mutants;");
    files.insert(PathBuf::from("crates/protocol/core/src/mutants.rs"), SWITCH.as_bytes().to_vec());

    let mut present = BTreeMap::new();
    for part in PARTS.iter().filter(|part| at.join(part).exists()) {
        collect(&at.join(part), Path::new(part), &mut present);
    }
    for gone in present.keys().filter(|path| !files.contains_key(*path)) {
        std::fs::remove_file(at.join(gone)).expect("a file of the copy can be removed");
    }
    for (path, text) in files.iter().filter(|(path, text)| present.get(*path) != Some(text)) {
        let path = at.join(path);
        std::fs::create_dir_all(path.parent().expect("the file has a parent directory"))
            .expect("the copy's directory can be created");
        std::fs::write(path, text).expect("a file of the copy can be written");
    }
}

fn collect(from: &Path, name: &Path, into: &mut BTreeMap<PathBuf, Vec<u8>>) {
    if from.is_dir() {
        for entry in std::fs::read_dir(from).expect("the source directory is readable") {
            let entry = entry.expect("the source directory is readable");
            collect(&entry.path(), &name.join(entry.file_name()), into);
        }
    } else {
        into.insert(name.to_owned(), std::fs::read(from).expect("a file of the sources"));
    }
}
