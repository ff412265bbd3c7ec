//! Says how long a problem must be over before it is resolved.
//!
//! Each return of a fault within `page_interval` multiplies that time by [`FACTOR`], up to `page_interval`. A flapping
//! problem thus pages at most five times in its first hour, and then hourly. Another fault starts over.
//!
//! A subject that came and went before its page, or was in a crash loop, must also stay up [`MARGIN`] times as long as
//! it did then. A job that has failed again needs several [good runs](super::good_runs).

use super::conditions::Context;
use super::good_runs::GoodRuns;
use super::rules::CALM;
use super::time::Moment;
use serde::{Deserialize, Serialize};
use std::time::Duration;
use zeta_bft_core::protocol::warden::facts::{Fault, SubjectFacts};

const FACTOR: u32 = 6;
pub(super) const MARGIN: u32 = 2;
/// After this many resolutions within `page_interval`, every fault counts as a return.
const MAX_DISTINCT: usize = 12;

/// What the end of an open problem must outlast. It is saved, because the next warden has seen none of it.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub(super) struct Calm {
    /// The result of [`Flapping::calm`].
    pub(super) for_returns: Duration,
    /// The time in which this outage could still come back, after its good spells or [`super::disk_pressure`].
    pub(super) at_least: Duration,
    pub(super) loop_run: Duration,
    #[serde(skip_serializing_if = "GoodRuns::is_default")]
    pub(super) good_runs: GoodRuns,
}

impl Calm {
    pub(super) fn has_passed(self, context: Context<'_>, over_since: Moment, subject: Option<&SubjectFacts>) -> bool {
        context.now.since(over_since) >= self.for_returns.max(context.limit(self.at_least))
            && subject.is_none_or(|subject| context.has_run_for(subject, self.loop_run.saturating_mul(MARGIN)))
            && subject.is_none_or(|subject| self.good_runs.are_enough(subject))
    }
}

#[derive(Clone, Debug)]
pub(super) struct Resolution {
    pub(super) at: Moment,
    pub(super) fault: Option<Fault>,
    pub(super) calm: Duration,
}

/// The recent resolutions of one group, oldest first.
#[derive(Clone, Debug, Default)]
pub(super) struct Flapping(pub(super) Vec<Resolution>);

impl Flapping {
    pub(super) fn note(&mut self, context: Context<'_>, fault: Option<Fault>, calm: Duration) {
        self.0.retain(|earlier| context.now.since(earlier.at) < context.interval());
        self.0.push(Resolution { at: context.now, fault, calm: calm.max(CALM) });
    }

    /// Whether a problem that pages now has been resolved within `page_interval`.
    pub(super) fn is_recent(&self, context: Context<'_>) -> bool {
        self.0.last().is_some_and(|last| context.now.since(last.at) < context.interval())
    }

    /// The calm time for a problem that pages now.
    pub(super) fn calm(&self, context: Context<'_>, fault: Option<Fault>) -> Duration {
        let recent = || self.0.iter().filter(|earlier| context.now.since(earlier.at) < context.interval());
        let is_return = |earlier: &&Resolution| match earlier.fault.zip(fault) {
            _ if recent().count() >= MAX_DISTINCT => true,
            Some((earlier, fault)) => !earlier.differs_from(fault),
            None => earlier.fault == fault,
        };

        let before = recent().filter(is_return).map(|earlier| earlier.calm).max();
        before.map_or(CALM, |calm| calm.saturating_mul(FACTOR).min(context.interval().max(CALM)))
    }
}
