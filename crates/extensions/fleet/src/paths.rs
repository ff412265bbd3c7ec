//! Where the fleet layer keeps its files and sockets.

use std::path::{Path, PathBuf};
use zeta_bft_host::paths::{Paths, ServiceManager};

#[derive(Clone, Debug)]
pub struct FleetPaths(pub Paths);

impl FleetPaths {
    /// Where the fleet process serves the fleet view to the status page.
    pub fn view_socket(&self) -> PathBuf {
        self.0.run().join("fleet/view.sock")
    }

    /// The directory for certificates and the list of enrolled nodes.
    pub(crate) fn public_config_dir(&self) -> PathBuf {
        self.0.config().join("fleet")
    }

    pub fn enrolment_file(&self) -> PathBuf {
        self.public_config_dir().join("nodes")
    }

    /// The directory for the fleet process's private keys.
    pub(crate) fn secrets_dir(&self) -> PathBuf {
        self.0.keys().join("fleet")
    }

    /// The path of a private key. For the unprivileged systemd service, this is the copy in `$CREDENTIALS_DIRECTORY`;
    /// otherwise it is in [`Self::secrets_dir`].
    pub(crate) fn secret_file(&self, name: &str) -> PathBuf {
        let is_service =
            ServiceManager::for_paths(&self.0) == ServiceManager::Systemd && !rustix::process::geteuid().is_root();
        match std::env::var_os("CREDENTIALS_DIRECTORY") {
            Some(directory) if is_service => PathBuf::from(directory).join(format!("fleet_{name}")),
            _ => self.secrets_dir().join(name),
        }
    }

    pub fn state_dir(&self) -> PathBuf {
        self.0.state().join("fleet")
    }

    /// Where this node's etcd member keeps its data.
    pub(crate) fn etcd_data_dir(&self) -> PathBuf {
        match self.0.dir() {
            Some(dir) => dir.join("etcd"),
            // `/var/lib/zeta-bft-etcd` is a link that systemd creates when the unit starts. Until then, use the link's
            // target under `/var/lib/private`.
            None if Path::new("/var/lib/zeta-bft-etcd").exists() => "/var/lib/zeta-bft-etcd".into(),
            None => "/var/lib/private/zeta-bft-etcd".into(),
        }
    }

    /// The file in which the warden keeps its copy of the fleet-wide hold on repairs.
    pub fn warden_hold_file(&self) -> PathBuf {
        self.0.state().join("warden/fleet-hold")
    }

    /// Where the warden serves `FleetGateService`.
    pub fn gate_socket(&self) -> PathBuf {
        self.0.run().join("warden/fleet.sock")
    }
}
