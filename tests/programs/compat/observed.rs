//! Compatibility tests for the interfaces that show only when the program runs: exit codes, JSON fields and metrics.

use crate::listing::Listing;
use crate::node::{Node, items, json_lines, subject};
use rustix::process::Signal;
use serde_json::{Value, json};
use std::io::{Read as _, Write as _};
use testkit::process::kill;
use zeta_bft_agent::metrics::AgentMetrics;
use zeta_bft_host::paths::Paths;
use zeta_bft_net::exposition::ExpositionFormat;
use zeta_bft_net::v1::{LookView, VoteView};

#[test]
fn exit_codes_are_kept() {
    let mut listing = Listing::default();
    let mut run = |node: &Node, situation: &str, lines: &[&str]| {
        for line in lines {
            listing.add(&format!("{situation}: {line}"), [node.run(line).status.code().unwrap().to_string()]);
        }
    };
    let mut node = Node::stopped();
    std::fs::write(node.path("empty"), "").unwrap();
    std::fs::write(node.path("garbage"), "garbage").unwrap();
    run(
        &node,
        "usage",
        &["--help", "--version", "man", "completions bash", "no-such-command", "quorum --no-such-flag"],
    );
    run(&node, "files", &["verify history.jsonl", "verify empty", "verify garbage", "verify missing"]);
    run(
        &node,
        "files",
        &["check-config garbage", "check-config missing", "keygen new.pem", "keygen etc/keys/otto.pem"],
    );
    run(&node, "stopped", &["quorum", "explain otto", "history", "hold otto --reason test"]);
    // Hide a key, so that `doctor` finds an error on any host. This is needed because the expected exit code was
    // recorded from a `doctor` run that found an error.
    let key = node.path("etc/keys/otto.pem");
    let aside = node.path("otto.pem");
    std::fs::rename(&key, &aside).unwrap();
    run(&node, "stopped", &["doctor"]);
    std::fs::rename(&aside, &key).unwrap();

    node.start();
    run(&node, "running", &["up", "history", "history otto", "explain otto", "explain unknown", "quorum unknown"]);
    run(&node, "running", &["hold unknown --reason test", "hold otto --for 0s --reason test"]);
    run(&node, "running", &["release vera --reason test"]);
    node.wait_for("healthy", |view| view["status"] == "healthy");
    run(&node, "healthy", &["quorum", "hold --all --for 1h --reason test"]);

    let first = node.signal("otto/agent", Signal::STOP);
    node.wait_for("two live vendors", |view| view["vendors_live"] == 2);
    run(&node, "one agent frozen", &["quorum"]);
    let second = node.signal("lior/agent", Signal::STOP);
    node.wait_for("one live vendor", |view| view["vendors_live"] == 1);
    run(&node, "two agents frozen", &["quorum"]);
    kill(first, Signal::CONT);
    kill(second, Signal::CONT);
    listing.assert_keeps("exit-codes");
}

#[test]
fn json_fields_are_kept() {
    let mut node = Node::stopped();
    node.start();
    node.kill_and_await_repair("otto");
    let mut listing = Listing::default();
    for command in ["quorum", "explain otto", "history", "doctor"] {
        let output = node.run(&format!("{command} --json"));
        for value in json_lines(&String::from_utf8(output.stdout).unwrap()) {
            add_fields(&mut listing, &format!("{command}: $"), &value);
        }
    }
    // List the JSON fields of these two types from their default values, because the commands above would not print
    // them. A `VoteView` exists for only milliseconds, and a `LookView` needs k3s.
    add_fields(&mut listing, "VoteView", &json!(VoteView::default()));
    add_fields(&mut listing, "LookView", &json!(LookView::default()));
    listing.assert_keeps("json");
}

fn add_fields(listing: &mut Listing, path: &str, value: &Value) {
    match value {
        Value::Object(fields) => {
            listing.add(path, fields.keys());
            fields.iter().for_each(|(key, value)| add_fields(listing, &format!("{path}.{key}"), value));
        }
        Value::Array(items) => items.iter().for_each(|item| add_fields(listing, &format!("{path}[]"), item)),
        _ => {}
    }
}

#[test]
fn metrics_are_kept() {
    let mut node = Node::stopped();
    node.start();
    let paths = Paths::below(&node.path(""));
    let mut listing = Listing::default();
    for (role, daemon) in [("warden", "warden"), ("agent", "agent-otto"), ("wrapper", "wrap-otto")] {
        add_metrics(&mut listing, role, &scrape(&node, daemon));
    }
    // Render the k3s metrics from a sample configuration, because the running node has no k3s and does not export them.
    let settings = zeta_bft_config::parse(&node.read("all-options.toml"), "all-options.toml", &paths).unwrap();
    let text = AgentMetrics::new(&settings.policy, &[], false).exposition().render(ExpositionFormat::Text);
    for line in text.lines().filter(|line| line.contains("zeta_bft_k3s_")) {
        add_metrics(&mut listing, "agent", line);
    }
    listing.assert_keeps("metrics");
}

