//! Stand-ins and checks for tests of the state machines, which the simulator and the model checker share.

pub mod pager;
pub mod runbook_node;
pub mod signatures;
pub mod words;
