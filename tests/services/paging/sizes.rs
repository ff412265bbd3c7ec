//! Tests the sizes in docs/paging.md.

use crate::delivery::SPOOL;
use crate::write;
use serde_json::{Value, json};
use std::fs;
use testkit::local::{Node, Process, wait_until};
use testkit::webhook::Webhook;
use zeta_bft_status::page_text::PageText;

fn initialised(keys: &str) -> Node {
    let node = Node::new("a", keys);
    node.ask(&["init"]);
    node
}

fn notice(destination: &str, text: &str) -> Value {
    json!({ "id": 1, "destination": destination, "topic": { "cause": "test" }, "text": text, "started_ms": 1 })
}

fn spool_with(notice: &Value) -> String {
    let delivery = json!({ "notice": notice, "queued_ms": zeta_bft_host::clock::unix_ms() });
    json!({ "version": 1, "alerts": [], "queue": [delivery] }).to_string()
}

/// Starts a pager with the node's configuration and only `notice` in its queue. Returns the result of its first attempt.
fn try_deliver(node: &Node, notice: &Value) -> Result<(), String> {
    let apart = Node::new("a", "");
    fs::remove_dir_all(apart.paths.config()).unwrap();
    assert!(
        std::process::Command::new("cp")
            .arg("-a")
            .args([node.paths.config(), apart.paths.config()])
            .status()
            .unwrap()
            .success()
    );
    write(&apart, SPOOL, &spool_with(notice));

    let _pager = Process::spawn(apart.command().arg("pager"), &apart.file("log"));
    wait_until("an attempt", || !apart.file(SPOOL).exists() || apart.read("log").contains("delivery failed"));
    if apart.file(SPOOL).exists() { Err(apart.read("log")) } else { Ok(()) }
}

#[track_caller]
fn deliver(node: &Node, notice: &Value) {
    try_deliver(node, notice).unwrap();
}

fn last_text(receiver: &Webhook, pointer: &str) -> String {
    receiver.accepted().pop().unwrap().pointer(pointer).unwrap().as_str().unwrap().to_owned()
}

fn padded(text: &str, bytes: usize) -> String {
    text.to_owned() + &" ".repeat(bytes - text.len())
}

/// Sends a page of `limit` bytes, and one of a byte more. `received` returns the text of the page that has this part.
pub fn assert_cut_at(node: &Node, destination: &str, limit: usize, received: impl Fn(&str) -> String) {
    // ntfy's first line is its title.
    let headline = match destination {
        "ntfy" => "",
        "pagerduty" => "a: down | ",
        _ => "a: down\n",
    };

    for bytes in [limit, limit + 1] {
        let label = format!("{bytes}: ");
        let free = bytes - headline.len() - label.len();
        let text = "x".repeat(free % 4) + &"🔥".repeat(free / 4);
        let mut page = notice(destination, "down");
        page["fields"] = json!([{ "label": bytes.to_string(), "text": text }]);
        deliver(node, &page);

        let sent = format!("{headline}{label}{text}");
        let expected = if bytes == limit { sent } else { format!("{}…", &sent[..bytes - 4]) };
        assert_eq!(received(&label), expected, "{destination}");
    }
}

#[test]
fn a_page_is_whole_at_each_services_limit_and_cut_above_it() {
    let receiver = Webhook::new(None);
    let url = receiver.url("/");
    let node = initialised(&format!(
        "slack = 'secret'\ndiscord = 'secret'\ntelegram = 'secret'\npagerduty = '{url}'\nwebhook = '{url}'\n"
    ));
    for service in ["slack", "discord", "telegram"] {
        write(&node, &format!("etc/keys/page-{service}-url"), &receiver.url("/sendMessage?chat_id=1"));
    }
    write(&node, "etc/keys/page-pagerduty-token", "hunter2");

    for (service, limit, pointer, opening, closing) in [
        ("slack", 4000, "/text", "", ""),
        ("discord", 1992, "/content", "```\n", "\n```"),
        ("telegram", 4096, "/text", "<pre>", "</pre>"),
        ("pagerduty", 1024, "/payload/summary", "", ""),
    ] {
        assert_cut_at(&node, service, limit, |_| {
            last_text(&receiver, pointer).strip_prefix(opening).unwrap().strip_suffix(closing).unwrap().to_owned()
        });
    }
    assert_eq!(last_text(&receiver, "/payload/custom_details/text").len(), 1025);

    // The longest text, and more than the longest diagnosis.
    let text = "🔥".repeat(2048);
    let diagnosis = "\"".repeat(2048);
    for destination in ["webhook", "command"] {
        let mut longest = notice(destination, &text);
        longest["diagnosis"] = json!(diagnosis);
        deliver(&node, &longest);
    }
    let whole = format!("a: {text} | {diagnosis}");
    assert_eq!([&last_text(&receiver, "/text"), node.read("pages").trim_end()], [&whole; 2]);
}

