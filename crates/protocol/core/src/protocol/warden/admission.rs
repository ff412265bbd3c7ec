//! Opens agents' sessions and validates their statements.
//!
//! Rules implemented here:
//! * a session is opened only for the main process of the persona's agent unit, which the warden checks twice with the
//!   kernel and systemd. The request must be signed by the persona's key, over a nonce issued to that process. A new
//!   session ends the previous one;
//! * a statement counts only in its author's newest session. An agent that signs two conflicting statements loses its
//!   vote until the operator readmits it;
//! * a faulty agent may send the warden and its peers different versions of a statement. The digests in the peers'
//!   heartbeats reveal the conflict, whether they arrive before or after the warden's version. The warden then
//!   broadcasts its version, so that an agent with the other one can prove equivocation;
//! * an agent with a different roster or policy is displayed but not counted;
//! * a receipt that this warden signed but the journal lacks proves a rollback of the journal, and all repairs pause
//!   (rule S9 in docs/protocol.md).

use super::{Answer, PeerFacts, Recovered, ReplyTo, Warden, WardenEffect, WardenEvent};
use crate::protocol::codec::StatementCodec;
use crate::protocol::episode::Word;
use crate::protocol::equivocation::{GuardianStatement, Observed, ProvenEquivocation, StatementWindow};
use crate::protocol::evidence::Attestation;
use crate::protocol::record::{Forgiveness, Record};
use crate::protocol::rejection::Rejection;
use crate::protocol::roster::Roster;
use crate::protocol::session::{VerifiedSession, verify_request, verify_session};
use crate::protocol::statement::{
    Choice, Envelope, EquivocationProof, Head, Header, Heartbeat, Receipt, Session, SessionRequest, Verified, Vote,
};
use crate::protocol::types::{Digest, PersonaId, PublicKey, SessionIncarnation, SubjectName, Timestamp, VendorId};
use crate::protocol::vote_keeper::Ballot;
use std::collections::{BTreeMap, VecDeque};

/// The warden's state for one persona's agent.
#[derive(Clone, Debug)]
pub(super) struct Agent {
    pub(super) vendor: VendorId,
    /// The agent's newest session and its recent statements. `None` if the agent has no session.
    pub(super) window: Option<StatementWindow>,
    pub(super) heartbeat_at: Option<Timestamp>,
    /// Sequence number of the agent's latest heartbeat in this session.
    heartbeat_seq: u64,
    pub(super) health: u32,
    pub(super) policy_matches: Option<bool>,
    /// Digests from this agent's heartbeats, of peers' statements that the warden has not received yet. When such a
    /// statement arrives, the warden compares it with the digest to detect equivocation.
    unseen: VecDeque<Head>,
    /// Whether the agent was proven to equivocate and has not been readmitted.
    pub(super) quarantined: bool,
    /// Session keys that are banned from opening a session, because they were used to equivocate. The list only grows
    /// until the operator readmits the agent, since dropping a key would lift its ban.
    burnt: Vec<PublicKey>,
    /// The equivocations that were forgiven when the operator last readmitted this agent.
    pub(super) forgiven: Forgiveness,
    /// The session keys in use since the operator last readmitted this agent, newest last. A readmission forgives
    /// equivocations in earlier sessions, but not those signed with these keys. Otherwise a faulty agent could reuse an
    /// old key, and pass off a new equivocation as part of a forgiven session.
    answered: VecDeque<PublicKey>,
}

