//! Names a fault, so that the warden can tell it from the next one.
//!
//! The name must be the same in every agent, and must not change while the fault lasts. In a crash loop the rule
//! changes from `ended` to `crash-loop`, so there the name is the line with which k3s exits.

use super::choice::{RuleMatch, RuleMatcher};
use crate::decision::history::RepairCause;
use crate::log::signature::signature;
use crate::settings::rules::pattern::MatchedLine;
use crate::settings::rules::words::DetectedCondition;
use crate::settings::rules::{Rule, RuleAction, RuleTable};
use zeta_bft_core::protocol::evidence::{FaultClass, Reason};

/// The rules that match when a server does not answer. A node moves between them as errors are logged and expire, and
/// as its load varies, so they are one fault.
const NO_SERVER_RULES: [&str; 6] = [
    "api-unreachable",
    "host-overloaded",
    "node-status-failing",
    "others-fail-too",
    "servers-unreachable",
    "tunnel-broken",
];

/// Whether the rule matches an exit whatever k3s logged.
pub(super) fn matches_any_exit(table: &RuleTable, rule: &Rule) -> bool {
    match table.detected_condition(rule) {
        Some(detected) => detected == DetectedCondition::CrashLoop,
        None => rule.class == Some(FaultClass::Crash) || rule.when.ended_runs.is_some(),
    }
}

/// Names the fault that the `chosen` rule has found. Returns `None` for an exit without a log line, which fits many
/// faults. `exit_line` is the line with which this run, or else the last run of its crash loop, exited.
pub(super) fn name_fault(
    matcher: &RuleMatcher<'_, '_>,
    chosen: &RuleMatch<'_, '_>,
    exit_line: Option<&str>,
    repair_cause: Option<&RepairCause>,
) -> Option<String> {
    let RuleMatcher { table, facts, .. } = matcher;
    let RuleMatch { rule, matched_line: quote, .. } = *chosen;
    if let Some(repair_cause) = repair_cause {
        return Some(repair_cause.to_string());
    }

    // An exit is named after the line with which k3s exited.
    match quote {
        Some(MatchedLine::Fatal(line)) => return Some(signature(line)),
        Some(MatchedLine::Error(line)) if Some(line) == exit_line => return Some(signature(line)),
        None if matches_any_exit(table, rule) => return exit_line.map(signature),
        _ => {}
    }

    // A failing datastore moves between these rules from one sample to the next.
    let is_outside_symptom = rule.class == Some(FaultClass::Environment)
        && rule.act == RuleAction::None
        && !table.is_specific_rule(rule)
        && (table.is_general_rule(rule) || rule.when.is_soft());

    // A server that has just returned still lists the worker's state as unknown.
    let lacks_server =
        NO_SERVER_RULES.contains(&&*rule.name) || (rule.name == "node-not-ready" && facts.sample.cut_off.is_some());
    let outside_k3s = |reason: Option<Reason>| Some(format!("outside k3s: {reason:?}"));

    if lacks_server {
        // On a server node, an unreachable API is the same fault as the loss of etcd's quorum.
        outside_k3s(None)
    } else if is_outside_symptom {
        outside_k3s(rule.reason)
    } else {
        Some(rule.name.clone())
    }
}
