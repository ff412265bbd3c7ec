//! Decides when a running process is hung, and when the observing agent is itself too slow to tell.
//!
//! A *response* is a ping reply or a heartbeat. The *observer* is the agent that waits for the responses.
//!
//! * A pinged process counts as silent since its last reply. If the observer sent the next ping late, that delay is not
//!   counted.
//! * A process that sends heartbeats counts as silent from the time its next heartbeat was due.
//! * A process is reported silent only if all three hold: it missed [`MIN_MISSED_RESPONSES`] responses in a row, the
//!   configured timeout has passed, and the first missed response is later than usual for this process. The usual delay
//!   is estimated like TCP's retransmission timeout (RFC 6298). An overloaded observer lengthens both the timeout and
//!   the usual delay, up to [`MAX_TIMEOUT_FACTOR`] times the configured timeout.
//! * No process is reported silent during a grace period. A grace period begins at the process's start (and ends early
//!   after [`RESPONSES_TO_END_GRACE`] responses), after a resume from suspend, and after the observer stalled. Time
//!   during which the observer ran late is not counted.
//! * A process that has never responded gets the longest timeout, because the observer may not have reached it yet.
//! * The observer's health score measures its overload, as in Lifeguard (Dadgar et al., 2018): late timers raise it and
//!   punctual ones lower it. At [`SelfHealth::LIMIT`] the observer stops reporting faults that depend on timing.
//! * An observer whose timers are late again and again is *slow*. Its timeouts then stay long even while some timers
//!   are punctual.

use super::types::Timestamp;
use std::time::Duration;

/// Consecutive missed responses before a process can be reported silent.
pub(crate) const MIN_MISSED_RESPONSES: u32 = 2;
/// The adaptive hang timeout grows to at most this multiple of the configured timeout.
pub(crate) const MAX_TIMEOUT_FACTOR: u32 = 8;
/// After this many responses, a newly started process leaves its grace period early.
pub(crate) const RESPONSES_TO_END_GRACE: u32 = 4;

/// Whether a process is responding.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Liveness {
    /// The process has responded since it started or was given a grace period, and has not become [`Self::Silent`].
    Answering,
    /// The process has not responded since its start or grace period began, but does not count as silent yet.
    Unheard,
    /// The process has missed at least [`MIN_MISSED_RESPONSES`] responses in a row, and its deadline has passed.
    Silent,
}

/// Tracks the ping replies or heartbeats of one process, until it restarts.
#[derive(Clone, Debug, Hash)]
pub(crate) struct HangDetector {
    response_kind: ResponseKind,
    /// Interval between pings or heartbeats.
    interval: Duration,
    /// The configured timeout. The actual timeout is longer while the observing agent is overloaded.
    configured_timeout: Duration,
    /// When the current grace period ends.
    grace_until: Timestamp,
    /// Responses received since the process started.
    responses: u32,
    /// Whether a response arrived since the last grace period began.
    has_responded_since_grace: bool,
    heard_at: Option<Timestamp>,
    /// When the next expected response is or was due. For pings, when the first unanswered ping was sent.
    response_due: Option<Timestamp>,
    unanswered_pings: u32,
    lateness: ResponseDelayEstimate,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
enum ResponseKind {
    Pings,
    Heartbeats,
}

impl HangDetector {
    /// Creates a detector for a process that is pinged once per `interval`.
    pub(crate) fn for_pings(interval: Duration, hang_timeout: Duration) -> Self {
        Self::new(ResponseKind::Pings, interval, hang_timeout)
    }

    /// Creates a detector for a process that sends a heartbeat once per `interval`.
    pub(crate) fn for_heartbeats(interval: Duration, hang_timeout: Duration) -> Self {
        Self::new(ResponseKind::Heartbeats, interval, hang_timeout)
    }

    fn new(response_kind: ResponseKind, interval: Duration, configured_timeout: Duration) -> Self {
        Self {
            response_kind,
            interval,
            configured_timeout,
            grace_until: Timestamp::ZERO,
            responses: 0,
            has_responded_since_grace: false,
            heard_at: None,
            response_due: None,
            unanswered_pings: 0,
            lateness: ResponseDelayEstimate::default(),
        }
    }

    /// Starts tracking a restarted process, with a grace period until `grace_until`.
    pub fn restart(&mut self, now: Timestamp, grace_until: Timestamp) {
        *self = Self::new(self.response_kind, self.interval, self.configured_timeout);
        self.excuse(now, grace_until);
    }

