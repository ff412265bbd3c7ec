//! Counts a job's good runs while its page is open. One is enough to resolve a first failure, but says little about a
//! job that keeps failing.

use serde::{Deserialize, Serialize};
use zeta_bft_core::protocol::types::InvocationId;
use zeta_bft_core::protocol::warden::facts::{SubjectFacts, SubjectHealth};

/// How many runs in a row must succeed once a job has failed again.
const RUNS_AFTER_RELAPSE: u32 = 3;

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub(super) struct GoodRuns {
    has_relapsed: bool,
    /// The good runs since the last failure, up to [`RUNS_AFTER_RELAPSE`].
    count: u32,
    /// The last run that was counted, so that the next warden does not count it again.
    last: Option<[u8; 16]>,
}

impl GoodRuns {
    /// Starts counting at zero. A job `has_relapsed` if it has failed again soon after a good run.
    pub(super) fn new(has_relapsed: bool) -> Self {
        Self { has_relapsed, ..Self::default() }
    }

    pub(super) fn is_default(&self) -> bool {
        *self == Self::default()
    }

    /// Counts the job's latest good run once, or starts over if the job is down.
    pub(super) fn update(&mut self, subject: &SubjectFacts) {
        if subject.health == SubjectHealth::Down {
            *self = Self::new(self.has_relapsed || self.count > 0);
        } else if let Some(InvocationId(run)) = subject.runs.last_good_run()
            && self.count < RUNS_AFTER_RELAPSE
            && self.last.replace(run) != Some(run)
        {
            self.count += 1;
        }
    }

    /// Whether the page may resolve. A job that its condition skips has no further runs to wait for.
    pub(super) fn are_enough_to_resolve(self, subject: &SubjectFacts) -> bool {
        let expects_runs = subject.runs.is_job() && !subject.runs.is_skipped();
        !expects_runs || !self.has_relapsed || self.count >= RUNS_AFTER_RELAPSE
    }
}