impl Agent {
    pub(super) fn session(&self) -> Option<&VerifiedSession> {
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
            health,
            policy_matches,
            unseen,
            quarantined,
            burnt,
            forgiven,
            answered,
        } = self;
        (vendor, heartbeat_at, heartbeat_seq, health, policy_matches, unseen).hash(into);
        (quarantined, burnt, forgiven, answered).hash(into);
        if let Some(window) = window {
            window.hash_future(into);
        }
    }

    /// Ends the quarantine. If the agent's session still uses a key that equivocated, the session is closed, and the
    /// agent must restart to get a new key.
    pub(super) fn readmit(&mut self, forgiven: Forgiveness) {
        self.quarantined = false;
        self.forgiven = forgiven;
        self.answered = forgiven.answered.into_iter().collect();
        if self.session().is_some_and(|session| self.burnt.contains(&session.session_key)) {
            self.window = None;
            self.heartbeat_at = None;
        }
        self.burnt = forgiven.burnt.into_iter().collect();
    }

    /// The equivocations that `zeta-bft readmit` would forgive now: those in sessions numbered below `next`. If the
    /// agent's current key is not banned, it can keep voting, so equivocations with that key are not forgiven.
    pub(super) fn forgiven_from(&self, next: SessionIncarnation) -> Forgiveness {
        let open = self.session().map(|session| session.session_key);
        let is_burnt = |key: &PublicKey| self.burnt.contains(key);
        let burnt = open.filter(is_burnt).or(self.burnt.last().copied());
        Forgiveness { before: next, burnt, answered: open.filter(|key| !is_burnt(key)) }
    }

    /// Whether to ignore this equivocation, because the operator forgave it or its key is already banned.
    fn has_forgiven(&self, proven: &ProvenEquivocation) -> bool {
        let earlier = proven.incarnation < self.forgiven.before && !self.answered.contains(&proven.session_key);
        self.burnt.contains(&proven.session_key) || earlier
    }

    /// Records that this key has a session and can vote. Readmitting an agent forgives equivocations from its earlier
    /// runs, but not those signed by a key recorded here.
    fn note_voting_key(&mut self, key: PublicKey) {
        self.answered.retain(|known| *known != key);
        self.answered.push_back(key);
        if self.answered.len() > MAX_VOTING_KEYS {
            self.answered.pop_front();
        }
    }
}

/// The initial state of every agent in the roster: no session, and quarantines restored from the journal.
pub(super) fn agents(roster: &Roster, recovered: &Recovered) -> BTreeMap<PersonaId, Agent> {
    let proven = |persona: &PersonaId| {
        let proof = recovered.quarantined.iter().find(|(name, _)| name == persona);
        proof.map(|(_, proof)| proof.first.key)
    };

    let forgiven = |persona: &PersonaId| {
        let readmitted = recovered.readmitted.iter().find(|(name, _)| name == persona);
        readmitted.map_or_else(Forgiveness::default, |(_, forgiven)| *forgiven)
    };

    roster
        .members()
        .map(|member| {
            let agent = Agent {
                vendor: member.vendor.clone(),
                window: None,
                heartbeat_at: None,
                heartbeat_seq: 0,
                health: 0,
                policy_matches: None,
                unseen: VecDeque::new(),
                quarantined: proven(&member.persona).is_some(),
                burnt: proven(&member.persona).or(forgiven(&member.persona).burnt).into_iter().collect(),
                forgiven: forgiven(&member.persona),
                answered: forgiven(&member.persona).answered.into_iter().collect(),
            };
            (member.persona.clone(), agent)
        })
        .collect()
}

/// How many of a persona's session keys can be banned for equivocation. Beyond this, its agent gets no session with any
/// key until the operator runs `zeta-bft readmit`.
const MAX_BURNT_KEYS: usize = 64;

/// How many recent session keys are remembered per agent, for judging proofs of equivocation. This is ample: a proof
/// arrives within milliseconds, while it takes minutes of agent restarts to use this many keys.
const MAX_VOTING_KEYS: usize = 64;

/// A process needs a nonce from the warden to request a session. At most this many processes may hold an unused one.
const MAX_NONCES: usize = 64;

/// The maximum length of an agent's `unseen` list: the statement digests that it has reported, for which the warden has
/// not received the statement itself. The list can hold everything that an agent stores for four peers.
const MAX_UNSEEN_HEADS: usize = 4 * StatementWindow::CAPACITY;

