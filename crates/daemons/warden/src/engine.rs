//! The task that owns the protocol core: feeds it inputs and carries out its effects in order.
//!
//! The engine can run each effect at once, because the core emits effects that depend on the disk only after
//! [`WardenInput::Synced`]. Slow work (reading a unit, repairing) runs in separate tasks, and its result
//! returns as an input.

use super::forecasts::Forecasts;
use super::inspect_socket::Committee;
use super::journal_thread::{JournalThread, PendingRecord};
use super::mailbox::{EngineCall, Inbox, STATEMENT_QUEUE_CAPACITY, WardenSnapshot};
use super::outages::OutageKeeper;
use super::subscribers::Subscribers;
use super::timeline::Timelines;
use crate::metrics::WardenMetrics;
use crate::observer::EngineSnapshot;
use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::future::Future;
use std::sync::Arc;
use std::time::Duration;
use tokio::sync::{mpsc, oneshot, watch};
use tokio::task::JoinSet;
use tracing::{debug, error, info, warn};
use zeta_bft_backend::suspend::SuspendWatch;
use zeta_bft_backend::watchdog::Watchdog;
use zeta_bft_backend::{ActReport, Backend, BackendError, BackendEvent, cpu, is_outcome_unknown};
use zeta_bft_core::protocol::record::Record;
use zeta_bft_core::protocol::statement::{JournalHead, StateName};
use zeta_bft_core::protocol::types::{SubjectName, Timestamp};
use zeta_bft_core::protocol::warden::facts;
use zeta_bft_core::protocol::warden::{
    ActionError, ActionPermit, Attempt, ReplyTo, Warden, WardenAnswer, WardenEffect, WardenEvent, WardenInput,
};
use zeta_bft_core::wire::Proto;
use zeta_bft_core::wire::v1::{ActionView, HistoryEntry};
use zeta_bft_host::clock;
use zeta_bft_host::service_manager::notify;
use zeta_bft_net::grpc::refusals::RefusedProcesses;
use zeta_bft_net::http::DaemonHealth;
use zeta_bft_outages::ClockReading;
use zeta_bft_status as inspect;
use zeta_bft_status::receipts::Receipts;
use zeta_bft_status::runbooks::record::{RunbookEventKind, RunbookRecord};
use zeta_bft_status::snapshot::CoreSnapshot;
use zeta_bft_status::step_names::StepNames;
use zeta_bft_status::tracker::ProblemTracker;
use zeta_bft_untrusted::mask::mask_lines;

/// Maximum sleep when no input arrives.
const MAX_SLEEP: Duration = Duration::from_secs(1);
/// Minimum sleep, to avoid a busy loop on a missed deadline.
const MIN_SLEEP: Duration = Duration::from_millis(1);
/// How many times the engine sleeps for [`MIN_SLEEP`] before it treats a challenge as unanswered. Each sleep lets the
/// socket tasks run, so that they can deliver an answer that has already arrived.
const DELIVERY_TURNS: u32 = 5;
/// Minimum time between two snapshots for the observer.
const GAUGE_INTERVAL: Duration = Duration::from_secs(1);
/// How often gauges and `Watch` streams are refreshed when no input arrives. They can change without input, as when a
/// heartbeat becomes overdue.
const REFRESH_INTERVAL: Duration = Duration::from_secs(3);
/// How long episode updates to the agents may be held back while a repair starts. The start changes every subject's
/// episode. If the agents verified all those updates at once, they would take CPU time from the repair. The delay is
/// safe, because votes on an outdated episode are ignored.
const EPISODE_DELAY: Duration = Duration::from_millis(50);

/// Everything that the engine needs besides the warden's state machine.
pub(super) struct EngineParts<B> {
    pub(super) committee: Committee,
    pub(super) backend: Arc<B>,
    /// Where the observer reads the engine's state.
    pub(super) snapshots: watch::Sender<Option<Arc<EngineSnapshot>>>,
    /// `None` if the journal is damaged; nothing is written then.
    pub(super) journal: Option<JournalThread>,
    /// Bytes that may still be written before the warden restarts to compact the journal.
    pub(super) bytes_until_compaction: u64,
    pub(super) receipts: Receipts,
    pub(super) synced_head: JournalHead,
    pub(super) metrics: WardenMetrics,
    pub(super) health: DaemonHealth,
    /// The channel on which the journal thread and spawned tasks return their results.
    pub(super) task_results: (mpsc::UnboundedSender<WardenInput>, mpsc::UnboundedReceiver<WardenInput>),
    /// Processes whose calls the warden recently refused. They may have missed a challenge, so their silence is no
    /// evidence of a hang.
    pub(super) refused_processes: RefusedProcesses,
    pub(super) tracker: ProblemTracker,
    pub(super) forecasts: watch::Receiver<Forecasts>,
    pub(super) outages: OutageKeeper,
}

