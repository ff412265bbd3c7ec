//! Turns the node's problem list into pages, as the table of causes says.
//!
//! A problem's grace counts up while it is listed, and down while it is not. So a problem that comes and goes pages only
//! if it is there most of the time.

use super::alerts::Alerts;
use super::rules::Rules;
use crate::notice::Topic;
use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;
use zeta_bft_core::protocol::types::Timestamp;
use zeta_bft_core::protocol::warden::PageCause;
use zeta_bft_core::protocol::warden::causes::CauseState;
use zeta_bft_status::causes::{ERROR_GRACE, NextStep, PageSeverity, Repeat, Resolution, Rule};
use zeta_bft_status::health::{self, Health};
use zeta_bft_status::outage::Outage;
use zeta_bft_status::overview::Overview;
use zeta_bft_status::page_text::PageText;
use zeta_bft_status::problems::{Kind, Problem};
use zeta_bft_status::warnings::{self, Reports};
use zeta_bft_status::wording;

/// The protocol core knows more about its own causes than the list does, so it gets this much more time to page first.
const HEAD_START: Duration = Duration::from_secs(10);
/// How long a warning waits for a request to approve its runbook, so that one page reports both.
const APPROVAL_WAIT: Duration = Duration::from_secs(45);
/// A longer time between two lists, such as a suspend, counts as this long.
const MAX_STEP: Duration = Duration::from_secs(30);

/// A page that is due.
pub(crate) struct Due {
    pub(super) topic: Topic,
    pub(super) text: PageText,
    pub(super) severity: PageSeverity,
}

struct Followed {
    first_seen: Timestamp,
    /// The time that the problem was listed, minus the time that it was not. It stays within its grace.
    lasted: Duration,
    is_listed: bool,
    /// The highest severity since the problem was first seen.
    severity: PageSeverity,
    /// Whether that severity has risen since the last page.
    has_worsened: bool,
}

pub(super) struct Listed {
    rules: Rules,
    /// Until then, problems that are normal while a node boots do not page.
    booting_until: Timestamp,
    /// The subjects that have a runbook for a warning which will not start by itself.
    may_need_approval: BTreeSet<String>,
    overview: Option<Overview>,
    updated_at: Timestamp,
    followed: BTreeMap<Topic, Followed>,
    /// The agents' warnings, by subject. `None` until they are first read.
    reports: Option<BTreeMap<String, Reports>>,
}

impl Listed {
    pub(super) fn new(rules: Rules, booting_until: Timestamp, may_need_approval: BTreeSet<String>) -> Self {
        Self {
            rules,
            booting_until,
            may_need_approval,
            overview: None,
            updated_at: Timestamp::ZERO,
            followed: BTreeMap::new(),
            reports: None,
        }
    }

    pub(super) fn set_reports(&mut self, reports: BTreeMap<String, Reports>) {
        self.reports = Some(reports);
    }

    /// Takes the current list, and returns the pages to send now.
    pub(super) fn update(&mut self, now: Timestamp, overview: Overview, alerts: &Alerts) -> Vec<Due> {
        let passed = now.saturating_since(std::mem::replace(&mut self.updated_at, now)).min(MAX_STEP);

        // The list is sorted, so each topic keeps its most severe problem.
        let mut current = BTreeMap::new();
        for problem in &overview.problems {
            if let Some(topic) = topic_of(problem) {
                current.entry(topic).or_insert_with(|| problem.clone());
            }
        }
        self.overview = Some(overview);

        self.followed.retain(|topic, followed| {
            followed.is_listed = current.contains_key(topic);
            if !followed.is_listed {
                followed.lasted = followed.lasted.saturating_sub(passed);
            }
            followed.is_listed || !followed.lasted.is_zero() || alerts.paged_at(topic).is_some()
        });

        current.into_iter().filter_map(|(topic, problem)| self.follow(passed, topic, &problem, alerts)).collect()
    }

    /// Advances one listed problem's grace, and returns its page if that is due.
    fn follow(&mut self, passed: Duration, topic: Topic, problem: &Problem, alerts: &Alerts) -> Option<Due> {
        let now = self.updated_at;
        let rule = self.rules.of_problem(&topic, problem);
        let grace = self.grace(rule, problem);
        let is_covered = self.is_covered(&topic, rule, problem, alerts);
        let is_booting = problem.is_normal_at_start && now < self.booting_until;
        let is_held = problem.is_due_to_hold || self.is_held(&topic);

        let severity = rule.severity;
        let new = Followed { first_seen: now, lasted: Duration::ZERO, is_listed: true, severity, has_worsened: false };
        let known = self.followed.entry(topic.clone()).and_modify(|known| known.lasted += passed);
        let followed = known.or_insert(new);
        followed.lasted = if is_held || is_covered { Duration::ZERO } else { followed.lasted.min(grace) };
        if severity > followed.severity {
            followed.severity = severity;
            followed.has_worsened = true;
        }

        let is_recent = alerts.paged_at(&topic).is_some_and(|at| now < at + self.rules.interval(rule.repeat));
        if is_held || is_booting || is_covered || followed.lasted < grace || (is_recent && !followed.has_worsened) {
            return None;
        }
        followed.has_worsened = false;

        // A restarted warden has seen the problem only since its own start.
        let problem = problem.clone().since(alerts.since_ms(&topic));
        Some(Due { topic, text: self.text_of(&problem, rule), severity })
    }

