//! Decides which of the units that are not subjects have been failing for long enough. Pure.
//!
//! A unit's trouble begins when it fails or systemd restarts it. It ends when a run ends well, the unit is stopped or
//! reset, or it stays up for half of the wait. A job's next run therefore ends nothing until it has succeeded.
//! Restarts alone are never reported, because a worker may exit on purpose: a run must be seen to fail.

use std::collections::BTreeMap;
use std::time::Duration;
use zeta_bft_core::protocol::evidence::LastExit;
use zeta_bft_core::protocol::types::Timestamp;
use zeta_bft_host::systemd::others::{OtherDetails, OtherUnit, OtherUnitPhase};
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
    wait: Duration,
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
    latest: Timestamp,
    /// The details of the last failed run that was seen, or else those of the running unit.
    details: OtherDetails,
    /// Whether the unit was left failed, as opposed to being restarted by systemd.
    has_given_up: bool,
    /// Whether the unit has been failing for long enough to be reported.
    is_due: bool,
    /// Whether the unit runs, and has not failed since the last sample.
    is_ending: bool,
}

impl UnitFailureTracker {
    pub(super) const fn new(now: Timestamp, wait: Duration) -> Self {
        Self { started: now, wait, units: BTreeMap::new() }
    }

    /// The services that systemd has recently restarted, for which [`Self::record_run_ends`] needs each run's result.
    pub(super) fn restarting_units(&self) -> Vec<String> {
        let restarting = self.units.iter().filter(|(_, known)| known.restarts > 0 && known.trouble.is_some());
        restarting.map(|(name, _)| name.clone()).take(MAX_RESTARTING).collect()
    }

    /// Records the results of the runs that ended between two samples.
    pub(super) fn record_run_ends(&mut self, ends: BTreeMap<String, OtherDetails>) {
        for (name, end) in ends {
            let Some(known) = self.units.get_mut(&name) else { continue };
            known.exits_cleanly = end.result == "success";
            if !known.exits_cleanly
                && let Some(trouble) = &mut known.trouble
            {
                trouble.details.result = end.result;
                trouble.details.exit = end.exit;
            }
        }
    }

    /// Takes a sample, and returns one warning for each unit that has been failing for long enough. `now_ms` is the
    /// Unix time, and `subjects` maps the subjects' units to their names.
    pub(super) fn check(
        &mut self,
        now: Timestamp,
        now_ms: u64,
        sample: Vec<OtherUnit>,
        subjects: &BTreeMap<String, String>,
    ) -> CheckedWarnings {
        // An earlier agent may have reported a unit that this one has not seen fail yet.
        let is_new_agent = now.saturating_since(self.started) < self.wait * 2;

        let mut earlier = std::mem::take(&mut self.units);
        let mut checked = CheckedWarnings::default();
        for unit in sample {
            let mut known = earlier.remove(&unit.name).unwrap_or_default();
            known.apply_sample(now, &unit, self.wait);

            if let Some(trouble) = known.trouble.as_ref().filter(|trouble| trouble.is_due) {
                // systemd dates only a unit's last run, and earlier ones may have failed before this agent started.
                let is_dated = trouble.since >= self.started || (unit.restarts == 0 && !trouble.details.has_timer);
                let age_ms = now.saturating_since(trouble.since).as_millis() as u64;
                let since_ms = is_dated.then(|| now_ms.saturating_sub(age_ms));
                checked.warnings.push(Warning { since_ms, ..trouble.to_warning(&unit, subjects) });
            } else if is_new_agent && (known.trouble.is_some() || unit.phase == OtherUnitPhase::Changing) {
                checked.undecided.push(unit.name.clone());
            }
            self.units.insert(unit.name, known);
        }

        checked.warnings.sort_by(|one, other| one.key.cmp(&other.key));
        checked
    }
}

impl UnitHistory {
    /// Begins, continues or ends the unit's trouble, and decides whether it has lasted for `wait`.
    fn apply_sample(&mut self, now: Timestamp, unit: &OtherUnit, wait: Duration) {
        let has_restarted = self.restarts < unit.restarts;
        self.restarts = unit.restarts;
        let has_ended = matches!(unit.phase, OtherUnitPhase::Failed | OtherUnitPhase::AwaitsRestart);
        if (has_ended || has_restarted)
            && let Some(details) = &unit.details
        {
            self.record_end_or_restart(now, unit.phase, details);
        }

        let Some(trouble) = &mut self.trouble else { return };
        let is_job = trouble.details.has_timer && trouble.has_given_up;
        let stays_up = if is_job { LONGEST_JOB } else { wait / 2 };
        if unit.phase == OtherUnitPhase::Running && now.saturating_since(trouble.latest) >= stays_up {
            *self = Self { restarts: unit.restarts, ..Self::default() };
            return;
        }

        // A service that runs may have been fixed, so it counts only up to its last failure.
        let until = if unit.phase == OtherUnitPhase::Running && !is_job { trouble.latest } else { now };
        trouble.is_ending = unit.phase == OtherUnitPhase::Running && !is_job && !has_restarted;
        let has_failed = !self.exits_cleanly && (trouble.has_given_up || trouble.details.result != "success");
        trouble.is_due = has_failed && (trouble.is_due || until.saturating_since(trouble.since) >= wait);
    }

    /// Records that a run has ended, or that systemd has started another.
    fn record_end_or_restart(&mut self, now: Timestamp, phase: OtherUnitPhase, details: &OtherDetails) {
        let changed_at = details.changed_at;
        let new = || UnitTrouble {
            since: changed_at,
            latest: now,
            details: details.clone(),
            has_given_up: false,
            is_due: false,
            is_ending: false,
        };
        let trouble = self.trouble.get_or_insert_with(new);
        if self.exits_cleanly {
            trouble.since = changed_at;
        }

        trouble.has_given_up = phase == OtherUnitPhase::Failed;
        trouble.latest =
            if matches!(phase, OtherUnitPhase::Failed | OtherUnitPhase::AwaitsRestart) { now } else { changed_at };

        // The details are read after the phase, and may be those of the next run, which has no result yet.
        if details.result != "success" {
            self.exits_cleanly = false;
            // A reload of systemd loses the status of a failed mount.
            if trouble.details.changed_at != changed_at {
                trouble.details = details.clone();
            }
        } else if details.has_exited {
            self.exits_cleanly = phase == OtherUnitPhase::AwaitsRestart;
        }
    }
}

impl UnitTrouble {
    fn to_warning(&self, unit: &OtherUnit, subjects: &BTreeMap<String, String>) -> Warning {
        let OtherDetails { result, exit, linked, .. } = &self.details;
        let ending = match exit {
            _ if result == "success" => Sentence::default(),
            Some(LastExit::Code(status)) => format!(" ({result}, exit status {status})").into(),
            Some(LastExit::Signal(signal)) => format!(" ({result}, signal {signal})").into(),
            _ => format!(" ({result})").into(),
        };
        let text = if self.has_given_up {
            let retry = if unit.phase == OtherUnitPhase::Running { ", and runs again" } else { "" };
            sentence![format!("{} has failed", unit.name), ending, retry]
        } else {
            let restarts = Figure::Count(unit.restarts.into());
            sentence![format!("{} does not stay up after ", unit.name), restarts, " restart(s)", ending]
        };

        let related = linked.iter().filter_map(|unit| subjects.get(unit)).cloned().collect();
        Warning { key: unit.name.clone(), text, page: true, related, is_ending: self.is_ending, ..Warning::default() }
    }
}

#[cfg(test)]
mod tests;
