//! Reads settings from TOML, with errors that name the file and line.

pub mod duration;
pub mod merged;
pub mod ownership;
pub mod platform;
pub mod repairs;
pub mod toml_source;

pub use platform::manual;
