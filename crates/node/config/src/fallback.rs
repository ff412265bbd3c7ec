//! The last valid configuration, which stands in for the configuration files while they are invalid.
//!
//! * The files are valid if they load, match the roster and, under systemd, are world-readable. Only valid files are
//!   copied, so the copy exposes nothing private.
//! * Files that lack some members of the roster are still valid, unless a valid copy has more members. On NixOS they
//!   are valid even then, because an earlier generation has neither the units nor the users of a persona added since.
//! * The copy stands in for all the files, never for just the invalid one. It is used only through
//!   [`zeta_bft_host::paths::with_config_fallback`], and only if it is valid itself.
//! * Under systemd, only root can write the copy. It is kept outside `/var/lib/zeta-bft`, which most units cannot see.
//! * No repair runs while the copy is in use and the invalid files say `mode = "observe"`.

#[cfg(test)]
mod tests;

use super::{ConfigError, check_owned_by_root, check_sources, read_sources, roster};
use encoding_rs::UTF_8;
use serde::{Deserialize, Serialize};
use std::fmt;
use std::fs::{self, Permissions};
use std::io::{self, Write as _};
use std::os::unix::fs::{MetadataExt as _, PermissionsExt as _};
use std::path::{Path, PathBuf};
use zeta_bft_causes::Cause;
use zeta_bft_core::wire::Proto;
use zeta_bft_host::files;
use zeta_bft_host::paths::{Paths, ServiceManager, has_config_fallback, last_valid_config_path};
use zeta_bft_host::users::Users;
use zeta_bft_settings::platform::current_platform;
use zeta_bft_settings::toml_source::SourceFile;
use zeta_bft_status::problems::{AWAITS_APPLY, Problem, Severity};

const SETTLE_TIME: std::time::Duration = std::time::Duration::from_millis(200);
const VERSION: u32 = 1;
const MAX_BYTES: u64 = 16 * 1024 * 1024;

#[derive(Serialize, Deserialize)]
struct SavedCopy {
    version: u32,
    /// Each file's path, relative to the configuration directory, and its text, in merge order.
    files: Vec<(PathBuf, String)>,
}

/// Why the configuration files are invalid. The message goes into pages, so it never quotes the files.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum InvalidConfigReason {
    #[error("{file}:{line} has an error")]
    ErrorInLine { file: String, line: usize },
    #[error("{file} has an error")]
    ErrorInFile { file: String },
    #[error("{file} cannot be used: {why}")]
    Unusable { file: String, why: String },
    #[error("{file} is not world-readable")]
    NotWorldReadable { file: String },
    #[error("{file} does not match the roster")]
    RosterMismatch { file: String },
}

impl From<&ConfigError> for InvalidConfigReason {
    fn from(error: &ConfigError) -> Self {
        let unusable = |path: &Path, why: String| Self::Unusable { file: path.display().to_string(), why };
        match error {
            ConfigError::Written(complaint) => Self::ErrorInLine { file: complaint.file.clone(), line: complaint.line },
            ConfigError::Whole { file, .. } => Self::ErrorInFile { file: file.clone() },
            ConfigError::Unreadable { path, source } => unusable(path, source.to_string()),
            ConfigError::Insecure { path, why } => unusable(path, why.clone()),
        }
    }
}

/// The configuration in use while the files are invalid.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum SubstituteConfig {
    LastValid,
    /// The last valid configuration, with repairs turned off.
    LastValidWithoutRepairs,
    None,
}

/// Why the configuration files are invalid, and what is used in their place.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ConfigFault {
    pub reason: InvalidConfigReason,
    pub substitute: SubstituteConfig,
}

impl ConfigFault {
    pub fn to_problem(&self) -> Problem {
        let severity = if self.substitute == SubstituteConfig::None { Severity::Error } else { Severity::Warning };
        let problem = Problem::new(Cause::Configuration, severity, self.to_string(), self.next_step());
        let awaits_apply = matches!(self.reason, InvalidConfigReason::RosterMismatch { .. });
        Problem { key: awaits_apply.then(|| AWAITS_APPLY.to_owned()), ..problem }
    }

