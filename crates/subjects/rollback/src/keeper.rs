//! Keeps the copies of one persona's CLI and of its settings.

use crate::cli::{self, CliKeeper};
use crate::settings::{Fingerprint, SettingsKeeper};
use crate::target::{Members, Target};
use zeta_bft_core::protocol::policy::Consent;
use zeta_bft_core::protocol::types::PersonaId;
use zeta_bft_harness::preset;

/// Identifies an installation of the CLI together with its settings.
#[derive(Debug, PartialEq)]
pub struct Setup {
    installed: Option<cli::Fingerprint>,
    settings: Option<Vec<Fingerprint>>,
}

/// `Keeper::default()` does nothing.
#[derive(Debug, Default)]
pub struct Keeper {
    pub cli: CliKeeper,
    pub settings: SettingsKeeper,
}

impl Keeper {
    /// A keeper for a persona whose ladder has a `rollback` step with this `consent`.
    pub fn new(members: Members<'_>, persona: &PersonaId, consent: Consent) -> Self {
        let needs_approval = consent == Consent::QuorumAndOperator;
        let switch = members.personas[persona].likely_cli.and_then(preset::update_switch);
        match Target::new(members.clone(), persona, &std::env::var_os("PATH").unwrap_or_default()) {
            Ok(mut target) if target.uid == rustix::process::geteuid().as_raw() => {
                if let Err(error) = target.move_old_store(persona) {
                    tracing::warn!(%persona, %error, "cannot move the copies for rollback; they stay in ~/.local/state");
                }
                let settings = SettingsKeeper::new(&target, members, persona, needs_approval);
                let mut cli = CliKeeper::of(target, switch);
                cli.needs_approval = needs_approval;
                return Self { cli, settings };
            }
            Ok(target) => {
                tracing::warn!(%persona, uid = target.uid, "rollback is off: not running as the persona's user")
            }
            Err(error) => tracing::warn!(%persona, %error, "rollback is off"),
        }
        Self::default()
    }

    /// The installation as last scanned, and the current settings.
    pub async fn setup(&mut self) -> Setup {
        Setup { installed: self.cli.scanned.clone(), settings: self.settings.fingerprints().await }
    }
}
