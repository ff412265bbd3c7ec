//! Reports whether the cause of an earlier page persists, and whether the warden is able to repair. Votes and repairs
//! do not depend on this module.
//!
//! A cause ends only on evidence of recovery. Silence, a hold, a stopped unit or a warden restart is not such evidence.

use super::{PageCause, State, Subject, Warden};
use crate::protocol::codec::StatementCodec;
use crate::protocol::evidence::{FaultClass, Reason};
use crate::protocol::types::{SubjectName, VendorId};

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum CauseState {
    /// The problem that caused the page still exists. Carries the fault reason, if a quorum agrees on one.
    Lasts(Option<Reason>),
    Unknown,
    Ended,
}

impl<C: StatementCodec> Warden<C> {
    /// Whether the cause of a page persists. It is `Unknown` for a cause that the core does not page for.
    pub fn cause_state(&self, cause: PageCause, subject: Option<&SubjectName>) -> CauseState {
        if cause.is_only_listed() || !self.booted || self.journal_trouble().is_some() {
            return CauseState::Unknown;
        }

        let mut problems = self.ongoing_problems();
        if let Some((_, reason)) = problems.find(|((ongoing, name, _), _)| *ongoing == cause && Some(name) == subject) {
            return CauseState::Lasts(reason);
        }
        let state = subject.and_then(|name| self.subjects.get(name)).map(|subject| &subject.state);
        if cause == PageCause::Unconfirmed && matches!(state, Some(State::Unconfirmed { .. })) {
            return CauseState::Lasts(None);
        }

        let ended = match (cause, subject) {
            (PageCause::NoVote | PageCause::Equivocation, Some(name)) => {
                let mut agents = self.agents.iter();
                let found = agents.find(|(persona, _)| SubjectName::agent(persona) == *name);
                found.is_none_or(|(_, agent)| {
                    self.is_live(agent, self.now) && self.now.saturating_since(agent.counted_at) <= self.verdict_ttl()
                })
            }
            (PageCause::RunbookUndoFailed, Some(name)) if self.local_hold_on(name).is_some() => false,
            // Keep these pages open while the runbook is still needed, even if the subject works. A preventive runbook
            // handles a problem, such as a filling disk, that has not caused a fault yet.
            (PageCause::RunbookApproval | PageCause::RunbookFailed, Some(name))
                if self.needs_preventive_runbook(name) =>
            {
                false
            }
            // This page ends with the subject's clock. The repair of k3s is judged only minutes later.
            (PageCause::StillDown, Some(name)) => self.subjects.get(name).is_none_or(|subject| {
                self.is_working(subject) || (self.is_shown_to_work(subject) && self.works_steadily(subject))
            }),
            (_, Some(name)) => self.subjects.get(name).is_none_or(|subject| self.is_working(subject)),
            (PageCause::Journal | PageCause::JournalWaits, None) => true,
            (PageCause::MassAccusation, None) => self.now >= self.soft_from && self.mass_accusation.is_none(),
            (PageCause::MutualAccusation, None) => self.now >= self.soft_from && self.disputes_have_ended(),
            (PageCause::FleetProcess, None) => self.fleet_has_cleared(cause),
            (_, None) => PageCause::FLEET_ALERTS.contains(&cause) && self.fleet_has_cleared(cause),
        };
        if ended { CauseState::Ended } else { CauseState::Unknown }
    }

    /// Resets the rate limit, so that the next page for this cause and subject is sent at once.
    pub(super) fn lift_page_limit(&mut self, cause: PageCause, subject: Option<&SubjectName>) {
        self.pages.retain(|(paged, about), _| (*paged, about.as_ref()) != (cause, subject));
    }

    /// Why the warden cannot repair anything now, if it cannot.
    pub fn outage(&self) -> Option<&'static str> {
        if self.journal_trouble().is_some() {
            Some("the journal is unusable")
        } else if !self.booted {
            Some("the warden is starting")
        } else if self.subjects.values().all(|subject| subject.unit.is_none()) {
            Some("the service manager reports no unit state")
        } else if self.view(self.now).vendors_live < self.roster.q() {
            Some("too few vendors can vote")
        } else {
            None
        }
    }

    /// Whether all disputes are over. A dispute is two vendors reporting each other BROKEN, which pauses repairs.
    /// `disputes` need not be empty: it keeps ended ones, so that the same vendors cannot cause another pause at once.
    /// Always false during an [`Self::outage`].
    fn disputes_have_ended(&self) -> bool {
        let accuses = |accuser: &VendorId, accused: &VendorId| {
            self.subjects.values().filter(|subject| subject.policy.vendor.as_ref() == Some(accused)).any(|subject| {
                let broken =
                    self.vendors_reporting(subject, |verdict| verdict.repairable_fault() == Some(FaultClass::Broken));
                broken.contains(accuser)
            })
        };
        self.outage().is_none()
            && self.disputes.iter().all(|((one, other), since)| {
                self.now >= *since + self.policy.timing.pair_freeze && !(accuses(one, other) && accuses(other, one))
            })
    }

    fn is_working(&self, subject: &Subject) -> bool {
        let name = &subject.name;
        let has_recovered = self.has_recovered(name) || self.incident(name).is_some_and(|incident| incident.is_over);
        (matches!(subject.state, State::Healthy | State::Suspect) || has_recovered) && self.works_steadily(subject)
    }
}
