//! Writes `notes.json`, and logs its news.

use crate::WrapperConfig;
use zeta_bft_harness::reading::STOPPED_TURN;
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
    written: Option<Notes>,
}

impl NotesFile {
    /// Counts a tick towards the share that fail. A skipped tick has no verdict.
    pub fn count(&mut self, verdict: Option<&Verdict>) {
        match verdict {
            None => self.recent.record_skip(),
            Some(verdict) if verdict.reading.fault.is_none() => self.recent.record_success(),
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
        notes.failing_ticks = self.recent.report();
        let old = self.written.as_ref();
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
