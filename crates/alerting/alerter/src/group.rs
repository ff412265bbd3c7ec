//! One problem from its first sign to its resolved notice.

use super::conditions::{Condition, Readiness, StepContext};
use super::disk_pressure;
use super::flapping::{CalmPeriod, RecentResolutions, UPTIME_FACTOR};
use super::good_runs::GoodRuns;
use super::notice::{DuePage, Notice, PageTrigger, Topic};
use super::page_history::{MIN_FAULT_AGE, PageHistory, SubjectTrouble};
use super::rules::{DAY, RuleSelector};
use super::time::Moment;
use super::waits::ConditionWaits;
use serde::{Deserialize, Serialize};
use std::time::Duration;
use zeta_bft_causes::{DEFAULT_CALM, PageSeverity};
use zeta_bft_core::protocol::evidence::Reason;
use zeta_bft_core::protocol::policy::SubjectKind;
use zeta_bft_core::protocol::warden::facts::{SubjectFacts, SubjectHealth};
use zeta_bft_outages::{CATCH_UP_TIME, OutageSpan};

#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub(super) enum GroupKey {
    Subject(String),
    Problem(Topic),
}

impl GroupKey {
    pub(super) fn for_topic(topic: &Topic) -> Self {
        match topic.outage_subject() {
            Some(name) => Self::Subject(name.to_owned()),
            None => Self::Problem(topic.clone()),
        }
    }
}

fn rule_selector(topic: &Topic) -> RuleSelector<'_> {
    RuleSelector::new(topic.cause, topic.subject.is_some())
}

/// A topic that has paged, and is not resolved.
#[derive(Clone, Debug)]
pub(super) struct Alert {
    pub(super) topic: Topic,
    pub(super) severity: PageSeverity,
    pub(super) paged_at: Moment,
    pub(super) over_since: Option<Moment>,
}

/// One problem from its first sign to its resolved notice: its waits, its open alerts and what they have said.
#[derive(Clone, Debug)]
pub(super) struct AlertGroup {
    /// When the problem's wait began. For a subject, that is the wait of its last bad spell.
    pub(super) since: Option<Moment>,
    /// The start that the first of the open pages gave, in Unix milliseconds.
    pub(super) first_paged_start_ms: Option<u64>,
    /// The newest page comes last.
    pub(super) alerts: Vec<Alert>,
    pub(super) history: PageHistory,
    /// When the last alerts were resolved, and their topics.
    pub(super) last_resolved: Option<(Moment, Vec<Topic>)>,
    waits: ConditionWaits,
    pub(super) calm: CalmPeriod,
    pub(super) recent_resolutions: RecentResolutions,
    /// When a cause that pages only once a day last did so, until that day is over.
    pub(super) daily_page_at: Option<Moment>,
    /// Whether nothing could page at the last step. `None` before the first.
    pub(super) is_silenced: Option<bool>,
}

impl AlertGroup {
    pub(super) fn new(now: Moment) -> Self {
        Self {
            since: None,
            first_paged_start_ms: None,
            alerts: Vec::new(),
            history: PageHistory::default(),
            last_resolved: None,
            waits: ConditionWaits::new(now),
            calm: CalmPeriod::default(),
            recent_resolutions: RecentResolutions::default(),
            daily_page_at: None,
            is_silenced: None,
        }
    }

    pub(super) fn has_open_alert(&self) -> bool {
        !self.alerts.is_empty()
    }

    pub(super) fn last_paged_at(&self) -> Option<Moment> {
        self.alerts.last().map(|alert| alert.paged_at)
    }

    /// Whether the group has a page that is still being repeated. That ends once the repeat is overdue by
    /// `page_interval`, as during a hold.
    pub(super) fn is_page_current(&self, context: StepContext<'_>) -> bool {
        let current_for =
            self.history.repeat_after.max(context.page_interval()).saturating_add(context.page_interval());
        self.last_paged_at().is_some_and(|at| context.now.since(at) < current_for)
    }

    /// Whether its last page was about a subject that did not work.
    pub(super) fn has_paged_for_outage(&self) -> bool {
        self.history.paged_trouble.is_outage
    }

    /// How long the problem had lasted at the last step. `None` if there is no problem now.
    pub(super) fn age(&self) -> Option<Duration> {
        Some(self.waits.counted_at.since(self.since?))
    }

    /// When the problem was first noticed.
    pub(super) fn began(&self) -> Moment {
        self.since.unwrap_or(self.waits.began)
    }

