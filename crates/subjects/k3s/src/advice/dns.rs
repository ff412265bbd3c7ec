//! Warns when the cluster's DNS fails. That alone restarts nothing: all nodes share it, and pods can influence it.

use super::warning;
use crate::probes::dns::DnsReading;
use crate::probes::dns::query::DnsFailure;
use crate::probes::sample::Sample;
use crate::settings::rules::CLUSTER_DNS_RULE;
use std::time::Duration;
use zeta_bft_published::debounce::Debounce;
use zeta_bft_published::warnings::Warning;
use zeta_bft_settings::platform::current_platform;

const WARNING_KEY: &str = "dns";
const WARN_AFTER: Duration = Duration::from_mins(5);
/// Failures add up until the query has passed for this long.
const RECOVERY_TIME: Duration = Duration::from_secs(45);

/// What a query may cross on its way to CoreDNS.
#[derive(Clone, Copy, Debug)]
pub(crate) enum DnsRoute<'a> {
    /// No other node is known.
    Local,
    /// `backend` is that of k3s's own flannel.
    BetweenNodes { backend: Option<&'a str> },
}

/// Tracks for how long the DNS query has failed or passed, to decide when to warn.
#[derive(Debug, Default)]
pub(crate) struct DnsMonitor {
    failures: Debounce<()>,
    passes: Debounce<()>,
}

impl DnsMonitor {
    /// Records a sample's DNS query. Sets `is_down` and warns once failures add up to [`WARN_AFTER`], and clears it
    /// once the query has passed for [`RECOVERY_TIME`]. Returns `None` if it is too early to say. The caller stores
    /// `is_down` on disk, so that a restart does not hide a warning.
    pub(crate) fn warnings(
        &mut self,
        sample: &Sample,
        reading: &DnsReading,
        path: DnsRoute<'_>,
        is_down: &mut bool,
    ) -> Option<Vec<Warning>> {
        let Some((k3s_uptime, result)) = sample.age.zip(reading.result) else {
            self.failures.pause();
            self.passes.pause();
            return None;
        };
        self.passes.sample(sample.at, result.ok());

        let Err(failure) = result else {
            self.failures.pause();
            if self.passes.has_lasted(&(), RECOVERY_TIME) {
                self.failures = Debounce::default();
                *is_down = false;
            }
            return if *is_down { None } else { Some(Vec::new()) };
        };

        if !reading.has_ever_passed {
            return Some(Vec::new());
        }
        self.failures.sample(sample.at, [()]);
        *is_down |= k3s_uptime >= WARN_AFTER && self.failures.has_lasted(&(), WARN_AFTER);
        if *is_down { Some(vec![outage_warning(reading, failure, path)]) } else { None }
    }
}

fn outage_warning(reading: &DnsReading, failure: DnsFailure, path: DnsRoute<'_>) -> Warning {
    let traffic = match path {
        DnsRoute::Local => "traffic between this host and its pods",
        DnsRoute::BetweenNodes { backend: Some("vxlan") } => "UDP 8472 between nodes",
        DnsRoute::BetweenNodes { backend: Some("wireguard") } => "UDP 51820 and 51821 between nodes",
        DnsRoute::BetweenNodes { .. } => "the pods' traffic between nodes",
    };
    let coredns = "CoreDNS (`kubectl -n kube-system get deploy coredns`)";
    let checks = match failure {
        DnsFailure::Refused => format!("that {coredns} has a ready pod"),
        DnsFailure::NoAddress { .. } => coredns.to_owned(),
        DnsFailure::TimedOut | DnsFailure::Blocked | DnsFailure::Other(_) => {
            format!("that firewalls allow {traffic}, then {coredns}")
        }
    };

    let address = reading.query.address;
    let text = format!("the cluster's DNS has failed from this node for over 5 min: a query to {address} {failure}");
    let next_step =
        format!("Check {checks}. If DNS works in pods, a NetworkPolicy may keep the host out. {}", how_to_turn_off());
    warning::paging(WARNING_KEY, text, next_step)
}

/// Says that DNS is not watched, if the query fails and has never passed. This does not page, because nothing is known
/// to be broken.
pub(crate) fn never_answered_notice(reading: &DnsReading, has_cilium: bool) -> Option<Warning> {
    if reading.has_ever_passed {
        return None;
    }

    let failure = reading.result?.err()?;
    let address = reading.query.address;
    let allow = |by_hand: &str| current_platform().allow_addresses_advice(by_hand.to_owned(), "k3s.dnsAllow");

    let text = format!(
        "the cluster's DNS is not watched: it has never answered the agents, and a query to {address} {failure}"
    );
    let advice = if has_cilium {
        let how = allow("add both to IPAddressAllow= with `systemctl edit zeta-bft-agent@.service`, and restart them");
        format!(
            "To open Cilium's own pool of pod addresses and {address} to the agents, {how}. A wide pool may include your LAN."
        )
    } else {
        let how = allow("run `zeta-bft guard k3s` again");
        format!(
            "To open the pod network and {address} to the agents, {how}. If that is done, check DNS in a pod, and any NetworkPolicy."
        )
    };
    Some(Warning { page: false, ..warning::paging(WARNING_KEY, text, format!("{advice} {}", how_to_turn_off())) })
}