    fn text_of(&self, problem: &Problem, rule: Rule) -> PageText {
        let outage = || {
            let overview = self.overview.as_ref()?;
            Outage::of_page(overview, problem.subject.as_ref()?, problem.page_cause()?, problem.since_ms?)
        };

        match (rule.next_step, &problem.next_step) {
            (NextStep::OfProblem, _) => PageText::of_problem(problem),
            (NextStep::OfSubject, _) => match outage() {
                Some(outage) => PageText::of_outage(outage, problem.repair.clone()),
                None => problem.text.as_str().into(),
            },
            (NextStep::InText, Some(next_step)) => format!("{}. {next_step}", problem.text).as_str().into(),
            _ => problem.text.as_str().into(),
        }
    }

    /// Whether the warden finds a file system full.
    pub(super) fn has_full_disk(&self) -> bool {
        let mut problems = self.overview.iter().flat_map(|overview| &overview.problems);
        problems.any(|problem| problem.page_cause() == Some(PageCause::DiskFull))
    }

    fn grace(&self, rule: Rule, problem: &Problem) -> Duration {
        let may_need_approval = problem.subject.as_ref().is_some_and(|name| self.may_need_approval.contains(name));
        match rule.resolution {
            Resolution::Core => self.rules.limit(ERROR_GRACE) + HEAD_START,
            _ if problem.kind.is_node_warning() && may_need_approval => self.rules.limit(APPROVAL_WAIT),
            _ => rule.grace,
        }
    }

    /// Whether a recent page that is still open already tells the operator of this problem.
    fn is_covered(&self, topic: &Topic, rule: Rule, problem: &Problem, alerts: &Alerts) -> bool {
        let now = self.updated_at;
        let life = self.rules.interval(Repeat::Hourly);
        let mut recent = alerts.open_pages().filter(|(other, at)| other.subject == problem.subject && now < *at + life);

        if problem.kind.is_node_warning() {
            // A page about k3s quotes the warnings that were listed when it was sent.
            let first_seen = self.followed.get(topic).map_or(now, |followed| followed.first_seen);
            return recent
                .any(|(other, at)| other.known_cause() == Some(PageCause::RunbookApproval) && at >= first_seen);
        }

        let is_fault = rule.resolution == Resolution::Core || problem.kind == Kind::TicksFail;
        is_fault
            && recent.any(|(other, _)| match topic.subject {
                Some(_) if other.known_cause() == Some(PageCause::Unconfirmed) => false,
                Some(_) => self.rules.of_topic(other).resolution == Resolution::Core,
                None => other.cause == topic.cause,
            })
    }

    /// Whether the operator of this node holds the topic's subject. A fleet hold silences no page.
    pub(super) fn is_held(&self, topic: &Topic) -> bool {
        let holds = self.overview.iter().flat_map(|overview| &overview.view.holds);
        let mut own = holds.filter(|hold| !wording::is_fleet_hold(hold));
        topic.subject.is_some() && own.any(|hold| hold.subject.is_none() || hold.subject == topic.subject)
    }

    /// Whether the cause of a page has ended. `in_core` is the protocol core's answer to the same question.
    pub(super) fn state(&self, topic: &Topic, in_core: CauseState) -> CauseState {
        let has_ended = match self.rules.of_topic(topic).resolution {
            Resolution::Core if in_core != CauseState::Ended => return in_core,
            Resolution::Core => true,
            Resolution::Unlisted => self.can_tell(topic),
            Resolution::Checked => self.can_tell(topic) && self.agents_found_nothing(topic),
            Resolution::Staffed => {
                self.can_tell(topic) && !self.has(&Topic::of_node(PageCause::PostsUnstaffed.as_str()))
            }
        };
        if has_ended && !self.has(topic) { CauseState::Ended } else { CauseState::Unknown }
    }

    /// Gives a recurrence of a resolved problem its whole grace.
    pub(super) fn forget(&mut self, topic: &Topic) {
        self.followed.remove(topic);
    }

    fn has(&self, topic: &Topic) -> bool {
        self.followed.get(topic).is_some_and(|followed| followed.is_listed)
    }

    /// Whether the problem would be listed if it lasted. That needs a warden that has started and a subject that works.
    fn can_tell(&self, topic: &Topic) -> bool {
        let Some(Overview { view, problems, .. }) = &self.overview else { return false };
        let is_starting = problems.iter().any(|problem| problem.kind == Kind::Starting && problem.subject.is_none());
        let subject = view.subjects.iter().find(|subject| Some(&subject.name) == topic.subject.as_ref());
        !is_starting && subject.is_none_or(|subject| health::assess(view, subject).health == Health::Ok)
    }

    fn agents_found_nothing(&self, topic: &Topic) -> bool {
        let Some(cause) = topic.known_cause() else { return true };
        let Some(key) = &topic.reason else { return true };
        let Some((overview, reports)) = self.overview.as_ref().zip(self.reports.as_ref()) else { return false };

        let sources = overview.view.subjects.iter().filter(|subject| match &topic.subject {
            Some(name) => subject.name == *name,
            None => warnings::kind(cause).is_node_warning() && subject.kind == "k3s",
        });
        sources.filter_map(|subject| reports.get(&subject.name)).all(|reports| reports.has_ended(cause, key))
    }
}

fn topic_of(problem: &Problem) -> Option<Topic> {
    let cause = problem.page_cause()?;
    Some(Topic {
        cause: cause.to_string(),
        // A warning about a k3s node is listed under k3s, but its page is about the node.
        subject: problem.subject.clone().filter(|_| !problem.kind.is_node_warning()),
        // The pages of these kinds were released without a reason.
        reason: problem.key.clone().filter(|_| !matches!(problem.kind, Kind::Configuration | Kind::Post | Kind::Fleet)),
    })
}

#[cfg(test)]
mod tests;
