//! Keeps the cause of a crash loop in view between its exits.
//!
//! After each exit and each start, the last sample is out of date for a moment, and a new run has not failed yet. The
//! finding of the last exit is shown in place of such findings. It never requests a repair step, because that needs a
//! sample of the current run.
//!
//! It is also shown in place of the first exit with a new fatal line that no rule explains yet. Many rules match only a
//! line that repeats, so a page that names no cause would be outdated by the next exit. The same goes for a single exit
//! with no fatal line, because a busy journal can miss the last lines of a run.

use super::Finding;
use crate::probes::COLLECTOR_WAIT;
use crate::settings::rules::RuleAction;
use std::time::Duration;
use zeta_bft_core::protocol::evidence::{FaultClass, Reason, Verdict};
use zeta_bft_core::protocol::types::{Incarnation, Timestamp};

/// Remembers the finding that explained the last exit of a crash loop.
#[derive(Debug)]
pub(crate) struct CrashLoopCause {
    /// How long a run may take to fail again.
    max_time_to_next_exit: Duration,
    last_exit: Option<(Finding, Timestamp)>,
    /// The signature of the first new fatal line since `last_exit`.
    unrepeated_fatal: Option<String>,
    /// A run that has exited without a fatal line. A later exit that has a fatal line clears this.
    run_without_fatal: Option<Incarnation>,
}

impl CrashLoopCause {
    pub(crate) fn new(grace: Duration) -> Self {
        Self {
            max_time_to_next_exit: grace.max(COLLECTOR_WAIT),
            last_exit: None,
            unrepeated_fatal: None,
            run_without_fatal: None,
        }
    }

    /// Forgets the last exit. Call this when the crash loop is broken.
    pub(crate) fn forget_last_exit(&mut self) {
        self.last_exit = None;
    }

    /// The finding to show and to sign. That is `finding` if it is conclusive, and it is then remembered if it pages
    /// about an exit. Otherwise it is the finding of a recent exit, without its repair. `is_sample_outdated` says that
    /// the sample was taken before the unit entered its present state.
    pub(crate) fn finding_to_show(&mut self, now: Timestamp, finding: &Finding, is_sample_outdated: bool) -> Finding {
        let is_inconclusive = is_sample_outdated
            || (finding.verdict == Verdict::Unknown && !finding.page && !finding.has_exited)
            || self.awaits_repeat(finding);
        if !is_inconclusive || finding.class == Some(FaultClass::Operator) {
            self.last_exit = finding.pages_about_exit().then(|| (finding.clone(), now));
            self.unrepeated_fatal = None;
            if finding.has_exited {
                self.run_without_fatal = finding.run_without_fatal;
            }
            return finding.clone();
        }

        match &self.last_exit {
            Some((exit, at)) if now < *at + self.max_time_to_next_exit => {
                let reason = if exit.act == RuleAction::CopyAside { Reason::Datastore } else { exit.reason };
                Finding {
                    act: RuleAction::None,
                    reason,
                    has_exited: false,
                    is_about_earlier_runs: true,
                    ..exit.clone()
                }
            }
            _ => finding.clone(),
        }
    }

    /// Whether `finding` should not be shown until the next exit confirms it. Only the first new fatal line or silent
    /// run is delayed, and this remembers which, because every exit may log a different line.
    fn awaits_repeat(&mut self, finding: &Finding) -> bool {
        let Some((exit, _)) = &self.last_exit else { return false };
        if let Some(run) = finding.run_without_fatal {
            return exit.run_without_fatal.is_none() && *self.run_without_fatal.get_or_insert(run) == run;
        }

        let Some(line) = &finding.unrepeated_fatal else { return false };
        let has_changed = exit.unrepeated_fatal.is_none() && exit.fault_name.as_ref() != Some(line);
        has_changed && self.unrepeated_fatal.get_or_insert_with(|| line.clone()) == line
    }
}

impl Finding {
    /// Whether this finding pages about an exit of k3s, in a class that has no repair.
    fn pages_about_exit(&self) -> bool {
        let only_pages = self.page && matches!(self.class, Some(FaultClass::Environment | FaultClass::Unknown));
        only_pages && (self.has_exited || self.is_about_earlier_runs)
    }
}
