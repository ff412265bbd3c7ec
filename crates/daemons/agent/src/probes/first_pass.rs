//! Remembers across restarts and reboots that a probe has passed.
//!
//! The file holds a digest of the probe and its unit, so an edited probe must pass again before it can cause a restart.

use std::path::PathBuf;
use zeta_bft_config::probe::Probe;
use zeta_bft_core::protocol::types::{Digest, PersonaId, SubjectName};
use zeta_bft_host::files;
use zeta_bft_host::paths::Paths;

#[derive(Clone, Debug)]
pub(crate) struct FirstPass {
    file: PathBuf,
    digest: String,
}

impl FirstPass {
    pub(crate) fn new(paths: &Paths, agent: &PersonaId, subject: &SubjectName, unit: &str, probe: &Probe) -> Self {
        let probed = serde_json::to_vec(&(unit, probe)).expect("a probe is JSON");
        let file = paths.state().join(format!("agent-{agent}/passed-{}", subject.as_str().replace('/', "@")));
        Self { file, digest: Digest::of(&probed).to_string() }
    }

    /// A missing or unreadable file counts as no pass.
    pub(super) async fn is_saved(&self) -> bool {
        let file = self.file.clone();
        let saved = tokio::task::spawn_blocking(move || files::read_text(&file, files::SMALL_FILE)).await;
        matches!(saved, Ok(Ok(digest)) if digest == self.digest)
    }

    /// Saves the pass in the background, so that a slow disk delays no probe.
    pub(super) fn save(&self) {
        let Self { file, digest } = self.clone();
        tokio::task::spawn_blocking(move || {
            let directory = file.parent().map_or(Ok(()), std::fs::create_dir_all);
            if let Err(error) = directory.and_then(|()| files::replace(&file, digest.as_bytes(), 0o600)) {
                tracing::warn!(path = %file.display(), %error, "cannot record that the probe has passed");
            }
        });
    }
}
