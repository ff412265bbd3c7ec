//! Tests whose turn it is to restart, on constructed samples of three servers without `others`.

use super::*;
use crate::collector::etcd_address::EtcdAddress;
use crate::collector::report::RestartFacts;
use crate::decision::K3sDecider;
use crate::decision::classify::tests::bench::{decide, silent, unit, well};
use crate::decision::restart_trial::TrialRestartPolicy;
use crate::probes::address_conflict::AddressConflict;
use crate::probes::sample::{Probe, RestartProspects};
use crate::settings::NodeRole;
use crate::settings::rules::words::UnitWord;

/// The first second at which the second server asks for a restart. Its turns begin at 120 and 480.
fn restart_at(base: &Sample, peers: &Probe) -> Option<u64> {
    let policy = TrialRestartPolicy { unknown_fault_wait: Duration::from_mins(5), has_fleet: false };
    let mut decider = K3sDecider::new(&K3sConfig::new(NodeRole::Server), policy);
    let restartable = Ok(RestartFacts { has_peers: true, is_server: true });

    (0..900).step_by(5).find(|second| {
        let sample = Sample {
            at: base.at + Duration::from_secs(*second),
            unix: base.unix + second,
            own_address: Some([192, 0, 2, 2].into()),
            derived_others: Some([1, 3].map(|last| (([192, 0, 2, last], 6443).into(), peers.clone())).into()),
            ..base.clone()
        };
        let prospects = RestartProspects { restartable, restores_cni_file: false };
        let reading = decide(&mut decider, &sample, &unit(UnitWord::Active), prospects).reading_to_sign;
        reading.class == Some(FaultClass::Broken)
    })
}

fn expiring_in(days: u64) -> Sample {
    let mut sample = well();
    sample.certificates[0].not_after = sample.unix + days * 24 * 3600;
    sample
}

fn failing_kubelet() -> Sample {
    Sample { kubelet: Probe::TimedOut, ..well() }
}

fn alive_but_unready() -> Sample {
    Sample { readyz: Probe::Status { code: 500, said: "[-]informer-sync failed".into() }, ..well() }
}

fn not_ready() -> Sample {
    Sample { node_ready: Some(false), ..well() }
}

#[test]
fn only_a_server_that_still_serves_waits_for_its_turn_and_for_the_others() {
    for (case, sample, with_ready_peers, with_silent_peers) in [
        ("a rule's restart", failing_kubelet(), Some(120), None),
        ("a trial restart", not_ready(), Some(480), None),
        ("a renewal", expiring_in(20), Some(130), None),
        ("a renewal in the last days", expiring_in(2), Some(130), Some(130)),
        ("an API that is alive but not ready", alive_but_unready(), Some(10), Some(120)),
        ("a hang", silent(), Some(10), Some(10)),
        ("a stopped process", Sample { is_stopped: true, ..silent() }, Some(0), Some(0)),
    ] {
        let found = [well().readyz, Probe::TimedOut].map(|peers| restart_at(&sample, &peers));
        assert_eq!(found, [with_ready_peers, with_silent_peers], "{case}");
    }
}

#[test]
fn a_server_that_would_take_another_address_is_restarted_only_if_it_hangs() {
    let member = [192, 0, 2, 2].into();
    let etcd = EtcdAddress { member, node_ip: None, interface: None, drop_in_directory: String::new() };
    let conflict = AddressConflict { etcd, next: [192, 0, 2, 9].into(), has_member_address: true };

    for (case, sample, wanted) in [
        ("a rule's restart", failing_kubelet(), None),
        ("a trial restart", not_ready(), None),
        ("a renewal", expiring_in(20), None),
        ("a renewal in the last days", expiring_in(2), None),
        ("an API that is alive but not ready", alive_but_unready(), None),
        ("a hang", silent(), Some(10)),
    ] {
        let sample = Sample { address_conflict: Some(conflict.clone()), ..sample };
        assert_eq!(restart_at(&sample, &well().readyz), wanted, "{case}");
    }
}

#[test]
fn the_turns_of_servers_are_a_minute_apart() {
    let all =
        ["192.0.2.7:6443", "192.0.2.10:6443", "192.0.2.2:6443"].map(|server| server.parse::<SocketAddr>().unwrap());
    let whose_turn = |unix| {
        let has_turn = |own: &&SocketAddr| {
            let others: Vec<_> = all.into_iter().filter(|other| other != *own).collect();
            time_until_turn(own.ip(), &others, unix).is_zero()
        };
        all.iter().filter(has_turn).map(|server| server.ip().to_string()).collect::<String>()
    };

    let turns = [0, 59, 60, 119, 120, 180, 240, 359, 360].map(whose_turn);
    assert_eq!(turns, ["192.0.2.2", "192.0.2.2", "", "", "192.0.2.7", "", "192.0.2.10", "", "192.0.2.2"]);
}
