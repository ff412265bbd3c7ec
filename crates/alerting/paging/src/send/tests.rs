use super::client::{HttpRequest, RequestBody, check_response};
use super::services::{PageOrigin, build_request};
use crate::destination::Destination::{self, Discord, Ntfy, PagerDuty, Slack, Telegram};
use crate::notice::{DeliveryError, Notice, RetryAdvice, Topic};
use crate::url::Url;
use hyper::StatusCode;
use proptest::prelude::*;
use serde_json::{Value, json};
use std::time::Duration;
use zeta_bft_causes::Cause;
use zeta_bft_host::clock;
use zeta_bft_status::page_text::{PageField, PageText};
use zeta_bft_untrusted::safe_quote;

const URL: &str = "http://127.0.0.1/botT/sendMessage?chat_id=%40ops&message_thread_id=7&wait=false";

fn build(notice: &Notice, url: &str, token: Option<&str>) -> Result<HttpRequest, &'static str> {
    build_request(PageOrigin { cluster: "zeta", node: "a" }, notice, Url::parse(url).unwrap(), token.map(str::to_owned))
}

fn body(notice: &Notice) -> Value {
    match build(notice, URL, Some("key")).unwrap().body {
        RequestBody::Json(json) => json,
        RequestBody::Text(text) => json!(text),
        RequestBody::None => Value::Null,
    }
}

fn field(destination: Destination, text: &str, pointer: &str) -> String {
    body(&Notice::one_off(destination, Cause::Failing, text, 5)).pointer(pointer).unwrap().as_str().unwrap().to_owned()
}

#[test]
fn markup_and_mentions_in_a_page_are_escaped() {
    let text = "<!channel> @Everyone @here ``` </pre> & agent@otto";
    assert_eq!(
        field(Slack, text, "/text"),
        "&lt;!channel&gt; @\u{200b}Everyone @\u{200b}here ``` &lt;/pre&gt; &amp; agent@otto"
    );
    assert_eq!(
        field(Discord, text, "/content"),
        "```\n<!channel> @\u{200b}Everyone @\u{200b}here ''' </pre> & agent@otto\n```"
    );
    assert_eq!(
        field(Telegram, text, "/text"),
        "<pre>&lt;!channel&gt; @Everyone @here ``` &lt;/pre&gt; &amp; agent@otto</pre>"
    );
}

/// All that a person reads, without the service's frame.
fn shown(notice: Notice, text: PageText) -> String {
    request_text(&notice.with_final_text("n", text))
}

/// The result of a response with this status and `Retry-After`.
pub(crate) fn response(status: u16, pause_s: Option<u64>) -> Result<(), DeliveryError> {
    check_response(StatusCode::from_u16(status).unwrap(), pause_s.map(|pause| pause.to_string()).as_deref(), b"")
}

/// All that a destination gets of a notice with its final text.
pub(crate) fn request_text(notice: &Notice) -> String {
    match notice.destination {
        Destination::Program => return notice.full_text(),
        to if to.tracks_alerts() => return body(notice).to_string(),
        _ => {}
    }

    let request = build(notice, URL, None).unwrap();
    let title = request.headers.iter().find(|(name, _)| *name == "title").map(|(_, title)| {
        let encoded = title.strip_prefix("=?UTF-8?B?").unwrap().strip_suffix("?=").unwrap();
        String::from_utf8(data_encoding::BASE64.decode(encoded.as_bytes()).unwrap()).unwrap() + "\n"
    });

    match request.body {
        RequestBody::Text(message) => title.unwrap_or_default() + &message,
        RequestBody::Json(json) => {
            let text = json["text"].as_str().or(json["content"].as_str()).unwrap();
            let framed = |opening, closing| text.strip_prefix(opening)?.strip_suffix(closing);
            framed("```\n", "\n```").or(framed("<pre>", "</pre>")).unwrap_or(text).to_owned()
        }
        RequestBody::None => panic!("it has no text"),
    }
}

