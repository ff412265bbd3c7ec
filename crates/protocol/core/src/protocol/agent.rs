//! The state machine of an agent, the sidecar of one persona. It observes every subject, exchanges heartbeats and
//! votes.
//!
//! After each input it re-evaluates every subject ([`observation`]) and casts or renews votes ([`voting`]). It sends a
//! heartbeat at once if a verdict changed, otherwise every [`super::policy::Timing::heartbeat`], or less often while
//! idle or slow ([`pace`]).
//!
//! * The agent signs no heartbeat or vote without a session. Each agent process has one session key and one increasing
//!   series of sequence numbers. A restarted warden opens a new session for the same key, so no number is used twice
//!   (rule S8 in docs/protocol.md).
//! * The agent's verdicts come only from its own observations. It compares and displays its peers' reports ([`peers`]),
//!   but never adopts them.
//! * It votes only in the warden's published episode, and only if its roster and policy match the warden's (rules S1
//!   and S3).
//! * When its own timers run late, the agent lengthens its timeouts, and eventually stops reporting HANG and BROKEN. It
//!   still reports crashes, because they do not depend on timing and the warden confirms them with systemd.

mod exploration;
mod link;
mod observation;
mod pace;
mod peers;
mod probe;
mod service;
mod view;
mod voting;

use self::observation::Observation;
use self::pace::{IdleSchedule, Recipients};
use self::peers::{Peer, report_rejection};
use self::voting::OwnVote;
use super::codec::StatementCodec;
use super::evidence::{Attestation, ServiceReading, TickState, UnitState, Verdict};
use super::failure_detector::SelfHealth;
use super::policy::Policy;
use super::rejection::Rejection;
use super::roster::Roster;
use super::session::VerifiedSession;
use super::signing::{SigningKey, VerifyingKey};
use super::statement::{
    Codec, Envelope, EpisodeStatement, EquivocationProof, Header, Heartbeat, JournalHead, StateName, Statement,
    Verified,
};
use super::types::{BootId, Digest, EpisodeId, Nonce, PersonaId, PublicKey, SubjectName, Timestamp};
use std::collections::{BTreeMap, VecDeque};
use std::sync::Arc;
use std::time::Duration;

/// The fixed inputs of an [`Agent`].
pub struct AgentConfig<C: StatementCodec> {
    pub persona: PersonaId,
    /// The long-lived key, which signs only session requests.
    pub persona_key: SigningKey,
    /// The key generated when the agent starts. It signs heartbeats and votes.
    pub session_key: SigningKey,
    pub roster: Arc<Roster>,
    pub policy: Arc<Policy>,
    pub boot: BootId,
    /// Encodes and decodes statements.
    pub codec: C,
    /// The latest receipt that the agent saved before it restarted. Used to detect a rolled-back journal.
    pub last_receipt: Option<Envelope>,
}

