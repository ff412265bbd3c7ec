//! Says how long a problem must be over before it is resolved.
//!
//! Each return of a fault within `page_interval` multiplies that time by [`FACTOR`], up to `page_interval`. A flapping
//! problem thus pages at most five times in its first hour, and then hourly. Another fault starts over.

use super::conditions::Context;
use super::rules::CALM;
use super::time::Moment;
use std::time::Duration;
use zeta_bft_core::protocol::warden::facts::Fault;

const FACTOR: u32 = 6;
/// After this many resolutions within `page_interval`, every fault counts as a return.
const MAX_DISTINCT: usize = 12;

#[derive(Clone, Debug)]
struct Resolution {
    at: Moment,
    fault: Option<Fault>,
    calm: Duration,
}

/// The recent resolutions of one group, oldest first.
#[derive(Clone, Debug, Default)]
pub(super) struct Flapping(Vec<Resolution>);

impl Flapping {
    pub(super) fn note(&mut self, context: Context<'_>, fault: Option<Fault>, calm: Duration) {
        self.0.retain(|earlier| context.now.since(earlier.at) < context.interval());
        self.0.push(Resolution { at: context.now, fault, calm });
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
        before.map_or(CALM, |calm| (calm * FACTOR).min(context.interval().max(CALM)))
    }
}
