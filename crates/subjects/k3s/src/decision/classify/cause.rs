//! Names a fault, so that the warden can tell it from the next one.
//!
//! The name must be the same in every agent, and must not change while the fault lasts. In a crash loop the rule
//! changes from `ended` to `crash-loop`, so there the name is the line with which k3s exits.

use crate::decision::history::Cause;
use crate::log::signature::signature;
use crate::settings::rules::pattern::Quote;
use crate::settings::rules::words::Detected;
use crate::settings::rules::{Act, Rule, Table};
use zeta_bft_core::protocol::evidence::FaultClass;

/// What a rule matched.
#[derive(Clone, Copy)]
pub(super) struct Evidence<'a> {
    pub(super) quote: Option<Quote<'a>>,
    /// The line with which this run, or else the last run of its crash loop, exited.
    pub(super) exit_line: Option<&'a str>,
    pub(super) lasting: Option<&'a Cause>,
}

/// Whether the rule matches an exit whatever k3s logged.
pub(super) fn is_any_exit(table: &Table, rule: &Rule) -> bool {
    match table.detected(rule) {
        Some(detected) => detected == Detected::CrashLoop,
        None => rule.class == Some(FaultClass::Crash) || rule.when.ended_runs.is_some(),
    }
}

/// `None` for an exit without a line, which fits many faults.
pub(super) fn name(table: &Table, rule: &Rule, evidence: Evidence<'_>) -> Option<String> {
    if let Some(lasting) = evidence.lasting {
        return Some(lasting.to_string());
    }

    // A failing datastore moves between these rules from one sample to the next.
    let is_outside_symptom = rule.class == Some(FaultClass::Environment)
        && rule.act == Act::None
        && !table.is_specific(rule)
        && (table.is_general(rule) || rule.when.is_soft());

    match evidence.quote {
        Some(Quote::Fatal(line)) => Some(signature(line)),
        Some(Quote::Error(line)) if Some(line) == evidence.exit_line => Some(signature(line)),
        None if is_any_exit(table, rule) => evidence.exit_line.map(signature),
        _ if is_outside_symptom => Some(format!("outside k3s: {:?}", rule.reason)),
        _ => Some(rule.name.clone()),
    }
}