/// An event for [`Agent::step`].
#[derive(Clone, Debug)]
pub enum AgentInput {
    /// Connected to the warden, which issued a nonce for the session request.
    WardenConnected { nonce: Nonce },
    /// The warden expects a heartbeat once in this many milliseconds.
    WardenExpects { interval_ms: u32 },
    /// The connection to the warden is gone.
    WardenLost,
    /// The warden's answer to the session request.
    SessionOpened(Envelope),
    /// A signed message from the warden: an episode, a receipt, or a copy of an agent's heartbeat or vote. Copies are
    /// sent so that this agent can check them for equivocation.
    FromWarden(Envelope),
    /// A session, heartbeat or vote received directly from a peer.
    FromPeer {
        /// The peer whose connection delivered the message.
        from: PersonaId,
        envelope: Envelope,
    },
    /// A peer sent an equivocation proof.
    ProofFromPeer(EquivocationProof),
    /// A peer connected. The agent must now send the peer its session and equivocation proofs.
    PeerConnected(PersonaId),
    /// The connection to a peer is gone.
    PeerLost(PersonaId),
    /// A peer's answer to a fetch: the requested statement and its session.
    Fetched { session: Envelope, statement: Envelope },
    /// systemd reported a unit's state. `None` if the state cannot be read.
    UnitChanged { subject: SubjectName, state: Option<UnitState> },
    /// A ping was sent to a wrapper.
    PingSent { subject: SubjectName },
    /// A wrapper answered a ping.
    PingAnswered {
        subject: SubjectName,
        /// The answering process, from the socket's peer credentials.
        pid: u32,
        /// Time from the ping to its answer.
        round_trip: Duration,
    },
    /// A wrapper reported its tick state.
    TicksRead {
        subject: SubjectName,
        /// The answering process, from the socket's peer credentials.
        pid: u32,
        ticks: TickState,
        /// The nonce of the warden's challenge, if this reading was made to answer one.
        challenge: Option<Nonce>,
    },
    /// This agent sampled a service directly.
    ServiceRead {
        subject: SubjectName,
        reading: ServiceReading,
        /// The nonce of the warden's challenge, if this sample was taken to answer one.
        challenge: Option<Nonce>,
    },
    /// From now on, `subject` counts as UP only while it has a passing [`Self::ServiceRead`] no older than `max_age`.
    ProbeRequired { subject: SubjectName, max_age: Duration },
    /// This agent has no record of a good tick by the persona `subject`. That holds until the persona reports one.
    NeverWorked { subject: SubjectName },
    /// `peer`'s main process wrote its pulse (unsigned liveness timestamp) at `at`. Pass this before a [`Self::Timer`].
    PulseRead { peer: PersonaId, at: Timestamp },
    /// Whether every connected peer reads this agent's pulse. Only then can the agent send fewer heartbeats.
    OwnPulseIsRead(bool),
    /// One of this agent's timers fired late by this much. The delay affects the agent's health score.
    TimerLate(Duration),
    /// The node resumed from suspend.
    Resumed,
    /// The time from [`Agent::next_deadline`] was reached.
    Timer,
}

impl AgentInput {
    /// Whether the agent only stores this input, without updating its verdicts or returning effects. The caller can
    /// therefore pass in every peer's pulse before any peer is judged.
    const fn is_only_stored(&self) -> bool {
        matches!(
            self,
            Self::ProbeRequired { .. } | Self::NeverWorked { .. } | Self::PulseRead { .. } | Self::OwnPulseIsRead(_)
        )
    }
}

/// An action that the daemon must carry out for the state machine.
#[derive(Clone, Debug, PartialEq)]
pub enum AgentEffect {
    /// Ask the warden for a session with this signed request.
    RequestSession(Envelope),
    /// Send a statement to the warden: a heartbeat or a vote.
    ToWarden(Envelope),
    ProofToWarden(EquivocationProof),
    /// Send the warden the latest saved receipt, so that it can detect a rollback of its journal.
    ReceiptToWarden(Envelope),
    /// Send a statement to every connected peer.
    Broadcast(Envelope),
    /// Send a proof of equivocation to every connected peer.
    BroadcastProof(EquivocationProof),
    ProofToPeer(PersonaId, EquivocationProof),
    ToPeer(PersonaId, Envelope),
    /// Fetch one statement from a peer, to compare it with our copy.
    Fetch {
        from: PersonaId,
        /// The statement's author. The key alone is ambiguous, because two faulty agents may share a key.
        author: PersonaId,
        session_key: PublicKey,
        seq: u64,
    },
    /// The warden is re-checking a fault. Observe the subject again, and report the result with
    /// [`AgentInput::TicksRead`] for a wrapper or [`AgentInput::ServiceRead`] for a service.
    Observe {
        subject: SubjectName,
        /// The nonce of the warden's challenge. Pass it back with the reading.
        challenge: Nonce,
    },
    /// Save this receipt from the warden, so that it survives a restart of the agent.
    KeepReceipt(Envelope),
    /// Log an event and count it in metrics.
    Event(AgentEvent),
}

