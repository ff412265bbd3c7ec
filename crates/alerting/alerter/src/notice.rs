//! The alerter's output.

use super::spells::BadSpells;
use serde::{Deserialize, Serialize};
use zeta_bft_core::protocol::evidence::closed_set;
use zeta_bft_core::protocol::warden::PageCause;

/// Identifies an alert. Pages with the same topic are repeats or updates of each other.
#[derive(Clone, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub struct Topic {
    /// The name as it is stored and sent. See [`Self::known_cause`].
    pub cause: String,
    /// The affected subject, or `None` if the page concerns the whole node.
    pub subject: Option<String>,
    pub reason: Option<String>,
}

impl Topic {
    /// Whether the alert says that the kubelet cannot create pods' sandboxes.
    pub fn is_about_sandboxes(&self) -> bool {
        self.known_cause() == Some(PageCause::Workload) && self.reason.as_deref() == Some("sandboxes")
    }

    pub fn for_node(cause: &str) -> Self {
        Self { cause: cause.to_owned(), subject: None, reason: None }
    }

    /// Parses the cause. `None` for a test page, a heartbeat, or a saved page whose cause only another version has.
    pub fn known_cause(&self) -> Option<PageCause> {
        PageCause::from_word(&self.cause)
    }

    pub fn has_same_subject(&self, other: &Self) -> bool {
        self.subject.is_some() && self.subject == other.subject
    }

    pub fn subject_or_node(&self) -> &str {
        self.subject.as_deref().unwrap_or("node")
    }
}

closed_set!(
    /// A page's severity, on a node that has `page_severities` on.
    #[derive(Serialize, Deserialize)]
    #[serde(rename_all = "snake_case")]
    PageSeverity {
        /// It can wait for working hours.
        Warning = "warning",
        Critical = "critical",
    }
);

/// What the alerter has decided to send.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Notice {
    Page(DuePage),
    /// The models' answers about this open alert are new.
    Diagnosis(Topic),
    /// One problem is over. `topics` are its alerts, oldest first.
    Resolved {
        topics: Vec<Topic>,
        ended_ms: u64,
        /// Set if the subject was down more than once.
        spells: Option<BadSpells>,
    },
}

/// A page that the alerter has decided to send. It has no text yet.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct DuePage {
    pub topic: Topic,
    pub trigger: PageTrigger,
    pub severity: PageSeverity,
    /// When the problem began, in Unix milliseconds.
    pub since_ms: u64,
    /// Whether that is only when it was first seen.
    pub is_only_noticed: bool,
    /// The subject's bad spells before that, if it comes and goes.
    pub earlier_spells: Option<BadSpells>,
    pub needs_person: bool,
}

/// Why a page is sent.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum PageTrigger {
    First,
    /// The fault has another cause, or a further node of the fleet is missing.
    Changed,
    /// A crashed unit or a failing persona has another error line.
    ErrorLine,
    /// The severity has risen.
    Worse,
    /// A person must act, or is asked for something new.
    Request,
    Repeat,
}
