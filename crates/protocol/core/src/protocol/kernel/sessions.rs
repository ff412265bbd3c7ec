//! Admits agents.
//!
//! A session is opened only for the main process of the persona's agent unit, which the warden checks twice with the
//! operating system and systemd. The request must be signed by the persona's key, over a nonce issued to that process.
//! A new session ends the previous one.

use super::{Kernel, RecoveredJournal, ReplyTo, TrustedInput, WardenAnswer, WardenEvent};
use crate::protocol::codec::StatementCodec;
use crate::protocol::equivocation::{ProvenEquivocation, StatementWindow};
use crate::protocol::record::Forgiveness;
use crate::protocol::rejection::Rejection;
use crate::protocol::roster::Roster;
use crate::protocol::session::{VerifiedSession, verify_request, verify_session};
use crate::protocol::statement::{Envelope, Head, Session, SessionRequest, Verified};
use crate::protocol::types::{
    InvocationId, PersonaId, PublicKey, SessionIncarnation, SubjectName, Timestamp, VendorId,
};
use std::collections::{BTreeMap, VecDeque};

/// The identity of a connecting process, according to the kernel and systemd.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct PeerFacts {
    pub uid: u32,
    pub pid: u32,
    /// The unit that the process belongs to, or `None` if that is not a configured unit. It is looked up twice, as
    /// `before` and `after`, to detect a restart in between.
    pub before: Option<PeerUnit>,
    /// The process's unit, looked up a second time. It must equal `before`.
    pub after: Option<PeerUnit>,
}

/// The unit that a connecting process belongs to.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct PeerUnit {
    pub subject: SubjectName,
    pub main_pid: u32,
    /// systemd's ID for the unit's current invocation.
    pub invocation: InvocationId,
}

/// The warden's state for one persona's agent.
#[derive(Clone, Debug)]
pub struct AgentRecord {
    pub vendor: VendorId,
    /// The agent's newest session and its recent statements. `None` if the agent has no session.
    pub(super) window: Option<StatementWindow>,
    pub heartbeat_at: Option<Timestamp>,
    /// Sequence number of the agent's latest heartbeat in this session.
    pub(super) heartbeat_seq: u64,
    /// The agent's own slowness score, from its latest heartbeat.
    pub overload_score: u32,
    /// Whether the agent's latest statement named the warden's roster and policy. `None` before its first statement.
    pub policy_matches: Option<bool>,
    /// Digests from this agent's heartbeats, of peers' statements that the warden has not received yet. When such a
    /// statement arrives, the warden compares it with the digest to detect equivocation.
    pub(super) unseen_heads: VecDeque<Head>,
    /// Whether the agent was proven to equivocate and has not been readmitted.
    pub is_quarantined: bool,
    /// Session keys that are banned from opening a session, because they were used to equivocate. The list only grows
    /// until the operator readmits the agent, since dropping a key would lift its ban.
    pub(super) banned_keys: Vec<PublicKey>,
    /// The equivocations that were forgiven when the operator last readmitted this agent.
    forgiveness: Forgiveness,
    /// The session keys in use since the operator last readmitted this agent, newest last. A readmission forgives
    /// equivocations in earlier sessions, but not those signed with these keys. Otherwise a faulty agent could reuse an
    /// old key, and pass off a new equivocation as part of a forgiven session.
    voting_keys: VecDeque<PublicKey>,
}

impl AgentRecord {
    pub fn session(&self) -> Option<&VerifiedSession> {
        self.window.as_ref().map(StatementWindow::session)
    }

    /// Hashes the state that affects how this agent's future statements are handled, for the model checker.
    pub(super) fn hash_future(&self, into: &mut impl std::hash::Hasher) {
        use std::hash::Hash as _;
        let Self {
            vendor,
            window,
            heartbeat_at,
            heartbeat_seq,
            overload_score: health,
            policy_matches,
            unseen_heads: unseen,
            is_quarantined: quarantined,
            banned_keys: burnt,
            forgiveness: forgiven,
            voting_keys,
        } = self;
        (vendor, heartbeat_at, heartbeat_seq, health, policy_matches, unseen).hash(into);
        (quarantined, burnt, forgiven, voting_keys).hash(into);
        if let Some(window) = window {
            window.hash_future(into);
        }
    }

    /// Ends the quarantine. If the agent's session still uses a key that equivocated, the session is closed, and the
    /// agent must restart to get a new key.
    pub(super) fn readmit(&mut self, forgiven: Forgiveness) {
        // `forgiven.answered` is the key that may go on voting, and `forgiven.burnt` is the key that stays banned.
        self.is_quarantined = false;
        self.forgiveness = forgiven;
        self.voting_keys = forgiven.answered.into_iter().collect();
        if self.session().is_some_and(|session| self.banned_keys.contains(&session.session_key)) {
            self.window = None;
            self.heartbeat_at = None;
        }
        self.banned_keys = forgiven.burnt.into_iter().collect();
    }

