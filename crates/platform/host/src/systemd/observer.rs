//! Tracks the configured units over one D-Bus connection.
//!
//! * Units are read once, then followed by `PropertiesChanged` and `JobRemoved`. So are the units that they depend on
//!   ([`related`]). After a reload or a change of unit files, all are read again.
//! * Only two kinds of unit are polled: frozen units (systemd before 256 does not signal a thaw), and persona units
//!   that do not run the wrapper.
//! * A bus or a systemd that hangs sends no signal either, so systemd is asked at intervals whether it is there.
//! * A signal counts only if systemd sent it ([`super::filter`], [`signals`]).
//! * Job signals use the unit's primary name, even if an alias is configured ([`bus::read_primary_name`]).
//! * A reply is processed after every signal that arrived before it ([`UnitObserver::await_reply`],  [`ask`]).
//! * Every unit's state is unknown while D-Bus or systemd is unreachable, and while systemd reloads.

mod ask;
mod inbox;
mod related;
mod signals;

use super::bus;
use super::bus::BusError;
use super::facts::{ClockReadings, UnitMemory, UnitProperties};
use super::graph::UnitGraph;
use super::proxy::SystemdManagerProxy;
use super::watched::{UnitToWatch, WatchedUnit};
use crate::clock;
use crate::systemd::{BackendEvent, DetailsSender};
pub use ask::{JobKind, JobOrder, ObserverRequest};
use inbox::{BusInbox, SIGNAL_QUEUE_SIZE};
use related::Subscriptions;
use std::collections::{BTreeMap, VecDeque};
use std::future::Future;
use std::num::NonZeroUsize;
use std::sync::{Arc, OnceLock};
use std::time::Duration;
use tokio::sync::{mpsc, oneshot, watch};
use zbus::{Connection, MessageStream};
use zeta_bft_policy::evidence::UnitState;
use zeta_bft_policy::steps::STEP_UNIT_PATTERNS;
use zeta_bft_policy::types::{BootId, SubjectName, Timestamp};

/// The polling interval for units whose state can change without a D-Bus signal.
const POLL_INTERVAL: Duration = Duration::from_secs(5);
/// The interval if there is no such unit. Each poll then only shows that systemd answers.
const PING_INTERVAL: Duration = Duration::from_secs(30);

/// A handle to the current D-Bus connection and to the task that tracks units over it.
#[derive(Clone, Debug)]
pub struct SystemdConnection {
    pub connection: Connection,
    pub requests: mpsc::Sender<ObserverRequest>,
    /// Maps each unit's D-Bus object path to its subject.
    pub units: Arc<BTreeMap<String, SubjectName>>,
    /// The newest state of every unit.
    pub states: watch::Receiver<BTreeMap<SubjectName, Option<UnitState>>>,
}

/// What the observer has learnt from D-Bus signals. It survives a reconnect.
#[derive(Default)]
pub(super) struct ObserverMemory {
    units: BTreeMap<SubjectName, UnitMemory>,
    graph: UnitGraph,
}

pub(super) struct UnitObserver {
    connection: Connection,
    manager: SystemdManagerProxy<'static>,
    events: mpsc::Sender<BackendEvent>,
    inbox: BusInbox,
    /// systemd's unique bus name.
    systemd_bus_name: String,
    boot: BootId,
    units: BTreeMap<String, WatchedUnit>,
    graph: UnitGraph,
    subscriptions: Subscriptions,
    details: DetailsSender,
    /// The systemd units that run repair steps, by D-Bus object path. Each value holds the step's subject and whether
    /// the step is running.
    repair_step_units: BTreeMap<String, (SubjectName, bool)>,
    reloading: bool,
    polled_at: Timestamp,
    /// Set when a job for `shutdown.target` was added or removed, because a shutdown may have begun or been cancelled.
    must_check_shutdown: bool,
    /// The system is shutting down.
    is_shutting_down: bool,
    /// The D-Bus object path and the result of each job that ended recently.
    ended_jobs: VecDeque<(String, String)>,
    /// The callers that wait for a job's result, each with that job's D-Bus object path.
    job_waiters: Vec<(String, oneshot::Sender<String>)>,
    states: watch::Sender<BTreeMap<SubjectName, Option<UnitState>>>,
    pending_events: Vec<BackendEvent>,
}

