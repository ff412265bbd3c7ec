//! The record of outages: when each subject was up or down, why, which repairs were tried, and when the node booted.
//! All times are Unix milliseconds.

use super::boots::Boot;
use super::spells::Spells;
use serde::{Deserialize, Serialize};
use std::collections::{BTreeMap, BTreeSet};
use zeta_bft_core::protocol::warden::facts::Fault;

pub const VERSION: u32 = 1;
/// The largest size of the record's JSON.
pub const MAX_BYTES: u64 = 16 * 1024 * 1024;
/// A running warden renews the published copy this often, even if nothing has changed.
pub(crate) const RENEWAL_MS: u64 = 60_000;

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct OutageRecord {
    pub version: u32,
    /// Whether it holds what releases up to 0.9.0 kept in `pages.json` and `repair-results.json`.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub has_imported: bool,
    /// When the warden last looked at its subjects.
    pub alive_ms: u64,
    pub subjects: BTreeMap<String, SubjectHistory>,
    /// The boot in which the warden last started.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub boot_id: Option<String>,
    /// Oldest first.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub boots: Vec<Boot>,
}

/// One subject's history. Each list is sorted oldest first.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct SubjectHistory {
    /// The time before `since_ms`. Time that no span covers was not recorded.
    pub spans: Vec<UptimeSpan>,
    pub state: UptimeState,
    pub since_ms: u64,
    pub outages: Vec<RecordedOutage>,
    /// Whether a new failure continues the last outage, because the subject has not recovered from it yet.
    pub is_in_outage: bool,
    pub repairs: Vec<RecordedRepair>,
    #[serde(default, skip_serializing_if = "Spells::is_empty")]
    pub spells: Spells,
}

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum UptimeState {
    Up,
    Down,
    /// Stopped, paused, or held and not working.
    Off,
    /// Not shown to work, as during a restart. This becomes downtime if the subject then goes down, or stays like this.
    Unproven,
    /// The warden did not run, or could not see the subject.
    #[default]
    Unseen,
}

/// A period, and how much of it was spent in each state. It has several states only if it was merged to save space.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct UptimeSpan {
    pub start_ms: u64,
    pub end_ms: u64,
    pub up_ms: u64,
    pub down_ms: u64,
    pub off_ms: u64,
}

/// A period in one state, for display.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize)]
pub struct UptimePeriod {
    pub state: UptimeState,
    pub start_ms: u64,
    pub end_ms: u64,
}

#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct RecordedOutage {
    pub start_ms: u64,
    pub end: Option<OutageEnd>,
    /// The downtime. It leaves out time that was not recorded, and the time in the subject's present state.
    pub down_ms: u64,
    /// The first fault on which a quorum agreed.
    pub cause: Option<RecordedCause>,
    /// The same with its detail, which tells apart faults that have one name.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub fault: Option<Fault>,
    /// Whether the subject's state is no longer the one with which the outage began.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub has_changed_state: bool,
    /// Whether it may have begun before `start_ms`, because no warden ran.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub is_only_noticed: bool,
    /// Whether outages with other causes were merged into it to save space.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub has_several_causes: bool,
    pub repair_count: u32,
    pub paged: bool,
    /// How many later outages were merged into this one.
    pub merged: u32,
    /// Whether one page covers both this outage and the one before it, because the subject came and went.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub shares_page: bool,
}

impl RecordedOutage {
    /// How many outages this one stands for.
    pub fn count(&self) -> u64 {
        1 + u64::from(self.merged)
    }

    /// Whether both have one cause. The details decide if both are known, because one cause can have several symptoms.
    pub(crate) fn has_same_cause(&self, other: &Self) -> bool {
        match self.fault.zip(other.fault) {
            Some((one, other)) => !one.differs_from(other),
            None => self.cause == other.cause,
        }
    }

    /// Extends this outage by the one after it.
    pub(crate) fn merge(&mut self, next: Self) {
        self.has_several_causes |= next.has_several_causes || !self.has_same_cause(&next);
        self.end = next.end;
        self.down_ms = self.down_ms.saturating_add(next.down_ms);
        self.cause = self.cause.take().or(next.cause);
        self.repair_count = self.repair_count.saturating_add(next.repair_count);
        self.paged |= next.paged;
        self.merged = self.merged.saturating_add(next.merged).saturating_add(1);
    }
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct OutageEnd {
    pub at_ms: u64,
    pub by: OutageEndReason,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum OutageEndReason {
    Recovery,
    Hold,
    Pause,
    Stop,
    /// The subject was removed from the configuration.
    Removal,
}

/// The names of a fault's class and reason, such as `CRASH` and `exited`.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct RecordedCause {
    pub class: String,
    pub reason: String,
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct RecordedRepair {
    pub at_ms: u64,
    /// A ladder step such as `restart`, or `runbook NAME`.
    pub action: String,
    pub result: RepairResult,
    /// `None` for a runbook, whose own receipts say whether it helped.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub step: Option<StepId>,
    /// Whether the warden is still judging it.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub is_pending: bool,
}

/// Identifies the receipt that ends a ladder step.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub struct StepId {
    pub episode: String,
    pub seq: u64,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum RepairResult {
    Helped,
    DidNotHelp,
    Failed,
    /// It is not known, or not known yet, whether the repair helped.
    Unknown,
    /// Observe mode only recorded it.
    NotRun,
}

impl RepairResult {
    pub const fn text(self) -> &'static str {
        match self {
            Self::Helped => "helped",
            Self::DidNotHelp => "did not help",
            Self::Failed => "failed",
            Self::Unknown => "not known to have helped",
            Self::NotRun => "not run (observe mode)",
        }
    }
}

impl Default for OutageRecord {
    fn default() -> Self {
        Self {
            version: VERSION,
            has_imported: false,
            alive_ms: 0,
            subjects: BTreeMap::new(),
            boot_id: None,
            boots: Vec::new(),
        }
    }
}

impl OutageRecord {
    /// Gives each subject its whole wait for a page again. Call it after a reboot.
    pub fn restart_waits(&mut self) {
        self.subjects.values_mut().for_each(|subject| subject.spells = Spells::default());
    }

