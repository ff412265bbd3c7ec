//! Queues changes of peer connections for the event loop.
//!
//! * Only the newest change per peer is kept. The roster bounds the queue, and a peer that reconnects in a loop cannot
//!   displace other peers or messages.
//! * A new connection replaces the older one, even if the older one is still queued. A connection closes when its
//!   handle is dropped.
//! * Log lines are limited per peer to a burst and then one per minute; the rest are counted.

use super::outbox::PeerConnection;
use std::collections::BTreeMap;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::Duration;
use tokio::sync::Notify;
use zeta_bft_core::protocol::types::{PersonaId, Timestamp};
use zeta_bft_core::rate::TokenBucket;

/// A peer connected or disconnected.
#[derive(Debug)]
pub(super) struct ConnectionChange {
    /// Identifies the connection. Newer connections have higher numbers.
    pub(super) number: u64,
    /// The new connection, or `None` to report that connection `number` and all older ones have closed.
    pub(super) connection: Option<PeerConnection>,
}

/// The newest connection change of each peer.
pub(super) type ConnectionChanges = BTreeMap<PersonaId, ConnectionChange>;

#[derive(Debug, Default)]
struct QueuedChanges {
    last_number: u64,
    changes: ConnectionChanges,
    closed: bool,
}

#[derive(Debug, Default)]
struct ConnectionChangeChannel {
    waiting: Mutex<QueuedChanges>,
    changed: Notify,
}

impl ConnectionChangeChannel {
    fn lock_queue(&self) -> MutexGuard<'_, QueuedChanges> {
        self.waiting.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

#[derive(Clone, Debug)]
pub(super) struct ConnectionChangeSender(Arc<ConnectionChangeChannel>);

/// The receiver used by the event loop. Dropping it closes the connections that are still queued.
#[derive(Debug)]
pub(super) struct ConnectionChangeReceiver(Arc<ConnectionChangeChannel>);

pub(super) fn change_channel() -> (ConnectionChangeSender, ConnectionChangeReceiver) {
    let shared = Arc::<ConnectionChangeChannel>::default();
    (ConnectionChangeSender(Arc::clone(&shared)), ConnectionChangeReceiver(shared))
}

impl ConnectionChangeSender {
    /// Queues a new connection and returns its number.
    pub(super) fn report_connected(
        &self,
        persona: PersonaId,
        connection: PeerConnection,
    ) -> Result<u64, EventLoopGone> {
        let mut waiting = self.0.lock_queue();
        if waiting.closed {
            return Err(EventLoopGone);
        }
        waiting.last_number += 1;
        let number = waiting.last_number;
        waiting.changes.insert(persona, ConnectionChange { number, connection: Some(connection) });
        self.0.changed.notify_one();
        Ok(number)
    }

    /// Queues a notice that connection `number` has closed, unless a change for a newer connection of this persona is
    /// already queued.
    pub(super) fn report_disconnected(&self, persona: PersonaId, number: u64) -> Result<(), EventLoopGone> {
        let mut waiting = self.0.lock_queue();
        if waiting.closed {
            return Err(EventLoopGone);
        }
        if waiting.changes.get(&persona).is_none_or(|newest| newest.number <= number) {
            waiting.changes.insert(persona, ConnectionChange { number, connection: None });
            self.0.changed.notify_one();
        }
        Ok(())
    }
}

impl ConnectionChangeReceiver {
    /// Waits for a change, then takes all queued ones (at most one per peer). Cancel safe.
    pub(super) async fn next(&self) -> ConnectionChanges {
        loop {
            let changes = std::mem::take(&mut self.0.lock_queue().changes);
            if !changes.is_empty() {
                return changes;
            }
            self.0.changed.notified().await;
        }
    }
}

impl Drop for ConnectionChangeReceiver {
    fn drop(&mut self) {
        let mut waiting = self.0.lock_queue();
        waiting.closed = true;
        waiting.changes.clear();
    }
}

/// Rate-limits log lines about each peer's connection.
#[derive(Debug, Default)]
pub(super) struct ConnectionLogLimiter(BTreeMap<PersonaId, (Option<TokenBucket>, u64)>);

impl ConnectionLogLimiter {
    /// How many log lines about one peer are allowed in a burst. This is enough for a normal day's disconnects.
    const BURST: u32 = 60;
    /// The minimum time between log lines about one peer, once it has used up `BURST`.
    const MIN_LINE_GAP: Duration = Duration::from_secs(60);

    /// Returns `Some` if a line about the peer may be logged now, with the number of lines suppressed since the last
    /// one.
    pub(super) fn admit_line(&mut self, peer: &PersonaId, now: Timestamp) -> Option<u64> {
        let (budget, suppressed) = self.0.entry(peer.clone()).or_default();
        if budget.get_or_insert_with(|| TokenBucket::each(Self::MIN_LINE_GAP, Self::BURST)).admit(now) {
            return Some(std::mem::take(suppressed));
        }
        *suppressed += 1;
        None
    }
}

/// The event loop has exited.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
#[error("the agent is stopping")]
pub(super) struct EventLoopGone;

#[cfg(test)]
mod tests {
    use super::*;

    fn persona(name: &str) -> PersonaId {
        PersonaId::new(name).unwrap()
    }

    fn connection() -> PeerConnection {
        PeerConnection::with_greeting(&persona("vera")).0
    }

    #[tokio::test]
    async fn only_the_newest_connect_or_disconnect_of_each_peer_is_queued() {
        let (sender, changed) = change_channel();
        let first = sender.report_connected(persona("lior"), connection()).unwrap();
        for _ in 0..1_000 {
            let number = sender.report_connected(persona("lior"), connection()).unwrap();
            sender.report_disconnected(persona("lior"), number - 1).unwrap();
        }
        let otto = sender.report_connected(persona("otto"), connection()).unwrap();
        let changes = changed.next().await;
        assert_eq!(changes.len(), 2);
        let lior = &changes[&persona("lior")];
        assert_eq!((lior.number, lior.connection.is_some()), (first + 1_000, true), "an older close is ignored");
        assert_eq!(changes[&persona("otto")].number, otto);
        sender.report_disconnected(persona("otto"), otto).unwrap();
        assert!(changed.next().await[&persona("otto")].connection.is_none());
    }

    #[test]
    fn a_queued_connection_closes_when_the_receiver_is_dropped() {
        let (sender, changed) = change_channel();
        let (connection, mut ends) = PeerConnection::with_greeting(&persona("vera"));
        sender.report_connected(persona("lior"), connection).unwrap();
        drop(changed);
        assert_eq!(ends.dropped.try_recv(), Err(tokio::sync::oneshot::error::TryRecvError::Closed));
        assert_eq!(sender.report_connected(persona("lior"), self::connection()), Err(EventLoopGone));
        assert_eq!(sender.report_disconnected(persona("lior"), 1), Err(EventLoopGone));
    }

    #[test]
    fn log_lines_about_a_flapping_peer_are_limited_and_counted() {
        let mut log = ConnectionLogLimiter::default();
        let start = Timestamp::from_nanos(7);
        let said = (0..1_000).filter(|_| log.admit_line(&persona("lior"), start).is_some()).count();
        assert_eq!(said, 60);
        assert_eq!(log.admit_line(&persona("otto"), start), Some(0), "each peer has its own");
        assert_eq!(log.admit_line(&persona("lior"), start + ConnectionLogLimiter::MIN_LINE_GAP), Some(940));
        assert_eq!(log.admit_line(&persona("lior"), start + ConnectionLogLimiter::MIN_LINE_GAP), None);
    }
}
