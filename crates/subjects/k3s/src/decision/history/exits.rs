//! Decides whether an earlier run's fatal line still explains k3s's state.
//!
//! It does within one *crash loop*: a series of runs that systemd started by itself, each after the last had exited. A
//! start by hand or by a repair begins a new series, because the cause may have been fixed. So does a healthy run.

use crate::log::fatal::Fatal;
use std::collections::VecDeque;
use zeta_bft_core::protocol::evidence::UnitState;
use zeta_bft_core::protocol::types::{Incarnation, InvocationId};

/// The collector reports only the newest fatal line, so few need to be remembered.
const MAX_OUTDATED_RUNS: usize = 4;

#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(super) struct CrashLoopRuns {
    /// The current run, and systemd's count of automatic restarts when it began.
    current: Option<(Incarnation, u32)>,
    /// The last run that systemd did not start by itself.
    first_run: Option<Incarnation>,
    /// The runs from before the current series, newest last.
    outdated_runs: VecDeque<InvocationId>,
}

impl CrashLoopRuns {
    pub(super) fn current_run(&self) -> Option<Incarnation> {
        self.current.map(|(run, _)| run)
    }

    /// Records the unit's current run. Returns true if it is new and systemd did not start it by itself; the previous
    /// run's fatal line is then outdated.
    pub(super) fn follow_unit(&mut self, unit: &UnitState) -> bool {
        if self.current_run() == Some(unit.incarnation) {
            return false;
        }

        let previous = self.current.replace((unit.incarnation, unit.restarts));
        let is_automatic = unit.restarts > previous.map_or(0, |(_, restarts)| restarts);
        if is_automatic {
            return false;
        }

        self.first_run = Some(unit.incarnation);
        if let Some((run, _)) = previous {
            self.mark_outdated(run.invocation);
        }
        true
    }

    /// Whether `run` began the current series, because systemd did not start it by itself.
    pub(super) fn is_manually_started(&self, run: Option<Incarnation>) -> bool {
        run.is_some() && run == self.first_run
    }

    /// Records that the fatal line of `run` no longer explains k3s's state.
    pub(super) fn mark_outdated(&mut self, run: InvocationId) {
        if self.outdated_runs.contains(&run) {
            return;
        }
        if self.outdated_runs.len() == MAX_OUTDATED_RUNS {
            self.outdated_runs.pop_front();
        }
        self.outdated_runs.push_back(run);
    }

    /// Whether `fatal`, which an earlier run logged, is from the same crash loop as `run`.
    pub(super) fn is_same_loop(&self, fatal: &Fatal, run: Incarnation) -> bool {
        !self.is_manually_started(Some(run)) && !self.outdated_runs.contains(&fatal.run)
    }
}