/// The warden's event loop. It owns the protocol core, feeds it inputs and carries out its effects.
pub(super) struct Engine<B> {
    core: Warden<Proto>,
    parts: EngineParts<B>,
    /// The records among the effects that are being carried out. They go to the journal thread together.
    unwritten_records: Vec<PendingRecord>,
    /// The repairs whose result has not arrived yet.
    actions: JoinSet<(Attempt, Result<ActReport, BackendError>)>,
    subscribers: Subscribers,
    timelines: Timelines,
    /// The event in the newest receipt, if that receipt is about a runbook.
    runbook_event: Option<RunbookEventKind>,
    /// The callers that wait for an answer from the core.
    waiting_callers: BTreeMap<ReplyTo, oneshot::Sender<WardenAnswer>>,
    suspend: SuspendWatch,
    /// The sequence number of the journal record of this warden's start, until that record is on disk.
    unsynced_boot_seq: Option<u64>,
    /// Whether the journal record of this warden's start has been synced to disk.
    is_boot_record_synced: bool,
    /// The subjects whose unit state is currently known from systemd. The warden is not ready while this is empty.
    subjects_with_unit_state: BTreeSet<SubjectName>,
    /// When the observer last got a snapshot.
    status_published_at: Timestamp,
    /// When the core last got an input.
    stepped_at: Timestamp,
    /// The same moment in Unix milliseconds, which is the time of that step's receipts.
    stepped_ms: u64,
    /// Whether the state changed since watchers were last notified.
    has_changed: bool,
    notified_at: Timestamp,
    /// Episode updates to the agents are delayed while a repair starts. This is the deadline for sending them.
    release_episodes_at: Option<Timestamp>,
}

impl<B: Backend> Engine<B> {
    /// Wraps a new core and carries out its initial effects.
    pub(super) fn new(core: Warden<Proto>, initial_effects: Vec<WardenEffect>, parts: EngineParts<B>) -> Self {
        let mut engine = Self {
            core,
            timelines: Timelines::new(parts.committee.policy.subjects.keys().cloned()),
            parts,
            unwritten_records: Vec::new(),
            actions: JoinSet::new(),
            subscribers: Subscribers::default(),
            waiting_callers: BTreeMap::new(),
            suspend: SuspendWatch::begin(),
            unsynced_boot_seq: None,
            runbook_event: None,
            is_boot_record_synced: false,
            subjects_with_unit_state: BTreeSet::new(),
            status_published_at: Timestamp::ZERO,
            stepped_at: clock::now(),
            stepped_ms: clock::unix_ms(),
            has_changed: true,
            notified_at: Timestamp::ZERO,
            release_episodes_at: None,
        };
        for input in engine.apply_effects(initial_effects) {
            engine.step(input);
        }
        engine
    }

