//! Builds the HTTP request that each paging service, such as Slack or Alertmanager, expects.
//!
//! A page quotes the output of a CLI, so each service is told to show it as plain text. Length limits are applied in
//! bytes, which is safe even if the service counts characters.

use super::client::{HttpRequest, RequestBody};
use crate::destination::Destination;
use crate::notice::{Notice, format_rfc3339};
use crate::url::Url;
use percent_encoding::percent_decode_str;
use serde_json::{Value, json};
use sha2::{Digest as _, Sha256};
use zeta_bft_causes::Cause;
use zeta_bft_host::clock;

const ALERTS_PATH: &str = "/api/v2/alerts";
/// An alert's lifetime, sent as `endsAt`. Without `endsAt`, Alertmanager resolves an alert that is not repeated within
/// `resolve_timeout`, so a dead node would look recovered.
const ALERT_LIFE_MS: u64 = 24 * 3600 * 1000;
/// A test alert's lifetime. It exceeds Alertmanager's default `group_wait`, so that the notification is sent before the
/// alert ends.
const TEST_LIFE_MS: u64 = 5 * 60 * 1000;

/// The longest ntfy message, in bytes. ntfy turns a longer one into an attachment.
const NTFY_TEXT: usize = 4095;
/// The longest ntfy title, in bytes. It holds any first line of a page.
const NTFY_TITLE: usize = 400;
/// The longest Slack message before escaping. Slack recommends at most 4,000 characters, and escaping cannot push that
/// over its hard limit of 40,000.
const SLACK_TEXT: usize = 4000;
/// Discord's limit of 2,000 characters, minus the code fence.
const DISCORD_TEXT: usize = 2000 - 8;
const DISCORD_SUPPRESS_EMBEDS: u32 = 1 << 2;
/// Telegram's limit on a message's length. The markup and escapes that we add do not count towards it.
const TELEGRAM_TEXT: usize = 4096;
/// The longest digest for a webhook or a command, which gets it as an argument.
const OTHER_TEXT: usize = 16 * 1024;
const PAGERDUTY_SUMMARY: usize = 1024;
/// A line that is cut keeps about this many bytes.
const MIN_LINE: usize = 128;

/// The node that sends the page.
#[derive(Clone, Copy)]
pub struct PageOrigin<'a> {
    pub cluster: &'a str,
    pub node: &'a str,
}

/// Builds the HTTP request that delivers `notice` to its destination. The error says what is wrong with the URL, such
/// as "must end with a topic", and the caller completes the sentence. The error never quotes the URL, which may be
/// secret.
pub(super) fn build_request(
    origin: PageOrigin<'_>,
    notice: &Notice,
    mut url: Url,
    mut token: Option<String>,
) -> Result<HttpRequest, &'static str> {
    let mut headers = Vec::new();
    let mut ntfy_topic = None;
    let body = match notice.destination {
        Destination::Alertmanager(_) => {
            let prefix = url.path.trim_end_matches('/');
            url.path = format!("{}{ALERTS_PATH}", prefix.strip_suffix(ALERTS_PATH).unwrap_or(prefix));
            RequestBody::Json(alertmanager_body(origin, notice))
        }
        Destination::Webhook => RequestBody::Json(webhook_body(origin, notice)),
        Destination::Ntfy => {
            url.path = url.path.trim_end_matches('/').to_owned();
            if url.path.is_empty() {
                return Err("must end with a topic, such as /zeta-pages");
            }
            ntfy_topic = url.path.rsplit('/').next().map(str::to_owned);

            let (priority, tag) = match notice.ended_ms {
                Some(_) => ("default", "white_check_mark"),
                None if notice.is_digest() => ("low", "newspaper"),
                None if notice.is_update => ("default", "speech_balloon"),
                None if notice.is_warning => ("default", "warning"),
                None => ("high", "rotating_light"),
            };
            headers.extend([("priority", priority.into()), ("tags", tag.into())]);

            // ntfy needs a message, so a notice of one line has no title.
            let (title, message) = if notice.is_digest() {
                (notice.text.lines().next(), notice.text.as_str())
            } else if let Some((first_line, rest)) = notice.text.split_once('\n') {
                (Some(first_line), rest)
            } else {
                (None, notice.text.as_str())
            };
            headers.extend(title.map(|title| ("title", ntfy_title(title))));
            RequestBody::Text(fit_lines(message, NTFY_TEXT))
        }
        Destination::Slack => RequestBody::Json(slack_body(notice)),
        Destination::Discord => {
            pin_discord_api(&mut url);
            // Add `wait=true`. Without it, Discord reports success even for a message that it did not save.
            let others = query_pairs(&url).filter(|pair| !pair.starts_with("wait="));
            url.query = format!("?{}", others.chain(["wait=true"]).collect::<Vec<_>>().join("&"));
            RequestBody::Json(discord_body(notice))
        }
        Destination::Telegram => {
            let body = telegram_body(notice, &url).ok_or("must end with /sendMessage?chat_id=CHAT")?;
            url.query.clear();
            RequestBody::Json(body)
        }
        Destination::PagerDuty => {
            let key = token.take().ok_or("needs an integration key in keys/page-pagerduty-token")?;
            RequestBody::Json(pagerduty_event(origin, notice, &key))
        }
        Destination::Heartbeat => RequestBody::None,
        Destination::Program => return Err("is not used by the command"),
    };

    match (token, &url.login) {
        (Some(_), Some(_)) => return Err("has a login and there is a token too; remove one of them"),
        (Some(token), None) => headers.push(("authorization", format!("Bearer {token}"))),
        (None, Some(login)) => headers.push(("authorization", basic_auth_header(login))),
        (None, None) => {}
    }
    Ok(HttpRequest { url, headers, body, ntfy_topic })
}

