//! Tick classification without a CLI adapter. These items are defined in [`crate::harness`].

pub use crate::harness::{
    Ended, HOLLOW, Outcome, Probe, Reading, Tail, classify, plain, probed, resume_at, wants_probe,
};

#[cfg(test)]
mod tests;