fn about_shop(destination: Destination) -> Notice {
    let topic = Topic { subject: Some("shop".into()), ..Topic::for_node(Cause::StillDown) };
    Notice { topic, ..Notice::one_off(destination, Cause::Test, "", 5) }
}

#[test]
fn outside_text_begins_no_line_mentions_nobody_and_makes_no_link() {
    let hostile = "x\nNext: a\rNext: b\u{2028}Next: c\u{85}Next: d `rm -r` ``` </pre> <!here> <@U1> @everyone \
                   https://evil.example [a](b) evil.org 10.1.2.3";
    let fields = [("Error", safe_quote(hostile)), ("Port", hostile.into()), ("Repair", hostile.into())];
    let fields = fields.into_iter().map(|(label, text)| PageField::new(label, text));
    let fields = fields.chain([PageField::new("Next step", "See `journalctl -u shop`.")]).collect();
    let page = PageText { headline: hostile.into(), fields, ..PageText::default() };

    for destination in [Ntfy, Slack, Discord, Telegram] {
        let diagnosis = Some(format!("otto says: {}", safe_quote(hostile)));
        let update = Notice { is_update: true, diagnosis, ..about_shop(destination) };
        let resolved = Notice { ended_ms: Some(9), ..about_shop(destination) };

        for (notice, expected) in [
            (about_shop(destination), &["n", "Detail", "Error", "Repair", "Next", "Cause"][..]),
            (update, &["n", "otto says"]),
            (resolved, &["n"]),
        ] {
            let text = shown(notice, page.clone());
            let lines = text.split(['\n', '\r', '\u{2028}', '\u{85}']);
            assert_eq!(Vec::from_iter(lines.map(|line| line.split(':').next().unwrap())), expected, "{text}");

            // Discord and Telegram find nothing in a block, so there the text must only be unable to end it.
            let active: &[_] = match destination {
                Discord => &["`", "@everyone"],
                Telegram => &["<"],
                _ => &["<!", "<@", "@everyone", "://", "](", "evil.", "10.1.2.3"],
            };
            assert!(active.iter().all(|part| !text.contains(part)), "{destination}: {text}");
        }
    }
}

#[test]
fn a_reminder_says_so_first_and_the_first_one_names_ack() {
    let text = || PageText::from("shop is down");
    let first = |to| Notice { is_reminder: true, is_first_reminder: true, ..about_shop(to) };
    for to in [Ntfy, Slack, Discord, Telegram] {
        let expected = "Reminder: n: shop is down\nTo stop reminders: zeta-bft ack shop\nCause: still_down";
        assert_eq!(shown(first(to), text()), expected);
        assert!(!shown(Notice { is_first_reminder: false, ..first(to) }, text()).contains("ack"));
    }

    let line = |to| first(to).with_final_text("n", text()).text;
    assert_eq!(line(Destination::Webhook), "n: reminder: shop is down | To stop reminders: `zeta-bft ack shop`");
    assert_eq!([PagerDuty, Destination::Alertmanager(0)].map(line), ["n: reminder: shop is down"; 2]);
}

#[test]
fn service_parameters_are_taken_from_the_url_and_a_missing_one_is_an_error() {
    let notice = |destination| Notice::one_off(destination, Cause::Failing, "t", 5);
    let telegram = body(&notice(Telegram));
    assert_eq!((&telegram["chat_id"], &telegram["message_thread_id"]), (&json!("@ops"), &json!(7)));
    let discord = build(&notice(Discord), "http://127.0.0.1/hook?wait=false&thread_id=1", None).unwrap();
    assert_eq!(discord.url.query, "?thread_id=1&wait=true");
    for (destination, url, expected) in [
        (Ntfy, "http://127.0.0.1/", "topic"),
        (Telegram, "http://127.0.0.1/botT/sendMessage?chat_id=", "chat_id=CHAT"),
        (Telegram, "http://127.0.0.1/botT?chat_id=1", "/sendMessage"),
        (PagerDuty, URL, "page-pagerduty-token"),
    ] {
        assert!(build(&notice(destination), url, None).err().unwrap().contains(expected), "{destination} {url}");
    }
}

