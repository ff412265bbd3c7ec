//! The table of page causes: how urgent each is, how long it must last, how often it is repeated, and what ends it.
//!
//! docs/paging-reference.md has this table for operators.

use super::facts::AlerterSettings;
use super::notice::{PageSeverity, Topic};
use std::time::Duration;
use zeta_bft_core::protocol::evidence::Reason;
use zeta_bft_core::protocol::warden::PageCause;
use zeta_bft_core::protocol::warden::facts::RunHistory;

/// No error waits longer than this for its page.
pub(crate) const ERROR_WAIT: Duration = Duration::from_mins(5);
/// How long a problem must be over before its page is resolved, unless the table says otherwise.
pub const DEFAULT_CALM: Duration = Duration::from_secs(10);
/// Long enough for a blocked persona to try again twice, at the default tick interval.
const VENDOR_WAIT: Duration = Duration::from_mins(4);
/// How long voters may disagree. One may probe later than the others, or may have just started.
pub(crate) const MAX_DISAGREEMENT: Duration = Duration::from_secs(60);
/// Longer than the default `pair_freeze`, which ends by itself.
const FREEZE_WAIT: Duration = Duration::from_secs(70);
/// How long a subject may stay stopped by the operator before it pages.
const STOP_WAIT: Duration = Duration::from_hours(1);
/// The reminders of a critical page slow down to this interval.
const SLOWEST_REPEAT: Duration = Duration::from_hours(8);
pub const DAY: Duration = Duration::from_hours(24);

/// The problem key of a configuration whose only error is that `zeta-bft apply` has not signed its roster yet.
pub const AWAITS_APPLY: &str = "awaits_apply";

/// The problem key of settings that only the operator can repair.
pub const DAMAGED: &str = "damaged";

/// The evidence that a problem is over. In each case, its condition must also be gone.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum EndEvidence {
    /// The subject works. All such causes of one subject are about one outage.
    SubjectWorks,
    /// The protocol core's facts show it.
    Warden,
    /// The problem is no longer listed. If it is about a subject, that subject must also work.
    Unlisted,
    /// As for `Unlisted`, and a quorum of agents has checked for the warning without finding it.
    Checked,
    /// Enough guard posts are staffed.
    Staffed,
}

/// The times between a page and its reminders. Each is twice the one before, up to `longest`.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct RepeatSchedule {
    first: Duration,
    longest: Duration,
}

impl RepeatSchedule {
    const fn every(time: Duration) -> Self {
        Self { first: time, longest: time }
    }

    /// The time until the next reminder, once this many have been sent.
    pub fn interval_after(self, reminders: u32) -> Duration {
        self.first.saturating_mul(2_u32.saturating_pow(reminders)).min(self.longest)
    }
}

/// When a cause pages, repeats and resolves.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct PageRule {
    pub severity: PageSeverity,
    /// How long the condition must last before it pages.
    pub wait: Duration,
    pub repeat: RepeatSchedule,
    pub end_evidence: EndEvidence,
    /// How long the end must hold.
    pub calm: Duration,
    /// Set if each page lists all parts of the problem. A part that the last page lacked is news once that is this old.
    pub list_update_interval: Option<Duration>,
}

/// A cause, and the circumstances that select its rule.
#[derive(Clone, Copy, Debug)]
pub struct RuleSelector<'a> {
    pub cause: PageCause,
    pub has_subject: bool,
    pub is_persona: bool,
    /// The page's reason, or the problem's key.
    pub detail: Option<&'a str>,
    /// Whether the problem is listed as an error.
    pub is_error: bool,
}

/// How often a cause repeats if reminders do not slow down.
#[derive(Clone, Copy, PartialEq, Eq)]
enum RepeatPace {
    /// Every `page_interval`.
    Hourly,
    Daily,
}

/// A row of the table of causes: the severity, the wait before the first page, the pace of repeats, and what ends it.
struct BaseRule(PageSeverity, Duration, RepeatPace, EndEvidence);

impl Topic {
    /// The subject, if the alert is about its outage. All such alerts of one subject are one problem.
    pub fn outage_subject(&self) -> Option<&str> {
        let cause = self.known_cause()?;
        let is_outage = RuleSelector::new(cause, true).end_evidence() == EndEvidence::SubjectWorks;
        if is_outage { self.subject.as_deref() } else { None }
    }
}

