//! The conditions of a rule. [`crate::decision::conditions`] evaluates them.

use super::pattern::LinePattern;
use super::words::{AnswerWord, ClockWord, EndpointWord, UnitWord};
use crate::settings::NodeRole;
use std::collections::BTreeMap;
use std::time::Duration;

/// A condition on which checks `livez` or `readyz` reports as failed. A name that ends in `*` matches by prefix.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum FailedChecks {
    /// At least one check fails, and all that fail are in this list.
    Only(Vec<String>),
    /// At least one check in this list fails.
    Any(Vec<String>),
    /// The responses to k3s's health probes do not name any failed check.
    Unnamed,
}

/// The conditions of a rule. All that are set must hold.
#[derive(Clone, Debug, Default)]
pub struct RuleConditions {
    pub role: Option<NodeRole>,
    /// The unit is in one of these states.
    pub unit: Vec<UnitWord>,
    /// The unit has been starting or running for at least this long.
    pub older_than: Option<Duration>,
    /// Each listed port's probe has one of its listed results.
    pub ports: BTreeMap<EndpointWord, Vec<AnswerWord>>,
    /// At least one probe has one of these results.
    pub any: Vec<AnswerWord>,
    /// Every probe has one of these results.
    pub all: Vec<AnswerWord>,
    /// At least one of `ping`, `livez` and `readyz` has one of these results.
    pub api: Vec<AnswerWord>,
    /// Each of these ports has responded at least once since k3s last started.
    pub answered: Vec<EndpointWord>,
    /// A condition on the checks that `livez` and `readyz` report as failed.
    pub checks: Option<FailedChecks>,
    /// Matches if the Kubernetes node's Ready condition has this value.
    pub node_ready: Option<bool>,
    /// A pattern that a log line must match. Built from the rule's `fatal` and `log` keys.
    pub fatal: Option<LinePattern>,
    /// Whether a fatal line (a log line that explains why k3s exited) must be present or absent, whatever its text.
    pub fatal_line: Option<bool>,
    /// At least this many invocations of k3s logged the same fatal line.
    pub same_fatal: Option<u32>,
    /// k3s has exited at least this many times since it was last healthy.
    pub ended_runs: Option<u32>,
    /// Matches if a file system has fewer free bytes than this. For a file system under 1 GiB, the threshold is capped
    /// at 5 % of its size.
    pub free_bytes_below: Option<u64>,
    /// A file system has fewer free inodes than this. For a file system under 1 GiB, the threshold is at most 5 % of
    /// its inodes.
    pub free_inodes_below: Option<u64>,
    /// Whether a file system is read-only.
    pub disk_read_only: Option<bool>,
    /// A leaf certificate has expired or expires within this time. If the rule also sets `in_window = true`, each node
    /// subtracts its own offset (`RestartTurn`) from the time. Nodes whose certificates expire together then restart
    /// k3s at different times.
    pub certificate_within: Option<Duration>,
    /// A CA certificate has expired or expires within this time.
    pub ca_within: Option<Duration>,
    /// Whether the maintenance window is open.
    pub in_window: Option<bool>,
    /// The clock's synchronisation status is one of these.
    pub clock: Vec<ClockWord>,
    /// Whether there are empty key or certificate files.
    pub empty_files: Option<bool>,
    /// Matches if at least this percentage of the probed API servers on other nodes fail. Does not match if none was
    /// probed.
    pub others_failing: Option<u8>,
    /// `true` matches if no probed API server on another node is failing. `false` matches if any is.
    pub others_well: Option<bool>,
    /// Whether there is evidence that the datastore works.
    pub datastore_well: Option<bool>,
}

impl RuleConditions {
    /// Whether the rule sets no condition, apart from the node's k3s role (server or worker).
    pub fn is_empty(&self) -> bool {
        let no_lists = self.unit.is_empty() && self.clock.is_empty();
        let no_counts = [self.same_fatal, self.ended_runs].iter().all(Option::is_none);
        let no_flags =
            [self.fatal_line, self.in_window, self.empty_files, self.disk_read_only].iter().all(Option::is_none);
        let no_durations = [self.older_than, self.certificate_within, self.ca_within].iter().all(Option::is_none);
        let no_disk = self.free_bytes_below.is_none() && self.free_inodes_below.is_none();
        let no_others = self.others_failing.is_none() && self.others_well.is_none();
        no_lists
            && no_counts
            && no_flags
            && no_durations
            && no_disk
            && no_others
            && self.fatal.is_none()
            && !self.is_soft()
    }

    /// Whether any condition uses probe results. Such a rule applies only after the grace period, and only if several
    /// consecutive samples match.
    pub fn is_soft(&self) -> bool {
        let names_ports = !self.ports.is_empty() || !self.answered.is_empty();
        let names_answers = !self.any.is_empty() || !self.all.is_empty() || !self.api.is_empty();
        names_ports
            || names_answers
            || self.checks.is_some()
            || self.node_ready.is_some()
            || self.datastore_well.is_some()
    }

    /// Whether any condition depends on the fatal line in k3s's log.
    pub(crate) fn asks_last_words(&self) -> bool {
        self.fatal.is_some() || self.fatal_line == Some(true) || self.same_fatal.is_some()
    }

    /// Whether any condition depends on k3s's keys or certificates.
    pub(crate) fn depends_on_key_files(&self) -> bool {
        self.empty_files == Some(true) || self.certificate_within.is_some() || self.ca_within.is_some()
    }
}
