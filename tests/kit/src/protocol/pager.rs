//! Runs the real alerter, keeps what a receiver has open, and checks the rules for pages on every notice.
//!
//! * **P1** An outage gets one page. Another needs a changed fault, a higher severity, a new request, or the time for a
//!   reminder: 1, 2, 4 and then 8 hours for a critical page, a day for a warning, or a written `page_interval`.
//! * **P2** One resolved notice closes all alerts of an outage, and only while the subject works.
//! * **P3** All pages of one outage give the same start, which is not in the future. So a clock that is set back to
//!   before that start takes it along. A stop can end an outage.
//! * **P4** A page gives the start and the earlier downtime that `history` shows, and only outages with its own cause.
//!
//! The receiver's state outlasts a restart of the warden, so the rules hold across restarts too.

use std::collections::BTreeMap;
use std::time::Duration;
use zeta_bft_alerter::rules::RuleSelector;
use zeta_bft_alerter::{
    Alerter, AlerterFacts, AlerterSettings, DuePage, NodeFacts, Notice, OpenAlert, PageTrigger, Topic,
};
use zeta_bft_causes::{Cause, EndEvidence, PageSeverity};
use zeta_bft_core::protocol::policy::Timing;
use zeta_bft_core::protocol::types::SubjectName;
use zeta_bft_core::protocol::warden::facts::{self, SubjectFacts, SubjectHealth};
use zeta_bft_outages::{ClockReading, OutageLog, OutageRecord};

const CALM: Duration = Duration::from_secs(10);
/// Each page with one of these causes asks for something of its own.
const REQUESTS: [Cause; 8] = [
    Cause::ApprovalWanted,
    Cause::RunbookApproval,
    Cause::RunbookFailed,
    Cause::RunbookUndoFailed,
    Cause::LadderPage,
    Cause::LeftStopped,
    Cause::CopiedAside,
    Cause::Equivocation,
];

/// A page, with the facts from which the daemon would write its text.
#[derive(Clone, Debug)]
pub struct Sent {
    pub page: DuePage,
    pub cause: Cause,
    pub subject: Option<SubjectFacts>,
    /// Whether an alert about another fault of the subject was open.
    pub is_other_fault: bool,
    /// The longest that the alerter may wait with its resolution, because the problem has flapped.
    pub calm: Duration,
    /// The reminders since the last page with news, including this one.
    reminders: usize,
    /// Whether its subject has been stopped since.
    was_stopped: bool,
    /// The earliest time that the wall clock has shown since.
    earliest_ms: u64,
    at_ms: u64,
    /// The time on a clock that a reboot does not reset, and that nothing sets.
    elapsed: Duration,
    instance: u32,
}

impl Sent {
    fn is_of_outage(&self) -> bool {
        self.subject.is_some() && RuleSelector::new(self.cause, true).end_evidence() == EndEvidence::SubjectWorks
    }

    fn is_in_group_of(&self, topic: &Topic, is_of_outage: bool) -> bool {
        self.page.topic == *topic || (is_of_outage && self.is_of_outage() && self.page.topic.subject == topic.subject)
    }
}

#[derive(Clone)]
pub struct Pager {
    settings: AlerterSettings,
    alerter: Alerter,
    pub outages: OutageLog,
    /// The newest page of each open alert, oldest first.
    open: Vec<Sent>,
    /// The last page of each recently resolved problem, and when that was resolved.
    resolved: Vec<(Sent, Duration)>,
    /// The notices since a test last took them, if it has set this.
    pub notices: Option<Vec<Notice>>,
    pub resolutions: u64,
    pub violation: Option<String>,
}

impl Pager {
    pub fn new(timing: Timing, fleet_wait: Duration, now: ClockReading) -> Self {
        let has_fixed_repeats = timing.page_interval != Timing::default().page_interval;
        let settings = AlerterSettings { timing, has_fixed_repeats, fleet_wait, ..AlerterSettings::default() };
        let alerter = Alerter::new(settings.clone(), now);
        Self {
            settings,
            alerter,
            outages: OutageLog::resume(OutageRecord::default(), timing, now.boot),
            open: Vec::new(),
            resolved: Vec::new(),
            notices: None,
            resolutions: 0,
            violation: None,
        }
    }

    /// Starts a new alerter from what the daemon would have saved.
    pub fn restart(&mut self, now: ClockReading, is_reboot: bool) {
        let saved = |sent: &Sent| OpenAlert {
            topic: sent.page.topic.clone(),
            severity: sent.page.severity,
            paged_ms: sent.at_ms,
            since_ms: Some(sent.page.span.since_ms),
            is_outage: true,
            needs_person: sent.page.needs_person,
            diagnosis: None,
        };

        let mut memory = self.alerter.memory();
        let mut record = self.outages.record().clone();
        if is_reboot {
            memory.restart_page_delays();
            record.restart_waits();
        }
        self.outages = OutageLog::resume(record, self.settings.timing, now.boot);
        self.alerter = Alerter::resume(self.settings.clone(), now, self.open.iter().map(saved).collect(), memory);
    }

