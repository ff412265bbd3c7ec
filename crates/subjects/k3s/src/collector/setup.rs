//! Keeps the configuration that k3s started with, so that a later edit does not change what is probed.
//!
//! A copy in the runtime directory outlasts a restart of the collector.

use crate::settings::discovery::{DiscoveryError, K3sSetup, discover};
use serde::{Deserialize, Serialize};
use std::path::Path;
use tracing::warn;
use zeta_bft_core::protocol::types::InvocationId;
use zeta_bft_host::polled::PolledFile;

/// Maximum size of the copy, in bytes.
const MAX_BYTES: u64 = 64 * 1024;

#[derive(Serialize, Deserialize)]
struct DiscoveredSetup {
    /// The invocation of k3s during which the files were read, in hexadecimal.
    run: Option<String>,
    setup: K3sSetup,
}

pub(super) struct SetupCache {
    saved_copy: PolledFile<DiscoveredSetup>,
    latest: Option<DiscoveredSetup>,
}

impl SetupCache {
    /// Loads the copy that an earlier collector left beside `report_path`, if there is one.
    pub(super) fn load_for_report(report_path: &Path) -> Self {
        let copy = PolledFile::<DiscoveredSetup>::new(report_path.with_added_extension("setup"), MAX_BYTES);
        let latest = copy.read().ok().filter(|kept| kept.run.is_some());
        Self { saved_copy: copy, latest }
    }

    pub(super) fn setup(&self) -> Option<&K3sSetup> {
        self.latest.as_ref().map(|latest| &latest.setup)
    }

    /// Reads k3s's configuration files, unless they were already read during `run`. Returns whether it read them. If
    /// one does not parse, the last configuration is kept.
    pub(super) fn refresh(
        &mut self,
        root: &Path,
        unit: &str,
        run: Option<InvocationId>,
    ) -> Result<bool, DiscoveryError> {
        let run = run.map(|run| run.to_string());
        if self.latest.as_ref().is_some_and(|latest| latest.run == run) {
            return Ok(false);
        }

        match discover(root, unit) {
            Ok(setup) => {
                let latest = self.latest.insert(DiscoveredSetup { run, setup });
                if let Err(error) = self.saved_copy.write(latest) {
                    warn!(%error, "cannot keep a copy of k3s's probe settings");
                }
                Ok(true)
            }
            Err(error @ DiscoveryError::Yaml { .. }) => Err(error),
            Err(error) => {
                self.latest = None;
                Err(error)
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_a_valid_file_that_k3s_has_loaded_changes_the_setup() {
        let directory = tempfile::tempdir().unwrap();
        let root = directory.path();
        std::fs::create_dir_all(root.join("etc/systemd/system")).unwrap();
        std::fs::write(
            root.join("etc/systemd/system/k3s.service"),
            "[Service]\nExecStart=/bin/k3s server -c /k3s.yaml\n",
        )
        .unwrap();

        for (run, config, port) in [
            (1, "https-listen-port: 7443", 7443),
            (1, "https-listen-port: [", 7443),
            (1, "https-listen-port: 8443", 7443),
            (2, "https-listen-port: [", 7443),
            (3, "https-listen-port: 8443", 8443),
        ] {
            std::fs::write(root.join("k3s.yaml"), config).unwrap();
            let mut restarted = SetupCache::load_for_report(&root.join("k3s.json"));
            let _ = restarted.refresh(root, "k3s.service", Some(InvocationId([run; 16])));

            let setup = restarted.setup().unwrap();
            assert_eq!((setup.api.port(), setup.starts_containerd), (port, true), "run {run}: {config}");
        }
    }
}
