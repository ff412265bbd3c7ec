//! Checks that the host can run test machines, and manages the directory and cgroup of one test run.

use super::command::{await_true, must, run};
use super::image::{Layer, Release};
use super::{Machine, Unavailable};
use std::fs::{self, File, TryLockError};
use std::path::{Path, PathBuf};
use std::sync::{Mutex, PoisonError};
use std::time::Duration;
use zeta_bft_host::lock::FileLock;

const PROGRAMS: [&str; 7] = ["systemd-nspawn", "debootstrap", "ip", "nsenter", "dpkg-deb", "gzip", "strip"];
/// The name prefix of a test run's cgroup, network namespaces and directory.
const NAME: &str = "zeta-bft-lab";

/// One test run, which creates and owns the machines.
#[derive(Debug)]
pub struct Lab {
    id: String,
    cache: PathBuf,
    directory: PathBuf,
    cgroup: PathBuf,
    is_frugal: bool,
    _lock: File,
}

impl Lab {
    /// Checks that machines can run here, and cleans up after test runs that died.
    ///
    /// The cache is `$ZETA_BFT_CACHE`, else `$XDG_CACHE_HOME/zeta-bft`, else `~/.cache/zeta-bft`.
    pub fn open() -> Result<Self, Unavailable> {
        let unsupported = |why: &str| Err(Unavailable(why.to_owned()));
        if !rustix::process::geteuid().is_root() {
            return unsupported("needs root (for namespaces and mounts)");
        }
        if !Path::new("/etc/debian_version").exists() {
            return unsupported("needs Debian");
        }
        if let Some(missing) = PROGRAMS.into_iter().find(|program| !is_installed(program)) {
            return unsupported(&format!("needs {missing}; `tests/setup` installs it"));
        }
        let Some(cgroups) = cgroup2() else { return unsupported("no cgroup2 is mounted") };
        let overlay = || {
            fs::read_to_string("/proc/filesystems").is_ok_and(|all| all.lines().any(|line| line.ends_with("overlay")))
        };
        if !overlay() {
            run(Duration::from_secs(10), &["modprobe", "overlay"]);
        }
        if !overlay() {
            return unsupported("the kernel has no overlayfs");
        }
        // Let only one thread set up a test run at a time. `clear_dead_runs` deletes any run whose lock file is
        // unlocked, and another thread may have created its file but not yet locked it.
        static OPENING: Mutex<()> = Mutex::new(());
        let _opening = OPENING.lock().unwrap_or_else(PoisonError::into_inner);

        let cache = cache_folder()?;
        let runs = cache.join("runs");
        fs::create_dir_all(&runs)?;
        clear_dead_runs(&runs, &cgroups)?;
        let id: String = fs::read_to_string("/proc/sys/kernel/random/uuid")?.chars().take(6).collect();
        let directory = runs.join(&id);
        fs::create_dir(&directory)?;
        let lock = File::create(directory.join("lock"))?;
        lock.lock()?;
        let cgroup = cgroups.join(format!("{NAME}-{id}"));
        if let Err(error) = fs::create_dir(&cgroup) {
            fs::remove_dir_all(&directory)?;
            return Err(Unavailable(format!("no cgroup can be made below {}: {error}", cgroups.display())));
        }
        Ok(Self { id, cache, directory, cgroup, is_frugal: false, _lock: lock })
    }

    /// Lets machines differ from a default installation in ways that only save CPU time. Not for benchmarks.
    pub fn frugal(self) -> Self {
        Self { is_frugal: true, ..self }
    }

    pub fn is_frugal(&self) -> bool {
        self.is_frugal
    }

    /// A Debian image with these packages. It is built once and cached.
    pub fn debian(&self, release: Release, packages: &[&str]) -> Result<Layer, Unavailable> {
        super::image::debian(&self.cache, release, packages)
    }

    /// Returns a layer of the test machine's file system from the cache. `make` builds it on first use, and `parts` is
    /// the cache key.
    pub fn cached(
        &self,
        name: &str,
        parts: &[&str],
        make: impl FnOnce(&Path) -> Result<(), Unavailable>,
    ) -> Result<Layer, Unavailable> {
        super::image::cached(&self.cache, name, parts, make)
    }

