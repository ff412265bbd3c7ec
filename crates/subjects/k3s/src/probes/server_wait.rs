//! Tells for how long a worker's trouble with the API may be no more than a server's restart.

use super::sample::Sample;
use std::time::Duration;
use zeta_bft_core::protocol::types::Timestamp;

/// The kubelet's errors count for a minute after the server is back, and the collector's report of them lags.
const AFTERMATH: Duration = Duration::from_secs(80);
/// k3s's load balancer finds a server that answers within this time.
const FAILOVER: Duration = Duration::from_secs(10);

/// Failed API queries with no pause of [`AFTERMATH`].
#[derive(Clone, Copy, Debug)]
struct Failures {
    first: Timestamp,
    last: Timestamp,
}

#[derive(Debug, Default)]
pub(crate) struct ServerWait(Option<Failures>);

impl ServerWait {
    /// Takes a worker's next sample, and returns its [`Sample::awaits_server`]. A server gets `grace` to come back.
    pub(crate) fn note(&mut self, sample: &Sample, grace: Duration) -> bool {
        self.0.take_if(|failures| sample.at.saturating_since(failures.last) > AFTERMATH.min(grace));
        if sample.failed_query().is_some() {
            self.0 = Some(Failures { first: self.0.map_or(sample.at, |failures| failures.first), last: sample.at });
        }

        let is_cut_off = sample.cut_off.is_some_and(|cut_off| cut_off.lasted >= FAILOVER);
        !is_cut_off && self.0.is_some_and(|Failures { first, last }| last.saturating_since(first) < grace)
    }
}
