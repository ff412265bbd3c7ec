//! The state directory of `up`: locked by one process at a time, initialised once, and adjusted for each run.
//!
//! * `state/up.lock` is locked while `up` runs.
//! * The first run writes the configuration, keys, roster and journal. Later runs reuse them, so budgets and receipts
//!   persist.
//! * `--drill` applies to one run only. So do `--config` and `--vendor-clis`, except on the first run, which stores
//!   them in node.toml. One-run settings go in `conf.d`, and the next run without the flag removes them.

use super::UpError;
use std::fs::{OpenOptions, Permissions, TryLockError};
use std::os::unix::fs::{OpenOptionsExt as _, PermissionsExt as _};
use std::path::{Path, PathBuf};
use std::time::Duration;
use zeta_bft_config::{self as config, Settings};
use zeta_bft_core::wire::Proto;
use zeta_bft_host::lock::FileLock;
use zeta_bft_host::paths::Paths;
use zeta_bft_host::{clock, files};
use zeta_bft_journal::JournalError;
use zeta_bft_net::grpc::MAX_SOCKET_PATH;
use zeta_bft_net::keys;
use zeta_bft_setup as setup;

#[derive(Clone, Debug, Default)]
pub struct UpOptions {
    /// Disables repair budgets and cool-downs.
    pub drill: bool,
    /// Runs the vendors' CLIs that are installed, instead of the demo command.
    pub vendor_clis: bool,
    /// The file given with `--config`. On the first run it replaces the default configuration. On later runs it
    /// overrides the stored configuration.
    pub config: Option<PathBuf>,
}

/// The state directory, locked until this value is dropped.
#[derive(Debug)]
pub struct LockedDirectory {
    pub paths: Paths,
    pub settings: Settings,
    pub first_run: bool,
    pub vendor_clis: bool,
    _lock: FileLock,
}

/// The file in `conf.d` that holds this run's `--config` or `--vendor-clis` settings. Each run rewrites or removes it.
/// The first run stores those settings in node.toml instead.
pub const RUN_OVERRIDE_FILE: &str = "80-up.toml";
const DRILL_OVERRIDE_FILE: &str = "90-drill.toml";
const DRILL_OVERRIDE_TEXT: &str = "# Written by `zeta-bft up --drill`, and removed by the next `zeta-bft up` without it.\n\
                     [policy.drill]\nenabled = true\n";
/// The files that a daemon publishes beside its socket. They are stale once the daemon has exited.
const RUNTIME_FILES: [&str; 10] = [
    "metrics",
    "loaded.json",
    "notes.json",
    "outages.json",
    "late.json",
    "last-error.json",
    "day.json",
    "activity.json",
    "disk-space.json",
    "disk-growth.json",
];
/// How long the daemons of a killed `up` may take to exit.
const OLD_DAEMON_EXIT_TIMEOUT: Duration = Duration::from_secs(8);

/// Locks the state directory, initialises it if necessary, and applies this run's options.
pub async fn lock_and_prepare(paths: &Paths, options: &UpOptions) -> Result<LockedDirectory, UpError> {
    // Check the socket path's length first, so that nothing is created in a directory whose path is too long.
    check_socket_length(&paths.operator_socket())?;

    for path in [paths.state(), paths.run(), paths.config()] {
        files::create_directories(path, 0o700).map_err(UpError::io(path))?;
    }
    let lock = take_lock(&paths.state().join("up.lock"))?;

    let first_run = !setup::is_initialised(paths);
    let config_file = options.config.as_deref().map(config::files::read_argument).transpose()?;
    let conf_d = paths.conf_d();
    files::create_directories(&conf_d, 0o700).map_err(UpError::io(&conf_d))?;
    write_or_remove(&conf_d.join(DRILL_OVERRIDE_FILE), options.drill.then_some(DRILL_OVERRIDE_TEXT))?;

    if first_run {
        write_or_remove(&conf_d.join(RUN_OVERRIDE_FILE), None)?;
        if let Some(file) = &config_file {
            // Parse the file here, so that errors name the operator's file rather than node.toml.
            config::parse(&file.text, &file.name, paths)?;
        }
        let node_toml = match config_file {
            Some(file) => file.text,
            None => config::up_toml(|cli| options.vendor_clis && is_installed(cli)),
        };
        setup::initialise(paths, &node_toml)?;
    } else {
        let commands = options.vendor_clis.then(|| vendor_clis_override(&config::up_toml(is_installed)));
        let run_override = match config_file {
            Some(file) => Some(file.text),
            None => commands,
        };
        write_or_remove(&conf_d.join(RUN_OVERRIDE_FILE), run_override.as_deref())?;
    }

    let settings = config::load(paths)?;
    config::roster::check_matches_settings(&*config::roster::load(&paths.roster(), &Proto)?, &settings)?;

    // Check the keys and journal now, rather than let the daemons fail on them.
    for key in settings.personas.keys().map(|persona| paths.persona_key(persona)).chain([paths.warden_key()]) {
        keys::load(&key)?;
    }
    if !paths.journal().exists() {
        return Err(JournalError::Missing { path: paths.journal() }.into());
    }

    // Only this user may reach the sockets.
    std::fs::set_permissions(paths.run(), Permissions::from_mode(0o700)).map_err(UpError::io(paths.run()))?;
    check_socket_lengths(paths, &settings)?;
    clear_leftovers(paths).await?;
    Ok(LockedDirectory { paths: paths.clone(), settings, first_run, vendor_clis: options.vendor_clis, _lock: lock })
}

