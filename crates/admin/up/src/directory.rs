//! The state directory of `up`: locked by one process at a time, initialised once, and adjusted for each run.
//!
//! * `state/up.lock` is locked while `up` runs.
//! * The first run writes the configuration, keys, roster and journal. Later runs reuse them, so budgets and receipts
//!   persist.
//! * `--drill` applies to one run only. So do `--config` and `--vendor-clis`, except on the first run, which stores
//!   them in node.toml. One-run settings go in `conf.d`, and the next run without the flag removes them.

use super::UpError;
use std::fs::{DirBuilder, OpenOptions, Permissions, TryLockError};
use std::os::unix::fs::{DirBuilderExt as _, OpenOptionsExt as _, PermissionsExt as _};
use std::path::{Path, PathBuf};
use std::time::Duration;
use zeta_bft_config::{self as config, Settings};
use zeta_bft_core::wire::Proto;
use zeta_bft_host::files::is_installed;
use zeta_bft_host::lock::Lock;
use zeta_bft_host::paths::Paths;
use zeta_bft_host::{clock, files};
use zeta_bft_journal::JournalError;
use zeta_bft_net::grpc::MAX_SOCKET_PATH;
use zeta_bft_net::keys;
use zeta_bft_setup as setup;

#[derive(Clone, Debug, Default)]
pub struct Options {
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
pub struct Directory {
    pub paths: Paths,
    pub settings: Settings,
    pub first_run: bool,
    pub vendor_clis: bool,
    _lock: Lock,
}

/// The file in `conf.d` that holds this run's `--config` or `--vendor-clis` settings. Each run rewrites or removes it.
/// The first run stores those settings in node.toml instead.
pub const RUN_OVERRIDE: &str = "80-up.toml";
const DRILL_OVERRIDE: &str = "90-drill.toml";
const DRILL: &str = "# Written by `zeta-bft up --drill`, and removed by the next `zeta-bft up` without it.\n\
                     [policy.drill]\nenabled = true\n";
/// What a daemon publishes beside its socket, and is stale once it has exited.
const RUNTIME_FILES: [&str; 9] = [
    "metrics",
    "loaded.json",
    "notes.json",
    "outages.json",
    "late.json",
    "last-error.json",
    "day.json",
    "disk-space.json",
    "disk-growth.json",
];
/// How long the daemons of a killed `up` may take to exit.
const EXIT_LIMIT: Duration = Duration::from_secs(8);

/// Locks the state directory, initialises it if necessary, and applies this run's options.
pub async fn take(paths: &Paths, options: &Options) -> Result<Directory, UpError> {
    // Check the socket path's length first, so that nothing is created in a directory whose path is too long.
    fits(&paths.operator_socket())?;

    for path in [paths.state(), paths.run(), paths.config()] {
        DirBuilder::new().recursive(true).mode(0o700).create(path).map_err(UpError::io(path))?;
    }
    let lock = lock(&paths.state().join("up.lock"))?;

    let first_run = !setup::is_initialised(paths);
    let given = options.config.as_deref().map(config::files::read_argument);
    let given = given.transpose()?;
    let conf_d = paths.conf_d();
    DirBuilder::new().recursive(true).mode(0o700).create(&conf_d).map_err(UpError::io(&conf_d))?;
    adjust(&conf_d.join(DRILL_OVERRIDE), options.drill.then_some(DRILL))?;

    if first_run {
        adjust(&conf_d.join(RUN_OVERRIDE), None)?;
        if let Some(file) = &given {
            // Parse the file here, so that errors name the operator's file rather than node.toml.
            config::parse(&file.text, &file.name, paths)?;
        }
        let given = given.map(|file| file.text);
        let node_toml = given.unwrap_or_else(|| config::up_toml(|cli| options.vendor_clis && is_installed(cli)));
        setup::initialise(paths, &node_toml)?;
    } else {
        let commands = options.vendor_clis.then(|| commands_of(&config::up_toml(is_installed)));
        adjust(&conf_d.join(RUN_OVERRIDE), given.map(|file| file.text).or(commands).as_deref())?;
    }

    let settings = config::load(paths)?;
    config::roster::check_fits(&*config::roster::load(&paths.roster(), &Proto)?, &settings)?;

    // Check the keys and journal now, rather than let the daemons fail on them.
    for key in settings.personas.keys().map(|persona| paths.persona_key(persona)).chain([paths.warden_key()]) {
        keys::load(&key)?;
    }
    if !paths.journal().exists() {
        return Err(JournalError::Missing { path: paths.journal() }.into());
    }

    // Only this user may reach the sockets.
    std::fs::set_permissions(paths.run(), Permissions::from_mode(0o700)).map_err(UpError::io(paths.run()))?;
    fits_sockets(paths, &settings)?;
    clear_leftovers(paths).await?;
    Ok(Directory { paths: paths.clone(), settings, first_run, vendor_clis: options.vendor_clis, _lock: lock })
}

impl Directory {
    /// Removes the sockets and the daemons' other runtime files.
    pub fn clear(&self) {
        for path in leftovers(&self.paths).unwrap_or_default() {
            let _ = std::fs::remove_file(path);
        }
    }
}

fn lock(path: &Path) -> Result<Lock, UpError> {
    let mut open = OpenOptions::new();
    let file = open.write(true).create(true).truncate(false).mode(0o600).open(path).map_err(UpError::io(path))?;
    match Lock::try_take(file) {
        Ok(lock) => Ok(lock),
        Err(TryLockError::WouldBlock) => Err(UpError::InUse { lock: path.to_owned() }),
        Err(TryLockError::Error(error)) => Err(UpError::io(path)(error)),
    }
}

/// Writes the file, or removes it if `text` is `None`.
fn adjust(path: &Path, text: Option<&str>) -> Result<(), UpError> {
    let done = match text {
        Some(text) => std::fs::write(path, text),
        None => files::remove(path),
    };
    done.map_err(UpError::io(path))
}

/// Extracts only the personas' tick settings from `node_toml`, so that `--vendor-clis` overrides nothing else.
fn commands_of(node_toml: &str) -> String {
    let mut kept: toml::Table = node_toml.parse().unwrap_or_default();
    kept.retain(|name, value| name == "personas" && value.is_table());
    let personas = kept.get_mut("personas").and_then(toml::Value::as_table_mut).into_iter().flatten();
    for options in personas.filter_map(|(_, persona)| persona.as_table_mut()) {
        options.retain(|name, _| matches!(name, "command" | "harness" | "tick_interval"));
    }
    format!("# Written by `zeta-bft up --vendor-clis`, for one run.\n{kept}")
}

fn fits_sockets(paths: &Paths, settings: &Settings) -> Result<(), UpError> {
    let longest = settings.personas.keys().map(|persona| paths.agent_socket(persona)).chain([paths.operator_socket()]);
    longest.max_by_key(|path| path.as_os_str().len()).map_or(Ok(()), |path| fits(&path))
}

fn fits(socket: &Path) -> Result<(), UpError> {
    let fits = socket.as_os_str().len() <= MAX_SOCKET_PATH;
    if fits { Ok(()) } else { Err(UpError::PathTooLong { path: socket.to_owned() }) }
}

/// The sockets, metrics addresses and other runtime files in `run` and in the daemons' directories below it.
fn leftovers(paths: &Paths) -> std::io::Result<Vec<PathBuf>> {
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
    let left = |path: &PathBuf| {
        path.extension().is_some_and(|kind| kind == "sock")
            || path.file_name().is_some_and(|name| {
                RUNTIME_FILES.iter().any(|own| name == *own || name == format!("{own}.new").as_str())
            })
    };
    found.retain(left);
    Ok(found)
}

/// Waits for the daemons of a killed `up` to exit, then removes their sockets and runtime files.
async fn clear_leftovers(paths: &Paths) -> Result<(), UpError> {
    let found = leftovers(paths).map_err(UpError::io(paths.run()))?;
    let deadline = clock::deadline(EXIT_LIMIT);
    for path in found {
        while path.extension().is_some_and(|kind| kind == "sock")
            && std::os::unix::net::UnixStream::connect(&path).is_ok()
        {
            if clock::is_past(deadline) {
                return Err(UpError::StillServed { path });
            }
            tokio::time::sleep(Duration::from_millis(50)).await;
        }
        adjust(&path, None)?;
    }
    Ok(())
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
        let first = take(&paths, &Options::default()).await.unwrap();
        assert!(first.first_run);
        assert!(matches!(take(&paths, &Options::default()).await, Err(UpError::InUse { .. })));
        drop(first);
        assert!(!take(&paths, &Options::default()).await.unwrap().first_run);
    }

