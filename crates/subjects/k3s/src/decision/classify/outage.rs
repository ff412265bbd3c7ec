//! Ties the cause in a page to the present outage, which began after the last healthy sample.
//!
//! * An error after which k3s has worked again does not explain this outage.
//! * A cause that a page has named is kept until k3s is healthy, or until the log shows one that is at least as exact.
//!   It is also dropped when an operator or a repair starts k3s, as the cause of a crash loop is.
//!
//! Only the wording changes. The class, the page, the repair and the vetoes are still decided from the whole log.

use super::{Finding, NO_RULE};
use crate::decision::causes::{first_sentence, is_symptom_rule};
use crate::decision::conditions::quote_log_line;
use crate::log::ErrorLine;
use crate::probes::sample::Sample;
use crate::settings::rules::{Rule, RuleTable};
use std::time::Duration;
use zeta_bft_core::protocol::evidence::{FaultClass, Verdict};
use zeta_bft_core::protocol::types::Timestamp;

/// How long the probes may go on passing after the error that begins an outage.
const PROBE_LAG: Duration = Duration::from_secs(15);

/// How much a finding knows of the fault's cause.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
enum CauseInsight {
    Symptom,
    /// A symptom with a likely cause, from the log or from the state of the host.
    Hint,
    Cause,
}

impl CauseInsight {
    fn for_finding(finding: &Finding, table: &RuleTable) -> Self {
        match table.row(&finding.row) {
            Some(rule) if finding.has_cause_from_log || rule.frozen => Self::Hint,
            Some(rule) if is_symptom_rule(table, rule) => Self::Symptom,
            _ => Self::Cause,
        }
    }
}

/// A finding that has paged with an error line as its cause.
#[derive(Debug)]
struct PagedCause {
    finding: Finding,
    /// The error as of `seen_at`.
    error: ErrorLine,
    seen_at: Timestamp,
}

impl PagedCause {
    /// The cause that `finding` names, if it quotes an error line of `sample` and may be kept for the whole outage.
    fn from_finding(finding: &Finding, sample: &Sample, table: &RuleTable) -> Option<Self> {
        let rule = table.row(&finding.row)?;
        let names_cause = finding.has_cause_from_log || table.is_specific_rule(rule);
        if !names_cause || !may_reword_for_outage(table, rule) {
            return None;
        }

        let error = sample.run_log()?.find_error(finding.log_line.as_deref()?)?.clone();
        Some(Self { finding: finding.clone(), error, seen_at: sample.at })
    }

    /// Whether k3s has got past this error. It used to repeat the error, but has not logged it since it last started or
    /// made progress.
    fn is_over(&self, sample: &Sample) -> bool {
        let is_gone = || sample.run_log().is_some_and(|log| log.find_error(&self.error.line).is_none());
        self.error.is_recurring() && is_gone()
    }

    /// The paged finding, with the age of its error and the observations of `present` as its detail.
    fn recalled_finding(&self, present: &Finding, table: &RuleTable, now: Timestamp) -> Finding {
        let minutes = (self.error.age + now.saturating_since(self.seen_at)).as_secs() / 60;
        let detail = format!("{minutes} min ago, {}; now: {}", quote_log_line(&self.error.line), present.detail);

        // The rule's veto has expired, and with it its advice on restarting.
        let says = match table.row(&self.finding.row) {
            Some(rule) if !self.finding.has_cause_from_log => table.cause_text(rule).to_owned(),
            _ => self.finding.says.clone(),
        };
        Finding { says, detail, ..self.finding.clone() }
    }
}

/// Remembers when the present outage began, and the cause that a page has named for it.
#[derive(Debug, Default)]
pub(crate) struct OutageCause {
    /// The time of the last healthy sample.
    last_healthy_at: Option<Timestamp>,
    paged_cause: Option<PagedCause>,
}

impl OutageCause {
    pub(crate) fn forget_cause(&mut self) {
        self.paged_cause = None;
    }

