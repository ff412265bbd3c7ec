//! Ties the cause in a page to the present outage, which began after the last healthy sample.
//!
//! * An error that k3s has since worked through explains nothing.
//! * A cause that a page has named stays until k3s is healthy, or the log shows one that is at least as exact. Like a
//!   crash loop's, it also ends with a start by hand or by a repair.
//!
//! Only the words change. The class, the page, the repair and the vetoes are those of the whole log.

use super::{Finding, NO_RULE};
use crate::decision::causes::{is_symptom, symptom};
use crate::decision::conditions::quoted;
use crate::log::ErrorLine;
use crate::probes::sample::Sample;
use crate::settings::rules::{Rule, Table};
use std::time::Duration;
use zeta_bft_core::protocol::evidence::{FaultClass, Verdict};
use zeta_bft_core::protocol::types::Timestamp;

/// How long the probes may go on passing after the error that begins an outage.
const PROBE_LAG: Duration = Duration::from_secs(15);

/// How much a finding knows of the fault's cause.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
enum Insight {
    Symptom,
    /// A symptom with a likely cause, from the log or from the state of the host.
    Hint,
    Cause,
}

impl Insight {
    fn of(finding: &Finding, table: &Table) -> Self {
        match table.row(&finding.row) {
            Some(rule) if finding.has_hint || rule.frozen => Self::Hint,
            Some(rule) if is_symptom(table, rule) => Self::Symptom,
            _ => Self::Cause,
        }
    }
}

/// A finding that has paged with an error line as its cause.
#[derive(Debug)]
struct Named {
    finding: Finding,
    /// The error as of `seen_at`.
    error: ErrorLine,
    seen_at: Timestamp,
}

impl Named {
    /// k3s has got past an error that it kept repeating, and has not logged since its last start or progress.
    fn is_over(&self, sample: &Sample) -> bool {
        let is_gone = || sample.run_log().is_some_and(|log| log.error(&self.error.line).is_none());
        self.error.is_recurring() && is_gone()
    }

    /// The cause, with the observations of `present`.
    fn recalled(&self, present: &Finding, table: &Table, now: Timestamp) -> Finding {
        let minutes = (self.error.age + now.saturating_since(self.seen_at)).as_secs() / 60;
        let detail = format!("{minutes} min ago, {}; now: {}", quoted(&self.error.line), present.detail);

        // The rule's veto has expired, and with it its advice on restarting.
        let rule = table.row(&self.finding.row).filter(|_| !self.finding.has_hint);
        let says = rule.map_or(&*self.finding.says, |rule| table.as_cause(rule)).to_owned();
        Finding { says, detail, ..self.finding.clone() }
    }
}

#[derive(Debug, Default)]
pub(crate) struct Outage {
    /// The time of the last healthy sample.
    worked_at: Option<Timestamp>,
    named: Option<Named>,
}

impl Outage {
    pub(crate) fn forget_cause(&mut self) {
        self.named = None;
    }

    /// `finding` in the words of this outage. `classify` is the function that gave it for `sample`.
    pub(crate) fn reword(
        &mut self,
        finding: &Finding,
        sample: &Sample,
        table: &Table,
        classify: impl FnOnce(&Sample) -> Finding,
    ) -> Finding {
        if finding.verdict == Verdict::Up {
            *self = Self { worked_at: Some(sample.at), named: None };
            return finding.clone();
        }

        let rule = table.row(&finding.row).filter(|rule| depends_on_outage(table, rule));
        let of_outage = rule.and_then(|rule| self.without_history(sample, finding, table.is_general(rule)));
        let present = match of_outage.as_ref().map(classify).filter(|it| it.class.is_some() && it.row != NO_RULE) {
            Some(other) if other.row != finding.row && repairs(&other, table) => vetoed(&other, finding),
            Some(other) => in_words_of(other, finding),
            None => finding.clone(),
        };
        self.keep_cause(present, sample, table)
    }

    /// A copy of `sample` without the errors that k3s has worked through. `None` if it has no such errors.
    fn without_history(&self, sample: &Sample, finding: &Finding, is_general: bool) -> Option<Sample> {
        let longest_age = self.worked_at.map_or(Duration::MAX, |at| sample.at.saturating_since(at) + PROBE_LAG);
        // k3s retries whatever a general rule matches, so it would have logged that again.
        let was_retried = |error: &ErrorLine| {
            is_general && !finding.has_hint && !error.is_current() && finding.log_line.as_ref() == Some(&error.line)
        };
        let is_history = |error: &ErrorLine| error.age > longest_age || was_retried(error);

        let log = sample.run_log()?;
        let mut sample = log.errors.iter().chain(&log.minor).any(is_history).then(|| sample.clone())?;
        let (_, log) = sample.log.as_mut()?;
        log.errors.retain(|error| !is_history(error));
        log.minor.take_if(|error| is_history(error));
        Some(sample)
    }

    fn keep_cause(&mut self, present: Finding, sample: &Sample, table: &Table) -> Finding {
        // An exit has its own last line, and a repair must say what it is for.
        if present.ended || present.is_inherited || repairs(&present, table) {
            return present;
        }

        let insight = Insight::of(&present, table);
        let better = self.named.as_ref().filter(|named| Insight::of(&named.finding, table) > insight);
        if let Some(named) = better.filter(|named| !named.is_over(sample)) {
            return in_words_of(named.recalled(&present, table, sample.at), &present);
        }

        if present.page {
            let may_stay = |rule: &&Rule| present.has_hint || table.is_specific(rule);
            let rule = table.row(&present.row).filter(may_stay).filter(|rule| depends_on_outage(table, rule));
            let error = rule.and_then(|_| sample.run_log()?.error(present.log_line.as_deref()?)).cloned();
            self.named = error.map(|error| Named { finding: present.clone(), error, seen_at: sample.at });
        }
        present
    }
}

/// The operator's rules keep their words, and passing probes say nothing about an `even_if_healthy` error.
fn depends_on_outage(table: &Table, rule: &Rule) -> bool {
    let is_unprobed = rule.when.fatal.as_ref().is_some_and(|pattern| pattern.even_if_healthy);
    table.is_built_in(&rule.name) && !is_unprobed && rule.class != Some(FaultClass::Operator)
}

fn repairs(finding: &Finding, table: &Table) -> bool {
    table.row(&finding.row).is_some_and(Rule::moves)
}

/// Says what fails, and that an error from before the outage holds back its repair.
fn vetoed(repair: &Finding, veto: &Finding) -> Finding {
    let failure = symptom(&repair.says);
    let says = format!("{failure}. It is not restarted yet, because of an earlier error that may be unrelated.");
    Finding { says, ..veto.clone() }
}

fn in_words_of(words: Finding, response: &Finding) -> Finding {
    // In other classes, the reason also selects the response.
    let are_environment = [&words, response].iter().all(|it| it.class == Some(FaultClass::Environment));

    Finding {
        row: words.row,
        says: words.says,
        detail: words.detail,
        log_line: words.log_line,
        fault_name: words.fault_name,
        has_hint: words.has_hint,
        is_explained: words.is_explained,
        reason: if are_environment { words.reason } else { response.reason },
        ..response.clone()
    }
}
