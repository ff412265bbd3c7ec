//! Brings the next ticks forward when a persona fails just after a change. The agents vote only after three failures.

use std::time::Duration;

/// How many ticks are brought forward until the persona works again.
const MAX_TICKS: u32 = 2;
const AT_ONCE: Duration = Duration::from_secs(1);
/// The time between the starts of two ticks whose failure may be a vendor's blip. Three of them span 30 s.
const SPACING: Duration = Duration::from_secs(15);

/// How sure it is that a change of the CLI or its settings failed a tick.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Suspicion {
    /// The CLI crashes or does not start, or a settings file is known to be damaged.
    Certain,
    Possible,
}

#[derive(Debug, Default)]
pub(super) struct Confirmation {
    ticks: u32,
}

impl Confirmation {
    /// How soon to tick again after a suspect tick that took `duration`. `None` if the usual wait applies.
    pub fn wait(&mut self, suspicion: Suspicion, duration: Duration) -> Option<Duration> {
        self.ticks = self.ticks.saturating_add(1);
        (self.ticks <= MAX_TICKS).then(|| match suspicion {
            Suspicion::Certain => AT_ONCE,
            Suspicion::Possible => SPACING.saturating_sub(duration).max(AT_ONCE),
        })
    }

    /// Records that the persona works.
    pub fn reset(&mut self) {
        self.ticks = 0;
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn two_ticks_are_brought_forward_and_only_certain_damage_is_not_spaced_out() {
        let mut confirmation = Confirmation::default();
        for (suspicion, took, expected) in
            [(Suspicion::Certain, 3, 1), (Suspicion::Possible, 3, 12), (Suspicion::Possible, 40, 1)]
        {
            let waits =
                [(); 3].map(|()| confirmation.wait(suspicion, Duration::from_secs(took)).map(|it| it.as_secs()));
            assert_eq!(waits, [Some(expected), Some(expected), None]);
            confirmation.reset();
        }
    }
}
