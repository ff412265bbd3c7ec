//! Picks what a quorum of vendors reports about k3s or a probed unit.
//!
//! These reports hold commands for the operator to run as root, so no single vendor may choose them.

use zeta_bft_core::protocol::evidence::Reason;
use zeta_bft_k3s::advice::changes::ChangeSummary;
use zeta_bft_k3s::advice::clock;
use zeta_bft_k3s::advice::observation::Observation;
use zeta_bft_k3s::advice::with_manual_path;
use zeta_bft_k3s::decision::classify::NO_RULE;
use zeta_bft_k3s::settings::rules;
use zeta_bft_net::v1::{LookView, QuorumView};
use zeta_bft_status::agreement;
use zeta_bft_status::health::{Health, HealthAssessment};
use zeta_bft_status::response::details::QuorumFinding;
use zeta_bft_untrusted as untrusted;

/// The k3s rule for a certificate that is not yet valid. It shares its reason with faults that a change can cause.
const CLOCK_BEHIND_RULE: &str = "clock-behind";

/// The k3s rule that matches when every probe passes.
const HEALTHY_RULE: &str = "well";

/// The k3s rules that only say what systemd is doing.
const TRANSITION_RULES: [&str; 3] = ["starting", "ending", "systemd-restarts-it"];

/// The result of a probe that cannot run. It has a warning of its own.
const CANNOT_RUN: &str = "cannot-run";

/// Maximum sentences of advice that are shown.
const MAX_SENTENCES: usize = 8;

/// The finding that a quorum agrees on, made safe to show. By the convention of the k3s rules, the first sentence is
/// the observation. Each sentence has its own length limit, so that a command with a long path stays whole.
pub(super) fn agreed_finding(view: &QuorumView, samples: &[LookView]) -> Option<QuorumFinding> {
    let sample = agreed_sample(view, samples, |one, other| one.says == other.says)?;
    let text = with_manual_path(&sample.says);
    let mut sentences = text.split_inclusive(". ").take(MAX_SENTENCES).map(untrusted::safe_line);

    Some(QuorumFinding {
        cause: sentences.next()?.trim_end_matches('.').to_owned(),
        advice: sentences.reduce(|all, next| format!("{all} {next}")),
        evidence_line: (!sample.seen.is_empty()).then(|| untrusted::safe_line(&sample.seen)),
        is_fault: sample.fault_class.is_some() && sample.row != CANNOT_RUN,
        has_rule: sample.row != NO_RULE,
    })
}

/// A sample whose k3s rule a quorum of vendors has matched, if there is one.
pub(super) fn sample_with_agreed_rule<'a>(view: &QuorumView, samples: &'a [LookView]) -> Option<&'a LookView> {
    agreed_sample(view, samples, |one, other| one.row == other.row)
}

/// Whether a quorum reports a damaged datastore. The agents keep reporting it after k3s was stopped for that reason.
pub(super) fn is_datastore_damaged(view: &QuorumView, samples: &[LookView]) -> bool {
    sample_with_agreed_rule(view, samples).is_some_and(|sample| rules::is_datastore_damage_rule(&sample.row))
}

/// Whether a quorum finds that every probe of k3s passes. That can be so while k3s still counts as crash-looping, which
/// it does for some minutes after its last crash.
pub(super) fn is_k3s_healthy(view: &QuorumView, samples: &[LookView]) -> bool {
    sample_with_agreed_rule(view, samples).is_some_and(|sample| [HEALTHY_RULE, clock::RULE].contains(&&*sample.row))
}

/// Whether a quorum finds only that k3s is starting or stopping.
pub(super) fn is_k3s_starting_or_stopping(view: &QuorumView, samples: &[LookView]) -> bool {
    sample_with_agreed_rule(view, samples).is_some_and(|sample| TRANSITION_RULES.contains(&&*sample.row))
}