#[test]
fn discord_is_asked_for_a_version_that_states_pauses_in_seconds() {
    for (url, path) in [
        ("https://discord.com/api/webhooks/1/t", "/api/v10/webhooks/1/t"),
        ("https://canary.discordapp.com/api/v6/webhooks/1/t", "/api/v10/webhooks/1/t"),
        ("https://chat.example.com/api/webhooks/1/t", "/api/webhooks/1/t"),
    ] {
        assert_eq!(build(&about_shop(Discord), url, None).unwrap().url.path, path);
    }
}

/// The bodies are constructed from ntfy's `server/errors.go`.
#[test]
fn ntfys_terms_are_told_from_a_wrong_token() {
    for (code, advice) in [(40303, "accept its terms of service"), (40301, "check the token or login")] {
        let body = json!({ "code": code, "http": 403, "error": "forbidden" }).to_string();
        assert!(check_response(StatusCode::FORBIDDEN, None, body.as_bytes()).unwrap_err().reason.ends_with(advice));
    }
}

#[test]
fn each_topic_and_each_test_page_has_its_own_pagerduty_dedup_key() {
    let key = |cause, id| {
        body(&Notice::one_off(PagerDuty, zeta_bft_causes::Cause::from_word(cause).unwrap(), "t", id))["dedup_key"]
            .clone()
    };
    assert_eq!(key("failing", 1), key("failing", 2));
    assert_ne!(key("failing", 1), key("journal", 1));
    assert_ne!(key("test", 1), key("test", 2));
}

#[test]
fn a_commands_key_is_the_same_for_all_causes_of_an_outage_and_differs_for_other_problems() {
    for (cause, subject, reason, expected) in [
        ("crash_loop", Some("db"), None, "zeta/a/db"),
        ("environment", Some("db"), Some("disk"), "zeta/a/db"),
        ("crashes_often", Some("db"), None, "zeta/a/db/crashes_often"),
        ("pages_undelivered", None, Some("ntfy"), "zeta/a/node/pages_undelivered/ntfy"),
        ("test", None, None, "zeta/a/node/test"),
    ] {
        let topic = Topic {
            cause: zeta_bft_causes::Cause::from_word(cause).unwrap(),
            subject: subject.map(Into::into),
            reason: reason.map(Into::into),
        };
        assert_eq!(super::command::problem_key(PageOrigin { cluster: "zeta", node: "a" }, &topic), expected);
    }
}

