//! Limits on a peer's connections, calls and queued messages. Rate limits are in [`zeta_bft_host::rate`].
//!
//! * [`ClientLimits`] counts connections and calls per user or certificate holder, so that one client cannot lock out
//!   the others.
//! * [`UnixSocketLimits`] reserves slots for the committee's users, in proportion to the units that each runs.
//! * [`has_spare_descriptors`] keeps the last file descriptors from being used for connections.
//! * [`QueryLimiter`] limits concurrent read-only queries, because they run on the same task as time-critical protocol
//!   work.
//! * [`Inbox`] queues votes separately, so that a flood of heartbeats cannot delay them. A full queue rejects; it never
//!   blocks or grows.

use rustix::process::{Resource, getrlimit};
use std::collections::{BTreeMap, BTreeSet};
use std::os::fd::AsRawFd;
use std::sync::{Arc, Mutex, PoisonError};
use tokio::sync::{OwnedSemaphorePermit, Semaphore, mpsc};
use zeta_bft_core::protocol::policy::Policy;
use zeta_bft_core::protocol::rejection::Rejection;
use zeta_bft_core::protocol::signing::Domain;
use zeta_bft_core::protocol::statement::Envelope;

/// Connection and call counts for one socket or port, per client (a user or a certificate holder).
#[derive(Debug)]
pub struct ClientLimits<K: Ord> {
    usage_by_client: Mutex<BTreeMap<K, ClientUsage>>,
    /// Maximum connections in total.
    max_connections: usize,
    calls: Arc<Semaphore>,
    /// How many systemd units each client runs beyond its first. Each extra unit raises that client's limits.
    extra_units: BTreeMap<K, usize>,
}

/// One client's open connections and calls.
#[derive(Debug)]
struct ClientUsage {
    connections: usize,
    /// Limits this client's concurrent calls. Each open call holds one permit.
    calls: Arc<Semaphore>,
}

impl<K: Ord> Default for ClientLimits<K> {
    fn default() -> Self {
        Self::with_totals(Self::ALL, CALLS_IN_TOTAL)
    }
}

impl<K: Ord> ClientLimits<K> {
    /// Maximum connections per user. A user that runs several units gets `CONNECTIONS_PER_UNIT` more for each
    /// additional unit.
    pub const OF_ONE_USER: usize = 24;
    /// The base limit on total connections; `for_units` raises it for each unit. It is high enough that the agents and
    /// wrappers of f faulty personas, the most that the node tolerates, cannot take every connection.
    pub const ALL: usize = 128;

    fn with_totals(max_connections: usize, max_calls: usize) -> Self {
        let calls = Arc::new(Semaphore::new(max_calls));
        Self { usage_by_client: Mutex::default(), max_connections, calls, extra_units: BTreeMap::new() }
    }

    /// Creates connection and call limits that grow with the number of client systemd units. `users` lists each unit's
    /// user, so a user that runs two units appears twice.
    fn for_units(users: impl IntoIterator<Item = K>) -> Self {
        let mut extra_units = BTreeMap::new();
        let mut units = 0;
        for user in users {
            extra_units.entry(user).and_modify(|count| *count += 1).or_insert(0);
            units += 1;
        }
        let connections = Self::ALL + units * CONNECTIONS_PER_UNIT;
        let calls = CALLS_IN_TOTAL + units * CALLS_PER_UNIT;
        Self { extra_units, ..Self::with_totals(connections, calls) }
    }
}

impl<K: Ord + Clone> ClientLimits<K> {
    /// Reserves a connection slot for a client. `None` if a limit is reached.
    pub fn admit(self: &Arc<Self>, client: K) -> Option<ConnectionSlot<K>> {
        let mut usage_by_client = self.usage_by_client.lock().unwrap_or_else(PoisonError::into_inner);
        let total_connections: usize = usage_by_client.values().map(|usage| usage.connections).sum();
        if total_connections >= self.max_connections {
            return None;
        }

        let extra_unit_count = self.extra_units.get(&client).copied().unwrap_or(0);
        let calls = || Arc::new(Semaphore::new(CALLS_PER_CLIENT + extra_unit_count * CALLS_PER_UNIT));
        let usage =
            usage_by_client.entry(client.clone()).or_insert_with(|| ClientUsage { connections: 0, calls: calls() });
        if usage.connections >= Self::OF_ONE_USER + extra_unit_count * CONNECTIONS_PER_UNIT {
            return None;
        }

        usage.connections += 1;
        Some(ConnectionSlot { limits: Arc::clone(self), client, calls: Arc::clone(&usage.calls) })
    }
}