    /// Whether this copy was renewed recently enough that the subjects' states still hold at `now_ms`.
    pub const fn is_current(&self, now_ms: u64) -> bool {
        now_ms.abs_diff(self.alive_ms) <= RENEWAL_MS + RENEWAL_MS / 2
    }

    /// The boot in which the warden last started, unless the record began in it.
    pub fn present_boot(&self) -> Option<&Boot> {
        self.boots.last().filter(|boot| Some(&boot.id) == self.boot_id.as_ref())
    }

    /// Whether `outage` spans the gap before a boot. Its downtime leaves that gap out.
    pub fn had_reboot_during(&self, outage: &RecordedOutage) -> bool {
        let time = outage.start_ms..outage.end.map_or(u64::MAX, |end| end.at_ms);
        self.boots.iter().any(|boot| time.contains(&boot.last_seen_ms.unwrap_or(boot.at_ms)))
    }
}

impl SubjectHistory {
    /// The time in the present state, if that lasts until `end_ms`. `None` if this time is not recorded.
    pub fn present_span(&self, end_ms: u64) -> Option<UptimeSpan> {
        let length = end_ms.checked_sub(self.since_ms).filter(|length| *length > 0)?;
        let span = UptimeSpan { start_ms: self.since_ms, end_ms, ..UptimeSpan::default() };
        match self.state {
            UptimeState::Up => Some(UptimeSpan { up_ms: length, ..span }),
            UptimeState::Down => Some(UptimeSpan { down_ms: length, ..span }),
            UptimeState::Off => Some(UptimeSpan { off_ms: length, ..span }),
            UptimeState::Unproven | UptimeState::Unseen => None,
        }
    }

    /// Splits the recorded time from `from_ms` on into periods of one state each. The present state lasts until
    /// `until_ms`. The states of a merged span have their true lengths, but not their order.
    pub fn periods(&self, from_ms: u64, until_ms: u64) -> Vec<UptimePeriod> {
        let mut periods = Vec::new();
        for span in self.spans.iter().copied().chain(self.present_span(until_ms)) {
            let mut end_ms = span.start_ms;
            for (state, length) in
                [(UptimeState::Down, span.down_ms), (UptimeState::Off, span.off_ms), (UptimeState::Up, span.up_ms)]
            {
                let start_ms = end_ms.max(from_ms);
                end_ms = end_ms.saturating_add(length);
                if start_ms < end_ms {
                    periods.push(UptimePeriod { state, start_ms, end_ms });
                }
            }
        }
        periods
    }

    /// The outages that lasted until `from_ms` or later. The downtime of an open one is counted up to `until_ms`.
    pub fn outages_since(&self, from_ms: u64, until_ms: u64) -> impl Iterator<Item = RecordedOutage> {
        let present_ms = self.present_span(until_ms).map_or(0, |span| span.down_ms);
        let with_present_downtime = move |outage: &RecordedOutage| RecordedOutage {
            down_ms: outage.down_ms.saturating_add(if outage.end.is_none() { present_ms } else { 0 }),
            ..outage.clone()
        };
        self.outages
            .iter()
            .filter(move |outage| outage.end.is_none_or(|end| end.at_ms >= from_ms))
            .map(with_present_downtime)
    }

    /// Like [`Self::outages_since`], with the outages that share a page and a cause merged into one.
    pub fn incidents_since(&self, from_ms: u64, until_ms: u64) -> Vec<RecordedOutage> {
        let mut incidents: Vec<RecordedOutage> = Vec::new();
        for outage in self.outages_since(0, until_ms) {
            match incidents.last_mut() {
                Some(last) if outage.shares_page && last.has_same_cause(&outage) => last.merge(outage),
                _ => incidents.push(outage),
            }
        }

        incidents.retain(|incident| incident.end.is_none_or(|end| end.at_ms >= from_ms));
        incidents
    }

    /// The repairs of `outage` that are still kept.
    pub fn repairs_during(&self, outage: &RecordedOutage) -> impl Iterator<Item = &RecordedRepair> {
        let time = outage.start_ms..=outage.end.map_or(u64::MAX, |end| end.at_ms);
        self.repairs.iter().filter(move |repair| time.contains(&repair.at_ms))
    }

    /// The repairs of `outage` in words, such as `restart: did not help (2 times)`. Equal ones are listed once.
    pub fn repair_summary(&self, outage: &RecordedOutage) -> Vec<String> {
        let repairs: Vec<_> =
            self.repairs_during(outage).map(|repair| (&repair.action, repair.result.text())).collect();
        // Old repairs are dropped from the record, but stay in the outage's count.
        let mut parts = match (outage.repair_count as usize).saturating_sub(repairs.len()) {
            0 if repairs.is_empty() => vec!["no repair".to_owned()],
            0 => Vec::new(),
            dropped => vec![format!("older repairs: {dropped}")],
        };

        let mut listed = BTreeSet::new();
        for repair @ (action, result) in repairs.iter().filter(|repair| listed.insert(**repair)) {
            let count = repairs.iter().filter(|other| *other == repair).count();
            let times = if count > 1 { format!(" ({count} times)") } else { String::new() };
            parts.push(format!("{action}: {result}{times}"));
        }
        parts
    }
}
