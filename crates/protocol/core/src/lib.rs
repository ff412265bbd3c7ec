//! The protocol's state machines and their encoding. Pure: no clock, I/O or async runtime.

// The warden's tests check the pages that its facts lead to. A dev-dependency would use another copy of this crate's
// types, so they compile the source of the alerter and of the crates that it uses.
#[cfg(test)]
extern crate self as zeta_bft_causes;
#[cfg(test)]
extern crate self as zeta_bft_core;
#[cfg(test)]
extern crate self as zeta_bft_outages;
#[cfg(test)]
#[path = "../../../alerting/alerter/src/lib.rs"]
#[allow(dead_code, unused_imports, reason = "the tests use only a part of it")]
mod alerter;
#[cfg(test)]
#[path = "../../../alerting/causes/src/lib.rs"]
#[allow(dead_code, unused_imports, reason = "the tests use only a part of it")]
mod causes;
#[cfg(test)]
#[path = "../../../alerting/outages/src/lib.rs"]
#[allow(dead_code, unused_imports, reason = "the tests use only a part of it")]
mod outages;
#[cfg(test)]
use self::{causes::*, outages::*};

#[cfg(any(test, feature = "fixtures"))]
pub mod fixture;
pub mod protocol;
pub mod rate;
pub mod wire;
