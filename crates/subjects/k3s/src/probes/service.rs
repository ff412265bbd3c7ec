//! Tells whether Services work from this node, by connecting to the cluster address of the `kubernetes` Service.
//!
//! * That tests the rules of kube-proxy or its replacement, but not the forwarding between pods.
//! * An outage begins only if the probe has passed on this node, and every endpoint answers directly. Otherwise the
//!   cause may be the agents' sandbox or a server that is down.
//! * It is brief until such failures add up to a minute in one run of k3s. A doubtful round only pauses that sum.
//! * Only a passing probe ends an outage. A restart of k3s or of the agent is then not taken for a repair.

pub(crate) mod prober;
#[cfg(test)]
mod tests;

pub use prober::addresses_for_root;

use super::Experience;
use super::sample::service_outage::ServiceOutage;
use super::sample::{Probe, Sample, shown};
use std::collections::BTreeSet;
use std::net::{IpAddr, SocketAddr};
use std::path::Path;
use std::time::Duration;
use zeta_bft_core::protocol::types::{Incarnation, Timestamp};
use zeta_bft_published::warnings::Warning;
use zeta_bft_settings::platform::platform;

/// The key of the warning that [`Monitor::notice`] gives.
pub(crate) const KEY: &str = "service";
/// kube-proxy notices within 30 s that its chains were deleted, and writes them again.
pub(crate) const SELF_REPAIR: Duration = Duration::from_secs(60);

#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Addresses {
    pub(crate) cluster: SocketAddr,
    pub(crate) endpoints: Vec<SocketAddr>,
}

impl Addresses {
    /// The value of `IPAddressAllow=` that the probe needs. systemd's filter sees an endpoint's address in the packets
    /// that leave, and the cluster address in those that return.
    pub fn allow_list(&self) -> String {
        let all: BTreeSet<_> = self.endpoints.iter().chain([&self.cluster]).map(SocketAddr::ip).collect();
        all.iter().map(IpAddr::to_string).collect::<Vec<_>>().join(" ")
    }
}

/// One round of probes.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct Round {
    /// The Service's cluster address and its answer, if the address is known.
    pub(crate) answer: Option<(SocketAddr, Probe)>,
    /// Why a failure at that address would prove nothing.
    pub(crate) doubt: Option<Doubt>,
    pub(crate) has_cilium: bool,
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) enum Doubt {
    /// The API server does not give the Service's addresses.
    Lookup(Probe),
    /// This endpoint does not answer directly.
    Silent(SocketAddr, Addresses),
}

/// For how long the probe has failed without a doubt, in one run of k3s.
#[derive(Debug, Default)]
struct FailedTime {
    run: Option<Incarnation>,
    sum: Duration,
    /// The time of the last sample, if the probe was failing then.
    failing_at: Option<Timestamp>,
}

impl FailedTime {
    fn add(&mut self, sample: &Sample, is_failing: bool) {
        if sample.run.is_some() && sample.run != self.run {
            *self = Self { run: sample.run, ..Self::default() };
        }

        // The age starts again after a suspend.
        let passed = self.failing_at.zip(sample.age).map(|(at, age)| sample.at.saturating_since(at).min(age));
        self.sum += passed.unwrap_or_default();
        self.failing_at = is_failing.then_some(sample.at);
    }
}

/// Follows the rounds of probes.
#[derive(Debug)]
pub(crate) struct Monitor {
    /// How long a failure must last.
    wait: Duration,
    grace: Duration,
    latest: Option<Round>,
    failed: FailedTime,
    /// Since when a failure would not have counted, although k3s was ready.
    blind_since: Option<Timestamp>,
}

impl Monitor {
    pub(crate) fn new(grace: Duration) -> Self {
        Self { wait: grace.min(SELF_REPAIR), grace, latest: None, failed: FailedTime::default(), blind_since: None }
    }

