//! One problem from its first sign to its resolved notice.

use super::conditions::{self, Condition, Context, Readiness};
use super::disk_pressure;
use super::downtime::{CATCH_UP, Downtime};
use super::flapping::{Calm, Flapping, MARGIN};
use super::good_runs::GoodRuns;
use super::notice::{Notice, Page, Severity, Topic, Why};
use super::rules::{CALM, Case, DAY};
use super::spells::Tally;
use super::time::Moment;
use super::told::{MIN_FAULT, Told, Trouble};
use super::waits::Waits;
use serde::{Deserialize, Serialize};
use std::time::Duration;
use zeta_bft_core::protocol::evidence::Reason;
use zeta_bft_core::protocol::policy::SubjectKind;
use zeta_bft_core::protocol::warden::PageCause;
use zeta_bft_core::protocol::warden::facts::{Health, Next, SubjectFacts};

#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub(super) enum Key {
    Subject(String),
    Problem(Topic),
}

impl Key {
    pub(super) fn of(topic: &Topic) -> Self {
        topic.outage_of().map_or_else(|| Self::Problem(topic.clone()), |name| Self::Subject(name.to_owned()))
    }
}

fn case_of(topic: &Topic) -> Case<'_> {
    Case::of(topic.known_cause().unwrap_or(PageCause::Other), topic.subject.is_some())
}

/// A topic that has paged, and is not resolved.
#[derive(Clone, Debug)]
pub(super) struct Alert {
    pub(super) topic: Topic,
    pub(super) severity: Severity,
    pub(super) paged_at: Moment,
    pub(super) over_since: Option<Moment>,
}

#[derive(Clone, Debug)]
pub(super) struct Group {
    /// When the problem began. While an alert is open, neither a hold nor a stop changes it.
    pub(super) since: Option<Moment>,
    /// Since when it has seemed to be over, while its condition lasted. The resolved notice gives that time.
    ending_since_ms: Option<u64>,
    /// Empty unless the group is a subject's.
    pub(super) downtime: Downtime,
    /// The newest page comes last.
    pub(super) alerts: Vec<Alert>,
    pub(super) told: Told,
    /// When the last alerts were resolved, and their topics.
    pub(super) resolved: Option<(Moment, Vec<Topic>)>,
    waits: Waits,
    pub(super) calm: Calm,
    pub(super) flapping: Flapping,
    /// When a cause that pages only once a day last did so, until that day is over.
    pub(super) daily_page: Option<Moment>,
}

impl Group {
    pub(super) fn new(now: Moment) -> Self {
        Self {
            since: None,
            ending_since_ms: None,
            downtime: Downtime::default(),
            alerts: Vec::new(),
            told: Told::default(),
            resolved: None,
            waits: Waits::new(now),
            calm: Calm::default(),
            flapping: Flapping::default(),
            daily_page: None,
        }
    }

    pub(super) fn is_open(&self) -> bool {
        !self.alerts.is_empty()
    }

    /// Whether an alert is over, and waits to be resolved.
    pub(super) fn has_ended_alert(&self) -> bool {
        self.alerts.iter().any(|alert| alert.over_since.is_some())
    }

    pub(super) fn paged_at(&self) -> Option<Moment> {
        self.alerts.last().map(|alert| alert.paged_at)
    }

    /// False once the page's repeat is overdue by `page_interval`, as during a hold.
    pub(super) fn is_page_current(&self, context: Context<'_>) -> bool {
        let life = self.told.repeat_after.max(context.interval()).saturating_add(context.interval());
        self.paged_at().is_some_and(|at| context.now.since(at) < life)
    }

    /// Whether its last page was about a subject that did not work.
    pub(super) fn is_outage(&self) -> bool {
        self.told.trouble.is_outage
    }

    pub(super) fn age(&self) -> Option<Duration> {
        Some(self.waits.counted_at.since(self.since?))
    }

    /// When the problem was first noticed.
    pub(super) fn began(&self) -> Moment {
        self.since.unwrap_or(self.waits.began)
    }

    pub(super) fn is_worth_keeping(&self, context: Context<'_>) -> bool {
        let has_aftermath = self.resolved.as_ref().is_some_and(|(at, _)| context.now.since(*at) < context.interval());
        let may_return = self.downtime.has_history() || self.flapping.is_recent(context) || self.daily_page.is_some();
        self.is_open() || self.since.is_some() || !self.waits.is_empty() || has_aftermath || may_return
    }

    /// When the problem began, if that was before this warden started.
    fn inherited(&self, context: Context<'_>) -> Option<Moment> {
        self.since.filter(|since| since.is_before(context.started))
    }

