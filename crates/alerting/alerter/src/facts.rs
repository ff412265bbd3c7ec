//! The alerter's input.

use super::notice::Topic;
use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;
use zeta_bft_core::protocol::policy::Timing;
use zeta_bft_core::protocol::warden::facts as core;
use zeta_bft_outages::Downtimes;

#[derive(Clone, Debug, Default)]
pub struct AlerterSettings {
    pub timing: Timing,
    /// Whether repeats keep to `page_interval`, and do not slow down.
    pub has_fixed_repeats: bool,
    /// How long the node's units may need to start. Until then, problems that are normal at a start do not page.
    pub boot_time: Duration,
    /// `page_after` in `[fleet]`.
    pub fleet_wait: Duration,
    /// The subjects that have a preventive runbook which will not start by itself.
    pub may_need_approval: BTreeSet<String>,
}

#[derive(Clone, Copy, Debug)]
pub struct AlerterFacts<'a> {
    pub warden: &'a core::WardenFacts,
    pub downtimes: &'a Downtimes,
    pub node: &'a NodeFacts,
}

/// What the protocol core cannot see.
#[derive(Clone, Debug, Default)]
pub struct NodeFacts {
    /// The problems of the node's list that may page, most severe first. An undelivered page is one of them.
    pub listed_problems: Vec<ListedProblem>,
    /// When each problem that is known to be over has ended, in Unix milliseconds.
    pub ends: BTreeMap<Topic, u64>,
    /// The personas that the configuration keeps stopped.
    pub turned_off_personas: BTreeSet<String>,
    /// The latest error line of each crashed unit or failing persona, by subject.
    pub error_lines: BTreeMap<String, ErrorDigest>,
    /// A digest of the models' answers, for each open alert that has any.
    pub diagnoses: BTreeMap<Topic, u64>,
    /// `None` until a new warden has checked the disks.
    pub disks: Option<DiskDependencies>,
}

/// What depends on which file system. Each is named by its mount point, like the key of `disk_full`.
#[derive(Clone, Debug, Default, serde::Serialize, serde::Deserialize)]
pub struct DiskDependencies {
    pub journal: Option<String>,
    /// The file systems whose lack of space makes the kubelet evict pods.
    pub kubelet: BTreeSet<String>,
    /// By subject, the file systems that can explain its block or stall: all of k3s's, and those that were full when a
    /// persona's last tick ended. The set is empty if one of them is full and has no page of its own.
    pub subjects: BTreeMap<String, BTreeSet<String>>,
}

/// An entry of the node's problem list that may page.
#[derive(Clone, Debug)]
pub struct ListedProblem {
    /// Its position in the whole list.
    pub index: usize,
    pub topic: Topic,
    /// The subject under which it is listed. A warning about a k3s node has one, although its topic has none.
    pub subject: Option<String>,
    /// Distinguishes it from other problems with the same cause.
    pub key: Option<String>,
    /// What it is about now, such as files or units. An additional item counts as a change.
    pub affected_items: Vec<String>,
    pub is_error: bool,
    /// When it began, in Unix milliseconds.
    pub since_ms: Option<u64>,
    /// Whether that is when the fault began, and not only when it was first seen.
    pub is_start_known: bool,
    /// Whether only the operator's hold causes it. It then sends no page, but keeps an earlier one open.
    pub is_due_to_hold: bool,
    pub is_normal_at_start: bool,
}

/// The hash of an error line. The line itself is never stored.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct ErrorDigest {
    pub digest: u64,
    /// When the read began, in nanoseconds of `CLOCK_BOOTTIME`.
    pub read_ns: u64,
}