    /// Forgets the responses missed so far, and starts a grace period that lasts until `grace_until`. Used after the
    /// node was suspended or the observing agent stalled.
    pub fn excuse(&mut self, now: Timestamp, grace_until: Timestamp) {
        self.grace_until = self.grace_until.max(grace_until);
        self.has_responded_since_grace = false;
        self.unanswered_pings = 0;
        self.response_due = self.next_heartbeat_due(now);
    }

    /// When the next heartbeat is due. `None` for a process that is pinged instead of sending heartbeats.
    fn next_heartbeat_due(&self, now: Timestamp) -> Option<Timestamp> {
        (self.response_kind == ResponseKind::Heartbeats).then_some(now + self.interval)
    }

    /// Subtracts `delay`, the time for which the observer itself was stalled, from the time that the process has been
    /// silent.
    pub(crate) fn forgive(&mut self, now: Timestamp, delay: Duration) {
        if let Some(due) = self.response_due
            && due < now
        {
            self.response_due = Some((due + delay).min(now));
        }
    }

    /// Records that a ping was sent.
    pub fn asked(&mut self, now: Timestamp) {
        self.unanswered_pings = self.unanswered_pings.saturating_add(1);
        self.response_due.get_or_insert(now);
    }

    /// Records a response, and updates the estimate of the usual delay: from `round_trip` for a ping reply, and for a
    /// heartbeat from how late it is.
    pub fn heard(&mut self, now: Timestamp, round_trip: Option<Duration>) {
        if let Some(round_trip) = round_trip {
            self.lateness.record(round_trip);
        } else if self.has_responded_since_grace
            && let Some(due) = self.response_due
        {
            self.lateness.record(now.saturating_since(due));
        }

        self.responses = self.responses.saturating_add(1);
        self.has_responded_since_grace = true;
        self.heard_at = Some(now);
        self.unanswered_pings = 0;
        self.response_due = self.next_heartbeat_due(now);
    }

    pub(super) fn has_responded(&self) -> bool {
        self.responses > 0
    }

    /// Counts a pulse that was written at `at` as a response. A pulse is an unsigned liveness timestamp. It is
    /// ignored if the process has never responded itself, or if it is no newer than the last response.
    pub(super) fn record_pulse(&mut self, at: Timestamp) {
        if self.has_responded() && self.next_heartbeat_due(at) > self.response_due {
            self.heard(at, None);
        }
    }

    /// When the process last responded. `None` if it has not responded since it started.
    pub fn heard_at(&self) -> Option<Timestamp> {
        self.heard_at
    }

    /// The earliest time at which the process can count as silent. `None` if no response is expected.
    ///
    /// Both the configured timeout and the process's usual delay must have passed, and both grow while the observer is
    /// overloaded. A process that has never responded gets the longest timeout. A grace period can extend the result.
    pub fn deadline(&self, health: &SelfHealth) -> Option<Timestamp> {
        let due = self.response_due?;
        let longest = self.configured_timeout * MAX_TIMEOUT_FACTOR;
        let deadline = if self.responses == 0 {
            due + longest
        } else {
            let scaled = |time: Duration| (time * health.multiplier()).min(longest);
            (self.silent_since(due) + scaled(self.configured_timeout)).max(due + scaled(self.lateness.upper_bound()))
        };

        let grace_applies = self.responses < RESPONSES_TO_END_GRACE || !self.has_responded_since_grace;
        Some(if grace_applies { deadline.max(self.grace_until) } else { deadline })
    }

    /// When the silence began. `due` is the time at which the first missing response was expected. A pinged
    /// process counts as silent since its last reply, but from at most one interval before `due`.
    fn silent_since(&self, due: Timestamp) -> Timestamp {
        match (self.response_kind, self.heard_at) {
            (ResponseKind::Pings, Some(heard)) if self.has_responded_since_grace => {
                heard.clamp(due - self.interval, due)
            }
            _ => due,
        }
    }

