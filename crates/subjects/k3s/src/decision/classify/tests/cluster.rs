//! Faults that involve other servers. All samples are constructed.

use super::bench::{Driver, at, found, judge, judge_of, ok, silent, unit, well};
use super::logs::{fixture, logged};
use crate::decision::classify::SampleClassifier;
use crate::decision::peers::name_failing_servers;
use crate::probes::sample::split::ClusterSplit;
use crate::probes::sample::{Probe, Sample};
use crate::probes::server_wait::ServerRestartWait;
use crate::settings::NodeRole;
use crate::settings::config::{DEFAULT_GRACE, K3sConfig};
use crate::settings::rules::RuleAction;
use crate::settings::rules::words::UnitWord;
use std::net::SocketAddr;
use std::time::Duration;
use zeta_bft_core::protocol::evidence::Verdict;

fn server(number: u8) -> SocketAddr {
    ([192, 0, 2, number], 6443).into()
}

#[test]
fn a_server_that_has_left_its_cluster_only_pages() {
    let younger = ClusterSplit::Younger { founded_ms: 9000, other: server(2), other_founded_ms: 5000 };
    for (split, rule) in [(younger, "new-cluster"), (ClusterSplit::Changed, "cluster-unconfirmed")] {
        let sample = Sample { split: Some(split), ..well() };
        let finding = Driver::new(judge()).samples(4, &sample, &unit(UnitWord::Active));
        assert_eq!((&*finding.row, finding.act, finding.page), (rule, RuleAction::None, true));
        assert_eq!(finding.says.contains("Rejoin"), split == younger);
        assert!(judge().table().rules_out_restart(rule));

        let just_started = found(&Sample { age: Some(Duration::from_secs(5)), ..sample });
        assert_eq!(just_started.verdict, Verdict::Unknown);
    }
}

#[test]
fn a_fault_names_the_other_servers_that_fail() {
    let added = |second, third| {
        let sample = Sample { other_answers: vec![(server(2), second), (server(3), third)], ..silent() };
        let mut finding = found(&sample);
        finding.says.clear();
        name_failing_servers(&mut finding, &sample);
        finding.says
    };

    assert_eq!(added(ok(), ok()), "");
    assert_eq!(added(ok(), Probe::Refused), " These servers fail too: 192.0.2.3:6443.");
    assert_eq!(added(Probe::Stranger, ok()), " These servers cannot be verified: 192.0.2.2:6443.");

    let alone = added(Probe::TimedOut, Probe::Refused);
    assert!(alone.contains("192.0.2.2:6443, 192.0.2.3:6443. This server may be the one that is cut off"), "{alone}");
}

#[test]
fn a_server_with_others_waits_out_an_election() {
    let mut driver =
        Driver::new(SampleClassifier::new(&K3sConfig { others: vec![server(2)], ..K3sConfig::new(NodeRole::Server) }));
    let sample =
        Sample { readyz: Probe::Status { code: 500, said: "[-]etcd failed: reason withheld".into() }, ..well() };

    for verdict in [Verdict::Unknown, Verdict::Unknown, Verdict::Down] {
        let finding = driver.sample(&sample, &unit(UnitWord::Active));
        assert_eq!((&*finding.row, finding.verdict, finding.act), ("datastore-refuses", verdict, RuleAction::None));
    }
}

/// The second of a worker's first page. Its log has the errors of the fixture `log` for a minute longer than the server is down.
fn first_page(log: &str, is_down: fn(u64) -> bool) -> Option<u64> {
    let mut driver = Driver::new(judge_of(NodeRole::Agent));
    let mut wait = ServerRestartWait::default();
    let lines = fixture(log);

    (0..300_u64).step_by(5).find(|&second| {
        let api_query = Some(if is_down(second) { Probe::Stranger } else { ok() });
        let mut sample =
            Sample { at: at(second), ping: Probe::Off, livez: Probe::Off, readyz: Probe::Off, api_query, ..well() };
        if (second.saturating_sub(60)..=second).any(is_down) {
            sample = logged(&sample, 1, &lines, 3);
        }

        sample.awaits_server = wait.record_sample(&sample, DEFAULT_GRACE);
        driver.sample(&sample, &unit(UnitWord::Active)).page
    })
}

#[test]
fn a_worker_gives_its_server_the_grace_period_to_restart() {
    for log in ["agent-tunnel-stale", "worker-cut-off"] {
        assert_eq!(first_page(log, |second| second < 90), None, "{log}");
        assert_eq!(first_page(log, |_| true), Some(120), "{log}");
        assert_eq!(first_page(log, |second| second % 50 < 30), Some(120), "{log}: it comes and goes");
    }
}
