//! Lets a page go out before `page_interval` has passed, if the last page was about a different fault.
//!
//! These early pages are bounded, so that a subject which alternates between faults cannot flood the operator. Beyond
//! the bounds, a changed fault is still paged [`PAGES_BEYOND_BOUNDS`] times per `page_interval`.

use super::fault::Fault;
use super::{PageCause, Warden};
use crate::protocol::codec::StatementCodec;
use crate::protocol::types::{SubjectName, Timestamp};
use std::time::Duration;

/// A fault must last this long to be news. A subject passes through other symptoms whenever it stops or starts.
const MIN_DURATION: Duration = Duration::from_secs(3);
/// The most pages about changed faults: in one outage, and within `page_interval` for one fault and for all.
const MAX_PER_OUTAGE: usize = 5;
const MAX_PER_FAULT: usize = 2;
const MAX_PER_INTERVAL: usize = 24;
const PAGES_BEYOND_BOUNDS: u32 = 4;

/// What the operator has been told of one subject's faults.
#[derive(Clone, Debug, Default)]
pub(super) struct News {
    /// When the current fault was first seen.
    since: Timestamp,
    has_lasted: bool,
    /// The fault that the last page was about.
    told: Option<Fault>,
    /// Whether the subject has recovered since that page.
    is_told_over: bool,
    /// The recent pages that were about another fault than the page before, oldest first.
    changes: Vec<(Fault, Timestamp)>,
    changes_in_outage: usize,
    is_outage_paged: bool,
}

impl News {
    pub(super) fn observe(&mut self, now: Timestamp, fault: Fault, has_changed: bool) {
        if has_changed {
            self.since = now;
        }
        self.has_lasted = now >= self.since + MIN_DURATION;

        // A restarted warden pages before the agents have reported, and a fault's detail may be learned after its page.
        if self.is_outage_paged && self.told.is_none_or(|told| !told.differs_from(fault)) {
            self.told = Some(fault);
            self.is_told_over = false;
        }
    }

    pub(super) fn end_outage(&mut self) {
        self.changes_in_outage = 0;
        self.is_outage_paged = false;
        self.is_told_over = true;
    }

    /// Whether the last page was about another fault. After a recovery, a fault counts as the same only if all that is
    /// known of it is.
    fn is_untold(&self, fault: Fault) -> bool {
        self.told.is_some_and(|told| if self.is_told_over { told != fault } else { told.differs_from(fault) })
    }

    fn is_due(&self, now: Timestamp, fault: Fault, interval: Duration) -> bool {
        if !self.has_lasted || !self.is_untold(fault) {
            return false;
        }

        let recent = || self.changes.iter().filter(|(_, at)| now < *at + interval);
        let is_within_bounds = self.changes_in_outage < MAX_PER_OUTAGE
            && recent().filter(|(paged, _)| !paged.differs_from(fault)).count() < MAX_PER_FAULT
            && recent().count() < MAX_PER_INTERVAL;
        is_within_bounds || self.changes.last().is_none_or(|(_, at)| now >= *at + interval / PAGES_BEYOND_BOUNDS)
    }

    fn note_page(&mut self, now: Timestamp, fault: Fault, interval: Duration) {
        if self.told.is_none() || self.is_untold(fault) {
            self.changes.retain(|(_, at)| now < *at + interval);
            self.changes.push((fault, now));
            self.changes_in_outage += 1;
        }
        self.told = Some(fault);
        self.is_told_over = false;
    }
}

/// Whether a page with this cause tells the operator of a subject's fault.
const fn reports_fault(cause: PageCause) -> bool {
    matches!(
        cause,
        PageCause::LadderSpent
            | PageCause::BudgetSpent
            | PageCause::LadderPage
            | PageCause::Environment
            | PageCause::WantsHuman
            | PageCause::Failing
            | PageCause::CrashLoop
            | PageCause::StillDown
            | PageCause::LeftStopped
            | PageCause::CopiedAside
            | PageCause::ApprovalWanted
            | PageCause::RunbookApproval
    )
}

impl<C: StatementCodec> Warden<C> {
    /// Whether a page with this cause would be the first about the subject's present fault, and may go out early.
    pub(super) fn has_news(&self, cause: PageCause, name: &SubjectName) -> bool {
        let Some(incidents) = self.incidents.get(name).filter(|_| reports_fault(cause)) else { return false };
        let interval = self.policy.timing.page_interval;
        incidents.repairs.fault.is_some_and(|fault| incidents.news.is_due(self.now, fault, interval))
    }

    /// Whether this outage has been paged with a cause that no longer holds.
    pub(super) fn is_page_outdated(&self, cause: PageCause, name: &SubjectName) -> bool {
        self.has_news(cause, name) && self.incidents[name].news.is_outage_paged
    }

    pub(super) fn note_page(&mut self, cause: PageCause, name: &SubjectName) {
        let is_down = self.unproven_since(name).is_some();
        let Some(incidents) = self.incidents.get_mut(name).filter(|_| reports_fault(cause)) else { return };
        if is_down {
            incidents.begin(self.now);
            incidents.news.is_outage_paged = true;
        }
        if let Some(fault) = incidents.repairs.fault {
            incidents.news.note_page(self.now, fault, self.policy.timing.page_interval);
        }
    }
}
