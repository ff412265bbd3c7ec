//! Tests `[diagnosis]` from a fault to the update of its page. The real claude and codex CLIs call the mock API.

use serde_json::Value;
use std::fs;
use testkit::system::lab::Unavailable;
use testkit::system::node::{Config, Node, PERSONAS};
use testkit::system::outcomes::setup::listen_in;
use testkit::system::stage::Stage;
use testkit::system::vendors::{self, mock};
use testkit::webhook::Webhook;

super::tests! {
    real_claude_and_codex_explain_a_page_and_bad_answers_leave_it_intact,
}

/// One service for each question.
const SERVICES: [&str; 4] = ["shop", "mail", "wiki", "chat"];
/// A service that cannot start while one of its archives is damaged. The mock reports every word `MARK-...` that reaches
/// it, and only `MARK-log` may.
const SERVICE: &str = "[Service]\nStateDirectory=%N\nWorkingDirectory=/var/lib/%N\nEnvironment=LICENCE=MARK-environment\n\
    ExecStart=/bin/sh /usr/local/bin/serve --token MARK-argument\n";
const PROGRAM: &str = "cat /usr/local/share/chatter\n\
    echo MARK-log; echo connecting with password=MARK-password; journalctl --sync\n\
    test ! -e data.gz || gzip --test data.gz || { journalctl --sync; exit 1; }\nexec sleep infinity\n";
const ERROR: &str = "data.gz: unexpected end of file";
const SETTINGS: &str = r#"
[personas.otto]
harness = "claude"
permissions = "full"
prompt = "MARK-tick"
tick_interval = "1h"
[personas.vera]
harness = "codex"
model = "gpt-5"
permissions = "full"
prompt = "MARK-tick"
tick_interval = "1h"
[diagnosis]
personas = ["otto", "vera"]
"#;
/// Asks the collector for the evidence of the open request, as an agent does.
const FETCH_EVIDENCE: &str = r#"
const [{ id }] = require("/run/zeta-bft/warden/diagnosis-requests.json");
net.connect("/run/zeta-bft/checks/evidence.sock").end(JSON.stringify({ diagnosis: { id } })).pipe(process.stdout);
"#;
/// The metrics ports of otto's and vera's wrappers.
const WRAPPER_PORTS: [u16; 2] = [9476, 9477];

/// A log that fills the evidence document. No two lines are alike, and each has text that grows when it is escaped.
pub(super) fn chatter() -> String {
    let letters = || ('g'..='z').map(String::from);
    let words = letters().flat_map(|first| letters().map(move |second| format!("{first}{second}")));
    words.map(|word| format!("loaded {word} {}\n", "🔥 \"é\" \\ 語 ".repeat(6))).collect()
}

/// Checks that a document is within a few lines of its limit, 24 KiB.
#[track_caller]
pub(super) fn assert_is_full(evidence: &str) {
    assert!((23 * 1024..=24 * 1024).contains(&evidence.len()), "{} bytes:\n{evidence}", evidence.len());
}

fn real_claude_and_codex_explain_a_page_and_bad_answers_leave_it_intact(
    stage: &'static Stage,
) -> Result<(), Unavailable> {
    let (node, webhook) = start(stage)?;

    both_models_explain(&node, &webhook, "shop");

    let diagnosis = diagnose(&node, &webhook, "mail", "anthropic=misquote:unexpected openai=garble:unexpected");
    assert_no_answer(&diagnosis, "otto", "dropped", "not in the evidence");
    assert_no_answer(&diagnosis, "vera", "dropped", "JSON");

    let diagnosis = diagnose(&node, &webhook, "wiki", "anthropic=quota openai=quote:unexpected");
    assert_no_answer(&diagnosis, "otto", "failed", "429");
    node.await_until("an update with vera's answer alone", || notices(&webhook, "wiki").len() >= 2);

    // Count before `apply`, because a restarted warden pages again.
    for (service, updates) in [("shop", 1), ("mail", 0), ("wiki", 1)] {
        assert_one_page(&node, &webhook, service, updates);
    }

    // Shorten the time limit only now, so that no answer above depends on the host's speed. otto may still be
    // blocked by its quota, and is then not asked.
    apply(&node, "70-limit", "diagnosis.time_limit = '3s'")?;
    let diagnosis = diagnose(&node, &webhook, "chat", "anthropic=silent openai=silent");
    assert_no_answer(&diagnosis, "vera", "failed", "within");
    assert_one_page(&node, &webhook, "chat", 0);
    Ok(())
}

