//! Remembers across restarts and reboots that a new persona has had a good tick, or that a probe has passed.
//!
//! The record is in the agent's own directory, so a persona cannot lose it with its home.

use std::path::PathBuf;
use std::sync::{Arc, Mutex, PoisonError};
use zeta_bft_config::probe::Probe;
use zeta_bft_core::protocol::types::{Digest, PersonaId, SubjectName};
use zeta_bft_host::files;
use zeta_bft_host::paths::{Paths, tracked_persona_marker};

/// A file which records that a persona has had a good tick, or that a probe has passed.
#[derive(Clone, Debug)]
pub(crate) struct FirstSuccessRecord {
    file: PathBuf,
    content: String,
    /// What the record says, for the log.
    fact: &'static str,
    /// Whether this process has last written or removed the file.
    saved: Arc<Mutex<Option<bool>>>,
}

impl FirstSuccessRecord {
    /// The record of the first good tick of `persona`. `None` unless it is known to have had none yet.
    pub(crate) fn for_new_persona(paths: &Paths, agent: &PersonaId, persona: &PersonaId) -> Option<Self> {
        let file = paths.state().join(format!("agent-{agent}/worked-{persona}"));
        let has_never_worked =
            tracked_persona_marker(paths, persona).exists() && matches!(file.try_exists(), Ok(false));
        has_never_worked.then(|| Self::new(file, String::new(), "the persona has worked"))
    }

    /// The record of the first time that `probe` passes. It holds a digest of the probe and its unit, so an edited
    /// probe must pass again before it can cause a restart.
    pub(crate) fn for_probe(
        paths: &Paths,
        agent: &PersonaId,
        subject: &SubjectName,
        unit: &str,
        probe: &Probe,
    ) -> Self {
        let probed = serde_json::to_vec(&(unit, probe)).expect("a probe is JSON");
        let file = paths.state().join(format!("agent-{agent}/passed-{}", subject.as_str().replace('/', "@")));
        Self::new(file, Digest::sha256(&probed).to_string(), "the probe has passed")
    }

    fn new(file: PathBuf, content: String, fact: &'static str) -> Self {
        Self { file, content, fact, saved: Arc::default() }
    }

    /// Whether the success is already recorded. A missing or unreadable file counts as no success.
    pub(crate) async fn is_saved(&self) -> bool {
        let file = self.file.clone();
        let saved = tokio::task::spawn_blocking(move || files::read_text(&file, files::SMALL_FILE)).await;
        matches!(saved, Ok(Ok(content)) if content == self.content)
    }

    pub(crate) fn save(&self) {
        self.set_saved(true);
    }

    /// Removes the record, until the next success.
    pub(crate) fn forget(&self) {
        self.set_saved(false);
    }

    /// Makes each change once, in the background, so that a slow disk delays no ping or probe.
    fn set_saved(&self, is_saved: bool) {
        if self.saved.lock().unwrap_or_else(PoisonError::into_inner).replace(is_saved) == Some(is_saved) {
            return;
        }

        let Self { file, content, fact, .. } = self.clone();
        tokio::task::spawn_blocking(move || {
            let changed = if is_saved {
                files::replace_with_parents(&file, content.as_bytes(), 0o600)
            } else {
                files::remove(&file)
            };
            if let Err(error) = changed {
                tracing::warn!(path = %file.display(), %error, "cannot record whether {fact}");
            }
        });
    }
}
