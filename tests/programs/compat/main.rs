//! Tests compatibility with earlier releases: this build must read their stored state and keep all their interfaces.
//!
//! `tests/fixtures/released/README.md` describes the recordings. Wording meant for people is not compared.

mod constructed;
mod core_adapters;
mod declared;
mod diagnosis;
mod downtime;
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

/// An earlier release, identified by the directory in `tests/fixtures/released` that holds its state and interfaces.
#[derive(Clone, Copy, Debug)]
struct Release(&'static str);

/// Two builds have the version 0.1.0.
const V0_1_FIRST: Release = Release("0.1.0-first");
const V0_1_SECOND: Release = Release("0.1.0-second");
const V0_2: Release = Release("0.2.0");
const V0_3: Release = Release("0.3.0");
const V0_4: Release = Release("0.4.0");
const V0_5: Release = Release("0.5.0");
const V0_6: Release = Release("0.6.0");
const V0_7: Release = Release("0.7.0");
const V0_8: Release = Release("0.8.0");
/// All releases, oldest first.
const RELEASES: [Release; 9] = [V0_1_FIRST, V0_1_SECOND, V0_2, V0_3, V0_4, V0_5, V0_6, V0_7, V0_8];

impl Release {
    fn path(self, name: &str) -> PathBuf {
        repository().join("tests/fixtures/released").join(self.0).join(name)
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