    /// Runs until `shutdown` completes, the systemd watch ends, or the journal needs compacting. Then flushes the
    /// journal.
    pub(super) async fn run(mut self, mut inbox: Inbox, shutdown: impl Future<Output = ()>) -> Result<(), EngineError> {
        let mut units = self.parts.backend.watch();
        let mut watchdog = Watchdog::begin();
        if self.parts.journal.is_none() {
            // Report ready despite the damaged journal, so that systemd does not kill the warden. It keeps running to
            // tell the operator why repairs are paused.
            notify(&[sd_notify::NotifyState::Ready]);
        }

        tokio::pin!(shutdown);
        let ended = loop {
            watchdog.feed();
            self.publish_status();

            let sleep_time = self.sleep_time();
            let mut earlier_inputs = Vec::new();
            let mut submissions = Vec::new();
            let input = tokio::select! {
                biased;
                () = &mut shutdown => break Ok(()),
                Some(input) = self.parts.task_results.1.recv() => {
                    earlier_inputs = take_answers_due_before(&input, &mut inbox.answers);
                    Some(input)
                }
                Some(Ok((attempt, result))) = self.actions.join_next() => Some(action_result_to_input(attempt, result)),
                event = units.recv() => match event {
                    Some(BackendEvent::Unit(subject, state)) => {
                        self.track_unit(&subject, state.is_some());
                        let context = self.parts.backend.context(&subject);
                        earlier_inputs.push(WardenInput::UnitContextRead { subject: subject.clone(), context });
                        Some(WardenInput::UnitChanged { subject, state })
                    }
                    Some(BackendEvent::Stopping(stopping)) => Some(WardenInput::SystemStopping(stopping)),
                    None => break Err(EngineError::WatchEnded),
                },
                Some(answer) = inbox.answers.recv() => Some(answer),
                1.. = inbox.statements.recv_many(&mut submissions, STATEMENT_QUEUE_CAPACITY) => {
                    Some(WardenInput::Submissions(submissions))
                }
                Some(call) = inbox.calls.recv() => self.handle_call(call),
                Ok(()) = self.parts.forecasts.changed() => {
                    self.status_published_at = Timestamp::ZERO;
                    None
                }
                () = tokio::time::sleep(sleep_time) => {
                    self.has_changed = true;
                    Some(WardenInput::Timer)
                }
            };

            self.report_resume_from_suspend();
            for input in earlier_inputs.into_iter().chain(input) {
                self.step(input);
            }
            self.run_timer_if_due();

            if self.release_episodes_at.take_if(|deadline| *deadline <= clock::now()).is_some() {
                self.subscribers.release_episodes();
            }
            if std::mem::take(&mut self.has_changed)
                || self.stepped_at.saturating_since(self.notified_at) >= REFRESH_INTERVAL
            {
                self.notified_at = clock::now();
                inbox.state_changed.send_replace(());
                self.record_health();
            }
            if self.parts.bytes_until_compaction == 0 && self.is_idle() {
                break Err(EngineError::JournalGrown);
            }
        };

        self.parts.outages.close();
        if let Some(journal) = self.parts.journal.take() {
            journal.finish();
        }
        ended
    }

    /// Passes each subject's health to the log of outages. This runs after every change, because an outage can be over
    /// before the next update of the status.
    fn record_health(&mut self) -> facts::WardenFacts {
        let facts = self.core.facts_with_forecasts(&self.parts.forecasts.borrow());
        self.parts.outages.log.observe(ClockReading { boot: self.stepped_at, unix_ms: self.stepped_ms }, &facts);
        facts
    }

    /// Tells the core about a suspend, before it sees the time that has passed.
    fn report_resume_from_suspend(&mut self) {
        if self.suspend.resumed() {
            info!("the node resumed from suspend");
            self.step(WardenInput::Resumed);
        }
    }

    /// Whether no repair is running or about to start.
    fn is_idle(&self) -> bool {
        use StateName::{Frozen, Healthy, Held, Operator, Suspect};
        let view = self.core.view(clock::now());
        view.subjects.iter().all(|subject| matches!(subject.state, Healthy | Suspect | Frozen | Held | Operator))
    }

    /// How long the engine may sleep before its next deadline.
    fn sleep_time(&self) -> Duration {
        let deadline = self.core.next_deadline().into_iter().chain(self.release_episodes_at).min();
        deadline.map_or(MAX_SLEEP, |at| at.saturating_since(clock::now())).clamp(MIN_SLEEP, MAX_SLEEP)
    }

    /// Sends the core a timer input if one is due, so that a steady stream of inputs or queries cannot delay a deadline
    /// or a wall-clock update.
    fn run_timer_if_due(&mut self) {
        let now = clock::now();
        let has_deadline_passed = self.core.next_deadline().is_some_and(|at| at <= now);
        if has_deadline_passed || now.saturating_since(self.stepped_at) >= MAX_SLEEP {
            self.step(WardenInput::Timer);
        }
    }

