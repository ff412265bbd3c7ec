//! Stage 5: decides what a sample means, and what to do about it. It does no I/O, and reads no clock.

pub(crate) mod blame;
pub(crate) mod causes;
pub mod classify;
pub mod conditions;
mod detected;
pub mod history;
pub mod restart_trial;
pub mod verdict;
