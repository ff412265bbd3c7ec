//! Briefly delays statements after a verdict changes, so that verifying them does not compete with a repair for CPU.
//!
//! A vote sent to the warden is never delayed, because it triggers the repair. Statements sent to peers are delayed. A
//! heartbeat sent to the warden is delayed only if a vote has already told the warden the new verdict.

use std::time::Duration;
use zeta_bft_core::protocol::signing::Domain;
use zeta_bft_core::protocol::statement::Envelope;
use zeta_bft_core::protocol::types::Timestamp;

/// The statements to send. Each list is in sending order.
#[derive(Debug, Default, PartialEq)]
pub(super) struct StatementBatch {
    pub to_peers: Vec<Envelope>,
    pub to_warden: Vec<Envelope>,
}

#[derive(Debug)]
pub(super) struct DelayedStatements {
    delay: Duration,
    paused_until: Option<Timestamp>,
    /// Whether a vote was sent to the warden during the current delay, which ends at `paused_until`.
    has_voted: bool,
    waiting: StatementBatch,
}

impl DelayedStatements {
    pub(super) fn new(heartbeat_interval: Duration) -> Self {
        let delay = (heartbeat_interval / 5).min(Duration::from_millis(50));
        Self { delay, paused_until: None, has_voted: false, waiting: StatementBatch::default() }
    }

    /// Starts delaying statements, unless they are already being delayed.
    pub(super) fn start_delay(&mut self, now: Timestamp) {
        self.paused_until.get_or_insert(now + self.delay);
    }

    pub(super) fn delay_end(&self) -> Option<Timestamp> {
        self.paused_until
    }

    pub(super) fn push_for_peers(&mut self, statement: Envelope) {
        self.waiting.to_peers.push(statement);
    }

    /// Returns the statement if it must be sent to the warden now. Only a heartbeat that follows a vote within the
    /// current delay is queued instead, because the vote has already told the warden the new verdict.
    pub(super) fn push_for_warden(&mut self, statement: Envelope) -> Option<Envelope> {
        if statement.domain == Domain::Heartbeat && self.has_voted {
            self.waiting.to_warden.push(statement);
            return None;
        }
        self.has_voted |= statement.domain == Domain::Vote && self.paused_until.is_some();
        Some(statement)
    }

    /// Drops the queued heartbeats, because they belong to a session with the warden that has ended.
    pub(super) fn drop_warden_heartbeats(&mut self) {
        self.waiting.to_warden.clear();
    }

    /// Takes all queued statements, unless the delay is still running.
    pub(super) fn take_due(&mut self, now: Timestamp) -> StatementBatch {
        self.paused_until.take_if(|until| *until <= now);
        if self.paused_until.is_some() {
            return StatementBatch::default();
        }
        self.has_voted = false;
        std::mem::take(&mut self.waiting)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use zeta_bft_core::protocol::types::PublicKey;

    fn statement(domain: Domain, number: u8) -> Envelope {
        Envelope { domain, payload: vec![number].into(), signature: [0; 64], key: PublicKey([0; 32]) }
    }

    fn at(ms: u64) -> Timestamp {
        Timestamp::ZERO + Duration::from_millis(ms)
    }

    #[test]
    fn only_heartbeats_that_follow_a_vote_are_delayed_for_the_warden() {
        let mut delayed = DelayedStatements::new(Duration::from_millis(250));
        let vote = |n| statement(Domain::Vote, n);
        let heartbeat = |n| statement(Domain::Heartbeat, n);
        assert_eq!(delayed.push_for_warden(vote(1)), Some(vote(1)));
        delayed.start_delay(at(0));
        assert_eq!(delayed.push_for_warden(heartbeat(2)), Some(heartbeat(2)));
        assert_eq!(delayed.push_for_warden(vote(3)), Some(vote(3)));
        assert_eq!(delayed.push_for_warden(heartbeat(4)), None);
        assert_eq!(delayed.push_for_warden(vote(5)), Some(vote(5)));
        delayed.push_for_peers(vote(5));
        delayed.start_delay(at(40));
        assert_eq!(delayed.take_due(at(49)), StatementBatch::default());
        assert_eq!(delayed.take_due(at(50)), StatementBatch { to_peers: vec![vote(5)], to_warden: vec![heartbeat(4)] });
        assert_eq!(delayed.push_for_warden(heartbeat(6)), Some(heartbeat(6)));
    }
}