    /// Feeds `input` to the core and carries out the effects. Inputs that result from those at once are fed in turn.
    fn step(&mut self, input: WardenInput) {
        let mut pending = VecDeque::from([input]);
        while let Some(input) = pending.pop_front() {
            if let WardenInput::Synced(head) = &input {
                self.on_synced(*head);
            }
            if matches!(input, WardenInput::Acted { .. }) && self.release_episodes_at.take().is_some() {
                self.subscribers.release_episodes();
            }

            self.stepped_at = clock::now();
            self.stepped_ms = clock::unix_ms();
            let input = self.excuse_if_refused(input);
            // The core acts on a stored input only with the next input, so add a timer. A unit's context needs none,
            // because the unit's state follows it.
            if input.is_only_stored() && !matches!(input, WardenInput::UnitContextRead { .. }) {
                pending.push_back(WardenInput::Timer);
            }

            let is_routine = matches!(input, WardenInput::Submissions(_) | WardenInput::Timer);
            let version_before = self.core.status_version();
            let effects = self.core.step(self.stepped_at, self.stepped_ms, input);
            self.has_changed |= !is_routine || !effects.is_empty() || version_before != self.core.status_version();
            pending.extend(self.apply_effects(effects));
        }
    }

    /// Replaces the CPU reading that would declare a process hung with `ChallengeUnanswerable`, if that process has no
    /// challenge stream because the warden has refused its connection. Any other input is returned unchanged.
    fn excuse_if_refused(&self, input: WardenInput) -> WardenInput {
        if let WardenInput::CpuRead { nonce, .. } = input
            && let Some((_, pid)) = self.core.timed_out_challenge_target(nonce)
            && !self.subscribers.has_challenge_stream(pid)
            && self.parts.refused_processes.was_refused_recently(pid, self.stepped_at)
        {
            return WardenInput::ChallengeUnanswerable { nonce };
        }
        input
    }

    /// Notes that the journal is on disk up to `head`. The warden becomes ready once that includes its boot record.
    fn on_synced(&mut self, head: JournalHead) {
        self.parts.synced_head = head;
        if self.unsynced_boot_seq.is_some_and(|seq| seq <= head.seq) {
            self.unsynced_boot_seq = None;
            self.is_boot_record_synced = true;
            self.update_readiness();
            notify(&[sd_notify::NotifyState::Ready]);
            info!(seq = head.seq, "warden ready");
        }
    }

    /// Notes whether the state of the subject's unit is known, and updates `/ready` if that has changed.
    fn track_unit(&mut self, subject: &SubjectName, is_known: bool) {
        let changed = if is_known {
            self.subjects_with_unit_state.insert(subject.clone())
        } else {
            self.subjects_with_unit_state.remove(subject)
        };
        if changed && self.is_boot_record_synced {
            self.update_readiness();
        }
    }

    /// Updates `/ready`. The warden cannot repair, and so is not ready, without unit states or a writable journal.
    fn update_readiness(&self) {
        if let Some(text) = self.core.journal_trouble() {
            self.parts.health.not_ready(text);
        } else if self.subjects_with_unit_state.is_empty() {
            self.parts.health.not_ready("no unit state from the service manager; repairs wait for it");
        } else {
            self.parts.health.ready();
        }
    }

    /// Carries out the effects in order, and sends their records to the journal as one batch. Returns the inputs that
    /// are available at once.
    fn apply_effects(&mut self, effects: Vec<WardenEffect>) -> Vec<WardenInput> {
        let inputs = effects.into_iter().filter_map(|effect| self.apply_effect(effect)).collect();
        if let Some(journal) = &self.parts.journal {
            journal.append_all(std::mem::take(&mut self.unwritten_records));
        }
        inputs
    }

