//! Who is let in, and what of their words is kept.
//!
//! Rules implemented here:
//! * a session is opened only for the main process of the persona's agent unit, as the kernel and PID 1 tell, read before
//!   and after; with a request signed by the persona's key over a nonce handed to this very process. The newest ends the
//!   older;
//! * a statement counts only under its author's newest session; one that conflicts with an earlier one costs its author
//!   the vote, until the operator readmits it. Where the warden holds one wording and a guardian the other, the guardian's
//!   heads tell, whichever came first, and the warden shows its own;
//! * who counts by another roster or policy is shown, and not counted;
//! * a receipt of ours that the journal does not know proves that the journal was rolled back: everything is held (S9).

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
use std::time::Duration;

/// A persona as a guardian.
#[derive(Clone, Debug)]
pub(super) struct Guardian {
    pub(super) vendor: VendorId,
    /// The newest session's statements.
    pub(super) window: Option<StatementWindow>,
    pub(super) heartbeat_at: Option<Timestamp>,
    /// Number of its latest heartbeat in this session.
    heartbeat_seq: u64,
    pub(super) health: u32,
    pub(super) policy_matches: Option<bool>,
    /// When its words last counted, or were first missed.
    pub(super) counted_at: Timestamp,
    /// What its heartbeats named of others' that was not here: it may still come, in another wording.
    unseen: VecDeque<Head>,
    /// Proven to equivocate under this session key, and not readmitted.
    pub(super) quarantined: bool,
    /// The session keys that it was proven to equivocate under, since the last readmission: never good for a session again. One that
    /// would be forgotten for a newer one would be as good as new.
    burnt: Vec<PublicKey>,
    /// By the last readmission.
    pub(super) forgiven: Forgiveness,
    /// The session keys that had its vote since then, newest last: each is answered for whole. Which of a key's sessions a proof
    /// rests on is the liar's choice, and it may bring back one from before.
    answered: VecDeque<PublicKey>,
}

impl Guardian {
    pub(super) fn session(&self) -> Option<&VerifiedSession> {
        self.window.as_ref().map(StatementWindow::session)
    }

