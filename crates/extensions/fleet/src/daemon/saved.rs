//! The state that the fleet process keeps across restarts.
//!
//! A node that loses `/var/lib/zeta-bft/fleet` falls back to the list and certificate of its last `fleet join`. It
//! then accepts any that were issued after those, even if they are not the newest.

use crate::slot::SlotMemory;
use crate::switch::FleetSwitch;
use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;
use std::io;
use std::path::PathBuf;
use zeta_bft_host::stored::StoredFile;

#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct SavedFleetState {
    pub(super) slot: SlotMemory,
    /// The newest known state of the fleet-wide hold, on or off. `None` until etcd has answered once.
    pub(super) hold: Option<FleetSwitch>,
    pub(super) breaker: Option<FleetSwitch>,
    /// When the current k3s failure began.
    pub(super) failing_since_ms: Option<u64>,
    /// When this monitor first saw each node that has yet to join.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    pub(super) unreported_since_ms: BTreeMap<String, u64>,
}

#[derive(Debug)]
pub(super) struct StateFile {
    file: StoredFile<SavedFleetState>,
    on_disk: SavedFleetState,
}

impl StateFile {
    /// Loads the saved state, or the default if the file is missing or unreadable. Losing the file is safe, because the
    /// node then keeps any repair slot that it holds until k3s is healthy.
    pub(super) fn open(path: PathBuf) -> (Self, SavedFleetState) {
        let file = StoredFile::new(path);
        let saved = file.read().unwrap_or_else(|error| {
            if error.kind() != io::ErrorKind::NotFound {
                tracing::warn!(path = %file.path().display(), %error, "ignoring the unreadable state file");
            }
            SavedFleetState::default()
        });
        (Self { file, on_disk: saved.clone() }, saved)
    }

    /// Writes `saved` to the file, unless the file already holds it.
    pub(super) fn save(&mut self, saved: &SavedFleetState) -> Result<(), String> {
        if *saved != self.on_disk {
            self.file.write(saved).map_err(|error| format!("cannot write {}: {error}", self.file.path().display()))?;
            self.on_disk = saved.clone();
        }
        Ok(())
    }
}
