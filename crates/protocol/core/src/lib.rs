//! The protocol's state machines and their encoding. Pure: no clock, I/O or async runtime.

// The warden's tests check the pages that its facts lead to. A dev-dependency would use another copy of this crate's
// types, so they compile the alerter's source.
#[cfg(test)]
extern crate self as zeta_bft_core;
#[cfg(test)]
#[path = "../../../alerting/alerter/src/lib.rs"]
#[allow(dead_code, unused_imports, reason = "the tests use only a part of it")]
mod alerter;

#[cfg(any(test, feature = "fixtures"))]
pub mod fixture;
pub mod protocol;
pub mod rate;
pub mod wire;
