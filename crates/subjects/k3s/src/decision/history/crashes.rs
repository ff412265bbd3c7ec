//! Counts k3s crashes over a sliding window.

use crate::log::FORGET_AFTER;
use crate::log::signature::signature;
use std::collections::VecDeque;
use zeta_bft_core::protocol::types::{Incarnation, Timestamp};

/// Maximum number of remembered crashes.
const MAX_CRASHES: usize = 64;

#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct Crash {
    pub(super) run: Incarnation,
    pub(super) at: Timestamp,
    /// The last error line that k3s logged before the crash.
    pub(super) line: Option<String>,
    /// Whether the run had been healthy. Otherwise it was a failed start.
    pub(super) was_healthy: bool,
}

#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(super) struct RecentCrashes {
    /// The recorded crashes, oldest first.
    list: VecDeque<Crash>,
    /// The last sampled invocation of k3s, and systemd's restart counter at that time.
    counter: Option<(Incarnation, u32)>,
}

impl RecentCrashes {
    /// Records a crash. Each invocation of k3s is counted at most once. `well_in` is the last invocation in which k3s
    /// was healthy.
    pub(super) fn record(&mut self, run: Incarnation, at: Timestamp, line: Option<&str>, well_in: Option<Incarnation>) {
        if let Some(known) = self.list.iter_mut().find(|crash| crash.run == run) {
            if let Some(line) = line {
                known.line = Some(line.to_owned());
            }
            return;
        }

        if self.list.len() == MAX_CRASHES {
            self.list.pop_front();
        }
        self.list.push_back(Crash { run, at, line: line.map(str::to_owned), was_healthy: well_in == Some(run) });
    }

    /// Records a crash if systemd's restart counter has risen. This catches crashes that no sample sees because
    /// `RestartSec` is short. A manual restart resets the counter and is not counted.
    pub(super) fn track_restart_counter(
        &mut self,
        run: Incarnation,
        restarts: u32,
        at: Timestamp,
        well_in: Option<Incarnation>,
    ) {
        match self.counter {
            Some((before, _)) if before == run => return,
            Some((before, counted)) if restarts > counted => self.record(before, at, None, well_in),
            _ => {}
        }
        self.counter = Some((run, restarts));
    }

    /// Keeps only the crashes that pass `test`, and returns their number.
    pub(super) fn retain(&mut self, test: impl Fn(&Crash) -> bool) -> usize {
        self.list.retain(test);
        self.list.len()
    }

    /// The crashes within [`FORGET_AFTER`] before `now`, oldest first.
    pub(super) fn recent(&self, now: Timestamp) -> impl DoubleEndedIterator<Item = &Crash> {
        self.list.iter().filter(move |crash| now.saturating_since(crash.at) < FORGET_AFTER)
    }

    /// How many consecutive invocations of k3s, up to and including `run`, ended with the error `line`. The time window
    /// ends when `run` crashed, not at `now`. Otherwise the count would drop while k3s stays down, and a rule that
    /// blocks its restart would stop matching.
    pub(super) fn same_line_count(&self, run: Incarnation, line: &str, now: Timestamp) -> u32 {
        let ended = self.list.iter().find(|crash| crash.run == run).map_or(now, |crash| crash.at);
        let wanted = signature(line);
        let earlier = self.recent(ended).rev().filter(|crash| crash.run != run);
        let same = earlier.take_while(|crash| crash.line.as_deref().is_some_and(|line| signature(line) == wanted));
        same.fold(1, |count, _| count + 1)
    }
}
