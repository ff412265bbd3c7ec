//! Handles the sessions, statements and equivocation proofs that an agent receives from its peers.
//!
//! * A session is accepted if the warden and the persona signed it and it is newer than the known one. A new key means
//!   that the peer has restarted. Its statements from before the restart are still checked for conflicts.
//! * A heartbeat or vote is accepted only over its author's own connection and with its session's key. Only the newest
//!   heartbeat updates the peer's state, but every statement enters the [`StatementWindow`], which detects conflicts.
//! * Our heartbeats list the *head* (sequence number and digest) of each statement received from a peer, oldest first.
//!   Each head is listed once, and again when a peer or the warden connects.
//! * If a peer lists a head that differs from ours, we fetch the peer's copy of the statement, at most one per author
//!   and heartbeat. The warden compares heads too, and sends us its copy.
//! * One key can have several sessions, and a faulty agent may hide one from us. Statements are therefore matched by
//!   key and sequence number, whatever their session.
//! * A proof is fully verified and then broadcast once. The equivocating agent is ignored until the warden issues it a
//!   newer session. Until then, every peer that connects is sent the proof.
//! * After the equivocating agent restarts, we accept its statements again, and the warden decides whether it may vote.
//!   We still resend the proof whenever we open a session with the warden, because only the warden knows which personas
//!   the operator readmitted.
//! * Memory per peer is bounded: one window, one heartbeat, one proof.

use super::super::codec::StatementCodec;
use super::super::equivocation::{AgentStatement, StatementWindow, WindowOutcome};
use super::super::evidence::FaultClass;
use super::super::rejection::Rejection;
use super::super::session::verify_session;
use super::super::signing::Domain;
use super::super::statement::{Envelope, EquivocationProof, Head, Heartbeat};
use super::super::types::{PersonaId, PublicKey, SessionIncarnation, SubjectName, Timestamp};
use super::{Agent, AgentEffect, AgentEvent};
use std::collections::{BTreeSet, VecDeque};

/// The state kept about another agent.
#[derive(Clone, Debug, Default)]
pub(super) struct Peer {
    pub(super) window: Option<StatementWindow>,
    pub(super) heartbeat: Option<Heartbeat>,
    pub(super) heartbeat_at: Option<Timestamp>,
    /// When the peer last showed that it is alive by updating its pulse, an unsigned timestamp in a file.
    pub(super) pulse_at: Option<Timestamp>,
    /// The peer's newest session at the time it was caught equivocating. `None` unless the peer is quarantined.
    pub(super) quarantined_session: Option<SessionIncarnation>,
    /// The latest proof that the peer equivocated. It is kept after a newer session ends the quarantine, because the
    /// warden may have issued that session without having received the proof.
    pub(super) equivocation_proof: Option<EquivocationProof>,
    /// This peer's equivocations up to and including this session have been dealt with, so proofs of them are ignored.
    /// A proof about the key that the peer still uses is not ignored.
    pub(super) forgiven_up_to: Option<SessionIncarnation>,
    /// The peer's statements that our heartbeats have yet to list, as (session key, sequence number). Heartbeats list
    /// the digests of received statements so that others can detect equivocation.
    pub(super) unlisted_heads: VecDeque<(PublicKey, u64)>,
    /// This peer's statements whose digests our heartbeats must repeat, because a newly connected agent or warden may
    /// have missed them. Comparing digests is how equivocation is detected.
    pub(super) heads_to_relist: VecDeque<(PublicKey, u64)>,
}

/// One of a [`Peer`]'s two queues of statements whose digests a heartbeat must list.
#[derive(Clone, Copy)]
enum HeadQueue {
    Unlisted,
    ToRelist,
}

