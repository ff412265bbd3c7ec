//! The executor and the repair steps. The `zeta-bft-root` program contains nothing else. SECURITY.md lists the other
//! code that runs as root, such as `zeta-bft checks`.
//!
//! This crate parses only JSON: the warden's requests, and a [`policy`] that `zeta-bft` compiles from root's
//! configuration. Actions come only from that policy, never from a request (rule S7 in docs/protocol.md). A test limits
//! the crate's dependencies and size. The crate is internal: only `zeta_bft::` paths are public API.
#![forbid(unsafe_code)]

pub mod executor;
pub mod policy;
mod program;
pub mod step;

pub use program::main;
