//! The protocol's state machines and their encoding. Pure: no clock, I/O or async runtime.

pub mod compat;
#[cfg(feature = "fixtures")]
pub mod fixture;
pub mod protocol;
pub mod rate;
pub mod wire;
