//! Tells `zeta-bft status` that this agent is overloaded. While its timers keep firing late, the delay is written to a
//! file.

use std::path::PathBuf;
use std::time::Duration;
use tokio::task::JoinHandle;
use tracing::{debug, info, warn};
use zeta_bft_core::protocol::failure_detector::SelfHealth;
use zeta_bft_core::protocol::types::Timestamp;
use zeta_bft_status::problems::slowness;

/// How long a timer delay is remembered. Older delays are dropped when the next timer fires late.
const WINDOW: Duration = Duration::from_secs(10);

pub(super) struct LatenessReporter {
    file: PathBuf,
    delays: Vec<(Timestamp, Duration)>,
    /// When the report was last written. `None` while the agent is not slow.
    published_at: Option<Timestamp>,
    writing: Option<JoinHandle<()>>,
}

impl LatenessReporter {
    pub(super) fn new(report_file: PathBuf) -> Self {
        Self { file: report_file, delays: Vec::new(), published_at: None, writing: None }
    }

    /// Records how late a timer fired, if the delay exceeds `SelfHealth::LATE`.
    pub(super) fn record_delay(&mut self, now: Timestamp, delay: Duration) {
        if delay > SelfHealth::LATE {
            self.delays.retain(|(at, _)| now.saturating_since(*at) < WINDOW);
            self.delays.push((now, delay));
        }
    }

    /// While `is_slow`, keeps writing this agent's longest recent timer delay to a file for `zeta-bft status`. Removes
    /// the file once the agent is on time again. The I/O runs on another thread.
    pub(super) fn publish(&mut self, now: Timestamp, is_slow: bool) {
        if self.writing.as_ref().is_some_and(|writing| !writing.is_finished()) {
            return;
        }

        let delay = if is_slow { self.delays.iter().map(|(_, delay)| *delay).max() } else { None };
        match (delay, self.published_at) {
            (Some(delay), None) => warn!(late_ms = delay.as_millis(), "this agent keeps running late; slowing down"),
            (None, Some(_)) => info!("this agent is on time again"),
            (Some(_), Some(at)) if now.saturating_since(at) >= slowness::REWRITE_INTERVAL => {}
            _ => return,
        }

        self.published_at = delay.map(|_| now);
        let file = self.file.clone();
        self.writing = Some(tokio::task::spawn_blocking(move || {
            if let Err(error) = slowness::publish(&file, delay) {
                debug!(file = %file.display(), %error, "cannot publish this agent's lateness");
            }
        }));
    }
}
