//! Tokens and cost, converted from each CLI's fields to one form.

use crate::budget::Spent;
use crate::daily::micros;
use serde_json::Value;
use std::collections::VecDeque;

/// Larger token counts and costs are ignored, so that one bad report cannot overflow a counter.
const MAX_REPORTED: u32 = u32::MAX;
/// How many messages are remembered. Those of subagents can come between the parts of another.
const RECENT_MESSAGES: usize = 32;

/// A tick's tokens and cost, as reported by its CLI. The token counts do not overlap.
#[derive(Clone, Copy, Debug, Default, PartialEq)]
#[non_exhaustive]
pub struct Usage {
    /// Input tokens that did not involve the prompt cache.
    pub input: u64,
    pub output: u64,
    /// Input tokens read from the prompt cache.
    pub cache_read: u64,
    /// Input tokens written to the prompt cache.
    pub cache_write: u64,
    /// The CLI's cost estimate in US dollars.
    pub cost_usd: Option<f64>,
}

impl Usage {
    fn tokens(self) -> u64 {
        [self.output, self.cache_read, self.cache_write].into_iter().fold(self.input, u64::saturating_add)
    }

    fn plus_tokens(self, more: Self) -> Self {
        Self {
            input: self.input.saturating_add(more.input),
            output: self.output.saturating_add(more.output),
            cache_read: self.cache_read.saturating_add(more.cache_read),
            cache_write: self.cache_write.saturating_add(more.cache_write),
            cost_usd: self.cost_usd,
        }
    }

    fn of(event: &Value) -> Option<Self> {
        let cost_usd = event["total_cost_usd"].as_f64().filter(|cost| (0.0..=f64::from(MAX_REPORTED)).contains(cost));
        let mut blocks: Vec<_> =
            [&event["usage"], &event["stats"]].into_iter().filter(|block| block["input_tokens"].is_number()).collect();
        // Gemini's `json` format has counts per model and no total.
        if let (true, Some(models)) = (blocks.is_empty(), event["stats"]["models"].as_object()) {
            blocks.extend(models.values().map(|model| &model["tokens"]));
        }
        if blocks.is_empty() && cost_usd.is_none() {
            return None;
        }

        let sum = |names: &[&str]| -> u64 {
            let counts = blocks.iter().filter_map(|block| names.iter().find_map(|name| block[name].as_u64()));
            counts.filter(|count| *count <= u64::from(MAX_REPORTED)).sum()
        };
        let input = sum(&["input_tokens", "prompt"]);
        let cache_read = sum(&["cache_read_input_tokens", "cached_input_tokens", "cache_read_tokens", "cached"]);
        let cache_write = sum(&["cache_creation_input_tokens", "cache_write_input_tokens"]);

        // `input` must exclude cached tokens. Two formats already do: Anthropic's, recognised by
        // `cache_creation_input_tokens`, and the `agy` CLI's, recognised by `cache_read_tokens`. For all others,
        // subtract them.
        let disjoint =
            ["cache_creation_input_tokens", "cache_read_tokens"].iter().any(|name| event["usage"][name].is_number());
        let input = if disjoint { input } else { input.saturating_sub(cache_read + cache_write) };
        Some(Self { input, output: sum(&["output_tokens", "candidates"]), cache_read, cache_write, cost_usd })
    }
}

/// Adds up a run's usage. A run that is killed has no result, so the tokens of its messages count too.
#[derive(Debug, Default)]
pub(super) struct Meter {
    reported: Option<Usage>,
    /// The tokens of the messages before the last result, and of those after it.
    streamed_before: u64,
    streamed_after: Option<Usage>,
    /// The latest messages by their id. claude repeats a message's usage with each of its parts.
    recent: VecDeque<(String, Usage)>,
    has_reached_budget: bool,
}

impl Meter {
    pub fn record_message(&mut self, message: &Value) {
        let Some(usage) = Usage::of(message) else { return };
        let id = message["id"].as_str();
        let position = self.recent.iter().position(|(known, _)| Some(known.as_str()) == id);
        let earlier = position.and_then(|at| self.recent.remove(at));

        // A gateway may give all messages one id, but each request has more input than the last.
        let more = match earlier.filter(|(_, known)| Usage { output: known.output, ..usage } == *known) {
            Some((_, known)) => Usage { output: usage.output.saturating_sub(known.output), ..Usage::default() },
            None => usage,
        };
        self.streamed_after = Some(self.streamed_after.unwrap_or_default().plus_tokens(more));

        self.recent.extend(id.map(|id| (id.to_owned(), usage)));
        if self.recent.len() > RECENT_MESSAGES {
            self.recent.pop_front();
        }
    }

    pub fn record_result(&mut self, result: &Value) {
        self.has_reached_budget = result["subtype"] == "error_max_budget_usd";
        // After an internal error, a result can have only zeros.
        let is_complete =
            |usage: &Usage| self.streamed_after.is_none() || usage.tokens() > 0 || usage.cost_usd > Some(0.0);
        let Some(usage) = Usage::of(result).filter(is_complete) else { return };

        self.reported = Some(usage);
        self.streamed_before = self.streamed_before.saturating_add(self.streamed_after.take().map_or(0, Usage::tokens));
    }

    /// The cost is only what the CLI reported.
    pub fn usage(&self) -> Option<Usage> {
        self.reported.into_iter().chain(self.streamed_after).reduce(Usage::plus_tokens)
    }

    pub fn spent(&self) -> Spent {
        let reported = self.reported.unwrap_or_default();
        Spent {
            cost_micros: reported.cost_usd.map_or(0, micros),
            // A result that ends at the budget leaves out the tokens of the last request, but not their cost.
            priced_tokens: reported.tokens().max(self.streamed_before),
            unpriced_tokens: self.streamed_after.map_or(0, Usage::tokens),
            has_reached_budget: self.has_reached_budget,
        }
    }
}
