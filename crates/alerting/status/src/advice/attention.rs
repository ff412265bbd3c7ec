//! Decides whether a person must act on a subject.

use crate::attention::Attention;
use crate::health::{Assessment, FirstTick, Health};
use crate::runbooks::progress;
use crate::site::Site;
use zeta_bft_core::protocol::evidence::Reason;
use zeta_bft_core::protocol::policy::Mode;
use zeta_bft_core::protocol::statement::{ActionKind, Outcome, StateName};
use zeta_bft_core::protocol::warden::gate::WAITS_FOR_SLOT;
use zeta_bft_core::wire::v1::{QuorumView, SubjectView};

impl Attention {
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
            Some(StateName::Held | StateName::AwaitingApproval | StateName::Operator) => Self::Needed,
            Some(StateName::Healthy | StateName::Frozen) => Self::IfItLasts,
            _ if was_aborted || subject.reason.as_deref() == Some(WAITS_FOR_SLOT) => Self::IfItLasts,
            _ => Self::NotYet,
        }
    }
}

fn was_stopped_by_repair(subject: &SubjectView) -> bool {
    let last = subject.last_action.as_ref().and_then(|last| ActionKind::from_word(&last.action));
    matches!(last, Some(ActionKind::Stop | ActionKind::CopyAside))
}
