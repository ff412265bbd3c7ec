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
        round: u32,
    },
}

#[derive(Clone, Debug, Default)]
pub(super) struct PageHistory {
    /// What the last page was about.
    pub(super) trouble: SubjectTrouble,
    pub(super) repairer: Repairer,
    pub(super) requests: BTreeSet<String>,
    pub(super) parts: BTreeSet<String>,
    pub(super) diagnosis: Option<u64>,
    pub(super) lines: ErrorLines,
    /// The recent first pages and pages about a change, oldest first.
    pub(super) changes: Vec<(Option<Fault>, Moment)>,
    pub(super) changes_in_outage: usize,
    /// The repeats since the last page that had news.
    pub(super) reminders: u32,
    /// The time from the last page to its repeat. Zero if an earlier release sent that page.
    pub(super) repeat_after: Duration,
    /// The present trouble, and since when it has been the same.
    seen: Option<(SubjectTrouble, Moment)>,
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
    pub(super) pages: usize,
}

impl ErrorLines {
    pub(super) fn restore(&mut self, quoted: BTreeSet<u64>, pages: usize) {
        if !quoted.is_empty() {
            self.awaited_since = None;
        }
        self.quoted = quoted;
        self.pages = pages;
    }

    /// Records a read of the error line, as the one that the last page quoted or as a new one that may page. Unless
    /// `may_be_news`, the line counts as quoted.
    pub(super) fn observe(&mut self, read: ErrorDigest, may_be_news: bool) {
        let follows_page = match self.awaited_since {
            Some(paged_at) => paged_at.since_boot_time(Timestamp::from_nanos(read.read_ns)).is_zero(),
            None => !self.quoted.is_empty(),
        };
        if self.latest == Some(read) || !follows_page {
            return;
        }

        let is_steady = self.latest.replace(read).is_some_and(|previous| previous.digest == read.digest);
        if self.awaited_since.take().is_some() || (!may_be_news && self.quoted.len() < MAX_REMEMBERED) {
            self.quoted.insert(read.digest);
        }

        let is_news = may_be_news && is_steady && !self.quoted.contains(&read.digest);
        self.unquoted = is_news.then_some(read.digest);
    }
}

impl PageHistory {
    /// Continues after a page of an earlier warden.
    pub(super) fn resume(&mut self, now: Moment) {
        self.lines.awaited_since = Some(now);
    }

    /// Tracks how long the present trouble, and the need for a person, have lasted.
    pub(super) fn observe(&mut self, now: Moment, trouble: SubjectTrouble, needs_person: bool) {
        let is_same =
            |seen: SubjectTrouble| !trouble.is_news_after(seen) && seen.fault.is_some() == trouble.fault.is_some();
        let since = match self.seen {
            Some((seen, since)) if is_same(seen) => since,
            _ => now,
        };
        self.seen = Some((trouble, since));
        self.needs_person_since = if needs_person { Some(self.needs_person_since.unwrap_or(now)) } else { None };

        // A fault, or its detail, may be learned after its page.
        if trouble.is_outage && !self.has_changed(trouble) {
            self.trouble.fault = trouble.fault.or(self.trouble.fault);
        }
    }

    /// Resets what is counted per outage. The quoted lines stay, because the next fault may come while the page is
    /// still open.
    pub(super) fn end_outage(&mut self) {
        self.changes_in_outage = 0;
        self.lines.unquoted = None;
    }

    /// Forgets what matters only while an alert is open. The request of an event that is still `present` is kept, so
    /// that it does not page again.
    pub(super) fn close(&mut self, present: &[Condition]) {
        self.end_outage();
        self.lines = ErrorLines::default();
        self.requests.retain(|request| {
            present.iter().any(|condition| condition.is_event && condition.request.as_ref() == Some(request))
        });
        self.parts.clear();
        self.diagnosis = None;
    }

    fn has_changed(&self, trouble: SubjectTrouble) -> bool {
        trouble.is_news_after(self.trouble)
    }

    pub(super) fn has_untold_change(&self) -> bool {
        self.seen.is_some_and(|(trouble, _)| self.has_changed(trouble))
    }

    pub(super) fn is_new_request(&self, condition: &Condition) -> bool {
        condition.request.as_ref().is_some_and(|request| !self.requests.contains(request))
    }

    /// Whether a page for this condition would ask for a person, or take back that zeta-bft is repairing the subject.
    pub(super) fn would_ask_for_person(&self, condition: &Condition) -> bool {
        condition.needs_person || (self.repairer == Repairer::ZetaBft && condition.repair == RepairState::Halted)
    }

