//! The fleet layer: nodes share their status through etcd, and take turns to restart k3s by holding a repair slot (a
//! lock in etcd). docs/fleet.md describes it for operators.
//!
//! These modules hold the rules, and use no I/O or clocks:
//!
//! * [`slot`]: when a node takes, keeps and releases a repair slot.
//! * [`status`] and [`enrolment`]: each node's published status, and the keys that may sign it.
//! * [`list`]: the signed node list that keeps the enrolment up to date.
//! * [`members`]: the health of etcd's members, and safe changes to them.
//! * [`survey`]: a summary of all statuses, and whether a server can safely restart.
//! * [`breaker`]: when too many nodes fail for restarts to make sense.
//! * [`switch`]: the records of the fleet hold and the breaker.
//!
//! [`daemon`] runs these rules against [`etcd`], with the node's [`settings`] and [`identity`]. The warden's side is
//! `protocol::warden::gate`. [`admin`] sets a fleet up and changes it. [`commands`] and [`view`] implement `zeta-bft
//! fleet`.

#[macro_use]
extern crate zeta_bft_cli;

pub mod admin;
mod breaker;
pub mod commands;
pub mod connection;
pub mod daemon;
pub mod enrolment;
pub mod etcd;
pub mod identity;
pub mod list;
pub mod members;
pub mod own_member;
pub mod paths;
pub mod settings;
pub mod slot;
pub mod status;
mod survey;
mod switch;
pub mod view;

#[cfg(test)]
mod tests;

/// The time from `then_ms` to `now_ms`, formatted for display.
fn format_age(then_ms: u64, now_ms: u64) -> String {
    zeta_bft_settings::duration::human_duration(std::time::Duration::from_millis(now_ms.saturating_sub(then_ms)))
}

/// The first few names, and how many more there are.
fn abbreviate_names<'a>(names: impl IntoIterator<Item = &'a String>) -> String {
    const SHOWN: usize = 5;
    let names: Vec<&str> = names.into_iter().map(String::as_str).collect();
    match names.len().checked_sub(SHOWN) {
        Some(more @ 1..) => format!("{} and {more} more", names[..SHOWN].join(", ")),
        _ => names.join(", "),
    }
}
