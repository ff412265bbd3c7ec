//! Shared code for the operator's commands: terminal output, errors with hints, and running system tools.

pub mod error;
pub mod escape;
pub mod output;
pub mod terminal;
pub mod tools;
