//! Tests five real CLIs with their presets, as one committee with q = 3, against the mock API.
//!
//! Budgets, cool-downs and repair steps are the defaults from `init`. All phases of the test share one node, to save
//! start-up time.

use serde_json::Value;
use std::fmt::Write as _;
use std::time::Duration;
use testkit::system::lab::{Unavailable, await_true};
use testkit::system::node::Node;
use testkit::system::stage::Stage;
use testkit::system::vendors::{self, MODULES, mock};
use zeta_bft_host::clock;

super::tests! {
    five_real_clis_report_api_failures_without_a_restart_and_a_damaged_one_is_rolled_back,
}

struct Persona {
    name: &'static str,
    vendor: &'static str,
    harness: &'static str,
    model: &'static str,
}

const PERSONAS: [Persona; 5] = [
    Persona { name: "otto", vendor: "anthropic", harness: "claude", model: "claude-sonnet-4-5" },
    Persona { name: "lior", vendor: "google-gemini", harness: "gemini", model: "gemini-2.5-flash" },
    Persona { name: "vera", vendor: "openai", harness: "codex", model: "gpt-5" },
    Persona { name: "alexa", vendor: "alibaba-qwen", harness: "qwen", model: "qwen3-coder-plus" },
    Persona { name: "riven", vendor: "xai-grok", harness: "grok", model: "grok-4" },
];
const QUORUM: usize = 3;
/// Pairs of a mock API mode and the reason that agents must report. The reasons all differ, so a verdict left from the
/// previous mode cannot pass the check.
const API_FAILURES: [(&str, &str); 4] =
    [("quota", "quota"), ("expired_login", "auth"), ("overloaded", "vendor_down"), ("retired_model", "setup")];
/// The npm prefix in lior's home.
const PREFIX: &str = "/var/lib/zeta/lior/.local";
const TIMEOUT: Duration = Duration::from_secs(240);

fn five_real_clis_report_api_failures_without_a_restart_and_a_damaged_one_is_rolled_back(
    stage: &'static Stage,
) -> Result<(), Unavailable> {
    let node = start_committee(stage)?;
    await_all(&node, "ok", "tick_ok");
    for Persona { name, .. } in PERSONAS {
        let created = node.file(&format!("/var/lib/zeta/{name}/repaired")).exists();
        assert!(created, "{name} has full permissions but did not run the model's shell command");
    }
    api_failures_block_without_a_restart(&node);
    ticks_leave_no_sessions(&node);
    only_root_and_the_personas_user_see_its_ticks(&node);
    a_damaged_cli_is_rolled_back(&node);
    Ok(())
}

fn api_failures_block_without_a_restart(node: &Node) {
    let invocations = || PERSONAS.map(|persona| node.unit(&format!("zeta-{}.service", persona.name)).run().to_owned());
    let before = invocations();
    for (mode, reason) in API_FAILURES {
        mock::serve(node, mode);
        await_all(node, "blocked", reason);
        assert_ne!(node.quorum().code, 0, "{mode}");
    }
    mock::serve(node, "ok");
    await_all(node, "ok", "tick_ok");
    assert_eq!(invocations(), before);
    assert_eq!(PERSONAS.map(|persona| node.intents(persona.name)), [0; 5]);
}

/// Each persona has had at least six ticks. Only a running one may have a session.
fn ticks_leave_no_sessions(node: &Node) {
    for sessions in [
        "otto/.claude/projects/*/*.jsonl",
        "otto/.claude/session-env/*",
        "lior/.gemini/tmp/*/chats/*",
        "vera/.codex/sessions/*/*/*/*",
        "alexa/.qwen/projects/*/chats/*",
        "riven/.grok/sessions/*/*/",
    ] {
        let list = format!("ls -d /var/lib/zeta/{sessions}");
        poll(&format!("at most one {sessions}"), || node.exec(&["sh", "-c", &list]).out.lines().count() <= 1);
    }
}

fn only_root_and_the_personas_user_see_its_ticks(node: &Node) {
    let explain = |user| node.exec_as(user, &["zeta-bft", "explain", "otto"]).out;
    for user in ["root", "zeta-otto"] {
        poll(&format!("{user} sees otto's ticks"), || explain(user).contains(" tokens, $"));
    }
    poll("vera is refused", || explain("zeta-vera").contains("Only root and the persona's user"));

    let log = "/var/lib/zeta/otto/.local/state/zeta-bft-last-ticks/otto/otto.list";
    assert_eq!(node.ask(&["stat", "--format=%U %a", log]).trim(), "zeta-otto 700");
    assert!(node.exec_as("zeta-otto", &["zeta-bft", "ticks", "otto", "last"]).out.contains("Answer:"));
    for command in [["ticks", "otto"], ["pause", "vera"], ["tick", "vera"]] {
        let refused = node.exec_as("zeta-vera", &["sh", "-c", &format!("zeta-bft {} 2>&1", command.join(" "))]);
        assert!(refused.out.contains("hint: run it with sudo"), "{}", refused.out);
    }
}