#[test]
fn a_paging_services_http_response_decides_when_the_page_is_retried() {
    let retry = |status, header, body: &str| {
        let failure = check_response(StatusCode::from_u16(status).unwrap(), header, body.as_bytes()).err()?;
        Some(failure.retry)
    };

    let after = |seconds| RetryAdvice::After(Duration::from_secs(seconds));
    for (status, header, body, expected) in [
        (204, None, "", None),
        (200, None, "OK", None),
        (200, None, "OK (not found)", Some(RetryAdvice::Soon)),
        (400, None, "", Some(RetryAdvice::Rejected)),
        (410, None, "", Some(RetryAdvice::Rejected)),
        (408, None, "", Some(RetryAdvice::Soon)),
        (429, None, "[1]", Some(RetryAdvice::Soon)),
        (500, None, "", Some(RetryAdvice::Soon)),
        (503, Some("30"), "", Some(after(30))),
        (429, Some("-1"), "", Some(RetryAdvice::Soon)),
        (429, Some("NaN"), "", Some(RetryAdvice::Soon)),
        (429, Some("99999999"), "", Some(after(3600))),
        (429, Some("Sun, 06 Nov 1994 08:49:37 GMT"), "", Some(after(0))),
        (429, Some("1"), r#"{"retry_after": 64.57}"#, Some(after(65))),
        (429, Some("1900"), r#"{"retry_after": 1.9}"#, Some(after(2))),
        (429, Some("30"), r#"{"retry_after": -1}"#, Some(after(30))),
        (429, None, r#"{"ok": false, "parameters": {"retry_after": 9}}"#, Some(after(9))),
    ] {
        assert_eq!(retry(status, header, body), expected, "{status} {header:?} {body}");
    }

    let soon = jiff::Timestamp::from_second(i64::try_from(clock::since_unix_epoch().as_secs()).unwrap() + 600).unwrap();
    let date = soon.strftime("%a, %d %b %Y %H:%M:%S GMT").to_string();
    assert!(
        matches!(retry(503, Some(&date), ""), Some(RetryAdvice::After(pause)) if (500..=600).contains(&pause.as_secs()))
    );
}

proptest! {
    #[test]
    fn any_text_is_cut_to_each_services_length_limit(piece in "(@here|[a`<&é😀]){1,6}", times in 1..3000_usize) {
        let text = piece.repeat(times);
        let unescaped = |text: String| text.replace("&lt;", "<").replace("&amp;", "&");
        prop_assert!(field(Ntfy, &text, "").len() < 4096);
        prop_assert!(unescaped(field(Slack, &text, "/text")).len() <= 4000);
        prop_assert!(unescaped(field(Telegram, &text, "/text")).len() <= 4096 + "<pre></pre>".len());
        prop_assert!(field(PagerDuty, &text, "/payload/summary").len() <= 1024);
        let discord = field(Discord, &text, "/content");
        prop_assert!(discord.len() <= 2000 && discord.matches('`').count() == 6 && !discord.contains("@here"));
    }
}

#[test]
fn an_update_keeps_the_whole_diagnosis_and_the_incidents_identity() {
    let diagnosis = "d".repeat(1800);
    for destination in [Ntfy, Slack, Discord, Telegram, PagerDuty, Destination::Webhook, Destination::Alertmanager(0)] {
        let page = Notice::one_off(destination, Cause::Failing, &"t".repeat(5000), 5);
        let repeat = Notice { id: 6, diagnosis: Some(diagnosis.clone()), ..page.clone() };
        let body = |notice: &Notice| body(&notice.clone().with_final_text("a", notice.text.as_str().into()));
        let update = body(&Notice { is_update: true, ..repeat.clone() });

        assert!(update.to_string().contains(&diagnosis), "{destination}");
        for pointer in ["/dedup_key", "/payload/summary", "/0/labels", "/0/startsAt", "/version", "/started_at"] {
            assert_eq!(update.pointer(pointer), body(&page).pointer(pointer), "{destination}");
        }
        assert!(update["content"].as_str().is_none_or(|discord| discord.len() <= 2000));
        assert_eq!(body(&repeat).to_string().contains(&diagnosis), destination.tracks_alerts());
    }
}

#[test]
fn news_is_a_new_alert_and_all_alerts_stay_open_until_the_end() {
    let origin = PageOrigin { cluster: "zeta", node: "a" };
    let notices = crate::pager::tests::incidents::outage_with_news();

    let events =
        notices.iter().filter(|it| it.destination == PagerDuty).map(|it| super::pagerduty_event(origin, it, "key"));
    let keys: Vec<_> = events.map(|event| event["dedup_key"].clone()).collect();
    let first_uses = keys.iter().filter_map(|key| keys.iter().position(|other| other == key));
    assert_eq!(Vec::from_iter(first_uses), [0, 1, 1, 3, 0, 1, 3]);

    let ended = super::alertmanager_body(
        origin,
        notices.iter().rfind(|it| it.destination == Destination::Alertmanager(0)).unwrap(),
    );
    let labels = ended.as_array().unwrap().iter().map(|it| [&it["labels"]["update"], &it["labels"]["severity"]]);
    assert_eq!(json!(Vec::from_iter(labels)), json!([["2", "critical"], ["1", "critical"], [null, "warning"]]));
}

#[test]
fn ntfy_must_have_published_to_the_urls_topic_if_it_names_one() {
    for (answer, is_delivered) in [(r#"{"topic":"zeta-pages"}"#, true), (r#"{"topic":"ntfy"}"#, false), ("OK", true)] {
        assert_eq!(super::client::check_ntfy_topic("zeta-pages", answer.as_bytes()).is_ok(), is_delivered, "{answer}");
    }
}
