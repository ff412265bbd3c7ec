//! A small etcd client: transactions, and the calls for access control, health and membership.
//!
//! The `etcd-client` crate runs a system `protoc` in its build script, so the calls are declared in `proto/etcd`
//! instead. There are no watches and no leases: callers read the current state, so etcd's compaction of old revisions
//! cannot make them miss anything.

pub(crate) mod access;
mod client;
pub mod cluster;
mod connect;
pub mod store;

pub use client::EtcdClient;
pub use connect::{EtcdCredential, EtcdError};

/// How long a health probe waits for each member.
pub const PROBE_LIMIT: std::time::Duration = std::time::Duration::from_secs(3);

#[allow(dead_code, clippy::all, clippy::pedantic)]
mod api {
    include!(concat!(env!("OUT_DIR"), "/etcdserverpb.rs"));
}
