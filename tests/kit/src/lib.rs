//! Code that the tests and benchmarks share.
//!
//! | To run | Use |
//! |---|---|
//! | The state machines alone | [`protocol`] |
//! | A committee under `zeta-bft up`, with faults and queries | `committee` |
//! | Single daemons or several nodes, beside etcd or a pager | `local` |
//! | The package on a booted Debian node | `system` |
//!
//! The last three need the feature `node`. Nothing here installs a package, and in CI a missing prerequisite fails the test.

mod checkout;
pub mod day;
pub mod mutants;
pub mod poll;
pub mod process;
pub mod protocol;
pub mod rng;
pub mod whole;

#[cfg(feature = "node")]
pub mod committee;
#[cfg(feature = "node")]
pub mod debian;
#[cfg(feature = "node")]
pub mod etcd;
#[cfg(feature = "node")]
pub mod local;
#[cfg(feature = "node")]
pub mod ports;
#[cfg(feature = "node")]
pub mod quorum;
#[cfg(feature = "node")]
pub mod servers;
#[cfg(feature = "node")]
pub mod system;
#[cfg(feature = "node")]
pub mod webhook;

pub use checkout::{BINARY, in_repository, program, repository, scratch};

/// Reports that a test cannot run on this machine. With `CI=true` that fails the test.
#[track_caller]
pub fn skip(reason: &str) {
    assert!(std::env::var_os("CI").is_none_or(|ci| ci != "true"), "{reason}");
    println!("skipped: {reason}");
}
