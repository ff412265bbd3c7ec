//! A wrapper's report that a tick was skipped, or that the next tick should wait longer. The report is sent as gRPC
//! metadata on the `Collect` response. A post's [`Need`] for a tick is metadata on the `Run` request.

use crate::state::{Claim, State};
use tonic::metadata::MetadataMap;

const SKIPPED: &str = "zeta-bft-skipped";
const SLOW_DOWN: &str = "zeta-bft-slow-down";
const MAX_SLOW_DOWN: u32 = 64;
const NEEDS_RESULT: &str = "zeta-bft-needs-result";

/// Whether a persona's `quiet_interval` may skip a tick.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Need {
    Routine,
    /// The posts wait for the result: a diagnosis, or proof that a vendor or a repaired wrapper works.
    Result,
}

impl Need {
    pub(crate) fn of(claim: &Claim, state: &State) -> Self {
        let is_proven = state.personas.get(&claim.persona).is_some_and(|entry| {
            entry.last_ok == Some(true)
                && (claim.repair.is_none() || claim.repair == entry.tested_repair)
                && !entry.cooldowns.iter().any(|cooldown| cooldown.covers(&claim.placement))
        });
        if is_proven && !claim.trial && claim.incident.is_none() { Self::Routine } else { Self::Result }
    }

    pub(crate) fn write(self, metadata: &mut MetadataMap) {
        if self == Self::Result {
            metadata.insert(NEEDS_RESULT, 1_u32.into());
        }
    }

    pub fn read(metadata: &MetadataMap) -> Self {
        if metadata.contains_key(NEEDS_RESULT) { Self::Result } else { Self::Routine }
    }
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Pace {
    /// Whether the tick was skipped without running the model. Such a tick does not count towards daily limits, and
    /// does not show whether the vendor works.
    pub skipped: bool,
    /// The factor, from 1 to 64, by which to lengthen the wait before the persona's next tick.
    pub slow_down: u32,
}

impl Default for Pace {
    fn default() -> Self {
        Self { skipped: false, slow_down: 1 }
    }
}

impl Pace {
    pub fn write(self, metadata: &mut MetadataMap) {
        if self.skipped {
            metadata.insert(SKIPPED, 1_u32.into());
        }
        if self.slow_down > 1 {
            metadata.insert(SLOW_DOWN, self.slow_down.into());
        }
    }

    /// Reads from gRPC metadata whether the tick was skipped, and the factor by which to slow down ticks. A non-numeric
    /// factor is ignored, and an out-of-range one is clamped.
    pub fn read(metadata: &MetadataMap) -> Self {
        let factor = metadata.get(SLOW_DOWN).and_then(|value| value.to_str().ok()?.parse::<u32>().ok());
        Self { skipped: metadata.contains_key(SKIPPED), slow_down: factor.unwrap_or(1).clamp(1, MAX_SLOW_DOWN) }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn skip_and_slow_down_reports_round_trip_through_grpc_metadata_and_a_bad_factor_is_clamped() {
        for pace in [Pace::default(), Pace { skipped: true, slow_down: 1 }, Pace { skipped: false, slow_down: 64 }] {
            let mut metadata = MetadataMap::new();
            pace.write(&mut metadata);
            assert_eq!(Pace::read(&metadata), pace);
        }
        for (text, factor) in [("0", 1), ("-2", 1), ("fast", 1), ("1000", 64)] {
            let mut metadata = MetadataMap::new();
            metadata.insert(SLOW_DOWN, text.parse().unwrap());
            assert_eq!(Pace::read(&metadata).slow_down, factor, "{text}");
        }
    }
}
