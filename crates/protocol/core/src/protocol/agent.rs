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
use self::pace::{Pace, Receivers};
use self::peers::{Peer, reject};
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
    /// As far as this agent has recorded, the persona `subject` has never had a good tick. That holds until it reports one.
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
    /// Whether the agent only stores this input, which then has no effects. So all peers' pulses can be read before any
    /// peer is judged.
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
enum Link {
    Down,
    /// Connected and waiting for the requested session.
    SessionRequested,
    /// The session was opened over this connection.
    Open,
}

/// An episode that the warden published.
#[derive(Clone, Debug)]
struct Published {
    statement: Verified<EpisodeStatement>,
    /// Set if the warden's roster or policy differs from ours, which prevents voting.
    mismatch: Option<&'static str>,
}

pub struct Agent<C: StatementCodec> {
    config: Arc<AgentConfig<C>>,
    /// The warden's public key, from the roster. `None` if the key is invalid, which roster validation rules out. With
    /// `None`, every statement from the warden is rejected.
    warden_key: Option<VerifyingKey>,
    link: Link,
    session: Option<VerifiedSession>,
    /// Sequence number of the last statement that this process signed. It never decreases, even if the warden restarts.
    seq: u64,
    /// This agent's recent statements, to answer fetches from peers.
    own_statements: VecDeque<(u64, Envelope)>,
    observations: BTreeMap<SubjectName, Observation>,
    episodes: BTreeMap<SubjectName, Published>,
    votes: BTreeMap<SubjectName, OwnVote>,
    /// The subjects that this agent is reading again for a challenge from the warden, each with the challenge's nonce.
    observing: BTreeMap<SubjectName, Nonce>,
    peers: BTreeMap<PersonaId, Peer>,
    health: SelfHealth,
    abstains: Option<&'static str>,
    receipt: JournalHead,
    last_receipt: Option<Envelope>,
    heartbeat_due: Timestamp,
    pace: Pace,
    /// When [`Self::step`] last ran.
    stepped_at: Timestamp,
    /// When [`Self::step`] should run next. Used to measure how late this agent is.
    due: Option<Timestamp>,
}