    /// Rewords `finding` so that the cause it names belongs to the present outage. `classify` is the function that
    /// produced `finding` from `sample`.
    pub(crate) fn reword_for_outage(
        &mut self,
        finding: &Finding,
        sample: &Sample,
        table: &RuleTable,
        classify: impl FnOnce(&Sample) -> Finding,
    ) -> Finding {
        if finding.verdict == Verdict::Up {
            *self = Self { last_healthy_at: Some(sample.at), paged_cause: None };
            return finding.clone();
        }

        // Classify again without the old errors, and take only the wording from that result.
        let rule = table.row(&finding.row).filter(|rule| may_reword_for_outage(table, rule));
        let trimmed_sample =
            rule.and_then(|rule| self.without_old_errors(sample, finding, table.is_general_rule(rule)));
        let reclassified = trimmed_sample.as_ref().map(classify);
        let present = match reclassified.filter(|other| other.class.is_some() && other.row != NO_RULE) {
            Some(other) if other.row != finding.row && has_repair_step(&other, table) => {
                describe_vetoed_repair(&other, finding)
            }
            Some(other) => with_wording(other, finding),
            None => finding.clone(),
        };
        self.keep_best_cause(present, sample, table)
    }

    /// A copy of `sample` without the errors that predate this outage, or that k3s would have logged again if they
    /// still applied. `None` if it has no such errors.
    fn without_old_errors(&self, sample: &Sample, finding: &Finding, is_general_rule: bool) -> Option<Sample> {
        let outage_age = self.last_healthy_at.map_or(Duration::MAX, |at| sample.at.saturating_since(at) + PROBE_LAG);
        // k3s retries whatever a general rule matches, so it would have logged that again.
        let was_retried = |error: &ErrorLine| {
            is_general_rule
                && !finding.has_cause_from_log
                && !error.is_current()
                && finding.log_line.as_ref() == Some(&error.line)
        };
        let is_old = |error: &ErrorLine| error.age > outage_age || was_retried(error);

        let log = sample.run_log()?;
        if !log.errors.iter().chain(&log.minor).any(is_old) {
            return None;
        }

        let mut sample = sample.clone();
        let (_, log) = sample.log.as_mut()?;
        log.errors.retain(|error| !is_old(error));
        log.minor.take_if(|error| is_old(error));
        Some(sample)
    }

    /// Returns `present`, reworded with the cause of an earlier page if that is more exact and still applies.
    /// Otherwise, if `present` pages, remembers its cause in place of the earlier one.
    fn keep_best_cause(&mut self, present: Finding, sample: &Sample, table: &RuleTable) -> Finding {
        // An exit has its own last line, and a repair must say what it is for.
        if present.has_exited || present.is_about_earlier_runs || has_repair_step(&present, table) {
            return present;
        }

        let insight = CauseInsight::for_finding(&present, table);
        if let Some(paged) = &self.paged_cause
            && CauseInsight::for_finding(&paged.finding, table) > insight
            && !paged.is_over(sample)
        {
            return with_wording(paged.recalled_finding(&present, table, sample.at), &present);
        }

        if present.page {
            self.paged_cause = PagedCause::from_finding(&present, sample, table);
        }
        present
    }
}

/// Whether a finding of `rule` may be reworded to fit the outage. That excludes the operator's own rules, OPERATOR
/// rules, and rules for an `even_if_healthy` error, which passing probes do not disprove.
fn may_reword_for_outage(table: &RuleTable, rule: &Rule) -> bool {
    let is_unprobed = rule.when.fatal.as_ref().is_some_and(|pattern| pattern.even_if_healthy);
    table.is_built_in(&rule.name) && !is_unprobed && rule.class != Some(FaultClass::Operator)
}

fn has_repair_step(finding: &Finding, table: &RuleTable) -> bool {
    table.row(&finding.row).is_some_and(Rule::moves)
}

/// Says what fails, and that an error from before the outage holds back its repair.
fn describe_vetoed_repair(repair: &Finding, veto: &Finding) -> Finding {
    let failure = first_sentence(&repair.says);
    let says = format!("{failure}. It is not restarted yet, because of an earlier error that may be unrelated.");
    Finding { says, ..veto.clone() }
}

/// Combines the rule name and texts of `wording` with the class, repair and page of `response`.
fn with_wording(wording: Finding, response: &Finding) -> Finding {
    // In other classes, the reason also selects the response.
    let are_environment = [&wording, response].iter().all(|finding| finding.class == Some(FaultClass::Environment));

    Finding {
        row: wording.row,
        says: wording.says,
        detail: wording.detail,
        log_line: wording.log_line,
        fault_name: wording.fault_name,
        has_cause_from_log: wording.has_cause_from_log,
        is_explained: wording.is_explained,
        reason: if are_environment { wording.reason } else { response.reason },
        ..response.clone()
    }
}
