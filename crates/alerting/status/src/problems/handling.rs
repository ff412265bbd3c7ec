//! Says of each kind of problem under which cause it pages, and whether a person must act.

use super::{Kind, Problem, Severity};
use crate::attention::Attention;
use crate::causes::Cause;

impl Cause {
    /// The cause under which a listed problem pages. `None` if it does not page.
    pub fn of_problem(problem: &Problem) -> Option<Self> {
        let degrades = problem.severity > Severity::Notice;
        let cause = match problem.kind {
            Kind::Configuration => Some(Self::ConfigInvalid),
            Kind::ExecutorDown => Some(Self::ExecutorDown),
            Kind::CollectorDown => Some(Self::CollectorDown),
            Kind::WardenDown => Some(Self::WardenDown),
            Kind::Journal => Some(Self::Journal),
            Kind::JournalLost => Some(Self::JournalLost),
            Kind::NoQuorum => Some(Self::NoQuorum),
            Kind::PagesUndelivered => Some(Self::PagesUndelivered),
            Kind::SettingsDamaged | Kind::SettingsRestored => Some(Self::Settings),
            Kind::Stalled => Some(Self::Stalled),
            Kind::TooSlow => Some(Self::TooSlow),
            Kind::Failing | Kind::NoGoodTick | Kind::Blocked => Some(Self::StillDown),
            Kind::CheckFails => degrades.then_some(Self::CheckFails),
            Kind::Credential => degrades.then_some(Self::Credential),
            Kind::K3sConfig => degrades.then_some(Self::K3sConfig),
            Kind::Disk => degrades.then_some(Self::DiskFull),
            Kind::TicksFail => degrades.then_some(Self::TicksFail),
            // These kinds have several causes, so the problem's source names one.
            Kind::Pressure | Kind::Workload => problem.cause.filter(|_| degrades),
            Kind::Post | Kind::Fleet => problem.cause,
            // Only the rollback of a configuration pages, because it takes back the operator's own edit.
            Kind::RolledBack => problem.cause,
            // The operator's own doing.
            Kind::Hold | Kind::Unapplied | Kind::OldVersion => None,
            // The protocol core's clock pages these, unless the operator's intent is shown.
            Kind::Stopped | Kind::Unknown => None,
            // The protocol core pages if one of these gets in the way of a repair.
            Kind::Agent | Kind::TooFewVotes | Kind::Freeze => None,
            Kind::Budget | Kind::Repair | Kind::BadUpdate => None,
            // Only a command sees these.
            Kind::NotSetUp | Kind::NoAccess => None,
            Kind::Starting | Kind::CliChanged | Kind::Idle | Kind::Other => None,
        };
        cause.or((problem.severity == Severity::Error).then_some(Self::Other))
    }
}

impl Attention {
    /// The attention that a problem needs, unless its source knows better.
    pub const fn usual(kind: Kind, severity: Severity) -> Self {
        match (kind, severity) {
            (Kind::Hold | Kind::Stopped, _) => Self::IfUnintended,
            (Kind::Starting | Kind::CliChanged | Kind::SettingsRestored | Kind::Idle, _) => Self::NotNeeded,
            (Kind::OldVersion | Kind::Unapplied, _) => Self::Needed,
            (Kind::Freeze | Kind::TooSlow | Kind::Agent | Kind::TooFewVotes, _) => Self::IfItLasts,
            (Kind::Budget | Kind::BadUpdate, _) | (Kind::Post, Severity::Warning) => Self::IfItLasts,
            (_, Severity::Notice) => Self::IfItLasts,
            _ => Self::Needed,
        }
    }
}
