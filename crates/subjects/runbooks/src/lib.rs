//! Runbook configuration, the built-in catalogue, precondition checks and the agents' voting. The warden's decision
//! rules are in the core crate's `warden/runbooks`.

pub mod ask_wrapper;
pub mod catalogue;
mod checks;
pub mod collector;
pub mod command;
pub mod diagnosis;
pub mod hints;
pub mod node;
pub mod settings;
pub mod voter;