/// Connection limits for a Unix socket. All users outside the committee share one small, separate pool, because one
/// person can control thousands of uids (subuid(5)).
#[derive(Debug)]
pub(crate) struct UnixSocketLimits {
    committee_uids: BTreeSet<u32>,
    committee: Arc<ClientLimits<u32>>,
    outsiders: Arc<ClientLimits<u32>>,
}

impl UnixSocketLimits {
    /// Creates the limits. `users` has the uid of each of the committee's units. Root and this process's user also
    /// count as committee users.
    pub fn new(users: impl IntoIterator<Item = u32>) -> Self {
        let users: Vec<u32> = users.into_iter().collect();
        let always = [0, rustix::process::geteuid().as_raw()];
        Self {
            committee_uids: users.iter().copied().chain(always).collect(),
            committee: Arc::new(ClientLimits::for_units(users)),
            outsiders: Arc::new(ClientLimits::with_totals(2 * ClientLimits::<u32>::OF_ONE_USER, 2 * CALLS_PER_CLIENT)),
        }
    }

    /// Reserves a connection slot for a user, as [`ClientLimits::admit`] does.
    pub fn admit(&self, uid: u32) -> Option<ConnectionSlot<u32>> {
        let pool = if self.is_committee_user(uid) { &self.committee } else { &self.outsiders };
        pool.admit(uid)
    }

    pub(super) fn is_committee_user(&self, uid: u32) -> bool {
        self.committee_uids.contains(&uid)
    }
}

/// The uid of each configured unit. A unit without a user, as under `zeta-bft up`, gets this process's uid.
pub fn unit_uids(policy: &Policy) -> Vec<u32> {
    let own_uid = rustix::process::geteuid().as_raw();
    policy.subjects.values().map(|subject| subject.uid.unwrap_or(own_uid)).collect()
}

/// Extra connections allowed per unit. A daemon needs up to two per socket, and a restarted daemon may connect before
/// its old connections close.
const CONNECTIONS_PER_UNIT: usize = 4;
/// Extra concurrent gRPC calls allowed per unit.
const CALLS_PER_UNIT: usize = 8;

/// File descriptors kept free for uses other than connections.
const RESERVED_FDS: u64 = 8;

/// Whether `RESERVED_FDS` file descriptors are still free after accepting a connection. Repairs need them to reach
/// /proc, systemd and the executor. The kernel assigns the lowest free number, so the fd number of `accepted` serves as
/// an estimate of how many are open.
pub(crate) fn has_spare_descriptors(accepted: &impl AsRawFd) -> bool {
    let number = u64::try_from(accepted.as_raw_fd()).unwrap_or(0);
    getrlimit(Resource::Nofile).current.is_none_or(|limit| number + RESERVED_FDS < limit)
}

/// A connection slot in [`ClientLimits`], released on drop.
#[derive(Debug)]
pub struct ConnectionSlot<K: Ord> {
    limits: Arc<ClientLimits<K>>,
    pub(super) client: K,
    calls: Arc<Semaphore>,
}

impl<K: Ord> ConnectionSlot<K> {
    /// Takes a permit for one more concurrent call. `None` if this client, over all its connections, or all clients
    /// together have reached their limit.
    pub(crate) fn begin_call(self: &Arc<Self>) -> Option<CallPermit<K>> {
        let client_permit = Arc::clone(&self.calls).try_acquire_owned().ok()?;
        let total_permit = Arc::clone(&self.limits.calls).try_acquire_owned().ok()?;
        Some(CallPermit { _permits: [client_permit, total_permit], _slot: Arc::clone(self) })
    }
}

/// A call in progress. It keeps its connection counted even after the client disconnects, so that the client cannot
/// reset its number of open calls by reconnecting.
#[derive(Debug)]
pub(crate) struct CallPermit<K: Ord> {
    _permits: [OwnedSemaphorePermit; 2],
    _slot: Arc<ConnectionSlot<K>>,
}

impl<K: Ord> Drop for ConnectionSlot<K> {
    fn drop(&mut self) {
        let mut usage_by_client = self.limits.usage_by_client.lock().unwrap_or_else(PoisonError::into_inner);
        match usage_by_client.get_mut(&self.client) {
            Some(held) if held.connections > 1 => held.connections -= 1,
            _ => drop(usage_by_client.remove(&self.client)),
        }
    }
}

