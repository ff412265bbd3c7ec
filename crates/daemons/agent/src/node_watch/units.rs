//! Decides which of the units that are not subjects have been failing for long enough. Pure.
//!
//! A unit's trouble begins when it fails or systemd restarts it. It ends when a run ends well, the unit is stopped or
//! reset, or it stays up for half of the wait. A job's next run therefore ends nothing until it has succeeded.
//! Restarts alone are never reported, because a worker may exit on purpose: a run must be seen to fail.

use std::collections::BTreeMap;
use std::time::Duration;
use zeta_bft_core::protocol::evidence::LastExit;
use zeta_bft_core::protocol::types::Timestamp;
use zeta_bft_host::systemd::others::{UnwatchedUnit, UnwatchedUnitDetails, UnwatchedUnitPhase};
use zeta_bft_published::sentence;
use zeta_bft_published::sentence::{Figure, Sentence};
use zeta_bft_published::warnings::{CheckedWarnings, Warning};

/// A service that a timer starts is a job, unless it runs for this long.
const LONGEST_JOB: Duration = Duration::from_hours(24);
/// The most restarting units that are followed between samples. Each takes one of the 512 match rules of D-Bus.
const MAX_RESTARTING: usize = 64;

/// Follows each unit's failures from sample to sample. All times are on `CLOCK_MONOTONIC`, as systemd's are.
pub(super) struct UnitFailureTracker {
    started: Timestamp,
    report_delay: Duration,
    units: BTreeMap<String, UnitHistory>,
}

#[derive(Default)]
struct UnitHistory {
    restarts: u32,
    /// Whether the last run that was seen to end did so well. Its restarts are then a schedule, and no fault.
    exits_cleanly: bool,
    trouble: Option<UnitTrouble>,
}

struct UnitTrouble {
    since: Timestamp,
    /// The last time at which the unit was failed or restarted.
    last_failure_at: Timestamp,
    /// The details of the last failed run that was seen, or else those of the running unit.
    details: UnwatchedUnitDetails,
    /// Whether the unit was left failed, as opposed to being restarted by systemd.
    has_given_up: bool,
    /// Whether the unit has been failing for long enough to be reported.
    should_report: bool,
    /// Whether the unit runs, and has not failed since the last sample.
    is_recovering: bool,
}

impl UnitFailureTracker {
    pub(super) const fn new(now: Timestamp, wait: Duration) -> Self {
        Self { started: now, report_delay: wait, units: BTreeMap::new() }
    }

    /// The services that systemd has recently restarted, for which [`Self::record_run_ends`] needs each run's result.
    pub(super) fn restarting_units(&self) -> Vec<String> {
        let restarting = self.units.iter().filter(|(_, history)| history.restarts > 0 && history.trouble.is_some());
        restarting.map(|(name, _)| name.clone()).take(MAX_RESTARTING).collect()
    }

    /// Records the results of the runs that ended between two samples.
    pub(super) fn record_run_ends(&mut self, ended_runs: BTreeMap<String, UnwatchedUnitDetails>) {
        for (name, run) in ended_runs {
            let Some(history) = self.units.get_mut(&name) else { continue };
            history.exits_cleanly = run.result == "success";
            if !history.exits_cleanly
                && let Some(trouble) = &mut history.trouble
            {
                trouble.details.result = run.result;
                trouble.details.exit = run.exit;
            }
        }
    }

    /// Takes a sample, and returns one warning for each unit that has been failing for long enough. `now_ms` is the
    /// Unix time, and `subjects` maps the subjects' units to their names.
    pub(super) fn check_for_warnings(
        &mut self,
        now: Timestamp,
        now_ms: u64,
        sample: Vec<UnwatchedUnit>,
        subjects: &BTreeMap<String, String>,
    ) -> CheckedWarnings {
        // An earlier agent may have reported a unit that this one has not seen fail yet.
        let is_new_agent = now.saturating_since(self.started) < self.report_delay * 2;

        let mut earlier = std::mem::take(&mut self.units);
        let mut checked = CheckedWarnings::default();
        for unit in sample {
            let mut history = earlier.remove(&unit.name).unwrap_or_default();
            history.apply_sample(now, &unit, self.report_delay);

            if let Some(trouble) = history.trouble.as_ref().filter(|trouble| trouble.should_report) {
                // systemd dates only a unit's last run, and earlier ones may have failed before this agent started.
                let is_start_known =
                    trouble.since >= self.started || (unit.restarts == 0 && !trouble.details.has_timer);
                let age_ms = now.saturating_since(trouble.since).as_millis() as u64;
                let since_ms = is_start_known.then(|| now_ms.saturating_sub(age_ms));
                checked.warnings.push(Warning { since_ms, ..trouble.to_warning(&unit, subjects) });
            } else if is_new_agent && (history.trouble.is_some() || unit.phase == UnwatchedUnitPhase::Changing) {
                checked.undecided.push(unit.name.clone());
            }
            self.units.insert(unit.name, history);
        }

        checked.warnings.sort_by(|one, other| one.key.cmp(&other.key));
        checked
    }
}

