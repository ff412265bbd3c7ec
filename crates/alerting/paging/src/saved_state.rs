//! Small state that passes from one run of the pager to the next.

use serde::Serialize;
use serde::de::DeserializeOwned;
use std::path::Path;
use zeta_bft_host::paths::{Paths, ServiceManager};
use zeta_bft_host::stored::StoredFile;

const MAX_BYTES: u64 = 4 * 1024 * 1024;

/// The pager's directory. It is outside the node's state directory, because losing that is one reason to page.
pub(crate) fn state_directory(paths: &Paths) -> &Path {
    paths.dir().unwrap_or("/var/lib/zeta-bft-page".as_ref())
}

/// Two copies of one state. Either is enough until a reboot, so a full disk only costs a warning.
pub(crate) struct SavedState<T> {
    /// `None` under `up`, which keeps the state in memory.
    runtime: Option<StoredFile<T>>,
    durable: StoredFile<T>,
}

impl<T: Serialize + DeserializeOwned> SavedState<T> {
    /// Locates the two copies of the state file `name`. It does not read them.
    pub(crate) fn new(paths: &Paths, name: &str) -> Self {
        let file = |directory: &Path| StoredFile::new(directory.join(name)).with_max_bytes(MAX_BYTES);
        Self {
            runtime: (ServiceManager::for_paths(paths) == ServiceManager::Systemd)
                .then(|| file(&paths.run().join("page"))),
            durable: file(state_directory(paths)),
        }
    }

    pub(crate) fn read_runtime_copy(&self) -> Option<T> {
        self.runtime.as_ref()?.read().ok()
    }

    pub(crate) fn read_durable_copy(&self) -> Option<T> {
        self.durable.read().ok()
    }

    pub(crate) fn write(&self, state: &T) {
        for file in self.runtime.iter().chain([&self.durable]) {
            if let Err(error) = file.write(state) {
                tracing::warn!(%error, "cannot write {}", file.path().display());
            }
        }
    }
}
