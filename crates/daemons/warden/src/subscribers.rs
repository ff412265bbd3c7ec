//! The warden's subscribers: agents that watch episodes, and processes that answer challenges.
//!
//! * A watcher gets every subject's current episode, then each change, and receipts once they are on disk. Its queue is
//!   bounded; a slow watcher is disconnected and must reconnect.
//! * Episode updates can be delayed while a repair starts. Receipts are always sent at once.
//! * There is one watcher per configured unit and one challenge stream per main process. A new subscription replaces
//!   the previous one.

use std::collections::{BTreeMap, BTreeSet};
use tokio::sync::mpsc;
use zeta_bft_core::protocol::statement::Envelope;
use zeta_bft_core::protocol::types::{Nonce, SubjectName};

/// Maximum statements queued for one agent that subscribes to episode updates.
pub(crate) const WATCHER_QUEUE: usize = 256;

/// The open streams on which the warden sends episodes and receipts to agents, and challenges to processes.
#[derive(Debug, Default)]
pub(crate) struct Subscribers {
    episodes: BTreeMap<SubjectName, Envelope>,
    watchers: BTreeMap<SubjectName, mpsc::Sender<Envelope>>,
    challenge_streams: BTreeMap<u32, mpsc::Sender<Nonce>>,
    /// Between `hold_back_episodes` and `release_episodes`, the subjects whose episode update has yet to be sent to the
    /// watchers. Otherwise `None`, and updates are sent at once.
    held_back: Option<BTreeSet<SubjectName>>,
}

impl Subscribers {
    /// Subscribes `agent` to episode updates, and sends it every subject's current episode. A `watcher` whose queue
    /// cannot take them all is dropped.
    pub fn watch(&mut self, agent: SubjectName, watcher: mpsc::Sender<Envelope>) {
        for episode in self.episodes.values() {
            if watcher.try_send(episode.clone()).is_err() {
                return;
            }
        }
        self.watchers.insert(agent, watcher);
    }

    /// Sends a subject's new episode to all watchers. While updates are being delayed (`held_back`), marks it to be
    /// sent later instead.
    pub fn publish(&mut self, subject: SubjectName, episode: Envelope) {
        match &mut self.held_back {
            Some(changed) => drop(changed.insert(subject.clone())),
            None => self.broadcast(&episode),
        }
        self.episodes.insert(subject, episode);
    }

    /// Holds back episode updates until [`Self::release_episodes`] is called.
    pub(super) fn hold_back_episodes(&mut self) {
        self.held_back.get_or_insert_default();
    }

    /// Sends the current episode of each subject that changed while updates were held back.
    pub(super) fn release_episodes(&mut self) {
        for subject in self.held_back.take().unwrap_or_default() {
            self.broadcast(&self.episodes[&subject].clone());
        }
    }

    /// Sends a statement to all watchers, and drops those that are gone or whose queue is full. A receipt must be
    /// on disk first. An agent's statement is sent so that the watchers can detect a conflicting version of it.
    pub(crate) fn broadcast(&mut self, statement: &Envelope) {
        self.watchers.retain(|agent, watcher| {
            let kept_up = watcher.try_send(statement.clone()).is_ok();
            if !kept_up && !watcher.is_closed() {
                tracing::warn!(unit = %agent, queue = WATCHER_QUEUE, "disconnected a subscriber that reads too slowly");
            }
            kept_up
        });
    }

    /// Registers the stream that carries challenges to `pid`, a unit's main process.
    pub(crate) fn open_line(&mut self, pid: u32, stream: mpsc::Sender<Nonce>) {
        self.challenge_streams.retain(|_, other| !other.is_closed());
        self.challenge_streams.insert(pid, stream);
    }

    /// Queues a challenge for process `pid`, and returns whether that succeeded. A process that has not opened a
    /// challenge stream is treated as not answering.
    pub fn challenge(&self, pid: u32, nonce: Nonce) -> bool {
        self.challenge_streams.get(&pid).is_some_and(|stream| stream.try_send(nonce).is_ok())
    }