/// Facts for logs and metrics.
#[derive(Clone, Debug, PartialEq)]
pub enum AgentEvent {
    /// The warden granted a session.
    SessionOpened,
    /// A statement was refused.
    Rejected {
        reason: Rejection,
        /// The peer whose connection delivered the statement, if known.
        from: Option<PersonaId>,
    },
    /// This agent's verdict on a subject changed.
    VerdictChanged(Attestation),
    /// A vote was signed.
    Voted {
        subject: SubjectName,
        episode: EpisodeId,
        /// `APPROVE` or `WITHDRAW`.
        kind: &'static str,
        /// Whether it only repeats the last vote.
        is_renewal: bool,
    },
    /// A persona was proven to equivocate.
    Equivocated {
        persona: PersonaId,
        /// Digest of one of the two statements.
        first: Digest,
        /// Digest of the conflicting statement.
        second: Digest,
    },
    /// The warden published a new episode or episode state.
    EpisodeChanged { subject: SubjectName, state: StateName },
    /// This agent currently cannot vote. One exception: if `reason` is `self_unwell`, it still votes on crashes.
    Abstains {
        /// One of `policy_mismatch`, `roster_mismatch`, `no_session` or `self_unwell` (the agent is overloaded).
        reason: &'static str,
    },
}

/// The state of the connection to the warden.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
enum WardenLinkState {
    Down,
    /// Connected and waiting for the requested session.
    SessionRequested,
    /// The session was opened over this connection.
    Open,
}

/// An episode that the warden published.
#[derive(Clone, Debug)]
struct PublishedEpisode {
    statement: Verified<EpisodeStatement>,
    /// Set if the warden's roster or policy differs from ours, which prevents voting.
    mismatch: Option<&'static str>,
}

/// The state machine of one persona's agent. Drive it with [`Self::step`].
pub struct Agent<C: StatementCodec> {
    config: Arc<AgentConfig<C>>,
    /// The warden's public key, from the roster. `None` if the key is invalid, which roster validation rules out. With
    /// `None`, every statement from the warden is rejected.
    warden_key: Option<VerifyingKey>,
    warden_link: WardenLinkState,
    session: Option<VerifiedSession>,
    /// Sequence number of the last statement that this process signed. It never decreases, even if the warden restarts.
    seq: u64,
    /// This agent's recent statements, to answer fetches from peers.
    own_statements: VecDeque<(u64, Envelope)>,
    observations: BTreeMap<SubjectName, Observation>,
    episodes: BTreeMap<SubjectName, PublishedEpisode>,
    votes: BTreeMap<SubjectName, OwnVote>,
    /// The subjects that this agent is reading again for a challenge from the warden, each with the challenge's nonce.
    pending_challenges: BTreeMap<SubjectName, Nonce>,
    peers: BTreeMap<PersonaId, Peer>,
    health: SelfHealth,
    /// Why this agent cannot vote, if it cannot.
    abstention_reason: Option<&'static str>,
    /// The position and chain hash of `last_receipt` in the warden's journal.
    last_receipt_head: JournalHead,
    last_receipt: Option<Envelope>,
    heartbeat_due: Timestamp,
    /// How often the warden expects heartbeats, in milliseconds, if it has said so.
    warden_interval_ms: Option<u32>,
    idle_schedule: IdleSchedule,
    /// When [`Self::step`] last ran.
    stepped_at: Timestamp,
    /// When [`Self::step`] should run next. Used to measure how late this agent is.
    step_due: Option<Timestamp>,
}

/// Unless it is idle, the agent resends its session to its peers once per this many heartbeat intervals.
const SESSION_RESEND_INTERVALS: u64 = 16;

/// How many of its own recent statements the agent keeps, for peers that ask for them.
const OWN_STATEMENTS_KEPT: usize = 64;
/// Lateness below this is normal timer jitter.
const TIMER_JITTER: Duration = Duration::from_millis(20);

