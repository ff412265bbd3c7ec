//! Keeps the copies of one persona's CLI and of its settings.

use crate::cli::{self, CliKeeper};
use crate::settings::{SettingsFingerprint, SettingsKeeper};
use crate::target::{NodePersonas, RollbackTarget};
use zeta_bft_core::protocol::policy::Consent;
use zeta_bft_core::protocol::types::PersonaId;
use zeta_bft_harness::preset;

/// Identifies an installation of the CLI together with its settings.
#[derive(Debug, PartialEq)]
pub struct CliSetupFingerprint {
    installed: Option<cli::InstallationFingerprint>,
    settings: Option<Vec<SettingsFingerprint>>,
}

/// Keeps the good copies of one persona's CLI and settings. `RollbackKeeper::default()` does nothing.
#[derive(Debug, Default)]
pub struct RollbackKeeper {
    pub cli: CliKeeper,
    pub settings: SettingsKeeper,
}

impl RollbackKeeper {
    /// A keeper for a persona whose ladder has a `rollback` step with this `consent`.
    pub fn new(node: NodePersonas<'_>, persona: &PersonaId, consent: Consent) -> Self {
        let needs_approval = consent == Consent::QuorumAndOperator;
        let switch = node.personas[persona].likely_cli.and_then(preset::self_update_off_variable);
        match RollbackTarget::new(node.clone(), persona, &std::env::var_os("PATH").unwrap_or_default()) {
            Ok(mut target) if target.uid == rustix::process::geteuid().as_raw() => {
                if let Err(error) = target.move_old_store(persona) {
                    tracing::warn!(%persona, %error, "cannot move the copies for rollback; they stay in ~/.local/state");
                }
                let settings = SettingsKeeper::new(&target, node, persona, needs_approval);
                let mut cli = CliKeeper::new(target, switch);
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
    pub async fn setup_fingerprint(&mut self) -> CliSetupFingerprint {
        CliSetupFingerprint {
            installed: self.cli.last_fingerprint.clone(),
            settings: self.settings.fingerprints().await,
        }
    }
}
