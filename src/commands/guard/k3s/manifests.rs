//! Installs the RBAC manifests on a k3s server, and keeps them up to date. One that the operator has edited is kept.

use super::{SHARE, write};
use crate::commands::error::Failure;
use std::path::{Path, PathBuf};
use zeta_bft_core::protocol::types::Digest;
use zeta_bft_host::files;
use zeta_bft_settings::platform::platform;
use zeta_bft_setup::guard::Found;

pub(super) struct Manifest {
    /// The file's name in [`SHARE`].
    source: &'static str,
    /// Its name in `server/manifests`.
    target: &'static str,
    /// The SHA-256 of each version that was shipped.
    versions: &'static [&'static str],
    /// What an operator must know when an earlier version is replaced.
    update_note: Option<&'static str>,
}

pub(super) const PROBES: Manifest = Manifest {
    source: "rbac.yaml",
    target: "zeta-bft.yaml",
    versions: &[
        "cdccd7a157396e31bd894d48af49400166f3d54aa0c0f921d4b9f90ff0e59f54",
        "4871ec349bbd94721d698399326dc8e65f016e1d690cb0140a3038dd1fca6d71",
    ],
    update_note: None,
};

pub(super) const PODS: Manifest = Manifest {
    source: "rbac-pods.yaml",
    target: "zeta-bft-pods.yaml",
    versions: &[
        "5abfb04f337b11b938a19fa9015ee9d3166aedb2e8dcd5f7f8841fc9b65a4ae5",
        "b2878ea7e34ba58ddb41994c62a1bb71b540c72f8eb46b9fb037b88660f91f4b",
    ],
    update_note: Some(
        "With this update, every existing binding of the role zeta-bft-pods also lets the agents list Events.",
    ),
};

/// Updates the installed manifests. A missing one stays so, because the operator may have withdrawn its rights.
pub(super) fn update(found: &Found, dry_run: bool) -> Result<(), Failure> {
    if platform().is_nixos() {
        return Ok(());
    }
    [PROBES, PODS].iter().filter(|it| it.path(found).exists()).try_for_each(|it| it.install(found, dry_run))
}

impl Manifest {
    fn path(&self, found: &Found) -> PathBuf {
        found.setup.data_dir.join("server/manifests").join(self.target)
    }

    fn was_shipped(&self, text: &[u8]) -> bool {
        self.versions.contains(&Digest::of(text).to_string().as_str())
    }

    pub(super) fn install(&self, found: &Found, dry_run: bool) -> Result<(), Failure> {
        let path = self.path(found);
        let source = Path::new(SHARE).join(self.source);
        let new = files::read_regular(&source, files::SMALL_FILE)
            .map_err(|error| Failure::new(format!("cannot read {}: {error}", source.display())))?;
        let old = files::read_regular(&path, files::SMALL_FILE).ok();
        if old.as_ref() == Some(&new) {
            return Ok(());
        }

        if path.is_symlink() || (path.exists() && !old.as_ref().is_some_and(|old| self.was_shipped(old))) {
            say!("kept {}, because it was edited. Compare it with {}", path.display(), source.display());
            return Ok(());
        }

        if dry_run {
            say!("# {} would become a copy of {}", path.display(), source.display());
        } else {
            write(&path, &new)?;
        }
        if let Some(note) = self.update_note.filter(|_| old.is_some()) {
            say!("{}{note}", if dry_run { "# " } else { "" });
        }
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_next_release_will_recognise_todays_manifests() {
        for manifest in [PROBES, PODS] {
            let text = std::fs::read(testkit::repository().join("deploy/k3s").join(manifest.source)).unwrap();
            assert!(manifest.was_shipped(&text), "add {} to the versions of {}", Digest::of(&text), manifest.source);
        }
    }
}
