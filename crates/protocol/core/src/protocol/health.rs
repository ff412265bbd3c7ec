//! Combines the agents' verdicts into the health that a quorum reports. The warden takes that as evidence for the health
//! that it pages and shows, in [`super::warden::facts`]. An agent's unverified view shows it as it is.
//!
//! * Every vendor counts, also the subject's own, because any q vendors include a correct one.
//! * A quorum that reports a fault wins over a quorum that reports none.
//! * Otherwise the subject has the best health that a quorum's verdicts reach.

use super::evidence::{Attestation, Reason, closed_set};
use super::meaning::VerdictMeaning;
use super::policy::SubjectPolicy;
use super::types::VendorId;

/// A subject's health according to the agents. The variants up to `FirstTickFailed` are UP verdicts, the best first.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum ReportedHealth {
    Works,
    Runs,
    Unverified,
    FirstTickRuns,
    FirstTickFailed,
    Failing,
    Blocked,
    Stopped,
    Unknown,
}

impl ReportedHealth {
    const UP: [Self; 5] = [Self::Works, Self::Runs, Self::Unverified, Self::FirstTickRuns, Self::FirstTickFailed];
    const DOWN: [Self; 3] = [Self::Failing, Self::Blocked, Self::Stopped];

    /// The health according to one agent's verdict. `has_process` says whether the subject's unit has a process.
    pub const fn from_meaning(meaning: VerdictMeaning, has_process: bool) -> Self {
        match meaning {
            VerdictMeaning::Works => Self::Works,
            VerdictMeaning::Runs => Self::Runs,
            VerdictMeaning::Unverified => Self::Unverified,
            VerdictMeaning::FirstTickRuns => Self::FirstTickRuns,
            VerdictMeaning::FirstTickFailed => Self::FirstTickFailed,
            VerdictMeaning::Failed
            | VerdictMeaning::AnswersWithError
            | VerdictMeaning::DeadOrBusy
            | VerdictMeaning::Unexplained
            | VerdictMeaning::NeedsOperator
            | VerdictMeaning::NeedsRenewal
            | VerdictMeaning::Restarting
            | VerdictMeaning::HostInDoubt
            | VerdictMeaning::LeftDown => Self::Failing,
            VerdictMeaning::Blocked | VerdictMeaning::DependencyFailed => Self::Blocked,
            VerdictMeaning::Unguarded if has_process => Self::Unknown,
            VerdictMeaning::Unguarded | VerdictMeaning::Stopped => Self::Stopped,
            VerdictMeaning::Unseen | VerdictMeaning::Undecided => Self::Unknown,
        }
    }

    /// The health that a quorum agrees on, or `Unknown` if there is none. If a quorum reports the subject down, it must
    /// agree on how. Otherwise the result is the best UP health that a quorum's reports reach or exceed.
    ///
    /// `has_quorum` must return whether the reports of a quorum of vendors pass the test that it is given.
    pub(crate) fn agreed_by_quorum(has_quorum: impl Fn(&dyn Fn(Self) -> bool) -> bool) -> Self {
        let agreed = if has_quorum(&|report| Self::DOWN.contains(&report)) {
            Self::DOWN.into_iter().find(|health| has_quorum(&|report| report == *health))
        } else {
            Self::UP.into_iter().find(|health| has_quorum(&|report| report <= *health))
        };
        agreed.unwrap_or(Self::Unknown)
    }

    /// Whether the subject is UP, and is not a persona whose every tick has failed.
    pub(crate) fn is_up(self) -> bool {
        self < Self::FirstTickFailed
    }
}

closed_set!(
    /// Whether a subject is working, as it is shown. It is independent of the repair state, the mode and holds.
    #[derive(Default)]
    Health {
        Ok = "ok",
        /// Crashed, hung, crash-looping, or its ticks or probes fail.
        Failing = "failing",
        /// An external cause stops the subject from working: quota, login, vendor, network, disk or a dependency.
        Blocked = "blocked",
        /// The operator stopped, masked, removed or froze (`systemctl freeze`) the unit.
        Stopped = "stopped",
        /// The operator has paused the persona's ticks, and its wrapper runs.
        Paused = "paused",
        /// Too few vendors agree to form a quorum, or the persona has had no successful tick yet.
        #[default]
        Unknown = "unknown",
    }
);

impl From<ReportedHealth> for Health {
    fn from(report: ReportedHealth) -> Self {
        use ReportedHealth::{FirstTickFailed, FirstTickRuns, Runs, Unknown, Unverified, Works};
        match report {
            Works | Runs | FirstTickRuns | FirstTickFailed => Self::Ok,
            ReportedHealth::Failing => Self::Failing,
            ReportedHealth::Blocked => Self::Blocked,
            ReportedHealth::Stopped => Self::Stopped,
            Unverified | Unknown => Self::Unknown,
        }
    }
}

