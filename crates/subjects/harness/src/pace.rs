//! When a tick may be skipped, and how much longer the next one should wait.

const MAX_SLOW_DOWN: u32 = 64;

/// Whether a persona's `quiet_interval` may skip a tick.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Need {
    Routine,
    /// The posts wait for the result: a diagnosis, or proof that a vendor or a repaired wrapper works.
    Result,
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
    /// The pace that a wrapper reported. A factor that is out of range is clamped.
    pub fn reported(skipped: bool, slow_down: u32) -> Self {
        Self { skipped, slow_down: slow_down.clamp(1, MAX_SLOW_DOWN) }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_bad_factor_is_clamped() {
        assert_eq!([0, 1, 8, 64, 1000].map(|factor| Pace::reported(false, factor).slow_down), [1, 1, 8, 64, 64]);
    }
}
