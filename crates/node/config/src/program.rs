//! Identifies a build of zeta-bft by its file, because two builds can have the same version number.

use serde::{Deserialize, Serialize};
use std::os::unix::fs::MetadataExt as _;
use std::path::{Path, PathBuf};
use std::sync::LazyLock;
use zeta_bft_host::paths::{Paths, ServiceManager};

/// On NixOS, an upgrade replaces no file. It points this link to a new path in the store.
const NIXOS_LINK: &str = "/run/current-system/sw/bin/zeta-bft";
const NIX_STORE: &str = "/nix/store";

/// The path of this executable. It is read once, when a daemon starts, because the kernel reports another path after
/// the file has been replaced.
static OWN_PATH: LazyLock<Option<PathBuf>> = LazyLock::new(|| std::env::current_exe().ok());

/// The path from which this process was started.
pub fn own_program_path() -> Option<&'static Path> {
    OWN_PATH.as_deref()
}

#[derive(Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct ProgramBuild {
    path: String,
    bytes: u64,
    /// The modification time, in Unix seconds.
    modified: i64,
}

impl ProgramBuild {
    /// The build that this process runs.
    pub(crate) fn running() -> Option<Self> {
        Self::read(OWN_PATH.as_ref()?, Path::new("/proc/self/exe"))
    }

    /// The build that this process would run after a restart.
    pub(crate) fn installed(paths: &Paths) -> Option<Self> {
        let mut path = OWN_PATH.clone()?;
        if path.starts_with(NIX_STORE) && ServiceManager::for_paths(paths) == ServiceManager::Systemd {
            path = Path::new(NIXOS_LINK).canonicalize().ok()?;
        }
        Self::read(&path, &path)
    }

    /// Whether this build was installed in place of `other`. A copy in another directory is not replaced, and a restart
    /// would run it again.
    pub(crate) fn replaces(&self, other: &Self) -> bool {
        let are_in_store = self.path.starts_with(NIX_STORE) && other.path.starts_with(NIX_STORE);
        self != other && (self.path == other.path || are_in_store)
    }

    /// Identifies the build that is installed as `path`, by the size and modification time of `file`.
    fn read(path: &Path, file: &Path) -> Option<Self> {
        let metadata = file.metadata().ok()?;
        Some(Self { path: path.display().to_string(), bytes: metadata.len(), modified: metadata.mtime() })
    }
}
