//! A per-node committee of AI vendors that watches its members and k3s, and repairs them by quorum.
//!
//! ARCHITECTURE.md maps the modules. Without the feature `node` only the protocol, its encoding and the journal are built.
#![forbid(unsafe_code)]

mod compat;
pub mod journal;
pub mod protocol;
mod sys;
pub mod wire;

#[cfg(feature = "node")]
mod admin;
#[cfg(feature = "node")]
pub mod backend;
#[cfg(feature = "node")]
pub mod commands;
#[cfg(feature = "node")]
pub mod config;
#[cfg(feature = "node")]
mod daemon;
#[cfg(feature = "node")]
mod fleet;
#[cfg(feature = "node")]
pub mod harness;
#[cfg(feature = "node")]
pub mod k3s;
#[cfg(feature = "node")]
mod net;
#[cfg(feature = "node")]
mod posts;
#[cfg(feature = "node")]
mod privileged;

pub use compat::*;
#[cfg(feature = "node")]
#[doc(hidden)]
pub use daemon::fleet::simulated::SimulatedNode;