#[track_caller]
fn assert_one_page(node: &Node, webhook: &Webhook, service: &str, updates: usize) {
    let notices = notices(webhook, service);
    assert_eq!(notices.len(), 1 + updates, "{notices:#?}");

    let page = &notices[0];
    assert!(page["status"] == "firing" && page["cause"] == "ladder_spent", "{page:#}");
    assert!(page["update"] != true && page["diagnosis"].is_null(), "{page:#}");
    assert_eq!(node.starts(&format!("{service}.service")), 2, "a diagnosis causes no repair");
}

fn both_models_explain(node: &Node, webhook: &Webhook, service: &str) {
    let tokens_before = WRAPPER_PORTS.map(|port| input_tokens(node, port));
    mock::serve(node, "quote:unexpected");

    break_and_await_page(node, webhook, service);
    await_diagnosis(node, service, "asking");
    other_users_get_no_evidence(node, service);
    node.signal("vendor.service", "CONT");

    let diagnosis = await_diagnosis(node, service, "done");
    assert_eq!(diagnosis["same_evidence"], true, "{diagnosis:#}");

    node.await_until("the page and its update", || notices(webhook, service).len() >= 2);
    let notices = notices(webhook, service);
    let update = &notices[1];
    assert_eq!(update["update"], true, "{update:#}");
    for field in ["status", "cause", "started_at", "severity"] {
        assert_eq!(update[field], notices[0][field], "{field}");
    }
    assert!(text(&update["diagnosis"]).starts_with("Model output"), "{update:#}");

    // The CLIs always offer these tools. None of them can access the node.
    for (persona, tools) in [("otto", "DeferredToolPlaceholder,StructuredOutput"), ("vera", "request_user_input")] {
        let answer = entry_of(&diagnosis["answers"], persona);
        assert_eq!(answer["cause"], format!("saw [MARK-log] with tools [{tools}]"));
        assert!(text(&answer["evidence"][0]).contains(ERROR), "{answer:#}");
        assert!(text(&update["diagnosis"]).contains(tools), "{update:#}");
    }

    for (port, before) in WRAPPER_PORTS.into_iter().zip(tokens_before) {
        node.await_until("the question's tokens are counted", || input_tokens(node, port) > before);
    }
}

fn other_users_get_no_evidence(node: &Node, service: &str) {
    let explain = ["zeta-bft", "explain", service, "--evidence"];
    let fetch = ["node", "--eval", FETCH_EVIDENCE];
    let search = ["sh", "-c", "grep -rs MARK-log /run/zeta* /var/lib/zeta* /tmp"];
    let evidence = node.ask(&explain);
    assert!(evidence.contains("MARK-log"));
    assert_is_full(&evidence);
    assert!(node.exec_as("zeta-bft-otto", &fetch).expect_ok().contains("MARK-log"));

    for user in ["daemon", "zeta-lior"] {
        for command in [&explain[..], &fetch, &search] {
            let done = node.exec_as(user, command);
            assert!(!done.out.contains("MARK-log"), "{user}: {done}");
        }
    }
}

/// Breaks a service while the mock is in `modes`, and returns the finished diagnosis.
fn diagnose(node: &Node, webhook: &Webhook, service: &str, modes: &str) -> Value {
    mock::serve(node, &format!("ok {modes}"));
    break_and_await_page(node, webhook, service);
    node.signal("vendor.service", "CONT");
    await_diagnosis(node, service, "done")
}