    /// Carries out an effect. Returns the resulting input, if it is available at once. Slow work is spawned, and its
    /// result arrives later.
    fn apply_effect(&mut self, effect: WardenEffect) -> Option<WardenInput> {
        match effect {
            WardenEffect::Append { seq, previous, record, encoded } => {
                self.queue_record(PendingRecord { seq, previous, encoded }, &record)
            }
            WardenEffect::Publish { subject, episode } => self.subscribers.publish(subject, episode),
            WardenEffect::PublishReceipt(receipt) => {
                self.subscribers.broadcast(&receipt);
                self.parts.receipts.insert(receipt);
            }
            WardenEffect::ForwardStatement(statement) => self.subscribers.broadcast(&statement),
            WardenEffect::Reply { to, answer } => {
                if let Some(caller) = self.waiting_callers.remove(&to) {
                    // Ignore the error if the caller has disconnected.
                    let _ = caller.send(answer);
                }
            }
            WardenEffect::Challenge { pid, nonce } => {
                let is_queued = self.subscribers.challenge(pid, nonce);
                debug!(pid, heard = is_queued, "challenged");
            }
            WardenEffect::ReadCpu { pid, nonce, hear_out: false } => {
                return Some(WardenInput::CpuRead { nonce, reading: cpu::read_main_thread(pid) });
            }
            WardenEffect::ReadCpu { pid, nonce, hear_out: true } => self.spawn_for_input(async move {
                // A challenge answer may have arrived in time but still be unread, because after CPU starvation timers
                // and sockets become ready together. Sleep briefly a few times, so that the socket tasks can deliver it
                // first.
                for _ in 0..DELIVERY_TURNS {
                    tokio::time::sleep(MIN_SLEEP).await;
                }
                WardenInput::CpuRead { nonce, reading: cpu::read_main_thread(pid) }
            }),
            WardenEffect::Reread { attempt, subject } => {
                let backend = Arc::clone(&self.parts.backend);
                self.spawn_for_input(async move {
                    let state = backend.read(&subject).await;
                    let state =
                        state.inspect_err(|error| warn!(%subject, %error, "cannot recheck the unit before the repair"));
                    WardenInput::Reread { attempt, state: state.ok() }
                });
            }
            WardenEffect::Act(permit) => self.spawn_action(permit),
            WardenEffect::Event(event) => self.on_event(&event),
        }
        None
    }

    /// Adds a record to the next batch for the journal. A receipt also updates the receipts in memory and, for a
    /// runbook, the timeline and the record of outages.
    fn queue_record(&mut self, pending: PendingRecord, record: &Record) {
        let seq = pending.seq;
        match record {
            Record::Boot { .. } => self.unsynced_boot_seq = Some(seq),
            Record::Receipt(receipt) => {
                self.parts.receipts.insert(receipt.clone());
                let runbook = RunbookRecord::new(receipt, None);
                self.runbook_event = runbook.as_ref().map(|record| record.event);
                if let Some(record) = runbook
                    && record.event != RunbookEventKind::Checkpoint
                {
                    info!(subject = %record.receipt.subject, episode = %record.receipt.episode, "{}", record.headline());
                    self.timelines.on_runbook(&record);
                    self.parts.outages.on_runbook(self.stepped_ms, &record);
                }
            }
            _ => {}
        }

        if self.parts.journal.is_none() {
            // The record is never reported as synced, so the core never runs an effect that depends on it.
            error!(seq, "record not written: the journal is damaged");
            return;
        }
        self.parts.bytes_until_compaction =
            self.parts.bytes_until_compaction.saturating_sub(pending.encoded.len() as u64);
        self.unwritten_records.push(pending);
    }

    /// Starts the permitted repair in a task of `actions`, which logs a failure and returns the result.
    fn spawn_action(&mut self, permit: ActionPermit) {
        let attempt = permit.attempt();
        let subject = permit.subject().clone();
        let action = permit.action().kind();
        info!(%subject, episode = %attempt.episode, rung = attempt.rung.0, round = attempt.round.0, %action, "acting");
        let backend = Arc::clone(&self.parts.backend);
        self.actions.spawn(async move {
            let result = backend.act(permit).await;
            match &result {
                Err(error) if is_outcome_unknown(error) => {
                    warn!(%subject, %action, %error, "the action's result is unknown")
                }
                Err(error) => warn!(%subject, %action, %error, "the action failed"),
                Ok(_) => {}
            }
            (attempt, result)
        });
    }

