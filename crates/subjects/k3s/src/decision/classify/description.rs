//! Words the finding of the chosen rule: its advice, and the log lines that it quotes. Nothing here changes the response.

use super::choice::{Match, Matches};
use super::recency;
use crate::decision::causes::{Explanation, explain, explain_newer};
use crate::decision::conditions::Facts;
use crate::settings::rules::pattern::Quote;
use crate::settings::rules::words::{Detected, UnitWord};
use crate::settings::rules::{Rule, Table};
use zeta_bft_core::protocol::evidence::FaultClass;

pub(super) struct Description<'f> {
    pub(super) says: String,
    pub(super) has_hint: bool,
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

impl<'f> Description<'f> {
    pub(super) fn of(chosen: &Match<'_, 'f>, matches: &Matches<'_, 'f>) -> Self {
        let Matches { table, facts, history, .. } = matches;
        let Match { rule, quote, .. } = *chosen;
        let detected = table.detected(rule);

        let crash_line = history.last_crash_line(facts.sample.at).filter(|_| detected == Some(Detected::CrashLoop));
        let exit_line = matches.exit_line().or(crash_line);
        let rule_line = quote.map(Quote::line).or(detected.and_then(|detected| detected.log_line(facts.sample)));
        let is_of_earlier_run = matches!(quote, Some(Quote::Fatal(_))) && facts.is_of_before();
        let earlier_line = if is_of_earlier_run { rule_line } else { crash_line.filter(|_| !facts.unit.has_exited()) };

        let is_superseded = matches.is_superseded(chosen);
        let newer = is_superseded.then(|| newer_cause(rule, matches)).flatten();
        let mut detail = if newer.is_some() { Vec::new() } else { chosen.observed.clone() };
        let own_line = rule_line.or(exit_line).filter(|_| newer.is_none());
        let cause = newer.or_else(|| explain(table, rule, own_line, facts));
        let log_line = cause.as_ref().map(|cause| cause.line).or(own_line).or_else(|| dominant_error(rule, facts));

        let quoted = |line: &str| recency::dated(line, Some(line) == earlier_line, facts);
        detail.extend(own_line.filter(|_| own_line != log_line).map(quoted));
        // Pages truncate the detail, so put the log line before the probe results.
        if let Some(line) = log_line {
            detail.insert(usize::from(detected.is_some()), quoted(line));
        }

        Self {
            has_hint: cause.is_some(),
            says: cause.map_or_else(|| rule.says.clone(), |cause| cause.says),
            detail: detail.join("; "),
            log_line,
            exit_line,
            is_of_earlier_run,
            is_outdated: is_superseded && matches.is_settled(),
        }
    }
}

/// Explains the errors that k3s logs now. Any start logs some, so during the grace period only a known cause counts.
fn newer_cause<'f>(rule: &Rule, matches: &Matches<'_, 'f>) -> Option<Explanation<'f>> {
    if matches.is_settled() {
        return explain_newer(matches.table, rule, &matches.facts);
    }

    let known = matches.current(Table::is_specific)?;
    Some(Explanation { says: known.rule.says.clone(), line: known.quote?.line() })
}

/// The most significant error of a k3s that fails.
fn dominant_error<'f>(rule: &Rule, facts: &Facts<'f>) -> Option<&'f str> {
    // k3s exits with 0 when a component dies, which looks like a stop.
    if facts.unit == UnitWord::Stopped {
        return facts.fatal();
    }

    let sample = facts.sample;
    let is_failing = !facts.is_well() || sample.is_degraded() || sample.lost_link.is_some();
    if !is_failing || rule.class.is_none_or(|class| class == FaultClass::Operator) {
        return None;
    }

    let current = facts.errors().iter().find(|error| error.is_current());
    let of_start = || facts.errors().first().filter(|_| facts.unit == UnitWord::Activating);
    let minor = || sample.run_log()?.minor.as_ref();
    current.or_else(of_start).or_else(minor).map(|error| error.line.as_str())
}
