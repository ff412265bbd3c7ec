//! Tests failed etcd members, etcd alarms, and changes to a running fleet.

use crate::cluster::{Cluster, copy, member};
use serde_json::json;
use testkit::local::{Node, Process, http_get, stays_true, wait_until};

const THREE: [&str; 3] = ["127.0.0.2", "127.0.0.3", "127.0.0.4"];
const LIST: &str = "/zeta-bft/zeta/authority/nodes";

fn has_metric(node: &Node, line: &str) -> bool {
    http_get(&node.read("run/fleet/metrics"), "/metrics").lines().any(|found| found == line)
}

#[test]
fn an_etcd_member_that_lost_its_data_causes_a_page_and_can_be_replaced() {
    let mut fleet = Cluster::start(&THREE);
    copy(&fleet.admin.file("fleet"), &fleet.admin.file("old"));
    fleet.refuses("replace", &["c"], "the etcd member at 127.0.0.4 is healthy");

    fleet.members.remove("c");
    let a = &fleet.nodes["a"];
    let c = &fleet.nodes["c"];
    let endpoint = format!("https://127.0.0.4:{}", fleet.port);
    wait_until("c pages", || c.has_paged("fleet_etcd_member", "member c is down; 2 of 3 are up"));
    assert!(c.has_paged("fleet_etcd_member", "it is not running. Run `systemctl start zeta-bft-etcd`"));
    assert!(!c.has_cleared("fleet_etcd_member"));
    let is_down = format!("zeta_bft_fleet_etcd_member_up{{endpoint=\"{endpoint}\"}} 0");
    for node in [a, &fleet.nodes["b"]] {
        wait_until("the others leave the page to c", || {
            has_metric(&node.node, &is_down) && node.has_cleared("fleet_etcd_member")
        });
    }
    wait_until("fleet shows it", || {
        let ran = c.node.run(&["fleet"]);
        ran.code == 1 && ran.text.contains("etcd: 2 of 3 members up (a up, b up, c down)")
    });
    wait_until("status shows it", || c.node.run(&["status", "--json"]).text.contains(&format!("{endpoint}) is down")));
    fleet.refuses("retire", &["b"], "etcd would lose its quorum");
    fleet.refuses("add", &["d", "--server", "--member", "127.0.0.5"], "only while all others are up");

    let reinstalled = Node::new("c", "");
    let ran = fleet.join(&reinstalled, "fleet");
    assert!(ran.code == 1 && ran.text.contains("run `zeta-bft fleet replace DIR c`"), "{ran:?}");
    assert!(!reinstalled.file("etc/fleet").exists());

    // Replace node c, but leave its old etcd data on disk. The new etcd member must ignore that data.
    fleet.change("replace", &["c"]);
    let ran = fleet.join(&c.node, "old");
    assert!(ran.code == 1 && ran.text.contains("this bundle is outdated"), "{ran:?}");
    assert_eq!(fleet.join(&c.node, "fleet").code, 0);
    fleet.members.insert("c".into(), member(&c.node));
    fleet.await_healthy(3);
    wait_until("the pages resolve", || [a, c].iter().all(|node| node.has_cleared("fleet_etcd_member")));

    // Stop b's etcd member, so that the quorum depends on the new member c. Check that c has also received etcd's
    // users.
    fleet.members.remove("b");
    wait_until("a and c are a quorum", || a.node.run(&["fleet"]).text.contains("(a up, b down, c up)"));
    assert!(fleet.etcdctl(THREE[2], &["user", "list"]).unwrap().contains("zeta-bft-node-a"));
}