impl<C: StatementCodec> Agent<C> {
    /// Creates an agent with no observations and no session.
    pub fn new(mut config: AgentConfig<C>) -> Self {
        let saved_receipt = config.last_receipt.take();
        let timing = &config.policy.timing;
        let observations = config
            .policy
            .subjects
            .iter()
            .map(|(name, policy)| (name.clone(), Observation::new(name, policy, &config.persona, config.boot, timing)))
            .collect();
        let peers = config
            .roster
            .members()
            .filter(|member| member.persona != config.persona)
            .map(|member| (member.persona.clone(), Peer::default()))
            .collect();

        let mut agent = Self {
            warden_key: VerifyingKey::new(config.roster.statement().warden).ok(),
            warden_link: WardenLinkState::Down,
            session: None,
            seq: 0,
            own_statements: VecDeque::new(),
            observations,
            episodes: BTreeMap::new(),
            votes: BTreeMap::new(),
            pending_challenges: BTreeMap::new(),
            peers,
            health: SelfHealth::default(),
            abstention_reason: None,
            last_receipt_head: JournalHead::default(),
            last_receipt: None,
            heartbeat_due: Timestamp::ZERO,
            warden_interval_ms: None,
            idle_schedule: IdleSchedule::default(),
            stepped_at: Timestamp::ZERO,
            step_due: None,
            config: Arc::new(config),
        };

        if let Some(receipt) = saved_receipt {
            // An invalid saved receipt is ignored.
            let _ = agent.accept_receipt(&receipt);
            // A persona that the receipt marks as broken may have recovered while this agent was not running.
            for mark in agent.observations.values_mut().filter_map(|observation| observation.broken_mark.as_mut()) {
                mark.has_seen_every_tick = false;
            }
        }
        agent
    }

    /// Makes `subject` count as UP only while it has a passing probe result no older than `max_age`.
    fn require_probe(&mut self, subject: &SubjectName, max_age: Duration) {
        self.update_observation(subject, |observation| observation.probe = Some(probe::LatestProbe::new(max_age)));
    }

    /// Processes one input at `now` and returns the effects to carry out.
    pub fn step(&mut self, now: Timestamp, input: AgentInput) -> Vec<AgentEffect> {
        let mut out = Vec::new();
        if input.is_only_stored() {
            self.handle_input(now, input, &mut out);
            return out;
        }

        self.compensate_own_lateness(now);
        let is_routine = pace::is_routine_input(&input);
        self.handle_input(now, input, &mut out);

        let verdict_changed = self.update_verdicts(now, &mut out);
        self.update_abstention(&mut out);
        if verdict_changed || !is_routine {
            self.postpone_idling(now);
        }

        self.update_votes(now, &mut out);
        if verdict_changed || now >= self.heartbeat_due {
            self.send_heartbeat(now, verdict_changed, &mut out);
        }

        self.stepped_at = now;
        self.step_due = self.next_deadline();
        out
    }

    /// When [`AgentInput::Timer`] is due next: the earliest of the next heartbeat, a hang timeout and a vote renewal.
    pub fn next_deadline(&self) -> Option<Timestamp> {
        let hang_deadlines =
            self.observations.values().filter_map(|observation| observation.hang_deadline(&self.health));
        let renewals = self.votes.values().filter_map(|vote| vote.renew_at).filter(|_| self.is_warden_link_open());
        let upcoming = hang_deadlines.chain(renewals).filter(|at| *at > self.stepped_at);
        upcoming.chain([self.heartbeat_due]).min()
    }

