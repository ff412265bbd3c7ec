//! Tests the NixOS options below `zeta.bft.fleet`.

use crate::configuration::settings;
use crate::nix::node;
use serde_json::json;

#[test]
fn fleet_units_exist_only_when_asked_for() {
    let alone = node("{ zeta.bft.active = true; }");
    assert!(alone.0["settings"]["fleet"].is_null());
    assert!(alone.0["services"]["zeta-bft-fleet"].is_null() && alone.0["services"]["zeta-bft-etcd"].is_null());

    let member = node(
        r#"{ zeta.bft = { active = true; fleet = {
          endpoints = [ "https://a:2479" ]; workerSlots = 2; pageAfter = "10m"; etcd.enable = true;
        }; }; }"#,
    );
    let table = json!({"endpoints": ["https://a:2479"], "worker_slots": 2, "page_after": "10m"});
    assert_eq!(member.0["settings"]["fleet"], table);
    assert_eq!(settings(&member.node_toml()).policy, settings(&alone.node_toml()).policy);
    assert_eq!(member.service("zeta-bft-fleet")["restartIfChanged"], true);
    assert!(!member.generation("zeta-bft-fleet").is_empty());

    let start = member.exec_start("zeta-bft-etcd");
    assert!(start.starts_with(&format!("{}/bin/etcd --data-dir=", member.package("etcd"))), "{start}");
    assert!(start.contains("--peer-key-file"), "{start}");
}
