//! Decides whether a finding shows that the current run of k3s has failed.
//!
//! While k3s starts, the agents still report how earlier runs ended, so that a crash loop stays one fault with one
//! page. The operator may have fixed the cause since, so such a finding must not start a runbook.

use super::classify::Finding;
use std::time::Duration;
use zeta_bft_core::protocol::evidence::{Activity, UnitState, Verdict};

/// If systemd restarts k3s sooner than this, the agents cannot vote between two runs.
const TIME_TO_VOTE: Duration = Duration::from_secs(3);

#[derive(Debug, Default)]
pub(crate) struct BlameTracker {
    /// The value of systemd's restart counter after the latest restart that left no time to vote.
    count_after_quick_restart: Option<u32>,
}

impl BlameTracker {
    /// If systemd is about to restart k3s, records whether its delay leaves the agents time to vote.
    pub(crate) fn track_restart(&mut self, unit: &UnitState) {
        if let Activity::AutoRestart { wait, .. } = unit.activity {
            self.count_after_quick_restart = (wait < TIME_TO_VOTE).then(|| unit.restarts.saturating_add(1));
        }
    }

    /// Whether `finding` counts against the current run. An earlier run's exit counts only if systemd started this run
    /// before a vote was possible.
    pub(crate) fn has_current_run_failed(&self, finding: &Finding, unit: &UnitState) -> bool {
        let is_fault = finding.verdict == Verdict::Down || (finding.verdict == Verdict::Unknown && finding.page);
        let was_restarted_before_vote = self.count_after_quick_restart == Some(unit.restarts);
        is_fault && (!finding.is_about_earlier_runs || was_restarted_before_vote)
    }
}
