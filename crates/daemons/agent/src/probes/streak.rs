//! Turns a series of probe outcomes into a verdict, without I/O.
//!
//! A service counts as broken only if this agent has seen its probe pass at least once, even before a reboot. Otherwise
//! a wrong port or a command blocked by the sandbox would look like a fault, and a healthy service could be restarted.

use super::outcome::Outcome;
use zeta_bft_config::probe::Probe;
use zeta_bft_core::protocol::evidence::{FaultClass, Reason, Verdict};

/// The service's status according to the probes so far.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Status {
    Passing,
    /// The probe fails, but within the grace period or during a reload.
    Starting,
    /// The probe has failed this many times in a row, which is still below the threshold.
    Failing(u32),
    Broken,
    /// The failure threshold is reached, but the probe has never passed, so it may be misconfigured.
    NeverPassed,
    Unable,
}

#[derive(Debug)]
pub(super) struct Streak {
    failures: u32,
    has_passed: bool,
}

impl Streak {
    pub(super) fn new(has_passed: bool) -> Self {
        Self { failures: 0, has_passed }
    }

    pub(super) fn has_passed(&self) -> bool {
        self.has_passed
    }

    /// Resets the failure count, because the unit was restarted, stopped, frozen or reloaded.
    pub(super) fn interrupt(&mut self) {
        self.failures = 0;
    }

    pub(super) fn is_broken(&self, probe: &Probe) -> bool {
        self.has_passed && self.failures >= probe.failures
    }

    /// Records one outcome and returns the new status. `excused` means that failures are expected now, for example
    /// during the grace period after a start. An excused failure resets the failure count.
    pub(super) fn record(&mut self, outcome: &Outcome, excused: bool, probe: &Probe) -> Status {
        let counts = matches!(outcome, Outcome::Failed(_)) && !excused;
        self.failures = if counts { self.failures.saturating_add(1) } else { 0 };
        self.has_passed |= *outcome == Outcome::Passed;
        match outcome {
            Outcome::Passed => Status::Passing,
            Outcome::Unable(_) => Status::Unable,
            Outcome::Failed(_) if excused => Status::Starting,
            Outcome::Failed(_) if self.failures < probe.failures => Status::Failing(self.failures),
            Outcome::Failed(_) if self.has_passed => Status::Broken,
            Outcome::Failed(_) => Status::NeverPassed,
        }
    }
}

impl Status {
    pub(super) const fn verdict(self) -> (Verdict, Option<FaultClass>, Reason) {
        let reason = match self {
            Self::Passing => return (Verdict::Up, None, Reason::Running),
            Self::Broken => return (Verdict::Down, Some(FaultClass::Broken), Reason::ProbeFailed),
            Self::Starting => Reason::Grace,
            Self::Failing(_) => Reason::ProbeFailed,
            Self::NeverPassed => Reason::WantsHuman,
            Self::Unable => Reason::CannotSee,
        };
        (Verdict::Unknown, Some(FaultClass::Unknown), reason)
    }

    /// The value of the `row` field in `explain --json`.
    pub(super) const fn name(self) -> &'static str {
        match self {
            Self::Passing => "passing",
            Self::Starting => "starting",
            Self::Failing(_) => "failing",
            Self::Broken => "broken",
            Self::NeverPassed => "never-passed",
            Self::Unable => "cannot-run",
        }
    }

    pub(super) fn describe(self, probe: &Probe) -> String {
        let threshold = probe.failures;
        match self {
            Self::Passing => "The probe passes.".into(),
            Self::Starting => format!(
                "The probe fails, which does not count during a reload or within {} of a start.",
                humantime::format_duration(probe.grace)
            ),
            Self::Failing(count) => format!("The probe fails (failure {count} of {threshold} before a repair)."),
            Self::Broken => format!("The probe has reached its limit of consecutive failures ({threshold})."),
            Self::NeverPassed => "The probe has never passed, so it may be misconfigured and causes no restart. Check \
                                  the probe and the service."
                .into(),
            Self::Unable => "The agent cannot run the probe, so a hang would go unnoticed.".into(),
        }
    }
}