impl UnitObserver {
    /// Connects, subscribes, and reads every unit.
    pub(super) async fn connect(
        units_to_watch: &[UnitToWatch],
        remembered: &ObserverMemory,
        asks: mpsc::Sender<ObserverRequest>,
        events: mpsc::Sender<BackendEvent>,
        details: DetailsSender,
    ) -> Result<(Self, SystemdConnection), BusError> {
        let systemd = Arc::new(OnceLock::new());
        let connection = bus::connect(Arc::clone(&systemd)).await?;
        let mut stream = MessageStream::from(&connection);
        stream.set_max_queued(NonZeroUsize::new(SIGNAL_QUEUE_SIZE).unwrap_or(NonZeroUsize::MIN));
        let bus_daemon = bus::bus_proxy(&connection).await?;
        let mut observer = Self {
            systemd_bus_name: String::new(),
            boot: clock::boot_id()?,
            units: BTreeMap::new(),
            graph: remembered.graph.for_new_connection(),
            subscriptions: Subscriptions::new(bus_daemon.clone()),
            details,
            repair_step_units: BTreeMap::new(),
            reloading: false,
            polled_at: clock::monotonic(),
            must_check_shutdown: true,
            is_shutting_down: false,
            ended_jobs: VecDeque::new(),
            job_waiters: Vec::new(),
            states: watch::Sender::new(BTreeMap::new()),
            pending_events: Vec::new(),
            manager: bus::manager_proxy(&connection).await?,
            events,
            connection: connection.clone(),
            inbox: BusInbox::new(stream),
        };

        // Subscribe before reading, so that no change is missed in between.
        observer.systemd_bus_name = bus::subscribe_to_manager(&bus_daemon).await?;
        let _ = systemd.set(observer.systemd_bus_name.clone());
        let manager = observer.manager.clone();
        manager.subscribe().await?;

        for wanted in units_to_watch {
            let path = observer.inbox.await_deferring_signals(manager.load_unit(&wanted.unit)).await??.to_string();
            let unit = observer.inbox.await_deferring_signals(bus::read_primary_name(&connection, &path)).await??;
            let named = UnitToWatch { unit, ..wanted.clone() };
            observer.subscribe_to_unit(&path, &named.unit).await?;

            let initial = UnitMemory { stopped_invocation: wanted.stopped_invocation, ..UnitMemory::default() };
            let memory = remembered.units.get(&wanted.subject).copied().unwrap_or(initial);
            observer.graph.add_subject(&named.unit, &wanted.subject, wanted.ending.as_ref());
            observer.units.insert(path, WatchedUnit::new(&named, memory));

            for step_unit in &wanted.repair_step_units {
                let path = bus::unit_object_path(step_unit);
                observer.subscribe_to_unit(&path, step_unit).await?;
                observer.repair_step_units.insert(path, (wanted.subject.clone(), false));
            }
        }

        observer.read_all_units().await?;
        let units = observer.units.iter().map(|(path, watched)| (path.clone(), watched.subject.clone())).collect();
        let handle = SystemdConnection {
            connection,
            requests: asks,
            units: Arc::new(units),
            states: observer.states.subscribe(),
        };
        Ok((observer, handle))
    }

