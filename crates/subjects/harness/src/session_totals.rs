//! Finds what one run has used, if its CLI reports the total of a resumed session.

use crate::Usage;
use crate::adapter::{Covers, Reports};
use crate::budget::{Price, Spent};
use crate::daily::micros;
use serde::{Deserialize, Serialize};

/// A script may take turns between sessions, and guests have their own.
const MAX_SESSIONS: usize = 16;

/// The last totals of the latest sessions, oldest first.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
pub struct SessionTotals {
    /// The total is `None` after a killed run, which the CLI may or may not have added to it.
    sessions: Vec<(String, Option<Total>)>,
}

#[derive(Clone, Copy, Debug, Default, PartialEq, Serialize, Deserialize)]
struct Total {
    /// As [`Usage::counts`].
    tokens: [u64; 4],
    cost_micros: u64,
}

impl SessionTotals {
    /// Takes the session's earlier runs out of `spent`, and records its new total. `may_resume` tells whether the
    /// command can have continued a session that is not recorded here.
    pub fn own_part(&mut self, spent: Spent, reports: Reports, may_resume: bool) -> Spent {
        let sums_tokens = reports.tokens == Some(Covers::Session);
        let sums_cost = reports.cost == Some(Covers::Session) && !spent.is_itemised;
        let Some(id) = spent.session_id.clone().filter(|_| sums_tokens || sums_cost) else { return spent };

        let Some(reported) = spent.reported else {
            if spent.unpriced_tokens() > 0 {
                self.replace(id, None);
            }
            return spent;
        };
        let tokens = if sums_tokens { reported } else { spent.of_models };
        let total = Total { tokens: tokens.counts(), cost_micros: reported.cost_usd.map_or(0, micros) };
        let recorded = self.replace(id, Some(total).filter(|_| spent.unpriced_tokens() == 0));
        let earlier = recorded.unwrap_or_else(|| (!may_resume).then(Total::default));

        if sums_tokens {
            let own = earlier.map_or(spent.streamed, |earlier| tokens_since(earlier, total));
            return Spent { reported: Some(own), ..spent };
        }
        own_cost(spent, reported, earlier, total)
    }

    /// Returns the session's previous entry.
    fn replace(&mut self, id: String, total: Option<Total>) -> Option<Option<Total>> {
        let position = self.sessions.iter().position(|(known, _)| *known == id);
        let previous = position.map(|at| self.sessions.remove(at).1);

        self.sessions.push((id, total));
        if self.sessions.len() > MAX_SESSIONS {
            self.sessions.remove(0);
        }
        previous
    }
}

/// A count that has fallen has started again from zero.
fn since(earlier: u64, now: u64) -> u64 {
    now.checked_sub(earlier).unwrap_or(now)
}

fn tokens_since(earlier: Total, total: Total) -> Usage {
    Usage::of_counts(std::array::from_fn(|kind| since(earlier.tokens[kind], total.tokens[kind])))
}

fn own_cost(spent: Spent, reported: Usage, earlier: Option<Total>, total: Total) -> Spent {
    // The cost covers the tokens that are listed by model. In a new session or an old release, those are the run's.
    let listed = spent.of_models.tokens();
    let of_other_runs = listed.saturating_sub(reported.tokens().max(spent.streamed.tokens()));
    let known = earlier.map_or(0, |earlier| Usage::of_counts(earlier.tokens).tokens());
    if listed > 0 && of_other_runs < known.max(1) {
        return spent;
    }

    let Some(earlier) = earlier else {
        let session_price = Price::of(total.cost_micros, spent.of_models.weight().max(reported.weight()));
        let unpriced = Usage { cost_usd: None, ..reported }.plus_tokens(spent.unpriced.unwrap_or_default());
        return Spent { reported: None, unpriced: Some(unpriced), session_price, ..spent };
    };
    let cost_usd = reported.cost_usd.map(|_| since(earlier.cost_micros, total.cost_micros) as f64 / 1e6);
    Spent { reported: Some(Usage { cost_usd, ..reported }), ..spent }
}

#[cfg(test)]
mod tests;
