//! Decides when each wrapper is pinged.
//!
//! A ping is due at every multiple of the ping interval on the node's clock, so a wrapper wakes once for all agents. A
//! wrapper also shows that it is alive by rewriting a small file, its pulse. While the agent is idle (see
//! `Agent::is_idle`) and the pulse keeps advancing, the wrapper is pinged only once per `round`, a longer interval.
//! If the pulse stops, the agent pings at once, so a HANG verdict is always based on unanswered pings. A wrapper that
//! stays down is also pinged at that longer interval.

use super::pace::PingPace;
use std::path::Path;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::Duration;
use tokio::sync::Notify;
use zeta_bft_backend::alarm::Alarm;
use zeta_bft_core::protocol::types::{SubjectName, Timestamp};
use zeta_bft_host::clock;
use zeta_bft_net::pulse::PulseReader;

/// The ping interval is multiplied by this while this agent's timers keep firing late.
const SLOW_INTERVAL_FACTOR: u32 = 8;
/// The shortest `round`, in ping intervals. A ping costs both ends far more CPU time than a pulse.
const MIN_ROUND_INTERVALS: u32 = 16;

/// The data from a wrapper's last ping response.
#[derive(Clone, Copy, Debug)]
pub(super) struct LastPingResponse {
    pub pid: u32,
    pub tick_state_changes: u64,
}

/// One wrapper's ping state, shared between the schedule and that wrapper's task.
#[derive(Debug)]
pub(super) struct WrapperPings {
    pub ping_due: Notify,
    state: Mutex<PingState>,
}

#[derive(Debug)]
struct PingState {
    last_response: Option<LastPingResponse>,
    pulse: PulseReader,
    /// The timestamp that the wrapper's pulse file held at the previous check.
    pulse_at: Timestamp,
}

impl WrapperPings {
    /// Records the last ping response, or `None` while a ping is unanswered.
    pub(crate) fn set_last_response(&self, response: Option<LastPingResponse>) {
        self.lock_state().last_response = response;
    }

    pub(crate) fn on_disconnect(&self) {
        let mut state = self.lock_state();
        state.last_response = None;
        state.pulse.close();
    }

    /// Whether a ping can be skipped: the wrapper's pulse (its liveness file) has advanced since the previous check,
    /// and shows the same pid and change counter as its last ping response.
    ///
    /// The pulse's age is not checked, because on a slow node the pulse is always late, and extra pings would add to
    /// the load.
    fn pulse_can_replace_ping(&self) -> bool {
        let mut state = self.lock_state();
        let Some(LastPingResponse { pid, tick_state_changes: changes }) = state.last_response else { return false };
        let Some(pulse) = state.pulse.read(pid) else { return false };
        let has_advanced = state.pulse_at < pulse.at;
        state.pulse_at = pulse.at;
        has_advanced && pulse.changes == changes
    }

    fn lock_state(&self) -> MutexGuard<'_, PingState> {
        self.state.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

pub(super) struct PingSchedule {
    interval: Duration,
    round: Duration,
    pace: PingPace,
    wrappers: Vec<(SubjectName, Arc<WrapperPings>)>,
}

impl PingSchedule {
    pub fn new(interval: Duration, round: Duration, pace: PingPace) -> Self {
        Self { interval, round: round.max(interval * MIN_ROUND_INTERVALS), pace, wrappers: Vec::new() }
    }

    /// Adds the wrapper that serves `socket`.
    pub(crate) fn add_wrapper(&mut self, subject: &SubjectName, socket: &Path) -> Arc<WrapperPings> {
        let known =
            Mutex::new(PingState { last_response: None, pulse: PulseReader::new(socket), pulse_at: Timestamp::ZERO });
        let pings = Arc::new(WrapperPings { ping_due: Notify::new(), state: known });
        self.wrappers.push((subject.clone(), Arc::clone(&pings)));
        pings
    }

    /// Tells each wrapper's task to ping, once per interval, until the task is aborted. While the agent is idle and on
    /// time, a wrapper that is known to be down or whose pulse advances is pinged only once per `round`.
    pub async fn run(self) {
        let mut alarm = Alarm::new();
        let mut round_ends = Timestamp::ZERO;
        loop {
            let intervals = if self.pace.is_slow() { SLOW_INTERVAL_FACTOR } else { 1 };
            alarm.sleep_until(clock::now().next_multiple_of(self.interval * intervals)).await;

            let now = clock::now();
            let may_skip = self.pace.is_idle() && !self.pace.is_slow() && now < round_ends;
            round_ends = now.next_multiple_of(self.round);
            for (subject, pings) in &self.wrappers {
                let is_unchanged = pings.pulse_can_replace_ping() || self.pace.is_known_down(subject);
                if !(may_skip && is_unchanged) {
                    pings.ping_due.notify_one();
                }
            }
        }
    }
}