    /// Tells the operator how to correct the files.
    pub fn next_step(&self) -> String {
        match &self.reason {
            InvalidConfigReason::NotWorldReadable { file } => {
                format!("If it holds no secret, note its mode with `ls -ld`, then run `chmod a+rX {file}`.")
            }
            InvalidConfigReason::RosterMismatch { .. } => {
                "Run `zeta-bft check-config`, then undo the edit or run `zeta-bft apply`.".into()
            }
            _ => "Run `zeta-bft check-config` and correct the file.".into(),
        }
    }
}

impl fmt::Display for ConfigFault {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let consequence = match self.substitute {
            SubstituteConfig::LastValid => "the last valid configuration is in use",
            SubstituteConfig::LastValidWithoutRepairs => {
                "the last valid configuration is in use, without repairs because the files say mode = \"observe\""
            }
            SubstituteConfig::None if matches!(self.reason, InvalidConfigReason::RosterMismatch { .. }) => {
                "there is no valid copy, so agents cannot start and repairs stop"
            }
            SubstituteConfig::None => "there is no valid copy, so the warden and the agents cannot restart",
        };
        write!(f, "{}; {consequence}", self.reason)
    }
}

/// Reads the configuration files and returns why they are invalid, and what is used instead. `None` if they are valid
/// or the node is not set up.
pub fn find_fault(paths: &Paths) -> Option<ConfigFault> {
    if !paths.roster().exists() {
        return None;
    }

    let copy = read_copy(paths);
    let invalid = check_files(paths, &read_sources(paths), copy.as_deref()).err()?;
    let substitute = match copy.filter(|copy| validate_and_count_absent_voters(paths, copy).is_ok()) {
        Some(copy) if files_ask_for_observe(paths, &copy) => SubstituteConfig::LastValidWithoutRepairs,
        Some(_) => SubstituteConfig::LastValid,
        // The only problem found is a file that is not world-readable, and there is no valid saved copy to use instead.
        // Report no fault, because the daemons may still be able to read the file through a group.
        None if matches!(invalid, InvalidConfigReason::NotWorldReadable { .. }) => return None,
        None => SubstituteConfig::None,
    };
    Some(ConfigFault { reason: invalid, substitute })
}

/// Whether the configuration files are invalid but say `mode = "observe"`. The last valid configuration is then used
/// with repairs turned off.
pub fn forbids_repairs(paths: &Paths) -> bool {
    find_fault(paths).is_some_and(|fault| fault.substitute == SubstituteConfig::LastValidWithoutRepairs)
}

/// The configuration files as written. If they are invalid and `paths` allows a fallback, the last valid copy instead.
pub(crate) fn sources_in_force(paths: &Paths) -> Result<Vec<SourceFile>, ConfigError> {
    let written = read_sources(paths);
    if !has_config_fallback(paths) || !paths.roster().exists() {
        return written;
    }

    match read_copy(paths) {
        Some(copy)
            if check_files(paths, &written, Some(&copy)).is_err()
                && validate_and_count_absent_voters(paths, &copy).is_ok() =>
        {
            Ok(copy)
        }
        _ => written,
    }
}

/// The configuration files as written, if they are valid and differ from the saved copy.
fn unsaved_sources(paths: &Paths) -> Option<Vec<SourceFile>> {
    let copy = read_copy(paths);
    let written = read_sources(paths).ok()?;
    if !paths.roster().exists() || copy.as_ref() == Some(&written) {
        return None;
    }

    check_edit(paths, &written, copy.as_deref()).ok()?;
    Some(written)
}

/// Whether the configuration files have a valid edit that is not in the saved copy yet.
pub fn is_copy_outdated(paths: &Paths) -> bool {
    unsaved_sources(paths).is_some()
}

/// Saves the configuration files as the last valid copy, if they are valid and have changed. On an error, the previous
/// copy is kept.
pub fn save_last_valid_copy(paths: &Paths) -> io::Result<()> {
    let Some(written) = unsaved_sources(paths) else { return Ok(()) };
    save_sources(paths, written)
}

