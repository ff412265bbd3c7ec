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
    progress_events: u64,
    count: u32,
    is_network_error: bool,
    /// Whether the CLI said that it is waiting for the network. It may then print no further retry.
    is_waiting_for_network: bool,
}

impl Retries {
    /// Counts a retry event. Progress or success starts the count again.
    pub(super) fn record(&mut self, adapter: &CliAdapter, event: &CliEvent) {
        match event {
            CliEvent::Retry(error) => self.record_retry(adapter, error),
            CliEvent::Progress | CliEvent::Succeeded => {
                *self = Self { progress_events: self.progress_events + 1, ..Self::default() }
            }
            _ => {}
        }
    }

    /// Counts one retry if this piece of stderr has any retry notice. The last notice gives the cause.
    pub(super) fn record_stderr_notices(&mut self, adapter: &CliAdapter, stderr: &str) {
        if let Some(line) = stderr.lines().rfind(|line| error_text::is_retry_notice(line)) {
            self.record_retry(adapter, &CliError::new(line));
        }
    }

    fn record_retry(&mut self, adapter: &CliAdapter, error: &CliError) {
        self.count = self.count.saturating_add(1);
        self.is_network_error = cause::recognised_cause(adapter, error) == Some(Reason::NetworkDown);
        self.is_waiting_for_network = error.text.contains("waiting for network");
    }
}

/// Times the retries of one tick.
#[derive(Clone, Copy, Debug)]
pub struct RetryWatch {
    settings_have_changed: bool,
    progress_events: u64,
    retries_seen: u32,
    first_retry_at: Option<Duration>,
}

impl RetryWatch {
    pub const fn new(settings_have_changed: bool) -> Self {
        Self { settings_have_changed, progress_events: 0, retries_seen: 0, first_retry_at: None }
    }

    /// Updates the timer at `elapsed` into the tick, and returns whether the CLI has been retrying for too long.
    pub(super) fn has_expired(&mut self, retries: &Retries, elapsed: Duration) -> bool {
        if retries.progress_events != self.progress_events {
            *self = Self { progress_events: retries.progress_events, ..Self::new(self.settings_have_changed) };
        }
        if retries.count == 0 {
            return false;
        }

        let lasted = elapsed.saturating_sub(*self.first_retry_at.get_or_insert(elapsed));
        // Silence after a retry is usually the model writing a long answer, so it takes another retry to stop the tick.
        let has_retried_again = retries.count != self.retries_seen;
        self.retries_seen = retries.count;

        let never_connected = retries.progress_events == 0 && retries.is_network_error;
        let limit = match (never_connected, self.settings_have_changed) {
            (true, true) => LIMIT_AFTER_CHANGE,
            (true, false) => LIMIT_UNCONNECTED,
            (false, _) => RETRY_LIMIT,
        };
        (has_retried_again || retries.is_waiting_for_network) && lasted >= limit
    }
}
