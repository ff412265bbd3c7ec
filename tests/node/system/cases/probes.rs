//! Probes that are wrong, or that cannot run in the agents' real sandbox.

use testkit::system::lab::Unavailable;
use testkit::system::node::{Config, Node, WATCH};
use testkit::system::stage::Stage;

super::tests! {
    a_probe_that_cannot_run_or_never_passed_causes_no_restart,
    a_probes_failures_add_up_although_systemd_keeps_reloading,
}

const SLEEPER: &str = "[Service]\nExecStart=/bin/sleep infinity\n";

fn probe(target: &str) -> String {
    format!(
        "probe = {{ {target}, interval = \"500ms\", timeout = \"2s\", failures = 2, grace = \"0s\", slow_start = \"0s\" }}"
    )
}

#[track_caller]
fn await_explained(node: &Node, subject: &str, texts: &[&str]) {
    let mut explained = String::new();
    let found = testkit::system::lab::await_true(testkit::system::node::PATIENCE, || {
        explained = node.ask(&["zeta-bft", "explain", subject]);
        texts.iter().all(|text| explained.contains(text))
    });
    assert!(found, "expected {texts:?} in:\n{explained}");
}

fn paged(node: &Node, cause: &str) -> bool {
    node.exec(&["journalctl", "-q", "-u", "zeta-bft-warden.service", "-g", &format!("cause=\"{cause}\"")]).ok()
}

fn a_probe_that_cannot_run_or_never_passed_causes_no_restart(stage: &'static Stage) -> Result<(), Unavailable> {
    let machine = stage.with_committee()?;
    let allowed = "[Service]\nExecPaths=/usr/bin/test\n";
    machine.prepare("/etc/systemd/system/zeta-bft-agent@.service.d/probe.conf", allowed)?;
    let config = Config::acting()
        .service("allowed", SLEEPER, &probe(r#"exec = ["/usr/bin/test", "-d", "/run"]"#))
        .service("forbidden", SLEEPER, &probe(r#"exec = ["/usr/bin/true"]"#))
        .service("removed", SLEEPER, &probe(r#"exec = ["/usr/lib/check"]"#))
        .service("mistyped", SLEEPER, &probe(r#"tcp = "127.0.0.1:8009""#));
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
    node.holds_for(WATCH, "nothing is restarted", || {
        ["forbidden", "removed", "mistyped"].iter().all(|name| node.intents(name) == 0)
    });
    assert_ne!(node.quorum().code, 0, "unknown is not healthy");

    // The probes were configured behind `apply`'s back, so only now are their programs allowed.
    node.exec_within(testkit::system::node::PATIENCE * 3, &["zeta-bft", "apply"]).expect_ok();
    await_explained(&node, "forbidden", &["forbidden: healthy"]);
    Ok(())
}

fn a_probes_failures_add_up_although_systemd_keeps_reloading(stage: &'static Stage) -> Result<(), Unavailable> {
    let keys = r#"probe = { exec = ["/usr/bin/test", "!", "-e", "/run/broken"], interval = "5s", failures = 3, grace = "0s", slow_start = "0s" }"#;
    let node = Node::with(stage, &Config::acting().service("shop", SLEEPER, keys))?;
    node.exec_within(testkit::system::node::PATIENCE * 3, &["zeta-bft", "apply"]).expect_ok();
    node.await_healthy();

    node.sh("systemd-run sh -c 'while sleep 2; do systemctl daemon-reload; done' && touch /run/broken").expect_ok();
    node.await_until("its restart", || node.intents("shop") > 0);
    Ok(())
}
