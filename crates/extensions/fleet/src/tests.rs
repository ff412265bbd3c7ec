//! Tests each rule of the fleet on its own. `slot::simulation` tests the rules under concurrency.

use super::breaker::{FailingNodes, trip_reason};
use super::enrolment::{EnrolledNode, Enrolment};
use super::slot::{HeldSlot, SlotGroup, SlotKeeper, SlotMemory, SlotStep, SlotStepInput, UnlockRecord};
use super::status::{FleetNodeStatus, K3sStatus, NodeHealth, StatusRejection};
use super::survey::FleetSurvey;
use super::switch::FleetSwitch;
use proptest::prelude::*;
use std::time::Duration;
use zeta_bft_core::protocol::signing::SigningKey;
use zeta_bft_core::protocol::types::{Digest, Timestamp};
use zeta_bft_core::protocol::warden::gate::FleetGateStatus;

const NOW_MS: u64 = 1_700_000_000_000;

fn key(node: &str) -> SigningKey {
    SigningKey::from_seed(&Digest::sha256(node.as_bytes()).0)
}

fn servers(names: &[&str]) -> Enrolment {
    Enrolment(
        names
            .iter()
            .map(|name| (name.to_string(), EnrolledNode { key: key(name).public(), is_server: true }))
            .collect(),
    )
}

/// Builds a server's status. `condition` is `serving`, `failing`, `dead`, `restarting` or `stale`.
fn status(node: &str, condition: &str) -> FleetNodeStatus {
    let k3s = K3sStatus {
        group: SlotGroup::Server,
        health: condition.into(),
        running: condition != "dead",
        serving: ["serving", "stale"].contains(&condition),
        failing_since_ms: ["failing", "dead"].contains(&condition).then_some(7),
        restarting: condition == "restarting",
        waiting_for_slot: false,
    };
    FleetNodeStatus {
        cluster: "zeta".into(),
        node: node.into(),
        at_ms: if condition == "stale" { NOW_MS - 20_001 } else { NOW_MS },
        interval_ms: 5000,
        version: "1".into(),
        health: NodeHealth::Healthy,
        mode: "act".into(),
        posts: None,
        k3s: Some(k3s),
        last_repair: None,
        hold_serial: 0,
        down_member: None,
        note: None,
    }
}

fn failures(count: usize) -> FailingNodes {
    FailingNodes((0..count).map(|n| (format!("n{n}"), 7)).collect())
}

#[test]
fn a_status_verifies_only_with_the_enrolled_key_node_and_cluster() {
    let enrolment = servers(&["a", "b"]);
    let a = status("a", "serving");
    let signed = a.sign(super::list::AppliedUpdates::default(), &key("a"));
    assert_eq!(FleetNodeStatus::verify(&signed, "zeta", "a", &enrolment), Ok(a.clone()));
    assert_eq!(FleetNodeStatus::verify(&signed, "zeta", "c", &enrolment), Err(StatusRejection::NotEnrolled));
    assert_eq!(
        FleetNodeStatus::verify(&a.sign(super::list::AppliedUpdates::default(), &key("b")), "zeta", "a", &enrolment),
        Err(StatusRejection::BadSignature)
    );
    assert_eq!(
        FleetNodeStatus::verify(&a.sign(super::list::AppliedUpdates::default(), &key("b")), "zeta", "b", &enrolment),
        Err(StatusRejection::Misplaced)
    );
    assert_eq!(FleetNodeStatus::verify(&signed, "other", "a", &enrolment), Err(StatusRejection::Misplaced));
    assert_eq!(FleetNodeStatus::verify(b"{}", "zeta", "a", &enrolment), Err(StatusRejection::Unreadable));
}

#[test]
fn a_status_dated_over_four_intervals_in_the_past_or_future_is_stale() {
    let fresh = |now_ms| !status("a", "serving").is_stale(now_ms);
    assert_eq!([NOW_MS - 20_001, NOW_MS, NOW_MS + 20_000, NOW_MS + 20_001].map(fresh), [false, true, true, false]);
    assert!(FleetNodeStatus { interval_ms: u64::MAX, ..status("a", "serving") }.is_stale(NOW_MS + 240_001));
}

#[test]
fn the_circuit_breaker_trips_when_over_20_percent_and_at_least_two_nodes_fail() {
    for (failing, nodes, expected) in [(1, 1, false), (1, 3, false), (2, 9, true), (2, 10, false), (201, 1000, true)] {
        assert_eq!(
            trip_reason(&failures(failing), nodes, &FailingNodes::default()).is_some(),
            expected,
            "{failing} of {nodes}"
        );
    }
}