    /// Passes `input` to its handler. Verdicts and votes are updated afterwards, by [`Self::step`].
    fn handle_input(&mut self, now: Timestamp, input: AgentInput, out: &mut Vec<AgentEffect>) {
        let timing = self.config.policy.timing;
        match input {
            AgentInput::WardenConnected { nonce } => self.request_session(nonce, out),
            AgentInput::WardenExpects { interval_ms } => self.warden_interval_ms = Some(interval_ms),
            AgentInput::WardenLost => self.warden_link = WardenLinkState::Down,
            AgentInput::SessionOpened(envelope) => self.accept_session(now, &envelope, out),
            AgentInput::FromWarden(envelope) => self.handle_warden_message(&envelope, out),
            AgentInput::FromPeer { from, envelope } => self.handle_peer_message(now, &from, &envelope, out),
            AgentInput::ProofFromPeer(proof) => self.handle_equivocation_proof(&proof, None, out),
            AgentInput::PeerConnected(persona) => self.greet_peer(&persona, out),
            // A lost connection needs no handling here, because the hang detector notices the missing heartbeats.
            AgentInput::PeerLost(_) => {}
            AgentInput::Fetched { session, statement } => self.check_fetched_statement(&session, &statement, out),
            AgentInput::UnitChanged { subject, state } => {
                self.update_observation(&subject, |observation| observation.record_unit_state(now, state, &timing));
            }
            AgentInput::PingSent { subject } => {
                self.update_observation(&subject, |observation| observation.record_ping_sent(now));
            }
            AgentInput::PingAnswered { subject, pid, round_trip } => {
                let from_main_process = self
                    .update_observation(&subject, |observation| observation.record_ping_reply(now, pid, round_trip));
                if from_main_process == Some(false) {
                    report_rejection(Rejection::WrongPeer, None, out);
                }
            }
            AgentInput::TicksRead { subject, pid, ticks, challenge } => {
                let from_main_process = self
                    .update_observation(&subject, |observation| observation.record_ticks(now, pid, ticks, challenge));
                if from_main_process == Some(false) {
                    report_rejection(Rejection::WrongPeer, None, out);
                }
            }
            AgentInput::ServiceRead { subject, reading, challenge } => {
                self.update_observation(&subject, |observation| {
                    observation.record_service_reading(now, reading, challenge)
                });
            }
            AgentInput::ProbeRequired { subject, max_age } => self.require_probe(&subject, max_age),
            AgentInput::NeverWorked { subject } => {
                self.update_observation(&subject, |observation| observation.has_never_worked = true);
            }
            AgentInput::PulseRead { peer, at } => self.record_pulse(now, &peer, at),
            AgentInput::OwnPulseIsRead(is_read) => self.set_pulse_is_read(now, is_read),
            AgentInput::TimerLate(late) => {
                self.health.note(now, late);
                if late >= SelfHealth::SLEPT {
                    self.start_grace_periods(now);
                }
            }
            AgentInput::Resumed => self.start_grace_periods(now),
            AgentInput::Timer => {}
        }
    }

    /// Applies `update` to the observation of `subject` and returns its result, or `None` for an unknown subject.
    fn update_observation<T>(
        &mut self,
        subject: &SubjectName,
        update: impl FnOnce(&mut Observation) -> T,
    ) -> Option<T> {
        self.observations.get_mut(subject).map(update)
    }

    /// Measures how late this agent's own timer fired, so that a delay here is not mistaken for a hung subject. A short
    /// delay is subtracted from the time that each subject has been silent. A long one starts a grace period for every
    /// subject.
    fn compensate_own_lateness(&mut self, now: Timestamp) {
        // Lateness can be measured only once the deadline has passed.
        let Some(late) = self.step_due.and_then(|due| due.age_at(now)) else { return };
        self.health.note(now, late);
        if late >= SelfHealth::SLEPT {
            self.start_grace_periods(now);
        } else if late > TIMER_JITTER {
            self.observations.values_mut().for_each(|observation| observation.discount_own_delay(now, late));
        }
    }

    /// Forgets every subject's missed responses, and gives each `resume_grace` to respond again.
    fn start_grace_periods(&mut self, now: Timestamp) {
        let grace = self.config.policy.timing.resume_grace;
        self.observations.values_mut().for_each(|observation| observation.start_grace_period(now, grace));
    }

    /// Recomputes every verdict. Returns whether any changed in a way that must be reported at once.
    fn update_verdicts(&mut self, now: Timestamp, out: &mut Vec<AgentEffect>) -> bool {
        let mut must_report = false;
        let lacks_warden = !self.is_warden_link_open();
        for observation in self.observations.values_mut() {
            observation.lacks_warden = lacks_warden;
            let was_down = observation.attestation().verdict == Verdict::Down;
            if observation.update_verdict(now, &self.health, &self.config.policy.timing) {
                // While this agent is overloaded, only a change to or from DOWN triggers an immediate heartbeat. Each
                // stall of the agent flips its verdicts from UP to UNKNOWN and back, and a heartbeat for each flip
                // would cause another stall.
                let is_down = observation.attestation().verdict == Verdict::Down;
                must_report |= !self.health.is_slow() || was_down || is_down;
                out.push(AgentEffect::Event(AgentEvent::VerdictChanged(observation.attestation().clone())));
            }
        }
        must_report
    }

