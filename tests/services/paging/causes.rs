//! Tests that pages follow the table of causes.

use crate::{OVERLOADED, start, write};
use serde_json::Value;
use testkit::local::{Node, stays_true, wait_until};
use testkit::webhook::Webhook;

fn firing(webhook: &Webhook, cause: &str) -> Vec<Value> {
    webhook.accepted().into_iter().filter(|page| page["cause"] == cause && page["status"] == "firing").collect()
}

#[test]
fn lasting_problems_page_and_repeat_and_stuck_pages_stop_the_heartbeat() {
    let webhook = Webhook::new(None);
    let monitor = Webhook::new(None);
    let node = start(&format!(
        "webhook = '{}'\nheartbeat = '{}'\nheartbeat_interval = '1s'\n[policy]\npage_interval = '4s'\n",
        webhook.url("/"),
        monitor.url("/")
    ));
    let shipped = node.read("etc/node.toml");
    write(&node, "etc/node.toml", &format!("page_severities = false\n{shipped}"));
    write(&node, "error", OVERLOADED);
    wait_until("the outage pages", || {
        firing(&webhook, "environment").iter().any(|page| page["severity"] == "critical")
    });

    // Turn severities on, make the page command fail, and then break the configuration.
    let valid = shipped.replace("echo \"$ZETA_BFT_PAGE_TEXT\"", "exit 9");
    write(&node, "etc/node.toml", &valid);
    wait_until("the edit is saved", || node.read("state/last-valid-config.json").contains("exit 9"));
    write(&node, "etc/node.toml", &format!("typo = 1\n{valid}"));
    wait_until("the typo pages twice", || firing(&webhook, "config_invalid").len() >= 2);
    assert_eq!(firing(&webhook, "config_invalid")[0]["severity"], "warning");
    wait_until("the webhook hears of the command", || !firing(&webhook, "pages_undelivered").is_empty());

    let is_paused = || node.read("log").contains("heartbeats are paused, because no destination accepts pages");
    assert!(!is_paused());
    webhook.answer(503);
    wait_until("the heartbeat is withheld", is_paused);
    wait_until("status says so", || node.run(&["status"]).text.contains("the heartbeat is withheld"));
    let beats = monitor.requests().len();
    stays_true(3, "no heartbeat arrives", || monitor.requests().len() == beats);

    webhook.answer(200);
    wait_until("the heartbeat resumes", || monitor.requests().len() > beats);
}

#[test]
fn the_pager_starts_without_a_valid_configuration_and_pages_about_the_file() {
    let patterns = "{ regex = 'x', reason = 'auth' },".repeat(201);
    let too_many_patterns = format!("[personas.otto]\npatterns = [{patterns}]\n");

    let running = [too_many_patterns.as_str(), "mode = act\n"].map(|fault| {
        let webhook = Webhook::new(None);
        let mut node = Node::new("a", &format!("webhook = '{}'\n", webhook.url("/")));
        node.ask(&["init"]);
        std::fs::create_dir_all(node.paths.conf_d()).unwrap();
        write(&node, "etc/conf.d/edit.toml", fault);
        write(&node, "state/last-valid-config.json", "{");
        node.start(&["pager"]);
        (webhook, node)
    });

    for (webhook, mut node) in running {
        wait_until("the file pages", || !firing(&webhook, "config_invalid").is_empty());
        let page = firing(&webhook, "config_invalid").remove(0);
        assert!(page["text"].to_string().contains("conf.d/edit.toml") && page["severity"] == "critical", "{page}");

        node.process = None;
        write(&node, "etc/conf.d/edit.toml", "");
        node.start_up();
        let is_resolved = |end: &Value| end["cause"] == "config_invalid" && end["status"] == "resolved";
        wait_until("the page is resolved", || webhook.accepted().iter().any(is_resolved));
    }
}

#[test]
fn up_pages_about_a_warden_that_cannot_start_and_resolves_the_page() {
    let webhook = Webhook::new(None);
    let node = start(&format!("webhook = '{}'\n[policy]\npage_interval = '20s'\n", webhook.url("/")));
    let key = node.read("etc/keys/warden.pem");
    std::fs::write(node.paths.warden_key(), "").unwrap();
    node.kill(&["warden"]);
    wait_until("the warden pages", || !firing(&webhook, "warden_down").is_empty());
    let text = firing(&webhook, "warden_down")[0]["text"].to_string();
    assert!(text.contains("warden.pem is not an Ed25519") && text.contains("otto"), "{text}");

    std::fs::write(node.paths.warden_key(), key).unwrap();
    let is_resolved = |page: &Value| page["cause"] == "warden_down" && page["status"] == "resolved";
    wait_until("the page is resolved", || webhook.accepted().iter().any(is_resolved));
    assert_eq!(firing(&webhook, "warden_down").len(), 1);
}
