//! Tests the guide's rules for the real claude, codex and gemini, in files that only root can write.

use std::time::Duration;
use testkit::system::lab::{Unavailable, await_true};
use testkit::system::node::Node;
use testkit::system::stage::Stage;
use testkit::system::vendors::{self, mock};

super::tests! {
    the_guides_rules_deny_a_command_and_are_reported_if_they_do_not_load,
}

const GUIDE: &str = include_str!("../../../../docs/personas.md");
const TIMEOUT: Duration = Duration::from_secs(300);
const CLIS: [(&str, &str); 3] = [("otto", "claude"), ("vera", "codex"), ("lior", "gemini")];
const CONFIG: &str = r#"
mode = "act"
[personas]
otto = { permissions = "full", prompt = "work", tick_interval = "3s" }
vera = { permissions = "full", prompt = "work", tick_interval = "3s", model = "gpt-5" }
lior = { permissions = "full", prompt = "work", tick_interval = "3s", model = "gemini-2.5-flash" }
"#;

fn the_guides_rules_deny_a_command_and_are_reported_if_they_do_not_load(
    stage: &'static Stage,
) -> Result<(), Unavailable> {
    let node = start(stage)?;
    let has_run = |persona| node.file(&format!("/var/lib/zeta/{persona}/ran")).exists();
    for (persona, _) in CLIS {
        await_output(&node, &["zeta-bft", "explain", persona], "(1 failed)");
        assert!(!has_run(persona), "{persona}");
    }
    assert!(!node.file("/etc/claude-code/managed-settings.json").exists(), "only the unit sees its rules");

    node.sh("cd /etc/persona-rules; chmod 600 otto/*; truncate -s 25 vera/rules/* lior/policies/*").expect_ok();
    await_output(&node, &["zeta-bft", "status", "--json"], "/etc/claude-code/managed-settings.json");
    await_output(&node, &["zeta-bft", "status", "--json"], "Policy file error in deny.toml");
    await_output(&node, &["zeta-bft", "explain", "vera"], "/etc/codex/rules/deny.rules");

    node.sh("find /etc/persona-rules -type f -delete; systemctl restart zeta-vera").expect_ok();
    for (persona, _) in CLIS {
        assert!(await_true(TIMEOUT, || has_run(persona)), "without its rule, {persona} runs the command");
        assert_eq!(node.intents(persona), 0, "{persona}");
    }
    Ok(())
}

fn start(stage: &'static Stage) -> Result<Node, Unavailable> {
    let machine = stage.with_committee_under(&[&vendors::layer(&stage.lab)?])?;
    machine.prepare("/etc/zeta-bft/conf.d/50-ticks.toml", CONFIG)?;
    mock::install(&machine)?;
    machine.boot()?;

    let node = Node::on(machine);
    assert_eq!(node.ask(&["ip", "route"]), "", "the CLIs must have no route out");
    mock::serve(&node, "script");
    for (persona, cli) in CLIS {
        mock::configure_cli(&node, persona, cli);
        node.sh(&format!("echo 'touch ran' >/var/lib/zeta/{persona}/work.sh")).expect_ok();
    }

    // The mock's command is `sh work.sh`.
    let (_, section) = GUIDE.split_once("### Restrict a persona").expect("the guide's section");
    let example = section.split("```").find_map(|block| block.strip_prefix("sh\n")).expect("the guide's example");
    node.sh(&format!("set -e\n{}", example.replace("terraform", "sh"))).expect_ok();
    node.ask(&["systemctl", "enable", "--now", "zeta-bft.target"]);
    Ok(node)
}

/// Polls slowly, to leave the CPU to the CLIs.
#[track_caller]
fn await_output(node: &Node, command: &[&str], text: &str) {
    let mut output = String::new();
    let is_shown = await_true(TIMEOUT, || {
        std::thread::sleep(Duration::from_secs(1));
        output = node.exec(command).out;
        output.contains(text)
    });
    assert!(is_shown, "no {text:?} in: {output}");
}