    /// Processes D-Bus signals and requests until the connection is lost or the event receiver is dropped.
    pub(super) async fn run(&mut self, requests: &mut mpsc::Receiver<ObserverRequest>) -> Result<!, BusError> {
        loop {
            self.look_for_new_conflicts().await?;
            self.read_stale_units().await?;
            self.refresh_shutdown_state().await?;
            self.send_events().await?;

            let recompute = self.next_recompute();
            let next_poll = self.next_poll();
            tokio::select! {
                // Handle requests first, so that a flood of D-Bus signals cannot starve them. A reply still cannot
                // overtake an earlier signal, because `await_reply` applies such signals before it returns the reply.
                biased;
                () = self.events.closed() => return Err(BusError::ReceiverDropped),
                Some(request) = requests.recv() => self.handle_request(request).await?,
                path = path_after_delay(recompute) => self.recompute_state(&path),
                () = tokio::time::sleep(next_poll) => self.poll_units().await?,
                message = self.inbox.next() => {
                    if self.apply_message(&message?)? {
                        // One read covers all the reloads that are queued. A read for each would let the queue fill up.
                        self.apply_queued_signals().await?;
                        self.read_all_units().await?;
                    }
                }
            }
        }
    }

    /// What the next connection's observer must remember.
    pub(super) fn memory(&self) -> ObserverMemory {
        let memory = |watched: &WatchedUnit| {
            (watched.subject.clone(), UnitMemory { is_repair_step_running: false, ..watched.memory })
        };
        ObserverMemory { units: self.units.values().map(memory).collect(), graph: self.graph.clone() }
    }

    /// Sends the queued events. Fails if their receiver was dropped.
    async fn send_events(&mut self) -> Result<(), BusError> {
        for event in std::mem::take(&mut self.pending_events) {
            self.events.send(event).await.map_err(|_| BusError::ReceiverDropped)?;
        }
        Ok(())
    }

    /// Waits for the reply to a D-Bus call. Meanwhile applies D-Bus signals, including all that arrived before the
    /// reply.
    ///
    /// A flood of signals cannot delay the reply forever: the reply is polled first, and once it has arrived, only
    /// a full inbox of further signals is applied.
    async fn await_reply<T>(&mut self, call: impl Future<Output = T>) -> Result<T, BusError> {
        tokio::pin!(call);
        let mut must_read_all = false;
        let reply = loop {
            tokio::select! {
                biased;
                reply = &mut call => break reply,
                message = self.inbox.next() => {
                    must_read_all |= self.apply_message(&message?)?;
                    self.send_events().await?;
                }
            }
        };

        must_read_all |= self.apply_queued_signals().await?;
        self.send_events().await?;
        if must_read_all {
            Box::pin(self.read_all_units()).await?;
        }
        Ok(reply)
    }

    /// Applies the D-Bus signals that have already arrived, but no more than the inbox holds. Returns true if all
    /// units must be read again.
    async fn apply_queued_signals(&mut self) -> Result<bool, BusError> {
        let mut must_read_all = false;
        for _ in 0..2 * SIGNAL_QUEUE_SIZE {
            let message = tokio::select! {
                biased;
                message = self.inbox.next() => message,
                () = std::future::ready(()) => break,
            };
            must_read_all |= self.apply_message(&message?)?;
        }
        Ok(must_read_all)
    }

    /// Replaces a unit's cached properties with `properties`, just read from systemd. Nothing newer is lost, because
    /// the D-Bus signals applied so far all predate this read.
    fn store_and_recompute(&mut self, path: &str, properties: UnitProperties) {
        self.store_properties(path, properties);
        self.graph.guess_endings(read_clocks());
        self.recompute_all_states();
    }

    /// Stores freshly read properties in the watched unit at `path` and in the graph, without recomputing any state.
    fn store_properties(&mut self, path: &str, mut properties: UnitProperties) {
        if let Some(watched) = self.units.get_mut(path) {
            properties.remember_runtime_timeout(&watched.properties);
            self.graph.set_properties(&watched.unit, properties.clone());
            watched.properties = properties;
        }
    }

