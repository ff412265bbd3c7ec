//! Tests that one incident is one page, and that a late page says what has become of it.

use crate::delivery::SPOOL;
use crate::{LOGIN, start, write};
use serde_json::Value;
use testkit::local::{Node, stays_true, wait_until};
use testkit::webhook::Webhook;

fn texts(webhook: &Webhook, status: &str) -> Vec<String> {
    let notices = webhook.accepted().into_iter().filter(|notice| notice["status"] == status);
    notices.map(|notice| notice["text"].as_str().unwrap().to_owned()).collect()
}

/// A page's start time, without its age, and its steps.
fn since_and_tried(page: &str) -> [&str; 2] {
    let field = |label: &str| page.split(" | ").find_map(|field| field.strip_prefix(label)).expect(page);
    [field("Since: ").split(' ').next().unwrap(), field("Tried: ")]
}

fn listed(node: &Node) -> Option<[String; 2]> {
    let status: Value = serde_json::from_str(&node.run(&["status", "--json"]).text).ok()?;
    let problem =
        status["problems"].as_array()?.iter().find(|it| it["subject"] == "otto" && it["kind"] == "failing")?;
    Some([problem["since"].as_str()?.to_owned(), problem["tried"].as_str()?.to_owned()])
}

#[test]
fn an_incident_is_one_page_across_restarts_and_the_next_has_its_own_start_and_steps() {
    let webhook = Webhook::new(None);
    let mut node = start(&format!("webhook = '{}'\n[[personas.otto.ladder]]\naction = 'restart'\n", webhook.url("/")));
    write(&node, "error", "Error: Cannot find module");
    wait_until("it pages", || !texts(&webhook, "firing").is_empty() && node.read(SPOOL).contains("\"queue\":[]"));
    let first = texts(&webhook, "firing").remove(0);
    let (headline, rest) = first.split_once(" | ").unwrap();
    assert!(headline.starts_with("a: otto is failing") && rest.starts_with("Repair: "), "{first}");
    assert!(headline.ends_with(": ticks fail, \"Error: Cannot find module\""), "{first}");
    assert_eq!(since_and_tried(&first)[1], "restart");

    node.kill(&["warden"]);
    wait_until("the next warden lists the fault", || listed(&node).is_some());

    // Only the state directory survives a reboot.
    node.process = None;
    std::fs::remove_dir_all(node.file("run")).unwrap();
    node.start_up();
    wait_until("so does the one after a reboot", || listed(&node).is_some());
    assert_eq!(listed(&node).unwrap(), since_and_tried(&first));
    stays_true(5, "there is one page", || webhook.accepted().len() == 1);

    write(&node, "error", "");
    wait_until("it is resolved", || !texts(&webhook, "resolved").is_empty());
    let resolved = texts(&webhook, "resolved");
    assert!(resolved.len() == 1 && resolved[0].starts_with("a: resolved: otto works again after "), "{resolved:?}");

    // The incident ends at about the time of that notice.
    stays_true(5, "nothing more is sent", || webhook.accepted().len() == 2);
    write(&node, "error", LOGIN);
    wait_until("the next fault pages", || texts(&webhook, "firing").len() == 2);
    let second = texts(&webhook, "firing").remove(1);
    let [since, tried] = since_and_tried(&second);
    assert!(since > since_and_tried(&first)[0] && tried == "nothing", "{second}");
    for part in ["not logged in", "| Action: a person must act | Next step: "] {
        assert!(second.contains(part), "{second}");
    }
}

#[test]
fn a_page_whose_fault_ended_before_delivery_says_so() {
    let webhook = Webhook::new(None);
    webhook.answer(503);
    let node = start(&format!("webhook = '{}'\n", webhook.url("/")));
    write(&node, "error", LOGIN);
    wait_until("a delivery fails", || !webhook.requests().is_empty());
    write(&node, "error", "");
    wait_until("the fault is over", || node.read(SPOOL).contains("\"alerts\":[]"));

    webhook.answer(200);
    node.ask(&["test-page"]);
    wait_until("the page and its end arrive", || !texts(&webhook, "resolved").is_empty());
    // The test page can arrive before or after it.
    let page = texts(&webhook, "firing").into_iter().rfind(|text| text.contains("otto")).unwrap();
    assert!(page.starts_with("a: ended before this page was delivered: otto is blocked: not logged in"), "{page}");
    assert!(page.contains(" | Ended: 2") && page.ends_with(" | Action: none needed"), "{page}");
}

#[test]
fn a_personas_second_fault_pages_although_only_its_error_line_differs() {
    let webhook = Webhook::new(None);
    let blocks = "[[personas.otto.patterns]]\nregex = 'loading config'\nreason = 'setup'\n";
    let node = start(&format!("webhook = '{}'\n{blocks}", webhook.url("/")));
    for file in ["first", "second"] {
        write(&node, "error", &format!("Error loading config {file}.json"));
        let is_named = || texts(&webhook, "firing").last().is_some_and(|page| page.contains(&format!("{file}.json")));
        wait_until("the last page names the file", is_named);
    }

    let reasons: Vec<_> = webhook.accepted().iter().map(|page| page["reason"].clone()).collect();
    assert_eq!(reasons, ["setup", "setup"]);
}