    /// The news for which a due condition pages although an alert is open, if it has any. The caller checks severity.
    pub(super) fn news_trigger(&self, context: StepContext<'_>, condition: &Condition) -> Option<PageTrigger> {
        if self.is_new_request(condition) {
            return Some(PageTrigger::Request);
        }

        let has_lasted = |since, time| context.now.since(since) >= context.cap_wait(time);
        let (trouble, since) = self.seen?;
        let is_other_fault = self.has_changed(trouble) && has_lasted(since, MIN_FAULT_AGE);
        let has_new_part = !self.parts.is_empty() && condition.parts.iter().any(|part| !self.parts.contains(part));
        let is_asked = match self.repairer {
            Repairer::Person { round } => !condition.is_answered_by_order || round >= condition.round,
            Repairer::Undecided | Repairer::ZetaBft => false,
        };
        // While no subject can be judged, the node's own page asks for a person.
        let is_new_need = self.would_ask_for_person(condition)
            && context.facts.warden.blindness.is_none()
            && !is_asked
            && self.needs_person_since.is_some_and(|since| has_lasted(since, MIN_NEED_AGE));

        let is_allowed = || match condition.rule.list_update {
            Some(gap) => self.changes.last().is_none_or(|(_, at)| context.now.since(*at) >= gap),
            None => self.may_page_change(context, trouble.fault),
        };

        if (is_other_fault || has_new_part) && is_allowed() {
            Some(PageTrigger::Changed)
        } else if is_new_need {
            Some(PageTrigger::Request)
        } else if self.lines.unquoted.is_some() && self.lines.pages < MAX_ERROR_LINE_PAGES {
            Some(PageTrigger::ErrorLine)
        } else {
            None
        }
    }

    /// Whether the limits on pages about changes allow another one for `fault`.
    fn may_page_change(&self, context: StepContext<'_>, fault: Option<Fault>) -> bool {
        let age = |at: &Moment| context.now.since(*at);
        let recent = || self.changes.iter().filter(|(_, at)| age(at) < context.page_interval());
        let is_same = |paged: &Option<Fault>| paged.zip(fault).is_some_and(|(one, other)| !one.differs_from(other));

        let is_within = self.changes_in_outage < MAX_CHANGES_PER_OUTAGE
            && recent().filter(|(paged, _)| is_same(paged)).count() < MAX_CHANGES_PER_FAULT
            && recent().count() < MAX_CHANGES_PER_INTERVAL;
        is_within || self.changes.last().is_none_or(|(_, at)| age(at) >= context.page_interval() / PAGES_BEYOND_BOUNDS)
    }

    /// Records a page for `paged`. Its text covers all conditions that are `present`.
    pub(super) fn record_page(
        &mut self,
        context: StepContext<'_>,
        trigger: PageTrigger,
        paged: &Condition,
        present: &[Condition],
    ) {
        let now = context.now;
        let trouble = self.seen.map(|(trouble, _)| trouble).unwrap_or_default();
        if trigger == PageTrigger::First || trigger == PageTrigger::Changed || self.has_changed(trouble) {
            self.changes.retain(|(_, at)| now.since(*at) < context.page_interval());
            self.changes.push((trouble.fault, now));
            self.changes_in_outage = self.changes_in_outage.saturating_add(1);
            self.trouble = trouble;
        }
        self.reminders = if trigger == PageTrigger::Repeat { self.reminders.saturating_add(1) } else { 0 };
        self.repeat_after = paged.rule.repeat.interval_after(self.reminders);
        self.repairer = match paged.repair {
            _ if paged.needs_person => Repairer::Person { round: paged.round },
            RepairState::UnderWay => Repairer::ZetaBft,
            RepairState::Halted | RepairState::Undecided => Repairer::Undecided,
        };

        for remembered in [&mut self.requests, &mut self.parts] {
            if remembered.len() > MAX_REMEMBERED {
                remembered.clear();
            }
        }
        self.requests.extend(present.iter().filter_map(|condition| condition.request.clone()));
        if paged.rule.list_update.is_some() {
            self.parts.clear();
        }
        self.parts.extend(paged.parts.iter().cloned());

        self.lines.quoted.extend(self.lines.unquoted.take());
        self.lines.pages += usize::from(trigger == PageTrigger::ErrorLine);
        if !matches!(trigger, PageTrigger::Repeat | PageTrigger::ErrorLine) {
            self.lines.awaited_since = Some(now);
        }
    }
}