/// Limits concurrent read-only queries. Excess queries wait in order.
#[derive(Clone, Debug)]
pub struct QueryLimiter(Arc<Semaphore>);

/// A permit from [`QueryLimiter`], released on drop.
#[derive(Debug)]
pub struct QueryPermit(#[expect(dead_code, reason = "held only for its drop")] OwnedSemaphorePermit);

impl Default for QueryLimiter {
    fn default() -> Self {
        Self(Arc::new(Semaphore::new(Self::AT_ONCE)))
    }
}

impl QueryLimiter {
    pub const AT_ONCE: usize = 8;

    /// Waits for a permit to run one query.
    pub async fn enter(&self) -> QueryPermit {
        QueryPermit(Arc::clone(&self.0).acquire_owned().await.expect("the semaphore is never closed"))
    }
}

/// The queue that a message waits in.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum InboxLane {
    /// The queue for votes, which is read first.
    Vote,
    Other,
}

impl InboxLane {
    /// Chooses the queue from the envelope's domain (its message type), which is not verified yet. A message falsely
    /// labelled as a vote is read sooner, but then fails verification.
    pub fn for_envelope(envelope: &Envelope) -> Self {
        if envelope.domain == Domain::Vote { Self::Vote } else { Self::Other }
    }
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
pub enum InboxError {
    #[error("the queue is full")]
    Full,
    /// The receiver is gone.
    #[error("the receiver is closed")]
    Closed,
}

impl InboxError {
    /// The label value under which `zeta_bft_statements_rejected_total` counts this refusal.
    pub const fn rejection(self) -> Rejection {
        match self {
            Self::Full => Rejection::RateLimited,
            Self::Closed => Rejection::ShuttingDown,
        }
    }
}

/// The receiving end of two bounded queues: one for votes, which has priority, and one for all other messages.
#[derive(Debug)]
pub struct Inbox<T> {
    votes: mpsc::Receiver<T>,
    others: mpsc::Receiver<T>,
}

/// The sending end of an [`Inbox`].
#[derive(Debug)]
pub struct InboxSender<T> {
    votes: mpsc::Sender<T>,
    others: mpsc::Sender<T>,
}

impl<T> Clone for InboxSender<T> {
    fn clone(&self) -> Self {
        Self { votes: self.votes.clone(), others: self.others.clone() }
    }
}

/// Creates an inbox with these two queue capacities.
pub fn inbox_channel<T>(vote_capacity: usize, other_capacity: usize) -> (InboxSender<T>, Inbox<T>) {
    let (vote_sender, votes) = mpsc::channel(vote_capacity.max(1));
    let (other_sender, others) = mpsc::channel(other_capacity.max(1));
    (InboxSender { votes: vote_sender, others: other_sender }, Inbox { votes, others })
}

impl<T> InboxSender<T> {
    /// Queues an item from a peer without waiting. Fails if the queue is full or closed.
    pub fn offer(&self, lane: InboxLane, item: T) -> Result<(), InboxError> {
        let queue = match lane {
            InboxLane::Vote => &self.votes,
            InboxLane::Other => &self.others,
        };
        queue.try_send(item).map_err(|error| match error {
            mpsc::error::TrySendError::Full(_) => InboxError::Full,
            mpsc::error::TrySendError::Closed(_) => InboxError::Closed,
        })
    }
}

impl<T> Inbox<T> {
    /// The next item, votes first. `None` once all senders are gone and both queues are empty. Cancel safe.
    pub async fn recv(&mut self) -> Option<T> {
        tokio::select! {
            biased;
            Some(vote) = self.votes.recv() => Some(vote),
            Some(other) = self.others.recv() => Some(other),
            else => None,
        }
    }
}

/// The base limit on concurrent calls per client. A user that runs several units gets `CALLS_PER_UNIT` more for each
/// further unit. For scale, seven personas that share one user keep 28 calls open to the warden.
pub(super) const CALLS_PER_CLIENT: usize = 64;

/// The base limit on concurrent calls from all clients together. Each unit adds `CALLS_PER_UNIT`. The limit is high
/// enough that the agents and wrappers of f faulty personas cannot use it up.
pub(super) const CALLS_IN_TOTAL: usize = 320;

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_user_at_its_connection_limit_does_not_lock_out_others() {
        let guests = Arc::new(ClientLimits::default());
        let mut hoard: Vec<_> = std::iter::from_fn(|| guests.admit(1000)).collect();
        assert_eq!(hoard.len(), ClientLimits::<u32>::OF_ONE_USER);
        // Three more users also take every connection they can. With user 1000, they stand for the agents and wrappers
        // of two faulty personas.
        for uid in 1001..1004 {
            hoard.extend(std::iter::from_fn(|| guests.admit(uid)));
        }
        let _other = guests.admit(2000).expect("another user can connect");
        drop(hoard);
        assert!(guests.admit(1000).is_some());
        let all: Vec<_> = (0..1000).flat_map(|uid| guests.admit(uid)).collect();
        assert_eq!(all.len(), ClientLimits::<u32>::ALL - 1);
    }

