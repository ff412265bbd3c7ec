//! What a guardian hears from its peers: sessions, statements, proofs.
//!
//! * A session counts when warden and persona signed it and it is newer than the one known; under the same key the run goes
//!   on, under another a new one begins, and what was said in the one before is compared all the same.
//! * A heartbeat or vote counts when it came over the author's own connection, under its session's key. Only an author's
//!   latest word is taken in; everything goes into the [`StatementWindow`], where two statements of one number meet.
//! * Heartbeats name what their author has of others: everything once, the oldest first, and once more whenever somebody begins to
//!   listen. One that names another statement than ours makes us fetch that one statement, one of each persona, and nothing else. The
//!   warden compares likewise, and shows what it has. What is compared so need not be of a session that we know: a key's numbers are
//!   the key's, and a liar shows its sessions to whom it likes.
//! * A proof, found or received, is checked whole, spread once, and costs the run that lied our ear until the warden has minted a newer
//!   session; until then each peer that connects is told. A run that began since is heard: whether it has a vote is the warden's to
//!   say, which gets the proof with every session of our own, and knows what it forgave.
//! * What is kept of a peer is bounded: one window, one heartbeat, one proof.

use super::super::codec::StatementCodec;
use super::super::equivocation::{GuardianStatement, Observed, StatementWindow};
use super::super::rejection::Rejection;
use super::super::session::verify_session;
use super::super::signing::Domain;
use super::super::statement::{Envelope, EquivocationProof, Head, Heartbeat};
use super::super::types::{PersonaId, PublicKey, SessionIncarnation, SubjectName, Timestamp};
use super::{Guardian, GuardianEffect, GuardianEvent};
use std::collections::{BTreeSet, VecDeque};

/// Another guardian.
#[derive(Clone, Debug, Default)]
pub(super) struct Peer {
    pub(super) window: Option<StatementWindow>,
    pub(super) heartbeat: Option<Heartbeat>,
    pub(super) heartbeat_at: Option<Timestamp>,
    /// The time of its last pulse that counted.
    pub(super) pulse_at: Option<Timestamp>,
    /// The newest session it had when it was proven to lie.
    pub(super) quarantined: Option<SessionIncarnation>,
    /// Its last lie. Kept also when it has our ear again: which session it shows first is its own choice, and says nothing of whether
    /// the warden has heard of this.
    pub(super) proof: Option<EquivocationProof>,
    /// Sessions up to this one were proven to lie and are done with.
    pub(super) forgiven: Option<SessionIncarnation>,
    /// Statements that no heartbeat has named yet, by session key and number.
    pub(super) unnamed: VecDeque<(PublicKey, u64)>,
    /// Those that are to be named once more.
    pub(super) again: VecDeque<(PublicKey, u64)>,
}

impl<C: StatementCodec> Guardian<C> {
    /// One statement that it holds, its own or another's, with the session it was made under: what a peer's fetch gets.
    pub fn held(&self, author: &PersonaId, session_key: &PublicKey, seq: u64) -> Option<(Envelope, Envelope)> {
        if *author == self.config.persona {
            let session = self.session.as_ref().filter(|session| session.session_key == *session_key)?;
            let (_, said) = self.said.iter().find(|(number, _)| *number == seq)?;
            return Some((session.envelope().clone(), said.clone()));
        }
        let window = self.peers.get(author)?.window.as_ref()?;
        Some((window.session_under(session_key)?.envelope().clone(), window.get(session_key, seq)?.clone()))
    }

    pub(super) fn peer_connected(&mut self, persona: &PersonaId, out: &mut Vec<GuardianEffect>) {
        if !self.peers.contains_key(persona) {
            return;
        }
        self.name_again();
        if let Some(session) = &self.session {
            out.push(GuardianEffect::ToPeer(persona.clone(), session.envelope().clone()));
        }
        // To nobody else: a liar that connects again and again must not make us spend what we may send to others.
        let guilty = self.peers.values().filter(|peer| peer.quarantined.is_some());
        let proofs = guilty.filter_map(|peer| peer.proof.clone());
        out.extend(proofs.map(|proof| GuardianEffect::ProofToPeer(persona.clone(), proof)));
    }

