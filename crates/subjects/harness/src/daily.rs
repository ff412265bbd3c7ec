//! Counts ticks and their cost per UTC day, for the daily [`Limits`].

use crate::settings::Limits;
use serde::{Deserialize, Serialize};
use zeta_bft_host::clock;

pub const DAY_MS: u64 = 24 * 3600 * 1000;

/// Days since 1970, in UTC.
pub fn today() -> u64 {
    clock::unix_ms() / DAY_MS
}

/// Converts US dollars to millionths of one.
pub fn micros(usd: f64) -> u64 {
    (usd * 1e6).round() as u64
}

/// A count that starts again each day.
#[derive(Clone, Copy, Debug, Default, Serialize, Deserialize)]
pub struct DayCount {
    /// Days since 1970, in UTC.
    pub day: u64,
    pub used: Used,
}

impl DayCount {
    pub fn on(self, day: u64) -> Used {
        if self.day == day { self.used } else { Used::default() }
    }

    pub fn add(&mut self, day: u64, more: Used) {
        *self = Self { day, used: self.on(day).plus(more) };
    }
}

#[derive(Clone, Copy, Debug, Default, PartialEq, Serialize, Deserialize)]
pub struct Used {
    pub ticks: u32,
    /// Millionths of a US dollar.
    pub cost_micros: u64,
}

impl Used {
    #[must_use]
    pub fn plus(self, other: Self) -> Self {
        Self {
            ticks: self.ticks.saturating_add(other.ticks),
            cost_micros: self.cost_micros.saturating_add(other.cost_micros),
        }
    }

    /// Whether the tick count or the cost has reached 1/`parts` of its daily limit.
    pub fn exhausts(self, limits: Limits, parts: u32) -> bool {
        limits.ticks.is_some_and(|limit| self.ticks >= limit / parts) || self.cost_left(limits, parts) == Some(0)
    }

    /// The millionths of a dollar that are left of 1/`parts` of the cost limit. `None` without such a limit.
    pub fn cost_left(self, limits: Limits, parts: u32) -> Option<u64> {
        limits.cost_usd.map(|limit| micros(limit / f64::from(parts)).max(1).saturating_sub(self.cost_micros))
    }
}
