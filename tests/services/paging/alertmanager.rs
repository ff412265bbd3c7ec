//! Page delivery to Debian's Alertmanager.

use crate::{LOGIN, QUOTA, start, write};
use serde_json::{Value, json};
use testkit::local::{http_get, stays_true, wait_until};
use testkit::servers::Server;
use testkit::webhook::Webhook;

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
    let labels = json!({"alertname": "ZetaBftPage", "severity": "critical", "cluster": "zeta", "node": "a", "cause": "environment",
                        "subject": "otto", "reason": "quota"});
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
        ends_at.as_second().unsigned_abs() <= zeta_bft::clock::unix().as_secs()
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
