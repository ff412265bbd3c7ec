//! Runs a series of faults on a node, and records what its services do and which pages arrive.
//!
//! Nothing here knows how zeta-bft repairs. The outcome test and the downtime benchmark share this module. To add a
//! fault, add an entry to [`faults::FAULTS`].

pub mod faults;
pub mod judge;
pub mod plan;
pub mod runner;
pub mod setup;
pub mod shapes;
pub mod subjects;
pub mod timeline;

/// Reads a number from the environment.
pub fn setting(variable: &str, default: u64) -> u64 {
    let Ok(text) = std::env::var(variable) else { return default };
    text.parse().unwrap_or_else(|_| panic!("{variable} is {text:?}; expected a number"))
}