/// How many receipts the warden remembers, to compare with the receipts that agents saved.
const MAX_KNOWN_RECEIPTS: usize = 1024;

fn refuse(reason: &'static str, text: impl Into<String>) -> Answer {
    Answer::Refused { reason, text: text.into() }
}

impl<C: StatementCodec> Warden<C> {
    pub(super) fn issue_nonce(&mut self, peer: &PeerFacts, reply: ReplyTo) {
        let answer = if let Some(damage) = &self.damage {
            refuse("journal", format!("the journal is unusable: {damage}"))
        } else if self.booted {
            let nonce = self.next_nonce();
            while self.nonces.len() >= MAX_NONCES {
                self.nonces.pop_first();
            }
            self.nonces.insert(peer.pid, nonce);
            Answer::Nonce(nonce)
        } else {
            refuse("starting", "the warden is starting")
        };
        self.out.push(WardenEffect::Reply { to: reply, answer });
    }

    pub(super) fn open_session(&mut self, peer: &PeerFacts, request: &Envelope, reply: ReplyTo) {
        let answer = match self.session_for(peer, request) {
            Ok(session) => Answer::Session(session),
            Err((reason, text)) => {
                self.out.push(WardenEffect::Event(WardenEvent::Rejected { reason, persona: None }));
                refuse(reason.as_str(), text)
            }
        };
        self.out.push(WardenEffect::Reply { to: reply, answer });
    }

    fn session_for(&mut self, peer: &PeerFacts, request: &Envelope) -> Result<Envelope, (Rejection, String)> {
        let nonce = self.nonces.remove(&peer.pid).ok_or((Rejection::NoNonce, "request a nonce first".to_owned()))?;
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
        let configured = self.policy.subject(&unit.subject).and_then(|subject| subject.uid);
        if let Some(uid) = configured.filter(|uid| *uid != peer.uid) {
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

        let burnt = &self.agents[&persona].burnt;
        if burnt.len() > MAX_BURNT_KEYS {
            let text = format!(
                "{persona} signed conflicting statements under more than {MAX_BURNT_KEYS} session keys; it is refused until \
                 `zeta-bft readmit {persona}`"
            );
            return Err((Rejection::BurntKey, text));
        }
        if burnt.contains(&verified.session_key) {
            let text = format!("{persona} signed conflicting statements under this session key; restart its agent");
            return Err((Rejection::BurntKey, text));
        }

        let session = self.sign_session(&verified, request, peer.uid, unit);
        let verified = verify_session(&session, &self.roster, &self.codec)
            .map_err(|error| (error.rejection(), format!("the warden's own session does not verify: {error}")))?;
        self.begin_session(&persona, verified);
        Ok(session)
    }

    fn sign_session(
        &mut self,
        request: &Verified<SessionRequest>,
        envelope: &Envelope,
        uid: u32,
        unit: &super::PeerUnit,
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
            subject.words.remove(persona);
        }
        self.out.push(WardenEffect::Event(WardenEvent::SessionOpened { persona: persona.clone(), incarnation }));
    }

    /// Finds a statement's author: the persona named in the header, which must have a session with the signing key.
    /// Several personas may have sessions with one key, because a session request does not prove possession of the key.
    fn author(&self, envelope: &Envelope) -> Result<(PersonaId, GuardianStatement), (Rejection, Option<PersonaId>)> {
        let mut refused = (Rejection::UnknownSession, None);
        for (persona, agent) in &self.agents {
            let windows = agent.window.iter();
            for window in windows.filter(|window| window.session().session_key == envelope.key) {
                match window.open(envelope, &self.codec) {
                    Ok(statement) => return Ok((persona.clone(), statement)),
                    Err(error) => refused = (error.rejection(), Some(persona.clone())),
                }
            }
        }
        Err(refused)
    }

