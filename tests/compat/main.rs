//! Compatibility with release 0.1.0: its stored state opens, and every interface that it had still exists.
//!
//! `tests/fixtures/released/README.md` describes the recordings. Wording meant for people is not compared.

mod declared;
mod listing;
mod node;
mod observed;
#[path = "../process/mod.rs"]
mod process;
mod rust_api;
mod state;

use std::path::{Path, PathBuf};

fn repository() -> &'static Path {
    Path::new(env!("CARGO_MANIFEST_DIR"))
}

fn fixture(name: &str) -> PathBuf {
    repository().join("tests/fixtures/released").join(name)
}

fn read_fixture(name: &str) -> String {
    std::fs::read_to_string(fixture(name)).unwrap_or_else(|error| panic!("cannot read fixture {name}: {error}"))
}

/// Checks that need other tools. `tests/run --full` runs each as its own stage.
mod full_suite {
    use crate::listing::Listing;
    use crate::{declared, rust_api};

    #[test]
    #[ignore = "run tests/compat/api"]
    fn rust_api_is_kept() {
        let dir = std::env::var("ZETA_BFT_RUSTDOC_DIR").expect("tests/compat/api sets ZETA_BFT_RUSTDOC_DIR");
        let json = std::fs::read(format!("{dir}/zeta_bft.json")).unwrap();
        rust_api::list(&json, &Listing::released("rust-api")).assert_keeps("rust-api");
    }

    #[test]
    #[ignore = "needs nix-instantiate"]
    fn nix_options_are_kept() {
        declared::nix_options().assert_keeps("nix-options");
    }
}
