//! Deliberate bugs in the protocol. `benches/mutants` checks that some test catches each.

pub mod list;
pub mod weave;