    /// Passes an event from the core to the metrics, the timelines and the log.
    fn on_event(&mut self, event: &WardenEvent) {
        // For a runbook, only update the repair metric, because its receipt has already been logged and added to the
        // timeline. An undo does not count as a repair.
        if let (WardenEvent::Repaired { subject, action, outcome, .. }, Some(kind)) = (event, self.runbook_event) {
            if kind == RunbookEventKind::Step {
                self.parts.metrics.count_repair([subject.as_str(), action.as_str(), outcome.as_str()]);
            }
            return;
        }

        self.parts.metrics.record_event(event);
        self.parts.outages.log.on_event(self.stepped_at, event);
        let step = self.finished_step_entry(event);
        self.timelines.record_event(clock::unix_ms(), event, step.as_ref().map(|step| step.action.as_str()));
        if let (WardenEvent::Repaired { outcome, .. }, Some(step)) = (event, &step) {
            let log = &mut self.parts.outages.log;
            log.add_repair(self.stepped_ms, &step.subject, &step.action, *outcome, &step.episode, Some(step.seq));
        }
        if matches!(event, WardenEvent::StateChanged { to: StateName::Acting, .. }) {
            self.release_episodes_at.get_or_insert(self.stepped_at + EPISODE_DELAY);
            self.subscribers.hold_back_episodes();
        }

        match event {
            WardenEvent::StateChanged { subject, from, to, episode, reason } => match (from, to) {
                // Debug level only: one faulty agent can cause this change with every heartbeat.
                (StateName::Healthy, StateName::Suspect) | (StateName::Suspect, StateName::Healthy) => {
                    debug!(%subject, %from, %to, %episode, reason = reason.as_str(), "state changed");
                }
                _ => info!(%subject, %from, %to, %episode, reason = reason.as_str(), "state changed"),
            },
            WardenEvent::Rejected { reason, persona } => {
                debug!(%reason, persona = persona.as_ref().map(|p| p.as_str()), "statement rejected");
            }
            WardenEvent::VoteCounted { subject, persona, kind } => debug!(%subject, %persona, kind, "vote counted"),
            WardenEvent::SessionOpened { persona, incarnation } => info!(%persona, %incarnation, "session opened"),
            WardenEvent::Refused { subject, reason } => info!(%subject, reason, "repair refused"),
            WardenEvent::Repaired { subject, action, outcome, took, detection } => {
                let took_ms = took.as_millis();
                let detection_ms = detection.as_millis();
                info!(%subject, %action, %outcome, took_ms, detection_ms, "repair finished");
            }
            WardenEvent::ProbationEnded { subject, has_helped } => info!(%subject, has_helped, "step judged"),
            WardenEvent::Equivocated { persona } => {
                error!(%persona, "agent signed two conflicting statements and is quarantined")
            }
        }
    }

    /// The history entry of the step whose end `event` reports, with the step's display name. It is the subject's
    /// newest receipt, because the core appends that just before the event.
    fn finished_step_entry(&self, event: &WardenEvent) -> Option<HistoryEntry> {
        let WardenEvent::Repaired { subject, .. } = event else { return None };
        let entry = inspect::receipts::newest_entry(&self.parts.receipts, subject)?;
        Some(StepNames::new(&self.parts.committee.policy).with_display_name(entry))
    }

    /// Runs `work` in a task of its own, and feeds its result to the core.
    fn spawn_for_input(&self, work: impl Future<Output = WardenInput> + Send + 'static) {
        let returns = self.parts.task_results.0.clone();
        tokio::spawn(async move {
            // If the engine has stopped, the result is lost. The next warden finds the unfinished repair in the
            // journal.
            let _ = returns.send(work.await);
        });
    }

    /// Serves a request from the mailbox. Returns the input for the core, if the request leads to one.
    fn handle_call(&mut self, call: EngineCall) -> Option<WardenInput> {
        match call {
            // Skip the request: its caller has timed out and does not expect it to take effect.
            EngineCall::Ask { answer, .. } if answer.is_closed() => {}
            EngineCall::Ask { to, input, answer } => {
                self.waiting_callers.retain(|_, caller| !caller.is_closed());
                self.waiting_callers.insert(to, answer);
                return Some(input);
            }
            EngineCall::Query(query) => {
                let now = clock::now();
                query(&WardenSnapshot {
                    view: self.core.view(now),
                    now,
                    receipts: &self.parts.receipts,
                    durable: self.parts.synced_head.seq,
                    timelines: &self.timelines,
                });
            }
            EngineCall::Snapshot(query) => query(&mut || self.snapshot_with_receipts()),
            EngineCall::Core(call) => {
                call(&self.core);
                self.has_changed = true;
                return Some(WardenInput::Timer);
            }
            EngineCall::Paged { topic, headline } => {
                self.parts.outages.on_page(&topic);
                if let Some(subject) = topic.subject.and_then(|name| SubjectName::new(&name).ok()) {
                    self.timelines.add_page(&subject, clock::unix_ms(), topic.cause.as_str(), headline.into());
                }
            }
            EngineCall::Watch { agent, watcher } => self.subscribers.watch(agent, watcher),
            EngineCall::OpenChallenges { pid, stream } => self.subscribers.open_line(pid, stream),
        }
        None
    }