    pub(super) fn hear_peer(
        &mut self,
        now: Timestamp,
        from: &PersonaId,
        envelope: &Envelope,
        out: &mut Vec<GuardianEffect>,
    ) {
        if !self.peers.contains_key(from) {
            return reject(Rejection::UnknownPersona, Some(from), out);
        }
        let taken = match envelope.domain {
            Domain::Session => self.session_from(from, envelope),
            Domain::Heartbeat | Domain::Vote => self.statement_from(now, from, envelope, out),
            _ => Err(Rejection::WrongDomain),
        };
        if let Err(reason) = taken {
            reject(reason, Some(from), out);
        }
    }

    fn session_from(&mut self, from: &PersonaId, envelope: &Envelope) -> Result<(), Rejection> {
        let known = self.peers.get(from).and_then(|peer| peer.window.as_ref());
        if known.is_some_and(|window| window.session().envelope() == envelope) {
            return Ok(());
        }
        let session = verify_session(envelope, &self.config.roster, &self.config.codec).map_err(|e| e.rejection())?;
        if session.persona != *from {
            return Err(Rejection::WrongAuthor);
        }
        if session.boot != self.config.boot {
            return Err(Rejection::WrongBoot);
        }
        let Some(peer) = self.peers.get_mut(from) else { return Err(Rejection::UnknownPersona) };
        let incarnation = session.incarnation;
        let newer = match &mut peer.window {
            Some(window) => window.renew(session),
            none => {
                *none = Some(StatementWindow::new(session));
                true
            }
        };
        if !newer {
            return Err(Rejection::StaleSession);
        }
        if let Some(last) = peer.quarantined.take_if(|last| incarnation > *last) {
            peer.settle(last);
            self.distrust(from, false);
        }
        Ok(())
    }

    fn statement_from(
        &mut self,
        now: Timestamp,
        from: &PersonaId,
        envelope: &Envelope,
        out: &mut Vec<GuardianEffect>,
    ) -> Result<(), Rejection> {
        let Some(peer) = self.peers.get_mut(from) else { return Err(Rejection::UnknownPersona) };
        if peer.quarantined.is_some() {
            return Err(Rejection::Quarantined);
        }
        let window = peer.window.as_mut().ok_or(Rejection::NoSession)?;
        let statement = window.open(envelope, &self.config.codec).map_err(|e| e.rejection())?;
        let place = (window.session().session_key, statement.header().seq);
        match window.observe(&statement) {
            Observed::Repeated | Observed::TooOld => return Ok(()),
            Observed::Conflict(proof) => {
                self.take_proof(&proof, Some(from), out);
                return Ok(());
            }
            Observed::Late => {
                peer.name(place);
                return Ok(());
            }
            Observed::Newest => peer.name(place),
        }
        if let GuardianStatement::Heartbeat(heartbeat) = statement {
            let heartbeat = heartbeat.into_inner();
            let heads = heartbeat.heads.clone();
            let reports_fault = heartbeat.attestations.iter().any(|said| said.repairable_fault().is_some());
            peer.heartbeat = Some(heartbeat);
            peer.heartbeat_at = Some(now);
            if reports_fault {
                self.stay_busy(now);
            }
            if let Some(observation) = self.observations.get_mut(&SubjectName::agent(from)) {
                observation.heartbeat(now);
            }
            self.compare(from, &heads, out);
        }
        Ok(())
    }