    pub(super) fn step(
        &mut self,
        context: Context<'_>,
        conditions: &[Condition],
        subject: Option<&SubjectFacts>,
        notices: &mut Vec<Notice>,
    ) {
        // An earlier warden may have done most of a problem's wait. Some is left, because much is amiss after a start.
        let inherited = self.inherited(context).filter(|_| subject.is_none());
        let waited = inherited.map_or(Duration::ZERO, |since| context.now.since(since));
        self.waits.count(context, conditions, |condition| waited.min(condition.rule.wait.saturating_sub(CATCH_UP)));
        match subject {
            Some(subject) => self.follow_subject(context, subject),
            None => self.follow_problem(context, conditions),
        }

        let is_down = |it: &SubjectFacts| it.health == Health::Down || it.failing_agent_restarts().is_some();
        let is_outage = subject.is_some_and(|it| is_down(it) || self.downtime.is_overdue(context, it));
        let trouble = Trouble { is_outage, fault: subject.and_then(SubjectFacts::present_fault) };
        let needs_person = conditions.iter().any(|condition| self.told.would_ask(condition));
        self.told.observe(context.now, trouble, needs_person);
        if let Some(subject) = subject.filter(|_| is_outage) {
            self.follow_error_line(context, subject);
        }

        self.daily_page.take_if(|at| context.now.since(*at) >= DAY);
        notices.extend(self.resolve(context, conditions, subject));
        notices.extend(self.page(context, conditions, subject).map(Notice::Page));
        notices.extend(self.update(context));
    }

    fn follow_subject(&mut self, context: Context<'_>, subject: &SubjectFacts) {
        // After a boot, a broken unit may run for a moment before the core has seen any fault.
        let has_worked =
            (subject.recoveries > 0 || context.has_run_for(subject, CALM)) && !subject.runs.awaits_good_run();
        if subject.health == Health::Works && has_worked && self.since.take().is_some() {
            self.told.end_outage();
        }
        let of_open_page = self.is_open().then_some(self.calm.loop_run);
        self.calm.loop_run = subject.runs.loop_run().or(of_open_page).unwrap_or_default();
        if self.is_open() {
            self.calm.good_runs.follow(subject);
        }

        let start = self.downtime.start();
        let is_stopped_by_repair = matches!(subject.health, Health::Stopped { .. }) && subject.next != Next::Nothing;
        self.since = if self.is_open() || is_stopped_by_repair { self.since.or(start) } else { start };
    }

    /// A CLI words one fault in many ways. Its line shows another only after a recovery, or if it names a setting.
    fn follow_error_line(&mut self, context: Context<'_>, subject: &SubjectFacts) {
        let Some(line) = context.facts.node.error_lines.get(subject.name.as_str()) else { return };
        let has_returned = self.paged_at().is_some_and(|at| at.is_before(self.began()));
        let names_setting = subject.fault.is_some_and(|fault| fault.reason == Reason::Setup);

        self.told.lines.observe(*line, subject.kind == SubjectKind::Unit || has_returned || names_setting);
    }

    fn follow_problem(&mut self, context: Context<'_>, conditions: &[Condition]) {
        // The group may be that of a subject which is no longer configured.
        self.downtime = Downtime::default();

        let Some(condition) = conditions.first() else {
            // What an earlier warden saw may take a while to be listed again.
            let may_return = self.inherited(context).is_some() && context.now.since(context.started) < CATCH_UP;
            if !self.is_open() && self.waits.is_empty() && !may_return {
                self.since = None;
            }
            return;
        };

        self.ending_since_ms = condition.is_ending.then(|| self.ending_since_ms.unwrap_or(context.now.unix_ms));

        let has_returned = self.has_ended_alert();
        let known = self.since.filter(|_| !has_returned).unwrap_or(context.now);
        self.since = Some(condition.since.map_or(known, |stated| known.earlier(stated)));
    }

    /// Resolves the alerts that are over, once all of them have been so for long enough.
    fn resolve(
        &mut self,
        context: Context<'_>,
        conditions: &[Condition],
        subject: Option<&SubjectFacts>,
    ) -> Option<Notice> {
        let now = context.now;
        let is_under_pressure = self.alerts.iter().any(|alert| disk_pressure::holds_open(context, &alert.topic));
        if is_under_pressure {
            self.calm.at_least = self.calm.at_least.max(disk_pressure::SETTLING);
        }

        for alert in &mut self.alerts {
            let is_present = conditions.iter().any(|condition| condition.topic == alert.topic && !condition.is_event);
            let is_over = !is_present && !is_under_pressure && conditions::has_ended(context, &alert.topic);
            alert.over_since = is_over.then(|| alert.over_since.unwrap_or(now));
        }

        let over = || self.alerts.iter().filter_map(|alert| Some((alert.over_since?, &alert.topic)));
        let is_calm = |(since, topic): (Moment, &Topic)| {
            now.since(since) >= case_of(topic).rule(context.settings).calm
                && self.calm.has_passed(context, since, subject)
        };
        let ended_ms = over().map(|(since, _)| since.unix_ms).max()?;
        if !over().all(is_calm) || subject.is_some_and(|subject| subject.health != Health::Works) {
            return None;
        }

        let topics: Vec<_> = self.alerts.extract_if(.., |it| it.over_since.is_some()).map(|it| it.topic).collect();
        self.resolved = Some((now, topics.clone()));
        let spells = self.downtime.tally.and_then(Tally::if_several);
        if !self.is_open() {
            self.since = None;
            self.downtime.tally = None;
            self.waits.forget(&topics);
            self.flapping.note(context, self.told.trouble.fault, std::mem::take(&mut self.calm).for_returns);
            self.told.close(conditions);
        }
        Some(Notice::Resolved { topics, ended_ms: self.ending_since_ms.take().unwrap_or(ended_ms), spells })
    }

