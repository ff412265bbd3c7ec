//! A per-node committee of AI vendors that watches its members and k3s, and repairs them by quorum.
//!
//! Only `zeta_bft::` paths are public API. The workspace's other crates are internal and can change in any release.
//! ARCHITECTURE.md describes the crates.
//!
//! Without the feature `node` only the protocol, its encoding and the journal are built.
//!
//! # Where to start
//!
//! Most paths exist to keep older programs working. A new program should need only these:
//!
//! | To | Use |
//! |---|---|
//! | Verify a receipt | [`protocol::certificate::check_receipt`], with a [`protocol::roster::Roster`] |
//! | Decode a signed message | [`wire::decode_envelope`] and [`wire::Proto`] |
//! | Ask a running node over gRPC | The messages and clients in [`wire::v1`] |
//!
//! # Example
//!
//! This checks that a quorum authorised a repair, from the node's roster and one line of `zeta-bft history --json`.
//!
//! ```
//! # #[cfg(feature = "node")] {
//! use zeta_bft::protocol::certificate::check_receipt;
//! use zeta_bft::wire::{Proto, decode_envelope};
//!
//! # std::env::set_current_dir("tests/fixtures/released/0.1.0-first")?;
//! let roster = zeta_bft::config::roster::load("etc/roster".as_ref(), &Proto)?;
//! let history = std::fs::read_to_string("history.jsonl")?;
//! let repair: serde_json::Value = serde_json::from_str(history.lines().next().ok_or("no repair")?)?;
//!
//! let intent = repair["intent"].as_str().ok_or("no INTENT receipt")?;
//! let envelope = decode_envelope(&data_encoding::BASE64.decode(intent.as_bytes())?)?;
//! let receipt = check_receipt(&envelope, &roster, &Proto)?;
//!
//! assert_eq!(receipt.certificate().ok_or("no votes")?.vendors().len(), 2);
//! # }
//! # Ok::<(), Box<dyn std::error::Error>>(())
//! ```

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
