//! Tests the daily digest, with mocks of the services and a constructed CLI.

use crate::write;
use serde_json::{Value, json};
use std::fs;
use std::os::unix::fs::PermissionsExt as _;
use testkit::local::{Node, stays_true, wait_until};
use testkit::webhook::Webhook;
use zeta_bft_core::protocol::types::{DAY, millis};
use zeta_bft_host::clock;

/// It makes `up` look at the schedule every few seconds.
const FAST: &str = "[policy]\npage_interval = '10s'\n";
const CLI: &str = r#"#!/bin/sh
if [ "$1" = --version ]; then echo '1.0.0 (Claude Code)'; exit; fi
echo '{"type":"result","subtype":"success","num_turns":1,"total_cost_usd":0.25,"usage":{"input_tokens":900,"output_tokens":100},
"result":"'$ZETA_BFT_PERSONA' tells @here of K3S_TOKEN=s3cret"}' | tr -d '\n'; echo
"#;

/// A node whose personas tick once after each start. Only otto has a brief and no permissions.
fn with_models(tables: &str) -> Node {
    let node = Node::new("a", tables);
    write(&node, "claude", CLI);
    fs::set_permissions(node.file("claude"), fs::Permissions::from_mode(0o755)).unwrap();

    let preset = format!("harness = 'claude'\nprogram = '{}'\ntick_interval = '1h'", node.file("claude").display());
    let mut config = node.read("etc/node.toml");
    for keys in ["brief = true", "brief = true\npermissions = 'edit'", ""] {
        config = config.replacen("command = [\"/bin/date\"]", &format!("{preset}\n{keys}"), 1);
    }
    write(&node, "etc/node.toml", &config);
    node
}

fn await_digest(node: &Node, parts: &[&str]) -> String {
    let mut text = String::new();
    wait_until(&format!("the digest has {parts:?}"), || {
        text = node.run(&["test-page", "--digest"]).text;
        parts.iter().all(|part| text.contains(part))
    });
    text
}

