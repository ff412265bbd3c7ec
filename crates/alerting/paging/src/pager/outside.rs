//! Pages about a warden that stays down. `zeta-bft-page@warden.service` runs this, and so does `zeta-bft up`.
//!
//! * The warden works only if it answers. After a crash, it must also have run for one
//!   [`WardenWatch::check_interval`], so that a crash loop does not count as working.
//! * Anything else pages after the grace period, unless the operator has stopped the warden. The page is repeated like
//!   any critical page.
//! * The page stays open until the warden works, also across a stop and a reboot. It is resent to Alertmanager like any
//!   other alert.

use super::queue::{Delivery, DeliveryQueue};
use super::sent::{REFRESH_INTERVAL, RESOLVED_REPEAT_PERIOD};
use crate::courier::{Courier, PageRoutes};
use crate::destination::Destination;
use crate::notice::{PageMessage, Topic};
use crate::saved_state::SavedState;
use serde::{Deserialize, Serialize};
use std::sync::Arc;
use std::time::Duration;
use tokio::task::JoinSet;
use zeta_bft_alerter::AlerterSettings;
use zeta_bft_alerter::rules::{PageRule, RuleSelector};
use zeta_bft_causes::{Cause, DEFAULT_CALM};
use zeta_bft_core::protocol::policy::{Policy, SubjectKind};
use zeta_bft_core::protocol::types::Timestamp;
use zeta_bft_host::clock;
use zeta_bft_host::paths::Paths;
use zeta_bft_status::page_text::PageText;
use zeta_bft_status::problems::warden::{WardenExitError, WardenFault};
use zeta_bft_status::problems::{Problem, Severity};

/// How long the warden may take to answer.
pub const ANSWER_LIMIT: Duration = Duration::from_secs(5);
/// A page names at most this many subjects.
const MAX_NAMES: usize = 20;

/// The result of one check.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum WardenCheck {
    /// `since_crash` is the age of a warden that was restarted automatically.
    Answers { since_crash: Option<Duration> },
    /// The operator has stopped, disabled, masked or frozen it.
    Stopped,
    /// `how` is the service manager's account, such as the last exit status.
    Silent { how: String },
}

#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
struct WardenWatchState {
    /// The first of the checks that have failed in a row, in nanoseconds of `CLOCK_BOOTTIME`.
    down_since: Option<u64>,
    /// When the open page was last raised, on the same clock.
    paged_at: Option<u64>,
    page: Option<PageMessage>,
    /// How often it has been repeated.
    reminders: u32,
    queue: Vec<Delivery>,
    /// When Alertmanager was last sent the open page, in nanoseconds of `CLOCK_BOOTTIME`.
    refreshed_at: Option<u64>,
    /// The last resolved notice, for as long as it is repeated to Alertmanager.
    resolved: Option<PageMessage>,
}

/// The state of the checks on one node's warden.
pub struct WardenWatch {
    paths: Paths,
    policy: Arc<Policy>,
    rule: PageRule,
    routes: PageRoutes,
    state: WardenWatchState,
    saved_state: WardenWatchState,
    files: SavedState<WardenWatchState>,
    queue: DeliveryQueue,
}

impl WardenWatch {
    /// Creates the watch with the state that its last run saved, if any. After a reboot, the times that were measured
    /// on the boot clock are dropped.
    pub fn load(paths: &Paths, policy: Arc<Policy>, has_fixed_repeats: bool, routes: PageRoutes) -> Self {
        let files = SavedState::new(paths, "warden-down.json");
        let from_earlier_boot = || {
            Some(WardenWatchState {
                down_since: None,
                paged_at: None,
                refreshed_at: None,
                ..files.read_durable_copy()?
            })
        };
        let state = files.read_runtime_copy().or_else(from_earlier_boot).unwrap_or_default();

        let mut queue = DeliveryQueue::default();
        queue.restore(state.queue.clone());
        let settings = AlerterSettings { timing: policy.timing, has_fixed_repeats, ..AlerterSettings::default() };
        let rule = RuleSelector::new(Cause::WardenDown, false).rule(&settings);
        Self { paths: paths.clone(), policy, rule, routes, saved_state: state.clone(), state, files, queue }
    }

    pub fn set_routes(&mut self, routes: PageRoutes) {
        self.routes = routes;
    }

    /// The time between two checks: a minute, unless `page_interval` is very short.
    pub fn check_interval(&self) -> Duration {
        self.grace_period() * 2 / 3
    }

    /// Whether the last check did not fail, and no page is open or undelivered.
    pub fn has_nothing_pending(&self) -> bool {
        self.state == WardenWatchState::default()
    }

    /// How long the warden must be down before a page. It is at most half of `page_interval`, which leaves the other
    /// half for the checks, but always long enough for a restart to finish.
    fn grace_period(&self) -> Duration {
        self.rule.wait.min(self.policy.timing.page_interval / 2).max(DEFAULT_CALM)
    }

    /// Records a check, and makes one attempt at each notice that is due.
    pub async fn update(&mut self, check: &WardenCheck, courier: &Courier) {
        let now = clock::now();
        self.record_check(now, clock::unix_ms(), check);
        self.refresh_alertmanagers(now, clock::unix_ms());
        self.queue.retain_destinations(&self.routes.all);

        let mut attempts = JoinSet::new();
        loop {
            self.save_if_changed();
            while let Some(notice) = self.queue.take_due(now) {
                let courier = courier.clone();
                attempts.spawn(async move { (notice.clone(), courier.deliver(notice).await) });
            }

            let Some(Ok((notice, result))) = attempts.join_next().await else { return };
            self.queue.record_attempt(now, clock::unix_ms(), &notice, result);
        }
    }

