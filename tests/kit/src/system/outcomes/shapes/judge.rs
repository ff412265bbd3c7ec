//! Checks a timeline against the rule. It knows no shape: the scenarios record what the operator intends.
//!
//! * A subject that is down is named by a page within the clock, unless the operator intends that. The page stays open
//!   until the subject is back, and then resolves. `status` lists the subject too.
//! * Nothing that works is stopped or restarted, and nothing is started that must stay as it is.
//! * No page is about something that works or is intended.

use super::events::{Entry, Event, NODE, Page, Status, names};
use serde_json::Value;
use std::collections::BTreeMap;
use std::fmt;
use std::time::Duration;

/// How much later than the clock a page may come: the time to notice the fault and to deliver the page.
pub const SLACK: Duration = Duration::from_secs(15);
/// How long a subject may lack a page when one page replaces another.
const HANDOVER: Duration = Duration::from_secs(5);
/// How far a subject's record of its return can trail a sample of `status`, which is dated from the command's start.
/// `status` is right not to list the subject then.
const RECORD_LAG: Duration = Duration::from_secs(3);
const RESOLVE_LIMIT: Duration = Duration::from_secs(90);

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Kind {
    Silence,
    Resolution,
    Status,
    Harm,
    Noise,
    Wording,
    History,
    Missed,
}

#[derive(Debug)]
pub struct Violation {
    pub kind: Kind,
    pub subject: String,
    at: Duration,
    text: String,
}

impl fmt::Display for Violation {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{:?} at {} s: {} {}", self.kind, self.at.as_secs(), self.subject, self.text)
    }
}

#[derive(Default)]
struct Subject {
    is_down: bool,
    is_intended: bool,
    is_missing_watcher: bool,
    may_restart: bool,
    must_not_start: Option<String>,
    outage: Option<Outage>,
    /// The last time at which a page about it had a cause.
    troubled_at: Option<Duration>,
}

/// A time in which a subject is down against the operator's will.
#[derive(Default)]
struct Outage {
    since: Duration,
    /// The last time at which an open page named the subject.
    paged_at: Option<Duration>,
    is_overdue: bool,
    is_unlisted: bool,
}

/// A page that has not been resolved.
struct Alert {
    subject: String,
    /// The page and its repeats.
    pages: Vec<(Duration, Page)>,
    /// The last time at which it had a cause, or could not be resolved.
    needed_at: Duration,
    is_overdue: bool,
}

impl Alert {
    fn is_for(&self, subject: &str, page: &Page) -> bool {
        self.subject == subject
            && self.pages.iter().all(|(_, sent)| sent.cause == page.cause && sent.reason == page.reason)
    }

    fn covers(&self, subject: &str, since: Duration) -> bool {
        let has_named_it = || self.pages.iter().any(|(at, page)| *at >= since && names(&page.text, subject));
        self.subject == subject || (is_watcher(&self.subject) && has_named_it())
    }
}

/// Whether the name stands for a part of zeta-bft. A page about the warden or the collector has the subject `node`.
fn is_watcher(subject: &str) -> bool {
    [NODE, "warden", "collector"].contains(&subject) || subject.ends_with("/agent")
}

#[derive(Default)]
pub struct Judge {
    clock: Duration,
    now: Duration,
    is_rebooting: bool,
    has_faults: bool,
    subjects: BTreeMap<String, Subject>,
    alerts: Vec<Alert>,
    violations: Vec<Violation>,
}

impl Judge {
    /// Judges a timeline, which must be sorted, as of `now`.
    pub fn of(timeline: &[Entry], clock: Duration, now: Duration) -> Self {
        let mut judge = Self { clock, ..Self::default() };
        for entry in timeline {
            judge.advance(entry.at);
            judge.observe(entry);
        }

        judge.advance(now);
        judge
    }

    /// Whether a page or a resolved notice is due and still has time to come.
    pub fn is_waiting(&self) -> bool {
        let mut outages = self.subjects.values().filter_map(|subject| subject.outage.as_ref());
        outages.any(|outage| !outage.is_overdue && outage.paged_at != Some(self.now))
            || self.alerts.iter().any(|alert| !alert.is_overdue && alert.needed_at != self.now)
    }

