//! Names repair actions for text output. Receipts and JSON record a rollback as `run`; text shows `rollback`.

use std::sync::Arc;
use zeta_bft_core::protocol::policy::Policy;
use zeta_bft_core::protocol::statement::{ActionKind, Codec as _, EpisodeStatement, Receipt};
use zeta_bft_core::wire::Proto;
use zeta_bft_host::paths::Paths;
use zeta_bft_net::v1::{HistoryEntry, QuorumView};
use zeta_bft_policy::steps::PersonaStep;
use zeta_bft_status::history_fields::decode_base64;

const ROLLBACK: &str = "rollback";
/// How the output of a successful rollback begins.
const RESTORED: &str = "restored the last-known-good copy";

/// Names repair actions for display. Receipts record a rollback as `run`, so this uses the policy to tell the two
/// apart.
#[derive(Debug)]
pub(crate) struct ActionNames(Option<Arc<Policy>>);

impl ActionNames {
    pub(crate) fn load(paths: &Paths) -> Self {
        Self(zeta_bft_config::load(paths).ok().map(|settings| settings.policy))
    }

    /// Prepares `entry` for display. A rollback is recorded as a `run` action, so this renames it to `rollback`. If the
    /// policy is unchanged since the repair, the current ladder tells whether the step was a rollback. Otherwise the
    /// step's output does.
    pub(crate) fn for_text(&self, mut entry: HistoryEntry) -> HistoryEntry {
        if entry.action != ActionKind::Run.as_str() {
            return entry;
        }
        let policy_then = || {
            let certificate = decode_receipt(entry.intent.as_ref().unwrap_or(&entry.receipt))?.certificate?;
            let episode: EpisodeStatement = Proto.decode(&certificate.episode.payload).ok()?;
            Some(episode.policy)
        };
        let is_rollback = if self.0.as_ref().is_some_and(|policy| Some(policy.digest) == policy_then()) {
            self.is_rollback(&entry.subject, entry.rung)
        } else {
            entry.detail.starts_with(RESTORED)
        };
        if is_rollback {
            entry.action = ROLLBACK.to_owned();
        }
        entry
    }

    /// A rollback is recorded as a `run` step. This relabels each subject's last repair as `rollback` if its step
    /// number is a rollback in the current ladder. Repairs from before the warden's last start are skipped, because the
    /// ladder may have changed since.
    pub(crate) fn rename_last_repairs(&self, view: &mut QuorumView) {
        let own_episodes = format!("{}.", view.warden_instance);
        for subject in &mut view.subjects {
            if let Some(last) = &mut subject.last_action
                && last.action == ActionKind::Run.as_str()
                && last.episode.starts_with(&own_episodes)
                && self.is_rollback(&subject.name, last.rung)
            {
                last.action = ROLLBACK.to_owned();
            }
        }
    }

    fn is_rollback(&self, subject: &str, rung: u32) -> bool {
        let step = || {
            let policy = self.0.as_ref()?;
            PersonaStep::of(&policy.subject(&policy.named(subject).ok()?)?.ladder.get(rung as usize)?.action)
        };
        step() == Some(PersonaStep::Rollback)
    }
}

/// Reads the `receipt` or `intent` field of a history entry. The signature is not checked.
pub(crate) fn decode_receipt(base64: &str) -> Option<Receipt> {
    Proto.decode(&decode_base64(base64)?.payload).ok()
}
