//! Times a reload or a queued systemd job, during which a unit may count as working.
//!
//! systemd's own timestamps cannot tell when these began. A job has no timestamp, and systemd 252 resets a reload's
//! timestamp whenever the reload times out.

use crate::protocol::evidence::{JobTrouble, PendingWork, UnitContext, UnitState};
use crate::protocol::types::Timestamp;
use std::time::Duration;

const DEFAULT_WAIT_LIMIT: Duration = Duration::from_mins(10);

/// A reload or a queued systemd job that is in progress, and how long it may take.
#[derive(Clone, Copy, Debug, PartialEq, Eq, serde::Serialize, serde::Deserialize)]
pub struct ExcusedWait {
    pub pending: PendingWork,
    /// When this warden first saw it.
    pub since: Timestamp,
    /// Whether it was there when the warden started, and so may be older.
    pub is_inherited: bool,
    /// How long it may last without a warning.
    pub limit: Duration,
    /// Whether it rules out a repair. A service that reloads by itself has no systemd job.
    pub has_job: bool,
}

impl ExcusedWait {
    /// The reload or job that the unit waits for now, if any. It keeps the start time of an `earlier` one of its kind.
    pub(super) fn observe(
        now: Timestamp,
        unit: &UnitState,
        context: &UnitContext,
        earlier: Option<Self>,
        is_first_sample: bool,
    ) -> Option<Self> {
        let pending = context.pending?;
        let earlier = earlier.filter(|earlier| earlier.pending == pending);
        let since = earlier.map_or(now, |earlier| earlier.since);
        let is_inherited = earlier.map_or(is_first_sample, |earlier| earlier.is_inherited);
        // A timer's job may be ordered after another job, which may take as long as any run.
        let limit =
            if context.is_job && pending == PendingWork::QueuedJob { JobTrouble::LONG_RUN } else { DEFAULT_WAIT_LIMIT };

        Some(Self { pending, since, is_inherited, limit, has_job: unit.job_pending })
    }

    pub fn is_overdue(self, now: Timestamp) -> bool {
        now >= self.since + self.limit
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::protocol::types::Incarnation;

    /// The first minute in which the excuse is over, if `pending` gives each minute's state.
    fn over_after(is_job: bool, pending: fn(u64) -> Option<PendingWork>) -> Option<u64> {
        let unit = UnitState::never_started(Incarnation::default());
        let mut excuse = None;

        (0..200).find(|&minute| {
            let now = Timestamp::ZERO + Duration::from_mins(minute);
            let context = UnitContext { is_job, pending: pending(minute), ..UnitContext::default() };
            excuse = ExcusedWait::observe(now, &unit, &context, excuse, minute == 0);
            excuse.is_some_and(|excuse| excuse.is_overdue(now))
        })
    }

    #[test]
    fn an_excuse_ends_after_ten_minutes_without_a_break_but_a_jobs_start_may_wait_for_an_hour() {
        assert_eq!(over_after(false, |_| Some(PendingWork::Reload)), Some(10));
        assert_eq!(over_after(false, |_| Some(PendingWork::QueuedJob)), Some(10));
        assert_eq!(over_after(true, |_| Some(PendingWork::QueuedJob)), Some(60));
        assert_eq!(over_after(false, |minute| (minute % 10 != 0).then_some(PendingWork::Reload)), None);
    }
}
