//! The agent's event loop. It owns the protocol core (`Agent`), passes inputs to it, carries out its effects and
//! runs its timers. It also answers the warden's challenges.
//!
//! Inputs are taken in the priority order of `mailbox`.

use super::connections::{ConnectionChange, ConnectionLogLimiter};
use super::delay::{DelayedStatements, StatementBatch};
use super::lateness::LatenessReporter;
use super::mailbox::{EventReceiver, LoopMessage};
use super::observers::Observers;
use super::outbox::{PeerConnection, WardenConnection};
use super::pace::PingPace;
use super::peers::{self, AgentContext};
use super::pulses::PulseExchange;
use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;
use tokio::sync::{mpsc, watch};
use tracing::{debug, error, info, warn};
use zeta_bft_backend::alarm::Alarm;
use zeta_bft_backend::suspend::SuspendWatch;
use zeta_bft_backend::watchdog::Watchdog;
use zeta_bft_core::protocol::agent::{Agent, AgentEffect, AgentEvent, AgentInput};
use zeta_bft_core::protocol::codec::StatementCodec;
use zeta_bft_core::protocol::evidence::Verdict;
use zeta_bft_core::protocol::statement::Envelope;
use zeta_bft_core::protocol::types::{Nonce, PersonaId, SubjectName, Timestamp};
use zeta_bft_host::clock;
use zeta_bft_host::service_manager::set_status;
use zeta_bft_net::http::DaemonHealth;
use zeta_bft_net::v1;
use zeta_bft_net::v1::submit_request::Submission;
use zeta_bft_status::problems::slowness;

const GAUGE_INTERVAL: Duration = Duration::from_secs(1);

/// The protocol core and its connections.
pub(super) struct EventLoop<C: StatementCodec> {
    machine: Agent<C>,
    context: Arc<AgentContext>,
    warden: Option<WardenConnection>,
    /// Each peer's current connection, with a serial number that is higher for newer connections.
    peers: BTreeMap<PersonaId, (u64, PeerConnection)>,
    change_log: ConnectionLogLimiter,
    pulses: Option<PulseExchange>,
    pace: PingPace,
    lateness: LatenessReporter,
    delayed: DelayedStatements,
    /// The protocol core's next deadline.
    core_deadline: Timestamp,
    observer_challenges: BTreeMap<SubjectName, mpsc::Sender<Nonce>>,
    health: DaemonHealth,
    receipts: watch::Sender<Option<Envelope>>,
    last_heartbeats: BTreeMap<PersonaId, Timestamp>,
    gauges_updated_at: Timestamp,
    suspend: SuspendWatch,
    /// The systemd watchdog. This loop pings it, so systemd restarts the agent if the loop hangs.
    watchdog: Watchdog,
}

impl<C: StatementCodec> EventLoop<C> {
    pub(super) fn new(
        machine: Agent<C>,
        context: Arc<AgentContext>,
        observers: Observers,
        health: DaemonHealth,
        receipts: watch::Sender<Option<Envelope>>,
    ) -> Self {
        let now = clock::now();
        health.not_ready("no session with the warden");
        Self {
            pulses: PulseExchange::create(&context),
            pace: observers.pace,
            lateness: LatenessReporter::new(slowness::report_path(&context.paths, &context.me)),
            delayed: DelayedStatements::new(context.policy.timing.heartbeat),
            core_deadline: now,
            machine,
            context,
            warden: None,
            peers: BTreeMap::new(),
            change_log: ConnectionLogLimiter::default(),
            observer_challenges: observers.challenges,
            health,
            receipts,
            last_heartbeats: BTreeMap::new(),
            gauges_updated_at: now,
            suspend: SuspendWatch::begin(),
            watchdog: Watchdog::begin(),
        }
    }

    /// Runs the event loop. Never returns.
    pub(super) async fn run(mut self, mut receiver: EventReceiver) {
        let mut alarm = Alarm::new();
        loop {
            let wake_at =
                self.delayed.delay_end().map_or(self.core_deadline, |delayed| delayed.min(self.core_deadline));
            let message = receiver.next(alarm.sleep_until(wake_at)).await;
            self.report_resume_from_suspend();
            if let Some(message) = message {
                self.handle_message(message);
            }
            self.run_timer_if_due();
            self.send_due_statements();
            self.update_gauges();
            self.watchdog.feed();
        }
    }

