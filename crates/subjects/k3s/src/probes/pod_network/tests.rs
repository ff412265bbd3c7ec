//! Follows a fault from constructed kernel tables to the decision, on default timings.

use super::*;
use crate::collector::report::Restartable;
use crate::decision::Decider;
use crate::decision::classify::tests::bench::{decide, unit, well};
use crate::decision::restart_trial::Policy;
use crate::probes::dns::query::Failure;
use crate::probes::sample::{CutOff, Probe, Prospects};
use crate::settings::Role;
use crate::settings::rules::words::UnitWord;
use zeta_bft_core::protocol::evidence::FaultClass;

const OWN: [u8; 4] = [203, 0, 113, 71];
const OTHER: [u8; 4] = [203, 0, 113, 72];
const FAULT_AT: u64 = 200;

struct Node {
    sample: Sample,
    facts: Facts,
    dns: Reading,
    forwards: bool,
    has_route: bool,
    has_peer: bool,
    is_worker: bool,
}

impl Node {
    fn healthy() -> Self {
        let flannel = Created { links: vec!["flannel.1".into()], has_ipv4_network: true, ..Created::default() };
        let dns = ClusterDns { address: [10, 43, 0, 10].into(), name: String::new() };
        Self {
            sample: Sample { ping: Probe::Off, livez: Probe::Off, readyz: Probe::Off, ..well() },
            facts: Facts {
                dns: None,
                flannel: Some(flannel),
                internal_ips: Some([OWN.into()].into()),
                host_addresses: Some([OWN.into()].into()),
                takes_any_address: true,
            },
            dns: Reading { dns, result: Some(Ok(())), has_ever_passed: true },
            forwards: true,
            has_route: true,
            has_peer: true,
            is_worker: true,
        }
    }

    fn lose_route(&mut self) -> &mut Self {
        self.has_route = false;
        self.dns.result = Some(Err(Failure::TimedOut));
        self
    }

    fn change_address(&mut self) -> &mut Self {
        self.facts.host_addresses = Some([OTHER.into()].into());
        self
    }

    fn write_tables(&self, proc: &std::path::Path) {
        let [subnet, mask] = [[10, 42, 1, 0], [255, 255, 255, 0]].map(u32::from_ne_bytes);
        let route = format!("flannel.1\t{subnet:08X}\t{subnet:08X}\t0003\t0\t0\t0\t{mask:08X}\t0\t0\t0\n");
        let peer = "10.42.1.0  0x1  0x6  02:00:00:00:00:01  *  flannel.1\n";
        let no_peer = "10.42.1.0  0x1  0x0  00:00:00:00:00:00  *  flannel.1\n";

        for (name, text) in [
            ("sys/net/ipv4/ip_forward", if self.forwards { "1\n" } else { "0\n" }),
            ("self/net/route", if self.has_route { &route } else { "" }),
            ("self/net/arp", if self.has_peer { peer } else { no_peer }),
        ] {
            std::fs::create_dir_all(proc.join(name).parent().unwrap()).unwrap();
            std::fs::write(proc.join(name), text).unwrap();
        }
    }
}

/// The rule and the time of a worker's restart or, without one, the rule after 10 minutes. `fault` gets its age in seconds.
fn outcome(fault: impl Fn(&mut Node, u64)) -> String {
    outcome_from(Node::healthy, fault)
}

fn outcome_from(healthy: fn() -> Node, fault: impl Fn(&mut Node, u64)) -> String {
    let proc = tempfile::tempdir().unwrap();
    let config = K3sConfig::new(Role::Agent);
    let mut watch = Watch { proc: proc.path().into(), ..Watch::new(&config) };
    let mut decider = Decider::new(&config, Policy { wait: Duration::from_mins(5), has_fleet: false });
    let restartable = Ok(Restartable { has_peers: false, is_server: false });
    let prospects = Prospects { restartable, restores_cni_file: false, own_address: None };
    let mut held = None;
    let mut last = String::new();

    for second in (0..=FAULT_AT + 600).step_by(5) {
        let mut node = healthy();
        watch.is_worker = node.is_worker;
        node.sample.at = node.sample.at + Duration::from_secs(second);
        if second >= FAULT_AT {
            fault(&mut node, second - FAULT_AT);
        }
        node.write_tables(proc.path());
        node.sample.network_fault = watch.probe(&node.sample, &node.facts, Some(&node.dns), &mut held);

        let decision = decide(&mut decider, &node.sample, &unit(UnitWord::Active), prospects);
        if decision.reading.class == Some(FaultClass::Broken) {
            return format!("{} restarts after {} s", decision.finding.row, second - FAULT_AT);
        }
        last = decision.finding.row + if decision.finding.page { " pages" } else { "" };
    }
    last
}