    /// Whether the group is open, waits to page, or remembers anything that affects a later page.
    pub(super) fn is_worth_keeping(&self, context: StepContext<'_>) -> bool {
        let may_still_inhibit =
            self.last_resolved.as_ref().is_some_and(|(at, _)| context.now.since(*at) < context.page_interval());
        let may_return = self.recent_resolutions.was_resolved_recently(context) || self.daily_page_at.is_some();
        self.has_open_alert() || self.since.is_some() || !self.waits.is_empty() || may_still_inhibit || may_return
    }

    /// When the problem began, if that was before this warden started.
    fn inherited_start(&self, context: StepContext<'_>) -> Option<Moment> {
        self.since.filter(|since| since.is_before(context.started))
    }

    /// Updates the group from its present conditions, and appends the notices that are due.
    pub(super) fn step(
        &mut self,
        context: StepContext<'_>,
        conditions: &[Condition],
        subject: Option<&SubjectFacts>,
        notices: &mut Vec<Notice>,
    ) {
        // Time under an earlier warden counts towards a problem's wait. The last `CATCH_UP_TIME` must still pass,
        // because many checks fail briefly after a start.
        let waited = match self.inherited_start(context) {
            Some(since) if subject.is_none() => context.now.since(since),
            _ => Duration::ZERO,
        };
        self.waits
            .count_down(context, conditions, |condition| waited.min(condition.rule.wait.saturating_sub(CATCH_UP_TIME)));
        match subject {
            Some(subject) => self.track_subject(context, subject),
            None => self.track_problem(context, conditions),
        }

        let is_outage = subject.is_some_and(|subject| {
            subject.health == SubjectHealth::Down
                || subject.failing_agent_restarts().is_some()
                || context.is_overdue(subject)
        });
        let trouble = SubjectTrouble { is_outage, fault: subject.and_then(SubjectFacts::present_fault) };
        let needs_person = conditions.iter().any(|condition| self.history.would_ask_for_person(condition));
        self.history.observe(context.now, trouble, needs_person);
        if is_outage && let Some(subject) = subject {
            self.track_error_line(context, subject);
        }

        let is_down = subject.is_some_and(|subject| subject.health == SubjectHealth::Down && !subject.is_held);
        self.is_silenced = Some(!is_down && conditions.iter().all(|condition| condition.is_silenced));

        self.daily_page_at.take_if(|at| context.now.since(*at) >= DAY);
        notices.extend(self.resolve_ended_alerts(context, conditions, subject));
        notices.extend(self.page_if_due(context, conditions, subject).map(Notice::Page));
        notices.extend(self.take_diagnosis_update(context));
    }

    /// Updates what the subject must show before its page is resolved: a run that
    /// outlasts those of its crash loop, or a job's good runs.
    fn track_subject(&mut self, context: StepContext<'_>, subject: &SubjectFacts) {
        // After a boot, a broken unit may run for a moment before the core has seen any fault.
        let has_worked = (subject.recovery_count > 0 || context.has_run_for(subject, DEFAULT_CALM))
            && !subject.runs.awaits_good_run();
        let has_recovered = subject.health == SubjectHealth::Works && has_worked;
        if has_recovered && self.since.is_some() {
            self.since = None;
            self.history.end_outage();
        }

        self.calm.loop_run = match subject.runs.crash_loop_run_time() {
            Some(loop_run) => loop_run,
            None if self.has_open_alert() => self.calm.loop_run,
            None => Duration::ZERO,
        };
        if self.has_open_alert() {
            self.calm.good_runs.update(subject);
        }

        self.since = context.spell_start(subject).or(self.since.filter(|_| self.has_open_alert()));
    }

    /// Passes the subject's latest error line to the page history.
    ///
    /// A CLI words one fault in many ways. So a persona's new line is news only after a recovery, or if it names a
    /// setting.
    fn track_error_line(&mut self, context: StepContext<'_>, subject: &SubjectFacts) {
        let Some(line) = context.facts.node.error_lines.get(subject.name.as_str()) else { return };
        let has_returned = self.last_paged_at().is_some_and(|at| at.is_before(self.began()));
        let names_setting = subject.fault.is_some_and(|fault| fault.reason == Reason::Setup);

        let may_be_news = subject.kind == SubjectKind::Unit || has_returned || names_setting;
        self.history.error_lines.observe(*line, may_be_news);
    }

