//! Tests the output of `zeta-bft fleet` and fleet-wide holds, with whole committees under `up`.

use rustix::process::Signal;
use serde_json::json;
use std::time::Duration;
use testkit::etcd::Etcd;
use testkit::local::{Node, Process, http_get, stays_true, wait_until};
use testkit::process::kill;

const OTTO: [&str; 2] = ["wrap", "otto"];

#[test]
fn no_fleet_process_runs_unless_configured() {
    let node = Node::up("a", "");
    assert_eq!(node.child(&["fleet"]), None);
    assert!(!node.file("run/warden/fleet.sock").exists() && !node.file("state/fleet").exists());
    let ran = node.run(&["fleet"]);
    assert!(ran.code == 3 && ran.text.contains("has no [fleet]"), "{ran:?}");
    assert_eq!(node.run(&["fleet", "serve"]).code, 78);
}

#[test]
fn the_fleet_view_shows_posts_and_ticks_and_pages_continue_under_a_fleet_hold() {
    let etcd = Etcd::started();
    let mut node = Node::new("a", &etcd.table("interval = \"1s\"\n[posts]"));
    let ticks = node.file("ticks");
    let quota = node.file("quota");
    let script = format!(
        "echo >> {}; test ! -e {} && exec date; echo Error: usage limit reached >&2; exit 1",
        ticks.display(),
        quota.display()
    );
    let config = node.read("etc/node.toml");
    let config = config.replace("[\"/bin/date\"]", &format!("['/bin/sh', '-c', '{script}']\ntick_interval = '500ms'"));
    std::fs::write(node.paths.node_toml(), config).unwrap();
    node.start_committee();
    wait_until("three posts are staffed", || node.sees("a")["posts"] == json!({"staffed": 3, "count": 3}));
    assert!(node.run(&["fleet"]).text.contains(" 3/3 "));

    node.ask(&["fleet", "hold", "--reason", "upgrade"]);
    assert!(node.run(&["quorum"]).text.contains("held by the fleet"));
    let before = node.read("ticks").len();
    wait_until("ticks go on", || node.read("ticks").len() >= before + 18);
    std::fs::write(&quota, "").unwrap();
    wait_until("a blocked persona pages", || node.read("pages").contains(": quota or rate limit reached"));
}

#[test]
fn doctor_checks_the_fleet_and_an_expiring_certificate_pages() {
    let fleet_findings = |node: &Node| {
        let report = node.run(&["doctor", "--json"]).text;
        let ids = ["process", "etcd", "not-enrolled", "certificate", "certificate-expires"];
        ids.into_iter().filter(|id| report.contains(&format!("\"fleet-{id}\""))).collect::<Vec<_>>()
    };
    let etcd = Etcd::started();
    let a = Node::up("a", &etcd.table(""));
    wait_until("only the enrolment is missing", || fleet_findings(&a) == ["not-enrolled"]);
    a.enroll(&a);
    assert_eq!(fleet_findings(&a), [""; 0]);
    let process = a.child(&["fleet"]).unwrap();
    kill(process, Signal::STOP);
    let found = fleet_findings(&a);
    kill(process, Signal::CONT);
    assert_eq!(found, ["process"]);
    drop(a);

    // Give node b three problems: a client certificate with ten days left, no CA, and an etcd without TLS.
    let mut b = Node::new("b", &etcd.table("").replace("http://", "https://"));
    let mut params = rcgen::CertificateParams::default();
    params.not_after = rcgen::date_time_ymd(1970, 1, 1)
        + zeta_bft_host::clock::since_unix_epoch()
        + Duration::from_secs(10 * 86_400 + 3600);
    let certificate = params.self_signed(&rcgen::KeyPair::generate().unwrap()).unwrap();
    std::fs::create_dir(b.file("etc/fleet")).unwrap();
    std::fs::write(b.file("etc/fleet/client.crt"), certificate.pem()).unwrap();
    b.start_up();
    wait_until("it pages", || b.read("pages").contains("client.crt expires in 10 days"));
    wait_until("it is listed", || b.run(&["status"]).text.contains("client.crt expires in 10 days"));
    assert_eq!(fleet_findings(&b), ["etcd", "not-enrolled", "certificate", "certificate-expires"]);
}

