//! Tracks the configured units over one D-Bus connection.
//!
//! * Units are read once, then followed by `PropertiesChanged` and `JobRemoved`. So are the units that they depend on
//!   ([`related`]). After a reload or a change of unit files, all are read again.
//! * Only two kinds of unit are polled: frozen units (systemd before 256 does not signal a thaw), and persona units
//!   that do not run the wrapper.
//! * A signal counts only if systemd sent it ([`super::filter`], [`signals`]).
//! * Job signals use the unit's primary name, even if an alias is configured ([`bus::own_name`]).
//! * A reply is processed after every signal that arrived before it ([`Observer::attend`], [`ask`]).
//! * Every unit's state is unknown while D-Bus or systemd is unreachable, and while systemd reloads.

mod ask;
mod inbox;
mod related;
mod signals;

use super::bus;
use super::bus::Lost;
use super::facts::{Clocks, Facts, Memory};
use super::graph::Graph;
use super::proxy::ManagerProxy;
use super::watched::{Wanted, Watched};
use crate::clock;
use crate::systemd::{AllDetails, BackendEvent};
pub use ask::{Ask, Job, Order};
use inbox::{Inbox, QUEUE};
use related::Subscriptions;
use std::collections::{BTreeMap, VecDeque};
use std::future::Future;
use std::num::NonZeroUsize;
use std::sync::{Arc, OnceLock};
use std::time::Duration;
use tokio::sync::{mpsc, oneshot, watch};
use zbus::{Connection, MessageStream};
use zeta_bft_policy::evidence::UnitState;
use zeta_bft_policy::steps::UNIT_PATTERNS;
use zeta_bft_policy::types::{BootId, SubjectName, Timestamp};

/// The polling interval for units whose state can change without a D-Bus signal.
const POLL_INTERVAL: Duration = Duration::from_secs(5);

/// A handle to the current D-Bus connection and to the task that tracks units over it.
#[derive(Clone, Debug)]
pub struct Live {
    pub connection: Connection,
    pub asks: mpsc::Sender<Ask>,
    /// Maps each unit's D-Bus object path to its subject.
    pub units: Arc<BTreeMap<String, SubjectName>>,
    /// The newest state of every unit.
    pub states: watch::Receiver<BTreeMap<SubjectName, Option<UnitState>>>,
}

/// What the observer has learnt from D-Bus signals. It survives a reconnect.
#[derive(Default)]
pub(super) struct Memories {
    units: BTreeMap<SubjectName, Memory>,
    graph: Graph,
}

pub(super) struct Observer {
    connection: Connection,
    manager: ManagerProxy<'static>,
    events: mpsc::Sender<BackendEvent>,
    inbox: Inbox,
    /// systemd's unique bus name.
    owner: String,
    boot: BootId,
    units: BTreeMap<String, Watched>,
    graph: Graph,
    subscriptions: Subscriptions,
    details: AllDetails,
    /// The systemd units that run repair steps, by D-Bus object path. Each value holds the step's subject and whether
    /// the step is running.
    rungs: BTreeMap<String, (SubjectName, bool)>,
    reloading: bool,
    polled_at: Timestamp,
    /// Set when a job for `shutdown.target` was added or removed, because a shutdown may have begun or been cancelled.
    ask_whether_stopping: bool,
    /// The system is shutting down.
    stopping: bool,
    ended_jobs: VecDeque<(String, String)>,
    waiting: Vec<(String, oneshot::Sender<String>)>,
    states: watch::Sender<BTreeMap<SubjectName, Option<UnitState>>>,
    news: Vec<BackendEvent>,
}

