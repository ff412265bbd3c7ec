//! Tests compatibility with earlier releases: this build must read their stored state, and keep the interfaces that the manual shows.
//!
//! `tests/fixtures/released/README.md` describes the recordings. Wording meant for people is not compared.

mod constructed;
mod declared;
mod diagnosis;
mod downtime;
mod features;
mod listing;
mod node;
mod node_list;
mod notes;
mod observed;
mod outages;
mod runbooks;
mod state;
mod ticks;

use std::path::PathBuf;
use testkit::repository;

/// An earlier release, identified by the directory in `tests/fixtures/released` that holds its state.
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
const V0_9: Release = Release("0.9.0");
const V0_10: Release = Release("0.10.0");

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
    use crate::declared;

    #[test]
    #[ignore = "needs nix-instantiate"]
    fn nix_options_are_kept() {
        declared::nix_options().assert_keeps("nix-options");
    }
}
