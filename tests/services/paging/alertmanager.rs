//! Page delivery to Debian's Alertmanager.

use crate::{LOGIN, OVERLOADED, QUOTA, configure, start, write};
use serde_json::{Value, json};
use std::fs;
use std::process::Command;
use testkit::local::{http_get, stays_true, wait_until};
use testkit::servers::Server;
use testkit::webhook::Webhook;

const DEBIANS_FILE: &str = "etc/prometheus/alertmanager.yml";
const DEBIANS_EXAMPLE: &str = "usr/share/doc/prometheus-alertmanager/examples/ha/alertmanager.yml";

fn from_package(file: &str) -> Value {
    let path = testkit::debian::unpack("prometheus-alertmanager", None).join(file);
    serde_norway::from_str(&fs::read_to_string(path).unwrap()).unwrap()
}

fn from_guide() -> Value {
    let guide = fs::read_to_string(testkit::in_repository("docs/paging.md")).unwrap();
    serde_norway::from_str(guide.split("```").find_map(|block| block.strip_prefix("yaml\n")).unwrap()).unwrap()
}

/// The labels of each alert that was notified with this status.
fn notified_labels(receiver: &Webhook, status: &str) -> Vec<Value> {
    let alerts = receiver.accepted().into_iter().flat_map(|body| body["alerts"].as_array().unwrap().clone());
    alerts.filter(|alert| alert["status"] == status).map(|alert| alert["labels"].clone()).collect()
}

#[test]
fn a_critical_page_mutes_no_other_nodes_warning_with_debians_files_or_the_guides() {
    let setups = [from_package(DEBIANS_FILE), from_package(DEBIANS_EXAMPLE), from_guide()].map(|config| {
        let receiver = Webhook::new(None);
        (Server::alertmanager_with(config, &receiver.url("/")), receiver)
    });
    let urls = json!(setups.iter().map(|(server, _)| format!("http://{}", server.address)).collect::<Vec<_>>());

    let page = |name: &str, error: &str, severity: &str| {
        let mut node = configure(name, "act", &format!("alertmanager = {urls}\n[policy]\npage_interval = '10s'\n"));
        node.start_committee();
        write(&node, "error", error);

        let is_the_page = |labels: &Value| labels["node"] == name && labels["severity"] == severity;
        wait_until(&format!("each Alertmanager notifies of {name}'s {severity} page"), || {
            setups.iter().all(|(_, receiver)| notified_labels(receiver, "firing").iter().any(is_the_page))
        });
    };
    // The first node's alert stays open after it has stopped.
    page("a", LOGIN, "critical");
    page("b", OVERLOADED, "warning");

    let [.., (_, guides)] = &setups;
    let group = guides.accepted().pop().unwrap()["groupLabels"].take();
    assert_eq!(group, json!({"cluster": "zeta", "node": "b", "subject": "otto"}));
}

