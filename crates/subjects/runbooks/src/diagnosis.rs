//! Limits an agent's ballot on a failing k3s to the runbooks that its diagnosis supports.
//!
//! * A catalogue entry applies only under a rule that it can fix. A rule that the operator wrote says nothing about the
//!   catalogue, so there the precondition decides, unless the rule blames the disk, the network or the host.
//! * An entry that needs approval is not offered while one applies that makes the same repair by itself.
//! * Until the current run of k3s has failed, the ballot names no fault. It then authorises only preventive runbooks.
//! * While k3s is neither healthy nor failing, no preventive runbook applies but first aid for the rule that matches.

use crate::catalogue::CatalogueEntry;
use crate::settings::RunbookSettings;
use zeta_bft_core::protocol::evidence::{Attestation, Reason, Verdict};
use zeta_bft_core::protocol::runbook::ballot::RunbookBallot;
use zeta_bft_core::protocol::types::Incarnation;

/// What an agent concluded from its latest sample of k3s.
#[derive(Clone, Debug)]
pub struct SampleDiagnosis {
    pub incarnation: Incarnation,
    /// The rule that matched, if it is built in.
    pub rule: Option<String>,
    /// Whether that run of k3s itself has failed. Otherwise any evidence is from earlier runs, and may predate a fix.
    pub has_failed: bool,
}

impl SampleDiagnosis {
    /// Withdraws from a ballot that names a fault the built-in runbooks that cannot fix the diagnosed fault, and those
    /// that yield to another applicable one. Unless the run of k3s that `verdict` is about has itself failed, the
    /// ballot also loses its fault, and then authorises only preventive runbooks.
    pub(crate) fn restrict_ballot(
        &self,
        ballot: &mut RunbookBallot,
        verdict: &Attestation,
        runbooks: &[RunbookSettings],
    ) {
        if ballot.fault.is_none() {
            return;
        }

        let catalogue_entry = |index: usize| CatalogueEntry::behind(&runbooks[index]);
        for (index, holds) in &mut ballot.checks {
            *holds &= catalogue_entry(*index).is_none_or(|entry| self.may_be_fixed_by(entry, verdict.reason));
        }

        let holding = ballot.checks.iter().filter(|(_, holds)| **holds);
        let applicable: Vec<_> = holding.filter_map(|(index, _)| Some(catalogue_entry(*index)?.name)).collect();
        for (index, holds) in &mut ballot.checks {
            if let Some(entry) = catalogue_entry(*index)
                && let Some(preferred) = entry.yields_to
                && applicable.contains(&preferred)
            {
                *holds = false;
            }
        }

        if !self.has_failed || self.incarnation != verdict.incarnation {
            ballot.fault = None;
        } else {
            ballot.due.retain(|index, _| {
                catalogue_entry(*index).is_none_or(|entry| self.may_be_fixed_by(entry, verdict.reason))
            });
        }
    }

    /// Whether `entry` may fix the diagnosed fault. Under a rule that the operator wrote, only its `reason` is known.
    fn may_be_fixed_by(&self, entry: &CatalogueEntry, reason: Reason) -> bool {
        match (&self.rule, reason) {
            (Some(rule), _) => entry.can_fix(rule),
            (None, Reason::DiskFull) => entry.can_fix("disk-full"),
            (None, Reason::NetworkDown | Reason::HostInDoubt) => false,
            (None, _) => true,
        }
    }
}

/// Withdraws the preventive runbooks from the ballot on a subject that is not seen healthy and has no fault yet, except
/// first aid for the `rule` that matches.
pub(crate) fn restrict_prevention(
    ballot: &mut RunbookBallot,
    verdict: Verdict,
    rule: Option<&str>,
    runbooks: &[RunbookSettings],
) {
    if verdict == Verdict::Up || ballot.fault.is_some() {
        return;
    }

    let is_first_aid = |entry: &CatalogueEntry| entry.is_first_aid && rule.is_some_and(|rule| entry.can_fix(rule));
    let may_start = |settings: &RunbookSettings| {
        !settings.runbook.preventive || CatalogueEntry::behind(settings).is_some_and(is_first_aid)
    };
    ballot.checks.retain(|index, holds| !*holds || may_start(&runbooks[*index]));
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::catalogue::ENTRIES;

    fn supported(rule: Option<&str>, reason: Reason) -> Vec<&'static str> {
        let diagnosis =
            SampleDiagnosis { incarnation: Incarnation::default(), rule: rule.map(str::to_owned), has_failed: true };
        ENTRIES.iter().filter(|entry| diagnosis.may_be_fixed_by(entry, reason)).map(|entry| entry.name).collect()
    }

    #[test]
    fn a_known_cause_gets_only_the_entries_that_fix_it() {
        for (rule, entries) in [
            ("datastore-refuses", &[][..]),
            ("etcd-damaged", &[]),
            ("port-taken", &["roll-back-config-any"]),
            ("no-network", &["roll-back-k3s-minor", "roll-back-k3s-previous", "roll-back-config-any"]),
            ("token-malformed", &["roll-back-config-any", "restore-token"]),
            ("bootstrap-differs", &["roll-back-config-any", "restore-token", "roll-back-token"]),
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
