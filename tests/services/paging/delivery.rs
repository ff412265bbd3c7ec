//! Tests page delivery: retries, the on-disk spool, secrets and the test page.

use crate::{QUOTA, start, write};
use rustls::pki_types::pem::PemObject as _;
use rustls::pki_types::{CertificateDer, PrivateKeyDer};
use serde_json::json;
use std::process::Command;
use testkit::local::{Node, http_get, wait_until};
use testkit::webhook::Webhook;

pub const SPOOL: &str = "pages.json";
/// The saved pages (`pages.json`), constructed. The first is left over when `[posts]` is removed from the
/// configuration. An earlier release saved the second, so its secret is not masked.
const OPEN_PAGES: &str = r#"{"version":1,"queue":[],"alerts":[
    {"topic":{"cause":"few_vendors","subject":null,"reason":null},"text":"two vendors","started_ms":5,"ended_ms":null},
    {"topic":{"cause":"journal","subject":null,"reason":null},"text":"damaged, session=swordfish","started_ms":5,"ended_ms":null}
]}"#;

fn undelivered(node: &Node, count: u32) -> bool {
    let address = node.read("run/warden/metrics");
    std::net::TcpStream::connect(address.trim()).is_ok()
        && http_get(&address, "/metrics").contains(&format!("\nzeta_bft_pages_undelivered {count}\n"))
}

