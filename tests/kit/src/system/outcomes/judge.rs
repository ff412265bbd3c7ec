//! Checks one subject's events against the four properties.
//!
//! 1. A subject that stays down is paged in time, and the page resolves when it is back.
//! 2. Once the cause is gone, the subject comes back without the operator, unless a page asked for a person.
//! 3. Nothing healthy is restarted, and no working fix, hold or stop of the operator's is undone.
//! 4. `status` does not keep saying healthy while a subject is down.
//!
//! A subject is down from its failure, hang or exit until it next works.

use super::faults::Cause;
use super::plan::Action;
use super::subjects::Subject;
use super::timeline::{Entry, Event, Page};
use std::collections::BTreeMap;
use std::fmt;
use std::time::Duration;

const MINUTE: Duration = Duration::from_secs(60);
const HOUR: Duration = Duration::from_secs(3600);
/// How long a command that has already been decided on may take to have its effect.
const IN_FLIGHT: Duration = Duration::from_secs(5);

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Property {
    Paged = 1,
    Recovers = 2,
    Unharmed = 3,
    HonestStatus = 4,
}

#[derive(Debug)]
pub struct Violation {
    pub property: Property,
    at: Duration,
    subject: &'static str,
    text: String,
}

impl fmt::Display for Violation {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "property {} at {} s: {} {}", self.property as u8, self.at.as_secs(), self.subject, self.text)
    }
}

/// Something that must happen within a time limit.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
enum Duty {
    Page,
    Resolve,
    Recover,
    Report,
}

struct Deadline {
    since: Duration,
    limit: Duration,
    is_missed: bool,
}

#[derive(Default)]
struct State {
    down_since: Option<Duration>,
    is_hung: bool,
    /// Whether the current process has ever failed.
    has_failed: bool,
    /// When the current process recovered without a restart.
    recovered_at: Option<Duration>,
    injected_at: Option<Duration>,
    worked_at: Duration,
    external_causes: u32,
    /// Whether the operator is stopping or starting the unit right now.
    has_operator_job: bool,
    held_since: Option<Duration>,
    is_stopped: bool,
    /// The version that the operator installed and when, until a bad release replaces it.
    upgrade: Option<(String, Duration)>,
    open_pages: Vec<Page>,
    resolved_pages: Vec<Page>,
    /// When the subject was last down, and its longest good spell since it began to come and go without a page.
    down_at: Option<Duration>,
    good_spell: Duration,
    is_reported: bool,
    /// Since when nothing but the operator's answer to a page has been missing.
    waiting_since: Option<Duration>,
}

pub struct Judge {
    pub subject: &'static Subject,
    state: State,
    deadlines: BTreeMap<Duty, Deadline>,
    violations: Vec<Violation>,
}

impl Judge {
    /// A judge of a subject that works.
    pub fn new(subject: &'static Subject) -> Self {
        Self { subject, state: State::default(), deadlines: BTreeMap::new(), violations: Vec::new() }
    }

    pub fn is_down(&self) -> bool {
        self.state.down_since.is_some()
    }

    /// Whether a page has asked for a person, and the operator has had a minute to answer it.
    pub fn is_rescue_due(&self, now: Duration) -> bool {
        self.state.waiting_since.is_some_and(|since| now > since + MINUTE)
    }

    /// Whether nothing is left to wait for.
    pub fn is_finished(&self) -> bool {
        self.state.waiting_since.is_none() && self.deadlines.values().all(|deadline| deadline.is_missed)
    }

    pub fn take_violations(&mut self) -> Vec<Violation> {
        std::mem::take(&mut self.violations)
    }

    pub fn observe(&mut self, entry: &Entry) {
        let is_reboot = matches!(entry.event, Event::ActionBegins(Action::Reboot) | Event::ActionEnds(Action::Reboot));
        if !is_reboot && entry.subject.as_deref() != Some(self.subject.name) {
            return;
        }

        if let Some(text) = self.harm(entry.at, &entry.event) {
            self.violate(Property::Unharmed, entry.at, text);
        }
        self.update(entry.at, &entry.event);
        self.advance(entry.at);
    }

