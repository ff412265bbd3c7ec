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
    baseline: Option<Fingerprint>,
    current: Fingerprint,
    /// When the current invocation of k3s logged that it was up.
    up_since: Option<Duration>,
    /// Whether systemd has logged a start of k3s and no stop or exit since. A reboot in that state counts as an unclean
    /// shutdown. If the log has no systemd lines, this stays false and no reboot counts as unclean.
    is_unit_started: bool,
    had_unclean_shutdown: bool,
}

impl LogChanges {
    /// Notes k3s's version, and makes the current run the baseline once it has been up for [`STABLE_UPTIME`].
    pub(crate) fn note_k3s_line(&mut self, record: &LogRecord<'_>, now: Duration) {
        if let Some(version) = record.version() {
            self.current.version = Some(version.to_owned());
            self.up_since = None;
            self.baseline.get_or_insert_with(|| self.current.clone());
        } else if record.reports_k3s_up() {
            self.up_since = Some(now);
        } else if self.up_since.is_some_and(|since| now.saturating_sub(since) >= STABLE_UPTIME) {
            self.baseline.get_or_insert_default().clone_from(&self.current);
            self.had_unclean_shutdown = false;
        }
    }

    /// Notes whether one of systemd's messages starts or stops k3s's unit.
    pub(crate) fn note_systemd_line(&mut self, line: &str) {
        if !line.contains("k3s") && !line.contains("Lightweight Kubernetes") {
            return;
        }
        if line.starts_with("Starting ") || line.starts_with("Started ") {
            self.is_unit_started = true;
        } else if ["Stopp", "Failed", "Deactivated", "Main process exited"].iter().any(|word| line.contains(word)) {
            self.is_unit_started = false;
            self.up_since = None;
        }
    }

    /// Notes the kernel's version if `line` is its `Linux version` banner.
    pub(crate) fn note_kernel_line(&mut self, line: &str) {
        if let Some(rest) = line.strip_prefix("Linux version ") {
            self.current.kernel = Some(rest.chars().take_while(char::is_ascii_graphic).take(64).collect());
        }
    }

    /// Notes a reboot. It is unclean if k3s's unit was not stopped first.
    pub(crate) fn note_reboot(&mut self) {
        self.had_unclean_shutdown |= std::mem::take(&mut self.is_unit_started);
        self.up_since = None;
    }

    /// What differs between the baseline and the last run in the log, if anything.
    pub(crate) fn summarise(&self) -> Option<ChangeSummary> {
        let baseline = self.baseline.as_ref().unwrap_or(&self.current);
        Some(
            ChangeSummary::between(baseline, &self.current, self.had_unclean_shutdown)?
                .prefixed_with_since("an earlier run in this log"),
        )
    }
}