impl LockedDirectory {
    /// Removes the sockets and the daemons' other runtime files.
    pub(crate) fn remove_runtime_files(&self) {
        for path in list_runtime_files(&self.paths).unwrap_or_default() {
            let _ = std::fs::remove_file(path);
        }
    }
}

/// Creates and locks the file at `path`. Fails at once if another `up` holds the lock.
fn take_lock(path: &Path) -> Result<FileLock, UpError> {
    let mut open = OpenOptions::new();
    let file = open.write(true).create(true).truncate(false).mode(0o600).open(path).map_err(UpError::io(path))?;
    match FileLock::try_acquire(file) {
        Ok(lock) => Ok(lock),
        Err(TryLockError::WouldBlock) => Err(UpError::InUse { lock: path.to_owned() }),
        Err(TryLockError::Error(error)) => Err(UpError::io(path)(error)),
    }
}

/// Writes the file, or removes it if `text` is `None`.
fn write_or_remove(path: &Path, text: Option<&str>) -> Result<(), UpError> {
    let done = match text {
        Some(text) => std::fs::write(path, text),
        None => files::remove(path),
    };
    done.map_err(UpError::io(path))
}

/// Extracts only the personas' tick settings from `node_toml`, so that `--vendor-clis` overrides nothing else.
fn vendor_clis_override(node_toml: &str) -> String {
    let mut kept: toml::Table = node_toml.parse().unwrap_or_default();
    kept.retain(|name, value| name == "personas" && value.is_table());
    let personas = kept.get_mut("personas").and_then(toml::Value::as_table_mut).into_iter().flatten();
    for options in personas.filter_map(|(_, persona)| persona.as_table_mut()) {
        options.retain(|name, _| matches!(name, "command" | "harness" | "tick_interval"));
    }
    format!("# Written by `zeta-bft up --vendor-clis`, for one run.\n{kept}")
}

/// Fails if the path of an agent's or the operator's socket is too long for a Unix socket.
fn check_socket_lengths(paths: &Paths, settings: &Settings) -> Result<(), UpError> {
    let sockets = settings.personas.keys().map(|persona| paths.agent_socket(persona)).chain([paths.operator_socket()]);
    match sockets.max_by_key(|path| path.as_os_str().len()) {
        Some(longest) => check_socket_length(&longest),
        None => Ok(()),
    }
}

fn check_socket_length(socket: &Path) -> Result<(), UpError> {
    if socket.as_os_str().len() > MAX_SOCKET_PATH {
        return Err(UpError::PathTooLong { path: socket.to_owned() });
    }
    Ok(())
}

/// The sockets, metrics addresses and other runtime files in `run` and in the daemons' directories below it.
fn list_runtime_files(paths: &Paths) -> std::io::Result<Vec<PathBuf>> {
    let mut found = Vec::new();
    for entry in std::fs::read_dir(paths.run())? {
        let entry = entry?;
        if entry.file_type()?.is_dir() {
            for inner in std::fs::read_dir(entry.path())? {
                found.push(inner?.path());
            }
        } else {
            found.push(entry.path());
        }
    }

    found.retain(|path| is_socket(path) || is_published_file(path));
    Ok(found)
}

