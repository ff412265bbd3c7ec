//! Limits an agent's ballot on a failing k3s to the runbooks that its diagnosis supports.
//!
//! * A catalogue entry applies only under a rule that it can fix. A rule that the operator wrote says nothing about the
//!   catalogue, so there the precondition decides, unless the rule blames the disk, the network or the host.
//! * An entry that needs approval is not offered while one applies that makes the same repair by itself.
//! * Until the current run of k3s has failed, the ballot names no fault. It then authorises only preventive runbooks.

use crate::catalogue::{CatalogueEntry, ENTRIES};
use crate::settings::RunbookSettings;
use zeta_bft_core::protocol::evidence::{Attestation, Reason};
use zeta_bft_core::protocol::runbook::ballot::RunbookBallot;
use zeta_bft_core::protocol::types::Incarnation;

/// What an agent concluded from its latest sample of k3s.
#[derive(Clone, Debug)]
pub struct SampleDiagnosis {
    pub run: Incarnation,
    /// The rule that matched, if it is built in.
    pub rule: Option<String>,
    /// Whether `run` itself has failed. Otherwise any evidence is from earlier runs, and may predate a fix.
    pub has_failed: bool,
}

impl SampleDiagnosis {
    /// Withdraws from `ballot` whatever this diagnosis does not support, by the rules at the top of this module.
    pub(crate) fn restrict_ballot(
        &self,
        ballot: &mut RunbookBallot,
        verdict: &Attestation,
        runbooks: &[RunbookSettings],
    ) {
        if ballot.fault.is_none() {
            return;
        }

        let entry_of = |index: usize| ENTRIES.iter().find(|entry| entry.is_source_of(&runbooks[index]));
        for (index, holds) in &mut ballot.checks {
            *holds &= entry_of(*index).is_none_or(|entry| self.supports(entry, verdict.reason));
        }

        let holding = ballot.checks.iter().filter(|(_, holds)| **holds);
        let applicable: Vec<_> = holding.filter_map(|(index, _)| Some(entry_of(*index)?.name)).collect();
        for (index, holds) in &mut ballot.checks {
            if let Some(entry) = entry_of(*index)
                && let Some(preferred) = entry.yields_to
                && applicable.contains(&preferred)
            {
                *holds = false;
            }
        }

        if !self.has_failed || self.run != verdict.incarnation {
            ballot.fault = None;
        } else {
            ballot.due.retain(|index, _| entry_of(*index).is_none_or(|entry| self.supports(entry, verdict.reason)));
        }
    }

    /// Whether `entry` may fix the diagnosed fault. Under a rule that the operator wrote, only its `reason` is known.
    fn supports(&self, entry: &CatalogueEntry, reason: Reason) -> bool {
        match (&self.rule, reason) {
            (Some(rule), _) => entry.can_fix(rule),
            (None, Reason::DiskFull) => entry.can_fix("disk-full"),
            (None, Reason::NetworkDown | Reason::HostInDoubt) => false,
            (None, _) => true,
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn supported(rule: Option<&str>, reason: Reason) -> Vec<&'static str> {
        let diagnosis =
            SampleDiagnosis { run: Incarnation::default(), rule: rule.map(str::to_owned), has_failed: true };
        ENTRIES.iter().filter(|entry| diagnosis.supports(entry, reason)).map(|entry| entry.name).collect()
    }

    #[test]
    fn a_known_cause_gets_only_the_entries_that_fix_it() {
        for (rule, entries) in [
            ("datastore-refuses", &[][..]),
            ("etcd-damaged", &[]),
            ("port-taken", &["roll-back-config-any"]),
            ("no-network", &["roll-back-k3s-minor", "roll-back-k3s-previous", "roll-back-config-any"]),
            ("token-malformed", &["roll-back-config-any", "restore-token"]),
            ("flannel-link-stale", &["delete-flannel-link"]),
            ("disk-full", &["prune-images", "vacuum-journal"]),
            (
                "configuration-refused",
                &[
                    "roll-back-k3s",
                    "roll-back-k3s-minor",
                    "roll-back-k3s-previous",
                    "roll-back-config",
                    "roll-back-config-any",
                ],
            ),
        ] {
            assert_eq!(supported(Some(rule), Reason::ProbeFailed), entries, "{rule}");
        }
    }

    #[test]
    fn an_operators_rule_excludes_entries_only_by_its_reason() {
        assert_eq!(supported(None, Reason::ProbeFailed).len(), ENTRIES.len());
        assert_eq!(supported(None, Reason::DiskFull), ["prune-images", "vacuum-journal"]);
        assert!(supported(None, Reason::NetworkDown).is_empty());
    }
}
