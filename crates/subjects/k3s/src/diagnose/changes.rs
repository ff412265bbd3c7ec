//! Detects changes in a saved log: a new k3s version, a new kernel, or a reboot without a clean stop of k3s.

use crate::advice::changes::ChangeSummary;
use crate::collector::report::fingerprint::Fingerprint;
use crate::decision::history::STABLE_UPTIME;
use crate::log::record::LogRecord;
use std::time::Duration;

/// Detects a new k3s version, a new kernel or an unclean reboot while a log is read, oldest line first.
#[derive(Debug, Default)]
pub(crate) struct LogChanges {
    /// The baseline to compare with: the last stable invocation of k3s or, if none was stable, the first in the log.
    earlier: Option<Fingerprint>,
    current: Fingerprint,
    /// When the current invocation of k3s logged that it was up.
    up_since: Option<Duration>,
    /// Whether systemd has logged a start of k3s and no stop or exit since. A reboot in that state counts as an unclean
    /// shutdown. If the log has no systemd lines, this stays false and no reboot counts as unclean.
    started: bool,
    unclean: bool,
}

impl LogChanges {
    /// Notes k3s's version, and makes the current run the baseline once it has been up for [`STABLE_UPTIME`].
    pub(crate) fn note_k3s_line(&mut self, record: &LogRecord<'_>, now: Duration) {
        if let Some(version) = record.version() {
            self.current.version = Some(version.to_owned());
            self.up_since = None;
            self.earlier.get_or_insert_with(|| self.current.clone());
        } else if record.is_up() {
            self.up_since = Some(now);
        } else if self.up_since.is_some_and(|since| now.saturating_sub(since) >= STABLE_UPTIME) {
            self.earlier.get_or_insert_default().clone_from(&self.current);
            self.unclean = false;
        }
    }

    pub(crate) fn note_systemd_line(&mut self, line: &str) {
        if !line.contains("k3s") && !line.contains("Lightweight Kubernetes") {
            return;
        }
        if line.starts_with("Starting ") || line.starts_with("Started ") {
            self.started = true;
        } else if ["Stopp", "Failed", "Deactivated", "Main process exited"].iter().any(|word| line.contains(word)) {
            self.started = false;
            self.up_since = None;
        }
    }

    pub(crate) fn note_kernel_line(&mut self, line: &str) {
        if let Some(rest) = line.strip_prefix("Linux version ") {
            self.current.kernel = Some(rest.chars().take_while(char::is_ascii_graphic).take(64).collect());
        }
    }

    pub(crate) fn note_reboot(&mut self) {
        self.unclean |= std::mem::take(&mut self.started);
        self.up_since = None;
    }

    /// What differs between the baseline and the last run in the log, if anything.
    pub(crate) fn changes(&self) -> Option<ChangeSummary> {
        let earlier = self.earlier.as_ref().unwrap_or(&self.current);
        Some(
            ChangeSummary::between(earlier, &self.current, self.unclean)?
                .prefixed_with_since("an earlier run in this log"),
        )
    }
}
