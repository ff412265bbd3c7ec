//! Finds the directories of the persona's user.

use std::path::PathBuf;
use zeta_bft_host::users::PasswdEntry;

/// The home directory of the user that this process runs as, or an empty path.
pub fn own_home() -> PathBuf {
    PasswdEntry::for_uid(rustix::process::geteuid().as_raw()).map(|login| login.home).unwrap_or_default()
}

/// The path in the environment variable `name`, unless that is unset or empty.
pub fn path_variable(name: &str) -> Option<PathBuf> {
    std::env::var_os(name).filter(|value| !value.is_empty()).map(PathBuf::from)
}

/// The home directory as a CLI sees it.
pub fn cli_home() -> PathBuf {
    std::env::var_os("HOME").map_or_else(own_home, PathBuf::from)
}
