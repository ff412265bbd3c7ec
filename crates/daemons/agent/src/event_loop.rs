//! The agent's event loop. It owns the protocol core (`Agent`), passes inputs to it, carries out its effects and
//! runs its timers. It also answers the warden's challenges.
//!
//! Inputs are taken in the priority order of `mailbox`.

use super::connections::{Change, ChangeLog};
use super::delay::{Batch, Delayed};
use super::lateness::Lateness;
use super::mailbox::{EventReceiver, Message};
use super::observers::Observers;
use super::outbox::{PeerConnection, WardenConnection};
use super::pace::Pace;
use super::peers::{self, Gossip};
use super::pulses::Pulses;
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
use zeta_bft_net::http::Health;
use zeta_bft_net::v1;
use zeta_bft_net::v1::submit_request::Submission;
use zeta_bft_status::problems::slowness;

const GAUGE_INTERVAL: Duration = Duration::from_secs(1);

/// The protocol core and its connections.
pub(super) struct EventLoop<C: StatementCodec> {
    machine: Agent<C>,
    gossip: Arc<Gossip>,
    warden: Option<WardenConnection>,
    /// Each peer's current connection, with a serial number that is higher for newer connections.
    peers: BTreeMap<PersonaId, (u64, PeerConnection)>,
    change_log: ChangeLog,
    pulses: Option<Pulses>,
    pace: Pace,
    lateness: Lateness,
    delayed: Delayed,
    /// The protocol core's next deadline.
    due: Timestamp,
    observers: BTreeMap<SubjectName, mpsc::Sender<Nonce>>,
    health: Health,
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
        gossip: Arc<Gossip>,
        observers: Observers,
        health: Health,
        receipts: watch::Sender<Option<Envelope>>,
    ) -> Self {
        let now = clock::now();
        health.not_ready("no session with the warden");
        Self {
            pulses: Pulses::create(&gossip),
            pace: observers.pace,
            lateness: Lateness::new(slowness::file(&gossip.paths, &gossip.me)),
            delayed: Delayed::new(gossip.policy.timing.heartbeat),
            due: now,
            machine,
            gossip,
            warden: None,
            peers: BTreeMap::new(),
            change_log: ChangeLog::default(),
            observers: observers.challenges,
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
            let due = self.delayed.due().map_or(self.due, |delayed| delayed.min(self.due));
            let message = receiver.next(alarm.until(due)).await;
            self.notice_resume();
            if let Some(message) = message {
                self.take(message);
            }
            self.keep_deadline();
            self.send_delayed();
            self.update_gauges();
            self.watchdog.feed();
        }
    }

    fn take(&mut self, message: Message) {
        match message {
            Message::Input(input) => self.step(input),
            Message::Challenge { nonce, replies } => {
                if replies.try_send(v1::ChallengeReply { nonce: nonce.0.to_vec() }).is_err() {
                    warn!("cannot answer a challenge: the queue to the warden is full");
                }
            }
            Message::WardenUp { nonce, connection } => {
                self.warden = Some(connection);
                self.delayed.warden_changed();
                self.step(AgentInput::WardenConnected { nonce });
            }
            Message::WardenDown => {
                if self.warden.take().is_some() {
                    self.health.not_ready("no session with the warden");
                    self.step(AgentInput::WardenLost);
                }
            }
            Message::PeerChanges(changes) => {
                changes.into_iter().for_each(|(peer, change)| self.change_connection(peer, change))
            }
            Message::Fetch { author, session_key, seq, answer } => {
                answer.send(|| self.machine.held(&author, &session_key, seq));
            }
            Message::View(answer) => answer.send(|| self.machine.view()),
        }
    }

    fn change_connection(&mut self, persona: PersonaId, Change { number, connection }: Change) {
        if let Some(connection) = connection {
            if let Some(unsaid) = self.change_log.admit(&persona, clock::now()) {
                info!(peer = %persona, unsaid, "peer connected");
            }
            if self.peers.insert(persona.clone(), (number, connection)).is_some() {
                self.step(AgentInput::PeerLost(persona.clone()));
            }
            self.step(AgentInput::PeerConnected(persona));
        } else if self.peers.get(&persona).is_some_and(|(held, _)| *held <= number) {
            if let Some(unsaid) = self.change_log.admit(&persona, clock::now()) {
                info!(peer = %persona, unsaid, "peer disconnected");
            }
            self.peers.remove(&persona);
            if let Some(pulses) = &mut self.pulses {
                pulses.disconnected(&persona);
            }
            self.step(AgentInput::PeerLost(persona));
        }
    }

    /// Runs the protocol core's timer if it is due. Called after every input, so that a stream of inputs cannot starve
    /// the timer.
    fn keep_deadline(&mut self) {
        if self.due <= clock::now() {
            self.step(AgentInput::Timer);
        }
    }

    fn notice_resume(&mut self) {
        if self.suspend.resumed() {
            info!("the node resumed from suspend");
            self.step(AgentInput::Resumed);
        }
    }

    fn step(&mut self, input: AgentInput) {
        let mut now = clock::now();
        if let Some(pulses) = self.pulses.as_mut().filter(|_| self.due <= now) {
            for fetch in pulses.exchange(&mut self.machine, &self.gossip, self.peers.keys()) {
                self.carry_out(fetch);
            }
            now = clock::now();
        }
        let from_peer = matches!(input, AgentInput::FromPeer { .. });
        self.lateness.note(now, now.saturating_since(self.due));
        let effects = self.machine.step(now, input);
        self.pace.set_idle(self.machine.is_idle(now));
        self.pace.set_slow(self.machine.is_slow());
        for effect in effects {
            if let AgentEffect::Event(AgentEvent::VerdictChanged(verdict)) = &effect {
                self.pace.set_verdict(verdict);
                self.delayed.pause(now);
            }
            self.carry_out(effect);
        }
        if let Some(pulses) = self.pulses.as_mut().filter(|_| from_peer) {
            pulses.publish_heads(&self.machine);
        }
        // A deadline in the past means "at once", so lateness counts from now.
        self.due = self.machine.next_deadline().unwrap_or(now + GAUGE_INTERVAL).max(now);
    }

    fn send_delayed(&mut self) {
        let Batch { to_peers, to_warden } = self.delayed.take(clock::now());
        for statement in to_warden {
            self.submit(Submission::Statement((&statement).into()));
        }
        for statement in to_peers {
            self.peers.values().for_each(|(_, peer)| peer.send(&statement));
        }
    }

    fn submit(&self, submission: Submission) {
        if let Some(warden) = &self.warden {
            warden.submit(submission);
        }
    }

    fn carry_out(&mut self, effect: AgentEffect) {
        match effect {
            AgentEffect::RequestSession(request) => {
                if let Some(warden) = &self.warden {
                    warden.request_session(request);
                }
            }
            AgentEffect::ToWarden(statement) => {
                if let Some(statement) = self.delayed.push_for_warden(statement) {
                    self.submit(Submission::Statement((&statement).into()));
                }
            }
            AgentEffect::ProofToWarden(proof) => self.submit(Submission::Proof((&proof).into())),
            AgentEffect::ReceiptToWarden(receipt) => self.submit(Submission::Receipt((&receipt).into())),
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
                tokio::spawn(peers::fetch(Arc::clone(&self.gossip), from, request));
            }
            AgentEffect::Observe { subject, challenge } => {
                let asked = self.observers.get(&subject).map(|observer| observer.try_send(challenge));
                if !matches!(asked, Some(Ok(()))) {
                    debug!(%subject, "cannot recheck the subject now");
                }
            }
            AgentEffect::KeepReceipt(receipt) => drop(self.receipts.send_replace(Some(receipt))),
            AgentEffect::Event(event) => self.on_event(&event),
        }
    }

    fn on_event(&self, event: &AgentEvent) {
        self.gossip.metrics.on_event(event);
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
            AgentEvent::VerdictChanged(said) if self.pace.is_slow() && said.verdict != Verdict::Down => {
                debug!(subject = %said.subject, verdict = %said.verdict, reason = %said.reason, "verdict changed");
            }
            AgentEvent::Abstains { reason: "self_unwell" } if self.pace.is_slow() => {}
            // While the agent is idle, log votes only at debug level. Otherwise a lasting fault would fill the log with
            // renewed votes.
            AgentEvent::Voted { subject, episode, kind } if self.pace.is_idle() => {
                debug!(%subject, %episode, kind, "voted")
            }
            AgentEvent::VerdictChanged(said) => {
                let class = said.class.map(|class| class.as_str());
                info!(subject = %said.subject, verdict = %said.verdict, class, reason = %said.reason, "verdict changed");
            }
            AgentEvent::Voted { subject, episode, kind } => info!(%subject, %episode, kind, "voted"),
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
        set_status(|| match (self.warden.is_some(), self.machine.abstention()) {
            (false, _) | (_, Some("no_session")) => "not voting: no session with the warden".to_owned(),
            (true, Some(reason)) => format!("not voting: {}", reason.replace('_', " ")),
            (true, None) if self.peers.len() == 1 => "voting; 1 peer connected".to_owned(),
            (true, None) => format!("voting; {} peers connected", self.peers.len()),
        });
        self.gauges_updated_at = now;
        self.lateness.publish(now, self.machine.is_slow());
        let (health, alive) = self.machine.gauges();
        self.gossip.metrics.self_health(health);
        for (persona, at) in alive {
            if self.last_heartbeats.insert(persona.clone(), at) != Some(at) {
                self.gossip.metrics.peer_heartbeat(persona);
            }
        }
    }
}
