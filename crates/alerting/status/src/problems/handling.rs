//! Says of each kind of problem under which cause it pages, and whether a person must act.

use super::{Problem, ProblemKind, Severity};
use crate::attention::Attention;
use zeta_bft_alerter::{ListedProblem, Topic};
use zeta_bft_core::protocol::warden::PageCause;

impl Problem {
    /// The problem as a fact for the alerter. `None` if it does not page from the list.
    pub fn to_listed_problem(&self) -> Option<ListedProblem> {
        // The pages of these kinds were released without a reason.
        let omits_reason = matches!(self.kind, ProblemKind::Configuration | ProblemKind::Post | ProblemKind::Fleet);
        let topic = Topic {
            cause: self.page_cause()?.to_string(),
            // A warning about a k3s node is listed under k3s, but its page is about the node.
            subject: if self.kind.is_node_warning() { None } else { self.subject.clone() },
            reason: if omits_reason { None } else { self.key.clone() },
        };
        Some(ListedProblem {
            topic,
            subject: self.subject.clone(),
            key: self.key.clone(),
            affected_items: self.affected_items.clone(),
            is_error: self.severity == Severity::Error,
            since_ms: self.since_ms,
            is_start_known: self.is_start_known,
            is_ending: self.is_ending,
            is_due_to_hold: self.is_due_to_hold,
            is_normal_at_start: self.is_normal_at_start,
        })
    }

    /// The cause under which this problem pages from the list. `None` if it does not. An error whose kind has no cause
    /// pages as `Other`, unless it is about a subject's health.
    pub fn page_cause(&self) -> Option<PageCause> {
        let degrades_node = self.severity > Severity::Notice;
        let cause = match self.kind {
            ProblemKind::Configuration | ProblemKind::RolloutFailed => Some(PageCause::ConfigInvalid),
            ProblemKind::ExecutorDown => Some(PageCause::ExecutorDown),
            ProblemKind::CollectorDown => Some(PageCause::CollectorDown),
            ProblemKind::WardenDown => Some(PageCause::WardenDown),
            ProblemKind::Journal => Some(PageCause::Journal),
            ProblemKind::JournalLost => Some(PageCause::JournalLost),
            ProblemKind::NoQuorum => Some(PageCause::NoQuorum),
            ProblemKind::PagesUndelivered => Some(PageCause::PagesUndelivered),
            ProblemKind::SettingsDamaged | ProblemKind::SettingsLoosened | ProblemKind::SettingsRestored => {
                Some(PageCause::Settings)
            }
            ProblemKind::Stalled => Some(PageCause::Stalled),
            ProblemKind::CrashesOften => Some(PageCause::CrashesOften),
            ProblemKind::TooSlow => Some(PageCause::TooSlow),
            ProblemKind::CheckFails | ProblemKind::Unchecked => degrades_node.then_some(PageCause::CheckFails),
            ProblemKind::Credential => degrades_node.then_some(PageCause::Credential),
            ProblemKind::K3sConfig => degrades_node.then_some(PageCause::K3sConfig),
            ProblemKind::Disk => degrades_node.then_some(PageCause::DiskFull),
            ProblemKind::TicksFail => degrades_node.then_some(PageCause::TicksFail),
            // The problem's source names the cause of these.
            ProblemKind::Pressure | ProblemKind::Workload | ProblemKind::ClusterDns | ProblemKind::K3sCluster => {
                self.cause.filter(|_| degrades_node)
            }
            ProblemKind::Post
            | ProblemKind::Fleet
            | ProblemKind::Idle
            | ProblemKind::RolledBack
            | ProblemKind::UncleanBoot => self.cause,
            ProblemKind::DiskLow | ProblemKind::DiskReadOnly | ProblemKind::UnitFailed => self.cause,
            // The operator has caused these.
            ProblemKind::Hold | ProblemKind::Unapplied | ProblemKind::OldVersion => None,
            ProblemKind::Acknowledged => None,
            // The alerter has a subject's health from the protocol core.
            ProblemKind::Failing
            | ProblemKind::NoGoodTick
            | ProblemKind::Blocked
            | ProblemKind::Stopped
            | ProblemKind::Unknown => return None,
            // The subject is paged if one of these gets in the way of its repair.
            ProblemKind::Agent | ProblemKind::TooFewVotes | ProblemKind::Freeze => None,
            ProblemKind::Budget | ProblemKind::Repair | ProblemKind::BadUpdate => None,
            // It only reports a page that is open.
            ProblemKind::Recovering => None,
            // Only a command sees these.
            ProblemKind::NotSetUp | ProblemKind::NoAccess => None,
            ProblemKind::Starting | ProblemKind::CliChanged | ProblemKind::NoOutput | ProblemKind::Other => None,
        };

        if cause.is_none() && self.severity == Severity::Error { Some(PageCause::Other) } else { cause }
    }
}

impl Attention {
    /// The attention that a problem needs, unless its source knows better.
    pub(crate) const fn default_for(kind: ProblemKind, severity: Severity) -> Self {
        match (kind, severity) {
            (
                ProblemKind::Hold
                | ProblemKind::Acknowledged
                | ProblemKind::Stopped
                | ProblemKind::SettingsLoosened
                | ProblemKind::UncleanBoot,
                _,
            )
            | (ProblemKind::Unchecked, Severity::Notice) => Self::IfUnintended,
            (
                ProblemKind::Starting
                | ProblemKind::CliChanged
                | ProblemKind::SettingsRestored
                | ProblemKind::NoOutput
                | ProblemKind::Idle,
                _,
            ) => Self::NotNeeded,
            (
                ProblemKind::OldVersion
                | ProblemKind::Unapplied
                | ProblemKind::Unchecked
                | ProblemKind::DiskLow
                | ProblemKind::DiskReadOnly
                | ProblemKind::UnitFailed,
                _,
            ) => Self::Needed,
            (
                ProblemKind::Freeze
                | ProblemKind::TooSlow
                | ProblemKind::Agent
                | ProblemKind::TooFewVotes
                | ProblemKind::Recovering,
                _,
            ) => Self::IfItLasts,
            (ProblemKind::Budget | ProblemKind::BadUpdate | ProblemKind::CrashesOften, _)
            | (ProblemKind::Post, Severity::Warning) => Self::IfItLasts,
            (_, Severity::Notice) => Self::IfItLasts,
            _ => Self::Needed,
        }
    }
}
