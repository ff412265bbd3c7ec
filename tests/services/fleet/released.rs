//! Reads etcd data written by earlier releases; see `tests/fixtures/released/README.md`.

use data_encoding::BASE64;
use serde_json::Value;
use std::fs::{self, File};
use testkit::etcd::{self, Etcd};
use testkit::local::Node;
use zeta_bft_fleet::status::FleetNodeStatus;

#[test]
fn the_previous_releases_status_and_hold_are_read_from_etcd() {
    for release in ["released/0.1.0-second", "released/0.3.0"] {
        read_from_etcd(release);
    }
}

fn read_from_etcd(release: &str) {
    let directory = format!("{}/tests/fixtures/{release}", testkit::repository().display());
    let recorded = |name: &str| fs::read_to_string(format!("{directory}/{name}")).unwrap();
    let etcd = Etcd::started();
    let node = Node::new("node-1", &etcd.table(""));
    fs::write(node.paths.node_toml(), node.read("etc/node.toml").replace("\"zeta\"", "\"compat\"")).unwrap();
    for pair in serde_json::from_str::<Vec<Value>>(&recorded("etcd.json")).unwrap() {
        let [key, value] = ["key", "value"].map(|part| BASE64.decode(pair[part].as_str().unwrap().as_bytes()).unwrap());
        assert_keeps_down_member(&value);
        fs::write(node.file("value"), value).unwrap();
        let mut put = etcd::command("etcdctl");
        put.args(["--endpoints", &etcd.url, "put", std::str::from_utf8(&key).unwrap()]);
        assert!(put.stdin(File::open(node.file("value")).unwrap()).output().unwrap().status.success());
    }
    node.ask(&["fleet", "enroll"].into_iter().chain(recorded("fleet-key.txt").split_whitespace()).collect::<Vec<_>>());

    let view = node.view();
    let released = serde_json::from_str::<Value>(&recorded("fleet.json")).unwrap();
    let fields = |object: &Value| object.as_object().unwrap().keys().cloned().collect::<Vec<_>>();
    for field in fields(&released) {
        assert!(view.get(&field).is_some(), "{field}: {view}");
    }
    assert_eq!(view["hold"], released["hold"]);
    let status = &view["nodes"][0];
    let old = &released["nodes"][0];
    for field in fields(old) {
        // Don't compare the values of fields that depend on the status's age, because the recorded status is stale by
        // now.
        let has_aged = ["health", "stale", "age_ms", "note"].contains(&field.as_str());
        assert!(status.get(&field).is_some_and(|value| has_aged || *value == old[&field]), "{field}: {status}");
    }
}

/// The view does not show this field of a status. Only the monitors read it.
fn assert_keeps_down_member(value: &[u8]) {
    let has_field = String::from_utf8_lossy(value).contains("down_member");
    let read = FleetNodeStatus::parse_unverified(value).and_then(|status| status.down_member);
    assert_eq!(read.as_deref(), has_field.then_some("http://127.0.0.1:24792"));
}
