//! The disk layers that test machines are built from: a Debian base from `debootstrap`, and the saved disks of earlier
//! machines.

use super::Unavailable;
use super::command::{fetch, must};
use sha2::{Digest as _, Sha256};
use std::fs::{self, File};
use std::path::{Path, PathBuf};
use std::time::Duration;

/// Part of the cache key. Increase it when [`finish`] changes.
const RECIPE: &str = "1";

/// A Debian release that test nodes can run.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Release {
    /// Debian 12, with systemd 252.
    Debian12,
    /// Debian 13, with systemd 257.
    Debian13,
}

impl Release {
    /// The release that `ZETA_BFT_DEBIAN` selects, if it is set.
    pub fn selected() -> Result<Option<Self>, Unavailable> {
        let Some(value) = std::env::var_os("ZETA_BFT_DEBIAN").filter(|value| !value.is_empty()) else {
            return Ok(None);
        };
        let release = [Self::Debian12, Self::Debian13].into_iter().find(|release| value == release.number());
        release.map(Some).ok_or_else(|| Unavailable(format!("ZETA_BFT_DEBIAN is {value:?}; expected 12 or 13")))
    }

    /// `VERSION_ID` of os-release(5).
    pub const fn number(self) -> &'static str {
        match self {
            Self::Debian12 => "12",
            Self::Debian13 => "13",
        }
    }

    const fn suite(self) -> &'static str {
        match self {
            Self::Debian12 => "bookworm",
            Self::Debian13 => "trixie",
        }
    }
}

/// A read-only overlay layer of a machine's disk.
#[derive(Clone, Debug)]
pub struct Layer {
    path: PathBuf,
}

impl Layer {
    pub(super) fn at(path: PathBuf) -> Self {
        Self { path }
    }

    pub fn path(&self) -> &Path {
        &self.path
    }
}

/// The base image with these packages, from the cache or the mirror (`$ZETA_BFT_MIRROR`).
pub(super) fn debian(cache: &Path, release: Release, packages: &[&str]) -> Result<Layer, Unavailable> {
    let suite = release.suite();
    cached(cache, suite, &[&[suite, RECIPE], packages].concat(), |partial| {
        let mirror = std::env::var("ZETA_BFT_MIRROR").ok();
        eprintln!("system tests: building the {suite} image, once, in {}", cache.display());
        let place = partial.to_str().ok_or_else(|| Unavailable("the cache path is not UTF-8".to_owned()))?;
        let include = format!("--include={}", packages.join(","));
        let mut words = vec!["debootstrap", "--variant=minbase", &include, suite, place];
        words.extend(mirror.as_deref());
        fetch(Duration::from_secs(900), &words)?;
        finish(partial, place)
    })
}

/// Returns a layer of the test machine's file system from the cache. `make` builds it on first use, and `parts` is the
/// cache key.
pub(super) fn cached(
    cache: &Path,
    name: &str,
    parts: &[&str],
    make: impl FnOnce(&Path) -> Result<(), Unavailable>,
) -> Result<Layer, Unavailable> {
    let mut hash = Sha256::new();
    for part in parts {
        hash.update(part.as_bytes());
        hash.update([0]);
    }
    let key = &data_encoding::HEXLOWER.encode(&hash.finalize())[..16];
    let path = cache.join(format!("{name}-{key}"));

    // One lock per layer, so that tests on other layers run while this one is built.
    let lock = File::create(cache.join(format!("{name}-{key}.lock")))?;
    lock.lock()?;
    if path.exists() {
        return Ok(Layer { path });
    }

    let partial = cache.join(format!("{name}-{key}.part"));
    if partial.exists() {
        fs::remove_dir_all(&partial)?;
    }
    fs::create_dir_all(&partial)?;
    make(&partial)?;
    fs::rename(&partial, &path)?;
    Ok(Layer { path })
}

/// Masks the timers and the console, and clears the package cache and the machine ID.
fn finish(root: &Path, place: &str) -> Result<(), Unavailable> {
    let below = format!("--root={place}");
    let timers =
        ["apt-daily.timer", "apt-daily-upgrade.timer", "dpkg-db-backup.timer", "e2scrub_all.timer", "fstrim.timer"];
    must(&[&["systemctl", &below, "--quiet", "mask", "console-getty.service"], &timers[..]].concat())?;
    for entry in fs::read_dir(root.join("var/cache/apt/archives"))? {
        let path = entry?.path();
        if path.extension().is_some_and(|extension| extension == "deb") {
            fs::remove_file(path)?;
        }
    }
    fs::write(root.join("etc/machine-id"), "")?;
    fs::write(root.join("etc/hosts"), "127.0.0.1 localhost\n")?;
    Ok(())
}