#[test]
fn after_fleet_resume_only_a_new_failure_trips_the_circuit_breaker() {
    assert_eq!(trip_reason(&failures(2), 3, &failures(2)), None);
    assert_eq!(trip_reason(&failures(3), 3, &failures(2)).unwrap(), "k3s fails on 3 of 3 nodes (n0, n1, n2)");
    let mut again = failures(2);
    again.0.insert("n0".into(), 8);
    assert!(trip_reason(&again, 3, &failures(2)).is_some());
}

#[test]
fn a_k3s_server_restarts_only_if_the_other_servers_keep_a_majority() {
    for (others, acknowledged, bearable) in [
        ("", false, true),
        ("serving", false, true),
        ("stale", false, false),
        ("serving serving", false, true),
        ("serving failing", false, false),
        ("serving failing", true, true),
        ("serving dead", true, false),
        ("serving stale", true, false),
        ("serving absent", true, false),
        ("serving serving serving dead", false, true),
        ("serving serving stale dead", false, false),
        ("serving serving serving restarting", false, false),
    ] {
        let others: Vec<_> = others.split_whitespace().zip(["n0", "n1", "n2", "n3"]).collect();
        let names: Vec<_> = others.iter().map(|(_, name)| *name).chain(["me"]).collect();
        let mut survey = FleetSurvey::new(&servers(&names));
        survey.add_status(&status("me", "failing"), NOW_MS);
        for (condition, name) in others.iter().filter(|(condition, _)| *condition != "absent") {
            survey.add_status(&status(name, condition), NOW_MS);
        }

        let acknowledged = failures(if acknowledged { 4 } else { 0 });
        let objection = survey.restart_objection("me", SlotGroup::Server, 1, &acknowledged);
        assert_eq!(objection.is_none(), bearable, "{others:?}: {objection:?}");
        assert_eq!(survey.restart_objection("me", SlotGroup::Worker, 1, &acknowledged), None);
    }
}

#[test]
fn a_hold_or_release_that_etcd_has_lost_is_written_back() {
    let hold = FleetSwitch::default().next_record(true, "a", "upgrade", NOW_MS);
    let release = hold.next_record(false, "b", "done", NOW_MS - 5000);
    assert!(hold.supersedes(&FleetSwitch::default()) && release.supersedes(&hold));
    assert!(!hold.supersedes(&release) && !hold.supersedes(&hold) && !release.supersedes(&FleetSwitch::default()));
    assert!(FleetSwitch::parse(b"yes").is_on(NOW_MS));
}

#[test]
fn an_unreadable_hold_is_not_overwritten_with_an_earlier_release() {
    let unreadable = FleetSwitch::parse(b"yes");
    let hold = FleetSwitch::default().next_record(true, "a", "upgrade", NOW_MS);
    assert!(!hold.next_record(false, "a", "done", NOW_MS).supersedes(&unreadable));
    assert!(!FleetSwitch { until_ms: Some(NOW_MS + 1), ..hold.clone() }.supersedes(&unreadable));
    assert!(hold.supersedes(&unreadable));
}

/// Simulates a node that took a slot and restarted k3s, which is still unhealthy. Returns its [`SlotKeeper`], its
/// warden's status and the slot.
fn after_a_failed_restart() -> (SlotKeeper, FleetGateStatus, HeldSlot) {
    let mut keeper =
        SlotKeeper::new("a".into(), "k".into(), SlotGroup::Server, 1, SlotMemory::default(), Timestamp::ZERO);
    let wants = FleetGateStatus { wants_slot: true, ..FleetGateStatus::default() };
    let SlotStep::Take { slot, claim, .. } = keeper.step(&wants, round(&[], None)) else { panic!("the slot is free") };
    let later =
        FleetGateStatus { at: Timestamp::ZERO + Duration::from_secs(86_400), last_restart: 9, ..Default::default() };
    (keeper, later, HeldSlot { slot, revision: 2, value: serde_json::to_vec(&claim).unwrap() })
}

fn round<'a>(slots: &'a [HeldSlot], unlock: Option<&'a UnlockRecord>) -> SlotStepInput<'a> {
    SlotStepInput { held_slots: slots, unlock, may_restart: true, now_ms: NOW_MS, new_claim_id: 42 }
}

