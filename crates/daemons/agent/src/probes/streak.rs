//! Turns a series of probe outcomes into a verdict, without I/O.
//!
//! A service counts as broken only if this agent has seen its probe pass at least once, even before a reboot. Otherwise
//! a wrong port or a command blocked by the sandbox would look like a fault, and a healthy service could be restarted.
//!
//! The verdict's reason tells the warden whether a restart can help. It asks for one only after a whole series of
//! failures that suggest so. One time-out among a busy service's answers does not. Nor does silence, until it has
//! outlasted the subject's [`RepairRules::max_silence`].

use super::outcome::{ProbeFailure, ProbeOutcome};
use std::time::Duration;
use zeta_bft_config::probe::Probe;
use zeta_bft_core::protocol::evidence::{FaultClass, Reason, Verdict};
use zeta_bft_core::protocol::policy::RepairRules;
use zeta_bft_core::protocol::types::Timestamp;
use zeta_bft_settings::duration::human_duration;

/// The service's status according to the probes so far.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum ProbeStatus {
    Passing,
    /// The probe fails, but within the grace period.
    Starting,
    /// The probe fails while systemd reloads the unit or is about to stop it.
    JobPending,
    /// The probe has failed this many times in a row, which is still below the threshold.
    Failing(u32),
    /// The failure threshold is reached, but the service runs, and has been silent for less than this time.
    Silent(Duration),
    /// The failure threshold is reached, and a restart may help.
    Broken,
    /// The failure threshold is reached, but the service is alive.
    Unavailable,
    /// The failure threshold is reached, and the service may be dead or only busy.
    Unclear,
    /// The failure threshold is reached, but the service had no chance to answer.
    Starved,
    /// The failure threshold is reached, but the probe has never passed, so it may be misconfigured.
    NeverPassed,
    /// The failure threshold is reached, but the probe has not passed since a reload, so it may be out of date.
    NotSinceReload,
    /// The failure threshold is reached, but the service listens on another address.
    Moved,
    /// The same, while the service may still be starting.
    NotOpenYet,
    Unable,
}

/// Counts a probe's consecutive failures, and derives the service's status from them.
#[derive(Debug)]
pub(super) struct FailureStreak {
    failures: u32,
    /// How many of the latest failures in a row suggest a restart.
    failures_for_restart: u32,
    /// What the last failure that does not suggest a restart showed instead.
    excuse: Option<ProbeStatus>,
    /// When the present silence began: the start of the first probe in a series that got no answer.
    silent_since: Option<Timestamp>,
    has_passed: bool,
    rules: RepairRules,
}

impl FailureStreak {
    pub(super) fn new(has_passed: bool, rules: RepairRules) -> Self {
        Self { failures: 0, failures_for_restart: 0, excuse: None, silent_since: None, has_passed, rules }
    }

    /// Resets the failure count, as after the unit was restarted, stopped, frozen or reloaded. The start of a silence
    /// is kept, because frequent reloads would otherwise keep a hung service from being restarted.
    pub(super) fn reset_failures(&mut self) {
        *self = Self { silent_since: self.silent_since, ..Self::new(self.has_passed, self.rules) };
    }

    /// Forgets a silence from before the service was started or the node resumed.
    pub(super) fn forget_silence_before(&mut self, start: Timestamp) {
        self.silent_since.take_if(|since| *since < start);
    }

    /// Whether the probe has passed before, and has now failed as many times in a row as its threshold.
    pub(super) fn has_confirmed_failure(&self, probe: &Probe) -> bool {
        self.has_passed && self.failures >= probe.failures
    }

    /// Records one outcome and returns the new status. `excused` is the status of a failure if failures are expected
    /// now, as in the grace period after a start. An excused failure resets the failure count.
    pub(super) fn record(
        &mut self,
        began: Timestamp,
        outcome: &ProbeOutcome,
        excused: Option<ProbeStatus>,
        probe: &Probe,
    ) -> ProbeStatus {
        self.silent_since = match outcome {
            ProbeOutcome::Failed(ProbeFailure::Silent | ProbeFailure::Starved, _) => self.silent_since.or(Some(began)),
            ProbeOutcome::Passed | ProbeOutcome::Failed(ProbeFailure::Unavailable | ProbeFailure::Unclear, _) => None,
            ProbeOutcome::Failed(
                ProbeFailure::Dead | ProbeFailure::Moved | ProbeFailure::NotOpenYet | ProbeFailure::AfterReload,
                _,
            )
            | ProbeOutcome::Unable(_) => self.silent_since,
        };

        let status = match (outcome, excused) {
            (ProbeOutcome::Passed, _) => ProbeStatus::Passing,
            (ProbeOutcome::Unable(_), _) => ProbeStatus::Unable,
            (ProbeOutcome::Failed(..), Some(status)) => status,
            (ProbeOutcome::Failed(failure, _), None) => return self.count_failure(began, *failure, probe),
        };

        self.has_passed |= status == ProbeStatus::Passing;
        self.reset_failures();
        status
    }

