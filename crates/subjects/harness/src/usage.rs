//! Tokens and cost, converted from each CLI's fields to one form.

use serde_json::Value;

/// Larger token counts and costs are ignored, so that one bad report cannot overflow a counter.
const MAX_REPORTED: u32 = u32::MAX;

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
    pub(super) fn of(event: &Value) -> Option<Self> {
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
