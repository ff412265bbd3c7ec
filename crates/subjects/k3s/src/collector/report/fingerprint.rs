//! Identifies the binary, configuration, kernel, NixOS generation and host that k3s runs with.

use super::network::HostNetwork;
use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;

pub(crate) const NIX_PROFILES: &str = "/nix/var/nix/profiles";

/// Identifies the binary and configuration that k3s started with, and the host's current kernel and NixOS generation.
/// Contains no secrets.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct Fingerprint {
    /// systemd's invocation id for k3s; `None` while k3s is not running.
    pub run: Option<String>,
    /// The version that k3s logged.
    pub version: Option<String>,
    /// A hash of the binary's size and its first 64 KiB.
    pub binary: Option<String>,
    /// The configuration files that exist, by path; `None` if they could not be listed.
    pub files: Option<BTreeMap<String, FileHashes>>,
    /// Whether `files` covers the drop-ins of the kubelet and containerd. Earlier releases left them out.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub(crate) covers_drop_ins: bool,
    /// Identifies, by its hash, the secret with which each [`FileHashes::content`] was keyed. The content hashes of two
    /// fingerprints can be compared only if this field is equal.
    pub key: Option<String>,
    pub kernel: Option<String>,
    pub generation: Option<NixosGeneration>,
    /// The host as it is now.
    #[serde(skip_serializing_if = "HostFacts::is_unknown")]
    pub(crate) host: HostFacts,
    /// The host as it was when this invocation was first seen.
    #[serde(skip_serializing_if = "HostFacts::is_unknown")]
    pub(crate) host_at_start: HostFacts,
}

impl Fingerprint {
    /// The host facts to compare with those of `later`: the latest within one run of k3s, and otherwise those at its
    /// start. k3s reads the host's name and address only when it starts, so a run that outlived a change of them does
    /// not show that the next run can work with that change.
    pub(crate) fn baseline_host_for(&self, later: &Self) -> &HostFacts {
        if self.run == later.run { &self.host } else { &self.host_at_start }
    }
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct FileHashes {
    /// A hash of the file's canonical path, size and modification time.
    pub stamp: String,
    /// A hash of the file's content. It is keyed with k3s's node password, so that it cannot be used to guess secrets
    /// in the file. `None` if the file or the password is unavailable.
    pub content: Option<String>,
}

/// The active NixOS system.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct NixosGeneration {
    /// The system's path in the Nix store.
    pub system: String,
    /// The NixOS generation number. `None` if the system was activated without creating a generation, as by
    /// `nixos-rebuild test`.
    pub number: Option<u32>,
}

impl NixosGeneration {
    /// The shell command that activates this NixOS generation and makes it the boot default.
    pub(crate) fn switch_command(&self) -> String {
        match self.number {
            Some(number) => format!(
                "nix-env -p {NIX_PROFILES}/system -G {number} && {NIX_PROFILES}/system/bin/switch-to-configuration switch"
            ),
            None => format!("{}/bin/switch-to-configuration switch", self.system),
        }
    }
}

#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub(crate) struct HostFacts {
    pub(crate) name: Option<String>,
    /// The file system of the data directory and of the datastore, by their paths.
    pub(crate) volumes: BTreeMap<String, VolumeIdentity>,
    /// The back end of the `iptables` that k3s would run.
    pub(crate) iptables: Option<String>,
    /// Each agent adds this, because the collector has no access to the host's network.
    pub(crate) network: Option<HostNetwork>,
}

impl HostFacts {
    pub(crate) fn is_unknown(&self) -> bool {
        *self == Self::default()
    }
}

/// Identifies a mounted file system, so that its replacement can be noticed.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct VolumeIdentity {
    pub(crate) mount_point: String,
    /// When the mounted directory was created, in Unix seconds. Unlike a device's name or number, this stays the same
    /// when disks change their order.
    pub(crate) created: Option<u64>,
}