/// Finds a quorum of samples that are `alike`, and returns the one among them whose evidence most vendors share.
pub(super) fn agreed_sample<'a>(
    view: &QuorumView,
    samples: &'a [LookView],
    alike: impl Fn(&LookView, &LookView) -> bool,
) -> Option<&'a LookView> {
    let reports: Vec<_> = samples.iter().filter_map(|sample| Some((author_vendor(view, sample)?, sample))).collect();

    let group = agreement::quorum_group(&reports, view.threshold as usize, alike)?;
    agreement::largest_group(&group, |one, other| one.seen == other.seen).last().map(|(_, sample)| *sample)
}

/// The vendor of a finding's author. `None` if that agent is unknown or quarantined.
fn author_vendor<'a>(view: &'a QuorumView, finding: &LookView) -> Option<&'a str> {
    let author = view.personas.iter().find(|agent| agent.persona == finding.persona && !agent.quarantined)?;
    Some(&author.vendor)
}

/// Whether undoing a change could help. It cannot if k3s answers, or if the host's clock, network or disk is at fault.
pub(super) fn could_undo_help(view: &QuorumView, assessment: HealthAssessment, samples: &[LookView]) -> bool {
    let sample = sample_with_agreed_rule(view, samples);
    assessment.health != Health::Ok
        && !matches!(assessment.reason, Some(Reason::HostInDoubt | Reason::DiskFull))
        && sample.is_none_or(|sample| sample.row != CLOCK_BEHIND_RULE && sample.fault_class.is_some())
}

/// What changed in k3s since it was last stable, and how to undo it. `None` unless a quorum of vendors agrees on it.
pub(super) fn agreed_changes(view: &QuorumView, observations: &[Observation]) -> Option<ChangeSummary> {
    let reports: Vec<_> = observations
        .iter()
        .filter_map(|observation| Some((author_vendor(view, &observation.finding)?, observation.changes.as_ref()?)))
        .collect();

    let (_, agreed) = *agreement::quorum_group(&reports, view.threshold as usize, ChangeSummary::eq)?.first()?;
    Some(ChangeSummary {
        what: untrusted::safe_line(&agreed.what),
        way_back: untrusted::safe_line(&agreed.way_back),
        ..*agreed
    })
}

#[cfg(test)]
mod tests {
    use super::*;
    use zeta_bft_net::v1::PersonaView;

    #[test]
    fn k3s_is_well_only_if_a_quorum_finds_that_rule() {
        let agent = |name: &str| PersonaView { persona: name.into(), vendor: name.into(), ..PersonaView::default() };
        let sample =
            |name: &str, rule: &str| LookView { persona: name.into(), row: rule.into(), ..LookView::default() };
        let view = QuorumView { threshold: 2, personas: vec![agent("a"), agent("b")], ..QuorumView::default() };

        assert!(is_k3s_healthy(&view, &[sample("a", HEALTHY_RULE), sample("b", HEALTHY_RULE)]));
        assert!(!is_k3s_healthy(&view, &[sample("a", HEALTHY_RULE), sample("b", CLOCK_BEHIND_RULE)]));
        assert!(!is_k3s_healthy(&view, &[sample("a", CLOCK_BEHIND_RULE), sample("b", CLOCK_BEHIND_RULE)]));
    }

    #[test]
    fn two_personas_of_one_vendor_cannot_choose_the_undo_command() {
        let agents =
            [("a1", "a", "forged"), ("a2", "a", "forged"), ("b", "b", "undo\x1b[2J"), ("c", "c", "undo\x1b[2J")];
        let personas = agents.map(|(persona, vendor, _)| PersonaView {
            persona: persona.into(),
            vendor: vendor.into(),
            ..PersonaView::default()
        });
        let entries = agents.map(|(persona, _, way_back)| Observation {
            has_only_our_words: false,
            finding: LookView { persona: persona.into(), ..LookView::default() },
            changes: Some(ChangeSummary { what: String::new(), way_back: way_back.into(), has_new_binary: false }),
            facts: Vec::new(),
        });
        let view = QuorumView { threshold: 2, personas: personas.into(), ..QuorumView::default() };

        assert_eq!(agreed_changes(&view, &entries[..3]), None);
        assert_eq!(agreed_changes(&view, &entries).unwrap().way_back, "undo");
    }
}