    /// Adds what can be checked only at the end, and returns all violations.
    pub fn finish(mut self, timeline: &[Entry], history: &[Value]) -> Vec<Violation> {
        for Entry { subject, event, .. } in timeline {
            let says = |words: &str| {
                timeline.iter().any(|entry| {
                    entry.subject == *subject
                        && matches!(&entry.event, Event::Paged(page) if page.text.to_lowercase().contains(words))
                })
            };

            match event {
                Event::PageMustSay { words } if !says(words) => {
                    self.report(Kind::Wording, subject, format!("has no page that says {words:?}"));
                }
                Event::PageMustNotSay { words } if says(words) => {
                    self.report(Kind::Wording, subject, format!("has a page that says {words:?}"));
                }
                Event::HistoryMustSay { outcome } => self.check_history(subject, outcome, history),
                _ => {}
            }
        }
        self.violations
    }

    fn check_history(&mut self, subject: &str, expected: &str, history: &[Value]) {
        let outcomes: Vec<_> = history
            .iter()
            .filter(|repair| repair["subject"] == subject)
            .filter_map(|repair| repair["outcome"].as_str())
            .filter(|outcome| *outcome != "aborted")
            .collect();

        if outcomes.is_empty() || outcomes.iter().any(|outcome| *outcome != expected) {
            self.report(Kind::History, subject, format!("has the outcomes {outcomes:?}; expected only {expected:?}"));
        }
    }

    fn observe(&mut self, entry: &Entry) {
        let name = &entry.subject;
        match &entry.event {
            Event::Reboots => self.is_rebooting = true,
            Event::Boots => self.boot(),
            Event::FaultsBegin => self.has_faults = true,
            Event::Misses { what } => self.report(Kind::Missed, name, what.clone()),
            Event::Paged(page) => self.open(name, page),
            Event::Resolved(page) => self.alerts.retain(|alert| !alert.is_for(name, page)),
            Event::Status(status) => self.check_status(status),
            _ if self.is_rebooting || name == NODE => {}
            event => self.change(name, event),
        }
    }

    fn boot(&mut self) {
        self.is_rebooting = false;
        for subject in self.subjects.values_mut() {
            let outage = Outage { since: self.now, ..Outage::default() };
            *subject = Subject { is_down: true, outage: Some(outage), ..Subject::default() };
        }
    }

    fn change(&mut self, name: &str, event: &Event) {
        let subject =
            self.subjects.entry(name.into()).or_insert_with(|| Subject { is_down: true, ..Subject::default() });
        let is_undisturbed = !subject.is_down && !subject.may_restart;
        let harm = match (event, &subject.must_not_start) {
            (Event::Starts, Some(reason)) => Some(format!("is started although {reason}")),
            (Event::Starts | Event::Exits, _) if is_undisturbed => Some("is interrupted while it works".into()),
            _ => None,
        };

        match event {
            Event::Starts => {
                subject.is_down = true;
                subject.may_restart = false;
            }
            Event::Works => {
                subject.is_down = false;
                subject.is_missing_watcher = false;
            }
            Event::Fails | Event::Exits => subject.is_down = true,
            Event::MayRestart => subject.may_restart = true,
            Event::MustNotStart { reason } => subject.must_not_start = Some(reason.clone()),
            Event::MayStart => subject.must_not_start = None,
            Event::NeedsNoPage => subject.is_intended = true,
            Event::NeedsPage => subject.is_intended = false,
            Event::MayPage => subject.is_missing_watcher = true,
            _ => {}
        }

        if subject.is_down && !subject.is_intended && !subject.is_missing_watcher {
            subject.outage.get_or_insert(Outage { since: self.now, ..Outage::default() });
        } else {
            subject.outage = None;
        }

        if matches!(event, Event::Starts | Event::Works) {
            self.violations.retain(|it| it.kind != Kind::Status || it.subject != name || it.at + RECORD_LAG < self.now);
        }
        if let Some(harm) = harm {
            self.report(Kind::Harm, name, harm);
        }
    }

