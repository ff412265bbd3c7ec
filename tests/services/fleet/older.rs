//! Tests a fleet set up by commit 33b396c, with some nodes still on that version. `ZETA_BFT_OLDER` must name that
//! commit's binary.

use crate::cluster::Cluster;
use testkit::local::{stays_true, wait_until};

#[test]
#[ignore = "needs ZETA_BFT_OLDER"]
fn a_fleet_with_older_nodes_is_changed_safely() {
    let older = std::env::var_os("ZETA_BFT_OLDER").expect("ZETA_BFT_OLDER names the older binary");
    let mut fleet = Cluster::start_with(older.as_ref(), &["127.0.0.2", "127.0.0.3", "127.0.0.4"]);
    fleet.admin.program = testkit::program().into();
    fleet.nodes.get_mut("a").unwrap().node.program = testkit::program().into();
    fleet.nodes.get_mut("a").unwrap().node.start(&["fleet", "serve"]);
    fleet.ask("authorize", &[]);
    fleet.await_healthy(3);
    wait_until("b verifies a", || fleet.nodes["b"].node.run(&["fleet"]).code == 0);
    let text = fleet.change("renew", &[]);
    assert!(text.contains("b, c: an older version") && text.contains("a: a certificate that etcd cannot"), "{text}");
    assert_eq!(fleet.join(&fleet.nodes["a"].node, "fleet").code, 0);
    assert!(fleet.change("renew", &[]).contains("1 of 3 nodes have confirmed"));

    fleet.refuses("add", &["d", "--server"], "an older version runs on b, c");
    fleet.power_off("c");
    fleet.change("retire", &["c"]);
    let a = &fleet.nodes["a"];
    let b = &fleet.nodes["b"];
    b.set(false, true);
    wait_until("b still waits for c", || b.is_blocked_by("failing or silent: c"));
    b.set(false, false);
    a.set(true, true);
    wait_until("a restarts", || a.restarts() == 1);
    assert_eq!(fleet.join(&b.node, "fleet").code, 0);
    b.set(false, true);
    stays_true(5, "b waits for a", || b.restarts() == 0);
    a.set(false, false);
    wait_until("b restarts", || b.restarts() == 1);
}