    /// Notes when the wait of a problem that is not a subject's outage began.
    fn track_problem(&mut self, context: StepContext<'_>, conditions: &[Condition]) {
        if !conditions.is_empty() {
            self.since.get_or_insert(context.now);
            return;
        }

        // What an earlier warden saw may take a while to be listed again.
        let may_return = self.inherited_start(context).is_some() && context.now.since(context.started) < CATCH_UP_TIME;
        if !self.has_open_alert() && self.waits.is_empty() && !may_return {
            self.since = None;
        }
    }

    /// Notes which alerts are over. Once all of those have been over for their calm time, and the subject works,
    /// removes them and returns their resolved notice. The group is reset if no alert is left.
    fn resolve_ended_alerts(
        &mut self,
        context: StepContext<'_>,
        conditions: &[Condition],
        subject: Option<&SubjectFacts>,
    ) -> Option<Notice> {
        let now = context.now;
        let has_disk_pressure = self.alerts.iter().any(|alert| disk_pressure::keeps_alert_open(context, &alert.topic));
        if has_disk_pressure {
            self.calm.at_least = self.calm.at_least.max(disk_pressure::SETTLING_TIME);
        }

        for alert in &mut self.alerts {
            let is_present = conditions.iter().any(|condition| condition.topic == alert.topic && !condition.is_event);
            let is_over = !is_present && !has_disk_pressure && context.has_ended(&alert.topic);
            alert.over_since = if is_over { Some(alert.over_since.unwrap_or(now)) } else { None };
        }

        let ended_alerts = || self.alerts.iter().filter_map(|alert| Some((alert.over_since?, &alert.topic)));
        let is_calm = |(since, topic): (Moment, &Topic)| {
            now.since(since) >= rule_selector(topic).rule(context.settings).calm
                && self.calm.has_passed(context, since, subject)
        };
        let end_ms = |(since, topic): (Moment, &Topic)| *context.facts.node.ends.get(topic).unwrap_or(&since.unix_ms);
        let ended_ms = ended_alerts().map(end_ms).max()?;
        if !ended_alerts().all(is_calm) || subject.is_some_and(|subject| subject.health != SubjectHealth::Works) {
            return None;
        }

        let topics: Vec<_> =
            self.alerts.extract_if(.., |alert| alert.over_since.is_some()).map(|alert| alert.topic).collect();
        self.last_resolved = Some((now, topics.clone()));
        let downtime = subject.and_then(|subject| context.downtime(subject));
        let ended =
            downtime.zip(self.first_paged_start_ms).and_then(|(downtime, from_ms)| downtime.ended_since(from_ms));
        let spells = ended.filter(|(_, count)| *count > 1).map(|(spells, _)| spells);
        if !self.has_open_alert() {
            self.since = None;
            self.first_paged_start_ms = None;
            self.waits.forget(&topics);
            self.recent_resolutions.record(
                context,
                self.history.paged_trouble.fault,
                std::mem::take(&mut self.calm).for_returns,
            );
            self.history.close(conditions);
        }
        Some(Notice::Resolved { topics, ended_ms, spells })
    }

    /// Whether `condition` may page now: its wait is over, it is not silenced, and it is not an event that has paged
    /// before.
    fn is_due_to_page(&self, condition: &Condition) -> bool {
        let is_ready = match condition.readiness {
            Readiness::AfterWait => self.waits.is_wait_over(&condition.topic),
            Readiness::Due => true,
            Readiness::NotYet => false,
        };
        is_ready && !condition.is_silenced && (!condition.is_event || self.history.is_new_request(condition))
    }