/// Stops the mock first, which proves that the page waits for no model. The caller lets the mock continue.
fn break_and_await_page(node: &Node, webhook: &Webhook, service: &str) {
    node.signal("vendor.service", "STOP");
    node.sh(&format!("gzip </etc/passwd | head -c 100 >/var/lib/{service}/data.gz")).expect_ok();
    node.ask(&["systemctl", "restart", service]);
    node.await_until("the page", || !notices(webhook, service).is_empty());
}

/// Waits until `explain --json` has a diagnosis in `state`, and returns it.
fn await_diagnosis(node: &Node, service: &str, state: &str) -> Value {
    let mut diagnosis = Value::Null;
    node.await_until(&format!("the diagnosis of {service} is {state}"), || {
        let explained = node.exec(&["zeta-bft", "explain", service, "--json"]);
        let explained: Value = serde_json::from_str(&explained.out).unwrap_or_default();
        diagnosis = explained["diagnoses"][0].clone();
        diagnosis["state"] == state
    });
    diagnosis
}

#[track_caller]
fn assert_no_answer(diagnosis: &Value, persona: &str, result: &str, why: &str) {
    let entry = entry_of(&diagnosis["no_answer"], persona);
    assert!(entry["result"] == result && text(&entry["why"]).contains(why), "{persona}: {diagnosis:#}");
}

fn entry_of<'a>(list: &'a Value, persona: &str) -> &'a Value {
    list.as_array().into_iter().flatten().find(|entry| entry["persona"] == persona).unwrap_or(&Value::Null)
}

fn text(value: &Value) -> &str {
    value.as_str().unwrap_or_default()
}

/// What the receiver got about a service, in order. A repeated delivery of one notice counts once.
fn notices(webhook: &Webhook, service: &str) -> Vec<Value> {
    let mut notices = webhook.accepted();
    notices.retain(|notice| notice["subject"] == service);
    notices.dedup_by_key(|notice| notice["id"].clone());
    notices
}

fn input_tokens(node: &Node, port: u16) -> u64 {
    let metrics = node.ask(&["curl", "-sf", &format!("http://127.0.0.1:{port}/metrics")]);
    let count = |line: &str| line.split_once("tick_tokens_total{kind=\"input\"} ")?.1.parse().ok();
    metrics.lines().find_map(count).expect("a count of input tokens")
}

/// Starts a node without `[diagnosis]`, then turns it on with `apply`.
fn start(stage: &'static Stage) -> Result<(Node, Webhook), Unavailable> {
    let machine = stage.with_committee_under(&[&vendors::layer(&stage.lab)?])?;
    mock::install(&machine)?;
    machine.prepare("/usr/local/bin/serve", PROGRAM)?;
    machine.prepare("/usr/local/share/chatter", &chatter())?;

    let guard = |config: Config, name| config.service(name, SERVICE, "ladder = [{ action = 'page' }]");
    let node = Node::set_up(machine, &SERVICES.into_iter().fold(Config::acting(), guard))?;
    assert_eq!(node.ask(&["ip", "route"]), "", "the CLIs must have no route out");
    node.await_healthy();

    let webhook = listen_in(&node)?;
    mock::configure_cli(&node, "otto", "claude");
    mock::configure_cli(&node, "vera", "codex");
    apply(&node, "60-diagnosis", &format!("page.webhook = '{}'\n{SETTINGS}", webhook.url("/")))?;

    node.await_until("healthy personas", || {
        let quorum = node.quorum();
        PERSONAS.iter().all(|name| quorum.subject(name)["health"] == "ok")
    });
    Ok((node, webhook))
}

/// Adds a file to `conf.d`, and applies it.
fn apply(node: &Node, name: &str, settings: &str) -> Result<(), Unavailable> {
    mock::serve(node, "ok");
    fs::write(node.file(&format!("/etc/zeta-bft/conf.d/{name}.toml")), settings)?;
    node.ask(&["zeta-bft", "apply"]);
    Ok(())
}