impl<C: StatementCodec> Agent<C> {
    /// Returns `(the author's session, the stored statement)`, for a peer that asked for a copy. The author may be this
    /// agent.
    pub fn stored_statement(
        &self,
        author: &PersonaId,
        session_key: &PublicKey,
        seq: u64,
    ) -> Option<(Envelope, Envelope)> {
        if *author == self.config.persona {
            let session = self.session.as_ref().filter(|session| session.session_key == *session_key)?;
            let (_, statement) = self.own_statements.iter().find(|(number, _)| *number == seq)?;
            return Some((session.envelope().clone(), statement.clone()));
        }
        let window = self.peers.get(author)?.window.as_ref()?;
        Some((window.session_under(session_key)?.envelope().clone(), window.copy_envelope(session_key, seq)?))
    }

    /// Sends a newly connected peer this agent's session and the proofs against quarantined peers. Also queues all
    /// heads to be listed again.
    pub(super) fn greet_peer(&mut self, persona: &PersonaId, out: &mut Vec<AgentEffect>) {
        if !self.peers.contains_key(persona) {
            return;
        }

        self.relist_heads();
        if let Some(session) = &self.session {
            out.push(AgentEffect::ToPeer(persona.clone(), session.envelope().clone()));
        }

        // Send the known equivocation proofs only to the peer that just connected. If each connection caused a
        // broadcast, a faulty peer could keep reconnecting until the other peers rate-limit this agent.
        let quarantined = self.peers.values().filter(|peer| peer.quarantined_session.is_some());
        let proofs = quarantined.filter_map(|peer| peer.equivocation_proof.clone());
        out.extend(proofs.map(|proof| AgentEffect::ProofToPeer(persona.clone(), proof)));
    }

    /// Handles a session, heartbeat or vote that the peer `from` sent, and reports it if it is rejected.
    pub(super) fn handle_peer_message(
        &mut self,
        now: Timestamp,
        from: &PersonaId,
        envelope: &Envelope,
        out: &mut Vec<AgentEffect>,
    ) {
        if !self.peers.contains_key(from) {
            return report_rejection(Rejection::UnknownPersona, Some(from), out);
        }
        let result = match envelope.domain {
            Domain::Session => self.accept_peer_session(from, envelope),
            Domain::Heartbeat | Domain::Vote => self.accept_peer_statement(now, from, envelope, out),
            _ => Err(Rejection::WrongDomain),
        };
        if let Err(reason) = result {
            report_rejection(reason, Some(from), out);
        }
    }

    /// Verifies the session that the peer `from` sent, and stores it if it is newer. That also ends a quarantine from
    /// an earlier session.
    fn accept_peer_session(&mut self, from: &PersonaId, envelope: &Envelope) -> Result<(), Rejection> {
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
        let is_newer = match &mut peer.window {
            Some(window) => window.renew(session),
            empty_slot => {
                *empty_slot = Some(StatementWindow::new(session));
                true
            }
        };
        if !is_newer {
            return Err(Rejection::StaleSession);
        }

        if let Some(quarantined) = peer.quarantined_session.take_if(|quarantined| incarnation > *quarantined) {
            peer.mark_equivocation_handled(quarantined);
            self.set_distrusted(from, false);
        }
        Ok(())
    }