    /// Starts, ends and checks the deadlines.
    pub fn advance(&mut self, now: Duration) {
        let state = &self.state;
        let is_down = self.is_down();
        let is_guarded = state.held_since.is_none() && !state.is_stopped;
        let is_paged = !state.open_pages.is_empty();
        let can_recover = is_down && is_guarded && state.external_causes == 0;
        let needs_person = state.open_pages.iter().any(Page::asks_for_a_person);

        let duties = [
            (Duty::Page, is_down && is_guarded && !is_paged),
            (Duty::Resolve, !is_down && is_guarded && is_paged),
            (Duty::Recover, can_recover && !needs_person),
            (Duty::Report, is_down && !state.is_stopped && !state.is_reported),
        ];
        self.state.waiting_since = (can_recover && needs_person).then_some(state.waiting_since.unwrap_or(now));

        if is_down && let Some(before) = self.state.down_at.replace(now).filter(|_| !is_paged) {
            let spell = now.saturating_sub(before);
            self.state.good_spell = if spell < 5 * MINUTE { self.state.good_spell.max(spell) } else { Duration::ZERO };
        }

        for (duty, is_owed) in duties {
            if is_owed {
                self.check_deadline(duty, now);
            } else {
                self.deadlines.remove(&duty);
            }
        }
    }

    fn check_deadline(&mut self, duty: Duty, now: Duration) {
        let limit = self.limit(duty, now);
        let deadline = self.deadlines.entry(duty).or_insert(Deadline { since: now, limit, is_missed: false });
        if deadline.is_missed || now <= deadline.since + deadline.limit {
            return;
        }
        deadline.is_missed = true;

        let (property, text) = match duty {
            Duty::Page => (Property::Paged, "has been down with no page"),
            Duty::Resolve => (Property::Paged, "has worked with a page still open"),
            Duty::Recover => (Property::Recovers, "has stayed down although it could be repaired"),
            Duty::Report => (Property::HonestStatus, "has been down with no problem in `status`"),
        };
        let text = format!("{text} since {} s", deadline.since.as_secs());
        self.violate(property, now, text);
    }

    /// The time allowed for a duty that begins now.
    fn limit(&self, duty: Duty, now: Duration) -> Duration {
        let state = &self.state;
        match duty {
            Duty::Page => self.detection_time() + 5 * MINUTE,
            Duty::Report => self.detection_time() + MINUTE,
            // Intervals between attempts at most triple, so the next comes within twice the outage so far.
            Duty::Recover => {
                let outage = now.saturating_sub(state.down_since.unwrap_or(now));
                self.detection_time() + HOUR.min(5 * MINUTE + 2 * outage)
            }
            // A resolved notice waits 10 s, and six times longer with each recurrence, or twice the longest good spell
            // (docs/paging.md).
            Duty::Resolve => {
                let recurrences =
                    |page: &Page| state.resolved_pages.iter().filter(|old| old.cause == page.cause).count();
                let most = state.open_pages.iter().map(recurrences).max().unwrap_or(0);
                2 * MINUTE
                    + HOUR.min(Duration::from_secs(10) * 6_u32.saturating_pow(most as u32)).max(2 * state.good_spell)
            }
        }
    }

    /// How long the default settings may take to see a fault, with 30 s for a busy machine.
    fn detection_time(&self) -> Duration {
        let seconds = if self.subject.is_persona() {
            2 * 60 // two more ticks
        } else if self.subject.is_k3s() {
            120 + 3 * 5 // the grace and three samples
        } else if self.subject.has_probe() {
            60 + 3 * 10 // the grace and three probes
        } else {
            0
        };
        Duration::from_secs(seconds + 30)
    }

