//! The processes that a server refused recently because of its own limits, or that recently asked for a challenge
//! stream and may not have got one.
//!
//! A refused process cannot receive the warden's liveness challenges, so its silence is no evidence of a hang.

use std::collections::BTreeMap;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::Duration;
use zeta_bft_core::protocol::types::Timestamp;

/// How long a refused process stays listed. A client that is not hung retries several times in this period.
const KEPT_FOR: Duration = Duration::from_secs(10);
/// The maximum number of refused processes that are remembered.
const MAX_LISTED: usize = 1024;

/// A shared list of the processes that the server refused recently.
#[derive(Clone, Debug, Default)]
pub struct RefusedProcesses(Arc<Mutex<RefusalTimes>>);

#[derive(Debug, Default)]
struct RefusalTimes {
    by_pid: BTreeMap<u32, Timestamp>,
    /// When `by_pid` was last too full to record a refusal. That pid is lost, so for the next [`KEPT_FOR`] every
    /// process is treated as refused.
    overflowed_at: Option<Timestamp>,
}

impl RefusedProcesses {
    /// Records that process `pid` was refused at `now`, and forgets expired refusals. If the list is full, it records
    /// the time instead, so that every process counts as refused for a while.
    pub fn record(&self, pid: u32, now: Timestamp) {
        let mut list = self.lock();
        list.by_pid.retain(|_, at| is_recent(*at, now));
        if list.by_pid.len() < MAX_LISTED {
            list.by_pid.insert(pid, now);
        } else {
            list.overflowed_at = Some(now);
        }
    }

    /// Whether the process was refused recently, or may have been while the list was full.
    pub fn was_refused_recently(&self, pid: u32, now: Timestamp) -> bool {
        let list = self.lock();
        list.by_pid.get(&pid).into_iter().chain(&list.overflowed_at).any(|at| is_recent(*at, now))
    }

    fn lock(&self) -> MutexGuard<'_, RefusalTimes> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

fn is_recent(at: Timestamp, now: Timestamp) -> bool {
    now.saturating_since(at) < KEPT_FOR
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_process_that_the_server_refused_stays_listed_until_the_entry_expires() {
        let refusals = RefusedProcesses::default();
        let start = Timestamp::ZERO;
        refusals.record(7, start);
        assert!(refusals.was_refused_recently(7, start + KEPT_FOR / 2));
        assert!(!refusals.was_refused_recently(8, start));
        assert!(!refusals.was_refused_recently(7, start + KEPT_FOR));
    }

    #[test]
    fn a_refused_process_still_counts_as_refused_when_the_list_is_full() {
        let refusals = RefusedProcesses::default();
        let start = Timestamp::ZERO;
        (0..2000).for_each(|pid| refusals.record(pid, start));
        assert_eq!(refusals.lock().by_pid.len(), MAX_LISTED);
        assert!((0..2000).all(|pid| refusals.was_refused_recently(pid, start)));
        assert!(!refusals.was_refused_recently(1999, start + KEPT_FOR));
    }
}
