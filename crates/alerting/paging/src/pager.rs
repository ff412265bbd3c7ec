//! What the pager keeps between the alerter's decision and a delivery.
//!
//! * [`dispatch`] queues each notice for its destinations, and [`sent`] keeps the texts of the open alerts.
//! * [`ack`] holds back the reminders that the operator does not want.
//! * [`queue`] retries each destination separately. An open page is delivered at least once.
//! * [`spool`] saves alerts and the queue across restarts. Delivery never waits for a write.
//! * [`heartbeat`] says when to tell a dead man's switch that the node works.

pub mod ack;
mod dispatch;
pub mod heartbeat;
mod queue;
mod sent;
pub mod spool;
#[cfg(test)]
pub(crate) mod tests;

pub use dispatch::NoticeDispatcher;
pub use queue::DeliveryQueue;
pub use sent::SentAlerts;
pub use spool::Spool;