    /// Creates a machine over these layers, topmost first, without booting it.
    pub fn machine<'lab>(&'lab self, name: &str, layers: &[&Layer]) -> Result<Machine<'lab>, Unavailable> {
        Machine::new(self, name, layers)
    }

    /// A directory that is removed at the end of the test run.
    pub fn place(&self) -> String {
        self.directory.display().to_string()
    }

    /// Kills all machines and removes this test run's files. The cache is kept.
    pub fn close(&self) {
        clear(&self.directory, &self.cgroup, &self.id);
    }

    pub(super) fn directory(&self) -> &Path {
        &self.directory
    }
    pub(super) fn cgroup(&self) -> &Path {
        &self.cgroup
    }
    /// A name that no other test run uses.
    pub(super) fn own_name(&self, name: &str) -> String {
        format!("{NAME}-{}-{name}", self.id)
    }
}

fn is_installed(program: &str) -> bool {
    let path = std::env::var_os("PATH").unwrap_or_default();
    std::env::split_paths(&path).any(|directory| directory.join(program).exists())
}

/// The mount point of cgroup v2, in unified or hybrid mode.
fn cgroup2() -> Option<PathBuf> {
    let mounts = fs::read_to_string("/proc/self/mounts").ok()?;
    let mount = mounts.lines().map(|line| line.split(' ')).find(|fields| fields.clone().nth(2) == Some("cgroup2"));
    mount?.nth(1).map(PathBuf::from)
}

fn cache_folder() -> Result<PathBuf, Unavailable> {
    let absolute = |name| std::env::var_os(name).map(PathBuf::from).filter(|path| path.is_absolute());
    absolute("ZETA_BFT_CACHE")
        .or_else(|| Some(absolute("XDG_CACHE_HOME")?.join("zeta-bft")))
        .or_else(|| Some(absolute("HOME")?.join(".cache/zeta-bft")))
        .ok_or_else(|| Unavailable("no cache directory: set ZETA_BFT_CACHE".to_owned()))
}

fn clear_dead_runs(runs: &Path, cgroups: &Path) -> Result<(), Unavailable> {
    for entry in fs::read_dir(runs)? {
        let directory = entry?.path();
        let Some(id) = directory.file_name().and_then(|name| name.to_str()) else { continue };
        // Skip a directory without a lock file: its test run is just starting.
        let Ok(lock) = File::open(directory.join("lock")) else { continue };
        match FileLock::try_acquire(lock) {
            Ok(_held) => clear(&directory, &cgroups.join(format!("{NAME}-{id}")), id),
            Err(TryLockError::WouldBlock) => {}
            Err(TryLockError::Error(error)) => return Err(error.into()),
        }
    }
    Ok(())
}

fn clear(directory: &Path, cgroup: &Path, id: &str) {
    remove_cgroup(cgroup);
    let spaces = must(&["ip", "netns", "list"]).unwrap_or_default();
    let mine = format!("{NAME}-{id}-");
    for space in spaces.lines().filter_map(|line| line.split(' ').next()).filter(|name| name.starts_with(&mine)) {
        let _ = must(&["ip", "netns", "del", space]);
    }
    for place in ["/run/systemd/nspawn/propagate", "/run/systemd/nspawn/unix-export"] {
        for entry in fs::read_dir(place).into_iter().flatten().flatten() {
            if entry.file_name().to_string_lossy().starts_with(&mine) {
                let _ = fs::remove_dir(entry.path());
            }
        }
    }
    if let Err(error) = fs::remove_dir_all(directory) {
        eprintln!("system tests: cannot remove {}: {error}", directory.display());
    }
}

/// Kills every process in a cgroup, and removes it and its children.
pub(super) fn remove_cgroup(cgroup: &Path) {
    if !cgroup.exists() {
        return;
    }
    let _ = fs::write(cgroup.join("cgroup.kill"), "1");
    let populated = || fs::read_to_string(cgroup.join("cgroup.events")).is_ok_and(|text| text.contains("populated 1"));
    if !await_true(Duration::from_secs(20), || !populated()) {
        eprintln!("system tests: {} still has processes", cgroup.display());
    }
    fn remove(directory: &Path) {
        for entry in fs::read_dir(directory).into_iter().flatten().flatten() {
            if entry.file_type().is_ok_and(|kind| kind.is_dir()) {
                remove(&entry.path());
            }
        }
        let _ = fs::remove_dir(directory);
    }
    remove(cgroup);
}
