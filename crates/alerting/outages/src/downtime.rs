//! What the alerter and the problem list read of the log.
//!
//! Outages form a *series* if they have one cause, and each began soon after the last one ended.

use super::record::{OutageEndReason, RecordedOutage, SubjectHistory};
use super::spells::Spells;
use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;
use std::time::Duration;
use zeta_bft_core::protocol::evidence::Reason;

/// A fault that returns after this long begins a new series.
pub(crate) const MAX_GAP: Duration = Duration::from_mins(10);
/// How long an ended outage is still offered to readers. Its page can stay open for that long.
const RECENT_MS: u64 = 2 * 3_600_000;

/// By subject. One without a recent bad spell is left out.
pub type Downtimes = BTreeMap<String, Downtime>;

/// The sum of some outages that have ended.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct BadSpells {
    /// When the first began, in Unix milliseconds.
    pub since_ms: u64,
    /// Their total length.
    pub down_ms: u64,
}

/// When an outage began, with the earlier downtime of a subject that comes and goes.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct OutageSpan {
    /// In Unix milliseconds.
    pub since_ms: u64,
    /// The earlier outages of its series.
    pub earlier_spells: Option<BadSpells>,
    /// Whether it may have begun earlier, because no warden ran.
    pub is_only_noticed: bool,
    /// Whether the subject's present state is younger than the outage.
    pub has_changed_state: bool,
}

impl OutageSpan {
    pub fn unbroken(since_ms: u64) -> Self {
        Self { since_ms, ..Self::default() }
    }

    /// When the first outage of the series began, in Unix milliseconds.
    pub fn start_ms(self) -> u64 {
        self.earlier_spells.map_or(self.since_ms, |earlier| earlier.since_ms)
    }
}

/// One subject's present outage or bad spell, and the recent ones.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Downtime {
    /// `None` if the subject has neither an outage nor a bad spell.
    pub span: Option<OutageSpan>,
    /// Whether `span` is an outage that has not ended.
    pub is_open: bool,
    /// Whether the subject has been down for so long that it must page.
    pub is_overdue: bool,
    pub spells: Spells,
    /// The recent outages that have ended, oldest first.
    ended: Vec<EndedOutage>,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
struct EndedOutage {
    start_ms: u64,
    end_ms: u64,
    down_ms: u64,
}

impl Downtime {
    /// What a reader needs of `history`. `None` if it has nothing recent.
    pub(crate) fn from_history(history: &SubjectHistory, is_overdue: bool, now_ms: u64) -> Option<Self> {
        let span = history.span();
        let last = history.outages.last();
        let is_recent = last.and_then(|last| last.end).is_some_and(|end| now_ms.abs_diff(end.at_ms) < RECENT_MS);
        if span.is_none() && history.spells.is_empty() && !is_recent {
            return None;
        }

        let ended = |outage: &RecordedOutage| {
            Some(EndedOutage { start_ms: outage.start_ms, end_ms: outage.end?.at_ms, down_ms: outage.down_ms })
        };
        Some(Self {
            span,
            is_open: last.is_some_and(|last| last.end.is_none()),
            is_overdue,
            spells: history.spells.clone(),
            ended: history.outages.iter().filter_map(ended).collect(),
        })
    }

    /// Adds up the outages that have ended after `from_ms`, and counts them.
    pub fn ended_since(&self, from_ms: u64) -> Option<(BadSpells, usize)> {
        let outages = &self.ended[self.ended.partition_point(|outage| outage.end_ms < from_ms)..];
        let down_ms = outages.iter().map(|outage| outage.down_ms).fold(0, u64::saturating_add);
        Some((BadSpells { since_ms: outages.first()?.start_ms, down_ms }, outages.len()))
    }
}

impl RecordedOutage {
    /// Whether this is the next outage of the series that `earlier` ends.
    fn is_return_of(&self, earlier: &Self) -> bool {
        let Some(end) = earlier.end.filter(|end| end.by == OutageEndReason::Recovery) else { return false };
        // Most programs exit with 1 whatever the cause. If restarts did not end the earlier outage, a person has, and
        // nothing shows that this is the same fault.
        let was_fixed = earlier.repair_count > 1 && earlier.fault.is_some_and(|fault| fault.reason == Reason::Exited);
        Duration::from_millis(self.start_ms.saturating_sub(end.at_ms)) < MAX_GAP
            && !was_fixed
            && self.has_same_cause(earlier)
    }
}

impl SubjectHistory {
    /// The span of the present outage, or else of a bad spell that does not count as one yet.
    pub fn span(&self) -> Option<OutageSpan> {
        let Some((last, earlier)) = self.outages.split_last().filter(|_| self.is_in_outage) else {
            let spell = self.spells.present?;
            return Some(OutageSpan { is_only_noticed: spell.is_only_noticed, ..OutageSpan::unbroken(spell.start_ms) });
        };

        let returns = self.outages.windows(2).rev().take_while(|pair| pair[1].is_return_of(&pair[0])).count();
        let series = &earlier[earlier.len() - returns..];
        let down_ms = series.iter().map(|outage| outage.down_ms).fold(0, u64::saturating_add);
        Some(OutageSpan {
            since_ms: last.start_ms,
            earlier_spells: series.first().map(|first| BadSpells { since_ms: first.start_ms, down_ms }),
            is_only_noticed: last.is_only_noticed,
            has_changed_state: last.has_changed_state,
        })
    }
}
