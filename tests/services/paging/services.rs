//! Tests paging through Debian 13's ntfy, and through mocks of Slack, Discord, Telegram and PagerDuty. The mocks'
//! responses are based on each service's documentation.

use crate::{QUOTA, start, start_in, write};
use serde_json::{Value, json};
use std::process::Command;
use testkit::local::{http_get, stays_true, wait_until};
use testkit::servers::{self, Server};
use testkit::webhook::Webhook;

#[test]
fn observe_mode_pages_ntfy_for_a_broken_and_a_dead_persona() {
    let ntfy = || Command::new(servers::ntfy());
    let config =
        json!({"auth-file": "users.db", "auth-default-access": "read-only", "visitor-request-limit-burst": 10_000});
    let server = Server::start(ntfy().args(["serve", "--config=config.yml"]), &config, "--listen-http");
    let manage = |what: &str, args: &[&str]| {
        let mut command = ntfy();
        command.current_dir(&server.directory).env("NTFY_PASSWORD", "password");
        let done = command.args([what, "--config=config.yml", "add"]).args(args).output().unwrap();
        assert!(done.status.success(), "{done:?}");
        String::from_utf8([done.stdout, done.stderr].concat()).unwrap()
    };
    manage("user", &["--role=admin", "zeta"]);
    let token = manage("token", &["zeta"]).split_whitespace().find(|word| word.starts_with("tk_")).unwrap().to_owned();
    let message = |title: &str, part: &str| {
        let find = || {
            let response = http_get(&server.address, "/pages/json?poll=1");
            let mut all = response.lines().filter_map(|line| serde_json::from_str::<Value>(line).ok());
            let text = |found: &Value, key: &str| found[key].as_str().unwrap_or_default().to_owned();
            all.find(|found| text(found, "title").starts_with(title) && text(found, "message").contains(part))
        };
        wait_until(&format!("ntfy has {title}: {part}"), || find().is_some());
        find().unwrap()
    };

    let node = start_in("observe", &format!("ntfy = 'http://{}/pages'\n", server.address));
    let refused = node.run(&["test-page"]).text;
    assert!(refused.contains("ntfy: failed") && refused.contains("HTTP 403 Forbidden; check the token"), "{refused}");
    write(&node, "etc/keys/page-ntfy-token", &token);
    assert_eq!(node.ask(&["test-page"]), "ntfy: delivered\ncommand: delivered\n");
    message("", "a: test page from `zeta-bft test-page`; no action is needed");
    crate::sizes::assert_cut_at(&node, "ntfy", 4095, |start| {
        let page = message("a: ", start);
        assert!(page["attachment"].is_null(), "{page}");
        page["message"].as_str().unwrap().to_owned()
    });

    write(&node, "error", "TypeError: **größe** is undefined");
    let page = message("a: otto is failing", "Next: ");
    assert!(page["message"].as_str().unwrap().contains("in observe mode"), "{page}");
    assert!(page["message"].as_str().unwrap().ends_with("\nCause: failing"), "{page}");
    assert!(page["title"].as_str().unwrap().contains("**größe**"), "{page}");
    assert_eq!(
        (&page["priority"], &page["content_type"], &page["attachment"]),
        (&json!(4), &Value::Null, &Value::Null)
    );
    write(&node, "error", "");
    assert_eq!(message("", "a: resolved: otto works again")["tags"], json!(["white_check_mark"]));

    node.kill(&["wrap", "lior"]);
    assert!(message("a: lior is down", "Next: ")["title"].as_str().unwrap().ends_with(": killed by signal 9"));
    assert!(!node.read("log").contains(&token));
}

#[test]
fn pages_follow_each_services_format_and_rate_limit_and_are_resolved() {
    let [slack, discord, telegram, pagerduty, revoked] = [(); 5].map(|()| Webhook::new(None));
    let node = start(&format!(
        "slack = 'secret'\ndiscord = 'secret'\ntelegram = 'secret'\npagerduty = '{}'\nwebhook = '{}'\n",
        pagerduty.url("/v2/enqueue"),
        revoked.url("/")
    ));
    write(&node, "etc/keys/page-slack-url", &slack.url("/services/hunter2"));
    write(&node, "etc/keys/page-discord-url", &discord.url("/api/webhooks/1/hunter2"));
    write(&node, "etc/keys/page-telegram-url", &telegram.url("/bot1:hunter2/sendMessage?chat_id=-100"));
    write(&node, "etc/keys/page-pagerduty-token", "hunter2");
    slack.answer_once(429, "Retry-After: 5\r\n", "rate_limited");
    discord.answer_once(
        429,
        "Retry-After: 4500\r\n",
        r#"{"message": "rate limited", "retry_after": 4.5, "global": false}"#,
    );
    telegram.answer_once(429, "", r#"{"ok": false, "error_code": 429, "parameters": {"retry_after": 5}}"#);
    pagerduty.answer(202);
    revoked.answer(410);
    let all_have = |count| [&slack, &discord, &telegram, &pagerduty].iter().all(|to| to.accepted().len() == count);

    write(&node, "error", &format!("{QUOTA} @everyone <!channel>"));
    wait_until("each has the page", || all_have(1));
    for service in [&slack, &discord, &telegram] {
        let requests = service.requests();
        assert!(requests[1].at.saturating_since(requests[0].at).as_secs() >= 5, "{requests:?}");
    }
    let text = |service: &Webhook, at: usize, field: &str| service.accepted()[at][field].as_str().unwrap().to_owned();
    assert!(text(&slack, 0, "text").contains("@\u{200b}everyone &lt;\u{200b}!channel&gt;"));
    assert_eq!(slack.accepted()[0]["mrkdwn"], false);
    assert!(discord.requests()[0].head.starts_with("POST /api/webhooks/1/hunter2?wait=true "));
    assert!(text(&discord, 0, "content").starts_with("```\na: otto is blocked"));
    assert_eq!(discord.accepted()[0]["allowed_mentions"], json!({"parse": []}));
    assert!(telegram.requests()[0].head.starts_with("POST /bot1:hunter2/sendMessage "));
    assert!(text(&telegram, 0, "text").starts_with("<pre>a: otto is blocked"));
    assert_eq!(telegram.accepted()[0]["chat_id"], -100);
    let trigger = pagerduty.requests().remove(0);
    let fields = ["/routing_key", "/event_action", "/payload/source", "/payload/severity", "/payload/component"];
    assert_eq!(
        json!(fields.map(|field| trigger.body.pointer(field))),
        json!(["hunter2", "trigger", "a", "warning", "otto"])
    );
    assert!(!trigger.head.contains("hunter2"), "{trigger:?}");

    wait_until("the rejected page is shown", || node.run(&["status"]).text.contains("HTTP 410 Gone"));
    stays_true(1, "it is not retried like an outage", || {
        revoked.requests().windows(2).all(|pair| pair[1].at.saturating_since(pair[0].at).as_secs() >= 10)
    });

    write(&node, "error", "");
    wait_until("each has the resolved notice", || all_have(2));
    for (service, field) in [(&slack, "text"), (&discord, "content"), (&telegram, "text")] {
        assert!(text(service, 1, field).contains("a: resolved: otto works again after "));
    }
    let resolve = json!({"routing_key": "hunter2", "dedup_key": trigger.body["dedup_key"], "event_action": "resolve"});
    assert_eq!(pagerduty.accepted()[1], resolve);
    assert!(!node.read("log").contains("hunter2"));
}
