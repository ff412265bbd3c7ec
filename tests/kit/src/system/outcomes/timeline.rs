//! The events of a run.

use super::plan::Action;
use serde_json::Value;
use std::collections::BTreeMap;
use std::fmt;
use std::time::Duration;

/// The causes of pages that always need the operator. Any other page must say so in its text.
const CAUSES_FOR_A_PERSON: [&str; 7] = [
    "failing",
    "wants_human",
    "copied_aside",
    "left_stopped",
    "approval_wanted",
    "runbook_approval",
    "runbook_undo_failed",
];

#[derive(Debug)]
pub struct Entry {
    /// The time since the start of the run.
    pub at: Duration,
    /// `None` for the whole node.
    pub subject: Option<String>,
    pub event: Event,
}

#[derive(Debug)]
pub enum Event {
    ActionBegins(Action),
    ActionEnds(Action),
    Starts,
    Exits,
    /// A service began to work, or a tick succeeded.
    Works {
        version: String,
    },
    Fails {
        error: String,
    },
    Hangs,
    GetsGoodRelease {
        version: String,
    },
    GetsBadRelease,
    Runbook {
        command: String,
    },
    Paged(Page),
    Resolved(Page),
    /// Whether `status` reports a problem with a subject that is down.
    Status {
        reports_problem: bool,
    },
}

impl Event {
    /// Parses the arguments of `record` in `guest/functions.sh`.
    pub fn parse(text: &str) -> Self {
        let (verb, detail) = text.split_once(' ').unwrap_or((text, ""));
        match verb {
            "starts" => Self::Starts,
            "exits" => Self::Exits,
            "works" => Self::Works { version: detail.into() },
            "fails" => Self::Fails { error: detail.into() },
            "hangs" => Self::Hangs,
            "gets-good-release" => Self::GetsGoodRelease { version: detail.into() },
            "gets-bad-release" => Self::GetsBadRelease,
            "runbook" => Self::Runbook { command: detail.into() },
            _ => panic!("unknown event {text:?}"),
        }
    }

    pub fn from_webhook(body: &Value) -> Self {
        let field = |name: &str| body[name].as_str().unwrap_or_default().to_owned();
        let page = Page { cause: field("cause"), reason: field("reason"), text: field("text") };
        if body["status"] == "resolved" { Self::Resolved(page) } else { Self::Paged(page) }
    }
}

#[derive(Clone, Debug)]
pub struct Page {
    pub cause: String,
    pub reason: String,
    pub text: String,
}

impl Page {
    pub fn asks_for_a_person(&self) -> bool {
        let says_so = self.text.split(" | ").any(|field| field == "Action: a person must act");
        says_so || CAUSES_FOR_A_PERSON.contains(&self.cause.as_str())
    }

    /// Whether the page tells of a finished repair or a lost restriction. It then stands for no outage, and may outlast one.
    pub fn reports_no_outage(&self) -> bool {
        let is_about_an_edit = self.reason.starts_with("restored") || self.reason.starts_with("loosened");
        (self.cause == "settings" && is_about_an_edit)
            || matches!(&*self.cause, "k3s_rolled_back" | "k3s_config_rolled_back" | "crashes_often")
    }

    pub fn is_same_alert(&self, other: &Self) -> bool {
        self.cause == other.cause && self.reason == other.reason
    }
}

impl fmt::Display for Event {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::ActionBegins(action) => action.fmt(f),
            Self::ActionEnds(action) => write!(f, "{action}: done"),
            Self::Starts => f.write_str("starts"),
            Self::Exits => f.write_str("exits"),
            Self::Works { version } if version.is_empty() => f.write_str("works"),
            Self::Works { version } => write!(f, "works with version {version}"),
            Self::Fails { error } => write!(f, "fails: {error}"),
            Self::Hangs => f.write_str("hangs"),
            Self::GetsGoodRelease { version } => write!(f, "gets version {version}"),
            Self::GetsBadRelease => f.write_str("gets a bad release"),
            Self::Runbook { command } => write!(f, "runbook {command}"),
            Self::Paged(page) => write!(f, "PAGE {}: {}", page.cause, page.text),
            Self::Resolved(page) => write!(f, "RESOLVED {}", page.cause),
            Self::Status { reports_problem: true } => f.write_str("status reports a problem"),
            Self::Status { reports_problem: false } => f.write_str("status reports no problem"),
        }
    }
}

/// Formats one line per event. A line that keeps recurring, as in a crash loop, is shown once a minute.
pub fn render(timeline: &[Entry]) -> String {
    let mut lines = Vec::new();
    let mut shown: BTreeMap<&str, BTreeMap<String, Duration>> = BTreeMap::new();

    for entry in timeline {
        let subject = entry.subject.as_deref().unwrap_or("node");
        let recent = shown.entry(subject).or_default();
        match entry.event {
            Event::ActionEnds(_) => continue,
            Event::Starts | Event::Exits | Event::Fails { .. } | Event::Status { .. } => {}
            _ => recent.clear(),
        }

        let text = entry.event.to_string();
        if recent.get(&text).is_none_or(|last| entry.at >= *last + Duration::from_secs(60)) {
            lines.push(format!("{:7.1} s  {subject:10}  {text}\n", entry.at.as_secs_f64()));
            recent.insert(text, entry.at);
        }
    }
    lines.concat()
}