    /// What the problem list needs of this moment. `last_action` finds a subject's newest repair.
    fn snapshot(
        &self,
        facts: facts::WardenFacts,
        last_action: impl Fn(&SubjectName) -> Option<ActionView>,
    ) -> CoreSnapshot {
        let now = clock::now();
        let state = self.core.view(now);
        let view = inspect::view_without_status(&state, self.parts.committee.view_context(now), last_action);
        CoreSnapshot::new(now, view, state, facts, &self.parts.outages.log).with_details_of(&self.core)
    }

    /// A snapshot for a query, which also shows the newest receipts that are on disk.
    fn snapshot_with_receipts(&mut self) -> CoreSnapshot {
        let facts = self.record_health();
        let receipts = &self.parts.receipts;
        let durable = self.parts.synced_head.seq;

        let mut snapshot = self.snapshot(facts, |subject| inspect::receipts::last_action(receipts, durable, subject));
        snapshot.results.newest_runbook_receipt = inspect::receipts::newest_runbook_receipt_seq(receipts, durable);
        snapshot
    }

    /// Passes a snapshot to the observer, and has the record of outages written. It does so only after a change, and at
    /// most once per [`GAUGE_INTERVAL`].
    fn publish_status(&mut self) {
        let now = clock::now();
        let is_unchanged = self.notified_at < self.status_published_at;
        let is_too_soon = now.saturating_since(self.status_published_at) < GAUGE_INTERVAL;
        if is_unchanged || is_too_soon {
            return;
        }

        self.status_published_at = now;
        if self.is_boot_record_synced {
            self.update_readiness();
        }
        let facts = self.record_health();
        self.parts.outages.publish(&self.parts.tracker, &self.parts.metrics);

        let core = self.snapshot(facts, |_| None);
        let unavailable_reason = self.core.unavailable_reason();
        self.parts.snapshots.send_replace(Some(Arc::new(EngineSnapshot { core, unavailable_reason })));
    }
}

/// Turns a repair's result into an input. Its text goes into receipts and pages, so it is masked here.
fn action_result_to_input(attempt: Attempt, result: Result<ActReport, BackendError>) -> WardenInput {
    let masked = |error: BackendError| mask_lines(&error.to_string());
    let action_error = match result {
        Ok(ActReport { output }) => return WardenInput::Acted { attempt, result: Ok(()), output: mask_lines(&output) },
        Err(error) if is_outcome_unknown(&error) => return WardenInput::ResultLost { attempt, why: masked(error) },
        Err(error @ BackendError::Untouched(_)) => ActionError::Untouched(masked(error)),
        Err(error @ BackendError::NotAsked(_)) => ActionError::NotAsked(masked(error)),
        Err(error) => ActionError::Failed(masked(error)),
    };
    WardenInput::Acted { attempt, result: Err(action_error), output: String::new() }
}

/// Dequeues the challenge answers that must be processed before `input`. This matters only for a CPU reading,
/// which makes the core decide whether a challenge went unanswered. Only answers that are already queued are taken, so
/// that a flood cannot delay the reading.
fn take_answers_due_before(input: &WardenInput, answers: &mut mpsc::Receiver<WardenInput>) -> Vec<WardenInput> {
    if !matches!(input, WardenInput::CpuRead { .. }) {
        return Vec::new();
    }

    let queued = answers.len();
    (0..queued).map_while(|_| answers.try_recv().ok()).collect()
}

/// Why the engine stopped without being asked to.
#[derive(Debug, thiserror::Error)]
pub enum EngineError {
    /// The backend's stream of unit states ended.
    #[error("lost the connection to the service manager")]
    WatchEnded,
    /// The journal needs compacting, which happens only at startup.
    #[error("the journal reached its size limit; the warden exits and compacts it after its restart")]
    JournalGrown,
}

#[cfg(test)]
mod tests;
