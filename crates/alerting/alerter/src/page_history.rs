//! What the operator has been told of one problem, and so what would be news.
//!
//! A change in zeta-bft's own state is no news, unless a person must now act. Pages about a changed cause are bounded,
//! so that a subject which alternates between faults cannot flood the operator.

use super::conditions::{Condition, RepairState, StepContext};
use super::facts::ErrorDigest;
use super::notice::PageTrigger;
use super::time::Moment;
use std::collections::BTreeSet;
use std::time::Duration;
use zeta_bft_core::protocol::types::Timestamp;
use zeta_bft_core::protocol::warden::facts::Fault;

/// A fault must last this long to be news. A subject passes through other symptoms whenever it stops or starts.
pub(super) const MIN_FAULT_AGE: Duration = Duration::from_secs(3);
/// A person must be needed for this long before that is news. The need can come and go with the runs of a crash loop.
const MIN_NEED_AGE: Duration = Duration::from_secs(10);
/// The most pages about changes: in one outage, and within `page_interval` for one fault and for all.
const MAX_CHANGES_PER_OUTAGE: usize = 5;
const MAX_CHANGES_PER_FAULT: usize = 2;
const MAX_CHANGES_PER_INTERVAL: usize = 24;
/// Beyond those bounds, a change still pages this often per `page_interval`.
const PAGES_BEYOND_BOUNDS: u32 = 4;
/// The most pages about a changed error line in one outage.
const MAX_ERROR_LINE_PAGES: usize = 3;
/// Beyond this many, the requests and parts that no longer hold are forgotten.
const MAX_REMEMBERED: usize = 256;

/// What is wrong with a subject.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(super) struct SubjectTrouble {
    /// False if it works, and only needs attention.
    pub(super) is_outage: bool,
    pub(super) fault: Option<Fault>,
}

impl SubjectTrouble {
    /// Whether this differs enough from `earlier` to page again: it has another fault, or has become an outage.
    fn is_news_after(self, earlier: Self) -> bool {
        let is_other_fault = self.fault.zip(earlier.fault).is_some_and(|(one, other)| one.differs_from(other));
        is_other_fault || (self.is_outage && !earlier.is_outage)
    }
}

/// Who must repair the subject, according to the last page.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(super) enum Repairer {
    #[default]
    Undecided,
    ZetaBft,
    Person {
        /// How often the operator had resumed or approved the repairs when the page asked for a person.
        round: u32,
    },
}

/// What the pages about one problem have said so far, which decides what counts as news.
#[derive(Clone, Debug, Default)]
pub(super) struct PageHistory {
    /// What the last page was about.
    pub(super) paged_trouble: SubjectTrouble,
    pub(super) repairer: Repairer,
    pub(super) paged_requests: BTreeSet<String>,
    pub(super) paged_items: BTreeSet<String>,
    pub(super) diagnosis: Option<u64>,
    pub(super) error_lines: ErrorLines,
    /// The recent first pages and pages about a change, oldest first.
    pub(super) recent_changes: Vec<(Option<Fault>, Moment)>,
    pub(super) changes_in_outage: usize,
    /// The repeats since the last page that had news.
    pub(super) reminders: u32,
    /// The time from the last page to its repeat. Zero if an earlier release sent that page.
    pub(super) repeat_after: Duration,
    /// The present trouble, and since when it has been the same.
    present_trouble: Option<(SubjectTrouble, Moment)>,
    needs_person_since: Option<Moment>,
}

/// The error lines of one open page. Most programs exit with 1 whatever the cause, so only these lines tell their
/// faults apart.
#[derive(Clone, Debug, Default)]
pub(super) struct ErrorLines {
    /// When a page went out whose line is not known yet. The first line that is read after it is the one it quoted.
    awaited_since: Option<Moment>,
    pub(super) quoted: BTreeSet<u64>,
    latest: Option<ErrorDigest>,
    /// A line that no page has quoted, and that two reads in a row have found.
    unquoted: Option<u64>,
    pub(super) page_count: usize,
}

impl ErrorLines {
    pub(super) const fn has_unquoted(&self) -> bool {
        self.unquoted.is_some()
    }

    /// Takes over the digests of the lines that an earlier warden's pages quoted, and the number of pages about a new
    /// line.
    pub(super) fn restore(&mut self, quoted: BTreeSet<u64>, pages: usize) {
        if !quoted.is_empty() {
            self.awaited_since = None;
        }
        self.quoted = quoted;
        self.page_count = pages;
    }