    /// Reads the subjects' units, the related units and the repair steps' units again, unless systemd is reloading.
    async fn read_all_units(&mut self) -> Result<(), BusError> {
        if self.reloading {
            return Ok(());
        }
        let paths: Vec<_> = self.units.keys().cloned().collect();
        for path in &paths {
            let connection = self.connection.clone();
            // Do not use `await_reply`: a signal that it applies can call this function again, without end.
            let properties =
                self.inbox.await_deferring_signals(bus::read_properties(connection, path.to_owned())).await??;
            self.store_properties(path, properties);
        }
        self.read_related_units().await?;
        self.graph.guess_endings(read_clocks());

        if !self.repair_step_units.is_empty() {
            let busy =
                self.inbox.await_deferring_signals(bus::list_busy_units(&self.manager, &STEP_UNIT_PATTERNS)).await??;
            self.repair_step_units.iter_mut().for_each(|(path, (_, is_running))| *is_running = busy.contains(path));
        }
        self.recompute_all_states();
        Ok(())
    }

    /// The shortest time until a unit's state must be recomputed without a D-Bus signal, and that unit's object path.
    ///
    /// For example, a unit with `Restart=` that goes down gets a short time for systemd to restart it. No signal marks
    /// the end of that time.
    fn next_recompute(&self) -> Option<(Duration, String)> {
        let clocks = read_clocks();
        let delays =
            self.units.iter().filter_map(|(path, watched)| Some((watched.time_until_recompute(clocks)?, path)));
        let (delay, path) = delays.min()?;
        Some((delay + Duration::from_millis(1), path.clone()))
    }

    /// The time until the next poll.
    fn next_poll(&self) -> Duration {
        let interval = if self.units.values().any(WatchedUnit::needs_polling) { POLL_INTERVAL } else { PING_INTERVAL };
        interval.saturating_sub(clock::monotonic().saturating_since(self.polled_at))
    }

    /// Reads the units whose state depends on properties that change without a D-Bus signal.
    async fn read_stale_units(&mut self) -> Result<(), BusError> {
        // Loop, because D-Bus signals that arrive during one read can make another unit stale.
        for _ in 0..self.units.len() {
            let Some((path, _)) = self.units.iter().find(|(_, watched)| watched.properties.needs_read()) else { break };
            self.read_unit(&path.clone()).await?;
        }
        Ok(())
    }

    /// Checks that systemd answers, and reads again each unit whose state can change without a D-Bus signal.
    async fn poll_units(&mut self) -> Result<(), BusError> {
        self.polled_at = clock::monotonic();
        let manager = self.manager.clone();
        self.await_reply(manager.system_state()).await??;

        let polled = self.units.iter().filter(|(_, watched)| watched.needs_polling());
        for path in polled.map(|(path, _)| path.clone()).collect::<Vec<_>>() {
            self.read_unit(&path).await?;
        }
        Ok(())
    }

    /// Recomputes every state, because one unit's change can explain or restrain another.
    fn recompute_all_states(&mut self) {
        let paths: Vec<_> = self.units.keys().cloned().collect();
        paths.iter().for_each(|path| self.recompute_state(path));
    }

    /// Recomputes a unit's state, and queues an event if it changed.
    fn recompute_state(&mut self, path: &str) {
        let clocks = read_clocks();
        let Some(watched) = self.units.get_mut(path) else { return };
        watched.memory.is_repair_step_running =
            self.repair_step_units.values().any(|(subject, is_running)| *is_running && *subject == watched.subject);
        if watched.recompute_state(&self.graph, self.boot, clocks, self.reloading) {
            let subject = watched.subject.clone();
            let state = watched.state();
            self.details.send_modify(|details| {
                details.insert(subject.clone(), watched.details.clone());
            });
            self.states.send_modify(|states| {
                states.insert(subject.clone(), state);
            });
            self.pending_events.push(BackendEvent::Unit(subject, state));
        }
    }
}

pub(super) fn read_clocks() -> ClockReadings {
    ClockReadings { boot: clock::now(), monotonic: clock::monotonic() }
}

/// Takes a delay and a unit's D-Bus object path, and returns the path after the delay. Sleeps forever if given `None`.
async fn path_after_delay(delay_and_path: Option<(Duration, String)>) -> String {
    let Some((delay, path)) = delay_and_path else { return std::future::pending().await };
    tokio::time::sleep(delay).await;
    path
}
