//! zeta-bft: a per-node committee of three vendors that watches its members and the node's k3s, and repairs by quorum.
//!
//! Without the feature `node` this is the core alone: what simulator and model run, and nothing that could reach a node.
#![forbid(unsafe_code)]

pub mod clock;
pub mod files;
pub mod journal;
pub mod protocol;
pub mod rate;
pub mod wire;

#[cfg(feature = "node")]
pub mod agent;
#[cfg(feature = "node")]
pub mod backend;
#[cfg(feature = "node")]
pub mod commands;
#[cfg(feature = "node")]
pub mod config;
#[cfg(feature = "node")]
pub mod doctor;
#[cfg(feature = "node")]
pub mod error;
#[cfg(feature = "node")]
pub mod grpc;
#[cfg(feature = "node")]
pub mod hand;
#[cfg(feature = "node")]
pub mod harness;
#[cfg(feature = "node")]
pub mod http;
#[cfg(feature = "node")]
pub mod inspect;
#[cfg(feature = "node")]
pub mod keys;
#[cfg(feature = "node")]
pub mod lookout;
#[cfg(feature = "node")]
pub mod metrics;
#[cfg(feature = "node")]
pub mod observe;
#[cfg(feature = "node")]
pub mod ownership;
#[cfg(feature = "node")]
pub mod page;
#[cfg(feature = "node")]
mod report;
#[cfg(feature = "node")]
mod rollback;
#[cfg(feature = "node")]
pub mod rung;
#[cfg(feature = "node")]
pub mod service_manager;
#[cfg(feature = "node")]
pub mod setup;
#[cfg(feature = "node")]
pub mod suspend;
#[cfg(feature = "node")]
mod untrusted;
#[cfg(feature = "node")]
pub mod up;
#[cfg(feature = "node")]
pub mod warden;
#[cfg(feature = "node")]
pub mod wrapper;