    fn handle_message(&mut self, message: LoopMessage) {
        match message {
            LoopMessage::Input(input) => self.step(input),
            LoopMessage::Challenge { nonce, replies } => {
                if replies.try_send(v1::ChallengeReply { nonce: nonce.0.to_vec() }).is_err() {
                    warn!("cannot answer a challenge: the queue to the warden is full");
                }
            }
            LoopMessage::WardenUp { nonce, connection } => {
                self.warden = Some(connection);
                self.delayed.drop_warden_heartbeats();
                self.step(AgentInput::WardenConnected { nonce });
            }
            LoopMessage::WardenDown => {
                if self.warden.take().is_some() {
                    self.health.not_ready("no session with the warden");
                    self.step(AgentInput::WardenLost);
                }
            }
            LoopMessage::PeerChanges(changes) => {
                for (peer, change) in changes {
                    self.apply_connection_change(peer, change);
                }
            }
            LoopMessage::Fetch { author, session_key, seq, answer } => {
                answer.send(|| self.machine.stored_statement(&author, &session_key, seq));
            }
            LoopMessage::View(answer) => answer.send(|| self.machine.view()),
        }
    }

    /// Stores a peer's new connection or removes its closed one, and tells the protocol core. A connection that is
    /// replaced counts as lost. A close is ignored if the peer already has a newer connection.
    fn apply_connection_change(
        &mut self,
        persona: PersonaId,
        ConnectionChange { number, connection }: ConnectionChange,
    ) {
        if let Some(connection) = connection {
            if let Some(suppressed) = self.change_log.admit_line(&persona, clock::now()) {
                info!(peer = %persona, unsaid = suppressed, "peer connected");
            }
            if self.peers.insert(persona.clone(), (number, connection)).is_some() {
                self.step(AgentInput::PeerLost(persona.clone()));
            }
            self.step(AgentInput::PeerConnected(persona));
        } else if self.peers.get(&persona).is_some_and(|(current, _)| *current <= number) {
            if let Some(suppressed) = self.change_log.admit_line(&persona, clock::now()) {
                info!(peer = %persona, unsaid = suppressed, "peer disconnected");
            }
            self.peers.remove(&persona);
            if let Some(pulses) = &mut self.pulses {
                pulses.on_peer_disconnect(&persona);
            }
            self.step(AgentInput::PeerLost(persona));
        }
    }

    /// Runs the protocol core's timer if it is due. Called after every input, so that a stream of inputs cannot starve
    /// the timer.
    fn run_timer_if_due(&mut self) {
        if self.core_deadline <= clock::now() {
            self.step(AgentInput::Timer);
        }
    }

    fn report_resume_from_suspend(&mut self) {
        if self.suspend.resumed() {
            info!("the node resumed from suspend");
            self.step(AgentInput::Resumed);
        }
    }

    /// Passes `input` to the protocol core, and applies its effects. If the core's timer is due, the pulse files are
    /// exchanged first.
    fn step(&mut self, input: AgentInput) {
        let mut now = clock::now();
        if self.core_deadline <= now
            && let Some(pulses) = &mut self.pulses
        {
            for fetch in pulses.exchange(&mut self.machine, &self.context, self.peers.keys()) {
                self.apply_effect(fetch);
            }
            now = clock::now();
        }

        let from_peer = matches!(input, AgentInput::FromPeer { .. });
        self.lateness.record_delay(now, now.saturating_since(self.core_deadline));
        let effects = self.machine.step(now, input);
        self.pace.set_idle(self.machine.is_idle(now));
        self.pace.set_slow(self.machine.is_slow());

        for effect in effects {
            if let AgentEffect::Event(AgentEvent::VerdictChanged(verdict)) = &effect {
                self.pace.record_verdict(verdict);
                self.delayed.start_delay(now);
            }
            self.apply_effect(effect);
        }
        if from_peer && let Some(pulses) = &mut self.pulses {
            pulses.publish_heads(&self.machine);
        }

        // A deadline in the past means "at once", so lateness counts from now.
        self.core_deadline = self.machine.next_deadline().unwrap_or(now + GAUGE_INTERVAL).max(now);
    }

    fn send_due_statements(&mut self) {
        let StatementBatch { to_peers, to_warden } = self.delayed.take_due(clock::now());
        for statement in to_warden {
            self.submit_to_warden(Submission::Statement((&statement).into()));
        }
        for statement in to_peers {
            self.peers.values().for_each(|(_, peer)| peer.send(&statement));
        }
    }

    fn submit_to_warden(&self, submission: Submission) {
        if let Some(warden) = &self.warden {
            warden.submit(submission);
        }
    }

