//! A committee under `zeta-bft up`: real agents, wrappers and ticks, with faults injected by signals.
//!
//! At most four committees run at once. A test that measures time runs alone.

mod advice;
mod budgets;
mod changes;
#[path = "../../support/day.rs"]
mod day;
mod diagnosis;
mod doctor;
mod drill;
mod edits;
mod frozen;
mod health;
mod idle;
mod kills;
mod last_ticks;
mod limits;
mod logs;
mod memory;
mod node;
mod obstacles;
mod operator;
mod posts;
#[path = "../../support/process.rs"]
mod process;
mod progress;
#[path = "../../support/quorum.rs"]
mod quorum;
mod reports;
mod rollback;
mod runbooks;
mod settings;
mod shutdown;
mod snapshots;
mod terminal;
mod ticks;
mod tools;
