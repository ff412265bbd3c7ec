//! Tells whether Services work from this node, by connecting to the cluster address of the `kubernetes` Service.
//!
//! * That tests the rules of kube-proxy or its replacement, but not the forwarding between pods.
//! * An outage begins only if the probe has passed on this node, and every endpoint answers directly. Otherwise the
//!   cause may be the agents' sandbox or a server that is down.
//! * An outage counts as brief until such failures add up to a minute in one run of k3s. A round of probes whose
//!   failure proves nothing pauses that sum, but does not reset it.
//! * Only a passing probe ends an outage. A restart of k3s or of the agent is then not taken for a repair.

pub(crate) mod prober;
#[cfg(test)]
mod tests;

pub use prober::look_up_addresses_as_root;

use super::NodeExperience;
use super::sample::service_outage::ServiceOutage;
use super::sample::{Probe, Sample, describe_probe};
use std::collections::BTreeSet;
use std::net::{IpAddr, SocketAddr};
use std::path::Path;
use std::time::Duration;
use zeta_bft_core::protocol::types::{Incarnation, Timestamp};
use zeta_bft_published::warnings::Warning;
use zeta_bft_settings::platform::current_platform;

/// The key of the warning that [`ServiceMonitor::blind_spot_warning`] gives.
pub(crate) const WARNING_KEY: &str = "service";
/// kube-proxy notices within 30 s that its chains were deleted, and writes them again.
pub(crate) const SELF_REPAIR_TIME: Duration = Duration::from_secs(60);
const MAX_BLIND_TIME: Duration = Duration::from_hours(1);

#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ServiceAddresses {
    pub(crate) cluster: SocketAddr,
    pub(crate) endpoints: Vec<SocketAddr>,
}

impl ServiceAddresses {
    /// The value of `IPAddressAllow=` that the probe needs. systemd's filter sees an endpoint's address in the packets
    /// that leave, and the cluster address in those that return.
    pub fn ip_allow_list(&self) -> String {
        let all: BTreeSet<_> = self.endpoints.iter().chain([&self.cluster]).map(SocketAddr::ip).collect();
        all.iter().map(IpAddr::to_string).collect::<Vec<_>>().join(" ")
    }
}

/// One round of probes.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct ServiceRound {
    /// The Service's cluster address and its answer, if the address is known.
    pub(crate) cluster_answer: Option<(SocketAddr, Probe)>,
    /// Why a failure at that address would prove nothing.
    pub(crate) doubt: Option<ServiceDoubt>,
    pub(crate) has_cilium: bool,
}

/// Why a failed probe of the Service's cluster address would not prove that Services are broken.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) enum ServiceDoubt {
    /// The API server does not give the Service's addresses.
    LookupFailed(Probe),
    /// This endpoint does not answer directly.
    EndpointSilent(SocketAddr, ServiceAddresses),
}

/// For how long the probe has failed without a doubt, in one run of k3s.
#[derive(Debug, Default)]
struct FailedTime {
    run: Option<Incarnation>,
    total: Duration,
    /// The time of the last sample, if the probe was failing then.
    failing_at: Option<Timestamp>,
}

impl FailedTime {
    /// Adds the time since the last sample, if the probe was failing then. A new run of k3s starts from zero.
    fn add_sample(&mut self, sample: &Sample, is_failing: bool) {
        if sample.run.is_some() && sample.run != self.run {
            *self = Self { run: sample.run, ..Self::default() };
        }

        // The age starts again after a suspend.
        if let (Some(at), Some(age)) = (self.failing_at, sample.age) {
            self.total += sample.at.saturating_since(at).min(age);
        }
        self.failing_at = is_failing.then_some(sample.at);
    }
}

/// Turns the rounds of probes into an outage of Services, or into a warning that an outage could not be seen.
#[derive(Debug)]
pub(crate) struct ServiceMonitor {
    /// How long a failure must last.
    min_outage_time: Duration,
    grace: Duration,
    latest_round: Option<ServiceRound>,
    failed_time: FailedTime,
    /// Since when a failure would not have counted, although k3s was ready.
    blind_since: Option<Timestamp>,
    has_ever_passed: bool,
}

impl ServiceMonitor {
    pub(crate) fn new(grace: Duration) -> Self {
        Self {
            min_outage_time: grace.min(SELF_REPAIR_TIME),
            grace,
            latest_round: None,
            failed_time: FailedTime::default(),
            blind_since: None,
            has_ever_passed: false,
        }
    }

