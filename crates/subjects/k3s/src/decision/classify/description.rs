//! Writes the text of the chosen rule's finding: its advice, and the log lines that it quotes. Nothing here changes the
//! response.

use super::choice::{RuleMatch, RuleMatcher};
use super::recency;
use crate::decision::causes::{CauseExplanation, explain_newer_errors, explain_symptom};
use crate::decision::conditions::RuleFacts;
use crate::settings::rules::pattern::MatchedLine;
use crate::settings::rules::words::{DetectedCondition, UnitWord};
use crate::settings::rules::{Rule, RuleTable};
use zeta_bft_core::protocol::evidence::FaultClass;

/// The advice, the observations and the log lines of a finding.
pub(super) struct FindingText<'f> {
    pub(super) says: String,
    pub(super) has_cause_from_log: bool,
    pub(super) detail: String,
    pub(super) log_line: Option<&'f str>,
    /// The line with which this run, or else the last run of its crash loop, exited.
    pub(super) exit_line: Option<&'f str>,
    /// Whether the rule matched the fatal line of an earlier run.
    pub(super) is_of_earlier_run: bool,
    /// Whether k3s has got past the rule's error. The rule then no longer names the cause, but keeps its response,
    /// because a newer log line must not lift a veto.
    pub(super) is_outdated: bool,
}

impl<'f> FindingText<'f> {
    /// Words the finding of the `chosen` rule. If the log shows a newer or more exact cause, that replaces the rule's
    /// own advice, and its line is quoted first.
    pub(super) fn new(chosen: &RuleMatch<'_, 'f>, matcher: &RuleMatcher<'_, 'f>) -> Self {
        let RuleMatcher { table, facts, history, .. } = matcher;
        let RuleMatch { rule, matched_line: quote, .. } = *chosen;
        let detected = table.detected_condition(rule);

        let is_crash_loop = detected == Some(DetectedCondition::CrashLoop);
        let crash_line = if is_crash_loop { history.last_crash_line(facts.sample.at) } else { None };
        let exit_line = matcher.exit_line().or(crash_line);
        let rule_line = match quote {
            Some(quote) => Some(quote.line()),
            None => detected.and_then(|detected| detected.log_line(facts.sample)),
        };
        let is_of_earlier_run = matches!(quote, Some(MatchedLine::Fatal(_))) && facts.is_fatal_from_earlier_run();
        let earlier_run_line = if is_of_earlier_run {
            rule_line
        } else if facts.unit.has_exited() {
            None
        } else {
            crash_line
        };

        let is_superseded = matcher.is_superseded(chosen);
        let current_cause = if is_superseded { explain_current_errors(rule, matcher) } else { None };
        let mut detail = if current_cause.is_some() { Vec::new() } else { chosen.observations.clone() };
        let matched_line = if current_cause.is_some() { None } else { rule_line.or(exit_line) };
        let cause = current_cause.or_else(|| explain_symptom(table, rule, matched_line, facts));
        let log_line = match &cause {
            Some(cause) => Some(cause.line),
            None => matched_line.or_else(|| most_significant_error(rule, facts)),
        };

        let quoted = |line: &str| recency::quote_with_age(line, Some(line) == earlier_run_line, facts);
        if matched_line != log_line {
            detail.extend(matched_line.map(quoted));
        }
        // Pages truncate the detail, so put the log line before the probe results.
        if let Some(line) = log_line {
            detail.insert(usize::from(detected.is_some()), quoted(line));
        }

        Self {
            has_cause_from_log: cause.is_some(),
            says: cause.map_or_else(|| rule.says.clone(), |cause| cause.text),
            detail: detail.join("; "),
            log_line,
            exit_line,
            is_of_earlier_run,
            is_outdated: is_superseded && matcher.is_grace_over(),
        }
    }
}

/// Explains the errors that k3s logs now. Any start logs some, so during the grace period only a known cause counts.
fn explain_current_errors<'f>(rule: &Rule, matcher: &RuleMatcher<'_, 'f>) -> Option<CauseExplanation<'f>> {
    if matcher.is_grace_over() {
        return explain_newer_errors(matcher.table, rule, &matcher.facts);
    }

    let known = matcher.first_current_match(RuleTable::is_specific_rule)?;
    Some(CauseExplanation { text: known.rule.says.clone(), line: known.matched_line?.line() })
}

/// The log line to quote for a failing k3s if the rule matched none: a current error, else any error of a start, else a
/// minor line. `None` if k3s is healthy, or the rule reports no fault of k3s.
fn most_significant_error<'f>(rule: &Rule, facts: &RuleFacts<'f>) -> Option<&'f str> {
    // k3s exits with 0 when a component dies, which looks like a stop.
    if facts.unit == UnitWord::Stopped {
        return facts.fatal_line();
    }

    let sample = facts.sample;
    let is_failing = !facts.is_healthy() || sample.is_degraded() || sample.lost_link.is_some();
    if !is_failing || rule.class.is_none_or(|class| class == FaultClass::Operator) {
        return None;
    }

    if let Some(current) = facts.errors().iter().find(|error| error.is_current()) {
        return Some(current.line.as_str());
    }
    if facts.unit == UnitWord::Activating
        && let Some(first) = facts.errors().first()
    {
        return Some(first.line.as_str());
    }
    let minor = sample.run_log()?.minor.as_ref()?;
    Some(minor.line.as_str())
}
