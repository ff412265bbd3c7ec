//! Counts ticks, their tokens and their cost per UTC day, for the daily [`DailyLimits`].

use crate::TokenUsage;
use crate::settings::DailyLimits;
use serde::{Deserialize, Serialize};
use zeta_bft_core::protocol::types::utc_day;
use zeta_bft_host::clock;
use zeta_bft_published::wrapper_notes::SpentLimit;

/// Days since 1970, in UTC.
pub fn today_utc() -> u64 {
    utc_day(clock::unix_ms())
}

/// Converts US dollars to millionths of one.
pub fn usd_to_micros(usd: f64) -> u64 {
    (usd * 1e6).round() as u64
}

/// A count that starts again each day.
#[derive(Clone, Copy, Debug, Default, Serialize, Deserialize)]
pub struct DayCount {
    /// Days since 1970, in UTC.
    pub day: u64,
    pub used: UsageCounts,
}

impl DayCount {
    /// The usage on `day`. It is zero for any day but the one that is being counted.
    pub fn used_on(self, day: u64) -> UsageCounts {
        if self.day == day { self.used } else { UsageCounts::default() }
    }

    /// Adds `more` to the usage on `day`. The count of any other day is dropped.
    pub fn add(&mut self, day: u64, more: UsageCounts) {
        *self = Self { day, used: self.used_on(day).plus(more) };
    }
}

/// Ticks, cost and tokens that count towards the daily limits.
#[derive(Clone, Copy, Debug, Default, PartialEq, Serialize, Deserialize)]
pub struct UsageCounts {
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

impl UsageCounts {
    /// The cost and tokens of one run. The tick itself is not included, because it has already been counted.
    pub fn from_run(usage: Option<TokenUsage>, cost_micros: u64) -> Self {
        Self { ticks: 0, cost_micros, tokens: usage.map_or(0, TokenUsage::tokens_without_cache_reads) }
    }

    #[must_use]
    pub fn plus(self, other: Self) -> Self {
        Self {
            ticks: self.ticks.saturating_add(other.ticks),
            cost_micros: self.cost_micros.saturating_add(other.cost_micros),
            tokens: self.tokens.saturating_add(other.tokens),
        }
    }

    /// Whether any count has reached its daily limit divided by `divisor`.
    pub fn reaches_any_limit(self, limits: DailyLimits, divisor: u32) -> bool {
        limits.ticks.is_some_and(|limit| self.ticks >= limit / divisor)
            || self.reached_spending_limit(limits, divisor).is_some()
    }

    /// The daily limit that these counts have reached, with each limit divided by `divisor`. The cost is checked first,
    /// and then the tokens.
    pub fn reached_spending_limit(self, limits: DailyLimits, divisor: u32) -> Option<SpentLimit> {
        if let Some(unmeasured) = limits.unmeasured {
            return Some(SpentLimit::Unmeasured(unmeasured));
        }
        if let Some(limit) = limits.cost_usd
            && self.cost_left_micros(limits, divisor) == Some(0)
        {
            return Some(SpentLimit::Cost { micros: self.cost_micros, limit: usd_to_micros(limit) });
        }

        let limit = limits.tokens?;
        let share = (limit / u64::from(divisor)).max(1);
        (self.tokens >= share).then_some(SpentLimit::Tokens { used: self.tokens, limit })
    }

    /// The millionths of a dollar that are left of the cost limit divided by `divisor`. `None` without such a limit.
    pub fn cost_left_micros(self, limits: DailyLimits, divisor: u32) -> Option<u64> {
        let share = usd_to_micros(limits.cost_usd? / f64::from(divisor)).max(1);
        Some(share.saturating_sub(self.cost_micros))
    }
}