    /// Counts the failure of a probe that started at `began`, and returns the new status. The service is `Broken` only
    /// if the probe has passed before, a full threshold of failures in a row suggested a restart, and any silence has
    /// outlasted the tolerance.
    fn count_failure(&mut self, began: Timestamp, failure: ProbeFailure, probe: &Probe) -> ProbeStatus {
        let excuse = match failure {
            ProbeFailure::Starved => Some(ProbeStatus::Starved),
            ProbeFailure::AfterReload => Some(ProbeStatus::NotSinceReload),
            ProbeFailure::Dead | ProbeFailure::Silent => None,
            ProbeFailure::Unavailable | ProbeFailure::Unclear | ProbeFailure::Moved | ProbeFailure::NotOpenYet
                if self.rules.restarts_on_error =>
            {
                None
            }
            ProbeFailure::Moved => Some(ProbeStatus::Moved),
            ProbeFailure::NotOpenYet => Some(ProbeStatus::NotOpenYet),
            ProbeFailure::Unavailable => Some(ProbeStatus::Unavailable),
            ProbeFailure::Unclear => Some(ProbeStatus::Unclear),
        };
        self.failures = self.failures.saturating_add(1);
        self.failures_for_restart = if excuse.is_some() { 0 } else { self.failures_for_restart.saturating_add(1) };
        if self.failures_for_restart >= probe.failures {
            self.excuse = None;
        } else if excuse.is_some() {
            self.excuse = excuse;
        }

        let max_silence = self.rules.max_silence;
        let may_be_busy =
            failure == ProbeFailure::Silent && self.silent_since.is_some_and(|since| began < since + max_silence);

        if self.failures < probe.failures {
            ProbeStatus::Failing(self.failures)
        } else if !self.has_passed {
            ProbeStatus::NeverPassed
        } else if let Some(status) = self.excuse {
            status
        } else if may_be_busy {
            ProbeStatus::Silent(max_silence)
        } else {
            ProbeStatus::Broken
        }
    }
}

impl ProbeStatus {
    pub(super) const fn verdict(self) -> (Verdict, Option<FaultClass>, Reason) {
        match self {
            Self::Passing => (Verdict::Up, None, Reason::Running),
            Self::Broken => (Verdict::Down, Some(FaultClass::Broken), Reason::ProbeFailed),
            Self::Unavailable => (Verdict::Down, Some(FaultClass::Broken), Reason::WantsHuman),
            Self::Unclear => (Verdict::Down, Some(FaultClass::Broken), Reason::CannotSee),
            Self::Starved => (Verdict::Unknown, Some(FaultClass::Unknown), Reason::HostInDoubt),
            Self::Starting => (Verdict::Unknown, Some(FaultClass::Unknown), Reason::Grace),
            Self::JobPending | Self::Failing(_) | Self::Silent(_) | Self::NotOpenYet => {
                (Verdict::Unknown, Some(FaultClass::Unknown), Reason::ProbeFailed)
            }
            Self::NeverPassed | Self::NotSinceReload | Self::Moved => {
                (Verdict::Unknown, Some(FaultClass::Unknown), Reason::WantsHuman)
            }
            Self::Unable => (Verdict::Unknown, Some(FaultClass::Unknown), Reason::CannotSee),
        }
    }

    /// The value of the `row` field in `explain --json`.
    pub(super) const fn rule_name(self) -> &'static str {
        match self {
            Self::Passing => "passing",
            Self::Starting => "starting",
            Self::JobPending | Self::Failing(_) | Self::Silent(_) | Self::NotOpenYet => "failing",
            Self::Broken | Self::Unavailable | Self::Unclear => "broken",
            Self::Starved => "starved",
            Self::NeverPassed | Self::NotSinceReload => "never-passed",
            Self::Moved => "moved",
            Self::Unable => "cannot-run",
        }
    }

    pub(super) fn describe(self, probe: &Probe) -> String {
        let threshold = probe.failures;
        match self {
            Self::Passing => "The probe passes.".into(),
            Self::Starting => format!(
                "The probe fails, which does not count within {} of a start.",
                humantime::format_duration(probe.grace)
            ),
            Self::JobPending => {
                "The probe fails, which causes no restart during a reload or another systemd job.".into()
            }
            Self::Failing(count) => format!("The probe fails (failure {count} of {threshold})."),
            Self::Silent(limit) => {
                format!(
                    "The probe gets no answer. The service counts as hung once that has lasted {}.",
                    human_duration(limit)
                )
            }
            Self::Broken => format!("The probe has reached its limit of consecutive failures ({threshold})."),
            Self::Unavailable => "The service answers the probe with an error.".into(),
            Self::Unclear => "The probe's command fails while the service's process runs.".into(),
            Self::Starved => "The probe times out while the service's processes cannot run.".into(),
            Self::NeverPassed => {
                "The probe has never passed, so it causes no restart. Check the probe and the service.".into()
            }
            Self::NotSinceReload => {
                "The probe has not passed since a reload, so it causes no restart. If the service has \
                moved to another port, give it a new probe."
                    .into()
            }
            Self::Moved => {
                "The service has closed the probed port and listens on another, so it is not restarted. If that is \
                intended, give it a new probe. Otherwise restart it."
                    .into()
            }
            Self::NotOpenYet => {
                "The service has not opened the probed port since it started, but listens on another.".into()
            }
            Self::Unable => "The agent cannot run the probe, so a hang would go unnoticed.".into(),
        }
    }
}