    /// Handles a heartbeat or a vote.
    pub(super) fn handle_statement(&mut self, envelope: &Envelope) {
        let (persona, statement) = match self.author(envelope) {
            Ok(found) => found,
            Err((reason, persona)) => return self.reject(reason, persona),
        };

        let conflicts = self.has_conflicting_digest(&persona, statement.header(), envelope);
        let agent = self.agents.get_mut(&persona).expect("it was just found");
        let window = agent.window.as_mut().expect("its session was just compared");
        let current = statement.header().incarnation == window.session().incarnation;
        match window.observe(&statement) {
            Observed::Conflict(proof) => return self.handle_proof(*proof),
            Observed::Repeated => return self.reject(Rejection::Replay, Some(persona)),
            Observed::TooOld => return self.reject(Rejection::TooOld, Some(persona)),
            Observed::Newest | Observed::Late if conflicts => self.out.push(WardenEffect::Show(envelope.clone())),
            Observed::Newest | Observed::Late => {}
        }

        let header = statement.header();
        let of_roster = (header.roster, header.roster_epoch) == (self.roster.digest(), self.roster.epoch());
        let matches = of_roster && header.policy == self.policy.digest;
        agent.policy_matches = Some(matches);
        if !current {
            return self.reject(Rejection::OldSession, Some(persona));
        }

        let counts = matches && !agent.quarantined;
        match statement {
            GuardianStatement::Heartbeat(heartbeat) => {
                self.compare(&persona, &heartbeat.heads);
                self.handle_heartbeat(&persona, &heartbeat, counts);
            }
            GuardianStatement::Vote(_) if agent.quarantined => self.reject(Rejection::Quarantined, Some(persona)),
            GuardianStatement::Vote(_) if !matches => self.reject(Rejection::PolicyMismatch, Some(persona)),
            GuardianStatement::Vote(vote) => self.handle_vote(persona, vote),
        }
    }

    /// Compares the statement digests in a heartbeat with the warden's copies of those statements.
    ///
    /// On a mismatch the warden broadcasts its copy, so that an agent with the other version can prove equivocation.
    /// Each heartbeat triggers at most one broadcast per accused agent, so forged digests cost little. Digests of
    /// statements that have not arrived yet are kept for later.
    fn compare(&mut self, from: &PersonaId, heads: &[Head]) {
        let mut contradicted = BTreeMap::new();
        let mut unseen = Vec::new();
        for head in heads.iter().filter(|head| head.persona != *from) {
            let agent = self.agents.get(&head.persona).filter(|agent| !agent.quarantined);
            let Some(agent) = agent else { continue };
            match agent.window.as_ref().filter(|window| window.holds(&head.session_key, head.seq)) {
                Some(window) if window.contradicts(head) => {
                    contradicted.entry(&head.persona).or_insert_with(|| window.copy_of(&head.session_key, head.seq));
                }
                Some(_) => {}
                None => unseen.push(head.clone()),
            }
        }
        self.out.extend(contradicted.into_values().flatten().map(WardenEffect::Show));
        let remembered = &mut self.agents.get_mut(from).expect("callers pass a member").unseen;
        remembered.extend(unseen);
        remembered.drain(..remembered.len().saturating_sub(MAX_UNSEEN_HEADS));
    }

    /// Whether another agent has reported seeing a different statement from `author` with the same session key and
    /// sequence number. That would suggest equivocation.
    fn has_conflicting_digest(&self, author: &PersonaId, header: &Header, envelope: &Envelope) -> bool {
        let others = self.agents.iter().filter(|(persona, _)| *persona != author);
        let mut named = others.flat_map(|(_, agent)| &agent.unseen);
        named.any(|head| {
            (head.session_key, head.seq) == (header.session_key, header.seq) && head.digest != envelope.digest()
        })
    }