impl UnitHistory {
    /// Begins, continues or ends the unit's trouble, and decides whether it has lasted for `report_delay`.
    fn apply_sample(&mut self, now: Timestamp, unit: &UnwatchedUnit, report_delay: Duration) {
        let has_restarted = self.restarts < unit.restarts;
        self.restarts = unit.restarts;
        let has_ended = matches!(unit.phase, UnwatchedUnitPhase::Failed | UnwatchedUnitPhase::AwaitsRestart);
        if (has_ended || has_restarted)
            && let Some(details) = &unit.details
        {
            self.record_end_or_restart(now, unit.phase, details);
        }

        let Some(trouble) = &mut self.trouble else { return };
        let is_job = trouble.details.has_timer && trouble.has_given_up;
        let uptime_to_recover = if is_job { LONGEST_JOB } else { report_delay / 2 };
        if unit.phase == UnwatchedUnitPhase::Running
            && now.saturating_since(trouble.last_failure_at) >= uptime_to_recover
        {
            *self = Self { restarts: unit.restarts, ..Self::default() };
            return;
        }

        // A service that runs may have been fixed, so it counts only up to its last failure.
        let failing_until =
            if unit.phase == UnwatchedUnitPhase::Running && !is_job { trouble.last_failure_at } else { now };
        trouble.is_recovering = unit.phase == UnwatchedUnitPhase::Running && !is_job && !has_restarted;
        let has_failed = !self.exits_cleanly && (trouble.has_given_up || trouble.details.result != "success");
        trouble.should_report =
            has_failed && (trouble.should_report || failing_until.saturating_since(trouble.since) >= report_delay);
    }

    /// Records that a run has ended, or that systemd has started another: begins the unit's trouble or extends it. Runs
    /// that exit cleanly do not add up, so the trouble then gets a new start time.
    fn record_end_or_restart(&mut self, now: Timestamp, phase: UnwatchedUnitPhase, details: &UnwatchedUnitDetails) {
        let changed_at = details.changed_at;
        let new_trouble = || UnitTrouble {
            since: changed_at,
            last_failure_at: now,
            details: details.clone(),
            has_given_up: false,
            should_report: false,
            is_recovering: false,
        };
        let trouble = self.trouble.get_or_insert_with(new_trouble);
        if self.exits_cleanly {
            trouble.since = changed_at;
        }

        trouble.has_given_up = phase == UnwatchedUnitPhase::Failed;
        trouble.last_failure_at = if matches!(phase, UnwatchedUnitPhase::Failed | UnwatchedUnitPhase::AwaitsRestart) {
            now
        } else {
            changed_at
        };

        // The details are read after the phase, and may be those of the next run, which has no result yet.
        if details.result != "success" {
            self.exits_cleanly = false;
            // A reload of systemd loses the status of a failed mount.
            if trouble.details.changed_at != changed_at {
                trouble.details = details.clone();
            }
        } else if details.has_exited {
            self.exits_cleanly = phase == UnwatchedUnitPhase::AwaitsRestart;
        }
    }
}

impl UnitTrouble {
    /// The warning that `unit` has failed or keeps restarting. It names the subjects whose units are linked to it.
    fn to_warning(&self, unit: &UnwatchedUnit, subjects_by_unit: &BTreeMap<String, String>) -> Warning {
        let UnwatchedUnitDetails { result, exit, linked, .. } = &self.details;
        let ending = if result == "success" {
            Sentence::default()
        } else {
            match exit {
                Some(LastExit::Code(status)) => format!(" ({result}, exit status {status})").into(),
                Some(LastExit::Signal(signal)) => format!(" ({result}, signal {signal})").into(),
                _ => format!(" ({result})").into(),
            }
        };
        let text = if self.has_given_up {
            let retry = if unit.phase == UnwatchedUnitPhase::Running { ", and runs again" } else { "" };
            sentence![format!("{} has failed", unit.name), ending, retry]
        } else {
            let restarts = Figure::Count(unit.restarts.into());
            sentence![format!("{} does not stay up after ", unit.name), restarts, " restart(s)", ending]
        };

        let related = linked.iter().filter_map(|unit| subjects_by_unit.get(unit)).cloned().collect();
        Warning {
            key: unit.name.clone(),
            text,
            page: true,
            related,
            is_ending: self.is_recovering,
            ..Warning::default()
        }
    }
}

#[cfg(test)]
mod tests;
