//! Keeps a persona whose tick was filling a file system from ticking until there is room, also across restarts.

use crate::disks::Space;
use crate::{WrapperConfig, counts_file};
use std::collections::BTreeMap;
use std::path::{Path, PathBuf};
use zeta_bft_core::protocol::types::PersonaId;
use zeta_bft_published::runaway::Runaway;

/// The blocks of the wrapper's own persona and of its guests. One persona's block stops no other.
pub(crate) struct DiskBlocks {
    file: PathBuf,
    pub by_persona: BTreeMap<String, Runaway>,
    saved: BTreeMap<String, Runaway>,
}

impl DiskBlocks {
    pub fn open(config: &WrapperConfig) -> Self {
        let file = counts_file::path(&config.paths, &config.persona).with_extension("disk.json");
        let saved: BTreeMap<_, _> = counts_file::read(&file);
        Self { file, by_persona: saved.clone(), saved }
    }

    pub fn of(&self, persona: &PersonaId) -> Option<&Runaway> {
        self.by_persona.get(persona.as_str())
    }

    pub async fn add(&mut self, persona: &PersonaId, runaway: Runaway) {
        self.by_persona.insert(persona.to_string(), runaway);
        self.save().await;
    }

    /// Ends each block whose file system has room again, or is gone.
    pub async fn review(&mut self) {
        let blocks = self.by_persona.clone().into_iter();
        if let Ok(lasting) = tokio::task::spawn_blocking(|| blocks.filter(|(_, it)| lacks_room(it)).collect()).await {
            self.by_persona = lasting;
        }
        self.save().await;
    }

    /// The disk may be too full for this, so each review tries again.
    async fn save(&mut self) {
        if self.by_persona == self.saved {
            return;
        }

        let file = self.file.clone();
        let blocks = self.by_persona.clone();
        if let Ok(Ok(())) = tokio::task::spawn_blocking(move || counts_file::write(&file, &blocks)).await {
            self.saved.clone_from(&self.by_persona);
        }
    }
}

fn lacks_room(runaway: &Runaway) -> bool {
    Space::of(Path::new(&runaway.mount_point)).is_some_and(|space| space.is_below(runaway.resumes_at_percent))
}