    fn handle_heartbeat(&mut self, persona: &PersonaId, heartbeat: &Heartbeat, counts: bool) {
        let now = self.now;
        let verdict_ttl = self.verdict_ttl();
        let agent = self.agents.get_mut(persona).expect("callers pass a member");
        let session = heartbeat.header.incarnation;
        let seq = heartbeat.header.seq;
        if seq <= agent.heartbeat_seq {
            return;
        }

        let was_live = agent.heartbeat_at.is_some_and(|at| now.saturating_since(at) <= verdict_ttl);
        self.heartbeat_news += u64::from(!was_live || !counts || agent.health != heartbeat.health);
        agent.heartbeat_seq = seq;
        agent.heartbeat_at = Some(now);
        agent.health = heartbeat.health;
        let vendor = agent.vendor.clone();

        if !counts {
            for subject in self.subjects.values_mut() {
                subject.words.remove(persona);
                subject.votes.forget(persona);
            }
            return;
        }

        let reported = &heartbeat.attestations;
        let in_order = reported.is_sorted_by(|one, next| one.subject < next.subject);
        for (name, subject) in &mut self.subjects {
            // Use a binary search if the entries are sorted and unique, as a correct agent's are. Otherwise take the
            // subject's first entry and ignore duplicates.
            let verdict = match in_order {
                true => reported.binary_search_by(|entry| entry.subject.cmp(name)).ok().map(|at| &reported[at]),
                false => reported.iter().find(|entry| entry.subject == *name),
            };
            let displayed = |of: &Attestation| (of.incarnation, of.verdict, of.class, of.reason, of.resume_at);
            let before = subject.words.get(persona).map(|known| displayed(&known.attestation));
            self.heartbeat_news += u64::from(before != verdict.map(displayed));

            subject.votes.heard(persona, session, seq, verdict);
            if subject.words.get(persona).is_some_and(|latest| latest.seq > seq) {
                // A vote that was sent after this heartbeat has already arrived. Keep its newer verdict.
                continue;
            }
            match verdict {
                Some(attestation) => {
                    let verdict = Word { attestation: attestation.clone(), seq, vendor: vendor.clone(), heard_at: now };
                    subject.words.insert(persona.clone(), verdict);
                }
                None => {
                    subject.words.remove(persona);
                }
            }
        }
    }

    /// A counter that grows whenever a heartbeat changes the status. The daemon uses it to avoid rebuilding status
    /// views.
    pub fn heartbeat_news(&self) -> u64 {
        self.heartbeat_news
    }

    fn handle_vote(&mut self, persona: PersonaId, vote: Verified<Vote>) {
        let now = self.now;
        let vendor = self.agents[&persona].vendor.clone();
        let Some(subject) = self.subjects.get(&vote.subject) else {
            return self.reject(Rejection::UnknownSubject, Some(persona));
        };

        let ttl = self.ballot(subject, vote.class).ttl;
        let name = vote.subject.clone();
        let kind = vote.choice.as_str();
        let subject = self.subjects.get_mut(&name).expect("it was just found");
        let ballot = Ballot {
            episode: &subject.episode,
            kind: &subject.policy.kind,
            vendor: subject.policy.vendor.as_ref(),
            ttl,
        };

        let seq = vote.header.seq;
        let reported = (vote.choice == Choice::Approve).then(|| vote.attestation.clone());
        let is_superseded = subject.words.get(&persona).is_some_and(|latest| {
            let stands = latest.attestation.repairable_fault() == Some(vote.class)
                && latest.attestation.incarnation == vote.incarnation;
            latest.seq > seq && !stands
        });
        if reported.is_some() && is_superseded {
            return self.reject(Rejection::Stale, Some(persona));
        }

        match subject.votes.take(now, vote, &vendor, ballot) {
            Ok(()) => {
                // Store the observation in an APPROVE vote as the agent's latest verdict.
                if let Some(attestation) = reported {
                    subject.words.insert(persona.clone(), Word { attestation, seq, vendor, heard_at: now });
                }
                self.out.push(WardenEffect::Event(WardenEvent::VoteCounted { subject: name, persona, kind }));
            }
            Err(error) => self.reject(error.rejection(), Some(persona)),
        }
    }

