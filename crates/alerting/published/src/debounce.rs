//! Counts for how long something has been bad, so that a warning comes only once that has lasted.

use std::collections::BTreeMap;
use std::time::Duration;
use zeta_bft_core::protocol::types::Timestamp;

/// The time for which each of several things has been bad, in samples that follow each other.
#[derive(Debug)]
pub struct Debounce<K> {
    /// The most that one sample adds. Nothing is known of a longer gap.
    max_step: Duration,
    sampled_at: Option<Timestamp>,
    bad_for: BTreeMap<K, Duration>,
}

impl<K> Default for Debounce<K> {
    fn default() -> Self {
        Self::with_max_step(Duration::MAX)
    }
}

impl<K> Debounce<K> {
    pub const fn with_max_step(max_step: Duration) -> Self {
        Self { max_step, sampled_at: None, bad_for: BTreeMap::new() }
    }

    /// Leaves out the time until the next sample, because nothing certain is known of it.
    pub const fn pause(&mut self) {
        self.sampled_at = None;
    }
}

impl<K: Ord> Debounce<K> {
    /// Records a sample in which `bad` are bad. All others start again at zero.
    pub fn sample(&mut self, at: Timestamp, bad: impl IntoIterator<Item = K>) {
        let elapsed = at.saturating_since(self.sampled_at.replace(at).unwrap_or(at)).min(self.max_step);
        let with_time = |key: K| {
            let time = self.bad_for.get(&key).map_or(Duration::ZERO, |earlier| *earlier + elapsed);
            (key, time)
        };
        self.bad_for = bad.into_iter().map(with_time).collect();
    }

    pub fn has_lasted(&self, key: &K, time: Duration) -> bool {
        self.bad_for.get(key).is_some_and(|bad_for| *bad_for >= time)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_certain_time_in_a_row_counts() {
        let mut debounce = Debounce::with_max_step(Duration::from_secs(20));
        let mut lasted = |second: u64, bad: &[&'static str], is_paused: bool| {
            if is_paused {
                debounce.pause();
            }
            debounce.sample(Timestamp::ZERO + Duration::from_secs(second), bad.iter().copied());
            debounce.bad_for.get("a").map(Duration::as_secs)
        };
        let times = [
            lasted(0, &["a"], false),
            lasted(10, &["a"], false),
            lasted(100, &["a"], false),
            lasted(110, &["a"], true),
            lasted(120, &["b"], false),
            lasted(130, &["a"], false),
        ];
        assert_eq!(times, [Some(0), Some(10), Some(30), Some(30), None, Some(0)]);
    }
}
