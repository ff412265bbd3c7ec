//! Clocks, files and text handling that all other layers share.

#[cfg(feature = "node")]
pub(crate) mod alarm;
pub mod clock;
pub mod files;
pub mod rate;

#[cfg(feature = "node")]
pub mod duration;
#[cfg(feature = "node")]
pub mod keys;
#[cfg(feature = "node")]
pub(crate) mod log;
#[cfg(feature = "node")]
pub mod ownership;
#[cfg(feature = "node")]
pub mod paths;
#[cfg(feature = "node")]
pub mod service_manager;
#[cfg(feature = "node")]
pub mod suspend;
#[cfg(feature = "node")]
pub(crate) mod toml_source;
#[cfg(feature = "node")]
pub(crate) mod untrusted;
