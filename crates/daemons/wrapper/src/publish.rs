//! Tells others about ticks: the agents through [`progress`], `status` through [`notes`], `ticks` through
//! [`tick_log`], and the daily digest through [`days`].

pub mod days;
pub mod disk_growth;
pub mod metrics;
pub mod notes;
pub mod progress;
mod stall_cause;
pub mod tick_log;
