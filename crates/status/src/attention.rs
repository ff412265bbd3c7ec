//! Decides whether a person must act on a problem. Pages, `status` and `explain` show this as "Action".

use crate::health::{Assessment, FirstTick, Health};
use crate::problems::{Kind, Severity};
use crate::runbooks::progress;
use crate::site::Site;
use serde::{Deserialize, Serialize};
use zeta_bft_core::protocol::evidence::{Reason, closed_set};
use zeta_bft_core::protocol::policy::Mode;
use zeta_bft_core::protocol::statement::{ActionKind, Outcome, StateName};
use zeta_bft_core::protocol::warden::gate::WAITS_FOR_SLOT;
use zeta_bft_core::wire::v1::{QuorumView, SubjectView};

closed_set!(
    #[derive(Serialize, Deserialize)]
    Attention {
        NotNeeded = "none",
        /// A repair is under way.
        NotYet = "not_yet",
        /// The operator caused the problem.
        IfUnintended = "if_unintended",
        /// The problem may pass by itself, or with a retry.
        IfItLasts = "if_it_lasts",
        Needed = "needed",
    }
);

impl Attention {
    pub const fn text(self) -> &'static str {
        match self {
            Self::NotNeeded => "none needed",
            Self::NotYet => "none yet; zeta-bft is repairing it",
            Self::IfUnintended => "none, if this is intended",
            Self::IfItLasts => "a person must act if this lasts",
            Self::Needed => "a person must act",
        }
    }

    /// The attention that a problem needs, unless its source knows better.
    pub const fn usual(kind: Kind, severity: Severity) -> Self {
        match (kind, severity) {
            (Kind::Hold | Kind::Stopped, _) => Self::IfUnintended,
            (Kind::Starting | Kind::CliChanged | Kind::Idle, _) => Self::NotNeeded,
            (Kind::OldVersion | Kind::Unapplied, _) => Self::Needed,
            (Kind::Freeze | Kind::TooSlow | Kind::Agent | Kind::TooFewVotes, _) => Self::IfItLasts,
            (Kind::Budget | Kind::BadUpdate, _) | (Kind::Post, Severity::Warning) => Self::IfItLasts,
            (_, Severity::Notice) => Self::IfItLasts,
            _ => Self::Needed,
        }
    }

    /// The attention that a subject needs, given its health and its repair.
    pub fn of_subject(view: &QuorumView, subject: &SubjectView, found: Assessment, site: &Site) -> Self {
        use Reason::{Quota, VendorDown, VendorSilent};

        let by_runbooks = progress::attention(&site.runbooks, view, subject);
        if let Some(attention) = by_runbooks.filter(|_| site.executor_down.is_none()) {
            return attention;
        }

        match (found.health, found.reason) {
            (_, Some(Reason::NotFound | Reason::WantsHuman)) => Self::Needed,
            (Health::Ok, Some(reason)) if reason.calls_human() => Self::Needed,
            (Health::Ok, _) => Self::NotNeeded,
            _ if found.first_tick == Some(FirstTick::Running) => Self::NotNeeded,
            (Health::Stopped, _) if was_stopped_by_repair(subject) => Self::Needed,
            (Health::Stopped, _) | (_, Some(Reason::Disabled | Reason::Masked)) => Self::IfUnintended,
            (Health::Blocked, Some(Quota | VendorDown | VendorSilent)) => Self::IfItLasts,
            (Health::Blocked, _) => Self::Needed,
            (Health::Unknown, _) => Self::IfItLasts,
            (Health::Failing, _) => Self::of_failing(view, subject, site),
        }
    }

    fn of_failing(view: &QuorumView, subject: &SubjectView, site: &Site) -> Self {
        let is_observing = view.mode == Mode::Observe.as_str();
        if is_observing || site.executor_down.is_some() || subject.margin < 0 {
            return Self::Needed;
        }

        let is_paused = matches!(subject.held_by.as_deref(), Some("ladder" | "budget"));
        let last = subject.last_action.as_ref().filter(|last| last.episode == subject.episode);
        let was_aborted = last.is_some_and(|last| last.outcome == Outcome::Aborted.as_str());
        match StateName::from_word(&subject.state) {
            _ if is_paused && subject.deadline_ms.is_some() => Self::IfItLasts,
            Some(StateName::Held | StateName::AwaitingApproval) => Self::Needed,
            Some(StateName::Healthy | StateName::Operator | StateName::Frozen) => Self::IfItLasts,
            _ if was_aborted || subject.reason.as_deref() == Some(WAITS_FOR_SLOT) => Self::IfItLasts,
            _ => Self::NotYet,
        }
    }
}

fn was_stopped_by_repair(subject: &SubjectView) -> bool {
    let last = subject.last_action.as_ref().and_then(|last| ActionKind::from_word(&last.action));
    matches!(last, Some(ActionKind::Stop | ActionKind::CopyAside))
}