    fn is_due(&self, condition: &Condition) -> bool {
        let is_ready = match condition.readiness {
            Readiness::AfterWait => self.waits.is_over(&condition.topic),
            Readiness::Due => true,
            Readiness::NotYet => false,
        };
        is_ready && !condition.is_silenced && (!condition.is_event || self.told.is_new_request(condition))
    }

    fn page(&mut self, context: Context<'_>, conditions: &[Condition], subject: Option<&SubjectFacts>) -> Option<Page> {
        let now = context.now;
        let (why, condition) = self.choose(context, conditions)?;
        self.told.note(context, why, condition, conditions);
        if matches!(why, Why::First | Why::Changed) {
            self.calm.for_returns = self.flapping.calm(context, self.told.trouble.fault);
        }
        if why == Why::First {
            self.calm.at_least = self.downtime.longest_good_spell().saturating_mul(MARGIN);
            self.calm.good_runs = GoodRuns::new(self.flapping.is_recent(context));
        }
        self.daily_page = case_of(&condition.topic).is_once_a_day().then_some(now);

        // Without news there is no new alert either, whatever has become of the repair.
        let is_same_alert = matches!(why, Why::Repeat | Why::ErrorLine);
        let lasting = self.alerts.iter().rfind(|alert| is_same_alert && alert.over_since.is_none());
        let topic = lasting.map_or(&condition.topic, |alert| &alert.topic).clone();

        // An open alert stays critical, because Alertmanager would take another severity for another alert.
        let earlier = self.alerts.extract_if(.., |alert| alert.topic == topic).next();
        let severity = earlier.map_or(condition.rule.severity, |alert| alert.severity.max(condition.rule.severity));
        self.alerts.push(Alert { topic: topic.clone(), severity, paged_at: now, over_since: None });

        // A subject that a step has stopped or held has no outage, but its later pages must give the same start.
        let since = self.began();
        let is_only_noticed = match subject {
            Some(_) => self.downtime.present.map_or(self.since.is_none(), |spell| spell.is_only_noticed),
            None => !condition.is_start_known,
        };
        if subject.is_none_or(|subject| !matches!(subject.health, Health::Works | Health::Recovering)) {
            self.since = Some(since);
        }
        let earlier = self.downtime.spells_before(since);
        Some(Page {
            topic,
            why,
            severity,
            since_ms: since.unix_ms,
            is_only_noticed,
            earlier,
            needs_person: condition.needs_person,
        })
    }

    /// The condition that pages now, if any, and why.
    fn choose<'a>(&self, context: Context<'_>, conditions: &'a [Condition]) -> Option<(Why, &'a Condition)> {
        let mut due = conditions.iter().filter(|condition| self.daily_page.is_none() && self.is_due(condition));
        let Some(last) = self.alerts.last() else { return due.next().map(|first| (Why::First, first)) };

        let news = |condition: &'a Condition| {
            let is_worse = self.alerts.iter().all(|alert| alert.severity < condition.rule.severity)
                && self.waits.steady_for(&condition.topic) >= context.limit(MIN_FAULT);
            Some((self.told.news(context, condition).or(is_worse.then_some(Why::Worse))?, condition))
        };
        let repeat = |first: &'a Condition| {
            // A reminder would pass for the page about a change that is not news yet, and an acknowledged one is not sent.
            let delay = if self.told.has_untold_change() { context.limit(MIN_FAULT) } else { Duration::ZERO };
            let wait = first.rule.repeat.after(self.told.reminders).saturating_add(delay);
            (context.now.since(last.paged_at) >= wait).then_some((Why::Repeat, first))
        };
        due.clone().find_map(news).or_else(|| due.next().and_then(repeat))
    }

    /// The models' answers get one update, on the newest alert that has any.
    fn update(&mut self, context: Context<'_>) -> Option<Notice> {
        let diagnoses = &context.facts.node.diagnoses;
        let (topic, digest) = self.alerts.iter().rev().find_map(|alert| diagnoses.get_key_value(&alert.topic))?;
        (self.told.diagnosis.replace(*digest) != Some(*digest)).then(|| Notice::Diagnosis(topic.clone()))
    }
}
