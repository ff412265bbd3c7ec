//! A rate limiter for log lines. It reads no clock: the caller passes in the time.

use std::time::Duration;
use zeta_bft_policy::types::Timestamp;

/// Limits how often one event is logged, so that it cannot fill the disk.
#[derive(Debug, Default)]
pub struct LogThrottle {
    next_line_at: Option<Timestamp>,
    suppressed: u64,
}

impl LogThrottle {
    /// Minimum time between two log lines.
    pub const PAUSE: Duration = Duration::from_secs(60);

    /// Records an occurrence. If it should be logged, returns the number of occurrences suppressed since the last line.
    pub fn say(&mut self, now: Timestamp) -> Option<u64> {
        if self.next_line_at.is_some_and(|next_line_at| now < next_line_at) {
            self.suppressed += 1;
            return None;
        }
        self.next_line_at = Some(now + Self::PAUSE);
        Some(std::mem::take(&mut self.suppressed))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_repeating_event_is_logged_once_a_minute_and_counted() {
        let mut sparing = LogThrottle::default();
        let start = Timestamp::from_nanos(7);
        assert_eq!(sparing.say(start), Some(0));
        for second in 1..60 {
            assert_eq!(sparing.say(start + Duration::from_secs(second)), None);
        }
        assert_eq!(sparing.say(start + LogThrottle::PAUSE), Some(59));
        assert_eq!(sparing.say(start + LogThrottle::PAUSE * 3), Some(0));
    }
}
