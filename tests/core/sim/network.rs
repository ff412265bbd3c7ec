//! A simulated network with delay, loss, duplication, reordering and partitions.
//!
//! Connections are streams, as in production. A reconnect increments the `epoch` and drops the messages in flight.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;
use testkit::rng::Rng;
use zeta_bft_core::protocol::types::Timestamp;
use zeta_bft_core::rate::TokenBucket;

#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum End {
    Agent(usize),
    Warden,
}

/// The network's error rates, in percent, and its maximum delay.
#[derive(Clone, Copy, Debug, Default)]
pub struct Weather {
    pub loss: u64,
    pub double: u64,
    pub reorder: u64,
    pub delay: Duration,
}

#[derive(Clone, Copy, Debug, Default)]
pub struct Link {
    pub epoch: u32,
    pub up: bool,
}

pub struct Network {
    pub weather: Weather,
    links: BTreeMap<(End, End), Link>,
    cut: BTreeSet<(End, End)>,
    /// For each sender and receiver, when the last message sent is due to arrive. Later messages arrive after that
    /// time, unless the simulation reorders them.
    last: BTreeMap<(End, End), u64>,
    /// The rate limit of each sender at each receiver.
    admissions: BTreeMap<(End, End), TokenBucket>,
}

fn pair(a: End, b: End) -> (End, End) {
    if a < b { (a, b) } else { (b, a) }
}

impl Network {
    pub fn new() -> Self {
        Self {
            weather: Weather::default(),
            links: BTreeMap::new(),
            cut: BTreeSet::new(),
            last: BTreeMap::new(),
            admissions: BTreeMap::new(),
        }
    }

    pub fn link(&self, a: End, b: End) -> Link {
        self.links.get(&pair(a, b)).copied().unwrap_or_default()
    }

    /// Opens a new connection and returns its epoch.
    pub fn connect(&mut self, a: End, b: End) -> u32 {
        let link = self.links.entry(pair(a, b)).or_default();
        link.epoch += 1;
        link.up = true;
        link.epoch
    }

    pub fn disconnect(&mut self, a: End, b: End) {
        let link = self.links.entry(pair(a, b)).or_default();
        link.epoch += 1;
        link.up = false;
    }

    pub fn is_cut(&self, a: End, b: End) -> bool {
        self.cut.contains(&pair(a, b))
    }

    pub fn cut(&mut self, a: End, b: End) {
        self.cut.insert(pair(a, b));
    }

    pub fn restore(&mut self, a: End, b: End) {
        self.cut.remove(&pair(a, b));
    }

    pub fn restore_all(&mut self) {
        self.cut.clear();
    }

    /// Applies the receiver's rate limit to one statement, as the real daemons do.
    pub fn admits(&mut self, from: End, to: End, now: u64) -> bool {
        let admission = self.admissions.entry((from, to)).or_insert_with(TokenBucket::for_statements);
        admission.admit(Timestamp::from_nanos(now))
    }

    /// The arrival times in nanoseconds of a message sent at `now`: none if lost, several if duplicated.
    pub fn arrivals(&mut self, rng: &mut Rng, now: u64, from: End, to: End) -> Vec<u64> {
        if !self.link(from, to).up || self.is_cut(from, to) || rng.chance(self.weather.loss) {
            return Vec::new();
        }
        let copies = if rng.chance(self.weather.double) { 2 } else { 1 };
        (0..copies)
            .map(|_| {
                let most = self.weather.delay.max(Duration::from_micros(400));
                let delay = rng.between(Duration::from_micros(30), most);
                let at = now + u64::try_from(delay.as_nanos()).unwrap_or(u64::MAX);
                let last = self.last.entry((from, to)).or_default();
                if rng.chance(self.weather.reorder) {
                    return at;
                }
                *last = at.max(*last + 1);
                *last
            })
            .collect()
    }
}