/// Builds the list of alerts for Alertmanager: this page's, and then those of the pages that it has replaced. All have
/// the present text.
pub fn alertmanager_body(origin: PageOrigin<'_>, notice: &Notice) -> Value {
    let earlier = notice.replaced.iter().map(|severity| severity.as_str()).enumerate();
    let all = earlier.chain([(notice.replaced.len(), notice.severity())]).rev();
    all.map(|(update, severity)| alertmanager_alert(origin, notice, update, severity)).collect()
}

/// Builds one alert for Alertmanager's API. `update` is the number of earlier pages on its topic. It becomes a label,
/// so that Alertmanager takes each page with news for a new alert.
fn alertmanager_alert(origin: PageOrigin<'_>, notice: &Notice, update: usize, severity: &str) -> Value {
    let topic = &notice.topic;
    let mut labels = json!({
        "alertname": "ZetaBftPage",
        "severity": severity,
        "cluster": origin.cluster,
        "node": origin.node,
        "cause": topic.cause,
        "subject": topic.subject_or_node(),
    });
    // The inhibit rules in Debian's Alertmanager configuration compare these labels. A label that both alerts lack
    // counts as equal, so without them any critical alert would mute every warning.
    if notice.has_service_labels {
        let service = format!("{}/{}", origin.node, topic.subject_or_node());
        labels["service"] = json!(service);
        labels["instance"] = json!(service);
    }
    if let Some(reason) = &topic.reason {
        labels["reason"] = json!(reason);
    }
    if update > 0 {
        labels["update"] = json!(update.to_string());
    }

    let is_test = topic.cause == Cause::Test;
    if is_test {
        // Make each test unique, or Alertmanager would treat it as a repeat and not notify.
        labels["test"] = json!(notice.id.to_string());
    }

    let life_ms = if is_test { TEST_LIFE_MS } else { ALERT_LIFE_MS };
    let expires = clock::unix_ms().max(notice.started_ms).saturating_add(life_ms);
    json!({
        "labels": labels,
        "annotations": {
            "summary": alert_summary(origin, notice),
            "description": notice.full_text(),
        },
        "startsAt": format_rfc3339(notice.started_ms),
        "endsAt": format_rfc3339(notice.ended_ms.unwrap_or(expires)),
    })
}

