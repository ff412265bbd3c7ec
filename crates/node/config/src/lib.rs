//! Parses the configuration files (`fragments`), then merges and checks them and fills in defaults. The rest of the
//! program sees only the resulting [`settings`].
//!
//! `node.toml` is read first, then `conf.d/*.toml` by name. The last value of a key wins. Tables merge key by key;
//! lists (a command, a ladder, patterns) are replaced whole. An unknown key is an error, so that a typo is not silently
//! ignored.
//!
//! A configuration may be older than the signed roster, which stays in force. The *copy* is the last valid
//! configuration.
//!
//! * **If the configuration lacks a member of the roster,** that member is an absent voter, and `no_vote` pages after 5
//!   minutes. The others repair if they still reach the roster's quorum. Outside NixOS, a valid copy that has the
//!   member is used instead.
//! * **If it has another `f` or `q`,** the roster's values apply, and `doctor` warns.
//! * **If it has a persona or vendor that the roster lacks,** it is invalid, so the copy is used. Without a valid copy,
//!   agents cannot start and repairs stop. The personas keep working, and the warden starts and pages within 5 minutes.

mod certificates;
mod checks;
mod digest;
pub mod fallback;
pub mod files;
mod fleet;
mod fragments;
pub mod k3s;
pub mod limits;
pub mod loaded;
pub mod months;
pub mod node_watch;
mod old_version;
pub mod pager;
pub mod ports;
pub mod probe;
pub mod problems;
pub mod program;
pub mod roster;
pub mod settings;
pub mod status_page;
pub mod tcp;
mod templates;
#[cfg(test)]
mod tests;
mod timing;
mod unapplied;
mod unit_name;
pub mod users;
pub mod wrapper;

pub use settings::Settings;
pub use templates::{default_node_toml, default_up_toml, up_toml};
pub use unit_name::full_unit_name;
pub use zeta_bft_settings::merged::ConfigError;
pub use zeta_bft_settings::ownership::check_owned_by_root;
pub use zeta_bft_settings::toml_source::SourceError;

use std::path::Path;
use zeta_bft_host::paths::{Paths, ServiceManager};
use zeta_bft_host::users::Users;
use zeta_bft_settings::toml_source::SourceFile;

/// All configuration files, in merge order.
type Inputs = zeta_bft_settings::merged::MergedTable<fragments::Fragment>;

/// Loads `node.toml` and `conf.d/*.toml`. If they are invalid and `paths` allows a [`fallback`], loads their last valid
/// copy instead. Under systemd, a file also counts as invalid if a non-root user can write to it.
pub fn load(paths: &Paths) -> Result<Settings, ConfigError> {
    check_sources(&fallback::sources_in_force(paths)?, paths, &Users::OfThisMachine)
}

/// As [`load`], but fails on invalid files instead of using the last valid copy ([`fallback`]).
pub fn load_without_fallback(paths: &Paths) -> Result<Settings, ConfigError> {
    check_sources(&read_sources(paths)?, paths, &Users::OfThisMachine)
}

/// Merges and validates the texts of configuration files (see [`read_sources`]), which need not be on disk yet.
pub fn check_sources(sources: &[SourceFile], paths: &Paths, users: &Users) -> Result<Settings, ConfigError> {
    checks::build_settings(&Inputs::new(sources.to_vec())?, paths, users)
}

/// Checks only that each file is valid TOML with known keys.
pub fn check_syntax(sources: &[SourceFile]) -> Result<(), ConfigError> {
    Inputs::new(sources.to_vec()).map(drop)
}

/// Reads `node.toml` and each file in `conf.d`. Never uses the saved copy of the last valid configuration
/// ([`fallback`]).
pub fn read_sources(paths: &Paths) -> Result<Vec<SourceFile>, ConfigError> {
    let mut files = vec![paths.node_toml()];
    files.extend(files::list_fragments(&paths.conf_d())?);
    if ServiceManager::for_paths(paths) == ServiceManager::Systemd {
        check_owned_by_root(paths.config())?;
        if paths.conf_d().exists() {
            check_owned_by_root(&paths.conf_d())?;
        }
        files.iter().try_for_each(|file| check_owned_by_root(file))?;
    }
    files.iter().map(|file| files::read(file)).collect()
}

/// Parses one file's text. Errors refer to it as `name`.
pub fn parse(text: &str, name: &str, paths: &Paths) -> Result<Settings, ConfigError> {
    parse_files(&[(name, text)], paths, &Users::OfThisMachine)
}

/// Parses `(name, text)` pairs: `node.toml` first, then the fragments.
pub fn parse_files(files: &[(&str, &str)], paths: &Paths, users: &Users) -> Result<Settings, ConfigError> {
    let sources = files.iter().map(|(name, text)| SourceFile { name: (*name).into(), text: (*text).into() });
    checks::build_settings(&Inputs::new(sources.collect())?, paths, users)
}

/// Whether a file in `conf.d` counts as configuration, judging by its name.
pub fn is_fragment(path: &Path) -> bool {
    // Skip hidden files, such as those that editors leave behind.
    let hidden = path.file_name().is_some_and(|name| name.as_encoded_bytes().starts_with(b"."));
    path.extension().is_some_and(|extension| extension == "toml") && !hidden
}
