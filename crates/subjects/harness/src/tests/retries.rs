//! Tests when a CLI that only retries is stopped. All CLI output is made up.

use super::*;

const WAITING: &str = r#"{"type":"error","message":"Reconnecting... waiting for network (Connection failed)"}"#;
const NO_CONNECTION: &str = r#"{"type":"system","subtype":"api_retry"}"#;
const OVERLOADED: &str = r#"{"type":"system","subtype":"api_retry","error_status":529}"#;
const ANSWER: &str = r#"{"type":"assistant","message":{"content":[{"type":"text","text":"ok"}]}}"#;

/// The second in which a CLI is stopped. `prints` gives its output in each second: JSON, or a line of stderr.
fn stopped_at(cli: Harness, has_changed: bool, prints: impl Fn(u64) -> Option<&'static str>) -> Option<u64> {
    let mut capture = OutputCapture::new(Some(cli.adapter()));
    let mut watch = RetryWatch::new(has_changed);
    (0..1800).find(|second| {
        match prints(*second) {
            Some(event) if event.starts_with('{') => capture.push_stdout(format!("{event}\n").as_bytes()),
            Some(notice) => capture.push_stderr(notice.as_bytes()),
            None => {}
        }
        capture.has_retried_too_long(&mut watch, Duration::from_secs(*second))
    })
}

fn every_5_s(line: &'static str) -> impl Fn(u64) -> Option<&'static str> {
    move |second| (second % 5 == 0).then_some(line)
}

#[test]
fn a_cli_that_only_retries_is_stopped_after_five_minutes_or_after_two_if_it_never_connected() {
    assert_eq!(stopped_at(Claude, false, every_5_s(OVERLOADED)), Some(300));
    assert_eq!(stopped_at(Codex, false, every_5_s(WAITING)), Some(120));
    assert_eq!(stopped_at(Codex, false, |second| (second == 7).then_some(WAITING)), Some(127));
    assert_eq!(stopped_at(Claude, false, every_5_s(NO_CONNECTION)), Some(120));

    let notice = "Attempt 2 failed. Retrying with backoff... fetch failed\n";
    assert_eq!(stopped_at(Gemini, false, |at| Some(if at == 0 { r#"{"type":"init"}"# } else { notice })), Some(121));
}

#[test]
fn changed_settings_shorten_the_limit_only_for_a_tick_that_never_connected() {
    assert_eq!(stopped_at(Codex, true, every_5_s(WAITING)), Some(10));
    assert_eq!(stopped_at(Codex, true, |second| (second == 7).then_some(WAITING)), Some(17));
    assert_eq!(stopped_at(Claude, true, every_5_s(NO_CONNECTION)), Some(10));
    assert_eq!(stopped_at(Claude, true, every_5_s(OVERLOADED)), Some(300));
    assert_eq!(stopped_at(Claude, true, |at| Some(if at == 0 { ANSWER } else { NO_CONNECTION })), Some(301));
}

#[test]
fn retries_between_answers_or_before_a_long_answer_stop_nothing() {
    assert_eq!(stopped_at(Claude, false, |at| Some(if at % 200 == 0 { ANSWER } else { OVERLOADED })), None);
    assert_eq!(stopped_at(Claude, false, |at| (at < 100).then_some(NO_CONNECTION)), None);
    assert_eq!(stopped_at(Claude, false, |at| (at < 200).then_some(OVERLOADED)), None);
}
