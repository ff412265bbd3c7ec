//! The released shapes of `zeta_bft::protocol` and `wire` items that have since changed. Production never uses them.
//!
//! Each adapter converts to the current type and calls it. The current types have the full documentation.

pub mod episode;
pub mod guardian;
pub mod policy;
pub mod warden;
pub mod wire;
