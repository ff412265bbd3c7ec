//! Checks that the machine has what a test needs, and skips the test otherwise. As root on Debian, missing packages are
//! installed with `apt-get`.

use libtest_mimic::{Completion, Failed};
use std::path::{Path, PathBuf};
use std::process::{Command, Stdio};

/// Why a test cannot run.
#[derive(Clone, Debug, thiserror::Error)]
pub enum Unavailable {
    /// The machine lacks something, such as root or a kernel feature.
    #[error("{0}")]
    Unsupported(String),
    /// A download failed.
    #[error("{0}")]
    FetchFailed(String),
    /// The test's setup failed unexpectedly.
    #[error("{0}")]
    Broken(String),
}

impl From<std::io::Error> for Unavailable {
    fn from(error: std::io::Error) -> Self {
        Self::Broken(error.to_string())
    }
}

impl Unavailable {
    /// Turns this reason into a test result. `Unsupported` skips the test and `Broken` fails it. `FetchFailed` skips
    /// it, or fails it with `CI=true`.
    pub fn outcome(&self) -> Result<Completion, Failed> {
        let ci = std::env::var_os("CI").is_some_and(|ci| ci == "true");
        match self {
            Self::Unsupported(why) => Ok(Completion::ignored_with(why)),
            Self::FetchFailed(why) if !ci => Ok(Completion::ignored_with(why)),
            Self::FetchFailed(why) | Self::Broken(why) => Err(why.into()),
        }
    }
}

/// For each `(program, package)` pair, installs the package if the program is missing. Installing needs root on Debian.
pub fn install(programs: &[(&str, &str)]) -> Result<(), Unavailable> {
    let mut missing: Vec<_> =
        programs.iter().filter(|(name, _)| !is_installed(name)).map(|(_, package)| *package).collect();
    missing.dedup();
    if missing.is_empty() {
        return Ok(());
    }
    let packages = missing.join(", ");
    let is_debian = Path::new("/etc/debian_version").exists() && Path::new("/usr/bin/apt-get").exists();
    if !is_debian || !rustix::process::geteuid().is_root() {
        return Err(Unavailable::Unsupported(format!(
            "needs {packages}; automatic installation requires root on Debian"
        )));
    }
    // Several test targets run at once, and `apt-get update` fails instead of waiting for another one.
    let lock = std::fs::File::create("/run/zeta-bft-tests-apt.lock")?;
    lock.lock()?;

    eprintln!("tests: installing {packages}");
    let install = [&["install", "-qy", "--no-install-recommends"], &*missing].concat();
    // Run `apt-get update` only if installing from the existing package lists fails. Ignore the update's errors,
    // because an unrelated apt source may be broken.
    apt_get(&install)
        .or_else(|_| {
            let _ = apt_get(&["update", "-q"]);
            apt_get(&install)
        })
        .map_err(|why| Unavailable::FetchFailed(format!("apt-get could not install {packages}: {why}")))
}

fn is_installed(program: &str) -> bool {
    let path = std::env::var_os("PATH").unwrap_or_default();
    let dirs = std::env::split_paths(&path).chain(["/usr/sbin".into(), "/sbin".into()]);
    dirs.into_iter().any(|dir: PathBuf| dir.join(program).exists())
}

/// Runs `apt-get`. On failure, returns the last line of stderr.
fn apt_get(args: &[&str]) -> Result<(), String> {
    let mut command = Command::new("timeout");
    // Wait for the dpkg lock, which a freshly provisioned machine may still hold.
    command.args(["--kill-after=5", "300", "apt-get", "-o", "DPkg::Lock::Timeout=300"]).args(args);
    let done = command.env("DEBIAN_FRONTEND", "noninteractive").stdin(Stdio::null()).output();
    let done = done.map_err(|error| error.to_string())?;
    let stderr = String::from_utf8_lossy(&done.stderr);
    let last = stderr.lines().rev().find(|line| !line.trim().is_empty()).unwrap_or("no error message");
    if done.status.success() { Ok(()) } else { Err(last.to_owned()) }
}
