//! Decides whether a worker's failed API queries may still be due to nothing worse than a restart of its server.

use super::sample::Sample;
use std::time::Duration;
use zeta_bft_core::protocol::types::Timestamp;

/// The kubelet's errors count for a minute after the server is back, and the collector's report of them lags.
const ERROR_AFTERMATH: Duration = Duration::from_secs(80);
/// k3s's load balancer finds a server that answers within this time.
const FAILOVER_TIME: Duration = Duration::from_secs(10);

/// A series of failed API queries, with no gap longer than [`ERROR_AFTERMATH`].
#[derive(Clone, Copy, Debug)]
struct FailedQueries {
    first: Timestamp,
    last: Timestamp,
}

/// Tracks a worker's current series of failed API queries.
#[derive(Debug, Default)]
pub(crate) struct ServerRestartWait(Option<FailedQueries>);

impl ServerRestartWait {
    /// Records a worker's next sample, and returns whether the worker should still wait for its server
    /// ([`Sample::awaits_server`]). A server gets `grace` to come back.
    pub(crate) fn record_sample(&mut self, sample: &Sample, grace: Duration) -> bool {
        self.0.take_if(|failures| sample.at.saturating_since(failures.last) > ERROR_AFTERMATH.min(grace));
        if sample.failed_api_query().is_some() {
            let first = self.0.map_or(sample.at, |failures| failures.first);
            self.0 = Some(FailedQueries { first, last: sample.at });
        }

        let is_cut_off = sample.cut_off.is_some_and(|cut_off| cut_off.lasted >= FAILOVER_TIME);
        !is_cut_off && self.0.is_some_and(|FailedQueries { first, last }| last.saturating_since(first) < grace)
    }
}
