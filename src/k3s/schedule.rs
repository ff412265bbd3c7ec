//! When a planned restart may run: the maintenance window, and the offset that keeps nodes from restarting together.

use crate::k3s::Role;
use crate::protocol::types::Digest;
use std::time::Duration;

/// In seconds.
pub(crate) const DAY: u64 = 24 * 3600;

/// How much of a span a node lets pass before a planned restart: by its name, so that all of its agents agree. Servers of one age
/// have certificates that end together; restarted together for that, they would be no quorum. An agent of before 2025 gets some of
/// its certificates from its server as they are there: it renews nothing before that one has.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Turn {
    name: u32,
    after_servers: bool,
}

impl Turn {
    /// No offset.
    pub(super) const FIRST: Self = Self { name: 0, after_servers: false };

    /// Of the node with this name and role.
    pub fn of(node: &str, role: Role) -> Self {
        let [a, b, c, d, ..] = Digest::of(node.as_bytes()).0;
        Self { name: u32::from_be_bytes([a, b, c, d]), after_servers: role == Role::Agent }
    }

    /// To the second. A server's is less than half of the span, an agent's from there to less than three quarters.
    pub fn share(self, span: Duration) -> Duration {
        let half = span.as_secs() / 2;
        let (first, turns) = if self.after_servers { (half, half / 2) } else { (0, half) };
        Duration::from_secs(first + u64::from(self.name).checked_rem(turns).unwrap_or_default())
    }
}

/// A part of the day, in UTC. It may span midnight.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Window {
    /// Its beginning, in seconds from midnight.
    from: u64,
    length: Duration,
}

impl Window {
    /// Reads `02:00-05:30`. `None` when it is none, or empty.
    pub fn parse(text: &str) -> Option<Self> {
        let second = |text: &str| {
            let (hour, minute) = text.split_once(':')?;
            let plain = |part: &str| part.len() == 2 && part.bytes().all(|b| b.is_ascii_digit());
            let (hours, minutes): (u64, u64) = (hour.parse().ok()?, minute.parse().ok()?);
            (plain(hour) && plain(minute) && hours < 24 && minutes < 60).then(|| (hours * 60 + minutes) * 60)
        };
        let (from, to) = text.split_once('-')?;
        let (from, to) = (second(from)?, second(to)?);
        (from != to).then_some(Self { from, length: Self::between(from, to) })
    }

    /// Whether a moment of Unix time, in seconds, lies in it, and not in the share of it that is left to other nodes.
    pub fn contains(self, unix: u64, turn: Turn) -> bool {
        (turn.share(self.length)..self.length).contains(&Self::between(self.from, unix % DAY))
    }

    /// How long it is from one second of the day to another.
    const fn between(from: u64, to: u64) -> Duration {
        Duration::from_secs((to + DAY - from) % DAY)
    }
}