    pub(super) fn compare(&self, from: &PersonaId, heads: &[Head], out: &mut Vec<GuardianEffect>) {
        // Made-up ones contradict too: one question a persona.
        let mut asked = BTreeSet::new();
        for head in heads.iter().take(Heartbeat::MAX_HEADS).filter(|head| head.persona != *from) {
            let Some(peer) = self.peers.get(&head.persona).filter(|peer| peer.quarantined.is_none()) else { continue };
            if peer.window.as_ref().is_some_and(|window| window.contradicts(head)) && asked.insert(&head.persona) {
                let (from, author) = (from.clone(), head.persona.clone());
                out.push(GuardianEffect::Fetch { from, author, session_key: head.session_key, seq: head.seq });
            }
        }
    }

    pub(super) fn fetched(&mut self, session: &Envelope, statement: &Envelope, out: &mut Vec<GuardianEffect>) {
        let proof = verify_session(session, &self.config.roster, &self.config.codec)
            .map_err(|e| e.rejection())
            .and_then(|session| {
                let window = self.peers.get(&session.persona).and_then(|peer| peer.window.as_ref());
                let window = window.filter(|window| window.session_under(&session.session_key).is_some());
                let window = window.ok_or(Rejection::NoSession)?;
                let statement = window.open_of_any_session(statement, &self.config.codec).map_err(|e| e.rejection())?;
                Ok(window.conflict(&statement))
            });
        match proof {
            Ok(Some(proof)) => self.take_proof(&proof, None, out),
            Ok(None) => {}
            Err(reason) => reject(reason, None, out),
        }
    }

    /// The warden holds this statement, and somebody another under the same number: is it we?
    pub(super) fn shown(&mut self, statement: &Envelope, out: &mut Vec<GuardianEffect>) -> Result<(), Rejection> {
        let (mut proof, mut taken) = (None, Ok(()));
        for window in self.windows_of(&statement.key) {
            match window.open_of_any_session(statement, &self.config.codec) {
                Ok(statement) => {
                    (proof, taken) = (window.conflict(&statement), Ok(()));
                    break;
                }
                Err(error) => taken = Err(error.rejection()),
            }
        }
        if let Some(proof) = proof {
            self.take_proof(&proof, None, out);
        }
        taken
    }

    /// Of everybody who has, or had, a session for this key: to have asked for one shows no possession of the key.
    fn windows_of(&self, session_key: &PublicKey) -> impl Iterator<Item = &StatementWindow> {
        let windows = self.peers.values().filter_map(|peer| peer.window.as_ref());
        windows.filter(move |window| window.session_under(session_key).is_some())
    }

    /// Checks a proof, and if it holds: spread, tell the warden, and hear no more of the run that lied.
    pub(super) fn take_proof(
        &mut self,
        proof: &EquivocationProof,
        from: Option<&PersonaId>,
        out: &mut Vec<GuardianEffect>,
    ) {
        let proven = match proof.check(&self.config.roster, &self.config.codec) {
            Ok(proven) => proven,
            Err(error) => return reject(error.rejection(), from, out),
        };
        let Some(peer) = self.peers.get_mut(&proven.persona) else { return };
        let newest = peer.window.as_ref().map(StatementWindow::session);
        // On which of a run's sessions a proof rests is the liar's choice.
        let goes_on = newest.is_some_and(|session| session.session_key == proven.session_key);
        let newest = newest.map(|session| session.incarnation);
        if peer.quarantined.is_some() || (!goes_on && peer.forgiven.is_some_and(|last| proven.incarnation <= last)) {
            return;
        }
        peer.proof = Some(proof.clone());
        out.push(GuardianEffect::ProofToWarden(proof.clone()));
        out.push(GuardianEffect::BroadcastProof(proof.clone()));
        // Another run has begun since: whether that has a vote is the warden's to say.
        if !goes_on && newest > Some(proven.incarnation) {
            return peer.settle(proven.incarnation);
        }
        peer.quarantined = newest.max(Some(proven.incarnation));
        self.distrust(&proven.persona, true);
        out.push(GuardianEffect::Event(GuardianEvent::Equivocated {
            persona: proven.persona,
            first: proven.first,
            second: proven.second,
        }));
    }