    pub fn open(&self, subject: &SubjectName) -> impl Iterator<Item = &Sent> {
        self.open.iter().filter(move |sent| sent.page.topic.subject.as_deref() == Some(subject.as_str()))
    }

    pub fn is_open_for_node(&self, cause: Cause) -> bool {
        self.open.iter().any(|sent| sent.page.topic == Topic::for_node(cause))
    }

    /// Whether the subject's last page says that zeta-bft will do nothing more for it.
    pub fn asks_for_person(&self, subject: &SubjectName) -> bool {
        self.open(subject).last().is_some_and(|sent| sent.page.needs_person)
    }

    /// Steps the alerter, and returns its pages. `list` builds the problem list, given the open pages with their starts.
    pub fn poll(
        &mut self,
        now: ClockReading,
        elapsed: Duration,
        warden: &facts::WardenFacts,
        list: impl FnOnce(&OutageLog, BTreeMap<Topic, u64>) -> NodeFacts,
    ) -> Vec<Sent> {
        let mut pages = Vec::new();
        for sent in &mut self.open {
            let subject = sent.page.topic.subject.as_ref().and_then(|name| warden.subject(name));
            sent.was_stopped |= subject.is_some_and(|subject| matches!(subject.health, SubjectHealth::Stopped { .. }));
            sent.earliest_ms = sent.earliest_ms.min(now.unix_ms);
        }

        self.outages.observe(now, warden);
        let downtimes = &self.outages.downtimes();
        let with_start = |sent: &Sent| Some((sent.page.topic.clone(), self.alerter.paged_start_ms(&sent.page.topic)?));
        let node = &list(&self.outages, self.open.iter().filter_map(with_start).collect());
        for notice in self.alerter.step(now, AlerterFacts { warden, downtimes, node }) {
            self.notices.iter_mut().for_each(|all| all.push(notice.clone()));
            let checked = match notice {
                Notice::Page(page) => self.receive(page, now, elapsed, warden).map(|sent| pages.push(sent)),
                Notice::Resolved { topics, .. } => self.resolve(&topics, elapsed, warden),
                Notice::Diagnosis(topic) => Err(format!("an update without a diagnosis, for {topic:?}")),
            };
            self.violation = self.violation.take().or(checked.err());
        }
        pages
    }

    fn receive(
        &mut self,
        page: DuePage,
        now: ClockReading,
        elapsed: Duration,
        warden: &facts::WardenFacts,
    ) -> Result<Sent, String> {
        let mut new = Sent {
            cause: page.topic.cause,
            subject: page.topic.subject.as_ref().and_then(|name| warden.subject(name)).cloned(),
            is_other_fault: false,
            calm: CALM,
            reminders: 0,
            was_stopped: false,
            earliest_ms: now.unix_ms,
            at_ms: now.unix_ms,
            elapsed,
            instance: warden.instance.0,
            page,
        };

        if new.page.span.since_ms > new.at_ms {
            return Err(format!("P3: {:?} starts in the future, after {}", new.page, new.at_ms));
        }

        let interval = self.settings.timing.page_interval;
        let is_related = |sent: &Sent| sent.is_in_group_of(&new.page.topic, new.is_of_outage());
        let last = self.open.iter().rfind(|sent| is_related(sent)).cloned();
        let flapped = self.resolved.iter().rfind(|(sent, at)| is_related(sent) && elapsed - *at < interval);
        new.calm = flapped.map_or(CALM, |(sent, _)| (sent.calm * 6).min(interval.max(CALM)));

        let checked = last.as_ref().map_or(Ok(()), |last| check_further_page(last, &new, self.repeat(last, &new)));
        if let Some(last) = last {
            let fault = |sent: &Sent| sent.subject.as_ref()?.fault;
            new.is_other_fault = fault(&last).zip(fault(&new)).is_some_and(|(old, new)| old.differs_from(new));
            new.calm = last.calm;
            new.reminders = if new.page.trigger == PageTrigger::Repeat { last.reminders + 1 } else { 0 };
        }

        self.open.retain(|sent| sent.page.topic != new.page.topic);
        self.open.push(new.clone());
        checked.and_then(|()| self.check_against_history(&new)).map(|()| new)
    }

