//! Tests faults that leave the node Ready while its pods have no network, and failures that only minor lines explain.

use super::super::*;
use super::bench::*;
use super::logs::{fixture, logged};
use crate::collector::report::containerd::{ContainerdFacts, ContainerdState};
use crate::probes::flannel::{LostLink, RestartObstacle};

fn lost(seconds: u64, obstacle: Option<RestartObstacle>) -> Sample {
    let link = LostLink { name: "flannel.1".into(), lasted: Duration::from_secs(seconds), obstacle };
    Sample { lost_link: Some(link), ..well() }
}

#[test]
fn a_lost_flannel_link_gets_a_restart_once_flannel_has_had_time_to_recreate_it() {
    let finding = found(&lost(120, None));
    assert!(finding.row == "flannel-link-lost" && finding.is_votable(), "{finding}");

    assert_eq!(found(&lost(119, None)).row, "well");
    assert_eq!(found(&Sample { age: Some(Duration::from_secs(5)), ..lost(120, None) }).act, RuleAction::None);
    assert_eq!(found(&logged(&well(), 1, &fixture("flannel-parent-recreated"), 9)).row, "well");
}

#[test]
fn a_lost_flannel_link_only_pages_if_k3s_could_not_start_again() {
    for sample in [
        lost(120, Some(RestartObstacle::NoDefaultRoute)),
        Sample { api_query: Some(Probe::TimedOut), ..lost(120, None) },
        Sample { empty_password: true, ..lost(120, None) },
    ] {
        let finding = found(&sample);
        assert_eq!((finding.act, finding.page), (RuleAction::None, true), "{finding}");
    }
}

#[test]
fn a_server_that_lacks_its_node_ip_is_not_taken_for_one_that_has_moved() {
    for (lacks_named_address, rule) in [(false, "node-address-outdated"), (true, "no-network")] {
        let mut driver = Driver::new(judge());
        let mut exit = |number| {
            let fatal = words(number, "level=fatal msg=\"failed to find interface with specified node ip\"");
            let sample = Sample { age: None, run: Some(run(number)), fatal, lacks_named_address, ..silent() };
            driver.sample(&sample, &UnitState { incarnation: run(number), ..unit(UnitWord::AutoRestart) })
        };

        exit(1);
        assert_eq!(exit(2).row, rule);
    }
}

#[test]
fn a_worker_with_a_new_address_is_left_to_systemd_unless_node_ip_names_the_old_one() {
    for (lacks_named_address, rule, pages) in [(false, "worker-address-outdated", false), (true, "no-network", true)] {
        let mut driver = Driver::new(SampleClassifier::new(&K3sConfig::new(crate::NodeRole::Agent)));
        let findings = [1, 2, 3, 4, 5].map(|number| {
            let fatal = words(number, "level=fatal msg=\"failed to find interface with specified node ip\"");
            let sample = Sample { age: None, run: Some(run(number)), fatal, lacks_named_address, ..silent() };
            driver.sample(&sample, &UnitState { incarnation: run(number), ..unit(UnitWord::AutoRestart) })
        });

        for finding in &findings[1..] {
            assert_eq!((finding.row.as_str(), finding.page, finding.act), (rule, pages, RuleAction::None));
        }
    }
}

#[test]
fn an_agent_in_another_network_namespace_does_not_report_a_lost_link() {
    let refused = Sample { ping: Probe::Refused, livez: Probe::Refused, readyz: Probe::Refused, ..lost(120, None) };
    let finding = found(&Sample { kubelet: Probe::Refused, kube_proxy: Probe::Refused, ..refused });
    assert!(finding.act == RuleAction::None && !finding.row.starts_with("flannel"), "{finding}");
}

#[test]
fn a_webhook_that_blocks_the_node_pages_although_every_probe_passes() {
    let lines = fixture("longhorn-webhook-deadlock");
    let finding = found(&logged(&well(), 1, &lines, 3));
    assert_eq!(
        (&*finding.row, finding.act, finding.page),
        ("webhook-blocks-node", RuleAction::None, true),
        "{finding}"
    );

    assert_eq!(found(&logged(&well(), 1, &lines, 1)).row, "well");
    let of_pod = "E0102 1 x.go:9] failed to create pod on node w2: failed calling webhook".to_owned();
    assert_eq!(found(&logged(&well(), 1, &[of_pod], 9)).row, "well");
}

#[test]
fn a_failing_webhook_does_not_veto_the_repair_of_what_may_make_it_fail() {
    let hung = ContainerdFacts {
        state: ContainerdState::TimedOut,
        was_ready: true,
        failing_for: Duration::from_secs(120),
        failure: None,
        missing_pause_image: None,
    };
    for sample in [
        silent(),
        lost(120, None),
        Sample { kubelet: Probe::TimedOut, ..well() },
        Sample { runtime: Some(hung), node_ready: Some(false), ..well() },
    ] {
        let finding = found(&logged(&sample, 1, &fixture("longhorn-webhook-deadlock"), 3));
        assert_eq!(finding.act, RuleAction::Restart, "{finding}");
    }
}

#[test]
fn a_minor_line_is_quoted_only_if_k3s_fails_with_no_other_error_and_it_vetoes_nothing() {
    const ERROR: &str = "E0102 03:04:05.678901 1 x.go:9] a real error";
    for line in [
        "I0102 03:04:05.678901 1 x.go:9] retry failed: database disk image is malformed",
        r#"W0102 03:04:05.678901 1 dispatcher.go:9] Failed calling webhook, failing open node.example: failed calling webhook "node.example""#,
        r#"E0102 03:04:05.678901 1 replica_set.go:9] sync "a/node-exporter" failed: failed calling webhook "b""#,
        "E0102 03:04:05.678901 1 x.go:9] v1beta1.metrics.k8s.io failed with: no route to host",
        "http: TLS handshake error from 192.0.2.1:1: remote error: tls: bad certificate",
        r#"time="2027-01-03T01:28:04Z" level=info msg="error in remotedialer server [400]: websocket: close 1006 (abnormal closure): unexpected EOF""#,
    ] {
        let alone = found(&logged(&silent(), 1, &[line.into()], 9));
        assert_eq!((quoted_log_line(&alone), alone.act), (Some(line), RuleAction::Restart));
        assert_eq!(
            quoted_log_line(&found(&logged(&silent(), 1, &[ERROR.into(), line.into(), line.into()], 2))),
            Some(ERROR)
        );
        assert_eq!(found(&logged(&well(), 1, &[line.into()], 9)), found(&well()));
    }
}
