//! Tests the classifier with fixtures, sequences of samples and random input.

pub(crate) mod bench;
mod blame;
mod bounds;
mod causes;
mod chance;
mod cluster;
mod incidents;
mod logs;
mod network;
mod outage;
mod recency;
mod repairs;
mod rules;
mod runtime;
mod time;