#[test]
fn the_digest_has_repairs_holds_counts_across_a_restart_and_only_a_harmless_report() {
    let node = with_models("").started();
    let counts = |name| format!("\n{name}: 1 good tick, 0 failed, 1000 tokens, $0.25");
    await_digest(&node, &[&counts("otto"), &counts("lior"), &counts("vera"), "no outage, repair or reboot; nothing"]);

    node.kill(&["wrap", "otto"]);
    await_digest(
        &node,
        &["\notto was down for ", "restart: helped", "\notto: 2 good ticks, 0 failed, 2000 tokens, $0.50"],
    );

    node.ask(&["hold", "vera", "--reason", "new disk"]);
    let text = await_digest(&node, &["1 outage, 1 repair; 1 open problem", ": vera is held by ", "new disk"]);
    assert!(text.contains(r#": "otto tells @\u200bhere of K3S_TOKEN="#) && !text.contains("s3cret"), "{text}");
    assert!(text.contains("no destination takes the digest"), "{text}");
    assert_eq!(text.matches("Its model wrote").count(), 1, "{text}");

    for persona in ["lior", "vera"] {
        let published = node.read(&format!("run/wrap-{persona}/day.json"));
        assert!(published.contains("\"good\":1") && !published.contains("tells"), "{published}");
    }
    assert!(!node.read("pages").contains("digest"));
}

#[test]
fn guard_posts_ticks_are_counted_and_reported_too() {
    let node = with_models("[posts]\n").started();
    let text = await_digest(&node, &["otto tells", "\nlior: 1 good tick", "\nvera: 1 good tick"]);
    assert_eq!(text.matches("Its model wrote").count(), 1, "{text}");
}

#[test]
fn a_test_digest_reaches_people_quietly_and_opens_no_incident() {
    let [ntfy, chats, incidents, webhook] = [(); 4].map(|()| Webhook::new(None));
    let node = Node::new(
        "a",
        &format!(
            "ntfy = '{}'\nslack = 'secret'\ndiscord = 'secret'\ntelegram = 'secret'\nwebhook = '{}'\n\
             pagerduty = '{2}'\nalertmanager = '{2}'\n",
            ntfy.url("/topic"),
            webhook.url("/"),
            incidents.url("/")
        ),
    );
    let config = node
        .read("etc/node.toml")
        .replace("echo \"$ZETA_BFT_PAGE_TEXT\"", "echo \"$ZETA_BFT_PAGE_STATUS $ZETA_BFT_PAGE_TEXT\"");
    write(&node, "etc/node.toml", &config);
    let node = node.started();
    for service in ["slack", "discord", "telegram"] {
        write(&node, &format!("etc/keys/page-{service}-url"), &chats.url("/sendMessage?chat_id=1"));
    }
    write(&node, "etc/keys/page-pagerduty-token", "hunter2");

    let printed = node.ask(&["test-page", "--digest"]);
    assert!(printed.contains("a: digest since "), "{printed}");
    assert!(printed.contains("\n\nntfy: delivered\nslack: delivered\ndiscord: delivered\ntelegram: delivered\n"));
    assert!(ntfy.requests()[0].head.to_lowercase().contains("\r\npriority: low\r\n"));
    assert_eq!(chats.accepted().iter().filter(|body| body.to_string().contains("a: digest since ")).count(), 3);
    assert_eq!((webhook.requests().len(), node.read("pages")), (0, String::new()));

    write(&node, "etc/node.toml", &format!("{config}webhook_digest = true\ncommand_digest = true\n"));
    node.ask(&["test-page", "--digest", "--json"]);
    let body = webhook.accepted().remove(0);
    assert_eq!(json!([body["status"], body["cause"], body["severity"]]), json!(["digest", "digest", "info"]));
    assert!(node.read("pages").starts_with("digest a: digest since "));
    assert!(incidents.requests().is_empty());
}

#[test]
fn a_digest_that_was_missed_is_sent_once_and_a_hanging_one_delays_no_page() {
    let webhook = Webhook::new(None);
    let keys = format!("webhook = '{}'\nwebhook_digest = true\ncommand_digest = true\n{FAST}", webhook.url("/"));
    let node = crate::configure("a", "act", &keys);

    // The time of day is hours away, so that only the missed digest is due.
    let time = jiff::Timestamp::from_second(clock::since_unix_epoch().as_secs().cast_signed() + 6 * 3600).unwrap();
    let time = time.to_zoned_datetime(jiff::tz::TimeZone::system()).strftime("%H:%M");
    let hangs = format!(
        "echo \"$ZETA_BFT_PAGE_STATUS\" >>{}; test $ZETA_BFT_PAGE_STATUS != digest || exec sleep 40; echo \"$ZETA_BFT_PAGE_TEXT\"",
        node.file("runs").display()
    );
    let config = node.read("etc/node.toml").replace("echo \"$ZETA_BFT_PAGE_TEXT\"", &hangs);
    write(&node, "etc/node.toml", &format!("page_digest = '{time}'\n{config}"));
    let last_ms = clock::unix_ms() - millis(3 * DAY);
    write(&node, "digest.json", &json!({ "last_ms": last_ms }).to_string());

    let node = node.started();
    let digests = || webhook.accepted().into_iter().filter(|body| body["status"] == "digest").collect::<Vec<Value>>();
    wait_until("the missed digest", || digests().len() == 1 && node.read("runs") == "digest\n");
    let covers_from: jiff::Timestamp = digests()[0]["started_at"].as_str().unwrap().parse().unwrap();
    assert_eq!(covers_from.as_millisecond(), last_ms.cast_signed());

    write(&node, "error", crate::LOGIN);
    wait_until("the command gets a page", || node.read("pages").contains("otto"));
    assert!(node.read("digest.json").contains("command"), "the digest's command has ended");

    wait_until("the command has ended", || !node.read("digest.json").contains("command"));
    stays_true(10, "no second digest is sent", || digests().len() == 1);
}
