//! Writes `notes.json`, and logs its news.

use crate::WrapperConfig;
use std::collections::BTreeSet;
use zeta_bft_harness::reading::{AWAITS_INSTALLER, STOPPED_TURN};
use zeta_bft_judge::Verdict;
use zeta_bft_published::recent_ticks::RecentTicks;
use zeta_bft_published::wrapper_notes::Notes;

#[derive(Default)]
pub(crate) struct NotesFile {
    /// The verdict on the last tick of the wrapper's own persona.
    pub verdict: Option<Verdict>,
    /// Stays empty with guard posts, which keep their own record.
    recent: RecentTicks,
    /// Outlasts a tick that reaches its time limit, so that a CLI that keeps hanging gets one warning.
    pub is_silent: bool,
    pub full_disks: BTreeSet<String>,
    written: Option<Notes>,
}

impl NotesFile {
    /// Counts a tick towards the share that fail. A skipped tick has no verdict.
    pub fn count(&mut self, verdict: Option<&Verdict>) {
        match verdict {
            None => self.recent.record_skip(),
            Some(verdict) if verdict.reading.fault.is_none() => self.recent.record_success(),
            Some(verdict) if verdict.reading == AWAITS_INSTALLER => {}
            Some(verdict) => {
                let error = verdict.error_line.as_deref().map(zeta_bft_untrusted::line);
                self.recent.record_failure(error, verdict.reading == STOPPED_TURN);
            }
        }
    }

    /// Adds what the last ticks showed to `notes`, and writes them if they have changed.
    pub async fn write(&mut self, wrapper: &WrapperConfig, mut notes: Notes) {
        notes.obstacle = self.verdict.as_ref().and_then(|verdict| verdict.obstacle);
        notes.login_fault = self.verdict.as_ref().and_then(|verdict| verdict.login_fault);
        notes.names_changes = self.verdict.as_ref().is_some_and(|verdict| verdict.names_changes);
        notes.is_silent = self.is_silent;
        notes.full_disks.clone_from(&self.full_disks);
        notes.failing_ticks = self.recent.report();
        let old = self.written.as_ref();
        // A stall that names the failing call needs no second warning. One that came first stays open.
        if notes.stalled_calls.is_some() && old.is_none_or(|old| old.calls.is_none()) {
            notes.calls = None;
        }
        if old == Some(&notes) {
            return;
        }

        let paths = wrapper.paths.clone();
        let persona = wrapper.persona.clone();
        if let Some(change) = notes.cli.as_ref().filter(|_| old.is_none_or(|old| old.cli != notes.cli)) {
            tracing::info!(%persona, "CLI: {change}");
        }
        for note in &notes.settings {
            if old.is_none_or(|old| !old.settings.contains(note)) {
                tracing::warn!(%persona, "settings: {note}");
            }
        }

        match tokio::task::spawn_blocking(move || notes.write(&paths, &persona).map(|()| notes)).await {
            Ok(Ok(notes)) => self.written = Some(notes),
            Ok(Err(error)) => {
                tracing::warn!(%error, "cannot write notes.json; `status` will not show trials or stalls")
            }
            Err(_) => {}
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use zeta_bft_core::protocol::evidence::Reason;
    use zeta_bft_harness::reading::{GOOD, broken};

    #[test]
    fn ticks_during_an_installation_are_not_frequent_failures() {
        for (failure, is_reported) in [(AWAITS_INSTALLER, false), (broken(Reason::TickNotStarted), true)] {
            let mut file = NotesFile::default();
            for reading in [failure, failure, GOOD].repeat(4) {
                file.count(Some(&Verdict::of(reading)));
            }
            assert_eq!(file.recent.report().is_some(), is_reported, "{failure:?}");
        }
    }
}