    /// The equivocations that `zeta-bft readmit` would forgive now: those in sessions numbered below `next`. If the
    /// agent's current key is not banned, it can keep voting, so equivocations with that key are not forgiven.
    pub(super) fn forgiveness_before(&self, next: SessionIncarnation) -> Forgiveness {
        match self.session().map(|session| session.session_key) {
            Some(key) if self.banned_keys.contains(&key) => {
                Forgiveness { before: next, burnt: Some(key), answered: None }
            }
            current_key => Forgiveness { before: next, burnt: self.banned_keys.last().copied(), answered: current_key },
        }
    }

    /// Whether to ignore this equivocation, because the operator forgave it or its key is already banned.
    pub(super) fn ignores_equivocation(&self, proven: &ProvenEquivocation) -> bool {
        let is_forgiven =
            proven.incarnation < self.forgiveness.before && !self.voting_keys.contains(&proven.session_key);
        self.banned_keys.contains(&proven.session_key) || is_forgiven
    }

    /// Records that this key has a session and can vote. Readmitting an agent forgives equivocations from its earlier
    /// runs, but not those signed by a key recorded here.
    fn note_voting_key(&mut self, key: PublicKey) {
        self.voting_keys.retain(|known| *known != key);
        self.voting_keys.push_back(key);
        if self.voting_keys.len() > MAX_VOTING_KEYS {
            self.voting_keys.pop_front();
        }
    }
}

/// The initial state of every agent in the roster: no session, and quarantines restored from the journal.
pub(super) fn recover_agents(roster: &Roster, recovered: &RecoveredJournal) -> BTreeMap<PersonaId, AgentRecord> {
    let equivocating_key = |persona: &PersonaId| {
        let proof = recovered.quarantined.iter().find(|(name, _)| name == persona);
        proof.map(|(_, proof)| proof.first.key)
    };

    let forgiveness = |persona: &PersonaId| {
        let readmitted = recovered.readmitted.iter().find(|(name, _)| name == persona);
        readmitted.map_or_else(Forgiveness::default, |(_, forgiven)| *forgiven)
    };

    roster
        .members()
        .map(|member| {
            let equivocating_key = equivocating_key(&member.persona);
            let forgiven = forgiveness(&member.persona);
            let agent = AgentRecord {
                vendor: member.vendor.clone(),
                window: None,
                heartbeat_at: None,
                heartbeat_seq: 0,
                overload_score: 0,
                policy_matches: None,
                unseen_heads: VecDeque::new(),
                is_quarantined: equivocating_key.is_some(),
                banned_keys: equivocating_key.or(forgiven.burnt).into_iter().collect(),
                forgiveness: forgiven,
                voting_keys: forgiven.answered.into_iter().collect(),
            };
            (member.persona.clone(), agent)
        })
        .collect()
}

/// How many of a persona's session keys can be banned for equivocation. Beyond this, its agent gets no session with any
/// key until the operator runs `zeta-bft readmit`.
pub(super) const MAX_BANNED_KEYS: usize = 64;

/// How many recent session keys are remembered per agent, for judging proofs of equivocation. This is ample: a proof
/// arrives within milliseconds, while it takes minutes of agent restarts to use this many keys.
const MAX_VOTING_KEYS: usize = 64;

/// A process needs a nonce from the warden to request a session. At most this many processes may hold an unused one.
const MAX_NONCES: usize = 64;

fn refused_answer(reason: &'static str, text: impl Into<String>) -> WardenAnswer {
    WardenAnswer::Refused { reason, text: text.into() }
}

impl<C: StatementCodec, P> Kernel<C, P> {
    pub fn agents(&self) -> &BTreeMap<PersonaId, AgentRecord> {
        &self.agents
    }

    /// Replies with the nonce that this process must sign in its session request.
    pub(crate) fn issue_nonce(&mut self, _: TrustedInput, peer: &PeerFacts, reply: ReplyTo) {
        let answer = if let Some(damage) = &self.journal.damage {
            refused_answer("journal", format!("the journal is unusable: {damage}"))
        } else if self.journal.is_booted {
            let nonce = self.next_nonce();
            while self.session_nonces.len() >= MAX_NONCES {
                self.session_nonces.pop_first();
            }
            self.session_nonces.insert(peer.pid, nonce);
            WardenAnswer::Nonce(nonce)
        } else {
            refused_answer("starting", "the warden is starting")
        };
        self.reply(reply, answer);
    }