    /// Whether a process has an open challenge stream.
    pub(super) fn has_challenge_stream(&self, pid: u32) -> bool {
        self.challenge_streams.get(&pid).is_some_and(|stream| !stream.is_closed())
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use zeta_bft_core::protocol::roster::fixture::subject;
    use zeta_bft_core::protocol::signing::Domain;
    use zeta_bft_core::protocol::types::PublicKey;

    fn statement(n: u32) -> Envelope {
        let payload = n.to_be_bytes().to_vec().into();
        Envelope { domain: Domain::Episode, payload, signature: [0; 64], key: PublicKey::default() }
    }

    #[test]
    fn a_new_watcher_first_gets_every_current_episode() {
        let mut subscribers = Subscribers::default();
        subscribers.publish(subject("otto"), statement(1));
        subscribers.publish(subject("lior"), statement(2));
        subscribers.publish(subject("otto"), statement(3));
        let (watcher, mut heard) = mpsc::channel(WATCHER_QUEUE);
        subscribers.watch(subject("vera/agent"), watcher);
        subscribers.publish(subject("lior"), statement(4));
        subscribers.broadcast(&statement(5));
        for n in [2, 3, 4, 5] {
            assert_eq!(heard.try_recv().unwrap(), statement(n));
        }
    }

    #[test]
    fn holding_back_episode_updates_does_not_delay_receipts_and_keeps_only_the_newest_episode() {
        let mut subscribers = Subscribers::default();
        let (watcher, mut heard) = mpsc::channel(WATCHER_QUEUE);
        subscribers.watch(subject("vera/agent"), watcher);
        subscribers.hold_back_episodes();
        subscribers.publish(subject("otto"), statement(1));
        subscribers.publish(subject("otto"), statement(2));
        subscribers.broadcast(&statement(3));
        subscribers.release_episodes();
        subscribers.publish(subject("lior"), statement(4));
        assert_eq!(std::iter::from_fn(|| heard.try_recv().ok()).collect::<Vec<_>>(), [3, 2, 4].map(statement));
    }

    #[test]
    fn a_slow_watcher_is_dropped_without_affecting_the_others() {
        let mut subscribers = Subscribers::default();
        let (slow, mut slow_hears) = mpsc::channel(2);
        let (quick, mut quick_hears) = mpsc::channel(2);
        subscribers.watch(subject("otto/agent"), slow);
        subscribers.watch(subject("vera/agent"), quick);
        for n in 0..10 {
            subscribers.publish(subject("otto"), statement(n));
            assert_eq!(quick_hears.try_recv().unwrap(), statement(n));
        }
        assert_eq!(slow_hears.try_recv().unwrap(), statement(0));
        assert_eq!(slow_hears.try_recv().unwrap(), statement(1));
        assert_eq!(slow_hears.try_recv(), Err(mpsc::error::TryRecvError::Disconnected));
    }

    #[test]
    fn a_new_watcher_of_a_unit_replaces_the_old_one() {
        let mut subscribers = Subscribers::default();
        let (older, mut older_hears) = mpsc::channel::<Envelope>(2);
        let (newer, mut newer_hears) = mpsc::channel(2);
        subscribers.watch(subject("otto/agent"), older);
        subscribers.watch(subject("otto/agent"), newer);
        subscribers.publish(subject("otto"), statement(1));
        assert_eq!(older_hears.try_recv(), Err(mpsc::error::TryRecvError::Disconnected));
        assert!(newer_hears.try_recv().is_ok());
    }

    #[test]
    fn a_challenge_is_sent_only_to_the_process_that_is_reported_hung() {
        let mut subscribers = Subscribers::default();
        let (line, mut hears) = mpsc::channel(1);
        subscribers.open_line(7, line);
        assert!(!subscribers.challenge(8, Nonce([1; 16])));
        assert!(subscribers.challenge(7, Nonce([2; 16])));
        assert_eq!(hears.try_recv().unwrap(), Nonce([2; 16]));
        drop(hears);
        assert!(!subscribers.challenge(7, Nonce([3; 16])), "a closed stream gets no challenge");
    }
}
