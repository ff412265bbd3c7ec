//! `fleet init`, `join` and `authorize`, with three etcd members on loopback addresses and mutual TLS.

use crate::cluster::member;
use std::os::unix::fs::PermissionsExt as _;
use testkit::etcd::command;
use testkit::local::{Node, wait_until};
use testkit::ports::free_ports;

#[test]
fn init_makes_a_three_member_etcd_in_which_a_node_writes_only_its_own_status() {
    let mut nodes = ["a", "b", "c", "w"].map(|name| Node::new(name, ""));
    let home = tempfile::tempdir().unwrap();
    let port = free_ports();
    let directory = home.path().to_str().unwrap();
    let members = "a=127.0.0.2,b=127.0.0.3,c=127.0.0.4";
    nodes[0].ask(&["fleet", "init", directory, "--member", members, "--worker", "w", "--port", &port.to_string()]);
    let wrong = nodes[0].run(&["fleet", "join", &format!("{directory}/nodes/b")]);
    assert!(wrong.code == 1 && wrong.text.contains("is for zeta/b, but this node is zeta/a"), "{wrong:?}");
    for node in &mut nodes {
        node.ask(&["fleet", "join", &format!("{directory}/nodes/{}", node.name)]);
        std::fs::write(node.file("etc/conf.d/70-test.toml"), "[fleet]\ninterval = \"2s\"\n").unwrap();
        node.start(&["fleet", "serve"]);
    }
    let [a, b, _, w] = &nodes;
    let mode = std::fs::metadata(a.file("etc/keys/fleet/client.key")).unwrap().permissions().mode();
    assert_eq!((mode & 0o777, w.file("etc/fleet/etcd.env").exists()), (0o600, false));
    let mut members: Vec<_> = nodes[..3].iter().map(member).collect();
    let all_report = |count: usize| {
        let view = a.view();
        let nodes = view["nodes"].as_array().cloned().unwrap_or_default();
        nodes.len() == count && nodes.iter().all(|node| node["verified"] == true && node["stale"] == false)
    };
    wait_until("all four report", || all_report(4));
    assert!(a.run(&["fleet"]).text.contains("run `zeta-bft fleet authorize`"));
    a.ask(&["fleet", "authorize", directory]);
    assert!(!a.run(&["fleet"]).text.contains("fleet authorize"));

    let as_b = |port: u16, args: &[&str]| {
        let mut etcdctl = command("etcdctl");
        etcdctl.arg(format!("--endpoints=https://127.0.0.3:{port}")).arg("--cacert").arg(b.file("etc/fleet/ca.crt"));
        etcdctl.arg("--cert").arg(b.file("etc/fleet/client.crt")).arg("--key").arg(b.file("etc/keys/fleet/client.key"));
        let done = etcdctl.args(args).output().unwrap();
        String::from_utf8([done.stdout, done.stderr].concat()).unwrap()
    };
    assert_eq!(as_b(port, &["put", "/zeta-bft/zeta/status/b", "x"]), "OK\n");
    for args in [&["put", "/zeta-bft/zeta/status/a", "x"][..], &["del", "/zeta-bft/zeta/status/a"], &["user", "list"]] {
        let refusal = as_b(port, args);
        assert!(refusal.contains("permission denied"), "{args:?}: {refusal}");
    }

    // Stop one etcd member: all nodes must still report. Then restart all members: access control must still be on.
    members.remove(0);
    wait_until("all four still report", || all_report(4));
    members.clear();
    assert_eq!(a.run(&["fleet"]).code, 3);
    members.extend(nodes[..3].iter().map(member));
    wait_until("all four report again", || all_report(4));
    wait_until("nothing is noted", || a.view()["notes"] == serde_json::json!([]));

    let wrong = a.run(&["fleet", "join", directory]);
    assert!(wrong.code == 1 && wrong.text.contains(&format!("fleet join {directory}/nodes/a`")), "{wrong:?}");
    let wrong = a.run(&["fleet", "join", &format!("{directory}/missing")]);
    assert!(wrong.code == 1 && wrong.text.contains("name a copy of DIR/nodes/a"), "{wrong:?}");

    // Running `fleet init` again must renew the certificates and keep the keys.
    let before = ["etc/fleet/client.crt", "etc/keys/fleet/status.pem"].map(|file| a.read(file));
    a.ask(&["fleet", "init", directory, "--remove", "w"]);
    assert!(a.ask(&["fleet", "join", "--delete", &format!("{directory}/nodes/a")]).contains("kept the original"));
    assert!(a.read("etc/fleet/client.crt") != before[0] && a.read("etc/keys/fleet/status.pem") == before[1]);
    assert!(a.ask(&["fleet", "authorize", directory]).contains("w no longer has access"));
    wait_until("three report", || all_report(3));
    let refused = w.run(&["fleet"]);
    assert!(refused.code == 3 && refused.text.contains("permission denied"), "{refused:?}");
}
