//! Says how long a problem must be over before it is resolved.
//!
//! Each return of a fault within `page_interval` multiplies that time by [`CALM_GROWTH_FACTOR`], up to `page_interval`.
//! A flapping problem thus pages at most five times in its first hour, and then hourly. Another fault starts over.
//!
//! A subject that came and went before its page, or was in a crash loop, must also stay up [`UPTIME_FACTOR`] times as
//! long as it did then. A job that has failed again needs several [good runs](super::good_runs).

use super::conditions::StepContext;
use super::good_runs::GoodRuns;
use super::time::Moment;
use serde::{Deserialize, Serialize};
use std::time::Duration;
use zeta_bft_causes::DEFAULT_CALM;
use zeta_bft_core::protocol::warden::facts::{Fault, SubjectFacts};

const CALM_GROWTH_FACTOR: u32 = 6;
pub(super) const UPTIME_FACTOR: u32 = 2;
/// After this many resolutions within `page_interval`, every fault counts as a return.
const MAX_DISTINCT_RESOLUTIONS: usize = 12;

/// How long an open problem must be over before it is resolved. It is saved, because the next warden has not seen the
/// history from which it was computed.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub(super) struct CalmPeriod {
    /// The result of [`RecentResolutions::calm_time`].
    pub(super) for_returns: Duration,
    /// The time in which this outage could still come back, after its good spells or [`super::disk_pressure`].
    pub(super) at_least: Duration,
    /// How long the subject ran between the crashes of its crash loop. Zero if it had none.
    pub(super) loop_run: Duration,
    #[serde(skip_serializing_if = "GoodRuns::is_default")]
    pub(super) good_runs: GoodRuns,
}

impl CalmPeriod {
    /// Whether a problem that has been over since `over_since` may now be resolved. Its subject must also have
    /// outlasted the runs of its crash loop, and a job must have had enough good runs.
    pub(super) fn has_passed(
        self,
        context: StepContext<'_>,
        over_since: Moment,
        subject: Option<&SubjectFacts>,
    ) -> bool {
        if context.now.since(over_since) < self.for_returns.max(context.cap_wait(self.at_least)) {
            return false;
        }

        let Some(subject) = subject else { return true };
        context.has_run_for(subject, self.loop_run.saturating_mul(UPTIME_FACTOR))
            && self.good_runs.are_enough_to_resolve(subject)
    }
}

/// One resolved page: when it was resolved, its fault, and how long the problem had to be over first.
#[derive(Clone, Debug)]
pub(super) struct Resolution {
    pub(super) at: Moment,
    pub(super) fault: Option<Fault>,
    pub(super) calm: Duration,
}

/// The recent resolutions of one group, oldest first.
#[derive(Clone, Debug, Default)]
pub(super) struct RecentResolutions(pub(super) Vec<Resolution>);

impl RecentResolutions {
    /// Records a resolution at the present time, and forgets those that are older than `page_interval`.
    pub(super) fn record(&mut self, context: StepContext<'_>, fault: Option<Fault>, calm: Duration) {
        self.0.retain(|earlier| context.now.since(earlier.at) < context.page_interval());
        self.0.push(Resolution { at: context.now, fault, calm: calm.max(DEFAULT_CALM) });
    }

    /// Whether a problem that pages now has been resolved within `page_interval`.
    pub(super) fn was_resolved_recently(&self, context: StepContext<'_>) -> bool {
        self.0.last().is_some_and(|last| context.now.since(last.at) < context.page_interval())
    }

    /// How long a problem that pages now must be over before it is resolved. The time grows if the same `fault` was
    /// resolved within `page_interval`.
    pub(super) fn calm_time(&self, context: StepContext<'_>, fault: Option<Fault>) -> Duration {
        let recent = || self.0.iter().filter(|earlier| context.now.since(earlier.at) < context.page_interval());
        let has_same_fault = |earlier: &Resolution| match earlier.fault.zip(fault) {
            Some((earlier, fault)) => !earlier.differs_from(fault),
            None => earlier.fault == fault,
        };
        let is_every_fault_a_return = recent().count() >= MAX_DISTINCT_RESOLUTIONS;
        let is_return = |earlier: &&Resolution| is_every_fault_a_return || has_same_fault(earlier);

        match recent().filter(is_return).map(|earlier| earlier.calm).max() {
            Some(longest) => longest.saturating_mul(CALM_GROWTH_FACTOR).min(context.page_interval().max(DEFAULT_CALM)),
            None => DEFAULT_CALM,
        }
    }
}