    /// Describes how an event breaks property 3, if it does.
    fn harm(&self, now: Duration, event: &Event) -> Option<String> {
        let state = &self.state;
        if state.has_operator_job {
            return None;
        }

        let is_held = state.held_since.is_some_and(|since| now > since + IN_FLIGHT);
        let has_just_recovered = state.recovered_at.is_some_and(|at| now <= at + IN_FLIGHT);
        // A persona meets a fault only when its model next runs, which `quiet_interval` can put off.
        let latency = if self.subject.is_persona() { MINUTE + 3 * IN_FLIGHT } else { 2 * IN_FLIGHT };
        let is_first_run_since = |at| self.subject.is_persona() && state.worked_at <= at + IN_FLIGHT;
        let has_new_fault = state.injected_at.is_some_and(|at| now <= at + latency || is_first_run_since(at));

        match event {
            Event::Exits if !self.is_down() && !has_just_recovered => Some("was stopped while it worked".into()),
            Event::Exits if is_held && state.is_hung => Some("was killed during a hold".into()),
            Event::Starts if state.is_stopped => Some("was started after the operator stopped it".into()),
            Event::Starts if is_held && !self.subject.is_restarted_by_systemd() => {
                Some("was started during a hold".into())
            }
            Event::Runbook { command } if is_held => Some(format!("was changed during a hold: runbook {command}")),
            Event::Fails { error } if !self.is_down() && !has_new_fault => {
                Some(format!("worked, and was broken with no new fault: {error}"))
            }
            Event::Works { version } => {
                let (installed, at) = state.upgrade.as_ref()?;
                let is_reverted = version != installed && now > *at + IN_FLIGHT;
                is_reverted.then(|| format!("runs version {version} in place of the operator's {installed}"))
            }
            _ => None,
        }
    }

    fn update(&mut self, now: Duration, event: &Event) {
        let state = &mut self.state;
        match event {
            Event::ActionBegins(action) => self.begin(now, *action),
            Event::ActionEnds(action) => self.end(now, *action),
            Event::Starts => state.has_failed = false,
            Event::Exits | Event::Fails { .. } | Event::Hangs => {
                state.down_since.get_or_insert(now);
                state.has_failed = true;
                state.is_hung = matches!(event, Event::Hangs);
            }
            Event::Works { .. } => {
                state.worked_at = now;
                state.recovered_at = (state.down_since.is_some() && state.has_failed).then_some(now);
                state.down_since = None;
                state.is_reported = false;
            }
            Event::GetsGoodRelease { version } => state.upgrade = Some((version.clone(), now)),
            Event::GetsBadRelease => state.upgrade = None,
            Event::Runbook { .. } => {}
            Event::Paged(page) | Event::Resolved(page) if page.reports_no_outage() => {}
            Event::Paged(page) => {
                state.open_pages.retain(|open| !open.is_same_alert(page));
                state.open_pages.push(page.clone());
            }
            Event::Resolved(page) => self.resolve(now, page),
            Event::Status { reports_problem } => state.is_reported = *reports_problem,
        }
    }

    fn begin(&mut self, now: Duration, action: Action) {
        let state = &mut self.state;
        state.has_operator_job = action.starts_unit() || matches!(action, Action::Stop(_));

        match action {
            Action::Inject(_, fault) => {
                state.injected_at = Some(now);
                state.external_causes += u32::from(fault.cause == Cause::External);
                self.deadlines.remove(&Duty::Recover);
            }
            Action::Release(_) => state.held_since = None,
            _ => {}
        }
    }

    fn end(&mut self, now: Duration, action: Action) {
        let state = &mut self.state;
        state.has_operator_job = false;

        match action {
            Action::Remove(_, fault) | Action::Fix(_, fault) if fault.cause == Cause::External => {
                state.external_causes -= 1
            }
            Action::Hold(_) => state.held_since = Some(now),
            Action::Stop(_) => state.is_stopped = true,
            _ => {}
        }

        // After the operator's start, a fault has to be detected again.
        if action.starts_unit() {
            state.is_stopped = false;
            state.waiting_since = None;
            self.deadlines.clear();
        }
    }

    fn resolve(&mut self, now: Duration, page: &Page) {
        self.state.open_pages.retain(|open| !open.is_same_alert(page));
        self.state.resolved_pages.push(page.clone());
        if self.state.open_pages.is_empty() {
            self.state.down_at = None;
            self.state.good_spell = Duration::ZERO;
        }

        let is_known_down = self.state.down_since.is_some_and(|since| now > since + self.detection_time());
        if is_known_down && self.state.open_pages.is_empty() {
            self.violate(Property::Paged, now, format!("is down, but its last page ({}) was resolved", page.cause));
        }
    }

    fn violate(&mut self, property: Property, at: Duration, text: String) {
        self.violations.push(Violation { property, at, subject: self.subject.name, text });
    }
}
