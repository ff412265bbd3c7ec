//! Writes a page as the warden does, and reads it as an operator does.

use std::time::Duration;
use zeta_bft_alerter::{DuePage, PageTrigger, Topic};
use zeta_bft_causes::{Cause, PageSeverity};
use zeta_bft_core::protocol::policy::Policy;
use zeta_bft_core::protocol::record::OperatorOrder;
use zeta_bft_core::protocol::roster::Roster;
use zeta_bft_core::protocol::types::{SubjectName, Timestamp};
use zeta_bft_core::protocol::view::WardenView;
use zeta_bft_core::protocol::warden::facts::WardenFacts;
use zeta_bft_outages::{ClockReading, OutageLog, OutageSpan};
use zeta_bft_status::overview::NodeOverview;
use zeta_bft_status::page_text::PageText;
use zeta_bft_status::site::LocalSetup;
use zeta_bft_status::snapshot::CoreSnapshot;
use zeta_bft_status::tracker::ProblemTracker;
use zeta_bft_status::{ViewContext, view_without_status};

/// The words after which a page gives the time until a repair.
const BEFORE_TIME: [&str; 3] = ["starts in ", "next try is in ", "is due in "];

pub struct Node<'a> {
    pub roster: &'a Roster,
    pub policy: &'a Policy,
    pub unix_ms: u64,
}

impl Node<'_> {
    /// The problem list, as `status` gets it.
    pub fn overview(&self, view: &WardenView, facts: &WardenFacts, log: &OutageLog) -> NodeOverview {
        let tracker = ProblemTracker::new(LocalSetup::default(), Default::default(), Timestamp::ZERO);
        tracker.set_surveyed_problems(Vec::new());

        let at = ViewContext {
            roster: self.roster,
            policy: self.policy,
            is_isolated: true,
            has_disk_trouble: false,
            now: facts.at,
        };
        let shown = view_without_status(view, at, |_| None);
        tracker.overview(&CoreSnapshot::new(facts.at, shown, view.clone(), facts.clone(), log), at, self.unix_ms)
    }

    /// The page about a subject's outage. `None` if it has none.
    pub fn page(&self, view: &WardenView, facts: WardenFacts, subject: &SubjectName) -> Option<String> {
        let since_ms = facts.subject(subject.as_str())?.outage?.since_ms;
        let mut log = OutageLog::resume(Default::default(), self.policy.timing, Timestamp::ZERO);
        log.observe(ClockReading { boot: facts.at, unix_ms: self.unix_ms }, &facts);
        let overview = self.overview(view, &facts, &log);

        let topic = Topic { subject: Some(subject.to_string()), ..Topic::for_node(Cause::StillDown) };
        let page = DuePage {
            topic,
            trigger: PageTrigger::First,
            severity: PageSeverity::Critical,
            span: OutageSpan::unbroken(since_ms),
            has_other_cause: false,
            problem_index: None,
            needs_person: false,
        };
        Some(PageText::from_due_page(&page, &overview, self.unix_ms).to_string())
    }
}

/// How soon a command is said to start a repair.
#[derive(Clone, Copy, Debug)]
pub enum Speed {
    AtOnce,
    /// Before the time that the page gives.
    Sooner,
    Unstated,
}

pub struct Advice {
    pub repair_in: Option<Duration>,
    pub order: Option<(OperatorOrder, Speed)>,
}

impl Advice {
    /// Fails if the page breaks rule A1.
    pub fn read(text: &str) -> Result<Self, String> {
        let after = |words: &str| text.split_once(words).map(|(_, rest)| rest);
        let wait = after("Wait ").map(|rest| rest.trim_start_matches("up to "));
        if wait.is_some_and(|rest| time(rest).is_none()) {
            return Err(format!("A1: no time in {text}"));
        }

        let repair_in = BEFORE_TIME.into_iter().filter_map(after).filter_map(time).min();

        let speed = match text {
            _ if text.contains("at once") => Speed::AtOnce,
            _ if text.contains("sooner") => Speed::Sooner,
            _ => Speed::Unstated,
        };
        let order = text.split('`').find_map(order).map(|order| (order, speed));
        Ok(Self { repair_in, order })
    }
}

/// Reads a time at the start of `text`, such as `4 min`.
fn time(text: &str) -> Option<Duration> {
    let (number, rest) = text.split_once(' ')?;
    let (unit, rest) = rest.split_once(|it: char| !it.is_alphabetic()).unwrap_or((rest, ""));
    let number = number.parse().ok()?;

    match unit {
        "ms" => Some(Duration::from_millis(number)),
        "s" => Some(Duration::from_secs(number)),
        "min" => Some(Duration::from_mins(number)),
        "h" => Some(Duration::from_hours(number) + time(rest).unwrap_or_default()),
        _ => None,
    }
}

fn order(command: &str) -> Option<OperatorOrder> {
    match command.strip_prefix("zeta-bft ")?.split_once(' ')? {
        ("release", "--all") => Some(OperatorOrder::Release { subject: None }),
        ("release", name) => Some(OperatorOrder::Release { subject: Some(SubjectName::new(name).ok()?) }),
        ("approve", episode) => Some(OperatorOrder::Approve { episode: episode.parse().ok()? }),
        _ => None,
    }
}
