//! Remembers the tool calls of a persona's last good ticks, to say what it is stuck on.

use crate::run::failed_call;
use std::collections::VecDeque;
use std::ffi::OsString;
use zeta_bft_harness::Capture;
use zeta_bft_published::stuck::StallCause;

const TICKS: usize = 3;
const FATAL_WORDS: [&str; 3] = ["fatal:", "error:", "CONFLICT"];

/// The newest tick comes first.
#[derive(Default)]
pub(crate) struct RecentCalls(VecDeque<TickCalls>);

struct TickCalls {
    has_made_no_call: bool,
    failures: Vec<Failure>,
}

struct Failure {
    /// The tool and its whole argument. They are only compared.
    call: [String; 2],
    /// A command that fails in silence, such as `grep`, has often only found nothing.
    has_error: bool,
    /// Whether it has one of the words with which git and most tools give up.
    is_fatal: bool,
    description: String,
}

impl RecentCalls {
    /// `env` has the tick's own variables.
    pub fn record(&mut self, capture: &Capture, env: &[(String, OsString)]) {
        let failures = capture.lasting_failures().iter().map(|failed| Failure {
            call: [failed.tool.clone(), failed.argument.clone()],
            has_error: !failed.output.trim().is_empty(),
            is_fatal: FATAL_WORDS.iter().any(|word| failed.output.contains(word)),
            description: failed_call::describe(failed, env),
        });

        self.0.push_front(TickCalls { has_made_no_call: capture.has_made_no_call(), failures: failures.collect() });
        self.0.truncate(TICKS);
    }

    /// What the latest of the `stalled_ticks` have in common, if anything.
    pub fn cause(&self, stalled_ticks: u32) -> Option<StallCause> {
        let recent: Vec<_> = self.0.iter().take(stalled_ticks as usize).collect();
        let latest = recent.first()?;
        let ticks = u32::try_from(recent.len()).ok()?;
        if recent.iter().all(|tick| tick.has_made_no_call) {
            return Some(StallCause { ticks, failed_call: None, is_same_call: false });
        }
        if recent.iter().any(|tick| tick.failures.is_empty()) {
            return None;
        }

        let is_in_each =
            |failure: &Failure| recent.iter().all(|tick| tick.failures.iter().any(|it| it.call == failure.call));
        let rank = |it: &&Failure| (is_in_each(it) && it.has_error, it.is_fatal, is_in_each(it), it.has_error);
        let failure = latest.failures.iter().max_by_key(rank)?;
        Some(StallCause { ticks, failed_call: Some(failure.description.clone()), is_same_call: is_in_each(failure) })
    }
}

#[cfg(test)]
mod tests;
