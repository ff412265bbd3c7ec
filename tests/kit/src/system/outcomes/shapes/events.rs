//! What the units and the scenarios record, and what the node reports.

use serde_json::Value;
use std::fmt;
use std::time::Duration;

/// The subject of events and pages that concern the whole node.
pub const NODE: &str = "node";

#[derive(Clone, Debug)]
pub struct Entry {
    /// The time since the start of the run.
    pub at: Duration,
    pub subject: String,
    pub event: Event,
    /// The event as it is printed.
    pub text: String,
}

#[derive(Clone, Debug)]
pub enum Event {
    Starts,
    Works,
    Fails,
    Exits,
    /// Until `Boots`, nothing is judged.
    Reboots,
    Boots,
    /// Until this event, every page is noise.
    FaultsBegin,
    /// The operator or systemd is about to end this run or to start another, although the subject works.
    MayRestart,
    MustNotStart {
        reason: String,
    },
    MayStart,
    /// The subject may be down, and a page about it is noise.
    NeedsNoPage,
    NeedsPage,
    /// A watcher is missing until it next works, and a page about it is neither due nor noise.
    MayPage,
    /// The words are in lower case.
    PageMustSay {
        words: String,
    },
    PageMustNotSay {
        words: String,
    },
    /// The subject must get a repair, and each must have this outcome.
    HistoryMustSay {
        outcome: String,
    },
    /// A scenario waited for something in vain.
    Misses {
        what: String,
    },
    /// It only explains the timeline.
    Remark,
    Paged(Page),
    Resolved(Page),
    Status(Status),
}

#[derive(Clone, Debug)]
pub struct Page {
    pub cause: String,
    pub reason: String,
    pub text: String,
}

#[derive(Clone, Debug)]
pub struct Status {
    /// Whether it admits that it cannot see the subjects.
    pub is_blind: bool,
    /// The subject and the text of each warning and error.
    pub problems: Vec<String>,
}

impl Entry {
    /// Parses `SUBJECT EVENT [DETAIL]`, the arguments of `note` in `guest/shapes/operator.sh`.
    pub fn parse(at: Duration, line: &str) -> Self {
        let (subject, text) = line.split_once(' ').unwrap_or_else(|| panic!("invalid event {line:?}"));
        let (verb, detail) = text.split_once(' ').unwrap_or((text, ""));

        let event = match verb {
            "starts" => Event::Starts,
            "works" => Event::Works,
            "fails" => Event::Fails,
            "exits" => Event::Exits,
            "reboots" => Event::Reboots,
            "boots" => Event::Boots,
            "gets-faults" => Event::FaultsBegin,
            "may-restart" => Event::MayRestart,
            "must-not-start" => Event::MustNotStart { reason: detail.into() },
            "may-start" => Event::MayStart,
            "needs-no-page" => Event::NeedsNoPage,
            "needs-page" => Event::NeedsPage,
            "may-page" => Event::MayPage,
            "page-must-say" => Event::PageMustSay { words: detail.into() },
            "page-must-not-say" => Event::PageMustNotSay { words: detail.into() },
            "history-must-say" => Event::HistoryMustSay { outcome: detail.into() },
            "misses" => Event::Misses { what: detail.into() },
            "is-upgraded" | "gets-good-release" | "gets-kills-wrapper-release" => Event::Remark,
            _ => panic!("unknown event {line:?}"),
        };
        Self { at, subject: subject.into(), event, text: text.into() }
    }

    pub fn from_webhook(at: Duration, body: &Value) -> Self {
        let field = |name: &str| body[name].as_str().unwrap_or_default().to_owned();
        let subject = body["subject"].as_str().filter(|subject| !subject.is_empty()).unwrap_or(NODE).to_owned();
        let page = Page { cause: field("cause"), reason: field("reason"), text: field("text") };

        if body["status"] == "resolved" {
            Self { at, subject, text: format!("RESOLVED {}", page.cause), event: Event::Resolved(page) }
        } else {
            Self { at, subject, text: format!("PAGE {}: {}", page.cause, page.text), event: Event::Paged(page) }
        }
    }

    pub fn from_status(at: Duration, status: &Value) -> Self {
        let field = |problem: &Value, name: &str| problem[name].as_str().unwrap_or_default().to_owned();
        let problems = status["problems"]
            .as_array()
            .into_iter()
            .flatten()
            .filter(|problem| problem["severity"] != "notice")
            .map(|problem| format!("{} {}", field(problem, "subject"), field(problem, "text")))
            .collect();
        let is_blind = status["status"] == "lost" || status["status"] == "unknown";

        let event = Event::Status(Status { is_blind, problems });
        Self { at, subject: NODE.into(), event, text: format!("status: {}", field(status, "summary")) }
    }
}

impl fmt::Display for Entry {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{:7.1} s  {:18}  {}", self.at.as_secs_f64(), self.subject, self.text)
    }
}

/// Whether a text names a subject. An agent may be named by its persona, as in "lior's agent".
pub fn names(text: &str, subject: &str) -> bool {
    let name = subject.trim_end_matches("/agent");
    let mut words = text.split(|letter: char| !letter.is_alphanumeric() && letter != '-');
    words.any(|word| word.trim_start_matches("zeta-bft-") == name)
}