fn a_damaged_cli_is_rolled_back(node: &Node) {
    let manifest = node.file("/var/lib/zeta/lior/.zeta-bft-rollback/lior/manifest.json");
    poll("lior has a last-known-good copy", || manifest.exists());
    let package = format!("{PREFIX}/lib/node_modules/@google/gemini-cli");
    node.exec_as("zeta-lior", &["sh", "-c", &format!("rm {package}/bundle/gemini-*.js")]).expect_ok();
    poll("lior is failing", || shows(node.quorum().subject("lior"), "failing", "cli_broken"));
    poll("explain shows the error", || node.exec(&["zeta-bft", "explain", "lior"]).out.contains("Cannot find module"));
    await_all(node, "ok", "tick_ok");
    // This is lior's second outage, so its page stays open for twice the time in between.
    poll("the page has resolved", || node.quorum().code == 0);

    node.ask(&["diff", "-rq", &format!("{MODULES}/@google/gemini-cli"), &package]);
    assert_eq!(node.ask(&["find", PREFIX, "!", "-user", "zeta-lior"]), "");
    let history = node.history();
    let rollback = history.iter().rfind(|entry| entry["subject"] == "lior" && entry["action"] == "run");
    let rollback = rollback.expect("a receipt for the rollback");
    assert!(rollback["detail"].as_str().is_some_and(|detail| detail.contains("restored")), "{rollback}");
    let voters = rollback["voters"].as_array().expect("a list of voters");
    assert!(voters.len() >= QUORUM, "{rollback}");
    for Persona { name, .. } in PERSONAS.iter().filter(|persona| persona.name != "lior") {
        assert_eq!(node.intents(name), 0, "{name}");
    }
    node.verify();
}

/// Boots a node and grows its committee from three to five, as docs/configuration.md describes.
fn start_committee(stage: &'static Stage) -> Result<Node, Unavailable> {
    let machine = stage.with_committee_under(&[&vendors::layer(&stage.lab)?])?;
    machine.prepare("/etc/zeta-bft/conf.d/50-presets.toml", &config())?;
    mock::install(&machine)?;
    machine.boot()?;
    let node = Node::on(machine);
    assert_eq!(node.ask(&["ip", "route"]), "", "the CLIs must have no route out");

    mock::serve(&node, "shell");
    for Persona { name, harness, .. } in PERSONAS {
        mock::configure_cli(&node, name, harness);
    }

    // Install the CLI in the same layout as `npm install --global --prefix ~/.local`.
    let install = format!(
        "mkdir -p {PREFIX}/bin {PREFIX}/lib/node_modules && cp -R {MODULES}/@google {PREFIX}/lib/node_modules && \
         cp -P /usr/bin/gemini {PREFIX}/bin"
    );
    node.exec_as("zeta-lior", &["sh", "-c", &install]).expect_ok();

    for name in ["alexa", "riven"] {
        node.ask(&["zeta-bft", "keygen", &format!("/etc/zeta-bft/keys/{name}.pem")]);
    }
    node.ask(&["zeta-bft", "roster", "sign", "--operator-key", "/etc/zeta-bft/keys/operator.pem"]);
    node.ask(&["zeta-bft", "check-config"]);
    node.ask(&["zeta-bft", "init", "--refresh"]);

    node.ask(&["systemctl", "enable", "--now", "zeta-bft.target"]);
    node.await_until("five live vendors", || node.quorum().view["vendors_live"] == PERSONAS.len());
    assert_eq!(node.quorum().view["threshold"], QUORUM);
    Ok(node)
}

fn config() -> String {
    let mut config = format!("mode = 'act'\nf = 2\nq = {QUORUM}\n");
    for Persona { name, vendor, harness, model } in PERSONAS {
        let _ = writeln!(
            config,
            "[personas.{name}]\nvendor = '{vendor}'\nharness = '{harness}'\nmodel = '{model}'\nprompt = 'say ok'\n\
             permissions = 'full'\ntick_interval = '5s'\nblocked_retry_max = '5s'"
        );
        if name == "lior" {
            let _ = writeln!(config, "program = '{PREFIX}/bin/gemini'");
        }
    }
    config
}

/// Whether a subject in `quorum --json` has this health, with a quorum of agents giving this reason.
fn shows(subject: &Value, health: &str, reason: &str) -> bool {
    let verdicts = subject["verdicts"].as_array().into_iter().flatten();
    subject["health"] == health && verdicts.filter(|verdict| verdict["reason"] == reason).count() >= QUORUM
}

#[track_caller]
fn await_all(node: &Node, health: &str, reason: &str) {
    poll(&format!("all personas are {health} ({reason})"), || {
        let quorum = node.quorum();
        PERSONAS.iter().all(|persona| shows(quorum.subject(persona.name), health, reason))
    });
}

/// Waits for a condition, polling slowly to leave the CPU to the CLIs.
#[track_caller]
fn poll(what: &str, mut holds: impl FnMut() -> bool) {
    let started = clock::now();
    let held = await_true(TIMEOUT, || {
        std::thread::sleep(Duration::from_millis(500));
        holds()
    });
    assert!(held, "not within {TIMEOUT:?}: {what}");
    eprintln!("vendor presets: {what} after {:.0?}", clock::now().saturating_since(started));
}
