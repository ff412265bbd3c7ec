//! Clocks, files and text handling that all other layers share.

pub mod backoff;
pub mod clock;
pub mod files;
pub mod lock;
pub mod rate;

#[cfg(feature = "node")]
pub mod log;
#[cfg(feature = "node")]
pub mod output_tail;
#[cfg(feature = "node")]
pub mod ownership;
#[cfg(feature = "node")]
pub mod paths;
pub mod permissions;
#[cfg(feature = "node")]
pub mod polled;
#[cfg(feature = "node")]
pub mod process_group;
#[cfg(feature = "node")]
pub mod runtime;
#[cfg(feature = "node")]
pub mod service_manager;
#[cfg(feature = "node")]
pub mod socket;
#[cfg(feature = "node")]
pub mod stored;
#[cfg(feature = "node")]
pub mod systemd;
pub mod text;
#[cfg(feature = "node")]
pub mod tools;
#[cfg(feature = "node")]
pub mod trusted_command;
#[cfg(feature = "node")]
pub mod users;
