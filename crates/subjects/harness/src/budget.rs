//! Keeps one tick within the daily cost limit, and prices a tick that was killed before it reported its cost.
//!
//! Amounts are in millionths of a US dollar.

use crate::adapter::{listed_flags, option_words};
use crate::daily::usd_to_micros;
use crate::{Harness, OutputCapture, TokenUsage};
use serde::{Deserialize, Serialize};

/// The flag with which a budget can be added to `argv`. `None` if the CLI has none, or the operator already passes it.
pub fn addable_budget_flag(cli: Harness, argv: &[String]) -> Option<&'static str> {
    cli.adapter().budget_flag.filter(|flag| !option_words(argv).contains(flag))
}

/// Whether the CLI that printed this `help` takes a budget.
pub fn is_flag_in_help(flag: &str, help: &str) -> bool {
    listed_flags(help).contains(&flag)
}

/// The two command-line arguments that set a budget: `flag`, and the amount in US dollars. claude refuses 0, so the
/// minimum is one millionth, with which it makes one request.
pub fn limit_arguments(flag: &str, budget_micros: u64) -> [String; 2] {
    let budget_usd = budget_micros.max(1) as f64 / 1e6;
    [flag.to_owned(), budget_usd.to_string()]
}

/// What a run's output says about its tokens and cost.
#[derive(Clone, Debug, Default, PartialEq)]
pub struct RunSpending {
    pub(crate) session_id: Option<String>,
    /// The usage in the CLI's results.
    pub(crate) reported_usage: Option<TokenUsage>,
    /// Whether the results list what this run alone has used.
    pub(crate) is_itemised: bool,
    /// The last result's usage by model, which may be the whole session's.
    pub(crate) usage_by_model: TokenUsage,
    /// The tokens of the messages before the last result.
    pub(crate) streamed_usage: TokenUsage,
    /// The tokens that no reported cost covers.
    pub(crate) unpriced_usage: Option<TokenUsage>,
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
        self.reported_usage.into_iter().chain(self.unpriced_usage).reduce(TokenUsage::plus_tokens)
    }

    /// Prices all tokens of the run, unless the CLI has reported a cost.
    #[must_use]
    pub fn with_price(self, usd_per_million_tokens: Option<f64>) -> Self {
        match self.usage() {
            Some(usage) if usage.cost_usd.is_none() && usd_per_million_tokens.is_some() => {
                Self { reported_usage: Some(usage.with_price(usd_per_million_tokens)), unpriced_usage: None, ..self }
            }
            _ => self,
        }
    }

    /// The average price of a token in this run. `None` if the CLI reported no cost or no tokens.
    pub fn average_token_price(&self) -> Option<TokenPrice> {
        // A result that ends at the budget leaves out the tokens of the last request, but not their cost.
        let weight = self.reported_usage?.weighted_tokens().max(self.streamed_usage.weighted_tokens());
        TokenPrice::from_cost(self.cost_micros(), weight)
    }

    /// Whether the CLI ended the run because it had used up `budget_micros`.
    pub fn was_stopped_by_budget(&self, budget_micros: u64) -> bool {
        self.has_reached_budget && self.cost_micros() >= budget_micros
    }

    /// The amount that counts towards the daily limit: the reported cost, plus an estimate for the unpriced tokens.
    /// `last_price` is the last reported price, and `budget_micros` is the budget that the CLI was given.
    ///
    /// If every tick is killed, no price is ever reported. Each tick is then charged half of its budget, until one ends
    /// at its budget and reports a price.
    pub fn chargeable_micros(&self, last_price: Option<TokenPrice>, budget_micros: Option<u64>) -> u64 {
        if self.unpriced_tokens() == 0 {
            return self.cost_micros();
        }

        let estimate = match last_price.or(self.session_price) {
            Some(price) => {
                (self.unpriced_usage.map_or(0.0, TokenUsage::weighted_tokens) * price.micros_per_token).round() as u64
            }
            None => budget_micros.map_or(0, |budget| budget / 2),
        };
        self.cost_micros().saturating_add(estimate)
    }

    pub(crate) fn unpriced_tokens(&self) -> u64 {
        self.unpriced_usage.map_or(0, TokenUsage::total_tokens)
    }

    fn cost_micros(&self) -> u64 {
        self.reported_usage.and_then(|usage| usage.cost_usd).map_or(0, usd_to_micros)
    }
}