    /// Whether the process counts as answering, silent or not yet heard from at `now`.
    pub fn liveness(&self, now: Timestamp, health: &SelfHealth) -> Liveness {
        let missed = match (self.response_kind, self.response_due) {
            (ResponseKind::Pings, _) => self.unanswered_pings,
            (ResponseKind::Heartbeats, Some(due)) if due <= now => {
                let intervals_overdue = now.saturating_since(due).as_nanos() / self.interval.as_nanos().max(1);
                u32::try_from(intervals_overdue).unwrap_or(u32::MAX).saturating_add(1)
            }
            (ResponseKind::Heartbeats, _) => 0,
        };
        if missed >= MIN_MISSED_RESPONSES && self.deadline(health).is_some_and(|deadline| deadline <= now) {
            Liveness::Silent
        } else if self.has_responded_since_grace {
            Liveness::Answering
        } else {
            Liveness::Unheard
        }
    }
}

/// The smoothed mean and deviation of the response delay, weighted as in TCP's round-trip estimate (RFC 6298).
#[derive(Clone, Copy, Debug, Default, Hash)]
struct ResponseDelayEstimate {
    mean: Duration,
    deviation: Duration,
}

impl ResponseDelayEstimate {
    fn record(&mut self, late: Duration) {
        self.deviation = (self.deviation * 3 + self.mean.abs_diff(late)) / 4;
        self.mean = (self.mean * 7 + late) / 8;
    }

    /// The longest response delay that still counts as usual.
    fn upper_bound(&self) -> Duration {
        self.mean + self.deviation * 4
    }
}

/// A score for how overloaded the observing agent is; higher is worse. It keeps a slow agent from blaming other
/// processes for its own delays.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Hash)]
pub struct SelfHealth {
    score: u32,
    updated_at: Timestamp,
    /// Measures how often timers have been late recently, as a leaky bucket. Each late timer adds
    /// `STRAIN_PER_LATE_TIMER`, and the value drains as time passes. Last updated at `updated_at`.
    strain: Duration,
}

impl SelfHealth {
    /// At this score the agent is too slow to judge other processes, and stops reporting HANG and BROKEN.
    pub const LIMIT: u32 = 8;
    /// A timer that fires later than this raises the agent's overload score.
    pub const LATE: Duration = Duration::from_millis(100);
    /// If one of the agent's timers fires this late, the agent itself has stalled. Responses missed during a stall are
    /// not counted against other processes.
    pub const SLEPT: Duration = Duration::from_millis(400);
    /// While the agent recovers, its overload score falls by at most one per this interval.
    const RECOVERY_INTERVAL: Duration = Duration::from_millis(250);
    /// The amount that one late timer adds to `strain`. It is chosen so that three late timers in a row exceed
    /// `SLOW_STRAIN`, but a single stall does not.
    const STRAIN_PER_LATE_TIMER: Duration = Duration::from_secs(4);
    /// The agent counts as slow while `strain`, a penalty for late timers, exceeds this value. `strain` drains in real
    /// time and is capped at twice this value, so recovery takes at most this long once timers are punctual again.
    const SLOW_STRAIN: Duration = Duration::from_secs(10);
    /// The minimum overload score while the agent counts as slow. Timeouts grow with the score, so they stay long.
    const SLOW_SCORE: u32 = 2;

    /// Records how late one of this agent's own timers fired. A late timer raises the score, and a punctual one
    /// lowers it.
    pub fn note(&mut self, now: Timestamp, late: Duration) {
        let elapsed = now.saturating_since(self.updated_at);
        if late > Self::LATE {
            let raise = if late > Self::LATE * 2 { 2 } else { 1 };
            self.score = (self.score + raise).min(Self::LIMIT);
            // One stall can delay several timers, which then fire together. Only the first adds to `strain`. Before
            // adding, drain `strain` by the time that has passed, not counting the stall.
            if elapsed > Self::LATE {
                let left = self.strain.saturating_sub(elapsed.saturating_sub(late));
                self.strain = (left + Self::STRAIN_PER_LATE_TIMER).min(Self::SLOW_STRAIN * 2);
            }
        } else if elapsed >= Self::RECOVERY_INTERVAL {
            self.score = self.score.saturating_sub(1);
            self.strain = self.strain.saturating_sub(elapsed);
        } else {
            return;
        }
        self.updated_at = now;
        if self.is_slow() {
            self.score = self.score.max(Self::SLOW_SCORE);
        }
    }

    /// Whether this agent's own timers have fired late repeatedly.
    pub(super) fn is_slow(&self) -> bool {
        self.strain > Self::SLOW_STRAIN
    }

    /// The health score, from 0 (healthy) to [`Self::LIMIT`] (overloaded).
    pub fn score(&self) -> u32 {
        self.score
    }

    /// The factor by which this agent lengthens its timeouts: 1 when healthy, more when overloaded.
    pub(crate) fn multiplier(&self) -> u32 {
        1 + self.score
    }

    /// Whether this agent is itself running too slowly to report HANG or BROKEN reliably.
    pub(crate) fn is_unwell(&self) -> bool {
        self.score >= Self::LIMIT
    }
}

#[cfg(test)]
mod tests;