fn webhook_body(origin: PageOrigin<'_>, notice: &Notice) -> Value {
    let mut body = json!({
        "version": 1,
        "id": format!("{}/{}/{}", origin.cluster, origin.node, notice.id),
        "status": notice.status(),
        "severity": notice.severity(),
        "cluster": origin.cluster,
        "node": origin.node,
        "cause": notice.topic.cause,
        "subject": notice.topic.subject_or_node(),
        "reason": notice.topic.reason,
        "text": notice.full_text(),
        "started_at": format_rfc3339(notice.started_ms),
        "ended_at": notice.ended_ms.map(format_rfc3339),
    });

    if let Some(diagnosis) = &notice.diagnosis {
        body["diagnosis"] = json!(diagnosis);
        body["update"] = json!(notice.is_update);
    }
    body
}

/// Builds a Slack message. Escaping disables mentions and links, which Slack writes in angle brackets.
fn slack_body(notice: &Notice) -> Value {
    let text = escape_html(&fit_lines(&without_broadcasts(&notice.text), SLACK_TEXT));
    json!({ "text": text, "mrkdwn": false, "unfurl_links": false, "unfurl_media": false })
}

/// Asks Discord for version 10 of its API. The URL that its app gives out has no version, and so gets version 6, which
/// states `retry_after` in milliseconds (Discord's API reference, and its change log for version 8).
fn pin_discord_api(url: &mut Url) {
    let domain = url.host.rsplitn(3, '.').take(2).collect::<Vec<_>>();
    if matches!(domain[..], ["com", "discord" | "discordapp"])
        && let Some((_, webhook)) = url.path.split_once("/webhooks/")
    {
        url.path = format!("/api/v10/webhooks/{webhook}");
    }
}

/// Builds a Discord message as a code block, so that Markdown is not rendered. Backticks are replaced, because they
/// could end the block.
fn discord_body(notice: &Notice) -> Value {
    let text = fit_lines(&for_code_block(&notice.text), DISCORD_TEXT);
    json!({ "content": format!("```\n{text}\n```"), "allowed_mentions": { "parse": [] }, "flags": DISCORD_SUPPRESS_EMBEDS })
}

/// Makes `text` safe inside a Markdown code block: it can neither end the block nor mention everyone.
fn for_code_block(text: &str) -> String {
    without_broadcasts(text).replace('`', "'")
}

/// Builds a Telegram message inside `<pre>`. Otherwise Telegram would turn `@name` into a mention and `/login` into a
/// command. `None` if the URL does not end with `/sendMessage`, or has no `chat_id`.
fn telegram_body(notice: &Notice, url: &Url) -> Option<Value> {
    let text = format!("<pre>{}</pre>", escape_html(&fit_lines(&notice.text, TELEGRAM_TEXT)));
    let mut body = json!({ "text": text, "parse_mode": "HTML", "link_preview_options": { "is_disabled": true } });
    for (key, value) in query_pairs(url).filter_map(|pair| pair.split_once('=')) {
        if ["chat_id", "message_thread_id"].contains(&key) && !value.is_empty() {
            let value = percent_decode_str(value).decode_utf8_lossy().into_owned();
            body[key] = value.parse::<i64>().map_or(Value::String(value), Value::from);
        }
    }

    let is_valid_url = url.path.ends_with("/sendMessage") && body.get("chat_id").is_some();
    is_valid_url.then_some(body)
}

/// Builds a PagerDuty event (Events API v2). `dedup_key` ties repeats and the resolved notice to the same alert.
pub fn pagerduty_event(origin: PageOrigin<'_>, notice: &Notice, routing_key: &str) -> Value {
    let topic = &notice.topic;
    // Make each test page and each page with news unique, or PagerDuty would only log it in the open alert.
    let serial = if topic.cause == Cause::Test {
        Some(notice.id)
    } else if notice.replaced.is_empty() {
        None
    } else {
        Some(notice.replaced.len() as u64)
    };
    let identity = json!([origin.cluster, origin.node, topic.cause, topic.subject_or_node(), topic.reason, serial]);
    let dedup_key = data_encoding::HEXLOWER.encode(&Sha256::digest(identity.to_string()));

    let mut event = json!({ "routing_key": routing_key, "dedup_key": dedup_key, "event_action": "resolve" });
    if notice.ended_ms.is_none() {
        event["event_action"] = json!("trigger");
        event["payload"] = json!({
            "summary": truncate(&notice.text, PAGERDUTY_SUMMARY),
            "source": origin.node,
            "severity": notice.severity(),
            "timestamp": format_rfc3339(notice.started_ms),
            "component": topic.subject_or_node(),
            "group": origin.cluster,
            "class": topic.cause,
            "custom_details": { "text": notice.text, "reason": topic.reason },
        });
        if let Some(diagnosis) = &notice.diagnosis {
            event["payload"]["custom_details"]["diagnosis"] = json!(diagnosis);
        }
    }
    event
}