#[test]
fn a_node_keeps_its_repair_slot_after_a_failed_restart_until_k3s_is_healthy() {
    let (mut keeper, gate, held) = after_a_failed_restart();
    let slots = [held.clone()];
    assert_eq!(keeper.step(&gate, round(&slots, None)), SlotStep::Nothing);
    assert_eq!(keeper.step(&FleetGateStatus { last_restart: 0, ..gate }, round(&slots, None)), SlotStep::Nothing);
    assert_eq!(
        keeper.step(&FleetGateStatus { is_healthy: true, ..gate }, round(&slots, None)),
        SlotStep::Release(held)
    );
}

#[test]
fn a_node_retakes_its_slot_after_an_etcd_restore_but_not_after_fleet_unlock() {
    let (mut keeper, gate, held) = after_a_failed_restart();
    let unlock =
        UnlockRecord { claim: held.parse_claim().unwrap(), by: "b".into(), reason: "checked".into(), at_ms: NOW_MS };
    let mut older = unlock.clone();
    older.claim.id += 1;
    assert!(matches!(keeper.step(&gate, round(&[], Some(&older))), SlotStep::Take { for_restart: false, .. }));
    assert_eq!(keeper.step(&gate, round(&[], Some(&unlock))), SlotStep::Nothing);
    assert!(!keeper.is_restarting(Some(&gate)));
}

#[test]
fn a_slot_of_another_machine_or_with_an_unreadable_value_is_neither_used_nor_released() {
    let (_, gate, held) = after_a_failed_restart();
    for held in [HeldSlot { value: b"?".into(), ..held.clone() }, held] {
        let mut other =
            SlotKeeper::new("a".into(), "k2".into(), SlotGroup::Server, 1, SlotMemory::default(), Timestamp::ZERO);
        let slots = [held];
        assert_eq!(other.step(&gate, round(&slots, None)), SlotStep::Nothing);
        assert_eq!(other.step(&FleetGateStatus { wants_slot: true, ..gate }, round(&slots, None)), SlotStep::Wait);
    }
}

#[test]
fn the_node_list_accepts_comments_and_crlf_and_reports_bad_lines() {
    let a = key("a").public();
    let expected = servers(&["a"]);
    assert_eq!(Enrolment::parse(&format!("# nodes\r\n\r\n a\t{a} server # rack 1\r\n")).unwrap(), expected);
    assert_eq!(Enrolment::parse(&expected.to_string()).unwrap(), expected);
    for (line, problem) in [("b".into(), "expected"), ("b 12".into(), "64 hex"), (format!("a {a}"), "twice")] {
        let error = Enrolment::parse(&format!("a {a}\n{line}")).unwrap_err().to_string();
        assert!(error.starts_with("line 2: ") && error.contains(problem), "{error}");
    }
}

#[test]
fn the_node_list_accepts_the_output_of_fleet_key() {
    assert_eq!(Enrolment::parse(&format!("a {} --server\n", key("a").public())), Ok(servers(&["a"])));
}

#[test]
fn three_nodes_monitor_the_fleet_and_servers_come_first() {
    let mut enrolment = servers(&["a", "b", "c", "y", "z"]);
    enrolment.0.values_mut().take(3).for_each(|node| node.is_server = false);
    assert_eq!(enrolment.0.keys().filter(|name| enrolment.is_monitor(name)).collect::<Vec<_>>(), ["a", "y", "z"]);
}

proptest! {
    #[test]
    fn a_modified_node_status_fails_signature_verification(at: usize, flip in 1..=255_u8, cut: usize) {
        let mut signed = status("a", "serving").sign(super::list::AppliedUpdates::default(), &key("a"));
        prop_assert!(FleetNodeStatus::verify(&signed[..cut % signed.len()], "zeta", "a", &servers(&["a"])).is_err());
        let at = at % signed.len();
        signed[at] ^= flip;
        prop_assert!(FleetNodeStatus::verify(&signed, "zeta", "a", &servers(&["a"])).is_err());
    }

    #[test]
    fn any_valid_node_list_round_trips_through_its_text_form(text in "(([a-c.#é]{0,2}[ \t]([0-9a-fA]{64}|x)( server)?)?\r?\n){0,4}") {
        if let Ok(list) = Enrolment::parse(&text) {
            prop_assert_eq!(Enrolment::parse(&list.to_string()), Ok(list));
        }
    }
}