    /// Updates the state with one check's result, and queues a page, a reminder or a resolved notice if one is due.
    fn record_check(&mut self, now: Timestamp, wall_ms: u64, check: &WardenCheck) {
        let how = match check {
            WardenCheck::Answers { since_crash: Some(age) } if *age < self.check_interval() => {
                "it keeps crashing or hanging"
            }
            WardenCheck::Answers { .. } => return self.resolve_page(wall_ms),
            WardenCheck::Stopped => {
                self.state.down_since = None;
                return;
            }
            WardenCheck::Silent { how } => how,
        };

        let age = |nanos| now.saturating_since(Timestamp::from_nanos(nanos));
        let down_for = age(*self.state.down_since.get_or_insert(now.as_nanos()));
        // After a reboot, only the wall clock dates the last page.
        let by_wall_clock = || wall_ms.checked_sub(self.state.page.as_ref()?.raised_ms?).map(Duration::from_millis);
        let page_age = self.state.paged_at.map(age).or_else(by_wall_clock);
        let has_paged_recently =
            page_age.is_some_and(|age| age < self.rule.repeat.interval_after(self.state.reminders));
        if down_for < self.grace_period() || has_paged_recently {
            return;
        }

        let began_ms = wall_ms.saturating_sub(down_for.as_millis().try_into().unwrap_or(u64::MAX));
        let started_ms = self.state.page.as_ref().map_or(began_ms, |open| open.started_ms);
        let text = PageText::from_problem(&self.warden_down_problem(how).with_start(Some(started_ms)));
        let has_service_labels = self.state.page.as_ref().is_none_or(|open| open.has_service_labels);
        let page = PageMessage {
            has_service_labels,
            raised_ms: Some(wall_ms),
            ..PageMessage::new(warden_down_topic(), text, started_ms)
        };

        super::log_page(&page.topic, &page.text);
        let is_reminder = self.state.page.is_some();
        self.queue.push(wall_ms, &PageMessage { is_reminder, ..page.clone() }, &self.routes.all);
        self.state.reminders = self.state.reminders.saturating_add(is_reminder.into());
        self.state.page = Some(page);
        self.state.paged_at = Some(now.as_nanos());
        self.state.refreshed_at = Some(now.as_nanos());
        self.state.resolved = None;
    }

    /// Queues a resend to each Alertmanager: of the open page if that is due, or else of a recent resolved notice.
    fn refresh_alertmanagers(&mut self, now: Timestamp, wall_ms: u64) {
        let alertmanagers: Vec<_> =
            self.routes.all.iter().copied().filter(|to| matches!(to, Destination::Alertmanager(_))).collect();

        let is_old = |ended_ms: u64| Duration::from_millis(wall_ms.abs_diff(ended_ms)) > RESOLVED_REPEAT_PERIOD;
        self.state.resolved.take_if(|notice| alertmanagers.is_empty() || notice.ended_ms.is_none_or(is_old));

        let is_fresh = |nanos| now.saturating_since(Timestamp::from_nanos(nanos)) < REFRESH_INTERVAL;
        let message = match (&self.state.page, &self.state.resolved) {
            (Some(page), _) if !self.state.refreshed_at.is_some_and(is_fresh) => {
                self.state.refreshed_at = Some(now.as_nanos());
                page
            }
            (None, Some(notice)) => notice,
            _ => return,
        };
        for destination in alertmanagers {
            self.queue.push_refresh(wall_ms, message, destination);
        }
    }

    fn resolve_page(&mut self, wall_ms: u64) {
        self.state.down_since = None;
        self.state.paged_at = None;
        self.state.refreshed_at = None;
        self.state.reminders = 0;

        if let Some(page) = self.state.page.take() {
            tracing::info!(cause = page.topic.cause.as_str(), subject = page.topic.subject_or_node(), "page resolved");
            let ended_ms = Some(wall_ms.max(page.started_ms));
            let notice = PageMessage { ended_ms, ..page };
            self.queue.push(wall_ms, &notice, &self.routes.resolving);
            self.state.resolved = Some(notice);
        }
    }

    /// The problem to page about while the warden is down, with the subjects that it leaves unguarded. It quotes the
    /// error with which the warden exited, or else `how`, the service manager's account.
    fn warden_down_problem(&self, how: &str) -> Problem {
        let subjects =
            self.policy.subjects.iter().filter(|(_, subject)| !matches!(subject.kind, SubjectKind::Agent(_)));
        let mut names: Vec<_> = subjects.map(|(name, _)| name.to_string()).collect();
        if names.len() > MAX_NAMES {
            let others = names.split_off(MAX_NAMES);
            names.push(format!("and {} more", others.len()));
        }

        let error = WardenExitError::read(&self.paths)
            .unwrap_or(WardenExitError { fault: WardenFault::Other, line: how.to_owned() });
        let text = format!("the warden is down, so no fault of {} is repaired or paged", names.join(", "));
        let problem = Problem::new(Cause::WardenDown, Severity::Error, text, error.fault.next_step(&self.paths));
        Problem { error: Some(error.line), ..problem }
    }

    fn save_if_changed(&mut self) {
        self.state.queue = self.queue.deliveries_to_save();
        if self.state == self.saved_state {
            return;
        }
        self.saved_state = self.state.clone();
        self.files.write(&self.state);
    }
}

fn warden_down_topic() -> Topic {
    Topic::for_node(Cause::WardenDown)
}

#[cfg(test)]
mod tests;
