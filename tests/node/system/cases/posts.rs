//! Tests guard posts, the services that schedule the personas' ticks, on a systemd node. The real claude and codex run
//! against mock APIs.

mod operations;
mod upkeep;

use operations::{
    memory_survives_a_killed_wrapper_and_the_documented_backup_and_clone,
    separate_users_can_share_a_checkout_and_a_frozen_persona_does_not_fail_over,
};
use serde_json::Value;
use std::time::Duration;
use testkit::system::lab::{Unavailable, await_true};
use testkit::system::node::Node;
use testkit::system::stage::Stage;
use testkit::system::vendors::{self, mock};
use upkeep::status_names_a_full_disk_and_an_old_version_until_they_are_fixed;

super::tests! {
    a_persona_fails_over_from_claude_to_codex_and_back_with_its_memory,
    memory_survives_a_killed_wrapper_and_the_documented_backup_and_clone,
    separate_users_can_share_a_checkout_and_a_frozen_persona_does_not_fail_over,
    status_names_a_full_disk_and_an_old_version_until_they_are_fixed,
}

const CONFIG: &str = "
mode = 'act'
[posts.failover]
retry = '2s'
retry_max = '4s'
min_stay = '5s'
[personas.otto]
harness = 'claude'
model = 'claude-sonnet-4-5'
prompt = 'say ok'
permissions = 'full'
tick_interval = '4s'
[personas.otto.preferences]
model_lines = ['anthropic', 'openai']
harnesses = ['claude', 'codex']
min_tier = 'high'
[personas.vera]
harness = 'codex'
permissions = 'full'
tick_interval = '1h'
[personas.lior]
command = ['/bin/echo', 'output of lior']
tick_interval = '2s'
[model_lines.openai.tiers]
high = { model = 'gpt-5' }
";

/// A script that shows what a command run by a model can read. The mock API tells each CLI to run `date`, and this
/// script is installed under that name, first in PATH. It logs its user and its findings in the persona's memory
/// directory.
const MODELS_COMMAND: &str = r#"#!/bin/sh
[ -n "$ZETA_BFT_MEMORY" ] || exec /usr/bin/date "$@"
login=hidden
if cat /var/lib/zeta/otto/login >/dev/null 2>&1 || [ -n "$ANTHROPIC_API_KEY" ]; then login=readable; fi
state=hidden
if ls /var/lib/zeta-bft/posts >/dev/null 2>&1; then state=readable; fi
before=$(tail -n 1 "$ZETA_BFT_MEMORY/log" 2>/dev/null | cut -d' ' -f1)
echo "$(id -un) as $GIT_AUTHOR_NAME after ${before:-nothing}: login $login, state $state" >>"$ZETA_BFT_MEMORY/log"
"#;

fn a_persona_fails_over_from_claude_to_codex_and_back_with_its_memory(
    stage: &'static Stage,
) -> Result<(), Unavailable> {
    let node = start(stage)?;
    await_memory(&node, "zeta-otto as otto after nothing: login readable, state hidden");
    let wrappers = || ["otto", "vera"].map(|name| node.unit(&format!("zeta-{name}.service")).run().to_owned());
    let before = wrappers();

    mock::serve(&node, "shell anthropic=overloaded");
    await_memory(&node, "zeta-vera as otto after zeta-otto: login hidden, state hidden");
    await_why(&node, "failover: anthropic is down");

    node.ask(&["systemctl", "disable", "zeta-otto.service"]);
    await_why(&node, "the unit of otto is stopped or disabled");
    node.ask(&["systemctl", "enable", "zeta-otto.service"]);

    mock::serve(&node, "shell");
    await_memory(&node, "zeta-otto as otto after zeta-vera: login readable, state hidden");
    await_why(&node, "home assignment");
    assert_eq!((wrappers(), node.history().len()), (before, 0));
    assert!(node.ask(&["journalctl", "-u", "zeta-guard-post-1.service", "-o", "cat"]).contains("output of lior"));

    let status = || node.ask(&["systemctl", "show", "--value", "--property=StatusText", "zeta-guard-post-1.service"]);
    node.await_until("the status line of a post", || status().contains("lior works on "));

    let post = node.unit("zeta-guard-post-1.service");
    node.signal("zeta-guard-post-1.service", "KILL");
    node.await_replaced("zeta-guard-post-1.service", &post);
    node.ask(&["systemctl", "stop", "zeta-guard-post-3.service", "zeta-otto.service"]);
    poll(&node, "vera moves from the stopped post to otto's", || json(&node, &[])["posts"][1]["persona"] == "vera");
    node.holds_for(Duration::from_secs(6), "post 3 stays stopped", || !node.unit("zeta-guard-post-3.service").runs());
    assert_eq!(node.quorum().view["posts"]["count"], 3);
    Ok(())
}

fn start(stage: &'static Stage) -> Result<Node, Unavailable> {
    let machine = stage.with_committee_under(&[&vendors::layer(&stage.lab)?])?;
    machine.prepare("/etc/zeta-bft/conf.d/50-posts.toml", CONFIG)?;
    machine.prepare("/usr/local/bin/date", MODELS_COMMAND)?;
    mock::install(&machine)?;
    machine.boot()?;
    let node = Node::on(machine);
    assert_eq!(node.ask(&["ip", "route"]), "", "the CLIs must have no route out");
    node.ask(&["chmod", "755", "/usr/local/bin/date"]);
    mock::serve(&node, "shell");
    mock::configure_cli(&node, "otto", "claude");
    mock::configure_cli(&node, "vera", "codex");
    node.exec_as("zeta-otto", &["touch", "/var/lib/zeta/otto/login"]).expect_ok();
    node.ask(&["zeta-bft", "check-config"]);
    node.ask(&["systemctl", "stop", "zeta-bft.target"]);
    node.ask(&["zeta-bft", "init", "--refresh"]);
    node.ask(&["systemctl", "enable", "--now", "zeta-bft.target"]);
    Ok(node)
}

fn json(node: &Node, args: &[&str]) -> Value {
    serde_json::from_str(&node.exec(&[&["zeta-bft", "posts", "--json"], args].concat()).out).unwrap_or_default()
}

#[track_caller]
fn await_memory(node: &Node, line: &str) {
    poll(node, line, || {
        let Some(latest) = json(node, &["memory", "otto"]).as_array_mut().and_then(Vec::pop) else { return false };
        let version = json(node, &["memory", "otto", "--show", &latest["number"].to_string()]);
        version["files"]["log"].as_str().is_some_and(|log| log.contains(line))
    });
}

#[track_caller]
fn await_why(node: &Node, why: &str) {
    poll(node, why, || json(node, &[])["posts"][1]["why"] == why);
}

/// Waits up to 3 minutes for a condition. Polls only once a second, to leave the CPU to the vendor CLIs.
#[track_caller]
fn poll(node: &Node, what: &str, mut holds: impl FnMut() -> bool) {
    let held = await_true(Duration::from_secs(180), || {
        std::thread::sleep(Duration::from_secs(1));
        holds()
    });
    let log = "zeta-bft posts; cat /var/lib/zeta-bft/posts/memory/otto/*.json | tail -c 4000; journalctl -n 60 -o cat -u 'zeta-guard-post-[23].*'";
    assert!(held, "never happened: {what}\n{}", node.sh(log));
}
