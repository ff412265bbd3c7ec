//! Tells when disk space, memory or process ids near the kubelet's eviction threshold.
//!
//! The headroom is the free amount above the threshold. For a file system, eviction is near if either of these holds:
//!
//! * The headroom is less than the threshold itself, and less than 5 % of the capacity. With k3s's defaults, that is below
//!   10 % free.
//! * Usage has grown in three measuring periods in a row, and even the slowest of those rates would soon use up the
//!   headroom. [`FORECASTS`] sets the times. A single burst, such as an image pull, does not count.
//!
//! The use of memory and process ids rises and falls as pods come and go, so it is not forecast. They count as low once
//! their headroom has stayed under [`Usage::margin`] for [`SPIKE`]. By default k3s sets no threshold for them; the
//! threshold is then zero.

use crate::settings::discovery::eviction::usage::{Resource, Usage};
use std::collections::{BTreeMap, VecDeque};
use std::time::Duration;
use zeta_bft_core::protocol::types::Timestamp;

/// Forecasts for a filling disk, as (period, horizon). The fill rate is measured over three consecutive periods. A
/// warning is due if even the slowest rate would use up the headroom within the horizon. The first pair detects fast
/// filling, the second slow filling.
const FORECASTS: [(Duration, Duration); 2] =
    [(Duration::from_mins(1), FAST_HORIZON), (Duration::from_mins(10), Duration::from_hours(6))];
pub const FAST_HORIZON: Duration = Duration::from_mins(15);
/// A shortage of memory or process ids is ignored unless it lasts this long.
const SPIKE: Duration = Duration::from_secs(30);
/// A warning that a resource is low, or soon will be, stays raised for this long after its cause has ended, so that it
/// does not flap.
const LINGER: Duration = Duration::from_mins(5);
/// The minimum time between two stored readings. It is also the shortest span over which a rate is computed.
const STEP: Duration = Duration::from_secs(10);
/// How long readings are kept, which is enough for every forecast.
pub const HISTORY: Duration = Duration::from_mins(31);

/// How fast a resource has been used up.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Rate {
    /// How much of the resource was used up per hour; 0 if the free amount has not shrunk.
    pub per_hour: u64,
    /// The period over which the rate was measured.
    pub over: Duration,
}

/// The current usage of a resource, and how fast the resource is running out.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Level {
    pub usage: Usage,
    /// The fill rate. `None` in the first seconds after the agent starts, when there are too few readings.
    pub rate: Option<Rate>,
    /// Whether a warning is due, because the resource is near or past its eviction threshold.
    pub near: bool,
    /// How long the headroom will last, if the forecast for fast filling applies now.
    pub ends_in: Option<Duration>,
}

/// The recent readings of one resource.
#[derive(Debug, Default)]
struct Trend {
    /// Pairs of a time and the amount of the resource that was free then, oldest first.
    readings: VecDeque<(Timestamp, u64)>,
    capacity: u64,
    was_low: bool,
    /// When the resource last warranted a warning, because it was low or was forecast to run low.
    due_at: Option<Timestamp>,
}

fn rate((from, before): (Timestamp, u64), (to, after): (Timestamp, u64)) -> Option<Rate> {
    let over = Some(to.saturating_since(from)).filter(|over| *over >= STEP)?;
    Some(Rate { per_hour: before.saturating_sub(after).saturating_mul(3600) / over.as_secs(), over })
}

impl Trend {
    /// The newest reading that is at least `age` old.
    fn reading(&self, now: Timestamp, age: Duration) -> Option<(Timestamp, u64)> {
        self.readings.iter().rev().find(|(at, _)| now.saturating_since(*at) >= age).copied()
    }

    /// The lowest fill rate, per hour, among the last three intervals of length `period`.
    fn sustained(&self, latest: (Timestamp, u64), period: Duration) -> Option<u64> {
        let [one, two, three] = [1, 2, 3].map(|periods| self.reading(latest.0, period * periods));
        let rates = [rate(three?, two?)?, rate(two?, one?)?, rate(one?, latest)?];
        rates.iter().map(|rate| rate.per_hour).min()
    }

    fn add(&mut self, now: Timestamp, usage: Usage) -> Level {
        // Discard the old readings if the capacity has changed, as after a disk resize. Ignore changes of up to 5%,
        // because ZFS's capacity varies all the time.
        if std::mem::replace(&mut self.capacity, usage.capacity).abs_diff(usage.capacity) > usage.capacity / 20 {
            self.readings.clear();
        }
        self.readings.retain(|(at, _)| now.saturating_since(*at) <= HISTORY);

        let latest = (now, usage.free);
        let [ends_in, ends_later_in] = FORECASTS.map(|(period, horizon)| {
            self.sustained(latest, period).and_then(|rate| usage.lasts(rate)).filter(|left| *left < horizon)
        });
        let margin = usage.margin() + if self.was_low { usage.margin() / 5 } else { 0 };
        let is_low = |free: u64| free.saturating_sub(usage.threshold) < margin;

        let due = if usage.resource.is_disk() {
            self.was_low = is_low(usage.free);
            ends_in.or(ends_later_in).is_some()
        } else {
            // A shortage of memory or process IDs counts only if it has lasted for `SPIKE`. If the history is shorter
            // than that, use all of it. Otherwise restarting the agent would clear a warning that still applies.
            let since = self.reading(now, SPIKE).map_or(Timestamp::ZERO, |(at, _)| at);
            let has_lasted = self.readings.iter().filter(|(at, _)| *at >= since).all(|(_, free)| is_low(*free));
            self.was_low = is_low(usage.free) && has_lasted && self.reading(now, STEP).is_some();
            self.was_low
        };

        if due {
            self.due_at = Some(now);
        }
        let near = self.was_low || self.due_at.is_some_and(|at| now.saturating_since(at) < LINGER);

        // Report how fast the resource is being used up. Normally this is the average over all readings. Use the last
        // three minutes instead if they were more than twice as fast.
        let average = self.readings.front().and_then(|oldest| rate(*oldest, latest));
        let recent = self.reading(now, FORECASTS[0].0 * 3).and_then(|earlier| rate(earlier, latest));
        let faster = recent.filter(|recent| average.is_some_and(|average| recent.per_hour / 2 > average.per_hour));

        if self.readings.back().is_none_or(|(at, _)| now.saturating_since(*at) >= STEP) {
            self.readings.push_back(latest);
        }
        Level { usage, rate: faster.or(average), near, ends_in }
    }
}

/// An agent's recent readings of every resource.
#[derive(Debug, Default)]
pub struct Trends(BTreeMap<(String, Resource), Trend>);

impl Trends {
    /// Adds the latest readings, and forgets the resources that are not among them.
    pub fn add(&mut self, now: Timestamp, usages: Vec<Usage>) -> Vec<Level> {
        let mut earlier = std::mem::take(&mut self.0);
        let add = |usage: Usage| {
            let key = (usage.place.clone(), usage.resource);
            let trend = earlier.remove(&key).unwrap_or_default();
            self.0.entry(key).or_insert(trend).add(now, usage)
        };
        usages.into_iter().map(add).collect()
    }
}

#[cfg(test)]
mod tests;
