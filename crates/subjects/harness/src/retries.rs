//! Decides when to stop a CLI that does nothing but retry its request. Codex never gives up on the network.

use super::adapter::CliAdapter;
use super::cause;
use super::error_text::{self, CliError};
use super::events::CliEvent;
use std::time::Duration;
use zeta_bft_core::protocol::evidence::Reason;

const RETRY_LIMIT: Duration = Duration::from_mins(5);
/// Replaces [`RETRY_LIMIT`] for a tick that has never connected, and so has no work to lose.
const LIMIT_UNCONNECTED: Duration = Duration::from_mins(2);
/// Replaces [`LIMIT_UNCONNECTED`] if the CLI's settings have changed, because they may have a wrong address.
const LIMIT_AFTER_CHANGE: Duration = Duration::from_secs(10);

/// The retries since the model last made progress.
#[derive(Debug, Default)]
pub(super) struct Retries {
    /// The number of progress events before these retries.
    progress: u64,
    count: u32,
    is_network_error: bool,
    /// Whether the CLI said that it is waiting for the network. It may then print no further retry.
    is_waiting: bool,
}

impl Retries {
    pub(super) fn record(&mut self, adapter: &CliAdapter, event: &CliEvent) {
        match event {
            CliEvent::Retry(error) => self.record_retry(adapter, error),
            CliEvent::Progress | CliEvent::Succeeded => *self = Self { progress: self.progress + 1, ..Self::default() },
            _ => {}
        }
    }

    pub(super) fn record_stderr_notices(&mut self, adapter: &CliAdapter, stderr: &str) {
        if let Some(line) = stderr.lines().rfind(|line| error_text::is_retry_notice(line)) {
            self.record_retry(adapter, &CliError::new(line));
        }
    }

    fn record_retry(&mut self, adapter: &CliAdapter, error: &CliError) {
        self.count = self.count.saturating_add(1);
        self.is_network_error = cause::recognised_cause(adapter, error) == Some(Reason::NetworkDown);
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

    /// Updates the timer at `elapsed` into the tick, and returns whether the CLI has been retrying for too long.
    pub(super) fn has_expired(&mut self, retries: &Retries, elapsed: Duration) -> bool {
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
        let limit = match (never_connected, self.settings_have_changed) {
            (true, true) => LIMIT_AFTER_CHANGE,
            (true, false) => LIMIT_UNCONNECTED,
            (false, _) => RETRY_LIMIT,
        };
        (has_retried || retries.is_waiting) && lasted >= limit
    }
}