    #[tokio::test]
    async fn drill_and_vendor_clis_apply_to_one_run_only() {
        let (_dir, paths) = paths();
        let quiet = take(&paths, &Options::default()).await.unwrap();
        let ticks =
            |directory: &Directory| directory.settings.personas.values().map(|p| p.command.clone()).collect::<Vec<_>>();
        let usual = ticks(&quiet);
        let journal = std::fs::read(paths.journal()).unwrap();
        drop(quiet);

        let options = Options { drill: true, vendor_clis: true, config: None };
        let loud = take(&paths, &options).await.unwrap();
        assert!(loud.settings.policy.drill);
        let real = ticks(&loud).iter().filter(|command| command[0] != "/bin/sh").count();
        let installed = ["claude", "gemini", "codex"].iter().filter(|cli| is_installed(cli)).count();
        assert_eq!(real, installed, "each installed CLI is used: {:?}", ticks(&loud));
        drop(loud);

        let quiet = take(&paths, &Options::default()).await.unwrap();
        assert!(!quiet.settings.policy.drill);
        assert_eq!(ticks(&quiet), usual);
        assert_eq!(std::fs::read(paths.journal()).unwrap(), journal, "the journal is kept");
    }

    #[tokio::test]
    async fn an_invalid_configuration_file_is_named_in_the_error_and_not_applied() {
        let (dir, paths) = paths();
        let file = dir.path().join("mine.toml");
        std::fs::write(&file, "clustre = \"x\"\n").unwrap();
        let options = Options { config: Some(file.clone()), ..Options::default() };
        let error = take(&paths, &options).await.unwrap_err().to_string();
        assert!(error.contains("mine.toml:1") && error.contains("clustre"), "{error}");
        assert!(!paths.roster().exists() && !paths.journal().exists());
        assert!(take(&paths, &Options::default()).await.unwrap().first_run);
    }
}