#[test]
fn a_slot_held_by_a_dead_server_blocks_restarts_until_it_is_retired() {
    let mut fleet = Cluster::start(&THREE);
    fleet.nodes["c"].set(true, true);
    wait_until("c restarts", || fleet.nodes["c"].restarts() == 1);
    wait_until("c reports it", || fleet.nodes["a"].node.sees("c")["k3s"]["restarting"] == true);
    fleet.refuses("retire", &["c", "--unlock"], "c is running and is restarting its k3s");

    fleet.power_off("c");
    let a = &fleet.nodes["a"];
    let b = &fleet.nodes["b"];
    wait_until("c is missed", || a.has_paged("fleet_stale", "silent: c") && a.has_paged("fleet_etcd_member", "c is"));
    a.set(true, true);
    wait_until("a waits", || a.is_blocked_by("c has held slot server/0"));
    fleet.refuses("retire", &["c"], "make sure that the machine is off");
    fleet.refuses("retire", &["x"], "x is not a node of this fleet");
    assert_eq!(a.restarts(), 0);
    let text = fleet.change("retire", &["c", "--unlock"]);
    assert!(text.contains("2 nodes and 2 etcd members") && text.contains("unlocked: c has held"), "{text}");
    wait_until("a restarts", || a.restarts() == 1);
    a.set(false, false);
    fleet.await_healthy(2);
    let causes = ["fleet_stale", "fleet_etcd_member", "fleet_slot_stuck"];
    wait_until("the pages resolve", || causes.iter().all(|cause| a.has_cleared(cause) && b.has_cleared(cause)));
    fleet.refuses("retire", &["b"], "left with one member");
    fleet.change("retire", &["c"]);

    // Boot the retired machine, which etcd must refuse. Then add a third etcd member at a new address.
    fleet.boot("c");
    fleet.nodes["c"].set(true, true);
    wait_until("c is refused", || fleet.nodes["c"].is_blocked_by("permission denied"));
    fleet.change("add", &["d", "--server", "--member", "127.0.0.5"]);
    fleet.install("d");
    fleet.boot("d");
    fleet.await_healthy(3);
    assert_eq!(fleet.nodes["c"].restarts(), 1);

    // Replace b with a new node e. `replace --with` must retire b and add e in one command.
    fleet.power_off("b");
    fleet.change("replace", &["b", "--with", "e=127.0.0.6"]);
    fleet.install("e");
    fleet.boot("e");
    fleet.await_healthy(3);
    assert!(fleet.nodes["a"].node.run(&["fleet"]).text.contains("(a up, d up, e up)"));
}

#[test]
fn nodes_follow_the_signed_list_and_etcd_can_neither_forge_it_nor_roll_it_back() {
    let mut fleet = Cluster::start(&THREE[..1]);
    let published = |fleet: &Cluster| fleet.etcdctl(THREE[0], &["get", "--print-value-only", LIST]).unwrap();
    let first = published(&fleet);
    let files = fleet.nodes["a"].node.read("etc/fleet/nodes");
    copy(&fleet.admin.file("fleet"), &fleet.admin.file("old"));

    assert!(fleet.ask("add", &["d", "--server"]).contains("3 of 3 nodes have confirmed"));
    let monitor = &fleet.nodes["a"];
    wait_until("status names d", || monitor.node.run(&["status", "--json"]).text.contains("d (not joined yet)"));
    wait_until("a pages after the grace", || monitor.has_paged("fleet_stale", "never joined: d. Copy its bundle"));
    wait_until("only a pages", || ["b", "c"].iter().all(|name| fleet.nodes[*name].has_cleared("fleet_stale")));
    assert!(fleet.nodes.values().all(|node| !node.has_paged("fleet_stale", "silent: d")));
    fleet.install("d");
    fleet.boot("d");
    fleet.await_healthy(4);
    fleet.refuses("add", &["d", "--server", "--member", "127.0.0.5"], "one member");
    fleet.change("retire", &["c"]);
    fleet.await_healthy(3);
    let a = &fleet.nodes["a"].node;
    let newest = published(&fleet);
    assert_eq!(a.read("etc/fleet/nodes"), files, "no node was touched");
    assert!(a.sees("c").is_null() && fleet.nodes["c"].node.run(&["fleet"]).text.contains("permission denied"));
    let ran = fleet.admin.run(&["fleet", "renew", fleet.admin.file("old").to_str().unwrap()]);
    assert!(ran.code == 1 && ran.text.contains("changed from a newer copy"), "{ran:?}");

    // Create a second fleet to get a node list that node `a` must reject. The list has a higher serial number, but is
    // signed by a different CA with the same name.
    fleet.admin.ask(&["fleet", "init", fleet.admin.file("other").to_str().unwrap(), "--member", "a=127.0.0.2"]);
    let ignored = |words: &str| a.read("log").matches(words).count();
    for (value, words) in [
        (first, "older node list"),
        (newest.replace("\"serial\":", "\"serial\":1"), "has not signed it"),
        (fleet.admin.read("other/authority/nodes.signed"), "has not signed it"),
    ] {
        let before = ignored(words);
        fleet.etcdctl(THREE[0], &["put", LIST, &value]).unwrap();
        wait_until("a has seen it", || ignored(words) > before);
        assert_eq!(a.read("state/fleet/nodes.signed"), newest);
    }
    fleet.nodes.get_mut("a").unwrap().node.start(&["fleet", "serve"]);
    fleet.await_healthy(3);

    // Run `renew`, which must update every node's certificate. A node must reject a certificate that is meant for
    // another node.
    let a = &fleet.nodes["a"].node;
    let before = a.read("state/fleet/client.crt");
    assert!(fleet.ask("renew", &[]).contains("3 of 3 nodes have confirmed"));
    let renewed = a.read("state/fleet/client.crt");
    assert!(renewed != before && renewed == fleet.admin.read("fleet/nodes/a/client.crt"));
    fleet.ask("init", &[]);
    let foreign = fleet.admin.read("fleet/nodes/b/client.crt");
    fleet.etcdctl(THREE[0], &["put", "--", "/zeta-bft/zeta/authority/certificates/a", &foreign]).unwrap();
    stays_true(3, "a keeps its own", || a.read("state/fleet/client.crt") == renewed);

    // Replace the originally installed certificate with an expired one. The node must stay healthy by using the renewed
    // certificate in its state directory, which is for the same key.
    let key = rcgen::KeyPair::from_pem(&a.read("etc/keys/fleet/client.key")).unwrap();
    let mut expired = rcgen::CertificateParams::default();
    expired.not_after = rcgen::date_time_ymd(2020, 1, 1);
    expired.distinguished_name = rcgen::DistinguishedName::new();
    expired.distinguished_name.push(rcgen::DnType::CommonName, "zeta-bft-node-a");
    std::fs::write(a.file("etc/fleet/client.crt"), expired.self_signed(&key).unwrap().pem()).unwrap();
    fleet.await_healthy(3);
    std::fs::remove_file(a.file("state/fleet/client.crt")).unwrap();
    assert_eq!(a.run(&["fleet"]).code, 3);
}