fn is_socket(path: &Path) -> bool {
    path.extension().is_some_and(|extension| extension == "sock")
}

/// Whether `path` is one of the [`RUNTIME_FILES`], or the temporary file from which one of them is replaced.
fn is_published_file(path: &Path) -> bool {
    let Some(name) = path.file_name() else { return false };
    RUNTIME_FILES.iter().any(|known| name == *known || name == format!("{known}.new").as_str())
}

/// Waits for the daemons of a killed `up` to exit, then removes their sockets and runtime files.
async fn clear_leftovers(paths: &Paths) -> Result<(), UpError> {
    let found = list_runtime_files(paths).map_err(UpError::io(paths.run()))?;
    let deadline = clock::deadline(OLD_DAEMON_EXIT_TIMEOUT);
    for path in found {
        while is_socket(&path) && std::os::unix::net::UnixStream::connect(&path).is_ok() {
            if clock::is_past(deadline) {
                return Err(UpError::StillServed { path });
            }
            tokio::time::sleep(Duration::from_millis(50)).await;
        }
        write_or_remove(&path, None)?;
    }
    Ok(())
}

fn is_installed(program: &str) -> bool {
    which::which(program).is_ok()
}

#[cfg(test)]
mod tests {
    use super::*;

    fn paths() -> (tempfile::TempDir, Paths) {
        let dir = tempfile::tempdir().unwrap();
        let paths = Paths::below(dir.path());
        (dir, paths)
    }

    #[tokio::test]
    async fn only_one_up_can_lock_a_directory() {
        let (_dir, paths) = paths();
        let first = lock_and_prepare(&paths, &UpOptions::default()).await.unwrap();
        assert!(first.first_run);
        assert!(matches!(lock_and_prepare(&paths, &UpOptions::default()).await, Err(UpError::InUse { .. })));
        drop(first);
        assert!(!lock_and_prepare(&paths, &UpOptions::default()).await.unwrap().first_run);
    }

    #[tokio::test]
    async fn drill_and_vendor_clis_apply_to_one_run_only() {
        let (_dir, paths) = paths();
        let quiet = lock_and_prepare(&paths, &UpOptions::default()).await.unwrap();
        let ticks = |directory: &LockedDirectory| {
            directory.settings.personas.values().map(|p| p.command.clone()).collect::<Vec<_>>()
        };
        let usual = ticks(&quiet);
        let journal = std::fs::read(paths.journal()).unwrap();
        drop(quiet);

        let options = UpOptions { drill: true, vendor_clis: true, config: None };
        let loud = lock_and_prepare(&paths, &options).await.unwrap();
        assert!(loud.settings.policy.drill);
        let real = ticks(&loud).iter().filter(|command| command[0] != "/bin/sh").count();
        let installed = ["claude", "gemini", "codex"].iter().filter(|cli| is_installed(cli)).count();
        assert_eq!(real, installed, "each installed CLI is used: {:?}", ticks(&loud));
        drop(loud);

        let quiet = lock_and_prepare(&paths, &UpOptions::default()).await.unwrap();
        assert!(!quiet.settings.policy.drill);
        assert_eq!(ticks(&quiet), usual);
        assert_eq!(std::fs::read(paths.journal()).unwrap(), journal, "the journal is kept");
    }

    #[tokio::test]
    async fn an_invalid_configuration_file_is_named_in_the_error_and_not_applied() {
        let (dir, paths) = paths();
        let file = dir.path().join("mine.toml");
        std::fs::write(&file, "clustre = \"x\"\n").unwrap();
        let options = UpOptions { config: Some(file.clone()), ..UpOptions::default() };
        let error = lock_and_prepare(&paths, &options).await.unwrap_err().to_string();
        assert!(error.contains("mine.toml:1") && error.contains("clustre"), "{error}");
        assert!(!paths.roster().exists() && !paths.journal().exists());
        assert!(lock_and_prepare(&paths, &UpOptions::default()).await.unwrap().first_run);
    }
}