#[test]
fn forwarding_that_stays_off_gets_a_restart_only_with_k3ss_own_flannel() {
    assert_eq!(outcome(|node, _| node.forwards = false), "ip-forwarding-off restarts after 60 s");
    assert_eq!(outcome(|node, second| node.forwards = second > 50), "well");

    let with_cilium = outcome(|node, _| {
        node.forwards = false;
        node.facts.flannel = None;
    });
    assert_eq!(with_cilium, "well");
}

#[test]
fn a_route_is_lost_only_with_vxlan_a_dns_time_out_and_a_peer() {
    assert_eq!(outcome(|node, _| _ = node.lose_route()), "flannel-routes-lost restarts after 60 s");

    assert_eq!(outcome(|node, _| node.lose_route().has_route = true), "well", "DNS alone");
    assert_eq!(outcome(|node, _| node.lose_route().dns.result = Some(Err(Failure::Refused))), "well");
    assert_eq!(outcome(|node, _| node.lose_route().dns.has_ever_passed = false), "well");
    assert_eq!(outcome(|node, _| node.lose_route().facts.flannel = Some(Created::default())), "well");
}

#[test]
fn routes_that_vanish_with_their_neighbours_are_lost_only_on_a_worker_that_had_some() {
    let vanish = |node: &mut Node, _| node.lose_route().has_peer = false;
    assert_eq!(outcome(vanish), "flannel-routes-lost restarts after 60 s");

    assert_eq!(outcome_from(|| Node { is_worker: false, ..Node::healthy() }, vanish), "well");
    assert_eq!(outcome_from(|| Node { has_route: false, has_peer: false, ..Node::healthy() }, vanish), "well");
}

#[test]
fn a_worker_with_a_new_address_is_restarted() {
    assert_eq!(outcome(|node, _| _ = node.change_address()), "node-address-changed restarts after 60 s");
    assert_eq!(
        outcome(|node, _| node.change_address().facts.flannel = None),
        "node-address-changed restarts after 300 s"
    );
}

#[test]
fn the_connections_that_a_new_address_breaks_do_not_cost_a_grace_period() {
    let reconnecting = outcome(|node, second| {
        node.change_address().sample.api_query = (second < 10).then_some(Probe::TimedOut);
        node.sample.node_ready = Some(second < 40);
        node.sample.cut_off = (second >= 40).then_some(CutOff { server: None, lasted: Duration::ZERO });
    });
    assert_eq!(reconnecting, "node-address-changed restarts after 70 s");

    let without_server = outcome(|node, _| node.change_address().sample.api_query = Some(Probe::TimedOut));
    assert_eq!(without_server, "node-address-changed pages");
}

#[test]
fn a_fixed_address_that_is_lost_prevents_other_restarts_too() {
    let found = outcome(|node, second| {
        node.change_address().facts.takes_any_address = false;
        node.forwards = false;
        if second > 400 {
            node.sample.kubelet = Probe::TimedOut;
        }
    });
    assert_eq!(found, "node-address-lost pages");
}

#[test]
fn an_address_that_the_host_never_had_in_this_run_is_not_lost() {
    assert_eq!(outcome(|node, _| node.facts.internal_ips = Some([OTHER.into()].into())), "well");

    let mut node = Node::healthy();
    node.change_address().facts.flannel = None;
    let mut held = Some(HeldAddresses { run: "an earlier one".into(), addresses: [OWN.into()].into() });
    assert_eq!(Watch::new(&K3sConfig::new(Role::Agent)).probe(&node.sample, &node.facts, None, &mut held), None);
}
