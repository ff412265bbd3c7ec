//! HTTP, TCP and exec probes of ordinary services, run by agents in their real sandbox.

use crate::lab::Unavailable;
use crate::node::{Config, Node, WATCH};
use crate::stage::Stage;

super::tests! {
    probes_repair_a_hung_service_and_spare_a_healthy_and_a_slow_one,
    a_probe_that_cannot_run_or_never_passed_causes_no_restart,
}

/// A test server, run as `serve PORT`. It starts listening once `/run/slow-PORT` is gone. While `/run/deadlock-PORT`
/// exists, it answers nothing and ignores SIGTERM.
const SERVER: &str = r#"
use IO::Socket::INET;
my $port = shift;
$SIG{PIPE} = 'IGNORE';
unlink "/run/deadlock-$port";
select(undef, undef, undef, 0.1) while -e "/run/slow-$port";
my $listener = IO::Socket::INET->new(LocalAddr => "127.0.0.1:$port", Listen => 128, ReuseAddr => 1) or die $!;
while (my $client = $listener->accept) {
    if (-e "/run/deadlock-$port") { $SIG{TERM} = 'IGNORE'; sleep 1 while 1 }
    while (<$client>) { last if /^\r?$/ }
    print $client "HTTP/1.0 200 OK\r\n\r\n";
}
"#;
const SLEEPER: &str = "[Service]\nExecStart=/bin/sleep infinity\n";

fn server(port: u16) -> String {
    // Make the stop timeout longer than the warden's `act_timeout`, the time allowed for a repair action.
    format!("[Service]\nExecStart=/usr/bin/perl /etc/serve {port}\nTimeoutStopSec=11s\n")
}

fn probe(target: &str, grace: &str) -> String {
    format!("probe = {{ {target}, interval = \"500ms\", timeout = \"2s\", failures = 2, grace = \"{grace}\" }}")
}

#[track_caller]
fn await_explained(node: &Node, subject: &str, texts: &[&str]) {
    let mut explained = String::new();
    let found = crate::lab::await_true(crate::node::PATIENCE, || {
        explained = node.ask(&["zeta-bft", "explain", subject]);
        texts.iter().all(|text| explained.contains(text))
    });
    assert!(found, "expected {texts:?} in:\n{explained}");
}

fn repairs(node: &Node, subject: &str) -> Vec<String> {
    let entries = node.history().into_iter().filter(|entry| entry["subject"] == subject);
    entries.map(|entry| format!("{} {}", entry["fault_class"], entry["outcome"]).replace('"', "")).collect()
}

fn paged(node: &Node, cause: &str) -> bool {
    node.exec(&["journalctl", "-q", "-u", "zeta-bft-warden.service", "-g", &format!("cause=\"{cause}\"")]).ok()
}

