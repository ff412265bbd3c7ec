//! Keeps the cause of a crash loop in view between its exits.
//!
//! After each exit and each start, the last sample is out of date for a moment, and a new run has not failed yet. The
//! finding of the last exit stands in for such findings. It never asks for a step, which needs a sample of the run.

use super::Finding;
use crate::observer::COLLECTOR_WAIT;
use crate::table::Act;
use std::time::Duration;
use zeta_bft_core::protocol::evidence::{FaultClass, Reason, Verdict};
use zeta_bft_core::protocol::types::Timestamp;

#[derive(Debug)]
pub(crate) struct SteadyCause {
    /// How long a run may take to fail again.
    patience: Duration,
    last_exit: Option<(Finding, Timestamp)>,
}

impl SteadyCause {
    pub(crate) fn new(grace: Duration) -> Self {
        Self { patience: grace.max(COLLECTOR_WAIT), last_exit: None }
    }

    /// Call this when the crash loop is broken.
    pub(crate) fn forget(&mut self) {
        self.last_exit = None;
    }

    /// The finding to show and to sign in place of `finding`. `is_outdated` says that its sample was taken before the
    /// unit entered its present state.
    pub(crate) fn apply(&mut self, now: Timestamp, finding: &Finding, is_outdated: bool) -> Finding {
        let is_inconclusive = is_outdated || (finding.verdict == Verdict::Unknown && !finding.page && !finding.ended);
        if !is_inconclusive || finding.class == Some(FaultClass::Operator) {
            self.last_exit = finding.explains_exit().then(|| (finding.clone(), now));
            return finding.clone();
        }

        match &self.last_exit {
            Some((exit, at)) if now < *at + self.patience => {
                let reason = if exit.act == Act::CopyAside { Reason::Datastore } else { exit.reason };
                Finding { act: Act::None, reason, ended: false, is_inherited: true, ..exit.clone() }
            }
            _ => finding.clone(),
        }
    }
}

impl Finding {
    fn explains_exit(&self) -> bool {
        let only_pages = self.page && matches!(self.class, Some(FaultClass::Environment | FaultClass::Unknown));
        only_pages && (self.ended || self.is_inherited)
    }
}