    /// Returns the page that is due now, if any, and records it as sent.
    fn page_if_due(
        &mut self,
        context: StepContext<'_>,
        conditions: &[Condition],
        subject: Option<&SubjectFacts>,
    ) -> Option<DuePage> {
        let now = context.now;
        let (trigger, condition) = self.choose_page(context, conditions)?;
        let downtime = subject.and_then(|subject| context.downtime(subject));
        let has_other_cause = self.history.has_unpaged_change() || self.history.error_lines.has_unquoted();
        self.history.record_page(context, trigger, condition, conditions);
        if matches!(trigger, PageTrigger::First | PageTrigger::Changed) {
            self.calm.for_returns = self.recent_resolutions.calm_time(context, self.history.paged_trouble.fault);
        }
        if trigger == PageTrigger::First {
            let resolved_at = self.recent_resolutions.0.last().map(|last| last.at.boot_time()).unwrap_or_default();
            let good_spell = downtime.and_then(|downtime| downtime.spells.longest_good_spell(resolved_at));
            // A bad spell includes the time that its recovery took.
            self.calm.at_least = good_spell.map_or(Duration::ZERO, |time| (time + DEFAULT_CALM) * UPTIME_FACTOR);
            self.calm.good_runs = GoodRuns::new(self.recent_resolutions.was_resolved_recently(context));
        }
        self.daily_page_at = rule_selector(&condition.topic).is_once_a_day().then_some(now);

        // A repeat or a new error line reuses the open alert's topic, even if the repair has moved on since.
        let is_same_alert = matches!(trigger, PageTrigger::Repeat | PageTrigger::ErrorLine);
        let reused_alert = self.alerts.iter().rfind(|alert| is_same_alert && alert.over_since.is_none());
        let topic = reused_alert.map_or(&condition.topic, |alert| &alert.topic).clone();

        // An open alert stays critical, because Alertmanager would take another severity for another alert.
        let replaced = self.alerts.extract_if(.., |alert| alert.topic == topic).next();
        let severity = replaced.map_or(condition.rule.severity, |alert| alert.severity.max(condition.rule.severity));
        self.alerts.push(Alert { topic: topic.clone(), severity, paged_at: now, over_since: None });

        // A subject that works, and only needs attention, has no outage.
        let mut span = downtime.and_then(|downtime| downtime.span).unwrap_or_else(|| OutageSpan {
            is_only_noticed: !condition.is_start_known,
            ..OutageSpan::unbroken(condition.since.unwrap_or(self.began()).unix_ms)
        });
        // The clock may have been set back to before the start.
        span.since_ms = span.since_ms.min(now.unix_ms);
        // The earlier outages of a series may have had a page of their own.
        let was_resolved = self.recent_resolutions.0.last().is_some_and(|last| last.at.unix_ms > span.start_ms());
        self.first_paged_start_ms.get_or_insert(if was_resolved { span.since_ms } else { span.start_ms() });
        Some(DuePage {
            topic,
            trigger,
            severity,
            span,
            has_other_cause,
            needs_person: condition.needs_person,
            problem_index: condition.problem_index,
        })
    }

    /// The condition that pages now, if any, and why. Without an open alert, that is the first one that is due. With
    /// one, it takes news, a higher severity, or the time for a reminder.
    fn choose_page<'a>(
        &self,
        context: StepContext<'_>,
        conditions: &'a [Condition],
    ) -> Option<(PageTrigger, &'a Condition)> {
        if self.daily_page_at.is_some() {
            return None;
        }

        let due_conditions = || conditions.iter().filter(|condition| self.is_due_to_page(condition));
        let first_due = due_conditions().next()?;
        let Some(last_alert) = self.alerts.last() else { return Some((PageTrigger::First, first_due)) };

        for condition in due_conditions() {
            if let Some(trigger) = self.history.news_trigger(context, condition) {
                return Some((trigger, condition));
            }
            if self.has_worsened(context, condition) {
                return Some((PageTrigger::Worse, condition));
            }
        }

        // Delay the reminder while a change is about to become news. The reminder would count as the page about that
        // change, but it is not sent if the alert is acknowledged.
        let delay = if self.history.has_unpaged_change() { context.cap_wait(MIN_FAULT_AGE) } else { Duration::ZERO };
        let wait = first_due.rule.repeat.interval_after(self.history.reminders).saturating_add(delay);
        let is_repeat_due = context.now.since(last_alert.paged_at) >= wait;
        is_repeat_due.then_some((PageTrigger::Repeat, first_due))
    }

    /// Whether `condition` is more severe than every open alert, and has lasted long enough to be news.
    fn has_worsened(&self, context: StepContext<'_>, condition: &Condition) -> bool {
        self.alerts.iter().all(|alert| alert.severity < condition.rule.severity)
            && self.waits.steady_for(&condition.topic) >= context.cap_wait(MIN_FAULT_AGE)
    }

    /// The notice that the models' answers have changed. It is sent once, for the newest alert that has answers.
    fn take_diagnosis_update(&mut self, context: StepContext<'_>) -> Option<Notice> {
        let diagnoses = &context.facts.node.diagnoses;
        let (topic, digest) = self.alerts.iter().rev().find_map(|alert| diagnoses.get_key_value(&alert.topic))?;
        if self.history.diagnosis == Some(*digest) {
            return None;
        }

        self.history.diagnosis = Some(*digest);
        Some(Notice::Diagnosis(topic.clone()))
    }
}
