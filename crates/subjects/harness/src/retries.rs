//! Decides when to stop a CLI that does nothing but retry its request. Codex never gives up on the network.

use super::adapter::Adapter;
use super::capture::Capture;
use super::cause;
use super::error_text::{self, CliError};
use super::events::Event;
use std::time::Duration;
use zeta_bft_core::protocol::evidence::Reason;

const LIMIT: Duration = Duration::from_mins(5);
/// Replaces [`LIMIT`] for a tick that cannot connect at all with changed settings, which may have a wrong address.
const LIMIT_AFTER_CHANGE: Duration = Duration::from_secs(10);

/// The retries since the model last made progress.
#[derive(Debug, Default)]
pub(super) struct Retries {
    /// How many events of progress came before them.
    progress: u64,
    count: u32,
    is_network_error: bool,
    /// Whether the CLI said that it waits, so that it may print no further retry.
    is_waiting: bool,
}

impl Retries {
    pub(super) fn record(&mut self, adapter: &Adapter, event: &Event) {
        match event {
            Event::Retry(error) => self.add(adapter, error),
            Event::Progress | Event::Succeeded => *self = Self { progress: self.progress + 1, ..Self::default() },
            _ => {}
        }
    }

    pub(super) fn read_notices(&mut self, adapter: &Adapter, stderr: &str) {
        if let Some(line) = stderr.lines().rfind(|line| error_text::is_retry_notice(line)) {
            self.add(adapter, &CliError::new(line));
        }
    }

    fn add(&mut self, adapter: &Adapter, error: &CliError) {
        self.count = self.count.saturating_add(1);
        self.is_network_error = cause::named(adapter, error) == Some(Reason::NetworkDown);
        self.is_waiting = error.text.contains("waiting for network");
    }
}

/// Times the retries of one tick.
#[derive(Clone, Copy, Debug)]
pub struct RetryWatch {
    settings_have_changed: bool,
    progress: u64,
    count: u32,
    first_at: Option<Duration>,
}

impl RetryWatch {
    pub const fn new(settings_have_changed: bool) -> Self {
        Self { settings_have_changed, progress: 0, count: 0, first_at: None }
    }

    /// Whether the tick should be stopped, after it has run for `elapsed`. Call this about once a second.
    pub fn has_expired(&mut self, capture: &Capture, elapsed: Duration) -> bool {
        let retries = &capture.retries;
        if retries.progress != self.progress {
            *self = Self { progress: retries.progress, ..Self::new(self.settings_have_changed) };
        }
        if retries.count == 0 {
            return false;
        }

        let lasted = elapsed.saturating_sub(*self.first_at.get_or_insert(elapsed));
        // Silence after a retry is usually the model writing a long answer, so it takes another retry to stop the tick.
        let has_retried = std::mem::replace(&mut self.count, retries.count) != retries.count;
        let never_connected = retries.progress == 0 && retries.is_network_error;
        let limit = if self.settings_have_changed && never_connected { LIMIT_AFTER_CHANGE } else { LIMIT };
        (has_retried && lasted >= limit) || (retries.is_waiting && lasted >= LIMIT)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::Harness::{self, Claude, Codex, Gemini};

    const WAITING: &str = r#"{"type":"error","message":"Reconnecting... waiting for network (Connection failed)"}"#;
    const NO_CONNECTION: &str = r#"{"type":"system","subtype":"api_retry"}"#;
    const OVERLOADED: &str = r#"{"type":"system","subtype":"api_retry","error_status":529}"#;
    const ANSWER: &str = r#"{"type":"assistant","message":{"content":[{"type":"text","text":"ok"}]}}"#;

    /// The second in which a CLI is stopped. `prints` gives its output in each second: JSON, or a line of stderr.
    fn stopped_at(cli: Harness, has_changed: bool, prints: impl Fn(u64) -> Option<&'static str>) -> Option<u64> {
        let mut capture = Capture::new(Some(cli.adapter()));
        let mut watch = RetryWatch::new(has_changed);
        (0..1800).find(|second| {
            match prints(*second) {
                Some(event) if event.starts_with('{') => capture.push_stdout(format!("{event}\n").as_bytes()),
                Some(notice) => capture.push_stderr(notice.as_bytes()),
                None => {}
            }
            watch.has_expired(&capture, Duration::from_secs(*second))
        })
    }

    fn every_5_s(line: &'static str) -> impl Fn(u64) -> Option<&'static str> {
        move |second| (second % 5 == 0).then_some(line)
    }

    #[test]
    fn a_cli_that_only_retries_is_stopped_after_five_minutes() {
        assert_eq!(stopped_at(Codex, false, every_5_s(WAITING)), Some(300));
        assert_eq!(stopped_at(Codex, false, |second| (second == 7).then_some(WAITING)), Some(307));
        assert_eq!(stopped_at(Claude, false, every_5_s(NO_CONNECTION)), Some(300));

        let notice = "Attempt 2 failed. Retrying with backoff... fetch failed\n";
        assert_eq!(
            stopped_at(Gemini, false, |at| Some(if at == 0 { r#"{"type":"init"}"# } else { notice })),
            Some(301)
        );
    }

    #[test]
    fn changed_settings_shorten_the_limit_only_for_a_tick_that_never_connected() {
        assert_eq!(stopped_at(Codex, true, every_5_s(WAITING)), Some(10));
        assert_eq!(stopped_at(Claude, true, every_5_s(NO_CONNECTION)), Some(10));
        assert_eq!(stopped_at(Claude, true, every_5_s(OVERLOADED)), Some(300));
        assert_eq!(stopped_at(Claude, true, |at| Some(if at == 0 { ANSWER } else { NO_CONNECTION })), Some(301));
    }

    #[test]
    fn retries_between_answers_or_before_a_long_answer_stop_nothing() {
        assert_eq!(stopped_at(Claude, false, |at| Some(if at % 200 == 0 { ANSWER } else { OVERLOADED })), None);
        assert_eq!(stopped_at(Claude, false, |at| (at < 200).then_some(NO_CONNECTION)), None);
    }
}
