//! Exponential backoff: a delay that doubles after each failure, up to a limit.

use std::time::Duration;

/// Doubles `first` the given number of `times`, up to `limit`.
pub fn exponential_delay(first: Duration, times: u32, limit: Duration) -> Duration {
    first.saturating_mul(2_u32.saturating_pow(times)).min(limit)
}

/// Counts failures in a row, for a loop that retries.
#[derive(Clone, Copy, Debug)]
pub struct Backoff {
    first: Duration,
    limit: Duration,
    failures: u32,
}

impl Backoff {
    pub const fn new(first: Duration, limit: Duration) -> Self {
        Self { first, limit, failures: 0 }
    }

    /// Counts a failure and returns how long to wait.
    pub fn next_delay(&mut self) -> Duration {
        let delay = exponential_delay(self.first, self.failures, self.limit);
        self.failures = self.failures.saturating_add(1);
        delay
    }

    pub fn reset(&mut self) {
        self.failures = 0;
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_wait_doubles_up_to_the_limit_and_starts_again_after_a_reset() {
        let mut backoff = Backoff::new(Duration::from_secs(1), Duration::from_secs(5));
        let waits: Vec<_> = (0..100).map(|_| backoff.next_delay().as_secs()).collect();
        assert_eq!((&waits[..5], waits[99]), (&[1, 2, 4, 5, 5][..], 5));
        backoff.reset();
        assert_eq!(backoff.next_delay().as_secs(), 1);
    }
}