#[test]
fn a_page_that_names_every_subject_is_cut_and_keeps_its_next_step() {
    let units: String =
        (0..58).map(|n| format!("[subjects.u{n:063}]\nkind = 'unit'\nunit = 'u{n}.service'\n")).collect();
    let mut node = initialised(&format!("webhook = 'http://127.0.0.1:1/'\n[policy]\npage_interval = '2s'\n{units}"));
    node.start(&["warden"]);
    let _pager = Process::spawn(node.command().arg("pager"), &node.file("log"));

    let queued = || {
        let spool: Value = serde_json::from_str(&node.read(SPOOL)).ok()?;
        let mut notices = spool["queue"].as_array()?.iter().map(|delivery| &delivery["notice"]);
        notices
            .find(|notice| notice["text"].as_str().is_some_and(|text| text.starts_with("no quorum: 0 of 3")))
            .cloned()
    };
    wait_until("the lost quorum is paged", || queued().is_some());
    let notice = queued().unwrap();
    let text = &serde_json::from_value::<PageText>(notice.clone()).unwrap().to_string();
    assert!((2048 - 66..=2048).contains(&text.chars().count()), "{text}");
    assert!(text.contains(",… | ") && text.contains("| Next step: Bring back each agent"), "{text}");

    wait_until("the command has it", || node.read("pages").contains(text));
}

#[test]
fn a_secret_and_a_ca_bundle_are_used_at_their_limits_and_refused_above() {
    let (receiver, ca) = Webhook::with_tls();
    let node = initialised(&format!("webhook = 'https://127.0.0.1:{}/'\n", receiver.port));
    write(&node, "etc/node.toml", &format!("{}ca = '{}'\n", node.read("etc/node.toml"), node.file("ca.pem").display()));

    let token = "t".repeat(16 * 1024);
    let bundle = padded("", (4 << 20) - ca.len() - 1) + "\n" + &ca;
    let files = [("ca.pem", &bundle), ("etc/keys/page-webhook-token", &token)];
    files.iter().for_each(|(file, text)| write(&node, file, text));
    deliver(&node, &notice("webhook", "text"));
    assert!(receiver.requests()[0].head.contains(&format!("Bearer {token}\r\n")));

    for (file, text) in files {
        write(&node, file, &format!("{text}\n"));
        let refused = try_deliver(&node, &notice("webhook", "text")).unwrap_err();
        assert!(refused.contains(&format!("larger than the limit of {} bytes", text.len())), "{refused:?}");
        write(&node, file, text);
    }
}

#[test]
fn the_queue_is_read_at_its_limit_and_set_aside_above() {
    let mut node = initialised("webhook = 'http://127.0.0.1:1/'\n");
    let spool = spool_with(&notice("webhook", "still queued"));

    write(&node, SPOOL, &padded(&spool, 32 << 20));
    node.start(&["pager"]);
    wait_until("a failed attempt is saved", || fs::metadata(node.file(SPOOL)).is_ok_and(|file| file.len() < 1 << 20));
    assert!(node.read(SPOOL).contains("still queued"));

    node.process = None;
    write(&node, SPOOL, &padded(&spool, (32 << 20) + 1));
    node.start(&["pager"]);
    wait_until("it is set aside", || node.file("pages.json.damaged").exists());
}