impl Observer {
    /// Connects, subscribes, and reads every unit.
    pub(super) async fn connect(
        wanted: &[Wanted],
        memories: &Memories,
        asks: mpsc::Sender<Ask>,
        events: mpsc::Sender<BackendEvent>,
        details: AllDetails,
    ) -> Result<(Self, Live), Lost> {
        let systemd = Arc::new(OnceLock::new());
        let connection = bus::connect(Arc::clone(&systemd)).await?;
        let mut stream = MessageStream::from(&connection);
        stream.set_max_queued(NonZeroUsize::new(QUEUE).unwrap_or(NonZeroUsize::MIN));
        let calls = bus::bus(&connection).await?;
        let mut observer = Self {
            owner: String::new(),
            boot: clock::boot_id()?,
            units: BTreeMap::new(),
            graph: memories.graph.for_new_connection(),
            subscriptions: Subscriptions::new(calls.clone()),
            details,
            rungs: BTreeMap::new(),
            reloading: false,
            polled_at: clock::monotonic(),
            ask_whether_stopping: true,
            stopping: false,
            ended_jobs: VecDeque::new(),
            waiting: Vec::new(),
            states: watch::Sender::new(BTreeMap::new()),
            news: Vec::new(),
            manager: bus::manager(&connection).await?,
            events,
            connection: connection.clone(),
            inbox: Inbox::new(stream),
        };

        // Subscribe before reading, so that no change is missed in between.
        observer.owner = bus::follow_systemd(&calls).await?;
        let _ = systemd.set(observer.owner.clone());
        let manager = observer.manager.clone();
        manager.subscribe().await?;

        for wanted in wanted {
            let path = observer.inbox.setting_aside(manager.load_unit(&wanted.unit)).await??.to_string();
            let unit = observer.inbox.setting_aside(bus::own_name(&connection, &path)).await??;
            let named = Wanted { unit, ..wanted.clone() };
            observer.follow(&path, &named.unit).await?;

            let initial = Memory { stopped: wanted.stopped, ..Memory::default() };
            let memory = memories.units.get(&wanted.subject).copied().unwrap_or(initial);
            observer.graph.watch(&named.unit, &wanted.subject, wanted.ending.as_ref());
            observer.units.insert(path, Watched::new(&named, memory));

            for rung in &wanted.rungs {
                let path = bus::object_of(rung);
                observer.follow(&path, rung).await?;
                observer.rungs.insert(path, (wanted.subject.clone(), false));
            }
        }

        observer.fetch_all().await?;
        let units = observer.units.iter().map(|(path, watched)| (path.clone(), watched.subject.clone())).collect();
        let live = Live { connection, asks, units: Arc::new(units), states: observer.states.subscribe() };
        Ok((observer, live))
    }

    /// Processes D-Bus signals and requests until the connection is lost or the event receiver is dropped.
    pub(super) async fn run(&mut self, asks: &mut mpsc::Receiver<Ask>) -> Result<std::convert::Infallible, Lost> {
        loop {
            self.look_for_new_rivals().await?;
            self.read_stale_units().await?;
            self.ask_whether_stopping().await?;
            self.send_events().await?;
            let settles = self.settles();
            let next_poll = self.next_poll();
            tokio::select! {
                // Handle requests first, so that a flood of D-Bus signals cannot starve them. A reply still cannot
                // overtake an earlier signal, because `attend` applies such signals before it returns the reply.
                biased;
                () = self.events.closed() => return Err(Lost::Unheard),
                Some(ask) = asks.recv() => self.answer(ask).await?,
                path = after(settles) => self.form(&path),
                () = wait(next_poll) => self.poll_units().await?,
                message = self.inbox.next() => {
                    if self.take(&message?)? {
                        // One read covers all the reloads that are queued. A read for each would let the queue fill up.
                        self.take_queued().await?;
                        self.fetch_all().await?;
                    }
                }
            }
        }
    }

    pub(super) fn memories(&self) -> Memories {
        let memory = |watched: &Watched| (watched.subject.clone(), Memory { rung_runs: false, ..watched.memory });
        Memories { units: self.units.values().map(memory).collect(), graph: self.graph.clone() }
    }

    async fn send_events(&mut self) -> Result<(), Lost> {
        for event in std::mem::take(&mut self.news) {
            self.events.send(event).await.map_err(|_| Lost::Unheard)?;
        }
        Ok(())
    }

    /// Waits for the reply to a D-Bus call. Meanwhile applies D-Bus signals, including all that arrived before the
    /// reply.
    ///
    /// A flood of signals cannot delay the reply forever: the reply is polled first, and once it has arrived, only
    /// a full inbox of further signals is applied.
    async fn attend<T>(&mut self, work: impl Future<Output = T>) -> Result<T, Lost> {
        tokio::pin!(work);
        let mut again = false;
        let done = loop {
            tokio::select! {
                biased;
                done = &mut work => break done,
                message = self.inbox.next() => {
                    again |= self.take(&message?)?;
                    self.send_events().await?;
                }
            }
        };

        again |= self.take_queued().await?;
        self.send_events().await?;
        if again {
            Box::pin(self.fetch_all()).await?;
        }
        Ok(done)
    }

    /// Applies the D-Bus signals that have already arrived, but no more than the inbox holds. Returns true if all
    /// units must be read again.
    async fn take_queued(&mut self) -> Result<bool, Lost> {
        let mut again = false;
        for _ in 0..2 * QUEUE {
            let message = tokio::select! {
                biased;
                message = self.inbox.next() => message,
                () = std::future::ready(()) => break,
            };
            again |= self.take(&message?)?;
        }
        Ok(again)
    }