#[test]
fn a_full_etcd_is_shown_and_paged_until_its_alarm_is_cleared() {
    let mut fleet = Cluster::start(&THREE[..1]);
    let environment = fleet.nodes["a"].node.file("etc/fleet/etcd.env");
    let quota = fleet.nodes["a"].node.read("etc/fleet/etcd.env") + "ETCD_QUOTA_BACKEND_BYTES=1500000\n";
    std::fs::write(environment, quota).unwrap();
    fleet.members.clear();
    let a = &fleet.nodes["a"];
    let _etcd: Process = member(&a.node);
    let ctl = |args: &[&str]| fleet.etcdctl(THREE[0], args);
    let filler = "x".repeat(100_000);
    wait_until("etcd is full", || {
        ctl(&["put", "filler", &filler]).is_err_and(|error| error.contains("space exceeded"))
    });

    wait_until("it pages", || a.has_paged("fleet_etcd_alarm", "NOSPACE: its database is full"));
    assert!(has_metric(&a.node, "zeta_bft_fleet_etcd_alarm{alarm=\"NOSPACE\"} 1"));
    wait_until("fleet names the alarm", || {
        let ran = a.node.run(&["fleet"]);
        ran.code != 0 && ran.text.contains("alarm NOSPACE")
    });
    wait_until("status names it", || a.node.run(&["status", "--json"]).text.contains("alarm NOSPACE"));
    fleet.refuses("renew", &[], "alarm NOSPACE");

    // Clear the alarm with the commands from docs/fleet.md.
    ctl(&["snapshot", "save", "before.db"]).unwrap();
    let status: serde_json::Value = serde_json::from_str(&ctl(&["get", "x", "-w", "json"]).unwrap()).unwrap();
    ctl(&["compact", "--physical", &status["header"]["revision"].to_string()]).unwrap();
    ctl(&["defrag", "--cluster"]).unwrap();
    ctl(&["alarm", "disarm"]).unwrap();
    wait_until("the page resolves", || a.has_cleared("fleet_etcd_alarm"));
    fleet.await_healthy(3);
    assert_eq!(a.node.view()["etcd"]["alarms"], json!([]));
}
