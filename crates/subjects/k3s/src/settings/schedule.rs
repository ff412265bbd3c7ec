//! Schedules planned restarts, using a maintenance window and an offset that keeps nodes from restarting together.

use super::NodeRole;
use std::time::Duration;
use zeta_bft_core::protocol::types::Digest;

pub(crate) const SECONDS_PER_DAY: u64 = 24 * 3600;

/// A per-node time offset that staggers the k3s restarts that renew certificates. It derives from the node's name, so
/// all agents on the node agree.
///
/// Servers installed together have certificates that expire together, and restarting them at once would lose etcd's
/// quorum. Workers restart after servers, because k3s workers from before 2025 copy some certificates from their
/// server.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct RestartTurn {
    name_hash: u32,
    is_after_servers: bool,
}

impl RestartTurn {
    /// The earliest turn: its offset (see [`Self::share`]) is always zero.
    pub(crate) const FIRST: Self = Self { name_hash: 0, is_after_servers: false };

    /// The turn of the node with this name and role.
    pub fn for_node(node: &str, role: NodeRole) -> Self {
        let [a, b, c, d, ..] = Digest::sha256(node.as_bytes()).0;
        Self { name_hash: u32::from_be_bytes([a, b, c, d]), is_after_servers: role == NodeRole::Agent }
    }

    /// This node's offset within `span`, in whole seconds, which keeps nodes from restarting together. Servers go
    /// first, in the first half of `span`. Workers follow in the third quarter.
    pub fn share(self, span: Duration) -> Duration {
        let half = span.as_secs() / 2;
        let (earliest, spread) = if self.is_after_servers { (half, half / 2) } else { (0, half) };
        Duration::from_secs(earliest + u64::from(self.name_hash).checked_rem(spread).unwrap_or_default())
    }
}

/// A daily time window, in UTC. It may span midnight.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct MaintenanceWindow {
    /// The start, in seconds after midnight.
    start_second: u64,
    length: Duration,
}

impl MaintenanceWindow {
    /// Parses `02:00-05:30`. `None` if the text is invalid or the window is empty.
    pub fn parse(text: &str) -> Option<Self> {
        let second_of_day = |text: &str| {
            let (hour, minute) = text.split_once(':')?;
            let is_two_digits = |part: &str| part.len() == 2 && part.bytes().all(|b| b.is_ascii_digit());
            let hours: u64 = hour.parse().ok()?;
            let minutes: u64 = minute.parse().ok()?;
            let is_valid = is_two_digits(hour) && is_two_digits(minute) && hours < 24 && minutes < 60;
            is_valid.then(|| (hours * 60 + minutes) * 60)
        };

        let (from, to) = text.split_once('-')?;
        let from = second_of_day(from)?;
        let to = second_of_day(to)?;
        (from != to).then_some(Self { start_second: from, length: Self::time_between(from, to) })
    }

    /// Whether the Unix time `unix` is in this node's part of the window. `turn` delays the start of that part, so that
    /// nodes do not all restart at once.
    pub fn contains(self, unix: u64, turn: RestartTurn) -> bool {
        (turn.share(self.length)..self.length).contains(&Self::time_between(self.start_second, unix % SECONDS_PER_DAY))
    }

    /// The time from `from` to `to`, both in seconds since midnight. If `to` is smaller, it is on the next day.
    const fn time_between(from: u64, to: u64) -> Duration {
        Duration::from_secs((to + SECONDS_PER_DAY - from) % SECONDS_PER_DAY)
    }
}
