//! Whether a tick was skipped, and how much sooner or later the next one should run.

use std::time::Duration;
use zeta_bft_core::protocol::evidence::FaultClass;
use zeta_bft_core::protocol::statement::StateName;
use zeta_bft_core::wire::Known;
use zeta_bft_core::wire::v1::SubjectView;

const MAX_SLOW_DOWN: u32 = 64;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct TickPace {
    /// Whether the tick was skipped without running the model. Such a tick does not count towards daily limits, and
    /// does not show whether the vendor works.
    pub was_skipped: bool,
    /// The factor, from 1 to 64, by which to lengthen the wait before the persona's next tick.
    pub slow_down_factor: u32,
    /// How soon the next tick should run, to confirm a failure.
    pub confirm_in: Option<Duration>,
}

impl Default for TickPace {
    fn default() -> Self {
        Self { was_skipped: false, slow_down_factor: 1, confirm_in: None }
    }
}

impl TickPace {
    /// The pace that a wrapper reported. A factor that is out of range is clamped.
    pub fn from_report(skipped: bool, slow_down: u32, confirm_in_ms: Option<u32>) -> Self {
        let confirm_in = confirm_in_ms.map(|ms| Duration::from_millis(ms.into()));
        Self { was_skipped: skipped, slow_down_factor: slow_down.clamp(1, MAX_SLOW_DOWN), confirm_in }
    }
}

/// Identifies a persona's finished repair, if the warden needs another tick to see whether that repair has helped.
pub fn untested_repair_id(subject: &SubjectView) -> Option<String> {
    let awaits_tick = subject.fault_class == Some(Known(FaultClass::Broken))
        && matches!(subject.state, Known(StateName::Settling | StateName::Unconfirmed));
    awaits_tick.then(|| format!("{} {} {} {}", subject.episode, subject.round, subject.rung, subject.incarnation))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_bad_factor_is_clamped() {
        assert_eq!(
            [0, 1, 8, 64, 1000].map(|factor| TickPace::from_report(false, factor, None).slow_down_factor),
            [1, 1, 8, 64, 64]
        );
    }
}