    /// Takes the latest round, and returns the outage if there is one.
    pub(crate) fn note(
        &mut self,
        sample: &Sample,
        round: Option<Round>,
        experience: &mut Experience,
    ) -> Option<ServiceOutage> {
        let Experience { service: passed, service_outage: outage, .. } = experience;
        let Some(round) = round else { return outage.clone() };
        let Round { answer, doubt, has_cilium } = self.latest.insert(round).clone();
        if let Some((address, _)) = answer.as_ref().filter(|(_, answer)| answer.answers()) {
            *passed = Some(address.ip());
            *outage = None;
            self.failed = FailedTime::default();
        }

        let counts = |(address, _): &(SocketAddr, Probe)| *passed == Some(address.ip()) && doubt.is_none();
        let answer = answer.filter(counts);
        let is_ready = matches!(sample.readiness(), Some(Probe::Status { code: 200 | 404, .. }));
        let is_expected = sample.kube_proxy.answers() || has_cilium || passed.is_some();
        let is_blind = answer.is_none() && is_ready && is_expected;
        self.blind_since = is_blind.then(|| self.blind_since.unwrap_or(sample.at));

        let failure = answer.filter(|(_, answer)| !answer.answers());
        self.failed.add(sample, failure.is_some());

        match failure {
            Some((address, answer)) => {
                *outage = Some(ServiceOutage {
                    address,
                    failure: shown(&answer),
                    has_cilium,
                    is_brief: self.failed.sum < self.wait && outage.as_ref().is_none_or(|outage| outage.is_brief),
                    is_confirmed: true,
                    since: outage.as_ref().and_then(|outage| outage.since).or(Some(sample.at)),
                });
            }
            None => outage.iter_mut().for_each(|outage| outage.is_confirmed = false),
        }
        outage.clone()
    }

    /// The latest answer, for `explain`.
    pub(crate) fn fact(&self) -> Option<String> {
        let (address, answer) = self.latest.as_ref()?.answer.as_ref()?;
        let answer = if answer.answers() { "answers".to_owned() } else { shown(answer) };
        Some(format!("the kubernetes Service at {address} {answer}"))
    }

    /// Whether it is too early to say if there is a [notice](Self::notice).
    pub(crate) fn is_undecided(&self, now: Timestamp) -> bool {
        self.latest.is_none() || self.blind_since.is_some_and(|since| now.saturating_since(since) < self.grace)
    }

    /// Says why an outage would go unnoticed. That pages only if the host has `lost` an endpoint's address, because
    /// otherwise nothing is known to be broken.
    pub(crate) fn notice(&self, now: Timestamp, data_dir: &Path, lost: &BTreeSet<IpAddr>) -> Option<Warning> {
        self.blind_since.filter(|_| !self.is_undecided(now))?;
        let round = self.latest.as_ref()?;
        let allow = |what: &str| {
            let by_hand = "run `zeta-bft guard k3s` again, which opens the agents' sandbox".to_owned();
            format!("If {what}, {}.", platform().allow_addresses(by_hand, "tcpAllow"))
        };

        let (why, next_step) = match &round.doubt {
            Some(Doubt::Lookup(answer)) => (
                format!("the query for its addresses {}", shown(answer)),
                format!(
                    "On a server, {}, which updates {}/server/manifests/zeta-bft.yaml unless you have edited it.",
                    platform().guard_k3s(),
                    data_dir.display()
                ),
            ),
            Some(Doubt::Silent(endpoint, _)) if lost.contains(&endpoint.ip()) => {
                return Some(lost_endpoint(endpoint.ip()));
            }
            Some(Doubt::Silent(endpoint, addresses)) => (
                format!("its endpoint {endpoint} does not answer them; they must reach {}", addresses.allow_list()),
                allow("that server works"),
            ),
            None => {
                (format!("it has never answered them at {}", round.answer.as_ref()?.0), allow("Services work in pods"))
            }
        };
        let text = format!("the agents cannot tell whether Services work, by the kubernetes Service: {why}").into();
        Some(Warning { key: KEY.to_owned(), text, next_step, page: false, ..Warning::default() })
    }
}

/// k3s is not restarted for this, because an embedded etcd does not start with another address.
fn lost_endpoint(address: IpAddr) -> Warning {
    Warning {
        key: KEY.to_owned(),
        text: format!("the host has lost {address}, to which the kubernetes Service still sends the pods' requests")
            .into(),
        next_step: format!(
            "Give the host {address} again. A restart of k3s takes the new address, but an embedded etcd then refuses to start."
        ),
        page: true,
        ..Warning::default()
    }
}