fn how_to_turn_off() -> String {
    format!("To turn this check off, add \"{CLUSTER_DNS_RULE}\" to ignored_faults.")
}

/// The latest result, for `explain`.
pub(crate) fn describe_latest_query(reading: &DnsReading) -> Option<String> {
    let address = reading.query.address;
    Some(match reading.result? {
        Ok(()) => format!("the cluster's DNS at {address} answers the host"),
        Err(failure) => format!("a query to the cluster's DNS at {address} {failure}"),
    })
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::settings::discovery::cluster_dns::ClusterDns;
    use zeta_bft_core::protocol::types::Timestamp;

    fn reading(fails: bool) -> DnsReading {
        let dns = ClusterDns { address: [10, 43, 0, 10].into(), name: String::new() };
        DnsReading {
            query: dns,
            result: Some(if fails { Err(DnsFailure::TimedOut) } else { Ok(()) }),
            has_ever_passed: true,
        }
    }

    /// The seconds at which the warning begins or ends, in an hour of constructed samples.
    fn changes(reading_at: impl Fn(u64) -> DnsReading, age_at: fn(u64) -> Option<u64>) -> Vec<u64> {
        let mut monitor = DnsMonitor::default();
        let mut is_down = false;
        let mut count = 0;

        let is_change = |second: &u64| {
            let at = Timestamp::ZERO + Duration::from_secs(*second);
            let sample = Sample { at, age: age_at(*second).map(Duration::from_secs), ..Sample::default() };
            let warnings = monitor.warnings(&sample, &reading_at(*second), DnsRoute::Local, &mut is_down);
            warnings.is_some_and(|all| std::mem::replace(&mut count, all.len()) != count)
        };
        (0..3600).step_by(5).filter(is_change).collect()
    }

    #[test]
    fn five_minutes_of_failure_warn_until_the_dns_has_recovered() {
        assert_eq!(changes(|second| reading(second <= 900), Some), [300, 950]);
        assert_eq!(changes(|second| reading(second % 200 < 180), Some), [325], "a stray answer");
        assert_eq!(changes(|_| reading(true), |second| Some(second % 400)), [300], "restarts of k3s");
        assert!(changes(|second| reading(second % 600 < 240), Some).is_empty(), "rollouts");
    }

    #[test]
    fn the_time_for_which_k3s_was_stopped_does_not_count() {
        assert_eq!(changes(|_| reading(true), |second| second.checked_sub(1000)), [1300]);
    }

    #[test]
    fn a_query_that_never_passed_is_only_a_notice() {
        let blind = DnsReading { has_ever_passed: false, ..reading(true) };

        assert!(changes(|_| blind.clone(), Some).is_empty());
        assert!(!never_answered_notice(&blind, false).unwrap().page);
        assert_eq!(never_answered_notice(&reading(true), false), None);

        let for_cilium = never_answered_notice(&blind, true).unwrap().next_step;
        assert!(for_cilium.contains("IPAddressAllow=") && for_cilium.contains("LAN"), "{for_cilium}");
        assert_eq!(zeta_bft_untrusted::safe_line(&for_cilium), for_cilium);
    }

    #[test]
    fn the_advice_begins_with_the_likely_cause_and_is_not_cut() {
        let between_nodes = |backend| DnsRoute::BetweenNodes { backend: Some(backend) };

        for (failure, path, start) in [
            (DnsFailure::TimedOut, between_nodes("vxlan"), "Check that firewalls allow UDP 8472"),
            (DnsFailure::TimedOut, between_nodes("wireguard"), "Check that firewalls allow UDP 51820"),
            (
                DnsFailure::TimedOut,
                DnsRoute::Local,
                "Check that firewalls allow traffic between this host and its pods",
            ),
            (DnsFailure::Refused, between_nodes("vxlan"), "Check that CoreDNS"),
        ] {
            let advice = outage_warning(&reading(true), failure, path).next_step;
            assert!(advice.starts_with(start), "{advice}");
            assert_eq!(advice.contains("UDP"), start.contains("UDP"), "{advice}");
            assert_eq!(zeta_bft_untrusted::safe_line(&advice), advice);
        }
    }
}
