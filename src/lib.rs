//! A per-node committee of AI vendors that watches its members and k3s, and repairs them by quorum.
//!
//! Only `zeta_bft::` paths are public API. The workspace's other crates are internal and can change in any release.
//! ARCHITECTURE.md describes the crates.
//!
//! Without the feature `node` only the protocol, its encoding and the journal are built.

#[cfg(feature = "node")]
#[macro_use]
extern crate zeta_bft_cli;

#[macro_use]
mod compat_core;

#[cfg(feature = "node")]
pub mod commands;
#[cfg(feature = "node")]
mod compat;

#[cfg(feature = "node")]
pub use compat::*;
pub use compat_core::*;