#[test]
fn the_alerts_that_release_0_6_0_opened_are_resolved_and_not_opened_again() {
    let recorded = |name: &str| {
        fs::read_to_string(testkit::in_repository(&format!("tests/fixtures/released/0.6.0/files/{name}"))).unwrap()
    };
    let receiver = Webhook::new(None);
    let alertmanager = Server::alertmanager_with(from_package(DEBIANS_FILE), &receiver.url("/"));
    let url = format!("http://{}/api/v2/alerts", alertmanager.address);

    // The last request about lior has its page and the news. Without their times, the alerts are open from now on.
    let requests = recorded("alertmanager.jsonl");
    let request = requests.lines().rfind(|request| request.contains(r#""subject":"lior""#)).unwrap();
    let opened: Vec<Value> = serde_json::from_str(request).unwrap();
    let opened: Vec<_> = opened.iter().map(|alert| alert["labels"].clone()).collect();
    let alerts = Value::from_iter(opened.iter().map(|labels| json!({ "labels": labels })));
    let post = Command::new("curl").args(["--silent", "--fail", "--json", &alerts.to_string(), &url]).status();
    assert!(post.unwrap().success() && opened.len() == 2);
    let has_all = |status| opened.iter().all(|labels| notified_labels(&receiver, status).contains(labels));
    wait_until("they are notified", || has_all("firing"));

    let mut node = configure("node-1", "act", &format!("alertmanager = '{url}'\n"));
    write(&node, "etc/node.toml", &node.read("etc/node.toml").replacen("\"zeta\"", "\"compat\"", 1));
    node.start_committee();
    node.process = None;
    write(&node, "state/warden/pages.json", &recorded("pages-news.json"));
    node.start_up();

    wait_until("they are resolved", || has_all("resolved"));
    let all = ["firing", "resolved"].map(|status| notified_labels(&receiver, status)).concat();
    assert!(all.iter().all(|labels| labels["subject"] != "lior" || opened.contains(labels)), "{all:?}");
}

#[test]
fn each_alert_keeps_firing_in_alertmanager_until_it_is_resolved() {
    let receiver = Webhook::new(None);
    let alertmanager = Server::alertmanager(&receiver.url("/"));
    let address = &alertmanager.address;
    let firing = || {
        let response = http_get(address, "/api/v2/alerts?filter=subject%3Dotto");
        serde_json::from_str::<Vec<Value>>(response.lines().last().unwrap()).unwrap()
    };
    let notified = || {
        let word = |value: &Value| value.as_str().unwrap_or("test").to_owned();
        let line = |body: &Value| format!("{} {}", word(&body["commonLabels"]["reason"]), word(&body["status"]));
        receiver.accepted().iter().map(line).collect::<Vec<_>>()
    };

    let node = start(&format!("alertmanager = 'http://{address}/'\n"));
    assert_eq!(node.ask(&["test-page"]), "alertmanager: delivered\ncommand: delivered\n");
    wait_until("the test is notified", || notified() == ["test firing"]);
    write(&node, "error", QUOTA);
    wait_until("the quota is notified", || notified() == ["test firing", "quota firing"]);
    let alert = firing().remove(0);
    let labels = json!({"alertname": "ZetaBftPage", "severity": "warning", "cluster": "zeta", "node": "a", "cause": "environment",
                        "subject": "otto", "reason": "quota", "service": "a/otto", "instance": "a/otto"});
    assert_eq!(alert["labels"], labels);
    assert!(alert["annotations"]["description"].as_str().unwrap().contains(QUOTA), "{alert}");
    stays_true(3, "it outlives resolve_timeout", || firing().len() == 1);

    write(&node, "error", LOGIN);
    wait_until("the login is notified within the quota's hour", || notified().contains(&"auth firing".to_owned()));
    write(&node, "error", "");
    wait_until("both are resolved", || notified().iter().filter(|line| line.ends_with("resolved")).count() == 2);
    assert_eq!((firing().len(), notified().len()), (0, 5));
    let pages = node.read("pages");
    assert!(pages.lines().count() == 3 && pages.contains(": not logged in") && !pages.contains("resolved"), "{pages}");

    write(&node, "error", QUOTA);
    wait_until("a recurrence is notified within the hour", || {
        notified().get(5).is_some_and(|line| line == "quota firing")
    });
}

#[test]
fn alertmanager_forwards_a_new_request_under_the_same_cause_and_resolves_nothing_early() {
    let receiver = Webhook::new(None);
    let alertmanager = Server::alertmanager(&receiver.url("/"));
    let labels = |status: &str| {
        let notified = receiver.accepted().into_iter().filter(|body| body["status"] == status);
        notified.map(|body| body["commonLabels"].clone()).collect::<Vec<_>>()
    };

    let ladder = "[[personas.otto.ladder]]\naction = 'restart'\n";
    let node = start(&format!("alertmanager = 'http://{}/'\n{ladder}", alertmanager.address));
    write(&node, "error", "Error: Cannot find module");
    wait_until("a person is asked", || labels("firing").len() == 1);

    node.ask(&["release", "otto", "--reason", "test"]);
    wait_until("the next repair fails, and a person is asked again", || labels("firing").len() == 2);
    let mut expected = labels("firing").remove(0);
    expected["update"] = json!("1");
    assert_eq!(labels("firing")[1], expected);
    stays_true(3, "nothing is resolved", || labels("resolved").is_empty());

    write(&node, "error", "");
    wait_until("both are resolved", || labels("resolved").len() == 2);
}

/// This test uses mock Alertmanagers, so that it can inspect each request.
#[test]
fn each_alertmanager_gets_the_resolved_notice_repeatedly_even_if_another_is_down() {
    let down = Webhook::new(None);
    let up = Webhook::new(None);
    down.answer(503);
    let node = start("alertmanager = ['secret', 'secret']\n");
    write(&node, "etc/keys/page-alertmanager-url", &down.url("/"));
    assert!(node.run(&["test-page"]).text.contains("page-alertmanager-url must hold 2 lines"));
    write(&node, "etc/keys/page-alertmanager-url", &format!("{}\n\n{}\n", down.url("/"), up.url("/prefix")));
    let is_resolved = |body: &Value| {
        let ends_at: jiff::Timestamp = body[0]["endsAt"].as_str().unwrap().parse().unwrap();
        ends_at.as_second().unsigned_abs() <= zeta_bft_host::clock::since_unix_epoch().as_secs()
    };
    let resolved = |alertmanager: &Webhook| alertmanager.accepted().iter().filter(|body| is_resolved(body)).count();

    write(&node, "error", QUOTA);
    wait_until("the second has the page", || up.accepted().len() == 1 && !down.requests().is_empty());
    assert!(up.requests()[0].head.starts_with("POST /prefix/api/v2/alerts ") && resolved(&up) == 0);
    write(&node, "error", "");
    wait_until("the second has the resolved notice twice", || resolved(&up) >= 2);
    assert_eq!(
        up.accepted().iter().filter(|body| !is_resolved(body)).count(),
        1,
        "retries to the first do not fire it again"
    );

    down.answer(200);
    assert_eq!(node.ask(&["test-page"]), "alertmanager: delivered\nalertmanager-2: delivered\ncommand: delivered\n");
    wait_until("the first catches up", || resolved(&down) >= 1);
}
