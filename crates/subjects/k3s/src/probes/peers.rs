//! Asks a server's `others` whether they work, and whether they are in its cluster.
//!
//! * One request answers both: reading the `kubernetes` Service takes the datastore, and its UID identifies the cluster.
//!   Certificates do not, because a server that has lost only `server/db` founds a new cluster with its old CA.
//! * The first sample that finds a run ready waits for a round, so that an empty cluster is never called healthy.

use super::endpoint::{Endpoint, Get};
use super::sample::split::Split;
use super::sample::{Probe, Sample};
use super::service::prober::SERVICE;
use super::tls::Identity;
use futures_util::future::join_all;
use serde::{Deserialize, Serialize};
use serde_json::Value;
use std::collections::BTreeSet;
use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;
use zeta_bft_core::protocol::types::{Incarnation, Timestamp};
use zeta_bft_host::dates;

pub(crate) const INTERVAL: Duration = Duration::from_mins(1);
const LIMIT: Duration = Duration::from_secs(2);
const MAX_BODY: usize = 64 * 1024;
const MAX_UID: usize = 64;

#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct Cluster {
    pub(crate) uid: String,
    /// In Unix milliseconds, by its founder's clock.
    pub(crate) founded_ms: u64,
}

impl Cluster {
    async fn of(server: &Endpoint, identity: &Arc<Identity>) -> Result<Self, Probe> {
        let response = server.get(Some(identity), Get { path: SERVICE, keep: MAX_BODY, limit: LIMIT }).await?;
        let cluster = Self::parse(&response.body).filter(|_| response.code == 200);
        cluster.ok_or(Probe::Status { code: response.code, said: String::new() })
    }

    fn parse(services: &[u8]) -> Option<Self> {
        let services: Value = serde_json::from_slice(services).ok()?;
        let metadata = &services["items"][0]["metadata"];
        Some(Self {
            uid: metadata["uid"].as_str().filter(|uid| uid.len() <= MAX_UID)?.to_owned(),
            founded_ms: dates::unix_ms(metadata["creationTimestamp"].as_str()?)?,
        })
    }
}

/// The cluster of each server, or its answer if that names none.
#[derive(Clone, Debug)]
pub(crate) struct Round {
    pub(crate) own: Result<Cluster, Probe>,
    pub(crate) others: Vec<(SocketAddr, Result<Cluster, Probe>)>,
}

impl Round {
    pub(super) async fn ask(own: &Endpoint, others: &[Endpoint], identity: &Arc<Identity>) -> Self {
        let answers = join_all(others.iter().map(|other| Cluster::of(other, identity)));
        let (own, answers) = tokio::join!(Cluster::of(own, identity), answers);
        Self { own, others: others.iter().map(Endpoint::address).zip(answers).collect() }
    }

    fn other_clusters(&self) -> impl Iterator<Item = (SocketAddr, &Cluster)> {
        self.others.iter().filter_map(|(address, answer)| Some((*address, answer.as_ref().ok()?)))
    }
}

/// What earlier rounds have shown. It outlasts the agent.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub(crate) struct KnownPeers {
    /// The `others` that have answered here, so that the agents' sandbox allows them.
    pub(crate) answered: BTreeSet<SocketAddr>,
    /// The UID that this server last had in common with another.
    shared_uid: Option<String>,
}

/// Schedules the rounds, and tells from them whether this server has left its cluster.
#[derive(Debug, Default)]
pub(crate) struct Membership {
    asked_at: Option<Timestamp>,
    /// The last run of k3s whose own answer was compared.
    compared: Option<Incarnation>,
    pub(crate) split: Option<Split>,
}

impl Membership {
    /// A server that is not ready cannot judge others. A sample with a time-out has no time left.
    pub(crate) fn is_due(&self, sample: &Sample) -> bool {
        let can_ask =
            sample.run.is_some() && sample.readyz.answers() && !sample.readyz.fails() && !sample.has_time_out();
        let is_old = self.asked_at.is_none_or(|at| sample.at.saturating_since(at) >= INTERVAL);
        can_ask && (is_old || self.compared != sample.run || self.split.is_some())
    }

    pub(crate) fn note(&mut self, sample: &Sample, round: &Round, known: &mut KnownPeers) {
        self.asked_at = Some(sample.at);
        let answered = round.others.iter().filter(|(address, answer)| {
            known.answered.contains(address) || answer.as_ref().err().is_none_or(Probe::answers)
        });
        known.answered = answered.map(|(address, _)| *address).collect();

        self.split = match &round.own {
            Ok(own) => compare(own, round, known),
            Err(Probe::Status { code: 401 | 403, .. }) => when_denied(round, known),
            Err(_) => return,
        };
        self.compared = sample.run;
    }
}

/// If another server denies the request too, the agents simply lack the right.
fn when_denied(round: &Round, known: &KnownPeers) -> Option<Split> {
    if let Some((other, _)) = round.other_clusters().next() {
        return Some(Split::Denied(other));
    }

    let is_alone = round.others.iter().all(|(_, answer)| answer.as_ref().is_err_and(Probe::fails));
    (is_alone && known.shared_uid.is_some()).then_some(Split::Changed)
}

fn compare(own: &Cluster, round: &Round, known: &mut KnownPeers) -> Option<Split> {
    // A founder's clock may be years behind, and must not make the servers that have the data look younger.
    if known.shared_uid.as_ref() == Some(&own.uid) {
        return None;
    }

    let older = round.other_clusters().find(|(_, other)| other.uid != own.uid && other.founded_ms < own.founded_ms);
    if let Some((other, cluster)) = older {
        return Some(Split::Younger { founded_ms: own.founded_ms, other, other_founded_ms: cluster.founded_ms });
    }

    if round.other_clusters().any(|(_, other)| other.uid == own.uid) {
        known.shared_uid = Some(own.uid.clone());
        return None;
    }
    known.shared_uid.is_some().then_some(Split::Changed)
}
