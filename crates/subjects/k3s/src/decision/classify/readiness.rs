//! The finding for a k3s that shows no fault while the agents' credential fails.

use super::{Finding, NO_RULE, Withheld};
use crate::probes::sample::Sample;
use crate::settings::rules::words::EndpointWord;
use zeta_bft_core::protocol::evidence::{Reason, UnitState, Verdict};

const RULE: &str = "answers-readiness-unknown";
const READINESS_UNKNOWN_TEXT: &str = "k3s is running, but the agents' credential fails, so its readiness is unknown.";

/// The finding that k3s is up but its readiness is unknown. Returns `None` if the rules have found a fault, so that
/// `by_rules` stands.
pub(crate) fn readiness_unknown_finding(by_rules: &Finding, sample: &Sample, unit: &UnitState) -> Option<Finding> {
    // No rule matches a running k3s whose only trouble is that it cannot be probed.
    let is_unprobed = by_rules.row == NO_RULE
        && matches!(by_rules.withheld, Some(Withheld::Doubt(_)))
        && unit.is_running()
        && !EndpointWord::all_results(sample).any(|(_, probe)| probe.fails());

    if by_rules.verdict != Verdict::Up && !is_unprobed {
        return None;
    }

    Some(Finding {
        row: RULE.to_owned(),
        says: if by_rules.page {
            format!("{READINESS_UNKNOWN_TEXT} {}", by_rules.says)
        } else {
            READINESS_UNKNOWN_TEXT.to_owned()
        },
        verdict: Verdict::Up,
        class: None,
        reason: Reason::CannotSee,
        page: false,
        withheld: None,
        ..by_rules.clone()
    })
}