    fn reject(&mut self, reason: Rejection, persona: Option<PersonaId>) {
        self.out.push(WardenEffect::Event(WardenEvent::Rejected { reason, persona }));
    }

    /// Verifies a proof of equivocation in full, whatever its source, and quarantines the signer.
    pub(super) fn handle_proof(&mut self, proof: EquivocationProof) {
        let proven = match proof.check(&self.roster, &self.codec) {
            Ok(proven) => proven,
            Err(error) => return self.reject(error.rejection(), None),
        };
        let persona = proven.persona.clone();
        let Some(agent) = self.agents.get_mut(&persona) else { return };

        // A proof of equivocation stays valid after the agent restarts, unless the operator has forgiven it. Otherwise
        // a faulty agent could escape quarantine through a restart of itself or of the warden.
        if agent.has_forgiven(&proven) || self.damage.is_some() {
            return;
        }
        if agent.quarantined {
            // The agent equivocated again while quarantined. Ban the key, so that its session ends at the readmission.
            // Do not write the proof to the journal, or a faulty agent could fill the disk. After a warden restart, the
            // other agents send the proof again.
            if agent.burnt.len() <= MAX_BURNT_KEYS {
                agent.burnt.push(proven.session_key);
            }
            return;
        }

        agent.quarantined = true;
        agent.burnt.push(proven.session_key);
        for subject in self.subjects.values_mut() {
            subject.votes.forget(&persona);
            subject.words.remove(&persona);
        }

        self.raise_set_epoch();
        self.append(Record::Quarantine { persona: persona.clone(), proof });
        self.out.push(WardenEffect::Event(WardenEvent::Equivocated { persona }));
    }

    pub(super) fn remember_receipt(&mut self, envelope: &Envelope) {
        let Some(receipt) = self.own_receipt(envelope) else { return };
        if receipt.class.is_votable() {
            self.note_fault(&receipt.subject, receipt.class);
        }
        self.known_receipts.push_back((receipt.seq, envelope.digest()));
        while self.known_receipts.len() > MAX_KNOWN_RECEIPTS {
            let forgotten = self.known_receipts.pop_front().map_or(0, |(seq, _)| seq);
            self.known_from = self.known_from.max(forgotten.saturating_add(1));
        }
    }

    /// Verifies and decodes a receipt. Returns `None` unless this warden's key signed the receipt.
    pub(super) fn own_receipt(&self, envelope: &Envelope) -> Option<Verified<Receipt>> {
        let key = self.roster.verifying_key(self.key.public()).ok()?;
        envelope.open::<Receipt>(&key, &self.codec).ok()
    }

    /// Checks a receipt that an agent saved. A receipt that this warden signed but the journal lacks proves that the
    /// journal was rolled back.
    pub(super) fn check_for_rollback(&mut self, envelope: &Envelope) {
        let Some(receipt) = self.own_receipt(envelope) else { return self.reject(Rejection::BadReceipt, None) };
        let ours = receipt.cluster == *self.roster.cluster() && receipt.node == *self.roster.node();
        if !ours || self.damage.is_some() {
            return;
        }
        let digest: Digest = envelope.digest();
        let known = self.known_receipts.iter().find(|(seq, _)| *seq == receipt.seq).map(|(_, known)| *known);
        // Look the receipt up, rather than only checking that the journal is long enough to hold it. After a journal
        // rollback, new records may have taken the lost receipt's sequence number.
        let lost = known.is_none() && receipt.seq >= self.known_from;
        if lost || known.is_some_and(|known| known != digest) {
            let text = format!(
                "the journal was rolled back: an agent holds this warden's receipt {}, but the journal ends at \
                 record {}",
                receipt.seq, self.head.seq
            );
            self.damage = Some(text);
        }
    }
}
