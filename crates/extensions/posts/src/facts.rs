//! The facts that a guard post has observed. The scheduler decides from these, the configured plan and the posts'
//! shared state.

use serde::{Deserialize, Serialize};
use std::collections::{BTreeMap, BTreeSet};

/// Stands in for the subject name in a hold that covers all subjects.
pub(crate) const ALL_SUBJECTS: &str = "*";

#[derive(Clone, Debug, Default)]
pub struct SchedulerFacts {
    /// The current time, in Unix milliseconds.
    pub now_ms: u64,
    /// Posts with a fresh heartbeat.
    pub live_posts: BTreeSet<u32>,
    /// Personas that the operator has paused without a warden hold, for example by stopping the unit.
    pub paused: BTreeMap<String, PauseReason>,
    /// The wrappers that are running, according to systemd.
    pub running_wrappers: BTreeSet<String>,
    /// When each running wrapper started, in Unix milliseconds.
    pub wrapper_started_at: BTreeMap<String, u64>,
    /// When the operator last ran `zeta-bft release` for each persona, in Unix milliseconds.
    pub released_at: BTreeMap<String, u64>,
    /// When the operator last ran `zeta-bft tick` for each persona, in Unix milliseconds.
    pub tick_asked_at: BTreeMap<String, u64>,
    /// `None` while the warden does not answer.
    pub committee: Option<WardenHealthReport>,
}

/// What the warden reports about the members and the other subjects.
#[derive(Clone, Debug, Default)]
pub struct WardenHealthReport {
    pub orders: WardenOrders,
    /// The members (wrappers) that a quorum of agents reports as broken.
    pub broken: BTreeSet<String>,
    /// The members that a quorum of agents reports as up. A member of unknown health is neither `up` nor `broken`.
    pub up: BTreeSet<String>,
    /// The members (wrappers) that were just repaired and need a tick to confirm the repair, each with that repair's
    /// id.
    pub untested_repairs: BTreeMap<String, String>,
    /// Subjects with no repair step left.
    pub unrepairable: Vec<UnrepairableSubject>,
}

/// The holds and quarantines from the warden's last report. They stay in force while the warden is down.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct WardenOrders {
    /// When the warden was asked for this report.
    pub seen_at: u64,
    /// When each hold expires (`None` for never), keyed by subject or [`ALL_SUBJECTS`].
    pub holds: BTreeMap<String, Option<u64>>,
    pub quarantined: BTreeSet<String>,
}

/// A subject for which every repair step has failed.
#[derive(Clone, Debug)]
pub struct UnrepairableSubject {
    pub subject: String,
    pub episode: String,
    pub vendor: Option<String>,
}

/// Why a persona is paused. A paused persona runs no ticks, and its ticks do not fail over to another persona's
/// wrapper.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum PauseReason {
    Held,
    /// `zeta-bft pause`, which lets a running tick finish.
    Draining,
    /// The persona's unit is stopped, disabled, masked, removed, or frozen with `systemctl freeze`.
    Stopped,
    /// systemd has not reported the state of the persona's unit yet, so it is unknown whether the unit is stopped.
    UnitStateUnknown,
}

impl PauseReason {
    /// Whether the operator is known to have asked for the pause.
    pub(crate) const fn is_ordered(self) -> bool {
        !matches!(self, Self::UnitStateUnknown)
    }
}
