//! Asks the cluster's DNS for the `kubernetes` Service, which tests the path from this host to a pod.
//!
//! A failure counts only once the query has passed on this node. Until then, the cause may be the agents' sandbox.

pub mod query;
pub mod sandbox;
#[cfg(test)]
mod tests;

use crate::settings::discovery::cluster_dns::ClusterDns;
use query::Failure;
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
pub(crate) struct Reading {
    pub(crate) dns: ClusterDns,
    /// `None` until this agent's first query has ended.
    pub(crate) result: Option<Result<(), Failure>>,
    pub(crate) has_ever_passed: bool,
}

impl Reading {
    /// Whether the query times out. An agent that has just started assumes so, or it would end a fault that lasts.
    pub(crate) fn may_time_out(&self) -> bool {
        self.has_ever_passed && self.result.is_none_or(|result| result == Err(Failure::TimedOut))
    }
}

/// Runs the queries beside the samples, which they can outlast. It has no timer, so it wakes no idle agent.
#[derive(Debug, Default)]
pub(crate) struct Prober {
    dns: Option<ClusterDns>,
    running: JoinSet<Result<(), Failure>>,
    asked_at: Option<Timestamp>,
    result: Option<Result<(), Failure>>,
}

impl Prober {
    /// Returns the latest result, and starts the next query if it is due. `passed` is the query that has passed here.
    pub(crate) fn poll(&mut self, now: Timestamp, dns: ClusterDns, passed: &mut Option<ClusterDns>) -> Reading {
        if self.dns.as_ref() != Some(&dns) {
            *self = Self { dns: Some(dns.clone()), ..Self::default() };
        }

        self.result = self.running.try_join_next().and_then(Result::ok).or(self.result);
        if self.result == Some(Ok(())) {
            passed.clone_from(&self.dns);
        }

        let has_ever_passed = *passed == self.dns;
        let interval = if self.result == Some(Ok(())) { QUIET_INTERVAL } else { INTERVAL };
        if self.running.is_empty() && self.asked_at.is_none_or(|at| now >= at + interval) {
            self.asked_at = Some(now);
            let retries = if has_ever_passed { RETRIES } else { 0 };
            self.running.spawn(resolve(SocketAddr::new(dns.address, PORT), dns.name.clone(), retries));
        }
        Reading { dns, result: self.result, has_ever_passed }
    }
}

async fn resolve(server: SocketAddr, name: String, retries: usize) -> Result<(), Failure> {
    for _ in 0..retries {
        if query::ask(server, &name).await.is_ok() {
            return Ok(());
        }
    }
    query::ask(server, &name).await
}