#[test]
fn an_undelivered_page_survives_restarts_and_reaches_only_the_destination_that_missed_it() {
    let webhook = Webhook::new(None);
    webhook.answer(503);
    let mut node = start(&format!("webhook = 'http://127.0.0.1:{}/hook?a=b'\n", webhook.port));
    write(&node, "error", QUOTA);
    wait_until("it is retried", || webhook.requests().len() >= 2 && undelivered(&node, 1));
    wait_until("the command has it", || {
        node.read("pages").lines().count() == 1 && !node.read(SPOOL).contains(r#""destination":"command""#)
    });
    wait_until("status lists it", || node.run(&["status"]).text.contains("undelivered to the destination webhook"));
    let status = node.run(&["status"]).text;
    assert!(
        status.contains("1 page is undelivered to the destination webhook") && status.contains("HTTP 503"),
        "{status}"
    );
    // Hold otto, so that restarted wardens do not raise the page again.
    node.ask(&["hold", "otto", "--reason", "test"]);
    let old = node.kill(&["warden"]);
    wait_until("the next warden has it", || {
        node.child(&["warden"]).is_some_and(|new| new != old) && node.run(&["quorum"]).code < 3
    });
    wait_until("it is still undelivered", || undelivered(&node, 1));
    let old = node.kill(&["pager"]);
    let attempts = webhook.requests().len();
    wait_until("the next pager has it", || {
        node.child(&["pager"]).is_some_and(|new| new != old) && webhook.requests().len() > attempts
    });

    node.process = None;
    std::fs::remove_dir_all(node.file("run")).unwrap();
    webhook.answer(200);
    node.start_up();
    wait_until("it is delivered", || webhook.accepted().len() == 1 && undelivered(&node, 0));
    wait_until("status no longer lists it", || !node.run(&["status"]).text.contains("undelivered"));
    let first = webhook.requests().remove(0);
    let page = webhook.accepted().remove(0);
    assert!(
        first.head.starts_with("POST /hook?a=b HTTP/1.1\r\n") && first.head.contains("Content-Type: application/json")
    );
    assert_eq!((&page["id"], &page["started_at"]), (&first.body["id"], &first.body["started_at"]));
    let fields =
        ["version", "status", "cluster", "node", "cause", "subject", "reason", "ended_at"].map(|field| &page[field]);
    assert_eq!(json!(fields), json!([1, "firing", "zeta", "a", "environment", "otto", "quota", null]));

    write(&node, "error", "");
    wait_until("otto works", || node.run(&["explain", "otto", "--json"]).text.contains("\"health\":\"ok\""));
    node.ask(&["release", "otto", "--reason", "test"]);
    wait_until("it is resolved", || webhook.accepted().len() == 2 && !node.read(SPOOL).contains("topic"));
    let end = webhook.accepted().remove(1);
    assert!(
        end["status"] == "resolved" && end["started_at"] == page["started_at"] && end["ended_at"].is_string(),
        "{end}"
    );
    assert_eq!(node.read("pages").lines().count(), 1);
}

#[test]
fn a_destination_that_replaces_a_failing_one_gets_the_open_page_and_so_does_a_new_url() {
    let [discord, slack, other_slack] = [(); 3].map(|()| Webhook::new(None));
    discord.answer(503);
    let node = start("discord = 'secret'\n");
    write(&node, "etc/keys/page-discord-url", &discord.url("/"));
    write(&node, "error", QUOTA);
    wait_until("the page waits", || undelivered(&node, 1));

    let has_page = |to: &Webhook| to.accepted().iter().any(|body| body.to_string().contains("a: otto is blocked"));
    write(&node, "etc/keys/page-slack-url", &slack.url("/"));
    write(&node, "etc/node.toml", &node.read("etc/node.toml").replace("discord =", "slack ="));
    wait_until("Slack has it", || has_page(&slack) && undelivered(&node, 0));

    write(&node, "etc/keys/page-slack-url", &other_slack.url("/"));
    node.ask(&["test-page"]);
    wait_until("the new URL has it", || has_page(&other_slack));
    assert!(other_slack.accepted().iter().any(|body| body.to_string().contains("test page")));
    assert_eq!(node.read("pages").matches("otto is blocked").count(), 1);
}

#[test]
fn a_new_destination_gets_the_page_of_a_held_subject_only_when_the_hold_ends() {
    let slack = Webhook::new(None);
    let node = start("");
    write(&node, "error", QUOTA);
    wait_until("it has paged", || node.read(SPOOL).contains("otto is blocked"));
    node.ask(&["hold", "otto", "--for", "1h", "--reason", "known"]);

    write(&node, "etc/keys/page-slack-url", &slack.url("/"));
    write(&node, "etc/node.toml", &node.read("etc/node.toml").replace("[page]\n", "[page]\nslack = 'secret'\n"));
    node.kill(&["pager"]);
    wait_until("the test page arrives", || node.run(&["test-page"]).code == 0 && !slack.accepted().is_empty());
    let has_page = || slack.accepted().iter().any(|body| body.to_string().contains("a: otto is blocked"));
    testkit::local::stays_true(3, "Slack has no page", || !has_page());

    node.ask(&["release", "otto"]);
    wait_until("Slack has it", has_page);
}

#[test]
fn pages_and_resolved_notices_are_sent_despite_a_broken_spool() {
    let mut node = start("command_resolved = true\n");
    node.process = None;
    let config = node.read("etc/node.toml").replace(
        "echo \"$ZETA_BFT_PAGE_TEXT\"",
        "echo \"$ZETA_BFT_PAGE_STATUS $ZETA_BFT_PAGE_REASON $(cat $ZETA_BFT_PAGE_TOKEN_FILE) $ZETA_BFT_PAGE_TEXT\"",
    );
    write(&node, "etc/node.toml", &config);
    write(&node, "etc/keys/page-command-token", "t0ken");
    write(&node, SPOOL, "{\"version\":1,\"alerts\":[");
    // Make every write of the spool (the file of undelivered pages) fail, by putting a directory in the place of its
    // temporary file.
    std::fs::create_dir(node.file("pages.json.new")).unwrap();
    node.start_committee();
    write(&node, "error", QUOTA);
    wait_until("it pages", || node.read("pages").starts_with("firing quota t0ken a: otto is blocked"));
    wait_until("both faults are logged", || {
        ["cannot read the page spool", "a stop or a reboot would lose undelivered ones"]
            .iter()
            .all(|line| node.read("log").contains(line))
    });
    assert!(node.file("pages.json.damaged").exists());
    write(&node, "error", "");
    wait_until("it is resolved", || {
        node.read("pages").contains("\nresolved quota t0ken a: resolved: otto works again after ")
    });
}

#[test]
fn test_page_reports_each_destination_and_no_secret_is_shown() {
    let (webhook, ca) = Webhook::with_tls();
    let node = start("");
    let base = node.read("etc/node.toml");
    let configure = |keys: &str| write(&node, "etc/node.toml", &format!("{base}{keys}\n"));
    let fails_with = |expected: &str| {
        let ran = node.run(&["test-page"]);
        let line = ran.text.lines().find(|line| line.starts_with("webhook: failed: ")).unwrap_or_default();
        assert!(ran.code == 1 && line.contains(expected) && ran.text.contains("command: delivered"), "{ran:?}");
        assert!(!ran.text.contains("hunter2"), "{ran:?}");
    };
    let url = |url: &str| write(&node, "etc/keys/page-webhook-url", &url.replace("PORT", &webhook.port.to_string()));

    // The configuration changes below must take effect without a restart.
    configure("webhook = 'secret'");
    fails_with("page-webhook-url is missing or empty");
    url("hunter2");
    fails_with("must start with http://");
    url("\u{feff}https://127.0.0.1:PORT/hunter2\r\n");
    fails_with("set `ca` in [page]");
    configure(&format!("webhook = 'secret'\nlimit = '5s'\nca = '{}'", node.file("ca.pem").display()));
    fails_with("cannot use `ca`");
    write(&node, "ca.pem", &ca);
    write(&node, "etc/keys/page-webhook-token", "hunter2\nhunter2\n");
    fails_with("page-webhook-token must hold only the value");
    write(&node, "etc/keys/page-webhook-token", "hunter2\n");
    for (status, expected) in [(401, "HTTP 401 Unauthorized; check the token"), (302, "redirects are not followed")] {
        webhook.answer(status);
        fails_with(expected);
    }
    webhook.answer(200);
    let results: serde_json::Value = serde_json::from_str(&node.ask(&["test-page", "--json"])).unwrap();
    assert_eq!(results["results"][0], json!({"destination": "webhook", "delivered": true, "error": null}));
    let sent = webhook.requests().pop().unwrap();
    assert!(
        sent.head.starts_with("POST /hunter2 ") && sent.head.contains("Authorization: Bearer hunter2\r\n"),
        "{sent:?}"
    );
    assert_eq!(sent.body["cause"], "test");

    std::fs::remove_file(node.file("etc/keys/page-webhook-token")).unwrap();
    url("https://me:p%40ss@127.0.0.1:PORT/");
    node.ask(&["test-page"]);
    assert!(webhook.requests().pop().unwrap().head.contains("Authorization: Basic bWU6cEBzcw==\r\n"));
    url("https://localhost:PORT/hunter2");
    fails_with("for another host name");
    let silent = std::net::TcpListener::bind("127.0.0.1:0").unwrap();
    url(&format!("http://{}/hunter2", silent.local_addr().unwrap()));
    fails_with("no response within 5s");
    // The default limit is as long as the warden's limit for its other gRPC calls.
    configure("webhook = 'secret'");
    fails_with("no response within 10s");
    assert!(undelivered(&node, 0) && !node.file(SPOOL).exists(), "a test page is not retried");
    assert!(node.read("log").contains("test page failed") && !node.read("log").contains("hunter2"));
}

/// A receiver whose certificate, `self-signed.pem`, is made by `openssl req -x509` with these further arguments.
fn self_signed_webhook(node: &Node, arguments: &[&str]) -> Webhook {
    let certificate = node.file("self-signed.pem");
    let key = node.file("self-signed.key");
    let mut openssl = Command::new("openssl");
    openssl.args(["req", "-x509", "-newkey", "rsa:2048", "-nodes", "-subj", "/CN=localhost"]).args(arguments);
    let made = openssl.arg("-out").arg(&certificate).arg("-keyout").arg(&key).output().unwrap();
    assert!(made.status.success(), "{made:?}");

    Webhook::with_certificate(
        CertificateDer::from_pem_file(certificate).unwrap(),
        PrivateKeyDer::from_pem_file(key).unwrap(),
    )
}

#[test]
fn the_error_for_a_plain_self_signed_certificate_says_how_to_make_one_that_works() {
    let node = start("");
    let base = node.read("etc/node.toml");
    let test_page = |webhook: Webhook| {
        let ca = node.file("self-signed.pem");
        write(&node, "etc/node.toml", &format!("{base}webhook = 'secret'\nca = '{}'\n", ca.display()));
        write(&node, "etc/keys/page-webhook-url", &format!("https://localhost:{}/", webhook.port));
        node.run(&["test-page"]).text
    };

    let error = test_page(self_signed_webhook(&node, &[])).replace("HOST", "localhost");
    assert!(error.contains("is marked as a CA") && error.contains("set `ca` in [page] to it"), "{error}");

    let advised = error.split_once("-x509 ... ").and_then(|(_, rest)| rest.split('`').next()).expect(&error);
    let arguments: Vec<_> = advised.split(' ').collect();
    assert_eq!(test_page(self_signed_webhook(&node, &arguments)), "webhook: delivered\ncommand: delivered\n");
}

#[test]
fn stored_pages_are_resolved_once_their_problem_or_its_feature_is_gone() {
    let mut node = start("command_resolved = true\n");
    node.process = None;
    write(&node, SPOOL, OPEN_PAGES);
    node.start_up();

    let is_notice =
        |line: &str| line.contains("a: resolved: ended after ") && line.contains(". Was: damaged, session=[masked]");
    wait_until("the journal's page is resolved", || node.read("pages").lines().any(is_notice));
    wait_until("the posts' page is resolved", || {
        node.read("pages").contains("a: resolved: guard posts are no longer configured")
    });
}
