//! Remembers across restarts and reboots that a new persona has had a good tick.
//!
//! The record is in the agent's own directory, so the persona cannot lose it with its home.

use std::path::PathBuf;
use std::sync::{Arc, Once};
use zeta_bft_core::protocol::types::PersonaId;
use zeta_bft_host::files;
use zeta_bft_host::paths::{Paths, tracked_persona};

#[derive(Clone, Debug)]
pub(super) struct FirstTick {
    file: PathBuf,
    saved: Arc<Once>,
}

impl FirstTick {
    /// `None` unless `persona` is known to have had no good tick.
    pub(super) fn awaited(paths: &Paths, agent: &PersonaId, persona: &PersonaId) -> Option<Self> {
        let file = paths.state().join(format!("agent-{agent}/worked-{persona}"));
        let is_awaited = tracked_persona(paths, persona).exists() && matches!(file.try_exists(), Ok(false));
        is_awaited.then(|| Self { file, saved: Arc::new(Once::new()) })
    }

    /// Saves the record in the background, so that a slow disk delays no ping.
    pub(super) fn save(&self) {
        let file = self.file.clone();
        let write = move || {
            let directory = file.parent().map_or(Ok(()), std::fs::create_dir_all);
            if let Err(error) = directory.and_then(|()| files::replace(&file, b"", 0o600)) {
                tracing::warn!(path = %file.display(), %error, "cannot record that the persona has worked");
            }
        };
        self.saved.call_once(|| drop(tokio::task::spawn_blocking(write)));
    }
}