    /// Reads the record as `history` does, and compares it with a page about a subject that is down.
    fn check_against_history(&self, sent: &Sent) -> Result<(), String> {
        let is_down = |subject: &&SubjectFacts| subject.health == SubjectHealth::Down && subject.outage.is_some();
        let Some(subject) = sent.subject.as_ref().filter(is_down).filter(|_| sent.is_of_outage()) else {
            return Ok(());
        };
        let outages: Vec<_> =
            self.outages.record().subjects[subject.name.as_str()].outages_since(0, sent.at_ms).collect();

        let span = sent.page.span;
        let (last, earlier) = outages.split_last().ok_or_else(|| format!("P4: {:?} has no outage", sent.page))?;
        let series =
            span.earlier_spells.and_then(|spells| earlier.iter().rposition(|it| it.start_ms == spells.since_ms));
        let series = series.map_or(&[][..], |first| &earlier[first..]);
        let down_ms: u64 = series.iter().map(|outage| outage.down_ms).sum();
        let has_other_fault =
            series.last().and_then(|it| it.fault).zip(last.fault).is_some_and(|(a, b)| a.differs_from(b));

        let has_same_start = last.end.is_none() && last.start_ms == span.since_ms;
        if !has_same_start || down_ms != span.earlier_spells.map_or(0, |spells| spells.down_ms) || has_other_fault {
            return Err(format!("P4: {:?}, but history has {outages:?}", sent.page));
        }
        Ok(())
    }

    /// The time that must pass after `last` before `new` may be sent as a reminder.
    fn repeat(&self, last: &Sent, new: &Sent) -> Duration {
        match new.page.severity {
            _ if self.settings.has_fixed_repeats => self.settings.timing.page_interval,
            PageSeverity::Warning => Duration::from_hours(24),
            PageSeverity::Critical => Duration::from_hours([1, 2, 4].get(last.reminders).copied().unwrap_or(8)),
        }
    }

    fn resolve(&mut self, topics: &[Topic], elapsed: Duration, warden: &facts::WardenFacts) -> Result<(), String> {
        let closed: Vec<_> = self.open.extract_if(.., |sent| topics.contains(&sent.page.topic)).collect();
        let last = closed.last().filter(|_| closed.len() == topics.len());
        let last = last.ok_or_else(|| format!("P2: {topics:?} are resolved, but were not all open"))?.clone();
        self.resolutions += 1;
        self.resolved.retain(|(_, at)| elapsed - *at < self.settings.timing.page_interval);
        self.resolved.push((last.clone(), elapsed));

        let Some(subject) = last.subject.as_ref().filter(|_| last.is_of_outage()) else { return Ok(()) };
        let subject = warden.subject(subject.name.as_str()).expect("the policy does not change");
        if subject.health != SubjectHealth::Works {
            return Err(format!("P2: {topics:?} are resolved while {subject:?}"));
        }

        let was_down = |sent: &&Sent| sent.subject.as_ref().is_some_and(|it| it.health == SubjectHealth::Down);
        let may_outlast =
            |sent: &Sent| REQUESTS.contains(&sent.cause) || subject.next_action != facts::NextAction::Nothing;
        match self.open(&subject.name).filter(was_down).find(|sent| !may_outlast(sent) && sent.cause != Cause::NoVote) {
            Some(left) => Err(format!("P2: {topics:?} are resolved, but {:?} is not", left.page)),
            None => Ok(()),
        }
    }
}

fn check_further_page(last: &Sent, new: &Sent, interval: Duration) -> Result<(), String> {
    // The next warden dates the last page by the wall clock, which the simulation may set.
    let is_due = new.elapsed - last.elapsed >= interval
        || (new.instance != last.instance && Duration::from_millis(new.at_ms.saturating_sub(last.at_ms)) >= interval);
    if new.page.trigger == PageTrigger::Repeat && !is_due {
        return Err(format!("P1: {:?} repeats {:?} within {interval:?}", new.page, last.page));
    }

    let is_worse = new.page.severity > last.page.severity;
    let Some((before, now)) = last.subject.as_ref().zip(new.subject.as_ref()) else {
        return if is_due || is_worse { Ok(()) } else { Err(format!("P1: {:?} follows {:?}", new.page, last.page)) };
    };

    let is_same_warden = new.instance == last.instance;
    let may_have_recovered =
        !is_same_warden || now.recovery_count != before.recovery_count || before.health != SubjectHealth::Down;
    let is_other_fault = now.fault != before.fault || (before.health != SubjectHealth::Down && now.outage.is_some());
    let is_asked_for_more =
        new.page.needs_person && (!last.page.needs_person || now.operator_order_count != before.operator_order_count);
    let is_halted = matches!(now.next_action, facts::NextAction::Paused { .. } | facts::NextAction::NoRepair(_));
    let is_asked_for_more = is_asked_for_more || (before.next_action.is_repairing() && is_halted);
    if !(is_due || is_worse || is_other_fault || is_asked_for_more || REQUESTS.contains(&new.cause)) {
        return Err(format!("P1: {:?} follows {:?} with no news: {now:?}, and before {before:?}", new.page, last.page));
    }

    // This is one value, unless the clock has been set back to before the start.
    let start_ms = last.page.span.since_ms;
    let valid_starts = start_ms.min(last.earliest_ms)..=start_ms.min(new.at_ms);
    if !may_have_recovered && !last.was_stopped && !valid_starts.contains(&new.page.span.since_ms) {
        return Err(format!("P3: {:?} has another start than {:?}", new.page, last.page));
    }
    Ok(())
}
