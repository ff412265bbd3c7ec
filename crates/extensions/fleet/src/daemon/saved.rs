//! The state that the fleet process keeps across restarts.

use crate::slot::Memory;
use crate::switch::Switch;
use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;
use std::io;
use std::path::PathBuf;
use zeta_bft_host::files;

#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct Saved {
    pub(super) slot: Memory,
    /// The newest known state of the fleet-wide hold, on or off. `None` until etcd has answered once.
    pub(super) hold: Option<Switch>,
    pub(super) breaker: Option<Switch>,
    /// When the current k3s failure began.
    pub(super) failing_since_ms: Option<u64>,
    /// When this monitor first saw each node that has yet to join.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    pub(super) unreported_since_ms: BTreeMap<String, u64>,
}

#[derive(Debug)]
pub(super) struct StateFile {
    path: PathBuf,
    on_disk: Saved,
}

impl StateFile {
    /// Loads the saved state, or the default if the file is missing or unreadable. Losing the file is safe, because the
    /// node then keeps any repair slot that it holds until k3s is healthy.
    pub(super) fn open(path: PathBuf) -> (Self, Saved) {
        let read = files::read_regular(&path, files::SMALL_FILE)
            .and_then(|bytes| Ok(serde_json::from_slice::<Saved>(&bytes)?));
        let saved = read.unwrap_or_else(|error| {
            if error.kind() != io::ErrorKind::NotFound {
                tracing::warn!(path = %path.display(), %error, "ignoring the unreadable state file");
            }
            Saved::default()
        });
        (Self { path, on_disk: saved.clone() }, saved)
    }

    pub(super) fn save(&mut self, saved: &Saved) -> Result<(), String> {
        if *saved != self.on_disk {
            let bytes = serde_json::to_vec(saved).expect("the state has a JSON form");
            let written = files::replace(&self.path, &bytes, 0o600);
            written.map_err(|error| format!("cannot write {}: {error}", self.path.display()))?;
            self.on_disk = saved.clone();
        }
        Ok(())
    }
}