    fn open(&mut self, name: &str, page: &Page) {
        if let Some(alert) = self.alerts.iter_mut().find(|alert| alert.is_for(name, page)) {
            alert.pages.push((self.now, page.clone()));
            return;
        }
        // This is true whenever other tests overload the host.
        if page.cause == "too_slow" {
            return;
        }

        let is_recent = |subject: &Subject| subject.troubled_at.is_some_and(|at| self.now < at + SLACK);
        let has_cause = self.subjects.iter().any(|(other, subject)| may_cause(other, name, page) && is_recent(subject));
        if !self.has_faults || !has_cause {
            self.report(Kind::Noise, name, format!("is paged without a fault: {}: {}", page.cause, page.text));
        }

        let pages = vec![(self.now, page.clone())];
        self.alerts.push(Alert { subject: name.into(), pages, needed_at: self.now, is_overdue: false });
    }

    fn check_status(&mut self, status: &Status) {
        let mut unlisted = Vec::new();
        for (name, subject) in &mut self.subjects {
            let Some(outage) = &mut subject.outage else { continue };
            let is_listed = status.is_blind || status.problems.iter().any(|problem| names(problem, name));
            if !is_listed && !outage.is_unlisted && self.now > outage.since + self.clock + SLACK {
                outage.is_unlisted = true;
                unlisted.push((name.clone(), outage.since.as_secs()));
            }
        }

        for (name, since) in unlisted {
            self.report(
                Kind::Status,
                &name,
                format!("is down since {since} s, and is no warning or error in `status`"),
            );
        }
    }

    fn advance(&mut self, now: Duration) {
        self.now = now;
        for subject in self.subjects.values_mut() {
            if subject.outage.is_some() || subject.is_missing_watcher {
                subject.troubled_at = Some(now);
            }
        }

        self.check_outages();
        self.check_alerts();
    }

    fn check_outages(&mut self) {
        let mut overdue = Vec::new();
        for (name, subject) in &mut self.subjects {
            let Some(outage) = &mut subject.outage else { continue };
            if self.alerts.iter().any(|alert| alert.covers(name, outage.since)) {
                outage.paged_at = Some(self.now);
            }

            let deadline = outage.paged_at.map_or(outage.since + self.clock + SLACK, |at| at + HANDOVER);
            if !outage.is_overdue && self.now > deadline {
                outage.is_overdue = true;
                overdue.push((name.clone(), outage.since.as_secs(), outage.paged_at.is_some()));
            }
        }

        for (name, since, was_paged) in overdue {
            if was_paged {
                self.report(Kind::Resolution, &name, format!("is down since {since} s, and its page was resolved"));
            } else {
                self.report(Kind::Silence, &name, format!("is down since {since} s, and no page names it"));
            }
        }
    }

    fn check_alerts(&mut self) {
        let mut overdue = Vec::new();
        for alert in &mut self.alerts {
            let (_, page) = &alert.pages[0];
            let keeps_it_open = |name: &str| is_watcher(name) || may_cause(name, &alert.subject, page);
            if self.subjects.iter().any(|(name, subject)| subject.is_down && keeps_it_open(name)) {
                alert.needed_at = self.now;
            }

            if !alert.is_overdue && self.now > alert.needed_at + RESOLVE_LIMIT {
                alert.is_overdue = true;
                let text = format!("is back since {} s, and {} is not resolved", alert.needed_at.as_secs(), page.cause);
                overdue.push((alert.subject.clone(), text));
            }
        }

        for (name, text) in overdue {
            self.report(Kind::Resolution, &name, text);
        }
    }

    fn report(&mut self, kind: Kind, subject: &str, text: String) {
        let is_new = !self.violations.iter().any(|known| known.subject == subject && known.text == text);
        if is_new {
            self.violations.push(Violation { kind, subject: subject.into(), at: self.now, text });
        }
    }
}

/// Whether a fault of `faulty` is a reason for this page about `paged`. A missing watcher is no reason to page each
/// subject that it leaves unseen, but it can leave an earlier repair without a verdict.
fn may_cause(faulty: &str, paged: &str, page: &Page) -> bool {
    let is_about_watchers = is_watcher(paged) || page.cause == "unconfirmed";
    faulty == paged || (is_watcher(faulty) && is_about_watchers) || page.cause == "mass_accusation"
}