    /// Recomputes why this agent cannot vote, and emits an event if there is a new reason.
    fn update_abstention(&mut self, out: &mut Vec<AgentEffect>) {
        let reason = if !self.is_warden_link_open() {
            Some("no_session")
        } else if self.health.is_unwell() {
            Some("self_unwell")
        } else {
            self.episodes.values().find_map(|published| published.mismatch)
        };
        if reason != self.abstention_reason {
            self.abstention_reason = reason;
            if let Some(reason) = reason {
                out.push(AgentEffect::Event(AgentEvent::Abstains { reason }));
            }
        }
    }

    fn is_warden_link_open(&self) -> bool {
        self.warden_link == WardenLinkState::Open
    }

    /// The header for the next statement, with a new sequence number. `None` without a session.
    fn next_header(&mut self, observed_at: Timestamp) -> Option<Header> {
        let session = self.session.as_ref()?;
        self.seq += 1;
        Some(Header {
            cluster: session.cluster.clone(),
            node: session.node.clone(),
            boot: self.config.boot,
            roster_epoch: self.config.roster.epoch(),
            roster: self.config.roster.digest(),
            policy: self.config.policy.digest,
            persona: self.config.persona.clone(),
            incarnation: session.incarnation,
            session_key: session.session_key,
            seq: self.seq,
            observed_at,
        })
    }

    /// Signs a statement, and keeps a copy for peers that ask for it. The statement's header must come from the latest
    /// call of [`Self::next_header`].
    fn seal_and_store<T: Statement>(&mut self, statement: &T) -> Envelope
    where
        C: Codec<T>,
    {
        let envelope = Envelope::seal(statement, &self.config.session_key, &self.config.codec);
        self.own_statements.push_back((self.seq, envelope.clone()));
        if self.own_statements.len() > OWN_STATEMENTS_KEPT {
            self.own_statements.pop_front();
        }
        envelope
    }

    /// Schedules the next heartbeat, and signs and sends this one unless an idle agent may skip it.
    fn send_heartbeat(&mut self, now: Timestamp, verdict_changed: bool, out: &mut Vec<AgentEffect>) {
        // Align the next heartbeat with those of the node's other agents, at most one interval from now.
        self.heartbeat_due = now.next_multiple_of(self.sending_interval());
        let Some(recipients) = self.choose_heartbeat_recipients(now, verdict_changed) else { return };
        let to_peers = recipients == Recipients::WardenAndPeers;

        let Some(header) = self.next_header(now) else { return };
        let heartbeat = Heartbeat {
            header,
            attestations: self.observations.values().map(|observation| observation.attestation().clone()).collect(),
            health: self.health.score(),
            heads: if to_peers { self.take_heads_for_heartbeat() } else { Vec::new() },
            receipt: self.last_receipt_head,
            interval_ms: self.config.policy.timing.heartbeat_ms(),
        };

        let envelope = self.seal_and_store(&heartbeat);
        if self.is_warden_link_open() {
            out.push(AgentEffect::ToWarden(envelope.clone()));
        }
        if !to_peers {
            return;
        }
        out.push(AgentEffect::Broadcast(envelope));

        // Resend the session regularly. A peer that missed or dropped it would reject all our other statements.
        let interval_ns = u64::try_from(self.sending_interval().as_nanos()).unwrap_or(u64::MAX).max(1);
        let intervals_since_boot = now.as_nanos() / interval_ns;
        if intervals_since_boot.is_multiple_of(SESSION_RESEND_INTERVALS)
            && !self.is_idle(now)
            && let Some(session) = &self.session
        {
            out.push(AgentEffect::Broadcast(session.envelope().clone()));
        }
    }
}

#[cfg(test)]
mod tests;