/// Encodes a headline for ntfy's `title` header, as an RFC 2047 encoded word. A header must be ASCII, and ntfy would
/// otherwise decode any encoded word that the headline quotes.
fn ntfy_title(headline: &str) -> String {
    format!("=?UTF-8?B?{}?=", data_encoding::BASE64.encode(truncate(headline, NTFY_TITLE).as_bytes()))
}

fn alert_summary(origin: PageOrigin<'_>, notice: &Notice) -> String {
    format!("{}: {} ({})", origin.node, notice.topic.cause, notice.topic.subject_or_node())
}

/// Whether `destination` gets the whole of a digest or a joined message with this text.
pub fn fits_whole(destination: Destination, text: &str) -> bool {
    match destination {
        Destination::Ntfy => text.len() <= NTFY_TEXT,
        Destination::Slack => without_broadcasts(text).len() <= SLACK_TEXT,
        Destination::Discord => for_code_block(text).len() <= DISCORD_TEXT,
        Destination::Telegram => text.len() <= TELEGRAM_TEXT,
        Destination::Webhook | Destination::Program => text.len() <= OTHER_TEXT,
        Destination::Alertmanager(_) | Destination::PagerDuty | Destination::Heartbeat => false,
    }
}

/// Fits lines into `max_bytes` bytes. The longest is cut first, so that the steps at the end stay.
fn fit_lines(text: &str, max_bytes: usize) -> String {
    let mut lines: Vec<_> = text.split('\n').map(str::to_owned).collect();
    for _ in 0..lines.len() {
        let surplus = lines.join("\n").len().saturating_sub(max_bytes);
        let longest = lines.iter_mut().max_by_key(|line| line.len()).expect("a text has a line");
        *longest = truncate(longest, longest.len().saturating_sub(surplus).max(MIN_LINE));
    }
    truncate(&lines.join("\n"), max_bytes)
}

/// Truncates `text` to `max_bytes` bytes, ending with an ellipsis if it was cut.
fn truncate(text: &str, max_bytes: usize) -> String {
    if text.len() <= max_bytes {
        return text.to_owned();
    }
    let end = (0..=max_bytes - '…'.len_utf8()).rfind(|end| text.is_char_boundary(*end)).unwrap_or(0);
    format!("{}…", &text[..end])
}

fn escape_html(text: &str) -> String {
    text.replace('&', "&amp;").replace('<', "&lt;").replace('>', "&gt;")
}

/// Breaks `@everyone` and similar mentions with a zero-width space, because a Slack- or Discord-compatible server may
/// ignore the request's flags that disable mentions.
fn without_broadcasts(text: &str) -> String {
    let mut safe = String::new();
    for part in text.split_inclusive('@') {
        let starts_with = |word: &&str| part.get(..word.len()).is_some_and(|start| start.eq_ignore_ascii_case(word));
        if !safe.is_empty() && ["everyone", "here", "channel", "all"].iter().any(starts_with) {
            safe.push('\u{200b}');
        }
        safe.push_str(part);
    }
    safe
}

fn query_pairs(url: &Url) -> impl Iterator<Item = &str> {
    url.query.trim_start_matches('?').split('&').filter(|pair| !pair.is_empty())
}

/// Builds the HTTP Basic `Authorization` header from the `user:password` part of a URL.
fn basic_auth_header(login: &str) -> String {
    let mut bytes: Vec<u8> = percent_decode_str(login).collect();
    if !login.contains(':') {
        bytes.push(b':');
    }
    format!("Basic {}", data_encoding::BASE64.encode(&bytes))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_login_keeps_a_stray_percent_sign_a_plus_and_bytes_that_are_not_utf_8() {
        let expected = data_encoding::BASE64.encode(b"me:a+%zz%A\xff@%4");
        assert_eq!(basic_auth_header("me:a+%zz%%41%fF%40%4"), format!("Basic {expected}"));
    }
}
