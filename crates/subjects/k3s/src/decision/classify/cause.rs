//! Names a fault, so that the warden can tell it from the next one.
//!
//! The name must be the same in every agent, and must not change while the fault lasts. In a crash loop the rule
//! changes from `ended` to `crash-loop`, so there the name is the line with which k3s exits.

use super::choice::{Match, Matches};
use crate::decision::history::Cause;
use crate::log::signature::signature;
use crate::settings::rules::pattern::Quote;
use crate::settings::rules::words::Detected;
use crate::settings::rules::{Act, Rule, Table};
use zeta_bft_core::protocol::evidence::{FaultClass, Reason};

/// The rules for requests to a server that get no answer. A node moves between them as errors are logged and expire, and
/// as its load varies, so they are one fault.
const NO_SERVER: [&str; 6] = [
    "api-unreachable",
    "host-overloaded",
    "node-status-failing",
    "others-fail-too",
    "servers-unreachable",
    "tunnel-broken",
];

/// Whether the rule matches an exit whatever k3s logged.
pub(super) fn is_any_exit(table: &Table, rule: &Rule) -> bool {
    match table.detected(rule) {
        Some(detected) => detected == Detected::CrashLoop,
        None => rule.class == Some(FaultClass::Crash) || rule.when.ended_runs.is_some(),
    }
}

/// `None` for an exit without a line, which fits many faults. `exit_line` is the line with which this run, or else the
/// last run of its crash loop, exited.
pub(super) fn name(
    matches: &Matches<'_, '_>,
    chosen: &Match<'_, '_>,
    exit_line: Option<&str>,
    lasting: Option<&Cause>,
) -> Option<String> {
    let Matches { table, facts, .. } = matches;
    let Match { rule, quote, .. } = *chosen;
    if let Some(lasting) = lasting {
        return Some(lasting.to_string());
    }

    // A failing datastore moves between these rules from one sample to the next.
    let is_outside_symptom = rule.class == Some(FaultClass::Environment)
        && rule.act == Act::None
        && !table.is_specific(rule)
        && (table.is_general(rule) || rule.when.is_soft());

    // A server that has just returned still lists the worker's state as unknown.
    let lacks_server =
        NO_SERVER.contains(&&*rule.name) || (rule.name == "node-not-ready" && facts.sample.cut_off.is_some());
    let outside = |reason: Option<Reason>| Some(format!("outside k3s: {reason:?}"));

    match quote {
        Some(Quote::Fatal(line)) => Some(signature(line)),
        Some(Quote::Error(line)) if Some(line) == exit_line => Some(signature(line)),
        None if is_any_exit(table, rule) => exit_line.map(signature),
        // On a server, that is the same fault as the loss of etcd's quorum.
        _ if lacks_server => outside(None),
        _ if is_outside_symptom => outside(rule.reason),
        _ => Some(rule.name.clone()),
    }
}