    /// Verifies a heartbeat or vote from the peer `from` and checks it for equivocation. Only the peer's newest
    /// heartbeat updates its state.
    fn accept_peer_statement(
        &mut self,
        now: Timestamp,
        from: &PersonaId,
        envelope: &Envelope,
        out: &mut Vec<AgentEffect>,
    ) -> Result<(), Rejection> {
        let Some(peer) = self.peers.get_mut(from) else { return Err(Rejection::UnknownPersona) };
        if peer.quarantined_session.is_some() {
            return Err(Rejection::Quarantined);
        }

        let window = peer.window.as_mut().ok_or(Rejection::NoSession)?;
        let statement = window.open(envelope, &self.config.codec).map_err(|e| e.rejection())?;
        let place = (window.session().session_key, statement.header().seq);
        match window.observe(&statement) {
            WindowOutcome::Repeated | WindowOutcome::TooOld => return Ok(()),
            WindowOutcome::Conflict(proof) => {
                self.handle_equivocation_proof(&proof, Some(from), out);
                return Ok(());
            }
            WindowOutcome::Late => {
                peer.queue_head(place);
                return Ok(());
            }
            WindowOutcome::Newest => peer.queue_head(place),
        }

        if let AgentStatement::Heartbeat(heartbeat) = statement {
            let heartbeat = heartbeat.into_inner();
            let heads = heartbeat.heads.clone();
            let known_faults = || peer.heartbeat.iter().flat_map(repairable_faults);
            let reports_new_fault =
                repairable_faults(&heartbeat).any(|fault| !known_faults().any(|known| known == fault));
            peer.heartbeat = Some(heartbeat);
            peer.heartbeat_at = Some(now);

            if reports_new_fault {
                self.postpone_idling(now);
            }
            self.update_observation(&SubjectName::agent(from), |observation| observation.record_heartbeat(now));
            self.fetch_conflicting_statements(from, &heads, out);
        }
        Ok(())
    }

    /// Asks the peer `from` for each statement whose digest in `heads` differs from our copy, which suggests
    /// equivocation.
    pub(super) fn fetch_conflicting_statements(&self, from: &PersonaId, heads: &[Head], out: &mut Vec<AgentEffect>) {
        // Fetch at most one statement per author, because a faulty peer could invent any number of such digests.
        let mut asked = BTreeSet::new();
        for head in heads.iter().take(Heartbeat::MAX_HEADS).filter(|head| head.persona != *from) {
            let Some(peer) = self.peers.get(&head.persona).filter(|peer| peer.quarantined_session.is_none()) else {
                continue;
            };
            let differs = peer.window.as_ref().is_some_and(|window| window.contradicts(head));
            if differs && asked.insert(&head.persona) {
                let from = from.clone();
                let author = head.persona.clone();
                out.push(AgentEffect::Fetch { from, author, session_key: head.session_key, seq: head.seq });
            }
        }
    }

    /// Checks a statement that was fetched from a peer against our own copy, to detect equivocation.
    pub(super) fn check_fetched_statement(
        &mut self,
        session: &Envelope,
        statement: &Envelope,
        out: &mut Vec<AgentEffect>,
    ) {
        match self.find_conflict(session, statement) {
            Ok(Some(proof)) => self.handle_equivocation_proof(&proof, None, out),
            Ok(None) => {}
            Err(reason) => report_rejection(reason, None, out),
        }
    }

    /// Verifies `statement` and its `session`, and returns a proof if the statement conflicts with our copy.
    fn find_conflict(&self, session: &Envelope, statement: &Envelope) -> Result<Option<EquivocationProof>, Rejection> {
        let session = verify_session(session, &self.config.roster, &self.config.codec).map_err(|e| e.rejection())?;
        let peer = self.peers.get(&session.persona).ok_or(Rejection::NoSession)?;
        let window = peer.window.as_ref().ok_or(Rejection::NoSession)?;
        if window.session_under(&session.session_key).is_none() {
            return Err(Rejection::NoSession);
        }

        let statement = window.open_of_any_session(statement, &self.config.codec).map_err(|e| e.rejection())?;
        Ok(window.conflict(&statement))
    }

    /// Checks a statement that the warden forwarded against our own copy, to detect equivocation. The warden forwards
    /// one when it has seen a conflicting digest for it.
    pub(super) fn check_forwarded_statement(
        &mut self,
        statement: &Envelope,
        out: &mut Vec<AgentEffect>,
    ) -> Result<(), Rejection> {
        let mut proof = None;
        let mut result = Ok(());
        // Several peers may claim the signing key. Use the first one whose session the statement fits.
        for window in self.windows_with_key(&statement.key) {
            match window.open_of_any_session(statement, &self.config.codec) {
                Ok(statement) => {
                    proof = window.conflict(&statement);
                    result = Ok(());
                    break;
                }
                Err(error) => result = Err(error.rejection()),
            }
        }
        if let Some(proof) = proof {
            self.handle_equivocation_proof(&proof, None, out);
        }
        result
    }