    /// Records one read of the subject's error line. Reads from before the last page are ignored.
    ///
    /// The first line after a page counts as the one that it quoted. Another line may page once two reads in a row have
    /// found it, but only if `may_be_news`. Otherwise it counts as quoted too.
    pub(super) fn observe(&mut self, read: ErrorDigest, may_be_news: bool) {
        let follows_page = match self.awaited_since {
            Some(paged_at) => paged_at.since_boot_time(Timestamp::from_nanos(read.read_ns)).is_zero(),
            None => !self.quoted.is_empty(),
        };
        if self.latest == Some(read) || !follows_page {
            return;
        }

        let is_steady = self.latest.replace(read).is_some_and(|previous| previous.digest == read.digest);
        let is_first_after_page = self.awaited_since.take().is_some();
        if is_first_after_page || (!may_be_news && self.quoted.len() < MAX_REMEMBERED) {
            self.quoted.insert(read.digest);
        }

        let is_news = may_be_news && is_steady && !self.quoted.contains(&read.digest);
        self.unquoted = is_news.then_some(read.digest);
    }
}

impl PageHistory {
    /// Lets the next error line that is read count as the one that an earlier warden's page quoted.
    pub(super) fn await_quoted_error_line(&mut self, now: Moment) {
        self.error_lines.awaited_since = Some(now);
    }

    /// Tracks how long the present trouble, and the need for a person, have lasted.
    pub(super) fn observe(&mut self, now: Moment, trouble: SubjectTrouble, needs_person: bool) {
        let is_same =
            |seen: SubjectTrouble| !trouble.is_news_after(seen) && seen.fault.is_some() == trouble.fault.is_some();
        let since = match self.present_trouble {
            Some((seen, since)) if is_same(seen) => since,
            _ => now,
        };
        self.present_trouble = Some((trouble, since));
        self.needs_person_since = if needs_person { Some(self.needs_person_since.unwrap_or(now)) } else { None };

        // A fault, or its detail, may be learned after its page.
        if trouble.is_outage && !self.differs_from_last_page(trouble) {
            self.paged_trouble.fault = trouble.fault.or(self.paged_trouble.fault);
        }
    }

    /// Resets what is counted per outage. The quoted lines stay, because the next fault may come while the page is
    /// still open.
    pub(super) fn end_outage(&mut self) {
        self.changes_in_outage = 0;
        self.error_lines.unquoted = None;
    }

    /// Forgets what matters only while an alert is open. The request of an event that is still in `conditions` is kept,
    /// so that it does not page again.
    pub(super) fn close(&mut self, conditions: &[Condition]) {
        self.end_outage();
        self.error_lines = ErrorLines::default();
        self.paged_requests.retain(|request| {
            conditions.iter().any(|condition| condition.is_event && condition.request.as_ref() == Some(request))
        });
        self.paged_items.clear();
        self.diagnosis = None;
    }

    fn differs_from_last_page(&self, trouble: SubjectTrouble) -> bool {
        trouble.is_news_after(self.paged_trouble)
    }

    /// Whether the subject's present trouble differs from what the last page said.
    pub(super) fn has_unpaged_change(&self) -> bool {
        self.present_trouble.is_some_and(|(trouble, _)| self.differs_from_last_page(trouble))
    }

    pub(super) fn is_new_request(&self, condition: &Condition) -> bool {
        condition.request.as_ref().is_some_and(|request| !self.paged_requests.contains(request))
    }

    /// Whether a page for this condition would ask for a person, or take back that zeta-bft is repairing the subject.
    pub(super) fn would_ask_for_person(&self, condition: &Condition) -> bool {
        condition.needs_person || (self.repairer == Repairer::ZetaBft && condition.repair == RepairState::Halted)
    }

