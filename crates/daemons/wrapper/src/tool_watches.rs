//! Keeps a [`ToolWatch`] for the wrapper's own persona and for each guest, across restarts.

use crate::tool_watch::{History, ToolWatch};
use crate::{WrapperConfig, counts_file};
use std::collections::BTreeMap;
use std::path::PathBuf;
use zeta_bft_core::protocol::types::PersonaId;

#[derive(Debug)]
pub(super) struct ToolWatches {
    file: PathBuf,
    watches: BTreeMap<String, ToolWatch>,
    saved: BTreeMap<String, History>,
}

impl ToolWatches {
    pub fn open(config: &WrapperConfig) -> Self {
        let file = counts_file::path(&config.paths, &config.persona).with_extension("tools.json");
        let saved: BTreeMap<String, History> = counts_file::read(&file);
        let watches = saved.iter().map(|(name, history)| (name.clone(), ToolWatch::new(history.clone()))).collect();
        Self { file, watches, saved }
    }

    pub fn of(&mut self, persona: &PersonaId) -> &mut ToolWatch {
        self.watches.entry(persona.to_string()).or_default()
    }

    pub async fn save(&mut self) {
        let known = self.watches.iter().filter(|(_, watch)| watch.history.is_worth_keeping());
        let histories: BTreeMap<_, _> = known.map(|(name, watch)| (name.clone(), watch.history.clone())).collect();
        if histories == self.saved {
            return;
        }

        self.saved = histories.clone();
        let file = self.file.clone();
        if let Ok(Err(error)) = tokio::task::spawn_blocking(move || counts_file::write(&file, &histories)).await {
            tracing::warn!(file = ?self.file, %error, "cannot save whether tools work; a restart would forget it");
        }
    }
}