    /// Replies to a session request with a signed session, or with the reason for refusing it.
    pub fn open_session(&mut self, _: TrustedInput, peer: &PeerFacts, request: &Envelope, reply: ReplyTo) {
        let answer = match self.grant_session(peer, request) {
            Ok(session) => WardenAnswer::Session(session),
            Err((reason, text)) => {
                self.emit_event(WardenEvent::Rejected { reason, persona: None });
                refused_answer(reason.as_str(), text)
            }
        };
        self.reply(reply, answer);
    }

    /// Checks a session request and its sender, and then signs and begins the session.
    fn grant_session(&mut self, peer: &PeerFacts, request: &Envelope) -> Result<Envelope, (Rejection, String)> {
        let nonce =
            self.session_nonces.remove(&peer.pid).ok_or((Rejection::NoNonce, "request a nonce first".to_owned()))?;
        let unit = match (&peer.before, &peer.after) {
            (Some(before), Some(after)) if before == after => before,
            (None, None) => {
                return Err((Rejection::NoUnit, format!("process {} does not belong to a configured unit", peer.pid)));
            }
            _ => return Err((Rejection::UnitChanged, "the unit changed during the check; try again".to_owned())),
        };
        let persona = self
            .agents
            .keys()
            .find(|persona| SubjectName::agent(persona) == unit.subject)
            .cloned()
            .ok_or_else(|| (Rejection::NotAnAgent, format!("{} is not an agent in the roster", unit.subject)))?;

        if unit.main_pid != peer.pid {
            let text =
                format!("process {} is not the main process of {} (pid {})", peer.pid, unit.subject, unit.main_pid);
            return Err((Rejection::NotMainProcess, text));
        }
        let configured_uid = self.policy.subject(&unit.subject).and_then(|subject| subject.uid);
        if let Some(uid) = configured_uid
            && uid != peer.uid
        {
            return Err((
                Rejection::WrongUser,
                format!("the agent of {persona} must run as uid {uid}, but the caller is uid {}", peer.uid),
            ));
        }

        let (verified, _) = verify_request(request, &persona, &self.roster, &self.codec)
            .map_err(|error| (error.rejection(), error.to_string()))?;
        if verified.nonce != nonce {
            return Err((Rejection::WrongNonce, "the request has the wrong nonce".to_owned()));
        }
        if verified.roster != self.roster.digest() {
            return Err((Rejection::RosterMismatch, "the agent and the warden loaded different rosters".to_owned()));
        }

        let banned_keys = &self.agents[&persona].banned_keys;
        if banned_keys.len() > MAX_BANNED_KEYS {
            let text = format!(
                "{persona} signed conflicting statements under more than {MAX_BANNED_KEYS} session keys; it is refused until \
                 `zeta-bft readmit {persona}`"
            );
            return Err((Rejection::BurntKey, text));
        }
        if banned_keys.contains(&verified.session_key) {
            let text = format!("{persona} signed conflicting statements under this session key; restart its agent");
            return Err((Rejection::BurntKey, text));
        }

        let session = self.sign_session(&verified, request, peer.uid, unit);
        let verified = verify_session(&session, &self.roster, &self.codec)
            .map_err(|error| (error.rejection(), format!("the warden's own session does not verify: {error}")))?;
        self.begin_session(&persona, verified);
        Ok(session)
    }

    /// Numbers and signs a new session for `request`, whose signed form is `envelope`. `uid` and `unit` identify the
    /// process that asked.
    fn sign_session(
        &mut self,
        request: &Verified<SessionRequest>,
        envelope: &Envelope,
        uid: u32,
        unit: &PeerUnit,
    ) -> Envelope {
        self.sessions_opened += 1;
        let session = Session {
            request: envelope.clone(),
            cluster: self.roster.cluster().clone(),
            node: self.roster.node().clone(),
            boot: self.boot,
            persona: request.persona.clone(),
            session_key: request.session_key,
            incarnation: SessionIncarnation::new(self.instance, self.sessions_opened),
            uid,
            unit: unit.subject.clone(),
            invocation: unit.invocation,
        };
        Envelope::seal(&session, &self.key, &self.codec)
    }

    /// Starts a session, and drops the verdicts and votes of the persona's previous session.
    fn begin_session(&mut self, persona: &PersonaId, session: VerifiedSession) {
        let incarnation = session.incarnation;
        let agent = self.agents.get_mut(persona).expect("only members get sessions");
        agent.note_voting_key(session.session_key);
        match &mut agent.window {
            Some(window) => {
                window.renew(session);
            }
            None => agent.window = Some(StatementWindow::new(session)),
        }
        agent.heartbeat_seq = 0;
        agent.heartbeat_at = None;
        for subject in self.subjects.values_mut() {
            subject.votes.forget(persona);
            subject.verdicts.remove(persona);
        }
        self.emit_event(WardenEvent::SessionOpened { persona: persona.clone(), incarnation });
    }
}