/// Unless it is idle, the agent resends its session to its peers once per this many heartbeat intervals.
const SESSION_REPEAT: u64 = 16;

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
            link: Link::Down,
            session: None,
            seq: 0,
            own_statements: VecDeque::new(),
            observations,
            episodes: BTreeMap::new(),
            votes: BTreeMap::new(),
            observing: BTreeMap::new(),
            peers,
            health: SelfHealth::default(),
            abstains: None,
            receipt: JournalHead::default(),
            last_receipt: None,
            heartbeat_due: Timestamp::ZERO,
            pace: Pace::default(),
            stepped_at: Timestamp::ZERO,
            due: None,
            config: Arc::new(config),
        };

        if let Some(receipt) = saved_receipt {
            // An invalid saved receipt is ignored.
            let _ = agent.receipt(&receipt);
            let known = agent.observations.values_mut().filter_map(|seen| seen.broken.as_mut());
            known.for_each(|known| known.watched = false);
        }
        agent
    }

    fn require_probe(&mut self, subject: &SubjectName, max_age: Duration) {
        self.observe(subject, |seen| seen.probe = Some(probe::Probed::new(max_age)));
    }

    /// Processes one input at `now` and returns the effects to carry out.
    pub fn step(&mut self, now: Timestamp, input: AgentInput) -> Vec<AgentEffect> {
        let mut out = Vec::new();
        if input.is_only_stored() {
            self.handle(now, input, &mut out);
            return out;
        }

        self.notice_own_lateness(now);
        let routine = pace::is_routine(&input);
        self.handle(now, input, &mut out);
        let changed = self.update_verdicts(now, &mut out);
        self.notice_abstention(&mut out);
        if changed || !routine {
            self.stay_busy(now);
        }
        self.vote(now, &mut out);
        if changed || now >= self.heartbeat_due {
            self.heartbeat(now, changed, &mut out);
        }
        self.stepped_at = now;
        self.due = self.next_deadline();
        out
    }

    /// When [`AgentInput::Timer`] is due next.
    pub fn next_deadline(&self) -> Option<Timestamp> {
        let silence = self.observations.values().filter_map(|seen| seen.deadline(&self.health));
        let renewal = self.votes.values().filter_map(|vote| vote.renew_at).filter(|_| self.link_is_open());
        silence.chain(renewal).filter(|at| *at > self.stepped_at).chain([self.heartbeat_due]).min()
    }

    fn handle(&mut self, now: Timestamp, input: AgentInput, out: &mut Vec<AgentEffect>) {
        let timing = self.config.policy.timing;
        match input {
            AgentInput::WardenConnected { nonce } => self.request_session(nonce, out),
            AgentInput::WardenLost => self.link = Link::Down,
            AgentInput::SessionOpened(envelope) => self.session_opened(now, &envelope, out),
            AgentInput::FromWarden(envelope) => self.handle_warden_message(&envelope, out),
            AgentInput::FromPeer { from, envelope } => self.handle_peer_message(now, &from, &envelope, out),
            AgentInput::ProofFromPeer(proof) => self.handle_proof(&proof, None, out),
            AgentInput::PeerConnected(persona) => self.peer_connected(&persona, out),
            // A lost connection needs no handling here, because the hang detector notices the missing heartbeats.
            AgentInput::PeerLost(_) => {}
            AgentInput::Fetched { session, statement } => self.fetched(&session, &statement, out),
            AgentInput::UnitChanged { subject, state } => {
                self.observe(&subject, |seen| seen.unit_changed(now, state, &timing));
            }
            AgentInput::PingSent { subject } => {
                self.observe(&subject, |seen| seen.ping_sent(now));
            }
            AgentInput::PingAnswered { subject, pid, round_trip } => {
                if self.observe(&subject, |seen| seen.ping_answered(now, pid, round_trip)) == Some(false) {
                    reject(Rejection::WrongPeer, None, out);
                }
            }
            AgentInput::TicksRead { subject, pid, ticks, challenge } => {
                if self.observe(&subject, |seen| seen.ticks_read(now, pid, ticks, challenge)) == Some(false) {
                    reject(Rejection::WrongPeer, None, out);
                }
            }
            AgentInput::ServiceRead { subject, reading, challenge } => {
                self.observe(&subject, |seen| seen.service_read(now, reading, challenge));
            }
            AgentInput::ProbeRequired { subject, max_age } => self.require_probe(&subject, max_age),
            AgentInput::NeverWorked { subject } => {
                self.observe(&subject, |seen| seen.has_never_worked = true);
            }
            AgentInput::PulseRead { peer, at } => self.take_pulse(now, &peer, at),
            AgentInput::OwnPulseIsRead(is_read) => self.set_pulse_is_read(now, is_read),
            AgentInput::TimerLate(late) => {
                self.health.note(now, late);
                if late >= SelfHealth::SLEPT {
                    self.excuse_all(now);
                }
            }
            AgentInput::Resumed => self.excuse_all(now),
            AgentInput::Timer => {}
        }
    }

    fn observe<T>(&mut self, subject: &SubjectName, update: impl FnOnce(&mut Observation) -> T) -> Option<T> {
        self.observations.get_mut(subject).map(update)
    }

    /// Measures how late this agent's own timer fired, so that a delay here is not mistaken for a hung subject. A short
    /// delay is subtracted from the time that each subject has been silent. A long one starts a grace period for every
    /// subject.
    fn notice_own_lateness(&mut self, now: Timestamp) {
        // Lateness can be measured only once the deadline has passed.
        let Some(late) = self.due.and_then(|due| due.age_at(now)) else { return };
        self.health.note(now, late);
        if late >= SelfHealth::SLEPT {
            self.excuse_all(now);
        } else if late > TIMER_JITTER {
            self.observations.values_mut().for_each(|seen| seen.forgive(now, late));
        }
    }

    fn excuse_all(&mut self, now: Timestamp) {
        let grace = self.config.policy.timing.resume_grace;
        self.observations.values_mut().for_each(|seen| seen.excuse(now, grace));
    }

    /// Recomputes every verdict. Returns whether any changed in a way that must be reported at once.
    fn update_verdicts(&mut self, now: Timestamp, out: &mut Vec<AgentEffect>) -> bool {
        let mut any = false;
        for seen in self.observations.values_mut() {
            let was_down = seen.attestation().verdict == Verdict::Down;
            if seen.update_verdict(now, &self.health, &self.config.policy.timing) {
                // While this agent is overloaded, only a change to or from DOWN triggers an immediate heartbeat. Each
                // stall of the agent flips its verdicts from UP to UNKNOWN and back, and a heartbeat for each flip
                // would cause another stall.
                any |= !self.health.is_slow() || was_down || seen.attestation().verdict == Verdict::Down;
                out.push(AgentEffect::Event(AgentEvent::VerdictChanged(seen.attestation().clone())));
            }
        }
        any
    }

    fn notice_abstention(&mut self, out: &mut Vec<AgentEffect>) {
        let reason = if !self.link_is_open() {
            Some("no_session")
        } else if self.health.is_unwell() {
            Some("self_unwell")
        } else {
            self.episodes.values().find_map(|published| published.mismatch)
        };
        if reason != self.abstains {
            self.abstains = reason;
            out.extend(reason.map(|reason| AgentEffect::Event(AgentEvent::Abstains { reason })));
        }
    }

    fn link_is_open(&self) -> bool {
        self.link == Link::Open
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

    /// Signs and stores a statement. Its header must come from the latest call of [`Self::next_header`].
    fn seal<T: Statement>(&mut self, statement: &T) -> Envelope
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

    fn heartbeat(&mut self, now: Timestamp, has_news: bool, out: &mut Vec<AgentEffect>) {
        // Align the next heartbeat with those of the node's other agents, at most one interval from now.
        self.heartbeat_due = now.next_multiple_of(self.config.policy.timing.heartbeat);
        let Some(receivers) = self.choose_receivers(now, has_news) else { return };
        let to_peers = receivers == Receivers::WardenAndPeers;

        let Some(header) = self.next_header(now) else { return };
        let heartbeat = Heartbeat {
            header,
            attestations: self.observations.values().map(|seen| seen.attestation().clone()).collect(),
            health: self.health.score(),
            heads: if to_peers { self.take_heads() } else { Vec::new() },
            receipt: self.receipt,
        };

        let envelope = self.seal(&heartbeat);
        if self.link_is_open() {
            out.push(AgentEffect::ToWarden(envelope.clone()));
        }
        if !to_peers {
            return;
        }
        out.push(AgentEffect::Broadcast(envelope));

        // Resend the session regularly. A peer that missed or dropped it would reject all our other statements.
        let count =
            now.as_nanos() / u64::try_from(self.config.policy.timing.heartbeat.as_nanos()).unwrap_or(u64::MAX).max(1);
        if count.is_multiple_of(SESSION_REPEAT) && !self.is_idle(now) {
            out.extend(self.session.as_ref().map(|session| AgentEffect::Broadcast(session.envelope().clone())));
        }
    }
}

#[cfg(test)]
mod tests;
