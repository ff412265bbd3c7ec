//! Tests `zeta-bft ack` on a node that repeats its pages every few seconds.

use crate::delivery::SPOOL;
use crate::{LOGIN, QUOTA, configure, start, write};
use serde_json::Value;
use testkit::local::{Node, wait_until};
use testkit::webhook::Webhook;

const ACKNOWLEDGED: &str = "the page about otto is acknowledged by ";

fn texts(webhook: &Webhook) -> Vec<String> {
    webhook.accepted().iter().map(|notice| notice["text"].as_str().unwrap().to_owned()).collect()
}

fn status(node: &Node) -> String {
    node.run(&["status"]).text
}

#[test]
fn an_acknowledged_page_sends_no_reminder_after_a_reboot_but_its_news_and_its_end() {
    let [webhook, pagerduty] = [(); 2].map(|()| Webhook::new(None));
    let urls = format!("webhook = '{}'\npagerduty = '{}'\n", webhook.url("/"), pagerduty.url("/"));
    let mut node = start(&format!("{urls}[policy]\npage_interval = '3s'\n"));
    write(&node, "etc/keys/page-pagerduty-token", "hunter2");
    let about = |part: &str| texts(&webhook).iter().filter(|text| text.contains(part)).count();
    let reminders = || about("a: reminder: otto ");

    write(&node, "error", QUOTA);
    wait_until("two reminders", || reminders() >= 2);
    assert_eq!(about("| To stop reminders: `zeta-bft ack otto`"), 1);

    for (args, code, part) in [
        (&["ack", "lior"][..], 1, "no open page names `lior`; open: otto"),
        (&["ack", "--undo"], 1, "no page is acknowledged"),
        (&["ack", "--for", "12months"], 2, "1 s to 30 days"),
        (&["ack", "--for", "12M"], 2, "`M` is ambiguous"),
        (&["ack", "--reason", "a\nb"], 1, "one non-empty line"),
        (&["ack", "Otto", "--reason", "until Monday"], 0, "\n  otto is blocked"),
        (&["ack", "--undo"], 0, "No longer acknowledged:\n  otto is blocked"),
        (&["ack", "--reason", "until Monday"], 0, "Acknowledged until 2"),
        (&["status"], 1, "Z: until Monday"),
        (&["test-page", "--digest"], 1, ACKNOWLEDGED),
    ] {
        let ran = node.run(args);
        assert!(ran.code == code && ran.text.contains(part), "{args:?}: {ran:?}");
    }

    let is_saved = |spool: String| spool.contains("until Monday") && spool.contains("\"queue\":[]");
    wait_until("it is saved, and no reminder is on its way", || is_saved(node.read(SPOOL)));
    node.process = None;
    std::fs::remove_dir_all(node.file("run")).unwrap();
    node.start_up();
    let before = (reminders(), pagerduty.accepted().len());
    wait_until("PagerDuty gets its reminders", || pagerduty.accepted().len() >= before.1 + 3);
    assert_eq!(reminders(), before.0, "{:#?}", texts(&webhook));
    assert!(status(&node).contains(ACKNOWLEDGED), "{}", status(&node));

    write(&node, "error", LOGIN);
    wait_until("the news pages, and is repeated", || about("not logged in") >= 2);
    assert!(!status(&node).contains(ACKNOWLEDGED));

    node.ask(&["ack", "otto"]);
    write(&node, "error", "");
    wait_until("it is resolved", || about("a: resolved: otto works again") > 0);
}

#[test]
fn a_restart_of_up_keeps_the_outage_and_its_acknowledgement_on_a_node_without_a_destination() {
    let mut node = configure("a", "act", "[policy]\npage_interval = '3s'\n");
    // After the restart, the wrapper runs for a while before its first tick fails.
    let config = node.read("etc/node.toml").replace("test ! -s", "sleep 3; test ! -s");
    let lines: Vec<_> =
        config.lines().filter(|line| *line != "[page]" && !line.contains("ZETA_BFT_PAGE_TEXT")).collect();
    write(&node, "etc/node.toml", &lines.join("\n"));
    node.start_committee();

    write(&node, "error", LOGIN);
    wait_until("its page is open", || node.run(&["ack", "otto"]).code == 0);
    node.process = None;
    node.start_up();

    let is_listed = |kind: &str| {
        let explained: Value = serde_json::from_str(&node.run(&["explain", "otto", "--json"]).text).unwrap_or_default();
        explained["problems"].as_array().is_some_and(|problems| problems.iter().any(|problem| problem["kind"] == kind))
    };
    wait_until("it is blocked and acknowledged", || is_listed("blocked") && is_listed("acknowledged"));
    node.process = None;

    let record: Value = serde_json::from_str(&node.read("state/warden/outages.json")).unwrap();
    let outages = record["subjects"]["otto"]["outages"].as_array().unwrap();
    assert_eq!(outages.len(), 1, "{outages:#?}");
}