    fn distrust(&mut self, persona: &PersonaId, distrusted: bool) {
        if let Some(observation) = self.observations.get_mut(&SubjectName::agent(persona)) {
            observation.distrusted = distrusted;
        }
    }

    /// Proofs that the warden must hear of: it may have restarted since they were found.
    pub(super) fn proofs(&self) -> impl Iterator<Item = &EquivocationProof> {
        self.peers.values().filter_map(|peer| peer.proof.as_ref())
    }

    /// Somebody begins to listen who may not have heard what was named so far.
    pub(super) fn name_again(&mut self) {
        self.peers.values_mut().for_each(Peer::name_again);
    }

    /// What the own heartbeat says of others: each one's newest statement, then what else was not yet named, then what is named again,
    /// the oldest of each in turn. So a statement shown to one peer only is compared, however many follow it, and nobody's crowd out
    /// another's.
    pub(super) fn take_heads(&mut self) -> Vec<Head> {
        let mut heads: Vec<Head> = Vec::new();
        for peer in self.peers.values_mut() {
            let Some(head) = peer.newest_head() else { continue };
            peer.unnamed.retain(|place| *place != (head.session_key, head.seq));
            heads.push(head);
        }
        heads.truncate(Heartbeat::MAX_HEADS);
        for again in [false, true] {
            loop {
                let named = heads.len();
                for peer in self.peers.values_mut() {
                    if heads.len() < Heartbeat::MAX_HEADS {
                        heads.extend(peer.next_head(again));
                    }
                }
                if heads.len() == named {
                    break;
                }
            }
        }
        heads
    }
}

impl Peer {
    /// When its last heartbeat arrived, or a pulse last confirmed it.
    pub(super) fn alive_at(&self) -> Option<Timestamp> {
        self.heartbeat_at.max(self.pulse_at)
    }

    pub(super) fn newest_head(&self) -> Option<Head> {
        self.window.as_ref()?.head()
    }

    /// Whether a statement other than its newest is waiting to be named in a heartbeat.
    pub(super) fn has_older_to_name(&self) -> bool {
        let newest = self.window.as_ref().and_then(StatementWindow::newest_place);
        !self.again.is_empty() || self.unnamed.iter().any(|place| Some(*place) != newest)
    }

    /// What was proven of sessions up to this one is over and done with, and must not be found again.
    fn settle(&mut self, last: SessionIncarnation) {
        self.forgiven = Some(last);
        if let (Some(window), Some(proof)) = (&mut self.window, &self.proof) {
            window.forget(&proof.first.key);
        }
    }

    fn name(&mut self, place: (PublicKey, u64)) {
        self.unnamed.push_back(place);
        if self.unnamed.len() > StatementWindow::CAPACITY {
            self.unnamed.pop_front();
        }
    }

    /// Puts all that is kept behind what waits already: who connects without end keeps nothing from its turn.
    fn name_again(&mut self) {
        let Some(window) = &self.window else { return };
        self.again.retain(|(session_key, seq)| window.get(session_key, *seq).is_some());
        let waiting: BTreeSet<_> = self.unnamed.iter().chain(&self.again).copied().collect();
        self.again.extend(window.places().filter(|place| !waiting.contains(place)));
    }

    /// The next that waits to be named, or to be named again. What is no longer kept cannot be compared.
    fn next_head(&mut self, again: bool) -> Option<Head> {
        let window = self.window.as_ref()?;
        let waiting = if again { &mut self.again } else { &mut self.unnamed };
        std::iter::from_fn(|| waiting.pop_front()).find_map(|(session_key, seq)| window.head_at(&session_key, seq))
    }
}

pub(super) fn reject(reason: Rejection, from: Option<&PersonaId>, out: &mut Vec<GuardianEffect>) {
    out.push(GuardianEffect::Event(GuardianEvent::Rejected { reason, from: from.cloned() }));
}
