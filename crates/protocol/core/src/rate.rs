//! Rate-limits statements with one token bucket per sender, shared by all its connections. Excess statements are
//! dropped before the signature check, because that check is the most expensive work that a sender can cause.

use std::time::Duration;
use zeta_bft_policy::types::Timestamp;

/// Signed messages (statements) allowed per second from one sender. On a node with three personas, a correct agent
/// sends fewer than 20.
pub(crate) const STATEMENTS_PER_SECOND: u32 = 100;
/// The allowed burst of statements, for example after a reconnect.
pub const STATEMENTS_AT_ONCE: u32 = 200;

const NANOS_PER_SECOND: u64 = 1_000_000_000;

/// A token bucket.
#[derive(Clone, Debug)]
pub struct TokenBucket {
    /// Nanoseconds needed to earn one token.
    ns_per_token: u64,
    /// The maximum `credit`, in nanoseconds: `ns_per_token` times the burst size.
    capacity: u64,
    /// The earned time that has not been spent on tokens, in nanoseconds.
    credit: u64,
    /// When `credit` was last updated.
    updated_at: Option<Timestamp>,
}

impl TokenBucket {
    /// Creates a full bucket that holds `burst` tokens and earns `rate` tokens a second. A zero for either counts as 1.
    pub fn new(rate: u32, burst: u32) -> Self {
        Self::each(Duration::from_nanos(NANOS_PER_SECOND / u64::from(rate.max(1))), burst)
    }

    /// Creates a full bucket that holds `burst` tokens (at least one) and earns one token per `interval` (at least 1
    /// ns).
    pub fn each(interval: Duration, burst: u32) -> Self {
        let cost = u64::try_from(interval.as_nanos()).unwrap_or(u64::MAX).max(1);
        let capacity = cost.saturating_mul(u64::from(burst.max(1)));
        Self { ns_per_token: cost, capacity, credit: capacity, updated_at: None }
    }

    /// The rate limit for one sender's statements.
    pub fn for_statements() -> Self {
        Self::new(STATEMENTS_PER_SECOND, STATEMENTS_AT_ONCE)
    }

    /// Takes a token if one is available at `now`. No tokens are earned if the clock goes backwards.
    pub fn admit(&mut self, now: Timestamp) -> bool {
        let last = self.updated_at.unwrap_or(now);
        let earned = now.as_nanos().saturating_sub(last.as_nanos());
        self.credit = self.credit.saturating_add(earned).min(self.capacity);
        self.updated_at = Some(last.max(now));

        let admitted = self.credit >= self.ns_per_token;
        if admitted {
            self.credit -= self.ns_per_token;
        }
        admitted
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_burst_is_admitted_and_a_flood_is_limited_to_the_rate() {
        let mut admission = TokenBucket::new(10, 5);
        let start = Timestamp::from_nanos(NANOS_PER_SECOND);
        assert_eq!((0..100).filter(|_| admission.admit(start)).count(), 5);
        assert!(!admission.admit(start + Duration::from_millis(99)));
        assert!(admission.admit(start + Duration::from_millis(100)));
        let admitted = (0..1000).filter(|i| admission.admit(start + Duration::from_millis(200 + i))).count();
        assert!((9..=15).contains(&admitted), "{admitted}");
    }

    #[test]
    fn the_rate_limiter_gains_no_tokens_when_the_clock_goes_backwards() {
        let mut admission = TokenBucket::new(1, 1);
        assert!(admission.admit(Timestamp::from_nanos(5 * NANOS_PER_SECOND)));
        assert!(!admission.admit(Timestamp::ZERO));
        assert!(!admission.admit(Timestamp::from_nanos(5 * NANOS_PER_SECOND + 1)));
        assert!(admission.admit(Timestamp::from_nanos(6 * NANOS_PER_SECOND)));
    }
}
