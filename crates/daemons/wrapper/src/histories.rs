//! Keeps the judge's history of the wrapper's own persona and of each guest, across restarts.

use crate::judge::PersonaHistory;
use crate::{WrapperConfig, counts_file};
use serde_json::Value;
use std::collections::BTreeMap;
use std::path::PathBuf;
use zeta_bft_core::protocol::types::PersonaId;

#[derive(Debug)]
pub(super) struct Histories {
    file: PathBuf,
    histories: BTreeMap<String, PersonaHistory>,
    saved: Value,
}

impl Histories {
    pub fn open(config: &WrapperConfig) -> Self {
        let file = counts_file::path(&config.paths, &config.persona).with_extension("tools.json");
        let histories = counts_file::read(&file);
        Self { file, saved: serde_json::to_value(&histories).unwrap_or_default(), histories }
    }

    pub fn of(&mut self, persona: &PersonaId) -> &mut PersonaHistory {
        self.histories.entry(persona.to_string()).or_default()
    }

    /// Writes the file, if a stored field has changed.
    pub async fn save(&mut self) {
        let stored = serde_json::to_value(&self.histories).unwrap_or_default();
        if stored == self.saved {
            return;
        }

        self.saved = stored.clone();
        let file = self.file.clone();
        if let Ok(Err(error)) = tokio::task::spawn_blocking(move || counts_file::write(&file, &stored)).await {
            tracing::warn!(file = ?self.file, %error, "cannot save whether tools work; a restart would forget it");
        }
    }
}
