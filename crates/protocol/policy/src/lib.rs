//! Pure code shared by the protocol core and the root executor: names, repair actions and their limits, and unit
//! states.

pub mod action;
pub mod encoding;
pub mod evidence;
pub mod never;
pub mod steps;
pub mod types;