    /// Replaces a unit's cached properties with `facts`, just read from systemd. Nothing newer is lost, because the
    /// D-Bus signals applied so far all predate this read.
    fn know(&mut self, path: &str, facts: Facts) {
        self.store(path, facts);
        self.graph.guess_endings(clocks());
        self.form_all();
    }

    fn store(&mut self, path: &str, mut facts: Facts) {
        if let Some(watched) = self.units.get_mut(path) {
            facts.remember_time_out(&watched.facts);
            self.graph.set(&watched.unit, facts.clone());
            watched.facts = facts;
        }
    }

    async fn fetch_all(&mut self) -> Result<(), Lost> {
        if self.reloading {
            return Ok(());
        }
        let paths: Vec<_> = self.units.keys().cloned().collect();
        for path in &paths {
            let connection = self.connection.clone();
            // Not `attend`: a signal that it applies can trigger another `fetch_all`, which could recurse forever.
            let facts = self.inbox.setting_aside(bus::properties(connection, path.to_owned())).await??;
            self.store(path, facts);
        }
        self.fetch_related().await?;
        self.graph.guess_endings(clocks());

        if !self.rungs.is_empty() {
            let busy = self.inbox.setting_aside(bus::busy_units(&self.manager, &UNIT_PATTERNS)).await??;
            self.rungs.iter_mut().for_each(|(path, (_, runs))| *runs = busy.contains(path));
        }
        self.form_all();
        Ok(())
    }

    /// A unit with `Restart=` that goes down gets a short time for systemd to restart it. No D-Bus signal marks the end
    /// of that time, so a timer must recompute the state. Returns the shortest time left, and that unit's object path.
    fn settles(&self) -> Option<(Duration, String)> {
        let clocks = clocks();
        let open = self.units.iter().filter_map(|(path, watched)| Some((watched.settles_in(clocks)?, path)));
        open.min().map(|(left, path)| (left + Duration::from_millis(1), path.clone()))
    }

    /// The time until the next poll, or `None` if no unit needs polling.
    fn next_poll(&self) -> Option<Duration> {
        let any = self.units.values().any(Watched::needs_polling);
        any.then(|| POLL_INTERVAL.saturating_sub(clock::monotonic().saturating_since(self.polled_at)))
    }

    /// Reads the units whose state depends on properties that change without a D-Bus signal.
    async fn read_stale_units(&mut self) -> Result<(), Lost> {
        // Loop, because D-Bus signals that arrive during one read can make another unit stale.
        for _ in 0..self.units.len() {
            let Some((path, _)) = self.units.iter().find(|(_, watched)| watched.facts.needs_read()) else { break };
            self.read(&path.clone()).await?;
        }
        Ok(())
    }

    async fn poll_units(&mut self) -> Result<(), Lost> {
        self.polled_at = clock::monotonic();
        let frozen = self.units.iter().filter(|(_, watched)| watched.needs_polling());
        for path in frozen.map(|(path, _)| path.clone()).collect::<Vec<_>>() {
            self.read(&path).await?;
        }
        Ok(())
    }

    /// Recomputes every state, because one unit's change can explain or restrain another.
    fn form_all(&mut self) {
        let paths: Vec<_> = self.units.keys().cloned().collect();
        paths.iter().for_each(|path| self.form(path));
    }

    /// Recomputes a unit's state, and queues an event if it changed.
    fn form(&mut self, path: &str) {
        let clocks = clocks();
        let Some(watched) = self.units.get_mut(path) else { return };
        watched.memory.rung_runs = self.rungs.values().any(|(whose, runs)| *runs && *whose == watched.subject);
        if watched.form(&self.graph, self.boot, clocks, self.reloading) {
            let subject = watched.subject.clone();
            let state = watched.state();
            self.details.send_modify(|details| {
                details.insert(subject.clone(), watched.details.clone());
            });
            self.states.send_modify(|states| {
                states.insert(subject.clone(), state);
            });
            self.news.push(BackendEvent::Unit(subject, state));
        }
    }
}

pub(super) fn clocks() -> Clocks {
    Clocks { boot: clock::now(), monotonic: clock::monotonic() }
}

/// Takes a delay and a unit's D-Bus object path, and returns the path after the delay. Sleeps forever if given `None`.
async fn after(settles: Option<(Duration, String)>) -> String {
    let (left, path) = settles.unzip();
    wait(left).await;
    path.unwrap_or_default()
}

/// Sleeps for `left`, or forever if it is `None`.
async fn wait(left: Option<Duration>) {
    match left {
        Some(left) => tokio::time::sleep(left).await,
        None => std::future::pending().await,
    }
}
