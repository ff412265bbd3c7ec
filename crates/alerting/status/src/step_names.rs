//! Names repair steps in text. Receipts and JSON record a rollback as `run`; text shows `rollback`.

use crate::history_fields::decode_receipt;
use crate::runbooks::progress;
use std::collections::BTreeMap;
use zeta_bft_core::protocol::policy::{Action, ActionKind, Policy, RungPolicy};
use zeta_bft_core::protocol::statement::{Codec as _, EpisodeStatement, StateName};
use zeta_bft_core::protocol::types::Digest;
use zeta_bft_core::wire::v1::{HistoryEntry, QuorumView, SubjectView};
use zeta_bft_core::wire::{Known, Proto};
use zeta_bft_policy::encoding::ROLLBACK_OUTPUT;

/// The ladders that are configured now. The default has none, for a configuration that cannot be loaded.
#[derive(Clone, Debug, Default)]
pub struct StepNames {
    policy_digest: Option<Digest>,
    ladders: BTreeMap<String, Vec<RungPolicy>>,
}

impl StepNames {
    pub fn new(policy: &Policy) -> Self {
        let ladders = policy.subjects.iter().map(|(name, subject)| (name.to_string(), subject.ladder.clone()));
        Self { policy_digest: Some(policy.digest), ladders: ladders.collect() }
    }

    /// The name of the step that `entry` records.
    ///
    /// A step's number means something only under the policy that authorised it. If that has changed, only the step's
    /// output can show that it was a rollback.
    pub fn name<'a>(&self, entry: &'a HistoryEntry) -> &'a str {
        if entry.action != ActionKind::Run.as_str() {
            return &entry.action;
        }

        if let Some(action) = self.configured_action(&entry.subject, entry.rung)
            && authorising_policy(entry) == self.policy_digest
        {
            return action.name();
        }
        if entry.detail.starts_with(ROLLBACK_OUTPUT) { Action::ROLLBACK_NAME } else { &entry.action }
    }

    /// Replaces the entry's action with its [`Self::name`].
    pub fn with_display_name(&self, entry: HistoryEntry) -> HistoryEntry {
        HistoryEntry { action: self.name(&entry).to_owned(), ..entry }
    }

    /// Names each subject's last repair. A view has no receipts, so repairs from before the warden's last start keep
    /// their recorded name: the ladder may have changed since.
    pub fn rename_last_repairs(&self, view: &mut QuorumView) {
        let episode_prefix = format!("{}.", view.warden_instance);
        for subject in &mut view.subjects {
            if let Some(last) = &mut subject.last_action
                && last.episode.starts_with(&episode_prefix)
                && let Some(action) = self.configured_action(&subject.name, last.rung)
                && last.action == action.kind().as_str()
            {
                last.action = action.name().to_owned();
            }
        }
    }

    /// The name of the ladder step that is running on `subject`, if one is.
    pub fn running_step(&self, subject: &SubjectView) -> Option<&'static str> {
        let is_open = matches!(subject.state, Known(StateName::Acting | StateName::Reconciling));
        let is_running = is_open && !progress::is_runbook_under_way(subject);
        if !is_running {
            return None;
        }
        self.configured_action(&subject.name, subject.rung).map(Action::name)
    }

    /// The action at this position of the current ladder. For a past repair, use [`Self::name`].
    pub(crate) fn configured_action(&self, subject: &str, rung: u32) -> Option<&Action> {
        Some(&self.ladders.get(subject)?.get(rung as usize)?.action)
    }
}

/// The digest of the policy under which a ladder step was authorised.
fn authorising_policy(entry: &HistoryEntry) -> Option<Digest> {
    let certificate = decode_receipt(entry.intent.as_ref().unwrap_or(&entry.receipt))?.certificate?;
    let episode: EpisodeStatement = Proto.decode(&certificate.episode.payload).ok()?;
    Some(episode.policy)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::receipts::history_entry;
    use std::time::Duration;
    use zeta_bft_core::fixture;
    use zeta_bft_core::protocol::roster::fixture::{cluster, key, node, subject};
    use zeta_bft_core::protocol::statement::{ActionCertificate, Envelope, Receipt, ReceiptKind, StateName};

    /// A constructed entry: otto's first step ran under `policy`, and was recorded as `run`.
    fn first_step(policy: Digest, output: &str) -> HistoryEntry {
        let blank = fixture::detailed_receipt(1, ReceiptKind::Outcome, None, output);
        let blank: Receipt = Proto.decode(&blank.payload).unwrap();
        let episode = EpisodeStatement {
            cluster: cluster(),
            node: node(),
            boot: blank.boot,
            roster: Digest::default(),
            policy,
            subject: subject("otto"),
            id: blank.episode,
            round: blank.round,
            nonce: Default::default(),
            set_epoch: Default::default(),
            incarnation: blank.before,
            rung: blank.rung,
            state: StateName::Certified,
            challenge: None,
            budget: 1,
        };
        let episode = Envelope::seal(&episode, &key("warden"), &Proto);

        let certificate = Some(ActionCertificate { episode, votes: Vec::new(), sessions: Vec::new() });
        let receipt = Receipt { action: ActionKind::Run, certificate, ..blank };
        history_entry(&receipt, &Envelope::seal(&receipt, &key("warden"), &Proto), None)
    }

    #[test]
    fn moving_the_rollback_in_a_ladder_renames_no_earlier_step() {
        let earlier = Digest::sha256(b"an earlier policy");
        let mut policy = fixture::policy();
        let restored = first_step(earlier, "restored the last-known-good copy of claude");
        assert_eq!(StepNames::new(&policy).name(&restored), "rollback");

        let ladder = &mut policy.subjects.get_mut(&subject("otto")).unwrap().ladder;
        ladder[0].action = Action::Rollback { limit: Duration::from_secs(60) };
        let names = StepNames::new(&policy);
        assert_eq!(names.name(&first_step(earlier, "cache cleared")), "run");
        assert_eq!(names.name(&first_step(policy.digest, "no copy is saved")), "rollback");
    }
}
