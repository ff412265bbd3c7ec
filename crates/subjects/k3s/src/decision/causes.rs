//! Searches k3s's log for the cause of a fault when the matching diagnosis rule names only a symptom.
//!
//! The result changes the advice and the quoted line, never the class or the repair step. The first of these matches is
//! used:
//! 1. A specific rule, or an entry of `causes.toml`, matches a line that says why k3s exited or what it waits for.
//! 2. An entry's `log` pattern matches any other current error.
//! 3. A fallback entry matches the innermost error of a line from step 1, such as an errno or a DNS failure.

use super::conditions::RuleFacts;
use crate::log::ErrorLine;
use crate::settings::NodeRole;
use crate::settings::rules::pattern::LogRegex;
use crate::settings::rules::words::UnitWord;
use crate::settings::rules::{Rule, RuleTable};
use serde::{Deserialize, Deserializer};
use std::sync::OnceLock;

/// Names of diagnosis rules that recognise only a symptom. When one of them matches, or a rule marked `general`, k3s's
/// log is searched for the cause.
const SYMPTOM_RULES: [&str; 22] = [
    "api-not-alive",
    "api-not-alive-unexplained",
    "api-not-ready",
    "api-not-ready-unexplained",
    "api-readiness-silent",
    "api-silent",
    "api-unreachable",
    "containerd-cri-missing",
    "containerd-start-fails",
    "crash-loop",
    "crashed-recently",
    "datastore-fails-too",
    "ended",
    "ends-again-and-again",
    "kube-proxy-fails",
    "kubelet-fails",
    "kubelet-refuses",
    "node-not-ready",
    "same-fatal-again",
    "starting",
    "starts-for-ever",
    "starts-long",
];

/// Phrases that mark a logged error as blocking: k3s either exits or retries forever.
const BLOCKING_PHRASES: [&str; 11] = [
    "Shutdown request received",
    " exited: ",
    "Waiting to retrieve agent configuration",
    "Failed to retrieve agent config",
    "Failed to configure agent",
    "Failed to validate connection",
    "failed to ping",
    "Remotedialer proxy error",
    "Failed to start ContainerManager",
    "Unable to register node",
    "failed calling webhook",
];

/// Phrases that mark a fatal log line as the effect of an earlier error, so the cause must be sought in other lines.
const AFTER_EFFECT_PHRASES: [&str; 7] = [
    "election lost",
    "lost lease",
    "finished without leader elect",
    "PostStartHook",
    "context canceled",
    "context deadline exceeded",
    "timed out waiting",
];

/// The contents of `causes.toml`, parsed when the first fault needs them.
static CAUSES: OnceLock<CausesFile> = OnceLock::new();

#[derive(Deserialize)]
struct CausesFile {
    cause: Vec<KnownCause>,
}

/// One entry of `causes.toml`.
#[derive(Default, Deserialize)]
#[serde(default, deny_unknown_fields)]
struct KnownCause {
    #[serde(deserialize_with = "lazy_pattern")]
    fatal: Option<LogRegex>,
    #[serde(deserialize_with = "lazy_pattern")]
    log: Option<LogRegex>,
    only_for: Vec<String>,
    fallback: bool,
    says: String,
}

impl KnownCause {
    fn patterns(&self) -> impl Iterator<Item = &LogRegex> {
        self.fatal.iter().chain(&self.log)
    }
}

/// Deserializes a pattern that is compiled at its first use.
fn lazy_pattern<'de, D: Deserializer<'de>>(deserializer: D) -> Result<Option<LogRegex>, D::Error> {
    Ok(Some(LogRegex::lazy(&String::deserialize(deserializer)?)))
}

fn known_causes() -> &'static [KnownCause] {
    &CAUSES.get_or_init(|| toml::from_str(include_str!("causes.toml")).expect("a test reads the causes")).cause
}

/// Frees the regexes that were compiled on demand to explain a fault.
pub(crate) fn free_compiled_patterns() {
    for pattern in CAUSES.get().into_iter().flat_map(|file| &file.cause).flat_map(KnownCause::patterns) {
        pattern.free_compiled();
    }
}

/// Whether `rule` recognises only a symptom, so that the cause must be sought in the log.
pub(crate) fn is_symptom_rule(table: &RuleTable, rule: &Rule) -> bool {
    table.is_general_rule(rule) || SYMPTOM_RULES.contains(&rule.name.as_str())
}

/// Whether an error line shows a known cause, which a healthy k3s does not log.
pub(crate) fn shows_known_cause(table: &RuleTable, line: &str) -> bool {
    let specific = table.rows().iter().filter(|rule| table.is_specific_rule(rule));
    let mut rule_patterns = specific.filter_map(|rule| rule.when.fatal.as_ref()?.log.as_ref());
    let mut cause_patterns =
        known_causes().iter().filter(|entry| entry.only_for.is_empty()).flat_map(|entry| &entry.log);

    rule_patterns.any(|pattern| pattern.is_match(line)) || cause_patterns.any(|pattern| pattern.is_match(line))
}

