//! Keeps one tick within the daily cost limit, and prices a tick that was killed before it reported its cost.
//!
//! Amounts are in millionths of a US dollar.

use crate::Harness;
use crate::adapter::{listed_flags, option_words};
use serde::{Deserialize, Serialize};

/// The flag with which a budget may be added to this command line. The operator's own stays.
pub fn flag(cli: Harness, argv: &[String]) -> Option<&'static str> {
    cli.adapter().budget_flag.filter(|flag| !option_words(argv).contains(flag))
}

/// Whether the CLI that printed this `help` takes a budget.
pub fn is_listed(flag: &str, help: &str) -> bool {
    listed_flags(help).contains(&flag)
}

/// The arguments that set a budget. claude refuses 0, and makes one request with the least other value.
pub fn arguments(flag: &str, budget: u64) -> [String; 2] {
    [flag.to_owned(), (budget.max(1) as f64 / 1e6).to_string()]
}

/// What a run's output says about its cost.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Spent {
    /// The cost that the CLI reported.
    pub cost_micros: u64,
    /// The tokens that this cost covers.
    pub priced_tokens: u64,
    /// The tokens that the CLI streamed after that.
    pub unpriced_tokens: u64,
    /// Whether the CLI ended the run at a budget, which may be the operator's.
    pub has_reached_budget: bool,
}

#[derive(Clone, Copy, Debug, PartialEq, Serialize, Deserialize)]
pub struct Price {
    micros_per_token: f64,
}

impl Spent {
    pub fn price(self) -> Option<Price> {
        let is_known = self.cost_micros > 0 && self.priced_tokens > 0;
        is_known.then(|| Price { micros_per_token: self.cost_micros as f64 / self.priced_tokens as f64 })
    }

    /// Whether the CLI ended the run because it had used up `budget`.
    pub const fn ends_at(self, budget: u64) -> bool {
        self.has_reached_budget && self.cost_micros >= budget
    }

    /// What the run counts towards the limit, given the last reported `price` and the `budget` that the CLI had.
    ///
    /// If every tick is killed, no price is ever reported. Each then takes half of its budget, until one ends at its
    /// budget and reports a price.
    pub fn charge(self, price: Option<Price>, budget: Option<u64>) -> u64 {
        let estimate = match price {
            _ if self.unpriced_tokens == 0 => 0,
            Some(price) => (self.unpriced_tokens as f64 * price.micros_per_token).round() as u64,
            None => budget.map_or(0, |budget| budget / 2),
        };
        self.cost_micros.saturating_add(estimate)
    }
}
