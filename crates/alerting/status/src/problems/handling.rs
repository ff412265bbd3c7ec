//! Says of each kind of problem under which cause it pages, and whether a person must act.

use super::{Kind, Problem, Severity};
use crate::attention::Attention;
use zeta_bft_alerter::{Listed, Topic};
use zeta_bft_core::protocol::warden::PageCause;

impl Problem {
    /// The problem as a fact for the alerter. `None` if it does not page from the list.
    pub fn listed(&self) -> Option<Listed> {
        let topic = Topic {
            cause: self.page_cause()?.to_string(),
            // A warning about a k3s node is listed under k3s, but its page is about the node.
            subject: self.subject.clone().filter(|_| !self.kind.is_node_warning()),
            // The pages of these kinds were released without a reason.
            reason: self.key.clone().filter(|_| !matches!(self.kind, Kind::Configuration | Kind::Post | Kind::Fleet)),
        };
        Some(Listed {
            topic,
            subject: self.subject.clone(),
            key: self.key.clone(),
            parts: self.parts.clone(),
            is_error: self.severity == Severity::Error,
            since_ms: self.since_ms,
            is_start_known: self.is_start_known,
            is_ending: self.is_ending,
            is_due_to_hold: self.is_due_to_hold,
            is_normal_at_start: self.is_normal_at_start,
        })
    }

    /// The cause under which this problem pages. `None` if it does not page.
    pub fn page_cause(&self) -> Option<PageCause> {
        let degrades = self.severity > Severity::Notice;
        let cause = match self.kind {
            Kind::Configuration => Some(PageCause::ConfigInvalid),
            Kind::ExecutorDown => Some(PageCause::ExecutorDown),
            Kind::CollectorDown => Some(PageCause::CollectorDown),
            Kind::WardenDown => Some(PageCause::WardenDown),
            Kind::Journal => Some(PageCause::Journal),
            Kind::JournalLost => Some(PageCause::JournalLost),
            Kind::NoQuorum => Some(PageCause::NoQuorum),
            Kind::PagesUndelivered => Some(PageCause::PagesUndelivered),
            Kind::SettingsDamaged | Kind::SettingsLoosened | Kind::SettingsRestored => Some(PageCause::Settings),
            Kind::Stalled => Some(PageCause::Stalled),
            Kind::CrashesOften => Some(PageCause::CrashesOften),
            Kind::TooSlow => Some(PageCause::TooSlow),
            Kind::CheckFails => degrades.then_some(PageCause::CheckFails),
            Kind::Credential => degrades.then_some(PageCause::Credential),
            Kind::K3sConfig => degrades.then_some(PageCause::K3sConfig),
            Kind::Disk => degrades.then_some(PageCause::DiskFull),
            Kind::TicksFail => degrades.then_some(PageCause::TicksFail),
            // The problem's source names the cause of these.
            Kind::Pressure | Kind::Workload | Kind::ClusterDns | Kind::K3sCluster => self.cause.filter(|_| degrades),
            Kind::Post | Kind::Fleet | Kind::Idle | Kind::RolledBack | Kind::UncleanBoot => self.cause,
            Kind::DiskLow | Kind::DiskReadOnly | Kind::UnitFailed => self.cause,
            // The operator's own doing.
            Kind::Hold | Kind::Unapplied | Kind::RolloutFailed | Kind::OldVersion | Kind::Unchecked => None,
            Kind::Acknowledged => None,
            // The alerter has a subject's health from the protocol core.
            Kind::Failing | Kind::NoGoodTick | Kind::Blocked | Kind::Stopped | Kind::Unknown => return None,
            // The subject is paged if one of these gets in the way of its repair.
            Kind::Agent | Kind::TooFewVotes | Kind::Freeze => None,
            Kind::Budget | Kind::Repair | Kind::BadUpdate => None,
            // It only reports a page that is open.
            Kind::Recovering => None,
            // Only a command sees these.
            Kind::NotSetUp | Kind::NoAccess => None,
            Kind::Starting | Kind::CliChanged | Kind::NoOutput | Kind::Other => None,
        };
        cause.or((self.severity == Severity::Error).then_some(PageCause::Other))
    }
}

impl Attention {
    /// The attention that a problem needs, unless its source knows better.
    pub const fn usual(kind: Kind, severity: Severity) -> Self {
        match (kind, severity) {
            (Kind::Hold | Kind::Acknowledged | Kind::Stopped | Kind::SettingsLoosened | Kind::UncleanBoot, _)
            | (Kind::Unchecked, Severity::Notice) => Self::IfUnintended,
            (Kind::Starting | Kind::CliChanged | Kind::SettingsRestored | Kind::NoOutput | Kind::Idle, _) => {
                Self::NotNeeded
            }
            (
                Kind::OldVersion
                | Kind::Unapplied
                | Kind::Unchecked
                | Kind::DiskLow
                | Kind::DiskReadOnly
                | Kind::UnitFailed,
                _,
            ) => Self::Needed,
            (Kind::Freeze | Kind::TooSlow | Kind::Agent | Kind::TooFewVotes | Kind::Recovering, _) => Self::IfItLasts,
            (Kind::Budget | Kind::BadUpdate | Kind::CrashesOften, _) | (Kind::Post, Severity::Warning) => {
                Self::IfItLasts
            }
            (_, Severity::Notice) => Self::IfItLasts,
            _ => Self::Needed,
        }
    }
}
