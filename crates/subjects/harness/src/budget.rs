//! Keeps one tick within the daily cost limit, and prices a tick that was killed before it reported its cost.
//!
//! Amounts are in millionths of a US dollar.

use crate::adapter::{listed_flags, option_words};
use crate::daily::micros;
use crate::{Capture, Harness, Usage};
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

/// What a run's output says about its tokens and cost.
#[derive(Clone, Debug, Default, PartialEq)]
pub struct Spent {
    pub(crate) session_id: Option<String>,
    /// The usage in the CLI's results.
    pub(crate) reported: Option<Usage>,
    /// Whether the results list what this run alone has used.
    pub(crate) is_itemised: bool,
    /// The last result's usage by model, which may be the whole session's.
    pub(crate) of_models: Usage,
    /// The tokens of the messages before the last result.
    pub(crate) streamed: Usage,
    /// The tokens that no reported cost covers.
    pub(crate) unpriced: Option<Usage>,
    /// The average price in a resumed session, if the run's own cost is unknown.
    pub(crate) session_price: Option<Price>,
    /// Whether the CLI ended the run at a budget, which may be the operator's.
    pub(crate) has_reached_budget: bool,
}

#[derive(Clone, Copy, Debug, PartialEq, Serialize, Deserialize)]
pub struct Price {
    micros_per_token: f64,
}

impl Price {
    pub(crate) fn of(cost_micros: u64, weight: f64) -> Option<Self> {
        (cost_micros > 0 && weight > 0.0).then(|| Self { micros_per_token: cost_micros as f64 / weight })
    }
}

impl Spent {
    pub fn of(capture: &Capture) -> Self {
        Self { session_id: capture.session_id().map(str::to_owned), ..capture.spent() }
    }

    /// The cost is only what the CLI reported.
    pub fn usage(&self) -> Option<Usage> {
        self.reported.into_iter().chain(self.unpriced).reduce(Usage::plus_tokens)
    }

    pub fn price(&self) -> Option<Price> {
        // A result that ends at the budget leaves out the tokens of the last request, but not their cost.
        Price::of(self.cost_micros(), self.reported?.weight().max(self.streamed.weight()))
    }

    /// Whether the CLI ended the run because it had used up `budget`.
    pub fn ends_at(&self, budget: u64) -> bool {
        self.has_reached_budget && self.cost_micros() >= budget
    }

    /// What the run counts towards the limit, given the last reported `price` and the `budget` that the CLI had.
    ///
    /// If every tick is killed, no price is ever reported. Each then takes half of its budget, until one ends at its
    /// budget and reports a price.
    pub fn charge(&self, price: Option<Price>, budget: Option<u64>) -> u64 {
        let estimate = match price.or(self.session_price) {
            _ if self.unpriced_tokens() == 0 => 0,
            Some(price) => (self.unpriced.map_or(0.0, Usage::weight) * price.micros_per_token).round() as u64,
            None => budget.map_or(0, |budget| budget / 2),
        };
        self.cost_micros().saturating_add(estimate)
    }

    pub(crate) fn unpriced_tokens(&self) -> u64 {
        self.unpriced.map_or(0, Usage::tokens)
    }

    fn cost_micros(&self) -> u64 {
        self.reported.and_then(|usage| usage.cost_usd).map_or(0, micros)
    }
}
