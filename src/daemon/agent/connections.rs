//! Queues changes of peer connections for the event loop.
//!
//! * Only the newest change per peer is kept. The roster bounds the queue, and a peer that reconnects in a loop cannot
//!   displace other peers or messages.
//! * A new connection replaces the older one, even if that is still queued. A connection closes when its handle is
//!   dropped.
//! * Log lines are limited per peer to a burst and then one per minute; the rest are counted.

use super::outbox::PeerConnection;
use crate::protocol::types::{PersonaId, Timestamp};
use crate::sys::rate::Admission;
use std::collections::BTreeMap;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::Duration;
use tokio::sync::Notify;

/// A line of a peer, or the end of one.
#[derive(Debug)]
pub(super) struct Change {
    /// Of a peer's lines the newer has the greater number.
    pub(super) number: u64,
    /// `None`: it ended, as has every older one.
    pub(super) line: Option<PeerConnection>,
}

/// What is new, by peer.
pub(super) type Changes = BTreeMap<PersonaId, Change>;

#[derive(Debug, Default)]
struct Waiting {
    taken: u64,
    changes: Changes,
    closed: bool,
}

#[derive(Debug, Default)]
struct Shared {
    waiting: Mutex<Waiting>,
    news: Notify,
}

impl Shared {
    fn waiting(&self) -> MutexGuard<'_, Waiting> {
        self.waiting.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

/// Where lines are told of.
#[derive(Clone, Debug)]
pub(super) struct ChangeSender(Arc<Shared>);

/// Where the guardian's task hears of them. With it all end that still wait.
#[derive(Debug)]
pub(super) struct ChangeReceiver(Arc<Shared>);

/// Both ends.
pub(super) fn open() -> (ChangeSender, ChangeReceiver) {
    let shared = Arc::<Shared>::default();
    (ChangeSender(Arc::clone(&shared)), ChangeReceiver(shared))
}

impl ChangeSender {
    /// A line stands. Returns its number.
    pub(super) fn up(&self, persona: PersonaId, line: PeerConnection) -> Result<u64, Gone> {
        let mut waiting = self.0.waiting();
        if waiting.closed {
            return Err(Gone);
        }
        waiting.taken += 1;
        let number = waiting.taken;
        waiting.changes.insert(persona, Change { number, line: Some(line) });
        self.0.news.notify_one();
        Ok(number)
    }

    /// The line of this number ended: no news where a newer one is told of.
    pub(super) fn down(&self, persona: PersonaId, number: u64) -> Result<(), Gone> {
        let mut waiting = self.0.waiting();
        if waiting.closed {
            return Err(Gone);
        }
        if waiting.changes.get(&persona).is_none_or(|newest| newest.number <= number) {
            waiting.changes.insert(persona, Change { number, line: None });
            self.0.news.notify_one();
        }
        Ok(())
    }
}

impl ChangeReceiver {
    /// All that is new, at most one change of each peer; waits for the first. Cancel safe.
    pub(super) async fn next(&self) -> Changes {
        loop {
            let changes = std::mem::take(&mut self.0.waiting().changes);
            if !changes.is_empty() {
                return changes;
            }
            self.0.news.notified().await;
        }
    }
}

impl Drop for ChangeReceiver {
    fn drop(&mut self) {
        let mut waiting = self.0.waiting();
        waiting.closed = true;
        waiting.changes.clear();
    }
}

/// What the log may say of each peer's line.
#[derive(Debug, Default)]
pub(super) struct ChangeLog(BTreeMap<PersonaId, (Option<Admission>, u64)>);

impl ChangeLog {
    /// Said of one peer at once: a day of ordinary cuts.
    const AT_ONCE: u32 = 60;
    /// Then from one line to the next.
    const PAUSE: Duration = Duration::from_secs(60);

    /// `Some` when something may be said of the peer at `now`, with how often it was not before.
    pub(super) fn say(&mut self, of: &PersonaId, now: Timestamp) -> Option<u64> {
        let (budget, unsaid) = self.0.entry(of.clone()).or_default();
        if budget.get_or_insert_with(|| Admission::each(Self::PAUSE, Self::AT_ONCE)).admit(now) {
            return Some(std::mem::take(unsaid));
        }
        *unsaid += 1;
        None
    }
}

/// The guardian's task is gone.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
#[error("the agent is stopping")]
pub(super) struct Gone;

#[cfg(test)]
mod tests {
    use super::*;

    fn persona(name: &str) -> PersonaId {
        PersonaId::new(name).unwrap()
    }

    fn line() -> PeerConnection {
        PeerConnection::greeting(&persona("vera")).0
    }

    #[tokio::test]
    async fn of_each_peer_the_newest_change_alone_waits() {
        let (teller, news) = open();
        let first = teller.up(persona("lior"), line()).unwrap();
        for _ in 0..1_000 {
            let number = teller.up(persona("lior"), line()).unwrap();
            teller.down(persona("lior"), number - 1).unwrap();
        }
        let otto = teller.up(persona("otto"), line()).unwrap();
        let changes = news.next().await;
        assert_eq!(changes.len(), 2);
        let lior = &changes[&persona("lior")];
        assert_eq!((lior.number, lior.line.is_some()), (first + 1_000, true), "the end of an older one is no news");
        assert_eq!(changes[&persona("otto")].number, otto);
        teller.down(persona("otto"), otto).unwrap();
        assert!(news.next().await[&persona("otto")].line.is_none());
    }

    #[test]
    fn a_line_that_still_waits_ends_with_who_should_hear_of_it() {
        let (teller, news) = open();
        let (line, mut ends) = PeerConnection::greeting(&persona("vera"));
        teller.up(persona("lior"), line).unwrap();
        drop(news);
        assert_eq!(ends.let_go.try_recv(), Err(tokio::sync::oneshot::error::TryRecvError::Closed));
        assert_eq!(teller.up(persona("lior"), self::line()), Err(Gone));
        assert_eq!(teller.down(persona("lior"), 1), Err(Gone));
    }

    #[test]
    fn the_log_says_little_of_a_line_that_comes_and_goes_and_counts_the_rest() {
        let (mut words, start) = (ChangeLog::default(), Timestamp::from_nanos(7));
        let said = (0..1_000).filter(|_| words.say(&persona("lior"), start).is_some()).count();
        assert_eq!(said, 60);
        assert_eq!(words.say(&persona("otto"), start), Some(0), "each peer has its own");
        assert_eq!(words.say(&persona("lior"), start + ChangeLog::PAUSE), Some(940));
        assert_eq!(words.say(&persona("lior"), start + ChangeLog::PAUSE), None);
    }
}