    /// The stored statements of all peers that have used this key. There can be several such peers, because an agent
    /// can request a session for a key without proving that it holds the key.
    fn windows_with_key(&self, session_key: &PublicKey) -> impl Iterator<Item = &StatementWindow> {
        let windows = self.peers.values().filter_map(|peer| peer.window.as_ref());
        windows.filter(move |window| window.session_under(session_key).is_some())
    }

    /// Verifies an equivocation proof. A valid, new proof is sent to the warden and the peers, and the equivocating
    /// agent is quarantined.
    pub(super) fn handle_equivocation_proof(
        &mut self,
        proof: &EquivocationProof,
        from: Option<&PersonaId>,
        out: &mut Vec<AgentEffect>,
    ) {
        let proven = match proof.check(&self.config.roster, &self.config.codec) {
            Ok(proven) => proven,
            Err(error) => return report_rejection(error.rejection(), from, out),
        };
        let Some(peer) = self.peers.get_mut(&proven.persona) else { return };
        let newest_session = peer.window.as_ref().map(StatementWindow::session);

        // Find out whether the proof is about the peer's current process. Compare keys, not session numbers: one key
        // can have several sessions, and a faulty agent can choose which of them appears in the proof.
        let same_run = newest_session.is_some_and(|session| session.session_key == proven.session_key);
        let newest = newest_session.map(|session| session.incarnation);
        let already_handled = !same_run && peer.forgiven_up_to.is_some_and(|last| proven.incarnation <= last);
        if peer.quarantined_session.is_some() || already_handled {
            return;
        }

        peer.equivocation_proof = Some(proof.clone());
        out.push(AgentEffect::ProofToWarden(proof.clone()));
        out.push(AgentEffect::BroadcastProof(proof.clone()));

        // The peer has restarted since it equivocated, so do not quarantine it here. The warden decides whether the new
        // process may vote.
        if !same_run && newest > Some(proven.incarnation) {
            return peer.mark_equivocation_handled(proven.incarnation);
        }

        peer.quarantined_session = newest.max(Some(proven.incarnation));
        self.set_distrusted(&proven.persona, true);
        out.push(AgentEffect::Event(AgentEvent::Equivocated {
            persona: proven.persona,
            first: proven.first,
            second: proven.second,
        }));
    }

    /// Sets whether the verdict on `persona`'s agent ignores that agent's heartbeats.
    fn set_distrusted(&mut self, persona: &PersonaId, distrusted: bool) {
        self.update_observation(&SubjectName::agent(persona), |observation| observation.is_distrusted = distrusted);
    }

    /// The equivocation proofs to send to the warden whenever a new session opens. The warden may have restarted since
    /// they were first sent.
    pub(super) fn equivocation_proofs(&self) -> impl Iterator<Item = &EquivocationProof> {
        self.peers.values().filter_map(|peer| peer.equivocation_proof.as_ref())
    }

    /// Queues the digests of all stored peer statements to be sent in heartbeats again. Called when a peer or the
    /// warden connects, because it may have missed them and needs them to detect equivocation.
    pub(super) fn relist_heads(&mut self) {
        self.peers.values_mut().for_each(Peer::relist_heads);
    }