#[test]
fn json_fields_metrics_and_exit_codes_of_posts_pages_and_the_fleet_are_kept() {
    let mut node = Node::with_features();
    let mut json = Listing::default();
    let mut metrics = Listing::default();
    let mut codes = Listing::default();

    let mut run = |node: &Node, situation: &str, lines: &[&str]| {
        for line in lines {
            let output = node.run(line);
            codes.add(&format!("{situation}: {line}"), [output.status.code().unwrap().to_string()]);
            for value in serde_json::Deserializer::from_slice(&output.stdout).into_iter().map_while(Result::ok) {
                add_fields(&mut json, &format!("{situation}: {line}: $"), &value);
            }
        }
    };

    run(&node, "stopped", &["status --json", "posts --json", "posts memory otto --json", "test-page --json"]);
    run(&node, "stopped", &["apply --dry-run", "mode sometimes", "adopt", "restore-cli unknown"]);
    run(&node, "empty log", &["diagnose k3s --role server --state failed --json"]);

    node.start();
    node.wait_for("two staffed posts", |_| node.run("posts").stdout.starts_with(b"2 of 3"));
    run(&node, "held", &["status --json", "posts --json", "history --operator --json", "targets", "test-page --json"]);
    for (role, daemon) in [("warden", "warden"), ("wrapper", "wrap-lior"), ("fleet", "fleet")] {
        add_metrics(&mut metrics, role, &scrape(&node, daemon));
    }

    json.assert_keeps("features-json");
    metrics.assert_keeps("features-metrics");
    codes.assert_keeps("features-exit-codes");
}

#[test]
fn json_fields_and_exit_codes_of_runbooks_are_kept() {
    let mut listing = Listing::default();
    let mut run = |node: &Node, situation: &str, lines: &[&str]| {
        for line in lines {
            let output = node.run(line);
            listing.add(&format!("{situation}: {line}"), [output.status.code().unwrap().to_string()]);
            for value in serde_json::Deserializer::from_slice(&output.stdout).into_iter().map_while(Result::ok) {
                add_fields(&mut listing, &format!("{situation}: {line}: $"), &value);
            }
        }
    };
    let mut node = Node::with_open_runbook("verifying");
    run(&node, "stopped", &["runbooks", "runbooks --json undo unlock-lior"]);

    // The hold keeps the transaction open.
    node.start_agents();
    node.stdout("hold otto --reason test");
    node.wait_for("the list of runbooks", |_| node.stdout("runbooks").contains("unlock-otto"));
    run(&node, "open", &["runbooks --json", "history --json", "runbooks run unknown --reason test"]);
    listing.assert_keeps("runbooks");
}

#[test]
fn json_fields_and_exit_codes_of_diagnosis_are_kept() {
    let mut listing = Listing::default();
    let mut run = |node: &Node, situation: &str, lines: &[&str]| {
        for line in lines {
            let output = node.run(line);
            listing.add(&format!("{situation}: {line}"), [output.status.code().unwrap().to_string()]);
            for value in serde_json::Deserializer::from_slice(&output.stdout).into_iter().map_while(Result::ok) {
                add_fields(&mut listing, &format!("{situation}: {line}: $"), &value);
            }
        }
    };
    let mut node = Node::with_diagnosis();
    std::fs::create_dir(node.path("cases")).unwrap();
    std::fs::write(node.path("cases/sealed.txt"), "the widget store is sealed\n").unwrap();
    std::fs::write(node.path("cases/sealed.toml"), "cause = 'Sealed.'\nmust_match = ['sealed']\n").unwrap();
    run(&node, "stopped", &["diagnose score cases --json -- tick", "diagnose score bin -- tick", "explain lior --ask"]);

    node.start_agents();
    node.wait_for("the diagnosis of a failing lior", |view| {
        let is_listed = !node.read("run/warden/diagnoses.json").is_empty();
        is_listed && subject(view, "lior")["health"] == "failing"
    });
    run(&node, "diagnosed", &["explain lior --evidence", "explain unknown --evidence", "explain unknown --ask"]);

    // The other fields depend on how far the repairs have got.
    let explained: Value = serde_json::from_slice(&node.run("explain lior --json").stdout).unwrap();
    let finished = items(&explained["diagnoses"]).iter().find(|diagnosis| diagnosis["state"] == "done");
    add_fields(&mut listing, "diagnosed: explain lior --json: $.diagnoses[]", finished.unwrap());
    add_fields(&mut listing, "diagnosed: explain lior --json: $.last_ticks", &explained["last_ticks"]);
    listing.add("diagnosed: explain lior --json: $", explained.as_object().unwrap().keys());
    listing.assert_keeps("diagnosis");
}

fn scrape(node: &Node, daemon: &str) -> String {
    let file = format!("run/{daemon}/metrics");
    node.wait_for("the metrics address", |_| !node.read(&file).is_empty());
    let mut stream = std::net::TcpStream::connect(node.read(&file).trim()).unwrap();
    stream.write_all(b"GET /metrics HTTP/1.1\r\nHost: localhost\r\nConnection: close\r\n\r\n").unwrap();
    let mut response = String::new();
    stream.read_to_string(&mut response).unwrap();
    response.split_once("\r\n\r\n").unwrap().1.to_owned()
}

/// Adds a scrape's metrics to the compatibility listing. All label names of a metric form a single entry, so adding a
/// label fails the test. That is intended, because a new label would break PromQL joins. New label values are allowed.
fn add_metrics(listing: &mut Listing, role: &str, scrape: &str) {
    let label = regex::Regex::new(r#"(\w+)="([^"]*)""#).unwrap();
    for line in scrape.lines() {
        if let Some((name, kind)) = line.strip_prefix("# TYPE ").and_then(|rest| rest.split_once(' ')) {
            listing.add(&format!("{role} {name}"), [kind]);
        } else if !line.starts_with('#') {
            let item = format!("{role} {}", line.split(['{', ' ']).next().unwrap());
            let mut labels: Vec<[&str; 2]> = label.captures_iter(line).map(|found| found.extract().1).collect();
            labels.sort_unstable();
            let names: Vec<_> = labels.iter().map(|[name, _]| *name).collect();
            listing.add(&item, [format!("{{{}}}", names.join(","))]);
            listing.add(&item, labels.iter().filter(|[name, _]| *name != "version").map(|pair| pair.join("=")));
        }
    }
}