pub(crate) struct CauseExplanation<'a> {
    /// The first sentence of the rule's text, followed by the cause and its fix.
    pub(crate) text: String,
    /// The line that shows the cause.
    pub(crate) line: &'a str,
}

/// Searches k3s's log for the root cause when the matched `rule` describes only a symptom. `line` is the log line that
/// the rule matched, or the error with which k3s exited.
pub(crate) fn explain_symptom<'a>(
    table: &RuleTable,
    rule: &Rule,
    line: Option<&'a str>,
    facts: &RuleFacts<'a>,
) -> Option<CauseExplanation<'a>> {
    if !is_symptom_rule(table, rule) {
        return None;
    }

    // Search the other logged errors only if there is no fatal line, or if it merely reports the effect of an earlier
    // error. Otherwise they would distract from the cause that the fatal line states.
    let is_effect = |fatal: &str| contains_any(fatal, &AFTER_EFFECT_PHRASES);
    let errors = if rule.class.is_some() && facts.fatal_line().is_none_or(is_effect) { facts.errors() } else { &[] };

    let has_current_error = facts.current_errors().next().is_some();
    let may_block_start =
        |error: &ErrorLine| facts.unit == UnitWord::Activating && !(error.has_stopped() && has_current_error);
    let errors = errors.iter().filter(|error| error.is_current() || may_block_start(error));
    // A good start logs errors too, but does not keep repeating them.
    let errors = errors.filter(|error| rule.page || rule.moves() || error.is_repeating());
    let errors: Vec<_> = errors.map(|error| error.line.as_str()).collect();

    find_cause(table, rule, facts.role, first_sentence(&rule.says), line, &errors)
}

/// Explains the errors that k3s logs now, after it got past the one that `rule` matched.
pub(crate) fn explain_newer_errors<'a>(
    table: &RuleTable,
    rule: &Rule,
    facts: &RuleFacts<'a>,
) -> Option<CauseExplanation<'a>> {
    const SYMPTOM: &str = "k3s still fails, but now logs another error";
    let errors: Vec<_> = facts.current_errors().collect();
    let unknown_cause =
        CauseExplanation { text: format!("{SYMPTOM}. Start from the log line."), line: errors.first().copied()? };
    find_cause(table, rule, facts.role, SYMPTOM, None, &errors).or(Some(unknown_cause))
}

/// The first sentence of a rule's text, without its full stop.
pub(crate) fn first_sentence(text: &str) -> &str {
    text.split(". ").next().unwrap_or_default().trim_end_matches('.')
}

/// Finds the cause in `line` or `errors`, and appends it to `symptom`. It tries a specific rule or entry on the lines
/// that block k3s, then an entry's `log` pattern on any error, and last a fallback entry on the blocking lines.
fn find_cause<'a>(
    table: &RuleTable,
    rule: &Rule,
    role: NodeRole,
    symptom: &str,
    line: Option<&'a str>,
    errors: &[&'a str],
) -> Option<CauseExplanation<'a>> {
    let blocking_lines: Vec<_> =
        line.into_iter().chain(errors.iter().copied().filter(|line| contains_any(line, &BLOCKING_PHRASES))).collect();

    let applicable_entries =
        || known_causes().iter().filter(|entry| entry.only_for.is_empty() || entry.only_for.contains(&rule.name));
    let by_entry = |line: &'a str, fallback: bool| {
        let mut entries = applicable_entries().filter(|entry| entry.fallback == fallback);
        entries
            .find(|entry| entry.patterns().any(|pattern| pattern.is_match(line)))
            .map(|entry| (entry.says.as_str(), line))
    };
    let by_rule = |line: &'a str| table.find_specific_rule(line, role).map(|rule| (table.cause_text(rule), line));
    let by_any_error = |entry: &'static KnownCause| {
        let pattern = entry.log.as_ref()?;
        errors.iter().find(|line| pattern.is_match(line)).map(|line| (entry.says.as_str(), *line))
    };

    let by_specific_entry = |line: &'a str| by_entry(line, false);
    let by_fallback_entry = |line: &'a str| by_entry(line, true);

    let (cause, line) = blocking_lines
        .iter()
        .find_map(|line| by_rule(line).or_else(|| by_specific_entry(line)))
        .or_else(|| applicable_entries().find_map(by_any_error))
        .or_else(|| blocking_lines.iter().find_map(|line| by_fallback_entry(line)))?;
    Some(CauseExplanation { text: format!("{symptom}. {cause}"), line })
}

fn contains_any(line: &str, phrases: &[&str]) -> bool {
    phrases.iter().any(|phrase| line.contains(phrase))
}

#[cfg(test)]
mod tests;
