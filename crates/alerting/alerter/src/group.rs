//! One problem from its first sign to its resolved notice.

use super::conditions::{self, Condition, Context, Readiness};
use super::flapping::Flapping;
use super::notice::{Notice, Page, Severity, Topic, Why};
use super::rules::{CALM, Case, End};
use super::time::{Moment, Now};
use super::told::{MIN_FAULT, Told, Trouble};
use super::waits::Waits;
use serde::{Deserialize, Serialize};
use std::time::Duration;
use zeta_bft_core::protocol::policy::page_after;
use zeta_bft_core::protocol::warden::PageCause;
use zeta_bft_core::protocol::warden::facts::{Health, Next, SubjectFacts};

/// How long agents get to report, after the warden has started or the missing voters have returned.
const CATCH_UP: Duration = Duration::from_secs(60);
/// The same if the voters were missing too briefly for a page.
const SHORT_CATCH_UP: Duration = Duration::from_secs(10);

#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub(super) enum Key {
    Subject(String),
    Problem(Topic),
}

impl Key {
    pub(super) fn of(topic: &Topic) -> Self {
        match &topic.subject {
            Some(name) if case_of(topic).end() == End::SubjectWorks => Self::Subject(name.clone()),
            _ => Self::Problem(topic.clone()),
        }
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
    /// When it began according to an earlier warden, until this one has seen it end.
    pub(super) inherited: Option<Moment>,
    /// Whether the subject has only been [`Health::Unseen`] since then, so that it may have worked all along.
    pub(super) was_only_unseen: bool,
    /// When the page's wait began, in Unix milliseconds, if `inherited` now shows the time of a later crash.
    pub(super) waiting_since_ms: Option<u64>,
    /// The newest page comes last.
    pub(super) alerts: Vec<Alert>,
    pub(super) told: Told,
    /// When the last alerts were resolved, and their topics.
    pub(super) resolved: Option<(Moment, Vec<Topic>)>,
    waits: Waits,
    /// How long the problem must be over before it is resolved.
    calm: Duration,
    flapping: Flapping,
    /// When the subject was last [`Health::Unseen`], or working after a page, and how long the agents then get to report.
    unseen: Option<(Moment, Duration)>,
    working_since: Option<Moment>,
    recoveries: Option<u32>,
}

impl Group {
    pub(super) fn new(now: Moment) -> Self {
        Self {
            since: None,
            inherited: None,
            was_only_unseen: false,
            waiting_since_ms: None,
            alerts: Vec::new(),
            told: Told::default(),
            resolved: None,
            waits: Waits::new(now),
            calm: CALM,
            flapping: Flapping::default(),
            unseen: None,
            working_since: None,
            recoveries: None,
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
        let may_flap = self.resolved.as_ref().is_some_and(|(at, _)| context.now.since(*at) < context.interval());
        self.is_open() || self.since.is_some() || !self.waits.is_empty() || may_flap
    }

    /// The start of the subject's present outage.
    pub(super) fn outage_start(&self, subject: &SubjectFacts) -> Option<Moment> {
        let outage = subject.outage?;
        let start = Now { boot: outage.since, unix_ms: outage.since_ms }.into();
        Some(self.inherited.filter(|_| outage.is_inherited).unwrap_or(start))
    }

    /// Whether the subject's page no longer waits for anything (rule L5). A longer `grace` that the operator wrote
    /// extends the time while the subject starts.
    pub(super) fn is_overdue(&self, context: Context<'_>, subject: &SubjectFacts) -> bool {
        let Some(start) = self.outage_start(subject) else { return false };
        let patience = page_after(&context.settings.timing).max(subject.start_grace.unwrap_or_default());

        let has_passed = |(since, time): (Moment, Duration)| context.now.since(since) >= context.limit(time);
        let have_agents_reported = has_passed((context.started, CATCH_UP)) && self.unseen.is_none_or(has_passed);
        let is_failing = subject.health == Health::Down || (subject.health == Health::Unproven && have_agents_reported);
        is_failing && context.now.since(start) >= patience
    }

    pub(super) fn step(
        &mut self,
        context: Context<'_>,
        conditions: &[Condition],
        subject: Option<&SubjectFacts>,
        notices: &mut Vec<Notice>,
    ) {
        // An earlier warden may have done most of a problem's wait. Some is left, because much is amiss after a start.
        let inherited = self.inherited.filter(|_| subject.is_none());
        let waited = inherited.map_or(Duration::ZERO, |since| context.now.since(since));
        self.waits.count(context, conditions, |condition| waited.min(condition.rule.wait.saturating_sub(CATCH_UP)));
        match subject {
            Some(subject) => self.follow_subject(context, subject),
            None => self.follow_problem(context, conditions),
        }

        let is_outage = subject.is_some_and(|it| it.health == Health::Down || self.is_overdue(context, it));
        let trouble = Trouble { is_outage, fault: subject.and_then(|subject| subject.fault) };
        let line = subject.and_then(|subject| context.facts.node.error_lines.get(subject.name.as_str()));
        let needs_person = conditions.iter().any(|condition| self.told.would_ask(condition));
        self.told.observe(context.now, trouble, needs_person, line.copied().filter(|_| is_outage));

        notices.extend(self.resolve(context, conditions, subject));
        notices.extend(self.page(context, conditions).map(Notice::Page));
        notices.extend(self.update(context));
    }

    fn follow_subject(&mut self, context: Context<'_>, subject: &SubjectFacts) {
        let now = context.now;
        self.follow_blindness(context, subject);

        let start = self.outage_start(subject);
        let is_working = matches!(subject.health, Health::Works | Health::Recovering);
        if subject.health == Health::Unseen {
            let was_paged = start.is_some_and(|start| now.since(start) >= page_after(&context.settings.timing));
            self.unseen = Some((now, if was_paged { CATCH_UP } else { SHORT_CATCH_UP }));
        } else if is_working && self.is_open() {
            // A fix often ends with a reload of systemd, which hides every unit for a moment.
            self.unseen = Some((now, CATCH_UP));
        }

        // After a boot, a broken unit may run for a moment before the core has seen any fault.
        self.working_since = is_working.then(|| self.working_since.unwrap_or(now));
        let has_worked = subject.health == Health::Works && self.working_since.is_some_and(|at| now.since(at) >= CALM);
        let has_recovered = self.recoveries.replace(subject.recoveries).is_some_and(|it| it != subject.recoveries);

        if self.since.is_some() && (has_worked || has_recovered) {
            self.since = None;
            self.told.end_outage();
        }
        let is_stopped_by_repair = matches!(subject.health, Health::Stopped { .. }) && subject.next != Next::Nothing;
        self.since = if self.is_open() || is_stopped_by_repair { self.since.or(start) } else { start };
        self.inherited.take_if(|_| subject.outage.is_none_or(|outage| !outage.is_inherited));
    }

    /// The core dates a crash that follows mere blindness from the crash, and lets the page's wait go on. It cannot do
    /// that for an inherited start, because it does not know whether the earlier warden saw a fault.
    fn follow_blindness(&mut self, context: Context<'_>, subject: &SubjectFacts) {
        let has_crashed = subject.health == Health::Down && context.facts.warden.blindness.is_some();
        let crash = subject.outage.filter(|_| has_crashed && self.was_only_unseen);
        if let Some((inherited, crash)) = self.inherited.as_mut().zip(crash) {
            self.waiting_since_ms = Some(std::mem::replace(&mut inherited.unix_ms, crash.since_ms));
        }

        self.was_only_unseen = subject.health == Health::Unseen && (self.was_only_unseen || self.since.is_none());
    }

    fn follow_problem(&mut self, context: Context<'_>, conditions: &[Condition]) {
        let Some(condition) = conditions.first() else {
            // What an earlier warden saw may take a while to be listed again.
            let may_return = self.inherited.is_some() && context.now.since(context.started) < CATCH_UP;
            if !self.is_open() && self.waits.is_empty() && !may_return {
                self.since = None;
                self.inherited = None;
            }
            return;
        };

        let has_returned = self.has_ended_alert();
        let known = self.since.filter(|_| !has_returned).unwrap_or(context.now);
        self.since = Some(condition.since.map_or(known, |stated| known.earlier(stated)));
        self.inherited = None;
    }

    /// Resolves the alerts that are over, once all of them have been so for long enough.
    fn resolve(
        &mut self,
        context: Context<'_>,
        conditions: &[Condition],
        subject: Option<&SubjectFacts>,
    ) -> Option<Notice> {
        let now = context.now;
        for alert in &mut self.alerts {
            let is_present = conditions.iter().any(|condition| condition.topic == alert.topic && !condition.is_event);
            let is_over = !is_present && conditions::has_ended(context, &alert.topic);
            alert.over_since = is_over.then(|| alert.over_since.unwrap_or(now));
        }

        let over = || self.alerts.iter().filter_map(|alert| Some((alert.over_since?, &alert.topic)));
        let is_calm = |(since, topic): (Moment, &Topic)| {
            now.since(since) >= self.calm.max(case_of(topic).rule(context.settings).calm)
        };
        let ended_ms = over().map(|(since, _)| since.unix_ms).max()?;
        if !over().all(is_calm) || subject.is_some_and(|subject| subject.health != Health::Works) {
            return None;
        }

        let topics: Vec<_> = self.alerts.extract_if(.., |it| it.over_since.is_some()).map(|it| it.topic).collect();
        self.resolved = Some((now, topics.clone()));
        if !self.is_open() {
            self.since = None;
            self.waits.forget(&topics);
            self.flapping.note(context, self.told.trouble.fault, self.calm);
            self.told.close(conditions);
        }
        Some(Notice::Resolved { topics, ended_ms })
    }

    fn is_due(&self, condition: &Condition) -> bool {
        let is_ready = match condition.readiness {
            Readiness::AfterWait => self.waits.is_over(&condition.topic),
            Readiness::Due => true,
            Readiness::NotYet => false,
        };
        is_ready && !condition.is_silenced && (!condition.is_event || self.told.is_new_request(condition))
    }

    fn page(&mut self, context: Context<'_>, conditions: &[Condition]) -> Option<Page> {
        let now = context.now;
        let (why, condition) = self.choose(context, conditions)?;
        self.told.note(context, why, condition, conditions);
        if matches!(why, Why::First | Why::Changed) {
            self.calm = self.flapping.calm(context, self.told.trouble.fault);
        }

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
        if self.working_since.is_none() {
            self.since = Some(since);
        }
        Some(Page { topic, why, severity, since_ms: since.unix_ms, needs_person: condition.needs_person })
    }

    /// The condition that pages now, if any, and why.
    fn choose<'a>(&self, context: Context<'_>, conditions: &'a [Condition]) -> Option<(Why, &'a Condition)> {
        let mut due = conditions.iter().filter(|condition| self.is_due(condition));
        let Some(last) = self.alerts.last() else { return due.next().map(|first| (Why::First, first)) };

        let news = |condition: &'a Condition| {
            let is_worse = self.alerts.iter().all(|alert| alert.severity < condition.rule.severity)
                && self.waits.steady_for(&condition.topic) >= context.limit(MIN_FAULT);
            Some((self.told.news(context, condition).or(is_worse.then_some(Why::Worse))?, condition))
        };
        let repeat = |first: &'a Condition| {
            (context.now.since(last.paged_at) >= first.rule.repeat).then_some((Why::Repeat, first))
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
