//! Counts k3s crashes over a sliding window.

use crate::log::FORGET_AFTER;
use crate::log::signature::signature;
use std::collections::VecDeque;
use zeta_bft_core::protocol::types::{Incarnation, Timestamp};

/// Maximum number of remembered crashes.
const MAX_CRASHES: usize = 64;

/// One invocation of k3s that crashed.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct CrashRecord {
    pub(super) run: Incarnation,
    pub(super) at: Timestamp,
    /// The last error line that k3s logged before the crash.
    pub(super) exit_line: Option<String>,
    /// Whether the run had been healthy. Otherwise it was a failed start.
    pub(super) was_healthy: bool,
}

#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(super) struct RecentCrashes {
    /// The recorded crashes, oldest first.
    list: VecDeque<CrashRecord>,
    /// The last sampled invocation of k3s, and systemd's restart counter at that time.
    restart_counter: Option<(Incarnation, u32)>,
}

impl RecentCrashes {
    /// Records a crash. Each invocation of k3s is counted at most once. `last_healthy_run` is the last invocation in
    /// which k3s was healthy.
    pub(super) fn record(
        &mut self,
        run: Incarnation,
        at: Timestamp,
        exit_line: Option<&str>,
        last_healthy_run: Option<Incarnation>,
    ) {
        if let Some(known) = self.list.iter_mut().find(|crash| crash.run == run) {
            if let Some(exit_line) = exit_line {
                known.exit_line = Some(exit_line.to_owned());
            }
            return;
        }

        if self.list.len() == MAX_CRASHES {
            self.list.pop_front();
        }
        self.list.push_back(CrashRecord {
            run,
            at,
            exit_line: exit_line.map(str::to_owned),
            was_healthy: last_healthy_run == Some(run),
        });
    }

    /// Records a crash if systemd's restart counter has risen. This catches crashes that no sample sees because
    /// `RestartSec` is short. A manual restart resets the counter and is not counted.
    pub(super) fn track_restart_counter(
        &mut self,
        run: Incarnation,
        restarts: u32,
        at: Timestamp,
        last_healthy_run: Option<Incarnation>,
    ) {
        match self.restart_counter {
            Some((previous_run, _)) if previous_run == run => return,
            Some((previous_run, previous_restarts)) if restarts > previous_restarts => {
                self.record(previous_run, at, None, last_healthy_run)
            }
            _ => {}
        }
        self.restart_counter = Some((run, restarts));
    }

    /// Keeps only the crashes that pass `should_keep`, and returns their number.
    pub(super) fn retain(&mut self, should_keep: impl Fn(&CrashRecord) -> bool) -> usize {
        self.list.retain(should_keep);
        self.list.len()
    }

    /// The crashes within [`FORGET_AFTER`] before `now`, oldest first.
    pub(super) fn recent(&self, now: Timestamp) -> impl DoubleEndedIterator<Item = &CrashRecord> {
        self.list.iter().filter(move |crash| now.saturating_since(crash.at) < FORGET_AFTER)
    }

    /// How many consecutive invocations of k3s, up to and including `run`, ended with the error `line`. The time window
    /// ends when `run` crashed, not at `now`. Otherwise the count would drop while k3s stays down, and a rule that
    /// blocks its restart would stop matching.
    pub(super) fn same_line_count(&self, run: Incarnation, line: &str, now: Timestamp) -> u32 {
        let ended_at = self.list.iter().find(|crash| crash.run == run).map_or(now, |crash| crash.at);
        let wanted = signature(line);
        let earlier = self.recent(ended_at).rev().filter(|crash| crash.run != run);
        let same = earlier.take_while(|crash| crash.exit_line.as_deref().is_some_and(|line| signature(line) == wanted));
        same.fold(1, |count, _| count + 1)
    }
}