    #[test]
    fn the_largest_committee_fits_the_connection_limits_even_if_it_runs_as_one_user() {
        let units = 2 * zeta_bft_core::wire::MAX_AGENTS;
        let neighbours = UnixSocketLimits::new(vec![1000; units]);
        let places: Vec<_> = (0..2 * units).map(|_| Arc::new(neighbours.admit(1000).unwrap())).collect();
        let calls: Vec<_> = places.iter().flat_map(|place| [place.begin_call(), place.begin_call()]).collect();
        assert!(calls.iter().all(Option::is_some));
        let rest: Vec<_> = std::iter::from_fn(|| neighbours.admit(1000)).collect();
        assert!(rest.len() < 4 * units, "there is still a limit");
        assert!(neighbours.admit(0).is_some(), "root still gets in");
    }

    #[test]
    fn thousands_of_unknown_uids_cannot_use_up_the_committees_slots() {
        let committee = 1000..1010;
        let neighbours = UnixSocketLimits::new(committee.clone());
        let mut hoard = Vec::new();
        for stranger in 100_000..165_536 {
            let Some(place) = neighbours.admit(stranger).map(Arc::new) else { continue };
            hoard.push((std::iter::from_fn(|| place.begin_call()).collect::<Vec<_>>(), place));
        }
        assert!(neighbours.admit(2000).is_none(), "unknown users share a small pool");
        for uid in committee.chain([0]) {
            let place = Arc::new(neighbours.admit(uid).expect("the committee and root can connect"));
            assert!(place.begin_call().is_some(), "{uid}");
        }
        hoard.pop();
        assert!(neighbours.admit(2000).is_some(), "a released slot can be reused");
    }

    #[test]
    fn calls_are_limited_per_client_across_its_connections() {
        let guests = Arc::new(ClientLimits::default());
        let connect = |uid: u32| Arc::new(guests.admit(uid).unwrap());
        let mut open = Vec::new();
        // Simulate two faulty personas. Each has an agent user and a wrapper user, which makes four users.
        for uid in 1000..1004 {
            let first = connect(uid);
            let second = connect(uid);
            let begun: Vec<_> =
                (0..1000).filter_map(|i| if i % 2 == 0 { &first } else { &second }.begin_call()).collect();
            assert_eq!(begun.len(), CALLS_PER_CLIENT);
            drop((first, second));
            assert!(connect(uid).begin_call().is_none(), "disconnecting does not release running calls");
            open.push(begun);
        }
        let _other = connect(2000).begin_call().expect("another client can call");
        drop(open);
        assert!(connect(1000).begin_call().is_some());
        assert_eq!(guests.usage_by_client.lock().unwrap().len(), 1, "disconnected clients are removed");
    }

    #[tokio::test]
    async fn a_flood_of_heartbeats_never_delays_a_vote() {
        let (sender, mut inbox) = inbox_channel(4, 4);
        let heartbeats = (0..100).filter(|i| sender.offer(InboxLane::Other, *i).is_ok()).count();
        assert_eq!(heartbeats, 4, "a full queue refuses");
        assert_eq!(sender.offer(InboxLane::Other, 0), Err(InboxError::Full));
        sender.offer(InboxLane::Vote, 1000).unwrap();
        assert_eq!(inbox.recv().await, Some(1000));
        assert_eq!(inbox.recv().await, Some(0));
        drop(sender);
        assert_eq!(inbox.recv().await, Some(1));
        assert_eq!((inbox.recv().await, inbox.recv().await, inbox.recv().await), (Some(2), Some(3), None));
    }
}