    /// What decides how this one is heard from here on.
    pub(super) fn hash_future(&self, into: &mut impl std::hash::Hasher) {
        use std::hash::Hash as _;
        let Self {
            vendor,
            window,
            heartbeat_at,
            heartbeat_seq,
            health,
            policy_matches,
            counted_at: _,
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

    /// Gives the vote back. A session under the burnt key ends with it: a fresh run is needed.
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

    /// What a readmission forgives, when `next` is the next session: a run that goes on with its vote is answered for whole, also
    /// what it signed until now.
    pub(super) fn forgiven_from(&self, next: SessionIncarnation) -> Forgiveness {
        let open = self.session().map(|session| session.session_key);
        let is_burnt = |key: &PublicKey| self.burnt.contains(key);
        let burnt = open.filter(is_burnt).or(self.burnt.last().copied());
        Forgiveness { before: next, burnt, answered: open.filter(|key| !is_burnt(key)) }
    }

    /// Whether a lie was forgiven.
    fn has_forgiven(&self, proven: &ProvenEquivocation) -> bool {
        let earlier = proven.incarnation < self.forgiven.before && !self.answered.contains(&proven.session_key);
        self.burnt.contains(&proven.session_key) || earlier
    }

    /// A session under this key has the vote now.
    fn answer_for(&mut self, key: PublicKey) {
        self.answered.retain(|known| *known != key);
        self.answered.push_back(key);
        if self.answered.len() > ANSWERED {
            self.answered.pop_front();
        }
    }
}

/// Every persona of the roster, without a session; quarantines as the journal has them.
pub(super) fn guardians(roster: &Roster, recovered: &Recovered, now: Timestamp) -> BTreeMap<PersonaId, Guardian> {
    let proven = |persona: &PersonaId| {
        let proof = recovered.quarantined.iter().find(|(who, _)| who == persona);
        proof.map(|(_, proof)| proof.first.key)
    };
    let forgiven = |persona: &PersonaId| {
        let readmitted = recovered.readmitted.iter().find(|(who, _)| who == persona);
        readmitted.map_or_else(Forgiveness::default, |(_, forgiven)| *forgiven)
    };
    roster
        .members()
        .map(|member| {
            let guardian = Guardian {
                vendor: member.vendor.clone(),
                window: None,
                heartbeat_at: None,
                heartbeat_seq: 0,
                health: 0,
                policy_matches: None,
                counted_at: now,
                unseen: VecDeque::new(),
                quarantined: proven(&member.persona).is_some(),
                burnt: proven(&member.persona).or(forgiven(&member.persona).burnt).into_iter().collect(),
                forgiven: forgiven(&member.persona),
                answered: forgiven(&member.persona).answered.into_iter().collect(),
            };
            (member.persona.clone(), guardian)
        })
        .collect()
}

/// How many burnt keys of one persona are told apart. Whoever burns more gets no session at all before its readmission.
const BURNT: usize = 64;

/// How many session keys of one persona are answered for. A proof takes milliseconds, so many new runs take minutes.
const ANSWERED: usize = 64;

/// How many processes may hold an unused nonce at once.
const NONCES: usize = 64;

/// How many heads of one guardian's are remembered: as many as it keeps of four others.
const UNSEEN: usize = 4 * StatementWindow::CAPACITY;

/// How many receipts are remembered to compare with those that agents keep.
const KNOWN_RECEIPTS: usize = 1024;

fn refuse(reason: &'static str, text: impl Into<String>) -> Answer {
    Answer::Refused { reason, text: text.into() }
}

impl<C: StatementCodec> Warden<C> {
    pub(super) fn hand_out_nonce(&mut self, peer: &PeerFacts, reply: ReplyTo) {
        let answer = if let Some(damage) = &self.damage {
            refuse("journal", format!("the journal is unusable: {damage}"))
        } else if self.booted {
            let nonce = self.draw();
            while self.nonces.len() >= NONCES {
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
            .guardians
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
        let burnt = &self.guardians[&persona].burnt;
        if burnt.len() > BURNT {
            let text = format!(
                "{persona} signed conflicting statements under more than {BURNT} session keys; it is refused until \
                 `zeta-bft readmit {persona}`"
            );
            return Err((Rejection::BurntKey, text));
        }
        if burnt.contains(&verified.session_key) {
            let text = format!("{persona} signed conflicting statements under this session key; restart its agent");
            return Err((Rejection::BurntKey, text));
        }
        let session = self.mint_session(&verified, request, peer.uid, unit);
        let verified = verify_session(&session, &self.roster, &self.codec)
            .map_err(|error| (error.rejection(), format!("the warden's own session does not verify: {error}")))?;
        self.begin_session(&persona, verified);
        Ok(session)
    }

    fn mint_session(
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

    /// The newest session ends the older ones: their words and votes count no more.
    fn begin_session(&mut self, persona: &PersonaId, session: VerifiedSession) {
        let incarnation = session.incarnation;
        let guardian = self.guardians.get_mut(persona).expect("only members get sessions");
        guardian.answer_for(session.session_key);
        match &mut guardian.window {
            Some(window) => {
                window.renew(session);
            }
            None => guardian.window = Some(StatementWindow::new(session)),
        }
        guardian.heartbeat_seq = 0;
        guardian.heartbeat_at = None;
        for subject in self.subjects.values_mut() {
            subject.votes.forget(persona);
            subject.words.remove(persona);
        }
        self.out.push(WardenEffect::Event(WardenEvent::SessionOpened { persona: persona.clone(), incarnation }));
    }

    /// Whose statement this is: of everybody with a session for its key the one that its header names. To have asked for a
    /// session under a key shows no possession of it, and must take nobody's place.
    fn author(&self, envelope: &Envelope) -> Result<(PersonaId, GuardianStatement), (Rejection, Option<PersonaId>)> {
        let mut refused = (Rejection::UnknownSession, None);
        for (persona, guardian) in &self.guardians {
            let windows = guardian.window.iter();
            for window in windows.filter(|window| window.session().session_key == envelope.key) {
                match window.open(envelope, &self.codec) {
                    Ok(statement) => return Ok((persona.clone(), statement)),
                    Err(error) => refused = (error.rejection(), Some(persona.clone())),
                }
            }
        }
        Err(refused)
    }

    /// A heartbeat or a vote.
    pub(super) fn submitted(&mut self, envelope: &Envelope) {
        let (persona, statement) = match self.author(envelope) {
            Ok(found) => found,
            Err((reason, persona)) => return self.reject(reason, persona),
        };
        let named_otherwise = self.was_named_otherwise(&persona, statement.header(), envelope);
        let guardian = self.guardians.get_mut(&persona).expect("it was just found");
        let window = guardian.window.as_mut().expect("its session was just compared");
        let current = statement.header().incarnation == window.session().incarnation;
        match window.observe(&statement) {
            Observed::Conflict(proof) => return self.take_proof(*proof),
            Observed::Repeated => return self.reject(Rejection::Replay, Some(persona)),
            Observed::TooOld => return self.reject(Rejection::TooOld, Some(persona)),
            Observed::Newest | Observed::Late if named_otherwise => self.out.push(WardenEffect::Show(envelope.clone())),
            Observed::Newest | Observed::Late => {}
        }
        let header = statement.header();
        let of_roster = (header.roster, header.roster_epoch) == (self.roster.digest(), self.roster.epoch());
        let matches = of_roster && header.policy == self.policy.digest;
        guardian.policy_matches = Some(matches);
        if !current {
            return self.reject(Rejection::OldSession, Some(persona));
        }
        let counts = matches && !guardian.quarantined;
        match statement {
            GuardianStatement::Heartbeat(heartbeat) => {
                self.compare(&persona, &heartbeat.heads);
                self.heard(&persona, &heartbeat, counts);
            }
            GuardianStatement::Vote(_) if guardian.quarantined => self.reject(Rejection::Quarantined, Some(persona)),
            GuardianStatement::Vote(_) if !matches => self.reject(Rejection::PolicyMismatch, Some(persona)),
            GuardianStatement::Vote(vote) => self.voted(persona, vote),
        }
    }

    /// Heads name what their author holds of others. One that names another statement than the warden's own copy: the warden
    /// fetches nothing, it shows its copy, and whoever holds the other has the proof. One per accused and heartbeat, so that made-up
    /// heads cost little. What is not here is remembered, as it may still come.
    fn compare(&mut self, from: &PersonaId, heads: &[Head]) {
        let (mut contradicted, mut unseen) = (BTreeMap::new(), Vec::new());
        for head in heads.iter().filter(|head| head.persona != *from) {
            let guardian = self.guardians.get(&head.persona).filter(|guardian| !guardian.quarantined);
            let Some(guardian) = guardian else { continue };
            let window = guardian.window.as_ref();
            match window.and_then(|window| Some((window.get(&head.session_key, head.seq)?, window.contradicts(head)))) {
                Some((held, true)) => {
                    contradicted.entry(&head.persona).or_insert_with(|| held.clone());
                }
                Some((_, false)) => {}
                None => unseen.push(head.clone()),
            }
        }
        self.out.extend(contradicted.into_values().map(WardenEffect::Show));
        let remembered = &mut self.guardians.get_mut(from).expect("callers pass a member").unseen;
        remembered.extend(unseen);
        remembered.drain(..remembered.len().saturating_sub(UNSEEN));
    }

    /// Whether somebody else named another statement under this number before this one came.
    fn was_named_otherwise(&self, author: &PersonaId, header: &Header, envelope: &Envelope) -> bool {
        let others = self.guardians.iter().filter(|(persona, _)| *persona != author);
        let mut named = others.flat_map(|(_, guardian)| &guardian.unseen);
        named.any(|head| {
            (head.session_key, head.seq) == (header.session_key, header.seq) && head.digest != envelope.digest()
        })
    }

    fn heard(&mut self, persona: &PersonaId, heartbeat: &Heartbeat, counts: bool) {
        let (now, word_ttl) = (self.now, self.word_ttl());
        let guardian = self.guardians.get_mut(persona).expect("callers pass a member");
        let (session, seq) = (heartbeat.header.incarnation, heartbeat.header.seq);
        if seq <= guardian.heartbeat_seq {
            return;
        }
        let was_live = guardian.heartbeat_at.is_some_and(|at| now.saturating_since(at) <= word_ttl);
        self.heartbeat_news += u64::from(!was_live || !counts || guardian.health != heartbeat.health);
        guardian.heartbeat_seq = seq;
        guardian.heartbeat_at = Some(now);
        guardian.health = heartbeat.health;
        let vendor = guardian.vendor.clone();
        if !counts {
            for subject in self.subjects.values_mut() {
                subject.words.remove(persona);
                subject.votes.forget(persona);
            }
            return;
        }
        guardian.counted_at = now;
        let said = &heartbeat.attestations;
        let in_order = said.is_sorted_by(|one, next| one.subject < next.subject);
        for (name, subject) in &mut self.subjects {
            // A correct guardian sends them ordered by name, one each. A liar's second entry for a subject is ignored.
            let word = match in_order {
                true => said.binary_search_by(|attestation| attestation.subject.cmp(name)).ok().map(|at| &said[at]),
                false => said.iter().find(|attestation| attestation.subject == *name),
            };
            let shown = |said: &Attestation| (said.incarnation, said.verdict, said.class, said.reason, said.resume_at);
            let before = subject.words.get(persona).map(|known| shown(&known.attestation));
            self.heartbeat_news += u64::from(before != word.map(shown));
            subject.votes.heard(persona, session, seq, word);
            if subject.words.get(persona).is_some_and(|latest| latest.seq > seq) {
                // A vote overtook this heartbeat.
                continue;
            }
            match word {
                Some(attestation) => {
                    let word = Word { attestation: attestation.clone(), seq, vendor: vendor.clone(), heard_at: now };
                    subject.words.insert(persona.clone(), word);
                }
                None => {
                    subject.words.remove(persona);
                }
            }
        }
    }

    /// A number that grows whenever a heartbeat says something new, so that views need not be rebuilt for the others.
    #[cfg_attr(not(feature = "node"), allow(dead_code))]
    pub(crate) fn heartbeat_news(&self) -> u64 {
        self.heartbeat_news
    }

    fn voted(&mut self, persona: PersonaId, vote: Verified<Vote>) {
        let now = self.now;
        let vendor = self.guardians[&persona].vendor.clone();
        let Some(subject) = self.subjects.get(&vote.subject) else {
            return self.reject(Rejection::UnknownSubject, Some(persona));
        };
        let ttl =
            self.policy.timing.class(vote.class, &subject.policy.kind).map_or(Duration::ZERO, |timing| timing.vote_ttl);
        let (name, kind) = (vote.subject.clone(), vote.choice.as_str());
        let subject = self.subjects.get_mut(&name).expect("it was just found");
        let ballot = Ballot {
            episode: &subject.episode,
            kind: &subject.policy.kind,
            vendor: subject.policy.vendor.as_ref(),
            ttl,
        };
        let (seq, said) = (vote.header.seq, (vote.choice == Choice::Approve).then(|| vote.attestation.clone()));
        let taken_back = subject.words.get(&persona).is_some_and(|latest| {
            let stands = latest.attestation.repairable_fault() == Some(vote.class)
                && latest.attestation.incarnation == vote.incarnation;
            latest.seq > seq && !stands
        });
        if said.is_some() && taken_back {
            return self.reject(Rejection::Stale, Some(persona));
        }
        match subject.votes.take(now, vote, &vendor, ballot) {
            Ok(()) => {
                // Its latest word, or the same as that.
                if let Some(attestation) = said {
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

    /// A proof of equivocation, from our own window or from a guardian: checked whole, whoever brings it.
    pub(super) fn take_proof(&mut self, proof: EquivocationProof) {
        let proven = match proof.check(&self.roster, &self.codec) {
            Ok(proven) => proven,
            Err(error) => return self.reject(error.rejection(), None),
        };
        let persona = proven.persona.clone();
        let Some(guardian) = self.guardians.get_mut(&persona) else { return };
        // A run that has ended is answered for like the one that goes on, unless the operator forgave it: else a restart
        // of the liar's agent, or of the warden, would be a way out.
        if guardian.has_forgiven(&proven) || self.damage.is_some() {
            return;
        }
        if guardian.quarantined {
            // It lied again: that run must not outlive the readmission, whose record names its key. The proof itself is not journaled, or
            // a liar could fill the disk; the guardians bring theirs to every warden.
            if guardian.burnt.len() <= BURNT {
                guardian.burnt.push(proven.session_key);
            }
            return;
        }
        guardian.quarantined = true;
        guardian.burnt.push(proven.session_key);
        for subject in self.subjects.values_mut() {
            subject.votes.forget(&persona);
            subject.words.remove(&persona);
        }
        self.raise_set_epoch();
        self.append(Record::Quarantine { persona: persona.clone(), proof });
        self.out.push(WardenEffect::Event(WardenEvent::Equivocated { persona }));
    }

    // ---- receipts ----

    pub(super) fn know_receipt(&mut self, envelope: &Envelope) {
        let Some(receipt) = self.own_receipt(envelope) else { return };
        self.note_fault(&receipt.subject, receipt.class);
        self.known_receipts.push_back((receipt.seq, envelope.digest()));
        while self.known_receipts.len() > KNOWN_RECEIPTS {
            let forgotten = self.known_receipts.pop_front().map_or(0, |(seq, _)| seq);
            self.known_from = self.known_from.max(forgotten.saturating_add(1));
        }
    }

    fn own_receipt(&self, envelope: &Envelope) -> Option<Verified<Receipt>> {
        let key = self.roster.verifying_key(self.key.public()).ok()?;
        envelope.open::<Receipt>(&key, &self.codec).ok()
    }

    /// A receipt that an agent kept: if we signed it and do not have it, the journal is not the one we wrote.
    pub(super) fn receipt_shown(&mut self, envelope: &Envelope) {
        let Some(receipt) = self.own_receipt(envelope) else { return self.reject(Rejection::BadReceipt, None) };
        let ours = receipt.cluster == *self.roster.cluster() && receipt.node == *self.roster.node();
        if !ours || self.damage.is_some() {
            return;
        }
        let digest: Digest = envelope.digest();
        let known = self.known_receipts.iter().find(|(seq, _)| *seq == receipt.seq).map(|(_, known)| *known);
        // What was lost may have another record in its place by now: that of this instance's start, for one.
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
