//! The `[diagnosis]` table: asks the models of two other vendors about a fault that has paged.
//!
//! 1. `selection` decides whether a page is worth a question, and which personas get it.
//! 2. The warden publishes a [`request`]. The chosen agents fetch the evidence, and report the fault's fingerprint.
//! 3. The `ledger` allows the question if that fault is new and the day's limits are not reached.
//! 4. Each agent asks its own wrapper, checks the answer's quotes, and reports it.
//! 5. When all have reported, the answers are published in the [`store`], and the pager sends one update.
//!
//! The `coordinator` runs these steps inside the warden. It never sees the evidence, and has no way to cause a vote or
//! a repair.

pub mod coordinator;
pub mod fingerprint;
mod inquiry;
mod ledger;
pub mod request;
mod selection;
pub mod settings;
pub mod store;
pub mod summary;
