//! The log of outages. It alone decides when an outage starts and ends, its cause, which earlier outages it continues,
//! and whether each repair helped. It is pure.
//!
//! The warden gives the [`OutageLog`] the protocol core's facts and events. The alerter and the problem list read each
//! subject's [`Downtime`]. History, the digest and the status page read the [`OutageRecord`]. A page adds only the fact
//! that it was sent.

mod boots;
mod downtime;
mod log;
mod record;
pub mod retention;
mod spells;

pub use boots::Boot;
pub use downtime::{BadSpells, Downtime, Downtimes, OutageSpan};
pub use log::{OutageCounts, OutageLog, WriteDestination};
pub use record::{
    MAX_BYTES, OutageEnd, OutageEndReason, OutageRecord, RecordedCause, RecordedOutage, RecordedRepair, RepairResult,
    StepId, SubjectHistory, UptimePeriod, UptimeSpan, UptimeState, VERSION,
};
pub use spells::{CATCH_UP_TIME, PastSpell, Spell, Spells};

use serde::{Deserialize, Serialize};
use zeta_bft_core::protocol::types::Timestamp;

/// The current time on both clocks.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct ClockReading {
    pub boot: Timestamp,
    pub unix_ms: u64,
}

impl ClockReading {
    /// When the kernel started, in Unix milliseconds.
    pub fn booted_ms(self) -> u64 {
        self.unix_ms.saturating_sub(self.boot.as_nanos() / 1_000_000)
    }
}
