//! Tests compatibility with earlier releases: this build must read their stored state and keep all their interfaces.
//!
//! `tests/fixtures/released/README.md` describes the recordings. Wording meant for people is not compared.

mod constructed;
mod core_adapters;
mod declared;
mod diagnosis;
mod features;
mod listing;
mod node;
mod node_list;
mod notes;
mod observed;
mod older_peers;
mod outages;
mod runbooks;
mod rust_api;
mod state;

use std::path::PathBuf;
use testkit::repository;

/// An earlier release, identified by the directory in `tests/fixtures` that holds its recorded state and interfaces.
#[derive(Clone, Copy, Debug)]
struct Release(&'static str);

/// The first release, commit `c119645`.
const FIRST: Release = Release("released");
const SECOND: Release = Release("released-33b396c");
const THIRD: Release = Release("released-229dd16");
const FOURTH: Release = Release("released-c23d3bf6");
const FIFTH: Release = Release("released-46003824");
const SIXTH: Release = Release("released-bb7163ff");
const SEVENTH: Release = Release("released-f1019ae6");
/// All releases, oldest first.
const RELEASES: [Release; 7] = [FIRST, SECOND, THIRD, FOURTH, FIFTH, SIXTH, SEVENTH];

impl Release {
    fn path(self, name: &str) -> PathBuf {
        repository().join("tests/fixtures").join(self.0).join(name)
    }

    fn read(self, name: &str) -> String {
        std::fs::read_to_string(self.path(name))
            .unwrap_or_else(|error| panic!("cannot read {}/{name}: {error}", self.0))
    }
}

/// The checks that need extra tools. `tests/run` starts them.
mod full_suite {
    use crate::listing::Listing;
    use crate::{declared, rust_api};

    #[test]
    #[ignore = "run tests/programs/compat/api"]
    fn rust_api_is_unchanged() {
        let dir = std::env::var("ZETA_BFT_RUSTDOC_DIR").expect("tests/programs/compat/api sets ZETA_BFT_RUSTDOC_DIR");
        let mut files: Vec<_> = std::fs::read_dir(dir).unwrap().map(|entry| entry.unwrap().path()).collect();
        files.sort_by_key(|file| !file.ends_with("zeta_bft.json"));
        let workspace = rust_api::merge(&files.iter().map(|file| std::fs::read(file).unwrap()).collect::<Vec<_>>());
        let released = Listing::released("rust-api");
        let today = rust_api::list(&workspace, &released);
        let added = rust_api::additions(&workspace, &released).join("\n");
        Listing::record("rust-api", &added);
        today.assert_keeps("rust-api");
        assert!(
            added.is_empty(),
            "the public Rust API has grown; make these `pub(crate)`, or functions of an internal crate:\n{added}"
        );
    }

    #[test]
    #[ignore = "needs nix-instantiate"]
    fn nix_options_are_kept() {
        declared::nix_options().assert_keeps("nix-options");
    }
}
