//! Decides how often an agent sends heartbeats: less often while the node is idle or too slow.
//!
//! A *pulse* is an unsigned timestamp that a process updates every interval and that others read without waking it.
//!
//! * The *interval* is the agent's `heartbeat`, or a shorter one that the warden or a peer expects. So no agent seems hung
//!   while the daemons restart with other timings.
//! * An agent is *idle* if every connected peer reads its pulse and the last [`BUSY_INTERVALS`] intervals were quiet.
//!   Quiet means that no verdict, session or episode changed, and no peer reported a new fault. A fault that merely
//!   continues counts as quiet.
//! * A *slow* agent, whose timers are late repeatedly, counts as idle even without a quiet period, because more
//!   messages would slow it further.
//! * An idle agent sends its heartbeat to the warden every second interval, and to its peers once per *idle round* (8 s
//!   or more by default; unrelated to voting rounds). A busy agent sends to both every interval. A changed verdict is
//!   sent at once, but a slow agent does so only for a change to or from DOWN.
//! * An idle round gets longer with more peers, so that an idle agent's CPU use does not grow with the roster.
//! * Equivocation is still detected while idle (rule L3 in docs/protocol.md). A pulse lists the digest of each peer's
//!   newest statement, and readers compare these with their own copies. Only heartbeats list the digests of older
//!   statements, so the agent skips no heartbeat while such a digest is waiting to be listed.
//! * A pulse counts as a sign of life only if the same peer process has sent a signed heartbeat within two idle rounds.
//!   A pulse is never evidence of a fault, and never reaches the warden.

use super::super::codec::StatementCodec;
use super::super::statement::Head;
use super::super::types::{PersonaId, SubjectName, Timestamp};
use super::peers::Peer;
use super::{Agent, AgentEffect, AgentInput};
use std::time::Duration;

/// Another daemon cannot make this agent send heartbeats more often than this.
const SHORTEST_EXPECTED_INTERVAL: Duration = Duration::from_millis(250);
/// How many heartbeat intervals the agent keeps sending at the full rate after a change, such as a new verdict.
const BUSY_INTERVALS: u32 = 8;
/// An idle agent sends the warden one heartbeat per this many intervals. It must be less than four, because the warden
/// discards verdicts after four intervals.
const WARDEN_INTERVALS: u32 = 2;
/// An idle agent that is too overloaded to judge hangs sends the warden only one heartbeat per this many intervals. The
/// warden may then discard the verdicts in those heartbeats as stale. Votes are sent separately and still count.
const OVERLOADED_WARDEN_INTERVALS: u32 = 4;
/// The length of an idle round, in heartbeat intervals for each peer.
const ROUND_INTERVALS_PER_PEER: u32 = 4;

/// The reduced heartbeat schedule of an idle agent. It is used and updated only while all peers read this agent's
/// pulse, the timestamp file that shows that the agent is alive.
#[derive(Clone, Copy, Debug, Default, Hash)]
pub(super) struct IdleSchedule {
    pulse_is_read: bool,
    busy_until: Timestamp,
    warden_heartbeat_due: Timestamp,
    peer_heartbeat_due: Timestamp,
}

/// The recipients of one heartbeat or vote.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Recipients {
    Warden,
    WardenAndPeers,
}

impl<C: StatementCodec> Agent<C> {
    /// Records whether every connected peer reads this agent's pulse (liveness timestamp). When they start to, the
    /// agent keeps its full heartbeat rate for a while before it becomes idle.
    pub(super) fn set_pulse_is_read(&mut self, now: Timestamp, is_read: bool) {
        if self.idle_schedule.pulse_is_read != is_read {
            self.idle_schedule.pulse_is_read = is_read;
            self.postpone_idling(now);
        }
    }

    /// Whether the pulse that `peer` wrote at `at` counts as a sign of life. Only then may the caller tell the peer
    /// that we read its pulse, which lets the peer send fewer heartbeats.
    pub fn accepts_pulse(&self, now: Timestamp, peer: &PersonaId, at: Timestamp) -> bool {
        let max_heartbeat_age = self.idle_round() * 2;
        let Some(peer_state) = self.peers.get(peer).filter(|state| state.quarantined_session.is_none()) else {
            return false;
        };

        // A peer sends fewer heartbeats while its pulse is accepted. Keep `fresh_for` below the hang timeout, so that a
        // peer with a stale pulse can resume its full heartbeat rate before it counts as hung. Both limits grow while
        // this agent is overloaded.
        let fresh_for = self.config.policy.timing.heartbeat * 3 / 2 * self.health.multiplier();
        let is_fresh = at.age_at(now).is_some_and(|age| age <= fresh_for);
        let has_recent_heartbeat =
            peer_state.heartbeat_at.is_some_and(|received_at| now.saturating_since(received_at) <= max_heartbeat_age);
        is_fresh
            && has_recent_heartbeat
            && self.observations.get(&SubjectName::agent(peer)).is_some_and(|observation| observation.has_responded())
    }

    /// Records the pulse that `peer` wrote at `at`, if it counts as a sign of life.
    pub(super) fn record_pulse(&mut self, now: Timestamp, peer: &PersonaId, at: Timestamp) {
        if self.accepts_pulse(now, peer, at)
            && let Some(peer_state) = self.peers.get_mut(peer)
        {
            peer_state.pulse_at = Some(at);
            self.update_observation(&SubjectName::agent(peer), |observation| observation.record_pulse(at));
        }
    }