    /// Picks the statement digests that the next heartbeat lists, so that others can compare them with their own
    /// copies. Each peer's newest statement comes first, then statements not yet listed, then statements queued to be
    /// listed again.
    ///
    /// Peers take turns, oldest statement first, so that a peer that floods us cannot keep any statement from being
    /// listed.
    pub(super) fn take_heads_for_heartbeat(&mut self) -> Vec<Head> {
        let mut heads: Vec<Head> = Vec::new();
        for peer in self.peers.values_mut() {
            let Some(head) = peer.newest_head() else { continue };
            peer.unlisted_heads.retain(|place| *place != (head.session_key, head.seq));
            heads.push(head);
        }
        heads.truncate(Heartbeat::MAX_HEADS);

        for queue in [HeadQueue::Unlisted, HeadQueue::ToRelist] {
            loop {
                let listed = heads.len();
                for peer in self.peers.values_mut() {
                    if heads.len() < Heartbeat::MAX_HEADS {
                        heads.extend(peer.pop_head(queue));
                    }
                }
                if heads.len() == listed {
                    break;
                }
            }
        }
        heads
    }
}

impl Peer {
    /// When the peer last showed that it is alive, by a heartbeat or by updating its pulse (liveness timestamp).
    pub(super) fn last_alive_at(&self) -> Option<Timestamp> {
        self.heartbeat_at.max(self.pulse_at)
    }

    /// The sequence number and digest of the newest statement received from this peer.
    pub(super) fn newest_head(&self) -> Option<Head> {
        self.window.as_ref()?.head()
    }

    /// Whether any of this peer's statements, other than its newest, is still waiting to be listed in a heartbeat.
    pub(super) fn has_older_heads_to_list(&self) -> bool {
        let newest = self.window.as_ref().and_then(StatementWindow::newest_key_and_seq);
        !self.heads_to_relist.is_empty() || self.unlisted_heads.iter().any(|place| Some(*place) != newest)
    }

    /// Records that this peer's equivocation has been dealt with, for sessions up to `last`. Also drops the conflicting
    /// statements, so that the same equivocation is not detected again.
    fn mark_equivocation_handled(&mut self, last: SessionIncarnation) {
        self.forgiven_up_to = Some(last);
        if let (Some(window), Some(proof)) = (&mut self.window, &self.equivocation_proof) {
            window.forget(&proof.first.key);
        }
    }

    /// Queues the statement at `place` (session key and sequence number) to be listed in a heartbeat. A full queue
    /// drops its oldest entry.
    fn queue_head(&mut self, place: (PublicKey, u64)) {
        self.unlisted_heads.push_back(place);
        if self.unlisted_heads.len() > StatementWindow::CAPACITY {
            self.unlisted_heads.pop_front();
        }
    }

    /// Queues all of this peer's stored statements to be listed in heartbeats again. Statements already queued keep
    /// their position, so that constant reconnects cannot delay them for ever.
    fn relist_heads(&mut self) {
        let Some(window) = &self.window else { return };
        self.heads_to_relist.retain(|(session_key, seq)| window.contains(session_key, *seq));
        let waiting: BTreeSet<_> = self.unlisted_heads.iter().chain(&self.heads_to_relist).copied().collect();
        self.heads_to_relist.extend(window.places().filter(|place| !waiting.contains(place)));
    }

    /// Pops the next statement digest to list in a heartbeat from `queue`. Skips statements that are no longer stored.
    fn pop_head(&mut self, queue: HeadQueue) -> Option<Head> {
        let window = self.window.as_ref()?;
        let waiting = match queue {
            HeadQueue::Unlisted => &mut self.unlisted_heads,
            HeadQueue::ToRelist => &mut self.heads_to_relist,
        };
        std::iter::from_fn(|| waiting.pop_front()).find_map(|(session_key, seq)| window.head_at(&session_key, seq))
    }
}

/// The repairable faults that a heartbeat reports.
fn repairable_faults(heartbeat: &Heartbeat) -> impl Iterator<Item = (&SubjectName, FaultClass)> {
    heartbeat.attestations.iter().filter_map(|verdict| Some((&verdict.subject, verdict.repairable_fault()?)))
}

pub(super) fn report_rejection(reason: Rejection, from: Option<&PersonaId>, out: &mut Vec<AgentEffect>) {
    out.push(AgentEffect::Event(AgentEvent::Rejected { reason, from: from.cloned() }));
}
