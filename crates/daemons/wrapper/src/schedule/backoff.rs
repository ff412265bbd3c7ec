//! The wait between two ticks. It grows while an environment fault, such as an exhausted quota, blocks the persona.

use std::time::Duration;
use zeta_bft_core::protocol::evidence::{FaultClass, Reason};
use zeta_bft_harness::TickClassification;
use zeta_bft_host::backoff::Backoff;

/// The fraction of a wait that is random, so that nodes that share a vendor account do not retry together.
const JITTER: f64 = 0.2;
/// The longest random delay added to the time at which the vendor says that its quota resets.
const MAX_AFTER_RESET: Duration = Duration::from_secs(30);

#[derive(Debug)]
pub(crate) struct TickBackoff {
    interval: Duration,
    cap: Duration,
    doubling: Backoff,
}

impl TickBackoff {
    /// Waits range from `interval` to `cap`. If `cap` is less than `interval`, every wait is `interval`.
    pub fn new(interval: Duration, cap: Duration) -> Self {
        Self { interval, cap, doubling: Backoff::new(interval, cap) }
    }

    /// How long to wait before the next tick. After an environment fault, the wait lasts until the vendor's reset time
    /// if that is known, and otherwise doubles. `random` supplies the jitter, and must be uniformly distributed.
    pub(crate) fn next_wait(&mut self, last_tick: TickClassification, since_epoch: Duration, random: u32) -> Duration {
        // Backing off saves requests and money. It does not help a node that lacks disk space or memory, and a tick may
        // even free those.
        let lacks_resource = matches!(last_tick.reason, Reason::DiskFull | Reason::OutOfMemory);
        if last_tick.fault != Some(FaultClass::Environment) || lacks_resource {
            self.doubling.reset();
            return self.interval;
        }

        let jitter = |wait: Duration| wait.mul_f64(JITTER * f64::from(random) / f64::from(u32::MAX));
        let wait = match last_tick.resume_at {
            Some(at) => {
                let until_reset = Duration::from_secs(at).saturating_sub(since_epoch).min(self.cap);
                // Cap the wait, in case the vendor's reset time was misread.
                (until_reset + jitter(until_reset).min(MAX_AFTER_RESET)).min(self.cap - jitter(self.cap))
            }
            None => {
                let wait = self.doubling.next_delay();
                wait - jitter(wait)
            }
        };
        wait.max(self.interval)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use zeta_bft_harness::reading;

    const BLOCKED: TickClassification = reading::environment(Reason::Quota);

    fn waits(interval: u64, readings: &[TickClassification], random: u32) -> Vec<u64> {
        let mut backoff = TickBackoff::new(Duration::from_secs(interval), Duration::from_secs(900));
        readings
            .iter()
            .map(|reading| backoff.next_wait(*reading, Duration::from_secs(1000), random).as_secs())
            .collect()
    }

    #[test]
    fn the_wait_doubles_up_to_the_cap_with_jitter() {
        assert_eq!(waits(60, &[BLOCKED; 6], 0), [60, 120, 240, 480, 900, 900]);
        assert_eq!(waits(60, &[BLOCKED; 6], u32::MAX), [60, 96, 192, 384, 720, 720]);
        assert_eq!(waits(60, &[BLOCKED; 100], 0)[99], 900);
        assert_eq!(waits(3600, &[BLOCKED; 2], 0), [3600, 3600]);
    }

    #[test]
    fn failing_tools_back_off_because_each_tick_runs_the_model() {
        assert_eq!(waits(60, &[reading::environment(Reason::TickFailed); 5], 0), [60, 120, 240, 480, 900]);
    }

    #[test]
    fn a_good_tick_a_broken_one_or_a_lack_of_disk_or_memory_end_the_back_off() {
        let lacks = [Reason::DiskFull, Reason::OutOfMemory].map(reading::environment);
        for other in [reading::GOOD, reading::broken(Reason::TickFailed)].into_iter().chain(lacks) {
            assert_eq!(waits(60, &[BLOCKED, BLOCKED, other, BLOCKED], 0), [60, 120, 60, 60]);
        }
    }

    #[test]
    fn the_wait_lasts_until_the_vendors_reset_time_but_not_beyond_the_cap() {
        let readings = [0, 1000, 1300, u64::MAX].map(|at| TickClassification { resume_at: Some(at), ..BLOCKED });
        assert_eq!(waits(60, &readings, 0), [60, 60, 300, 900]);
        assert_eq!(waits(60, &readings, u32::MAX), [60, 60, 330, 720]);
    }
}
