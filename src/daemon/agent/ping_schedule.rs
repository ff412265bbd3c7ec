//! Decides when each wrapper is pinged.
//!
//! A ping is due at every multiple of the ping interval on the node's clock, so a wrapper wakes once for all agents. While the agent
//! is idle, one ping per round is enough for a wrapper whose pulse is on time. A late pulse is followed by a ping at once, so a HANG
//! verdict always rests on unanswered pings.

use super::pulses::Idle;
use crate::net::pulse::PulseReader;
use crate::protocol::types::Timestamp;
use crate::sys::alarm::Alarm;
use crate::sys::clock;
use std::path::Path;
use std::sync::{Arc, Mutex, PoisonError};
use std::time::Duration;
use tokio::sync::Notify;

/// What a wrapper's last ping response said.
#[derive(Clone, Copy, Debug)]
pub(super) struct Answered {
    pub pid: u32,
    pub changes: u64,
}

/// Shared between the schedule and the task that talks to one wrapper.
#[derive(Debug, Default)]
pub(super) struct Pings {
    pub due: Notify,
    answered: Mutex<Option<Answered>>,
}

impl Pings {
    /// `None` without a connection, and while a ping is unanswered.
    pub fn set_answered(&self, answered: Option<Answered>) {
        *self.answered.lock().unwrap_or_else(PoisonError::into_inner) = answered;
    }

    fn answered(&self) -> Option<Answered> {
        *self.answered.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

pub(super) struct PingSchedule {
    interval: Duration,
    round: Duration,
    idle: Idle,
    wrappers: Vec<(Arc<Pings>, PulseReader)>,
}

impl PingSchedule {
    pub fn new(interval: Duration, round: Duration, idle: Idle) -> Self {
        Self { interval, round, idle, wrappers: Vec::new() }
    }

    /// Adds the wrapper that serves `socket`.
    pub fn add(&mut self, socket: &Path) -> Arc<Pings> {
        let pings = Arc::<Pings>::default();
        self.wrappers.push((Arc::clone(&pings), PulseReader::new(socket)));
        pings
    }

    /// Runs until it is aborted.
    pub async fn run(mut self) {
        let (mut alarm, mut round_ends) = (Alarm::new(), Timestamp::ZERO);
        loop {
            alarm.until(clock::now().next_multiple_of(self.interval)).await;
            let now = clock::now();
            let may_skip = self.idle.get() && now < round_ends;
            round_ends = now.next_multiple_of(self.round);
            for (pings, reader) in &mut self.wrappers {
                let unchanged = |Answered { pid, changes }| {
                    let on_time = |at: Timestamp| at.age_at(now).is_some_and(|age| age <= self.interval / 2);
                    reader.read(pid).is_some_and(|pulse| on_time(pulse.at) && pulse.changes == changes)
                };
                if !(may_skip && pings.answered().is_some_and(unchanged)) {
                    pings.due.notify_one();
                }
            }
        }
    }
}