/// Saves the configuration files as the last valid copy, if they are valid, have changed, and then stay the same for
/// [`SETTLE_TIME`]. The wait avoids saving a half-written file that happens to be valid.
pub fn save_when_settled(paths: &Paths) -> io::Result<()> {
    let Some(written) = unsaved_sources(paths) else { return Ok(()) };
    std::thread::sleep(SETTLE_TIME);
    let is_unchanged = read_sources(paths).is_ok_and(|current| current == written);
    if is_unchanged { save_sources(paths, written) } else { Ok(()) }
}

/// Writes the configuration files `written` as the last valid copy, with paths relative to the configuration directory.
fn save_sources(paths: &Paths, written: Vec<SourceFile>) -> io::Result<()> {
    let relative = |name: &str| Path::new(name).strip_prefix(paths.config()).unwrap_or(name.as_ref()).to_owned();
    let files = written.into_iter().map(|source| (relative(&source.name), source.text)).collect();
    let bytes = serde_json::to_vec(&SavedCopy { version: VERSION, files })?;

    let mode = if ServiceManager::for_paths(paths) == ServiceManager::Up { 0o600 } else { 0o644 };
    write_atomically(&last_valid_config_path(paths), &bytes, mode)
}

/// Replaces a file atomically. Unlike [`files::replace`], it ignores the umask and is safe with concurrent writers.
pub fn write_atomically(file: &Path, bytes: &[u8], mode: u32) -> io::Result<()> {
    let temporary = file.with_extension(std::process::id().to_string());
    let replace = || {
        if bytes.len() as u64 > MAX_BYTES {
            return Err(io::Error::other(format!("the configuration is larger than {MAX_BYTES} bytes")));
        }
        let mut open = files::create_fresh(&temporary, mode)?;
        open.set_permissions(Permissions::from_mode(mode))?;
        open.write_all(bytes)?;
        open.sync_all()?;
        fs::rename(&temporary, file)?;
        files::sync_parent(file)
    };
    replace().map_err(|error| {
        let _ = files::remove(&temporary);
        io::Error::new(error.kind(), format!("cannot write {}: {error}", file.display()))
    })
}

/// Reads the saved copy of the last valid configuration. `None` if it is missing, damaged or of another version, or if
/// under systemd anyone but root can write it.
fn read_copy(paths: &Paths) -> Option<Vec<SourceFile>> {
    let file = last_valid_config_path(paths);
    if ServiceManager::for_paths(paths) == ServiceManager::Systemd {
        check_owned_by_root(file.parent()?).ok()?;
        check_owned_by_root(&file).ok()?;
    }

    let bytes = files::read_regular(&file, MAX_BYTES).ok()?;
    let saved: SavedCopy = serde_json::from_slice(&bytes).ok()?;
    if saved.version != VERSION || saved.files.is_empty() {
        return None;
    }

    let source =
        |(name, text): (PathBuf, String)| SourceFile { name: paths.config().join(name).display().to_string(), text };
    Some(saved.files.into_iter().map(source).collect())
}

/// Validates the configuration files. If they equal the saved copy, only their permissions are checked, to save time at
/// every start and poll.
fn check_files(
    paths: &Paths,
    written: &Result<Vec<SourceFile>, ConfigError>,
    copy: Option<&[SourceFile]>,
) -> Result<(), InvalidConfigReason> {
    let written = written.as_ref()?;
    if copy == Some(written) { check_world_readable(paths, written) } else { check_edit(paths, written, copy) }
}

/// Validates configuration files that differ from the saved copy. Outside NixOS, they are also invalid if they lack
/// more of the roster's members than the copy does.
fn check_edit(paths: &Paths, written: &[SourceFile], copy: Option<&[SourceFile]>) -> Result<(), InvalidConfigReason> {
    check_world_readable(paths, written)?;
    let absent = validate_and_count_absent_voters(paths, written)?;

    let has_more_voters =
        |copy| validate_and_count_absent_voters(paths, copy).is_ok_and(|absent_in_copy| absent_in_copy < absent);
    if absent > 0 && !current_platform().is_nixos() && copy.is_some_and(has_more_voters) {
        return Err(roster_mismatch(paths));
    }
    Ok(())
}