    /// Why `condition` should page again although an alert is open: a new request, another fault or affected item, a
    /// new need for a person, or another error line. `None` if it has no news. The caller checks for a higher severity.
    pub(super) fn news_trigger(&self, context: StepContext<'_>, condition: &Condition) -> Option<PageTrigger> {
        if self.is_new_request(condition) {
            return Some(PageTrigger::Request);
        }

        let has_lasted = |since, time| context.now.since(since) >= context.cap_wait(time);
        let (trouble, since) = self.present_trouble?;
        let is_other_fault = self.differs_from_last_page(trouble) && has_lasted(since, MIN_FAULT_AGE);
        let has_new_item = !self.paged_items.is_empty()
            && condition.affected_items.iter().any(|item| !self.paged_items.contains(item));
        let was_person_asked = match self.repairer {
            Repairer::Person { round } => !condition.is_answered_by_order || round >= condition.order_count,
            Repairer::Undecided | Repairer::ZetaBft => false,
        };
        // While no subject can be judged, the node's own page asks for a person.
        let is_new_need = self.would_ask_for_person(condition)
            && context.facts.warden.blindness.is_none()
            && !was_person_asked
            && self.needs_person_since.is_some_and(|since| has_lasted(since, MIN_NEED_AGE));

        let is_within_change_limits = || match condition.rule.list_update_interval {
            Some(gap) => self.recent_changes.last().is_none_or(|(_, at)| context.now.since(*at) >= gap),
            None => self.may_page_change(context, trouble.fault),
        };

        if (is_other_fault || has_new_item) && is_within_change_limits() {
            Some(PageTrigger::Changed)
        } else if is_new_need {
            Some(PageTrigger::Request)
        } else if self.error_lines.unquoted.is_some() && self.error_lines.page_count < MAX_ERROR_LINE_PAGES {
            Some(PageTrigger::ErrorLine)
        } else {
            None
        }
    }

    /// Whether another page about a change to `fault` is allowed. It is within the limits per outage, per fault and per
    /// interval. Beyond them, it still is once a fraction of `page_interval` has passed since the last one.
    fn may_page_change(&self, context: StepContext<'_>, fault: Option<Fault>) -> bool {
        let age = |at: &Moment| context.now.since(*at);
        let recent = || self.recent_changes.iter().filter(|(_, at)| age(at) < context.page_interval());
        let is_same_fault =
            |paged: &Option<Fault>| paged.zip(fault).is_some_and(|(one, other)| !one.differs_from(other));

        let is_within_limits = self.changes_in_outage < MAX_CHANGES_PER_OUTAGE
            && recent().filter(|(paged, _)| is_same_fault(paged)).count() < MAX_CHANGES_PER_FAULT
            && recent().count() < MAX_CHANGES_PER_INTERVAL;
        is_within_limits
            || self.recent_changes.last().is_none_or(|(_, at)| age(at) >= context.page_interval() / PAGES_BEYOND_BOUNDS)
    }

    /// Records that a page was sent for the condition `paged`, so that what it said is no longer news: the trouble, who
    /// repairs it, the requests of all `present` conditions, the affected items and the error line. It also sets the
    /// time until the next reminder.
    pub(super) fn record_page(
        &mut self,
        context: StepContext<'_>,
        trigger: PageTrigger,
        paged: &Condition,
        present: &[Condition],
    ) {
        let now = context.now;
        let trouble = self.present_trouble.map(|(trouble, _)| trouble).unwrap_or_default();
        if trigger == PageTrigger::First || trigger == PageTrigger::Changed || self.differs_from_last_page(trouble) {
            self.recent_changes.retain(|(_, at)| now.since(*at) < context.page_interval());
            self.recent_changes.push((trouble.fault, now));
            self.changes_in_outage = self.changes_in_outage.saturating_add(1);
            self.paged_trouble = trouble;
        }
        self.reminders = if trigger == PageTrigger::Repeat { self.reminders.saturating_add(1) } else { 0 };
        self.repeat_after = paged.rule.repeat.interval_after(self.reminders);
        self.repairer = if paged.needs_person {
            Repairer::Person { round: paged.order_count }
        } else {
            match paged.repair {
                RepairState::UnderWay => Repairer::ZetaBft,
                RepairState::Halted | RepairState::Undecided => Repairer::Undecided,
            }
        };

        for remembered in [&mut self.paged_requests, &mut self.paged_items] {
            if remembered.len() > MAX_REMEMBERED {
                remembered.clear();
            }
        }
        self.paged_requests.extend(present.iter().filter_map(|condition| condition.request.clone()));
        if paged.rule.list_update_interval.is_some() {
            self.paged_items.clear();
        }
        self.paged_items.extend(paged.affected_items.iter().cloned());

        self.error_lines.quoted.extend(self.error_lines.unquoted.take());
        self.error_lines.page_count += usize::from(trigger == PageTrigger::ErrorLine);
        if !matches!(trigger, PageTrigger::Repeat | PageTrigger::ErrorLine) {
            self.error_lines.awaited_since = Some(now);
        }
    }
}
