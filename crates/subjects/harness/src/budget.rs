//! Keeps one tick within the daily cost limit, and prices a tick that was killed before it reported its cost.
//!
//! Amounts are in millionths of a US dollar.

use crate::adapter::{listed_flags, option_words};
use crate::daily::usd_to_micros;
use crate::{Harness, OutputCapture, TokenUsage};
use serde::{Deserialize, Serialize};

/// The flag with which a budget can be added to `argv`. `None` if the CLI has none, or the operator already passes it.
pub fn addable_flag(cli: Harness, argv: &[String]) -> Option<&'static str> {
    cli.adapter().budget_flag.filter(|flag| !option_words(argv).contains(flag))
}

/// Whether the CLI that printed this `help` takes a budget.
pub fn is_flag_in_help(flag: &str, help: &str) -> bool {
    listed_flags(help).contains(&flag)
}

/// The arguments that set a budget. claude refuses 0, so the minimum is one millionth, with which it makes one request.
pub fn limit_arguments(flag: &str, budget: u64) -> [String; 2] {
    [flag.to_owned(), (budget.max(1) as f64 / 1e6).to_string()]
}

/// What a run's output says about its tokens and cost.
#[derive(Clone, Debug, Default, PartialEq)]
pub struct RunSpending {
    pub(crate) session_id: Option<String>,
    /// The usage in the CLI's results.
    pub(crate) reported: Option<TokenUsage>,
    /// Whether the results list what this run alone has used.
    pub(crate) is_itemised: bool,
    /// The last result's usage by model, which may be the whole session's.
    pub(crate) by_model: TokenUsage,
    /// The tokens of the messages before the last result.
    pub(crate) streamed: TokenUsage,
    /// The tokens that no reported cost covers.
    pub(crate) unpriced: Option<TokenUsage>,
    /// The average price in a resumed session, if the run's own cost is unknown.
    pub(crate) session_price: Option<TokenPrice>,
    /// Whether the CLI ended the run at a budget, which may be the operator's.
    pub(crate) has_reached_budget: bool,
}

#[derive(Clone, Copy, Debug, PartialEq, Serialize, Deserialize)]
pub struct TokenPrice {
    micros_per_token: f64,
}

impl TokenPrice {
    /// Divides a cost by the weighted number of tokens that it paid for. `None` if either is 0.
    pub(crate) fn from_cost(cost_micros: u64, weight: f64) -> Option<Self> {
        let is_known = cost_micros > 0 && weight > 0.0;
        is_known.then(|| Self { micros_per_token: cost_micros as f64 / weight })
    }
}

impl RunSpending {
    pub fn from_capture(capture: &OutputCapture) -> Self {
        Self { session_id: capture.session_id().map(str::to_owned), ..capture.spending() }
    }

    /// All tokens of the run, including the unpriced ones. The cost is only what the CLI reported, with no estimate.
    pub fn usage(&self) -> Option<TokenUsage> {
        self.reported.into_iter().chain(self.unpriced).reduce(TokenUsage::plus_tokens)
    }

    /// The average price of a token in this run. `None` if the CLI reported no cost or no tokens.
    pub fn price(&self) -> Option<TokenPrice> {
        // A result that ends at the budget leaves out the tokens of the last request, but not their cost.
        let weight = self.reported?.weighted_tokens().max(self.streamed.weighted_tokens());
        TokenPrice::from_cost(self.cost_micros(), weight)
    }

    /// Whether the CLI ended the run because it had used up `budget`.
    pub fn was_stopped_by_budget(&self, budget: u64) -> bool {
        self.has_reached_budget && self.cost_micros() >= budget
    }

    /// The amount that counts towards the daily limit: the reported cost, plus an estimate for the unpriced tokens.
    /// `price` is the last reported price, and `budget` is the budget that the CLI was given.
    ///
    /// If every tick is killed, no price is ever reported. Each tick is then charged half of its budget, until one ends
    /// at its budget and reports a price.
    pub fn chargeable_micros(&self, price: Option<TokenPrice>, budget: Option<u64>) -> u64 {
        let estimate = match price.or(self.session_price) {
            _ if self.unpriced_tokens() == 0 => 0,
            Some(price) => {
                (self.unpriced.map_or(0.0, TokenUsage::weighted_tokens) * price.micros_per_token).round() as u64
            }
            None => budget.map_or(0, |budget| budget / 2),
        };
        self.cost_micros().saturating_add(estimate)
    }

    pub(crate) fn unpriced_tokens(&self) -> u64 {
        self.unpriced.map_or(0, TokenUsage::total_tokens)
    }

    fn cost_micros(&self) -> u64 {
        self.reported.and_then(|usage| usage.cost_usd).map_or(0, usd_to_micros)
    }
}