fn roster_mismatch(paths: &Paths) -> InvalidConfigReason {
    InvalidConfigReason::RosterMismatch { file: paths.node_toml().display().to_string() }
}

/// Checks that the committee can run on `sources`, and returns the number of absent voters.
fn validate_and_count_absent_voters(paths: &Paths, sources: &[SourceFile]) -> Result<usize, InvalidConfigReason> {
    let settings =
        check_sources(sources, paths, &Users::OfThisMachine).map_err(|error| InvalidConfigReason::from(&error))?;
    // Ignore a damaged roster, because it does not make the configuration invalid.
    let Ok(signed) = roster::load(&paths.roster(), &Proto) else { return Ok(0) };
    roster::absent_voters(&signed, &settings).map(|absent| absent.len()).map_err(|_| roster_mismatch(paths))
}

/// Under systemd, rejects configuration files that are not world-readable. The unprivileged daemons could not read them
/// and would fall back to the saved copy, so their configuration would differ from root's.
fn check_world_readable(paths: &Paths, sources: &[SourceFile]) -> Result<(), InvalidConfigReason> {
    if ServiceManager::for_paths(paths) == ServiceManager::Up {
        return Ok(());
    }
    let mut files = sources.iter().map(|source| PathBuf::from(&source.name)).chain([paths.conf_d()]);
    match files.find_map(|file| find_private_path(&file)) {
        Some(private) => Err(InvalidConfigReason::NotWorldReadable { file: private.display().to_string() }),
        None => Ok(()),
    }
}

/// Finds what stops other users from reading `path`: the file itself, or an ancestor directory of the file or of its
/// symlink target. `None` if nothing does.
fn find_private_path(path: &Path) -> Option<PathBuf> {
    let lacks = |path: &Path, bits: u32| path.metadata().is_ok_and(|meta| meta.mode() & bits != bits);
    let target = path.canonicalize().ok()?;
    if lacks(path, if target.is_dir() { 0o005 } else { 0o004 }) {
        return Some(path.to_owned());
    }
    let mut directories = path.ancestors().skip(1).chain(target.ancestors().skip(1));
    directories.find(|directory| lacks(directory, 0o001)).map(Path::to_owned)
}

/// Whether the configuration files, which may be invalid, ask for `mode = "observe"`. The last file that sets a mode
/// decides. An unreadable file is taken from `copy`, the last valid configuration.
fn files_ask_for_observe(paths: &Paths, copy: &[SourceFile]) -> bool {
    let saved_names = || copy.iter().skip(1).map(|source| PathBuf::from(&source.name)).collect();
    let fragments = super::files::list_fragments(&paths.conf_d()).unwrap_or_else(|_| saved_names());

    let file_asks_for_observe = |file: PathBuf| {
        let saved = copy.iter().find(|source| Path::new(&source.name) == file).map(|source| source.text.as_str());
        let bytes = files::read_regular(&file, super::files::MAX_BYTES).ok();
        let text = bytes.as_deref().map(|bytes| UTF_8.decode(bytes).0);
        let current = text.as_deref();
        if let Some(edited) = current
            && current != saved
        {
            // The edited file may be invalid TOML, so look at its lines. Any line that asks for observe mode wins.
            return edited.lines().filter_map(line_asks_for_observe).max();
        }

        let table = saved?.parse::<toml::Table>().ok()?;
        Some(table.get("mode")?.as_str()? == "observe")
    };
    fragments.into_iter().rev().chain([paths.node_toml()]).find_map(file_asks_for_observe).unwrap_or(false)
}

/// Whether a `mode = ...` line selects observe mode. Parsing is lenient, because the file may be invalid TOML: any
/// value that contains `obs` counts. Returns `Some(false)` for `act`, and `None` for any other value or line.
fn line_asks_for_observe(line: &str) -> Option<bool> {
    let bare = |text: &str| text.trim().trim_matches(['"', '\'']).to_ascii_lowercase();
    let (key, value) = line.split('#').next()?.split_once('=')?;
    match (bare(key).as_str(), bare(value).as_str()) {
        ("mode", value) if value.contains("obs") => Some(true),
        ("mode", "act") => Some(false),
        _ => None,
    }
}