closed_set!(
    /// Why a persona has had no successful tick yet.
    FirstTick {
        Running = "running",
        /// Every tick has failed, but there are not yet enough failures for agents to report the persona as broken.
        Failed = "failed",
    }
);

/// A subject's health and the evidence for it.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct HealthAssessment {
    pub health: Health,
    /// The cause, if a quorum of vendors names the same one, or the service manager shows it.
    pub reason: Option<Reason>,
    /// The number of vendors that report this health. It is 0 if the warden has it from another source.
    pub vendors: usize,
    /// Set if health is unknown only because the persona has had no successful tick since its wrapper started.
    pub first_tick: Option<FirstTick>,
}

/// What one agent's verdict adds to a subject's health.
#[derive(Clone, Copy, Debug)]
pub struct HealthReport<'a> {
    pub vendor: &'a VendorId,
    pub health: ReportedHealth,
    pub reason: Reason,
}

impl<'a> HealthReport<'a> {
    pub fn new(vendor: &'a VendorId, subject: &SubjectPolicy, verdict: &Attestation, has_process: bool) -> Self {
        let health = ReportedHealth::from_meaning(subject.verdict_meaning(verdict), has_process);
        Self { vendor, health, reason: verdict.reason }
    }
}

/// The number of distinct vendors whose report passes `test`.
fn count_vendors(reports: &[HealthReport<'_>], test: impl Fn(&HealthReport<'_>) -> bool) -> usize {
    let is_first_of_vendor = |(index, report): &(usize, &HealthReport<'_>)| {
        test(report) && !reports[..*index].iter().any(|earlier| earlier.vendor == report.vendor && test(earlier))
    };
    reports.iter().enumerate().filter(is_first_of_vendor).count()
}

/// The health on which `quorum` vendors agree.
pub(crate) fn agreed_health(reports: &[HealthReport<'_>], quorum: usize) -> ReportedHealth {
    ReportedHealth::agreed_by_quorum(|test| count_vendors(reports, |report| test(report.health)) >= quorum)
}

impl HealthAssessment {
    /// The health on which `quorum` vendors agree, and its reason if as many agree on that too.
    pub fn tally(reports: &[HealthReport<'_>], quorum: usize) -> Self {
        let agreed = agreed_health(reports, quorum);
        let health = Health::from(agreed);
        let supports = |report: &HealthReport<'_>| Health::from(report.health) == health;
        let is_agreed =
            |reason: &Reason| count_vendors(reports, |report| supports(report) && report.reason == *reason) >= quorum;

        let reason = reports.iter().map(|report| report.reason).filter(is_agreed).min();
        let vendors = count_vendors(reports, supports);
        let first_tick = match agreed {
            ReportedHealth::FirstTickRuns => FirstTick::Running,
            ReportedHealth::FirstTickFailed => FirstTick::Failed,
            _ => return Self { health, reason, vendors, first_tick: None },
        };
        Self { health: Health::Unknown, reason, vendors, first_tick: Some(first_tick) }
    }

    /// Whether the subject is known not to work.
    pub fn is_down(self) -> bool {
        matches!(self.health, Health::Failing | Health::Blocked | Health::Stopped)
            || self.first_tick == Some(FirstTick::Failed)
    }

    /// Whether the subject is a persona whose CLI is not installed yet: it has never worked, or npm is still running.
    pub fn awaits_cli(self) -> bool {
        self.health == Health::Blocked && self.reason == Some(Reason::TickNotStarted)
    }

    /// Whether the agents ask for a person, even if the subject works.
    pub fn asks_for_person(self) -> bool {
        self.reason.is_some_and(Reason::calls_human)
    }

    /// Whether the agents report a fault or ask for a person, or the persona's ticks have all failed.
    pub fn has_fault(self) -> bool {
        matches!(self.health, Health::Failing | Health::Blocked)
            || self.asks_for_person()
            || self.first_tick == Some(FirstTick::Failed)
    }

    /// Changes `Failing` to `Stopped`, for a unit that is known to be suspended with `systemctl freeze`. Agents can
    /// mistake such a unit for a failing one, because systemd before version 256 sends no D-Bus signal for a freeze.
    pub fn with_frozen_unit(self) -> Self {
        if self.health != Health::Failing {
            return self;
        }
        Self { health: Health::Stopped, reason: Some(Reason::FrozenUnit), ..self }
    }
}