    fn apply_effect(&mut self, effect: AgentEffect) {
        match effect {
            AgentEffect::RequestSession(request) => {
                if let Some(warden) = &self.warden {
                    warden.request_session(request);
                }
            }
            AgentEffect::ToWarden(statement) => {
                if let Some(statement) = self.delayed.push_for_warden(statement) {
                    self.submit_to_warden(Submission::Statement((&statement).into()));
                }
            }
            AgentEffect::ProofToWarden(proof) => self.submit_to_warden(Submission::Proof((&proof).into())),
            AgentEffect::ReceiptToWarden(receipt) => self.submit_to_warden(Submission::Receipt((&receipt).into())),
            AgentEffect::Broadcast(statement) => self.delayed.push_for_peers(statement),
            AgentEffect::BroadcastProof(proof) => self.peers.values().for_each(|(_, peer)| peer.send_proof(&proof)),
            AgentEffect::ProofToPeer(persona, proof) => {
                if let Some((_, peer)) = self.peers.get(&persona) {
                    peer.send_proof(&proof);
                }
            }
            AgentEffect::ToPeer(persona, statement) => {
                if let Some((_, peer)) = self.peers.get(&persona) {
                    peer.send(&statement);
                }
            }
            AgentEffect::Fetch { from, author, session_key, seq } => {
                debug!(peer = %from, %author, seq, "a peer names a different statement; fetching it");
                let session_key = session_key.0.to_vec();
                let request = v1::FetchRequest { session_key, seq, persona: author.to_string() };
                tokio::spawn(peers::fetch_statement(Arc::clone(&self.context), from, request));
            }
            AgentEffect::Observe { subject, challenge } => {
                let observer = self.observer_challenges.get(&subject);
                let is_queued = observer.is_some_and(|observer| observer.try_send(challenge).is_ok());
                if !is_queued {
                    debug!(%subject, "cannot recheck the subject now");
                }
            }
            AgentEffect::KeepReceipt(receipt) => drop(self.receipts.send_replace(Some(receipt))),
            AgentEffect::Event(event) => self.record_event(&event),
        }
    }

    /// Counts and logs an event of the protocol core. An opened session also makes the agent ready.
    fn record_event(&self, event: &AgentEvent) {
        self.context.metrics.on_event(event);
        match event {
            AgentEvent::SessionOpened => {
                self.health.ready();
                info!("session opened");
            }
            AgentEvent::Rejected { reason, from } => {
                debug!(%reason, from = from.as_ref().map(PersonaId::as_str), "statement rejected");
            }
            // On a slow node, log UP and UNKNOWN verdicts at debug level. They flip whenever the node stalls, and
            // logging each flip would add to the load.
            AgentEvent::VerdictChanged(attestation) if self.pace.is_slow() && attestation.verdict != Verdict::Down => {
                debug!(subject = %attestation.subject, verdict = %attestation.verdict, reason = %attestation.reason, "verdict changed");
            }
            AgentEvent::Abstains { reason: "self_unwell" } if self.pace.is_slow() => {}
            AgentEvent::Voted { is_renewal: true, .. } => {}
            AgentEvent::VerdictChanged(attestation) => {
                let class = attestation.class.map(|class| class.as_str());
                info!(subject = %attestation.subject, verdict = %attestation.verdict, class, reason = %attestation.reason, "verdict changed");
            }
            AgentEvent::Voted { subject, episode, kind, .. } => info!(%subject, %episode, kind, "voted"),
            AgentEvent::Equivocated { persona, first, second } => {
                error!(%persona, ?first, ?second, "agent signed two conflicting statements");
            }
            AgentEvent::EpisodeChanged { subject, state } => info!(%subject, %state, "episode changed"),
            AgentEvent::Abstains { reason } => warn!(reason, "this agent is not voting"),
        }
    }

    /// Updates the gauges and the unit's status text, at most once per [`GAUGE_INTERVAL`].
    fn update_gauges(&mut self) {
        let now = clock::now();
        if now.saturating_since(self.gauges_updated_at) < GAUGE_INTERVAL {
            return;
        }

        set_status(|| match (self.warden.is_some(), self.machine.abstention_reason()) {
            (false, _) | (_, Some("no_session")) => "not voting: no session with the warden".to_owned(),
            (true, Some(reason)) => format!("not voting: {}", reason.replace('_', " ")),
            (true, None) if self.peers.len() == 1 => "voting; 1 peer connected".to_owned(),
            (true, None) => format!("voting; {} peers connected", self.peers.len()),
        });
        self.gauges_updated_at = now;
        self.lateness.publish(now, self.machine.is_slow());

        let (overload_score, last_seen) = self.machine.health_and_last_seen();
        self.context.metrics.set_overload_score(overload_score);
        for (persona, at) in last_seen {
            if self.last_heartbeats.insert(persona.clone(), at) != Some(at) {
                self.context.metrics.record_peer_heartbeat(persona);
            }
        }
    }
}