fn probes_repair_a_hung_service_and_spare_a_healthy_and_a_slow_one(stage: &'static Stage) -> Result<(), Unavailable> {
    let machine = stage.with_committee()?;
    machine.prepare("/etc/serve", SERVER)?;
    let http = |port| format!("http = \"http://localhost:{port}/healthz\"");
    let tcp = r#"tcp = "127.0.0.1:8002", send = "\n", expect = "200 OK""#;
    let config = Config::acting()
        .service("web", &server(8001), &probe(&http(8001), "3s"))
        .service("cache", &server(8002), &probe(tcp, "3s"))
        .service("steady", &server(8003), &probe(&http(8003), "3s"))
        .service("slow", &server(8004), &probe(&http(8004), "10m"));
    let node = Node::set_up(machine, &config)?;
    node.await_healthy();

    // Restart the service `slow`, and keep it from becoming ready. Its probe passed before the restart, so the failures
    // now count. Only the start-up grace period protects it from a repair.
    let slow = node.unit("slow.service");
    node.ask(&["touch", "/run/slow-8004"]);
    node.signal("slow.service", "KILL");
    let slow = node.await_replaced("slow.service", &slow);
    await_explained(&node, "slow", &["slow: health unknown", "Connection refused", "within 10m of a start"]);

    let web = node.unit("web.service");
    let cache = node.unit("cache.service");
    node.sh("zeta-bft hold web --reason test; touch /run/deadlock-8002").expect_ok();
    node.signal("web.service", "STOP");
    let error = "Error:     \"GET http://localhost:8001/healthz: no answer within 2s\"";
    await_explained(&node, "web", &["web: failing", error]);
    node.ask(&["zeta-bft", "release", "web", "--reason", "test"]);
    for (subject, old) in [("web", web), ("cache", cache)] {
        node.await_replaced(&format!("{subject}.service"), &old);
        node.await_state(subject, "healthy");
        await_explained(&node, subject, &[": healthy", "last failed"]);
        assert_eq!(repairs(&node, subject), ["BROKEN ok"], "{subject}");
    }

    node.ask(&["rm", "/run/slow-8004"]);
    node.await_healthy();
    assert_eq!(node.unit("slow.service").run(), slow.run());
    assert_eq!(repairs(&node, "slow"), ["CRASH ok"]);
    assert_eq!((node.starts("steady.service"), node.intents("steady")), (1, 0));
    assert!(!paged(&node, "unconfirmed"), "a slow start after a repair pages");
    node.verify();
    Ok(())
}

fn a_probe_that_cannot_run_or_never_passed_causes_no_restart(stage: &'static Stage) -> Result<(), Unavailable> {
    let machine = stage.with_committee()?;
    let allowed = "[Service]\nExecPaths=/usr/bin/test\n";
    machine.prepare("/etc/systemd/system/zeta-bft-agent@.service.d/probe.conf", allowed)?;
    let repairable = format!("{SLEEPER}ExecStartPre=/bin/rm -rf /run/broken\n");
    let config = Config::acting()
        .service("allowed", &repairable, &probe(r#"exec = ["/usr/bin/test", "!", "-d", "/run/broken"]"#, "0s"))
        .service("forbidden", SLEEPER, &probe(r#"exec = ["/usr/bin/true"]"#, "0s"))
        .service("removed", SLEEPER, &probe(r#"exec = ["/usr/lib/check"]"#, "0s"))
        .service("mistyped", SLEEPER, &probe(r#"tcp = "127.0.0.1:8009""#, "0s"));
    let node = Node::set_up(machine, &config)?;
    await_explained(&node, "forbidden", &["forbidden: health unknown", "Permission denied", "ExecPaths="]);
    await_explained(&node, "mistyped", &["Connection refused", "has never passed"]);
    node.await_until("a page about the probe that never passed", || paged(&node, "wants_human"));

    let is_listed = |name: &str| {
        node.exec(&["zeta-bft", "status", "--json"]).out.contains(&format!("cannot run the probe of {name},"))
    };
    node.await_until("both probes that cannot run are problems", || is_listed("forbidden") && is_listed("removed"));

    node.ask(&["cp", "/usr/bin/true", "/usr/lib/check"]);
    await_explained(&node, "removed", &["removed: healthy"]);
    node.await_until("only that problem ends", || is_listed("forbidden") && !is_listed("removed"));
    node.ask(&["rm", "/usr/lib/check"]);
    await_explained(&node, "removed", &["removed: health unknown", "No such file"]);

    await_explained(&node, "allowed", &["allowed: healthy"]);
    let old = node.unit("allowed.service");
    node.ask(&["mkdir", "/run/broken"]);
    node.await_replaced("allowed.service", &old);
    node.holds_for(WATCH, "the others are left alone", || {
        ["forbidden", "removed", "mistyped"].iter().all(|name| node.intents(name) == 0)
    });
    assert_ne!(node.quorum().code, 0, "unknown is not healthy");
    Ok(())
}
