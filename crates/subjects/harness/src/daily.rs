//! Counts ticks, their tokens and their cost per UTC day, for the daily [`Limits`].

use crate::Usage;
use crate::settings::Limits;
use serde::{Deserialize, Serialize};
use zeta_bft_host::clock;
use zeta_bft_published::wrapper_notes::SpentLimit;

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
    /// All tokens but cache reads.
    #[serde(default, skip_serializing_if = "is_zero")]
    pub tokens: u64,
}

const fn is_zero(count: &u64) -> bool {
    *count == 0
}

impl Used {
    /// What a run adds to a count that already has its tick.
    pub fn by_run(usage: Option<Usage>, cost_micros: u64) -> Self {
        Self { ticks: 0, cost_micros, tokens: usage.map_or(0, Usage::uncached) }
    }

    #[must_use]
    pub fn plus(self, other: Self) -> Self {
        Self {
            ticks: self.ticks.saturating_add(other.ticks),
            cost_micros: self.cost_micros.saturating_add(other.cost_micros),
            tokens: self.tokens.saturating_add(other.tokens),
        }
    }

    /// Whether any count has reached 1/`parts` of its daily limit.
    pub fn exhausts(self, limits: Limits, parts: u32) -> bool {
        limits.ticks.is_some_and(|limit| self.ticks >= limit / parts) || self.spent_limit(limits, parts).is_some()
    }

    /// The limit on cost or tokens, of which 1/`parts` is used up.
    pub fn spent_limit(self, limits: Limits, parts: u32) -> Option<SpentLimit> {
        let cost = limits.cost_usd.filter(|_| self.cost_left(limits, parts) == Some(0));
        let tokens = limits.tokens.filter(|limit| self.tokens >= (limit / u64::from(parts)).max(1));

        let cost = cost.map(|limit| SpentLimit::Cost { micros: self.cost_micros, limit: micros(limit) });
        cost.or(tokens.map(|limit| SpentLimit::Tokens { used: self.tokens, limit }))
    }

    /// The millionths of a dollar that are left of 1/`parts` of the cost limit. `None` without such a limit.
    pub fn cost_left(self, limits: Limits, parts: u32) -> Option<u64> {
        limits.cost_usd.map(|limit| micros(limit / f64::from(parts)).max(1).saturating_sub(self.cost_micros))
    }
}
