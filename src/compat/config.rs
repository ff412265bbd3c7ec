//! Keeps the public API `zeta_bft::config` of earlier releases working.

use paths::Paths;
use std::path::Path;
use users::Users;
use zeta_bft_config as current;

pub use settings::Settings;
pub use zeta_bft_config::{
    ConfigError, SourceError as Complaint, check_owned_by_root as owned_by_root, default_node_toml, default_up_toml,
    is_fragment, up_toml,
};

released! {
    duration = zeta_bft_settings::duration::{DurationError, parse};
    paths = zeta_bft_host::paths::{Paths};
    polkit = zeta_bft_config::polkit::{rule};
    tcp = zeta_bft_config::settings::{TcpSettings};
    timing = zeta_bft_config::timing::{TimingError, check};
    users = zeta_bft_host::users::{Account, PAGE, Users, WARDEN};
}

pub mod faults {
    pub use zeta_bft_k3s::compat::read_rules as read;
}
pub mod k3s {
    pub use zeta_bft_k3s::settings::config::{
        DEFAULT_FAILED_SAMPLES as FAILED_LOOKS, DEFAULT_GRACE as GRACE, K3sConfig,
    };
    pub use zeta_bft_k3s::settings::schedule::{MaintenanceWindow as Window, RestartTurn as Turn};
}
pub mod never {
    pub use zeta_bft_policy::never::{
        AllowedDirectories as Grounds, AsideMode as Aside, ForbiddenStep as Never, check_aside_path as check_path,
        check_command, check_normalised as check_normal,
    };

    /// Checks that a step uses no forbidden command or path.
    pub fn check(step: &crate::protocol::policy::RungPolicy, grounds: Grounds<'_>) -> Result<(), Never> {
        zeta_bft_policy::never::check_step(&step.clone().into(), grounds)
    }
}
pub mod patterns {
    /// The default fault patterns of a vendor, in order.
    pub fn defaults(vendor: &crate::protocol::types::VendorId) -> Vec<super::settings::FaultPattern> {
        zeta_bft_harness::default_patterns(vendor.as_str())
    }
}
pub mod roster {
    pub use zeta_bft_config::roster::{
        RosterFileError, RosterKeys, load, read_envelope as read, verify_envelope as open, write,
    };

    use super::{Settings, current};
    use crate::protocol::roster::{Roster, RosterStatement};
    use crate::protocol::statement::{Codec, Envelope};
    use crate::protocol::types::Digest;

    pub fn check_place(roster: &Roster, settings: &Settings) -> Result<(), RosterFileError> {
        current::roster::check_cluster_and_node(roster, &settings.current())
    }

    pub fn check_fits(roster: &Roster, settings: &Settings) -> Result<(), RosterFileError> {
        current::roster::check_matches_settings(roster, &settings.current())
    }

    pub fn sign(
        settings: &Settings,
        epoch: u64,
        previous: Digest,
        keys: &RosterKeys<'_>,
        codec: &impl Codec<RosterStatement>,
    ) -> Result<Envelope, RosterFileError> {
        current::roster::sign(&settings.current(), epoch, previous, keys, codec)
    }
}
pub mod rung {
    pub use zeta_bft_core::compat::policy::steps_with_units as of_root;
    pub use zeta_bft_policy::steps::{instance_name as instance, root_unit_name as unit};
}
pub mod settings;
/// Holds the function that the public API exports as `commands::daemon::committee`.
pub(crate) mod committee {
    use super::{Paths, Settings};
    use crate::commands::{daemon, error::Failure};
    use crate::protocol::roster::Roster;

    /// Loads the configuration and the roster, and checks that they match.
    pub fn committee(paths: &Paths) -> Result<(Settings, std::sync::Arc<Roster>), Failure> {
        daemon::load_committee(paths).map(|(settings, roster)| (Settings::of(settings), roster))
    }
}

/// Loads `node.toml` and `conf.d/*.toml`.
pub fn load(paths: &Paths) -> Result<Settings, ConfigError> {
    current::load(paths).map(Settings::of)
}

/// Like [`load`], but looks up user names in `users`.
pub fn load_with(paths: &Paths, users: &Users) -> Result<Settings, ConfigError> {
    current::check_sources(&current::fallback::sources_in_force(paths)?, paths, users).map(Settings::of)
}

/// Loads a single file, without `conf.d`.
pub fn load_file(paths: &Paths, file: &Path) -> Result<Settings, ConfigError> {
    current::check_sources(&[current::files::read_argument(file)?], paths, &Users::OfThisMachine).map(Settings::of)
}

/// Parses one file's text. Errors refer to it as `name`.
pub fn parse(text: &str, name: &str, paths: &Paths) -> Result<Settings, ConfigError> {
    current::parse(text, name, paths).map(Settings::of)
}

/// Like [`parse`], but looks up user names in `users`.
pub fn parse_with(text: &str, name: &str, paths: &Paths, users: &Users) -> Result<Settings, ConfigError> {
    parse_files(&[(name, text)], paths, users)
}

/// Parses `(name, text)` pairs: `node.toml` first, then the fragments.
pub fn parse_files(files: &[(&str, &str)], paths: &Paths, users: &Users) -> Result<Settings, ConfigError> {
    current::parse_files(files, paths, users).map(Settings::of)
}
