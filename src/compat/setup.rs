//! Keeps the public API `zeta_bft::setup` of earlier releases working.

use super::config::Settings;
use super::config::paths::Paths;
use crate::protocol::roster::Roster;
use crate::protocol::signing::SigningKey;
use zeta_bft_setup as setup;

pub use zeta_bft_setup::{SetupError, is_initialised};

released! {
    certificates = zeta_bft_setup::certificates::{Ca, CertifyError, WrittenFiles as Written, check_agents};
}

pub mod outside {
    pub use zeta_bft_setup::outside::{
        POLKIT_RULES, PolkitRuleFile as RuleFile, SYSTEMD_RUNTIME_DIRECTORY as SYSTEMD,
        TARGET_WANTS_DIRECTORY as ENABLED, write_polkit_rule as write_rule,
    };

    use zeta_bft_core::compat::policy::{Policy, current_policy};
    use zeta_bft_setup::outside;

    pub fn units(policy: &Policy) -> Vec<String> {
        outside::wanted_units(&current_policy(policy))
    }

    pub fn stale<'a>(enabled: impl IntoIterator<Item = &'a str>, policy: &Policy) -> Vec<String> {
        outside::stale_units(enabled, &current_policy(policy))
    }
}

pub mod succession {
    pub use zeta_bft_setup::succession::{RosterSuccession as Succession, SuccessionError};

    use super::{Settings, SigningKey, setup};

    pub fn sign_next(
        settings: &Settings,
        operator: &SigningKey,
        operator_is_new: bool,
    ) -> Result<Succession, SuccessionError> {
        setup::succession::sign_next(&settings.current(), operator, operator_is_new)
    }
}

#[derive(Debug)]
pub struct Initialised {
    pub settings: Settings,
    pub roster: std::sync::Arc<Roster>,
    pub written: Vec<std::path::PathBuf>,
}

/// Sets up the node at `paths`. If it has no `node.toml` yet, creates one with the text `node_toml`.
pub fn initialise(paths: &Paths, node_toml: &str) -> Result<Initialised, SetupError> {
    let setup::InitialisedNode { settings, roster, written } = setup::initialise(paths, node_toml)?;
    Ok(Initialised { settings: Settings::of(settings), roster, written })
}
