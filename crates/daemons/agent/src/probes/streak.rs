//! Turns a series of probe outcomes into a verdict, without I/O.
//!
//! A service counts as broken only if this agent has seen its probe pass at least once, even before a reboot. Otherwise
//! a wrong port or a command blocked by the sandbox would look like a fault, and a healthy service could be restarted.
//!
//! The verdict's reason tells the warden whether a restart can help. It asks for one only after a whole series of
//! failures that suggest so. One time-out among a busy service's answers does not. Nor does silence, until it has
//! outlasted the [`Patience`].

use super::outcome::{Failure, Outcome};
use std::time::Duration;
use zeta_bft_config::probe::Probe;
use zeta_bft_core::protocol::evidence::{FaultClass, Reason, Verdict};
use zeta_bft_core::protocol::policy::{Timing, WrittenKeys, page_after};
use zeta_bft_core::protocol::types::Timestamp;
use zeta_bft_settings::duration::span;

/// What a running service may do without a restart.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Patience {
    /// How long it may be silent, from the first probe that it does not answer.
    silence: Duration,
    /// False if the operator wrote the subject's ladder, which then runs whatever the service answers.
    excuses_errors: bool,
}

impl Patience {
    pub(crate) fn new(written: WrittenKeys, timing: &Timing) -> Self {
        // 3 minutes by default, so that the restart comes before the page.
        let silence = if written.ladder || written.failures { Duration::ZERO } else { page_after(timing) * 3 / 5 };
        Self { silence, excuses_errors: !written.ladder }
    }
}

/// The service's status according to the probes so far.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Status {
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
    Unable,
}

#[derive(Debug)]
pub(super) struct Streak {
    failures: u32,
    /// How many of the latest failures in a row suggest a restart.
    failures_for_restart: u32,
    /// What the last failure that does not suggest a restart showed instead.
    excuse: Option<Status>,
    /// When the first probe began that this run has not answered since.
    silent_since: Option<Timestamp>,
    has_passed: bool,
    patience: Patience,
}

impl Streak {
    pub(super) fn new(has_passed: bool, patience: Patience) -> Self {
        Self { failures: 0, failures_for_restart: 0, excuse: None, silent_since: None, has_passed, patience }
    }

    pub(super) fn has_passed(&self) -> bool {
        self.has_passed
    }

    /// Resets the failure count, because the unit was restarted, stopped, frozen or reloaded. The time of a silence
    /// runs on, or frequent reloads would keep a hung service from its restart.
    pub(super) fn interrupt(&mut self) {
        *self = Self { silent_since: self.silent_since, ..Self::new(self.has_passed, self.patience) };
    }

    /// Forgets a silence from before the service was started or the node resumed.
    pub(super) fn runs_since(&mut self, start: Timestamp) {
        self.silent_since.take_if(|since| *since < start);
    }

    pub(super) fn has_reached_threshold(&self, probe: &Probe) -> bool {
        self.has_passed && self.failures >= probe.failures
    }

    /// Records one outcome and returns the new status. `excused` is the status of a failure if failures are expected
    /// now, as in the grace period after a start. An excused failure resets the failure count.
    pub(super) fn record(
        &mut self,
        began: Timestamp,
        outcome: &Outcome,
        excused: Option<Status>,
        probe: &Probe,
    ) -> Status {
        self.silent_since = match outcome {
            Outcome::Failed(Failure::Silent | Failure::Starved, _) => self.silent_since.or(Some(began)),
            Outcome::Passed | Outcome::Failed(Failure::Unavailable | Failure::Unclear, _) => None,
            Outcome::Failed(Failure::Dead, _) | Outcome::Unable(_) => self.silent_since,
        };

        let status = match (outcome, excused) {
            (Outcome::Passed, _) => Status::Passing,
            (Outcome::Unable(_), _) => Status::Unable,
            (Outcome::Failed(..), Some(status)) => status,
            (Outcome::Failed(failure, _), None) => return self.count(began, *failure, probe),
        };

        self.has_passed |= status == Status::Passing;
        self.interrupt();
        status
    }

    fn count(&mut self, began: Timestamp, failure: Failure, probe: &Probe) -> Status {
        let excuse = match failure {
            Failure::Starved => Some(Status::Starved),
            Failure::Dead | Failure::Silent => None,
            Failure::Unavailable | Failure::Unclear if !self.patience.excuses_errors => None,
            Failure::Unavailable => Some(Status::Unavailable),
            Failure::Unclear => Some(Status::Unclear),
        };
        self.failures = self.failures.saturating_add(1);
        self.failures_for_restart = if excuse.is_some() { 0 } else { self.failures_for_restart.saturating_add(1) };
        self.excuse = excuse.or(self.excuse).filter(|_| self.failures_for_restart < probe.failures);

        let limit = self.patience.silence;
        let may_be_busy = failure == Failure::Silent && self.silent_since.is_some_and(|since| began < since + limit);

        if self.failures < probe.failures {
            Status::Failing(self.failures)
        } else if self.has_passed {
            self.excuse.unwrap_or(if may_be_busy { Status::Silent(limit) } else { Status::Broken })
        } else {
            Status::NeverPassed
        }
    }
}

impl Status {
    pub(super) const fn verdict(self) -> (Verdict, Option<FaultClass>, Reason) {
        match self {
            Self::Passing => (Verdict::Up, None, Reason::Running),
            Self::Broken => (Verdict::Down, Some(FaultClass::Broken), Reason::ProbeFailed),
            Self::Unavailable => (Verdict::Down, Some(FaultClass::Broken), Reason::WantsHuman),
            Self::Unclear => (Verdict::Down, Some(FaultClass::Broken), Reason::CannotSee),
            Self::Starved => (Verdict::Unknown, Some(FaultClass::Unknown), Reason::HostInDoubt),
            Self::Starting => (Verdict::Unknown, Some(FaultClass::Unknown), Reason::Grace),
            Self::JobPending | Self::Failing(_) | Self::Silent(_) => {
                (Verdict::Unknown, Some(FaultClass::Unknown), Reason::ProbeFailed)
            }
            Self::NeverPassed => (Verdict::Unknown, Some(FaultClass::Unknown), Reason::WantsHuman),
            Self::Unable => (Verdict::Unknown, Some(FaultClass::Unknown), Reason::CannotSee),
        }
    }

    /// The value of the `row` field in `explain --json`.
    pub(super) const fn name(self) -> &'static str {
        match self {
            Self::Passing => "passing",
            Self::Starting => "starting",
            Self::JobPending | Self::Failing(_) | Self::Silent(_) => "failing",
            Self::Broken | Self::Unavailable | Self::Unclear => "broken",
            Self::Starved => "starved",
            Self::NeverPassed => "never-passed",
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
                format!("The probe gets no answer. The service counts as hung once that has lasted {}.", span(limit))
            }
            Self::Broken => format!("The probe has reached its limit of consecutive failures ({threshold})."),
            Self::Unavailable => "The service answers the probe with an error.".into(),
            Self::Unclear => "The probe's command fails while the service's process runs.".into(),
            Self::Starved => "The probe times out while the service's processes cannot run.".into(),
            Self::NeverPassed => {
                "The probe has never passed, so it causes no restart. Check the probe and the service.".into()
            }
            Self::Unable => "The agent cannot run the probe, so a hang would go unnoticed.".into(),
        }
    }
}
