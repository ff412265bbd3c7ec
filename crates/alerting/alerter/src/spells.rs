//! Adds up the bad spells of a subject that comes and goes, so that its pages give the whole span. No wait depends on
//! this sum.

use serde::{Deserialize, Serialize};
use std::time::Duration;
use zeta_bft_core::protocol::warden::facts::Fault;

/// A fault that returns after this long begins a new span.
const MAX_GAP: Duration = Duration::from_mins(10);

/// The sum of a subject's bad spells (its periods of downtime) that have ended.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct BadSpells {
    /// When the first began, in Unix milliseconds.
    pub since_ms: u64,
    /// Their total length.
    pub down_ms: u64,
}

/// The running sum of a subject's bad spells, with the end and the fault of the last one.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct SpellTally {
    pub(super) spells: BadSpells,
    /// When the last spell ended, in Unix milliseconds.
    pub(super) ended_ms: u64,
    /// The fault of the last spell. `None` if no quorum confirmed one.
    #[serde(skip)]
    pub(super) fault: Option<Fault>,
}

impl SpellTally {
    /// Adds one spell to the `earlier` tally, or starts a tally with it. Time that is already counted is not counted
    /// twice.
    pub(super) fn add_spell(earlier: Option<Self>, began_ms: u64, ended_ms: u64, fault: Option<Fault>) -> Self {
        let BadSpells { since_ms, down_ms } =
            earlier.map_or(BadSpells { since_ms: began_ms, down_ms: 0 }, |tally| tally.spells);
        let began_ms = earlier.map_or(began_ms, |tally| tally.ended_ms.max(began_ms));

        let spells = BadSpells { since_ms, down_ms: down_ms.saturating_add(ended_ms.saturating_sub(began_ms)) };
        Self { spells, ended_ms, fault }
    }

    /// Whether a spell with this start and fault is a return of the last one.
    pub(super) fn is_relapse(self, began_ms: u64, fault: Option<Fault>) -> bool {
        let is_other_fault = self.fault.zip(fault).is_some_and(|(last, new)| last.differs_from(new));
        Duration::from_millis(began_ms.saturating_sub(self.ended_ms)) < MAX_GAP && !is_other_fault
    }

    /// The spells, if the subject has worked between them.
    pub(super) fn spells_if_several(self) -> Option<BadSpells> {
        let has_gaps = self.spells.since_ms.saturating_add(self.spells.down_ms) < self.ended_ms;
        has_gaps.then_some(self.spells)
    }
}