impl RuleSelector<'_> {
    pub const fn new(cause: PageCause, has_subject: bool) -> Self {
        Self { cause, has_subject, is_persona: false, detail: None, is_error: false }
    }

    /// Looks up the cause's rule, and applies the settings to it.
    ///
    /// Whatever its base rule says, an error is critical, waits at most [`ERROR_WAIT`], and repeats like any critical
    /// page. A first page about a fault never takes longer than a repeat.
    pub fn rule(self, settings: &AlerterSettings) -> PageRule {
        let BaseRule(severity, wait, pace, end_evidence) = match self.base_rule(settings.fleet_wait) {
            BaseRule(_, wait, _, end_evidence) if self.is_error => {
                BaseRule(PageSeverity::Critical, wait.min(ERROR_WAIT), RepeatPace::Hourly, end_evidence)
            }
            rule => rule,
        };

        let interval = settings.timing.page_interval;
        let wait = if self.cause == PageCause::StillStopped { wait } else { wait.min(interval) };
        let repeat = match (pace, severity) {
            (RepeatPace::Hourly, _) if settings.has_fixed_repeats => RepeatSchedule::every(interval),
            (RepeatPace::Hourly, PageSeverity::Critical) => {
                RepeatSchedule { first: interval, longest: interval.max(SLOWEST_REPEAT) }
            }
            (RepeatPace::Hourly, PageSeverity::Warning) | (RepeatPace::Daily, _) => {
                RepeatSchedule::every(interval.max(DAY))
            }
        };
        let list_update = (self.cause == PageCause::UnitFailed).then_some(interval.min(Duration::from_hours(1)));
        PageRule { severity, wait, repeat, end_evidence, calm: self.calm_time(), list_update_interval: list_update }
    }

    pub fn end_evidence(self) -> EndEvidence {
        let BaseRule(_, _, _, end) = self.base_rule(Duration::ZERO);
        end
    }

    /// Whether the cause pages at most once a day, even if it ends and returns in between.
    pub(crate) const fn is_once_a_day(self) -> bool {
        matches!(self.cause, PageCause::UncleanBoot)
    }

    /// How long a problem with this cause must be over before its page is resolved.
    const fn calm_time(self) -> Duration {
        match self.cause {
            PageCause::TooSlow | PageCause::CostLimit => Duration::from_mins(3),
            PageCause::PostsUnstaffed => Duration::from_mins(1),
            // A new warden needs up to 40 s to find that the executor keeps exiting.
            PageCause::ExecutorDown => Duration::from_mins(1),
            // A new warden needs this long to count them again.
            PageCause::CrashesOften => RunHistory::CRASH_WINDOW,
            _ => DEFAULT_CALM,
        }
    }

    fn is_persona_blocked_by(self, reasons: &[Reason]) -> bool {
        let Some(reason) = self.detail.and_then(Reason::from_word) else { return false };
        self.is_persona && reasons.contains(&reason)
    }

    /// The table of causes: each one's rule, before the settings are applied. `fleet_wait` is `page_after` in
    /// `[fleet]`.
    fn base_rule(self, fleet_wait: Duration) -> BaseRule {
        use EndEvidence::{Checked, Staffed, SubjectWorks, Unlisted, Warden};
        use PageSeverity::{Critical, Warning};
        use RepeatPace::{Daily, Hourly};

        const AT_ONCE: Duration = Duration::ZERO;
        const TRANSIENT: &[Reason] =
            &[Reason::VendorDown, Reason::VendorSilent, Reason::TickHollow, Reason::TickTimeout];
        let seconds = Duration::from_secs;
        let minutes = Duration::from_mins;
        let outage_rule = |severity, wait| BaseRule(severity, wait, Hourly, SubjectWorks);

        match self.cause {
            // The node.
            PageCause::ConfigInvalid if self.detail == Some(AWAITS_APPLY) => {
                BaseRule(Warning, minutes(10), Hourly, Unlisted)
            }
            PageCause::ConfigInvalid => BaseRule(Warning, seconds(10), Hourly, Unlisted),
            PageCause::DiskFull | PageCause::JournalLost => BaseRule(Critical, seconds(10), Hourly, Unlisted),
            // The warden is checked once a minute, so this takes three failed checks in a row.
            PageCause::WardenDown => BaseRule(Critical, seconds(90), Hourly, Unlisted),
            PageCause::ExecutorDown | PageCause::CollectorDown => BaseRule(Critical, minutes(2), Hourly, Unlisted),
            PageCause::NoQuorum if !self.has_subject => BaseRule(Critical, ERROR_WAIT, Hourly, Unlisted),
            PageCause::PagesUndelivered | PageCause::Other => BaseRule(Critical, ERROR_WAIT, Hourly, Unlisted),
            PageCause::TooSlow => BaseRule(Warning, minutes(3), Daily, Unlisted),
            PageCause::UncleanBoot => BaseRule(Warning, AT_ONCE, Daily, Unlisted),
            PageCause::Journal | PageCause::JournalWaits => BaseRule(Critical, AT_ONCE, Hourly, Warden),
            PageCause::MassAccusation | PageCause::MutualAccusation => BaseRule(Warning, FREEZE_WAIT, Hourly, Warden),
            PageCause::Dissent => BaseRule(Warning, MAX_DISAGREEMENT, Daily, Warden),

            // What the agents find on a node that still works.
            PageCause::Credential | PageCause::K3sConfig => BaseRule(Warning, minutes(1), Daily, Checked),
            // If `disk_full` or `eviction_near` is due for the same disk, it is listed within this wait.
            PageCause::DiskLow => BaseRule(Warning, minutes(1), Daily, Checked),
            // An operator may remount it for a moment.
            PageCause::DiskReadOnly => BaseRule(Warning, minutes(1), Daily, Checked),
            PageCause::UnitFailed => BaseRule(Warning, AT_ONCE, Daily, Checked),
            PageCause::CheckFails => BaseRule(Warning, ERROR_WAIT, Daily, Checked),
            PageCause::NodeCondition => BaseRule(Critical, AT_ONCE, Daily, Checked),
            PageCause::EvictionNear
            | PageCause::Workload
            | PageCause::PodsUnreadable
            | PageCause::ClusterDns
            | PageCause::K3sTunnel
            | PageCause::K3sPeer => BaseRule(Warning, AT_ONCE, Daily, Checked),

            // Personas and guard posts.
            PageCause::TicksFail => BaseRule(Critical, ERROR_WAIT, Hourly, Unlisted),
            // If the damage blocks the persona, that page comes first and says all of this.
            PageCause::Settings if self.detail == Some(DAMAGED) => BaseRule(Warning, seconds(10), Daily, Unlisted),
            PageCause::Stalled | PageCause::Settings | PageCause::CostLimit => {
                BaseRule(Warning, AT_ONCE, Daily, Unlisted)
            }
            PageCause::PostsUnstaffed if self.is_error => BaseRule(Critical, seconds(10), Hourly, Staffed),
            PageCause::PostsUnstaffed => BaseRule(Warning, VENDOR_WAIT, Hourly, Staffed),
            // After even a brief outage, a persona stays with the other vendor for `min_stay`.
            PageCause::FewVendors => BaseRule(Warning, minutes(15), Daily, Staffed),
            PageCause::Environment if self.is_persona_blocked_by(TRANSIENT) => outage_rule(Warning, VENDOR_WAIT),
            PageCause::Environment if self.is_persona_blocked_by(&[Reason::Quota]) => outage_rule(Warning, AT_ONCE),
            // It has never worked, and an installer may be about to bring its CLI.
            PageCause::Environment if self.is_persona_blocked_by(&[Reason::TickNotStarted]) => {
                BaseRule(Warning, minutes(2), Daily, SubjectWorks)
            }
            PageCause::Environment if self.is_persona_blocked_by(&[Reason::NetworkDown]) => {
                outage_rule(Critical, VENDOR_WAIT)
            }
            // Its tool calls all fail, as they also do during a brief outage of something that they use.
            PageCause::Environment if self.is_persona_blocked_by(&[Reason::TickFailed]) => {
                outage_rule(Critical, minutes(2))
            }
            // If the warden sees the full disk too, its one page comes first and names every persona.
            PageCause::Environment if self.is_persona_blocked_by(&[Reason::DiskFull]) => {
                outage_rule(Critical, seconds(15))
            }

            // k3s is about to exit. The page for the copy of its datastore then says all of this.
            PageCause::Environment if self.detail == Some(Reason::Datastore.as_str()) => {
                outage_rule(Critical, seconds(30))
            }

            // A subject is down.
            PageCause::Environment
            | PageCause::Failing
            | PageCause::WantsHuman
            | PageCause::StillDown
            | PageCause::CrashLoop
            | PageCause::LadderPage
            | PageCause::LadderSpent
            | PageCause::BudgetSpent
            | PageCause::ApprovalWanted
            | PageCause::LeftStopped
            | PageCause::CopiedAside
            | PageCause::NotAsked
            | PageCause::KeptFromAnswering
            | PageCause::Equivocation => outage_rule(Critical, AT_ONCE),
            PageCause::NoQuorum | PageCause::Unheard | PageCause::Aborted => outage_rule(Critical, MAX_DISAGREEMENT),
            // A busy systemd reports a restart late. Until then, the old process is silent and has no statistics.
            PageCause::CpuTimeUnknown => outage_rule(Critical, minutes(1)),
            PageCause::NoVote => outage_rule(Critical, ERROR_WAIT),
            // The agents cannot see any unit while systemd reloads.
            PageCause::Unconfirmed => outage_rule(Warning, minutes(1)),
            PageCause::CrashesOften => BaseRule(Warning, AT_ONCE, Daily, Unlisted),
            PageCause::StillStopped => BaseRule(Warning, STOP_WAIT, Daily, Warden),

            // Runbooks.
            PageCause::RunbookApproval | PageCause::RunbookFailed | PageCause::RunbookUndoFailed => {
                outage_rule(Critical, AT_ONCE)
            }
            PageCause::K3sConfigRolledBack | PageCause::K3sRolledBack => BaseRule(Warning, AT_ONCE, Daily, Unlisted),

            // The fleet.
            PageCause::FleetWait => outage_rule(Critical, fleet_wait),
            PageCause::FleetCertificate => outage_rule(Warning, fleet_wait),
            PageCause::FleetBreaker
            | PageCause::FleetStale
            | PageCause::FleetSlotStuck
            | PageCause::FleetEtcdAlarm
            | PageCause::FleetProcess
            | PageCause::FleetUnreachable => BaseRule(Critical, AT_ONCE, Hourly, Warden),
            PageCause::FleetEtcdMember => BaseRule(Warning, AT_ONCE, Hourly, Warden),
            PageCause::FleetCredential => BaseRule(Warning, AT_ONCE, Daily, Warden),
        }
    }
}
