//! Chooses the evidence that belongs to a subject's present fault.

use super::AssessedSituation;
use super::details::{K3sChange, QuorumFinding, QuotedLineKind, RunDetails, TickDetails};
use crate::health::Health;
use zeta_bft_causes::Cause;
use zeta_bft_core::protocol::evidence::{LastExit, Reason};
use zeta_bft_core::protocol::policy::KindName;
use zeta_bft_published::wrapper_notes::WrapperNotes;
use zeta_bft_untrusted as untrusted;

/// How long a crash explains a unit that runs again, but is not seen to work.
const RECENT_CRASH_MS: u64 = 60_000;
const SIGKILL: i32 = 9;
const NO_ERROR_LOGGED: &str = "no new error; it may have a log file of its own";

#[derive(Clone, Debug, Default)]
pub struct FaultEvidence {
    /// The text is untrusted, and has passed through [`zeta_bft_untrusted::safe_line`].
    pub error_line: Option<String>,
    /// Whether it is only the run's last line.
    pub is_last_line: bool,
    /// Whether it is missing only because it could not be read in time.
    pub is_error_unread: bool,
    /// What the journal adds to a failing probe, or that it has no error.
    pub log: Option<String>,
    /// Of the last failed tick, or of the crashed process.
    pub exit_code: Option<i32>,
    pub signal: Option<i32>,
    pub port_holder: Option<String>,
    /// The disk to which a running service cannot write, such as `/srv is full`.
    pub disk: Option<String>,
    /// The end of the failed run's log. No page or brief has it.
    pub last_lines: Vec<String>,
    pub ticks: Option<TickDetails>,
    pub notes: WrapperNotes,
    pub change: Option<K3sChange>,
}

impl FaultEvidence {
    /// Selects, from the subject's details, the evidence that belongs to its present fault.
    pub(super) fn select(assessed: AssessedSituation<'_>) -> Self {
        let details = assessed.details;
        let failed_tick = details.ticks.as_ref().and_then(|ticks| ticks.failure.clone());
        let run = assessed.relevant_failed_run().or(failed_tick).unwrap_or_default();

        let (exit_code, signal) = match details.last_exit {
            Some(LastExit::Code(code)) => (run.exit_code.or(Some(code)), run.signal),
            Some(LastExit::Signal(signal)) => (run.exit_code, Some(signal)),
            _ => (run.exit_code, run.signal),
        };

        // A service's next start is probed too, and that probe says nothing about the run that failed. For k3s, the
        // agents know best which of its log lines apply.
        let agents_line = assessed.relevant_finding().and_then(|finding| finding.evidence_line.clone());
        let is_k3s = assessed.situation.subject.kind == KindName::K3s;
        let subject_line =
            if is_k3s { agents_line.or(run.error_line.clone()) } else { run.error_line.clone().or(agents_line) };
        let error_line = assessed.underlying.and_then(|problem| problem.error.clone()).or(subject_line);
        let is_last_line = run.error_line_kind != QuotedLineKind::Error && error_line == run.error_line;

        let is_silent = |run: &RunDetails| run.error_line.is_none() || run.error_line_kind == QuotedLineKind::UsualLine;
        let is_silent_exit = details.failed_run.as_ref().is_some_and(is_silent)
            && exit_code.is_some_and(|code| code != 0)
            && assessed.situation.subject.kind == KindName::Unit;
        let probed_run_line =
            details.probed_run.as_ref().and_then(|run| Some((run.error_line.as_deref()?, run.error_line_kind)));
        let sees_journal = assessed.situation.page.is_some() || details.is_root;
        let has_no_error = sees_journal && (details.probed_run.is_some() || is_silent_exit);
        let log = match probed_run_line {
            Some((line, QuotedLineKind::Error)) => Some(untrusted::safe_quote(line)),
            Some((line, QuotedLineKind::LastLine | QuotedLineKind::UsualLine)) => {
                Some(format!("{} (its most repeated new line)", untrusted::safe_quote(line)))
            }
            None if has_no_error => Some(NO_ERROR_LOGGED.to_owned()),
            None => None,
        };

        Self {
            is_error_unread: error_line.is_none() && details.has_error_read_timed_out,
            error_line,
            is_last_line,
            log,
            exit_code,
            signal,
            port_holder: run.port_holder,
            disk: details.unwritable_disk().map(|disk| untrusted::safe_line(&disk.text)),
            last_lines: details.probed_run.clone().map_or(run.last_lines, |probed| probed.last_lines),
            ticks: details.ticks.clone(),
            notes: details.notes.clone(),
            change: details.change.clone(),
        }
    }

    pub fn has_last_tick_failed(&self) -> bool {
        self.ticks.as_ref().is_some_and(|ticks| ticks.has_last_failed == Some(true))
    }
}

impl<'a> AssessedSituation<'a> {
    /// The agents' finding, if it is about the subject's present fault. In a crash loop, the subject's own error line
    /// is more useful, unless k3s's probes explain the loop.
    pub(super) fn relevant_finding(self) -> Option<&'a QuorumFinding> {
        let finding = self.details.finding.as_ref()?;
        let is_looping = self.assessment.reason == Some(Reason::AutoRestart);
        let applies = if self.situation.subject.kind == KindName::Unit {
            finding.is_fault && !is_looping
        } else {
            // A fault that may still pass has no reason of its own in the verdicts.
            let may_pass = self.assessment.reason == Some(Reason::CannotSee) && finding.advice.is_some();
            // Every start logs errors, so they count only once it has taken long enough for a page.
            let is_overdue =
                self.situation.page.is_some() && self.assessment.health == Health::Unknown && self.underlying.is_none();

            let is_unconfirmed = finding.is_fault && finding.has_rule && (may_pass || is_overdue);
            (self.assessment.has_fault() || is_unconfirmed) && !(is_looping && self.details.do_k3s_probes_pass)
        };
        (applies || self.details.is_datastore_damaged).then_some(finding)
    }

    /// The unit's failed run, unless it belongs to an earlier fault.
    ///
    /// It counts while the unit is down or in a crash loop, and briefly after a crash while its health is unknown. Of a
    /// k3s that runs again, only the process that held its port is kept.
    fn relevant_failed_run(self) -> Option<RunDetails> {
        let subject = self.situation.subject;
        if self.details.last_exit == Some(LastExit::Dependency) {
            return None;
        }

        let run = self.details.failed_run.clone()?;
        let is_down_unseen = subject.pid.is_none() && self.find_problem(Cause::NoQuorum).is_some();
        if self.assessment.has_exited(subject) || is_down_unseen || self.assessment.reason == Some(Reason::AutoRestart)
        {
            return Some(run);
        }

        // The subject runs again. A kill may have been a repair.
        let is_recent = self.situation.now_ms.saturating_sub(run.ended_ms?) <= RECENT_CRASH_MS;
        if !is_recent || run.signal == Some(SIGKILL) {
            return None;
        }

        if subject.kind.known() == Some(KindName::K3s) {
            return Some(RunDetails { port_holder: run.port_holder, ..RunDetails::default() });
        }
        (self.assessment.health == Health::Unknown).then_some(run)
    }
}