    /// The digest of each peer's newest statement. The agent publishes these with its pulse, so that other agents can
    /// compare them with their own copies and detect equivocation. Any [`AgentInput::FromPeer`] can change the
    /// result.
    pub fn newest_heads(&self) -> Vec<Head> {
        self.peers.values().filter_map(Peer::newest_head).collect()
    }

    /// Compares the statement digests in `peer`'s pulse with the local copies. Returns requests to fetch statements
    /// that differ.
    pub fn compare_heads(&self, peer: &PersonaId, heads: &[Head]) -> Vec<AgentEffect> {
        let mut fetches = Vec::new();
        self.fetch_conflicting_statements(peer, heads, &mut fetches);
        fetches
    }

    /// Whether the agent is idle and so sends fewer heartbeats. An idle agent also pings a wrapper only once per
    /// [`Self::idle_round`], as long as the wrapper keeps updating its pulse (liveness timestamp).
    pub fn is_idle(&self, now: Timestamp) -> bool {
        self.idle_schedule.pulse_is_read && (now >= self.idle_schedule.busy_until || self.is_slow())
    }

    /// Whether this agent's timers have fired late repeatedly. Such an agent sends fewer messages and uses longer
    /// timeouts.
    pub fn is_slow(&self) -> bool {
        self.health.is_slow()
    }

    /// How often this agent expects the heartbeats of idle peers. By default this is 4 s times the number of peers, and
    /// at least 8 s.
    pub fn idle_round(&self) -> Duration {
        self.config.policy.timing.heartbeat * self.intervals_per_round()
    }

    fn intervals_per_round(&self) -> u32 {
        ROUND_INTERVALS_PER_PEER * u32::try_from(self.peers.len().max(2)).expect("a roster is small")
    }

    /// The time between two heartbeats of this agent while it is busy.
    pub(super) fn sending_interval(&self) -> Duration {
        let of_peers = self.peers.values().filter_map(|peer| Some(peer.heartbeat.as_ref()?.interval_ms));
        let expected = of_peers.chain(self.warden_interval_ms).map(|ms| Duration::from_millis(ms.into()));
        let own = self.config.policy.timing.heartbeat;
        expected.map(|interval| interval.max(SHORTEST_EXPECTED_INTERVAL)).fold(own, Duration::min)
    }

    /// Keeps the full heartbeat rate for the next [`BUSY_INTERVALS`] intervals.
    pub(super) fn postpone_idling(&mut self, now: Timestamp) {
        if self.idle_schedule.pulse_is_read {
            self.idle_schedule.busy_until = now + self.sending_interval() * BUSY_INTERVALS;
        }
    }

    /// Chooses the recipients of the heartbeat that is due now, and updates the idle schedule. `None` skips the
    /// heartbeat.
    pub(super) fn choose_heartbeat_recipients(&mut self, now: Timestamp, verdict_changed: bool) -> Option<Recipients> {
        if !self.idle_schedule.pulse_is_read {
            return Some(Recipients::WardenAndPeers);
        }

        let interval = self.sending_interval();
        // Statement digests reach the peers only in heartbeats, so none is skipped while older digests are waiting.
        let has_heads_to_list = self.peers.values().any(Peer::has_older_heads_to_list);
        let recipients = if !self.is_idle(now) || has_heads_to_list || now >= self.idle_schedule.peer_heartbeat_due {
            self.idle_schedule.peer_heartbeat_due = now.next_multiple_of(interval * self.intervals_per_round());
            Recipients::WardenAndPeers
        } else if verdict_changed || now >= self.idle_schedule.warden_heartbeat_due {
            Recipients::Warden
        } else {
            return None;
        };

        let is_overloaded = self.is_slow() && self.health.is_unwell();
        let intervals = if is_overloaded { OVERLOADED_WARDEN_INTERVALS } else { WARDEN_INTERVALS };
        self.idle_schedule.warden_heartbeat_due = now.next_multiple_of(interval * intervals);
        Some(recipients)
    }
}

/// Whether the agent may stay idle after this input, because such inputs also arrive when nothing is wrong. The caller
/// still ends the idle state if the input changes a verdict.
pub(super) fn is_routine_input(input: &AgentInput) -> bool {
    match input {
        // Even a peer's vote does not end the idle state. Otherwise two agents that keep renewing their votes would
        // never let each other become idle.
        AgentInput::FromPeer { .. }
        | AgentInput::UnitChanged { .. }
        | AgentInput::PingSent { .. }
        | AgentInput::PingAnswered { .. }
        | AgentInput::TicksRead { .. }
        | AgentInput::ServiceRead { .. }
        | AgentInput::ProbeRequired { .. }
        | AgentInput::NeverWorked { .. }
        | AgentInput::PulseRead { .. }
        | AgentInput::OwnPulseIsRead(_)
        | AgentInput::TimerLate(_)
        | AgentInput::Timer => true,
        AgentInput::WardenConnected { .. }
        | AgentInput::WardenExpects { .. }
        | AgentInput::WardenLost
        | AgentInput::SessionOpened(_)
        | AgentInput::FromWarden(_)
        | AgentInput::ProofFromPeer(_)
        | AgentInput::PeerConnected(_)
        | AgentInput::PeerLost(_)
        | AgentInput::Fetched { .. }
        | AgentInput::Resumed => false,
    }
}
