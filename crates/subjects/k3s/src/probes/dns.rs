//! Asks the cluster's DNS for the `kubernetes` Service, which tests the path from this host to a pod.
//!
//! A failure counts only once the query has passed on this node. Until then, the cause may be the agents' sandbox.

pub mod query;
pub mod sandbox;
#[cfg(test)]
mod tests;

use crate::settings::discovery::cluster_dns::ClusterDns;
use query::DnsFailure;
use std::net::SocketAddr;
use std::time::Duration;
use tokio::task::JoinSet;
use zeta_bft_core::protocol::types::Timestamp;

const PORT: u16 = 53;
const INTERVAL: Duration = Duration::from_secs(15);
/// The interval after a query that has passed, which keeps an idle agent cheap.
const QUIET_INTERVAL: Duration = Duration::from_secs(40);
const RETRIES: usize = 2;

/// What is known of the cluster's DNS at one sample.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct DnsReading {
    pub(crate) dns: ClusterDns,
    /// `None` until this agent's first query has ended.
    pub(crate) result: Option<Result<(), DnsFailure>>,
    pub(crate) has_ever_passed: bool,
}

impl DnsReading {
    /// Whether a query that has passed before now times out, or has no result yet. An agent that has just started must
    /// assume a time-out, or it would report a lasting fault as over.
    pub(crate) fn may_time_out(&self) -> bool {
        self.has_ever_passed && self.result.is_none_or(|result| result == Err(DnsFailure::TimedOut))
    }
}

/// Runs DNS queries in the background, because one can take longer than a sample. It has no timer, so it never wakes
/// an idle agent.
#[derive(Debug, Default)]
pub(crate) struct DnsProber {
    dns: Option<ClusterDns>,
    running: JoinSet<Result<(), DnsFailure>>,
    asked_at: Option<Timestamp>,
    result: Option<Result<(), DnsFailure>>,
}

impl DnsProber {
    /// Returns the latest result, and starts the next query if it is due. `passed` holds the last query that has passed
    /// on this node, and is updated when `dns` passes.
    pub(crate) fn poll(&mut self, now: Timestamp, dns: ClusterDns, passed: &mut Option<ClusterDns>) -> DnsReading {
        if self.dns.as_ref() != Some(&dns) {
            *self = Self { dns: Some(dns.clone()), ..Self::default() };
        }

        if let Some(Ok(result)) = self.running.try_join_next() {
            self.result = Some(result);
        }
        if self.result == Some(Ok(())) {
            passed.clone_from(&self.dns);
        }

        let has_ever_passed = *passed == self.dns;
        let interval = if self.result == Some(Ok(())) { QUIET_INTERVAL } else { INTERVAL };
        if self.running.is_empty() && self.asked_at.is_none_or(|at| now >= at + interval) {
            self.asked_at = Some(now);
            let retries = if has_ever_passed { RETRIES } else { 0 };
            self.running.spawn(resolve_with_retries(SocketAddr::new(dns.address, PORT), dns.name.clone(), retries));
        }
        DnsReading { dns, result: self.result, has_ever_passed }
    }
}

async fn resolve_with_retries(server: SocketAddr, name: String, retries: usize) -> Result<(), DnsFailure> {
    for _ in 0..retries {
        if query::resolve_once(server, &name).await.is_ok() {
            return Ok(());
        }
    }
    query::resolve_once(server, &name).await
}
