//! Sends a notice to Alertmanager (API v2) or to a JSON webhook. This runs only in `zeta-bft page`.
//!
//! Errors reach logs and `zeta-bft status`, so they never contain a token, a URL's path, a secret URL's host or a response body.

mod client;

use crate::backend::notice::{Notice, TEST, time};
use crate::config::Settings;
use crate::config::page::{Address, Destination, PageSettings, SecretFile, Url};
use crate::sys::{clock, files};
use serde_json::{Value, json};
use std::io::ErrorKind;

const ALERTS_PATH: &str = "/api/v2/alerts";
/// Without `endsAt`, Alertmanager would resolve an alert after its `resolve_timeout`, also when this node has died.
const ALERT_LIFE_MS: u64 = 24 * 3600 * 1000;
/// Longer than Alertmanager's default `group_wait`.
const TEST_LIFE_MS: u64 = 5 * 60 * 1000;
const MAX_SECRET: u64 = 16 * 1024;

pub(crate) async fn send(
    node: &Settings,
    page: &PageSettings,
    address: &Address,
    notice: &Notice,
) -> Result<(), String> {
    let secret = |kind| SecretFile::new(&node.paths, notice.destination, kind);
    let (mut url, shown) = match address {
        Address::Public(url) => (url.clone(), format!("{url:?}")),
        Address::Secret => {
            let file = secret("url");
            let shown = format!("the URL in {}", file.source.display());
            let text = read_secret(&file)?.ok_or_else(|| format!("{} is missing or empty", file.source.display()))?;
            (Url::parse(&text).map_err(|problem| format!("{shown} {problem}"))?, shown)
        }
    };
    let authorization = match (read_secret(&secret("token"))?, &url.login) {
        (Some(_), Some(_)) => return Err(format!("{shown} has a login and there is a token too; remove one of them")),
        (Some(token), None) => Some(format!("Bearer {token}")),
        (None, Some(login)) => Some(basic(login)),
        (None, None) => None,
    };
    let body = if notice.destination == Destination::Alertmanager {
        let prefix = url.path.trim_end_matches('/');
        url.path = format!("{}{ALERTS_PATH}", prefix.strip_suffix(ALERTS_PATH).unwrap_or(prefix));
        alert(node, notice)
    } else {
        event(node, notice)
    };
    let post = client::post(&url, authorization, page.ca.as_deref(), body.to_string());
    let late = || format!("no response within {}", humantime::format_duration(page.http_limit));
    let sent = tokio::time::timeout(page.http_limit, post).await.unwrap_or_else(|_| Err(late()));
    sent.map_err(|why| format!("{shown}: {why}"))
}

/// One line of printable ASCII. `None` if the file is missing or blank.
fn read_secret(file: &SecretFile) -> Result<Option<String>, String> {
    let bytes = match files::read_regular(&file.readable, MAX_SECRET) {
        Err(error) if error.kind() == ErrorKind::NotFound => return Ok(None),
        read => read.map_err(|error| format!("cannot read {}: {error}", file.source.display()))?,
    };
    let text = String::from_utf8_lossy(&bytes);
    let text = text.trim_start_matches('\u{feff}').trim();
    if !text.bytes().all(|byte| byte.is_ascii_graphic()) {
        return Err(format!("{} must hold only the value: one line of ASCII without spaces", file.source.display()));
    }
    Ok((!text.is_empty()).then(|| text.to_owned()))
}

/// The `Authorization` header for a URL's percent-encoded login.
fn basic(login: &str) -> String {
    let mut parts = login.as_bytes().split(|byte| *byte == b'%');
    let mut bytes = parts.next().unwrap_or_default().to_vec();
    for part in parts {
        match part.get(..2).and_then(|hex| data_encoding::HEXLOWER_PERMISSIVE.decode(hex).ok()) {
            Some(byte) => bytes.extend(byte.iter().chain(&part[2..])),
            None => bytes.extend(b"%".iter().chain(part)),
        }
    }
    bytes.extend((!login.contains(':')).then_some(b':'));
    format!("Basic {}", data_encoding::BASE64.encode(&bytes))
}

fn alert(node: &Settings, notice: &Notice) -> Value {
    let topic = &notice.topic;
    let mut labels = json!({
        "alertname": "ZetaBftPage",
        "severity": "critical",
        "cluster": node.cluster.as_str(),
        "node": node.node.as_str(),
        "cause": topic.cause,
        "subject": topic.subject_or_node(),
    });
    if let Some(reason) = &topic.reason {
        labels["reason"] = json!(reason);
    }
    let is_test = topic.cause == TEST;
    if is_test {
        // Otherwise a second test would count as a repeat and send no notification.
        labels["test"] = json!(notice.id.to_string());
    }
    let expires =
        clock::unix_ms().max(notice.started_ms).saturating_add(if is_test { TEST_LIFE_MS } else { ALERT_LIFE_MS });
    json!([{
        "labels": labels,
        "annotations": {
            "summary": format!("{}: {} ({})", node.node, topic.cause, topic.subject_or_node()),
            "description": notice.text,
        },
        "startsAt": time(notice.started_ms),
        "endsAt": time(notice.ended_ms.unwrap_or(expires)),
    }])
}

fn event(node: &Settings, notice: &Notice) -> Value {
    json!({
        "version": 1,
        "id": format!("{}/{}/{}", node.cluster, node.node, notice.id),
        "status": notice.status(),
        "cluster": node.cluster.as_str(),
        "node": node.node.as_str(),
        "cause": notice.topic.cause,
        "subject": notice.topic.subject_or_node(),
        "reason": notice.topic.reason,
        "text": notice.text,
        "started_at": time(notice.started_ms),
        "ended_at": notice.ended_ms.map(time),
    })
}