#[test]
fn with_only_endpoints_set_the_fleet_view_trusts_only_enrolled_nodes() {
    let mut etcd = Etcd::started();
    let a = Node::up("a", &etcd.table(""));
    wait_until("the fleet of one is healthy", || a.run(&["fleet"]).code == 0);
    let view = a.view();
    let version = env!("CARGO_PKG_VERSION");
    let own = ["node", "health", "mode", "version", "verified"].map(|field| view["nodes"][0][field].clone());
    assert_eq!((json!(own), &view["slots"]), (json!(["a", "healthy", "act", version, true]), &json!([])));
    let ran = a.run(&["fleet", "override", "--reason", "test"]);
    assert!(ran.code == 1 && ran.text.contains("no repair on this node is waiting"), "{ran:?}");
    let _watch = Process::spawn(a.command().args(["fleet", "--json", "--watch"]), &a.file("watched"));

    // Start node b with a fleet process but no warden. Once node a has enrolled b's key, `zeta-bft fleet` must show b's
    // health as `lost`.
    let mut b = Node::new("b", &etcd.table("interval = \"1s\""));
    b.start(&["fleet", "serve"]);
    wait_until("b is listed", || a.sees("b")["health"] == "unverified");
    wait_until("b counts for nothing", || a.run(&["fleet"]).code == 0);
    a.enroll(&b);
    wait_until("b is lost", || a.sees("b")["health"] == "lost" && a.run(&["fleet"]).code == 2);

    b.process = None;
    wait_until("b is stale", || a.sees("b")["health"] == "stale");
    let ran = a.run(&["fleet"]);
    assert!(ran.code == 1 && ran.text.contains("1 of 2 nodes healthy") && ran.text.contains("b: silent"), "{ran:?}");
    wait_until("status names b", || a.run(&["status"]).text.contains("not healthy (1): b (stale)"));
    let mut pty = std::process::Command::new("script");
    pty.args(["--quiet", "--command", "stty cols 50 rows 24; exec \"$PROGRAM\" fleet", "/dev/null"]);
    pty.env("PROGRAM", testkit::program()).env("ZETA_BFT_DIR", a.file("")).env("NO_COLOR", "1");
    let narrow = String::from_utf8(pty.env_remove("COLUMNS").output().unwrap().stdout).unwrap();
    assert!(narrow.contains("LAST REPAIR") && narrow.lines().all(|line| line.len() <= 50), "{narrow}");
    wait_until("--watch shows it", || a.read("watched").contains("\"health\":\"stale\""));
    let scrape = || http_get(&a.read("run/fleet/metrics"), "/metrics");
    wait_until("the scrape shows it", || scrape().contains("zeta_bft_fleet_nodes{state=\"stale\"} 1\n"));
    assert!(!a.read("pages").contains("silent"), "b may be back within `page_after`");

    let own = etcd.ctl(&["get", "--print-value-only", "/zeta-bft/zeta/status/a"]);
    etcd.ctl(&["put", "/zeta-bft/zeta/status/b", own.trim_end()]);
    assert_eq!(a.sees("b")["note"], "its status is not signed with the enrolled key");

    let slot = "/zeta-bft/zeta/shared/slots/server/0";
    let claim = json!({"node": "x\u{1b}[2J\u{9b}\u{202e}", "key": "k", "episode": "1.1", "id": 1, "since_ms": 1});
    etcd.ctl(&["put", slot, &claim.to_string()]);
    for args in [&["fleet"][..], &["fleet", "--json"]] {
        let text = a.run(args).text;
        assert!(text.contains("server/0") && !text.contains(['\u{1b}', '\u{9b}', '\u{202e}']), "{text:?}");
    }
    assert_eq!(a.view()["slots"][0]["node"], claim["node"]);
    etcd.ctl(&["del", slot]);

    // Stop etcd. Repairs of personas must not depend on it.
    etcd.stop();
    assert_eq!(a.run(&["fleet"]).code, 3);
    let old = a.kill(&OTTO);
    wait_until("otto is restarted", || a.child(&OTTO).is_some_and(|new| new != old));
    etcd.start();
    wait_until("the repair is shown", || a.sees("a")["last_repair"]["subject"] == "otto");
}

#[test]
fn a_fleet_hold_survives_an_outage_restarts_and_a_restore() {
    let mut etcd = Etcd::started();
    let [a, b] = ["a", "b"].map(|name| Node::up(name, &etcd.table("interval = \"2s\"")));
    a.enroll(&b);
    wait_until("both are healthy", || a.run(&["fleet"]).code == 0);
    etcd.save_snapshot();
    assert!(!a.ask(&["fleet", "hold", "--reason", "disk swap"]).contains("replaced"));
    let answer = a.ask(&["fleet", "hold", "--reason", "kernel upgrade"]);
    assert!(answer.contains("replaced the hold until released, set on a: disk swap"), "{answer}");
    assert!(answer.contains("2 of 2 nodes have confirmed"), "{answer}");
    let answer = a.ask(&["fleet", "hold", "--for", "1s", "--reason", "a script"]);
    assert!(answer.contains("kept the longer hold until released, set on a: kernel upgrade"), "{answer}");
    assert_eq!(a.run(&["fleet"]).code, 1);
    let is_held = || b.run(&["quorum"]).text.contains("fleet hold: kernel upgrade (set on a)");
    assert!(is_held());

    // Stop etcd and the fleet process, so that neither can report the hold to the restarted warden.
    etcd.stop();
    kill(b.child(&["fleet"]).unwrap(), Signal::STOP);
    let old = b.kill(&["warden"]);
    wait_until("a new warden holds", || b.child(&["warden"]).is_some_and(|new| new != old) && is_held());
    b.kill(&OTTO);
    b.kill(&["fleet"]);
    wait_until("otto is gone", || b.child(&OTTO).is_none());
    stays_true(4, "otto is left alone", || b.child(&OTTO).is_none());

    etcd.restore_snapshot();
    wait_until("the hold is back in etcd", || a.view()["hold"]["reason"] == "kernel upgrade");
    assert!(is_held() && b.child(&OTTO).is_none());
    a.ask(&["fleet", "release"]);
    wait_until("otto is restarted", || b.child(&OTTO).is_some());
}
