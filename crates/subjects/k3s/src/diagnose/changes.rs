//! Detects changes in a saved log: a new k3s version, a new kernel, or a reboot without a clean stop of k3s.

use crate::advice::changes::Changes;
use crate::collector::report::fingerprint::Fingerprint;
use crate::decision::history::STABLE;
use crate::log::record::Record;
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
    pub(crate) fn k3s_line(&mut self, record: &Record<'_>, now: Duration) {
        if let Some(version) = record.version() {
            self.current.version = Some(version.to_owned());
            self.up_since = None;
            self.earlier.get_or_insert_with(|| self.current.clone());
        } else if record.is_up() {
            self.up_since = Some(now);
        } else if self.up_since.is_some_and(|since| now.saturating_sub(since) >= STABLE) {
            self.earlier.get_or_insert_default().clone_from(&self.current);
            self.unclean = false;
        }
    }

    pub(crate) fn systemd_line(&mut self, line: &str) {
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

    pub(crate) fn kernel_line(&mut self, line: &str) {
        if let Some(rest) = line.strip_prefix("Linux version ") {
            self.current.kernel = Some(rest.chars().take_while(char::is_ascii_graphic).take(64).collect());
        }
    }

    pub(crate) fn reboot(&mut self) {
        self.unclean |= std::mem::take(&mut self.started);
        self.up_since = None;
    }

    pub(crate) fn changes(&self) -> Option<Changes> {
        let earlier = self.earlier.as_ref().unwrap_or(&self.current);
        Some(Changes::between(earlier, &self.current, self.unclean)?.since("an earlier run in this log"))
    }
}
