//! Tests the last ticks that `explain PERSONA` shows, with a fake CLI.

use rustix::process::Signal;
use serde_json::Value;
use testkit::committee::{Config, Node, PATIENCE, TestDir, tick};
use testkit::process::kill;

const CLI: &str = r#"
echo '{"type":"assistant","message":{"content":[{"type":"tool_use","name":"Bash"},{"type":"tool_use","name":"Read"}]}}'
echo '{"type":"user","message":{"content":[{"type":"tool_result","is_error":true},{"type":"tool_result"}]}}'
echo '{"type":"result","subtype":"success","result":"'$ZETA_BFT_PERSONA' saw K3S_TOKEN=s3cret","total_cost_usd":0.25}'
"#;

fn explain(node: &Node, args: &[&str]) -> String {
    String::from_utf8(node.run(&[&["explain"], args].concat()).stdout).unwrap()
}

fn await_ticks(node: &Node, persona: &str, count: usize) -> Vec<Value> {
    let mut ticks = Vec::new();
    node.wait_until(PATIENCE, &format!("{count} ticks of {persona}"), || {
        let json: Value = serde_json::from_str(&explain(node, &[persona, "--json"])).unwrap_or_default();
        ticks = json["last_ticks"].as_array().cloned().unwrap_or_default();
        ticks.len() >= count
    });
    ticks
}

#[test]
fn the_last_ticks_are_masked_and_survive_a_restart() {
    let node = TestDir::new().up(&Config::default().persona("otto", tick(CLI, "1h")), &[]);
    await_ticks(&node, "otto", 1);
    kill(node.pid("otto"), Signal::KILL);
    assert_eq!(await_ticks(&node, "otto", 2)[0]["answer"], "otto saw K3S_TOKEN=[masked]");

    node.wait_until(PATIENCE, "the text", || {
        let text = explain(&node, &["otto"]);
        ["Z  ok, ", "2 tool calls (1 failed)", "$0.2500", "K3S_TOKEN=[masked]"].iter().all(|part| text.contains(part))
    });
}

#[test]
fn with_guard_posts_a_guests_ticks_are_shown_as_its_own() {
    let posts = "[posts]\ncount = 4\n[personas.kenji]\ntick_interval = '200ms'\n\
                 [personas.kenji.preferences]\nmodel_lines = ['anthropic']\n";
    let node = TestDir::new().up(&Config::default().persona("otto", tick(CLI, "200ms")).with(posts), &[]);

    for (persona, host) in [("otto", None), ("kenji", Some("otto"))] {
        for tick in await_ticks(&node, persona, 2) {
            assert_eq!(tick["answer"], format!("{persona} saw K3S_TOKEN=[masked]"));
            assert_eq!(tick["guest_of"].as_str(), host);
        }
    }
}