    /// Records the latest round, updates the outage that `experience` stores, and returns that outage if there is one.
    pub(crate) fn record_round(
        &mut self,
        sample: &Sample,
        round: Option<ServiceRound>,
        experience: &mut NodeExperience,
    ) -> Option<ServiceOutage> {
        let NodeExperience { service: last_answering_ip, service_outage: outage, .. } = experience;
        let Some(round) = round else { return outage.clone() };
        let ServiceRound { cluster_answer: answer, doubt, has_cilium } = self.latest_round.insert(round).clone();
        if let Some((address, probe)) = &answer
            && probe.answers()
        {
            *last_answering_ip = Some(address.ip());
            *outage = None;
            self.failed_time = FailedTime::default();
        }

        // A result counts only if this address has answered before, and nothing else explains a failure.
        let is_conclusive =
            |(address, _): &(SocketAddr, Probe)| *last_answering_ip == Some(address.ip()) && doubt.is_none();
        let answer = answer.filter(is_conclusive);
        let is_ready = matches!(sample.readiness_probe(), Some(Probe::Status { code: 200 | 404, .. }));
        let should_services_work = sample.kube_proxy.answers() || has_cilium || last_answering_ip.is_some();
        // Without such a result on a working node, an outage would go unnoticed.
        let is_blind = answer.is_none() && is_ready && should_services_work;
        self.blind_since = if is_blind { self.blind_since.or(Some(sample.at)) } else { None };
        self.has_ever_passed = last_answering_ip.is_some();

        let failure = answer.filter(|(_, answer)| !answer.answers());
        self.failed_time.add_sample(sample, failure.is_some());

        if let Some((address, answer)) = failure {
            *outage = Some(ServiceOutage {
                address,
                failure: describe_probe(&answer),
                has_cilium,
                is_brief: self.failed_time.total < self.min_outage_time
                    && outage.as_ref().is_none_or(|outage| outage.is_brief),
                is_confirmed: true,
                since: outage.as_ref().and_then(|outage| outage.since).or(Some(sample.at)),
            });
        } else if let Some(outage) = outage.as_mut() {
            outage.is_confirmed = false;
        }
        outage.clone()
    }

    /// The latest answer, for `explain`.
    pub(crate) fn describe_latest_answer(&self) -> Option<String> {
        let (address, answer) = self.latest_round.as_ref()?.cluster_answer.as_ref()?;
        let answer = if answer.answers() { "answers".to_owned() } else { describe_probe(answer) };
        Some(format!("the kubernetes Service at {address} {answer}"))
    }

    /// Whether it is too early to say if there is a [warning](Self::blind_spot_warning).
    pub(crate) fn is_undecided(&self, now: Timestamp) -> bool {
        self.latest_round.is_none() || self.blind_since.is_some_and(|since| now.saturating_since(since) < self.grace)
    }

    /// A warning that says why an outage of Services would go unnoticed. It pages if an endpoint's address is among the
    /// host's `lost_addresses`, or if the probe has passed before and has been blind for [`MAX_BLIND_TIME`].
    pub(crate) fn blind_spot_warning(
        &self,
        now: Timestamp,
        data_dir: &Path,
        lost_addresses: &BTreeSet<IpAddr>,
    ) -> Option<Warning> {
        let blind_for = now.saturating_since(self.blind_since?);
        if self.is_undecided(now) {
            return None;
        }

        let round = self.latest_round.as_ref()?;
        let allow_advice_if = |what: &str| {
            let by_hand = "run `zeta-bft guard k3s` again, which opens the agents' sandbox".to_owned();
            format!("If {what}, {}.", current_platform().allow_addresses_advice(by_hand, "tcpAllow"))
        };

        let (why, next_step) = match &round.doubt {
            Some(ServiceDoubt::LookupFailed(answer)) => (
                format!("the query for its addresses {}", describe_probe(answer)),
                format!(
                    "On a server, {}, which updates {}/server/manifests/zeta-bft.yaml unless you have edited it.",
                    current_platform().guard_k3s_advice(),
                    data_dir.display()
                ),
            ),
            Some(ServiceDoubt::EndpointSilent(endpoint, _)) if lost_addresses.contains(&endpoint.ip()) => {
                return Some(lost_endpoint_warning(endpoint.ip()));
            }
            Some(ServiceDoubt::EndpointSilent(endpoint, addresses)) => (
                format!("its endpoint {endpoint} does not answer them; they must reach {}", addresses.ip_allow_list()),
                allow_advice_if("that server works"),
            ),
            None => (
                format!("it has never answered them at {}", round.cluster_answer.as_ref()?.0),
                allow_advice_if("Services work in pods"),
            ),
        };
        let text = format!("the agents cannot tell whether Services work, by the kubernetes Service: {why}").into();
        let page = self.has_ever_passed && blind_for >= MAX_BLIND_TIME;
        Some(Warning { key: WARNING_KEY.to_owned(), text, next_step, page, ..Warning::default() })
    }
}

/// The page for a host that has lost the address of one of the Service's endpoints. k3s is not restarted for this,
/// because an embedded etcd does not start with another address.
fn lost_endpoint_warning(address: IpAddr) -> Warning {
    Warning {
        key: WARNING_KEY.to_owned(),
        text: format!("the host has lost {address}, to which the kubernetes Service still sends the pods' requests")
            .into(),
        next_step: format!(
            "Give the host {address} again. A restart of k3s takes the new address, but an embedded etcd then refuses to start."
        ),
        page: true,
        ..Warning::default()
    }
}
