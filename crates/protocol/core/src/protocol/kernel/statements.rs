//! Validates the agents' heartbeats, votes and proofs of equivocation.
//!
//! * A statement counts only in its author's newest session. An agent that signs two conflicting statements loses its
//!   vote until the operator readmits it.
//! * A faulty agent may send the warden and its peers different versions of a statement. The digests in the peers'
//!   heartbeats reveal the conflict, whether they arrive before or after the warden's version. The warden then
//!   broadcasts its version, so that an agent with the other one can prove equivocation.
//! * An agent with a different roster or policy is displayed but not counted.
//!
//! After a proof:
//!
//! * `zeta-bft readmit` gives the vote back, and forgives conflicts in sessions that have ended. It does not forgive
//!   a run of the agent that continues, or an old run that opens a session again. A restart of the warden forgets
//!   which old runs have done so.
//! * Only the first proof is journaled, so a liar cannot fill the journal. After the warden restarts, the agents send
//!   it their newest proof.

use super::sessions::MAX_BANNED_KEYS;
use super::vote_keeper::VoteCriteria;
use super::{Kernel, TrustedInput, WardenEffect, WardenEvent};
use crate::protocol::codec::StatementCodec;
use crate::protocol::episode::ReportedVerdict;
use crate::protocol::equivocation::{AgentStatement, StatementWindow, WindowOutcome};
use crate::protocol::evidence::Attestation;
use crate::protocol::record::Record;
use crate::protocol::rejection::Rejection;
use crate::protocol::statement::{Envelope, EquivocationProof, Head, Header, Heartbeat, Verified, Vote, VoteChoice};
use crate::protocol::types::PersonaId;
use std::collections::BTreeMap;

/// The maximum length of an agent's `unseen_heads`: the statement digests that it has reported, for which the warden
/// has not received the statement itself. The list can hold everything that an agent stores for four peers.
const MAX_UNSEEN_HEADS: usize = 4 * StatementWindow::CAPACITY;

impl<C: StatementCodec, P> Kernel<C, P> {
    /// Verifies a statement, and returns it with its author. That is the persona named in the header, which must have a
    /// session with the signing key.
    ///
    /// Several personas may have sessions with one key, because a session request does not prove possession of the key.
    fn open_statement(
        &self,
        envelope: &Envelope,
    ) -> Result<(PersonaId, AgentStatement), (Rejection, Option<PersonaId>)> {
        let mut refused = (Rejection::UnknownSession, None);
        for (persona, agent) in &self.agents {
            if let Some(window) = &agent.window
                && window.session().session_key == envelope.key
            {
                match window.open(envelope, &self.codec) {
                    Ok(statement) => return Ok((persona.clone(), statement)),
                    Err(error) => refused = (error.rejection(), Some(persona.clone())),
                }
            }
        }
        Err(refused)
    }

    /// Verifies a heartbeat or a vote, and checks it for equivocation. It counts only if it is from its author's
    /// current session, names the warden's roster and policy, and its author is not quarantined.
    pub(crate) fn handle_statement(&mut self, trusted: TrustedInput, envelope: &Envelope) {
        let (persona, statement) = match self.open_statement(envelope) {
            Ok(found) => found,
            Err((reason, persona)) => return self.report_rejection(reason, persona),
        };

        let conflicts = self.has_conflicting_digest(&persona, statement.header(), envelope);
        let agent = self.agents.get_mut(&persona).expect("it was just found");
        let window = agent.window.as_mut().expect("its session was just compared");
        let is_current_session = statement.header().incarnation == window.session().incarnation;
        match window.observe(&statement) {
            WindowOutcome::Conflict(proof) => return self.handle_equivocation_proof(trusted, *proof),
            WindowOutcome::Repeated => return self.report_rejection(Rejection::Replay, Some(persona)),
            WindowOutcome::TooOld => return self.report_rejection(Rejection::TooOld, Some(persona)),
            WindowOutcome::Newest | WindowOutcome::Late if conflicts => {
                self.effects.push(WardenEffect::ForwardStatement(envelope.clone()))
            }
            WindowOutcome::Newest | WindowOutcome::Late => {}
        }

        let header = statement.header();
        let roster_matches = (header.roster, header.roster_epoch) == (self.roster.digest(), self.roster.epoch());
        let policy_matches = roster_matches && header.policy == self.policy.digest;
        agent.policy_matches = Some(policy_matches);
        if !is_current_session {
            return self.report_rejection(Rejection::OldSession, Some(persona));
        }

        let is_counted = policy_matches && !agent.is_quarantined;
        match statement {
            AgentStatement::Heartbeat(heartbeat) => {
                self.compare_digests(&persona, &heartbeat.heads);
                self.handle_heartbeat(&persona, &heartbeat, is_counted);
            }
            AgentStatement::Vote(_) if agent.is_quarantined => {
                self.report_rejection(Rejection::Quarantined, Some(persona))
            }
            AgentStatement::Vote(_) if !policy_matches => {
                self.report_rejection(Rejection::PolicyMismatch, Some(persona))
            }
            AgentStatement::Vote(vote) => self.handle_vote(persona, vote),
        }
    }

    /// Compares the statement digests in a heartbeat with the warden's copies of those statements.
    ///
    /// On a mismatch the warden broadcasts its copy, so that an agent with the other version can prove equivocation.
    /// Each heartbeat triggers at most one broadcast per accused agent, so forged digests cost little. Digests of
    /// statements that have not arrived yet are kept for later.
    fn compare_digests(&mut self, from: &PersonaId, heads: &[Head]) {
        let mut contradicted = BTreeMap::new();
        let mut unseen = Vec::new();
        for head in heads.iter().filter(|head| head.persona != *from) {
            let agent = self.agents.get(&head.persona).filter(|agent| !agent.is_quarantined);
            let Some(agent) = agent else { continue };
            match agent.window.as_ref().filter(|window| window.contains(&head.session_key, head.seq)) {
                Some(window) if window.contradicts(head) => {
                    contradicted
                        .entry(&head.persona)
                        .or_insert_with(|| window.copy_envelope(&head.session_key, head.seq));
                }
                Some(_) => {}
                None => unseen.push(head.clone()),
            }
        }
        self.effects.extend(contradicted.into_values().flatten().map(WardenEffect::ForwardStatement));

        let remembered = &mut self.agents.get_mut(from).expect("callers pass a member").unseen_heads;
        remembered.extend(unseen);
        remembered.drain(..remembered.len().saturating_sub(MAX_UNSEEN_HEADS));
    }

    /// Whether another agent has reported seeing a different statement from `author` with the same session key and
    /// sequence number. That would suggest equivocation.
    fn has_conflicting_digest(&self, author: &PersonaId, header: &Header, envelope: &Envelope) -> bool {
        let others = self.agents.iter().filter(|(persona, _)| *persona != author);
        let mut reported_heads = others.flat_map(|(_, agent)| &agent.unseen_heads);
        reported_heads.any(|head| {
            (head.session_key, head.seq) == (header.session_key, header.seq) && head.digest != envelope.digest()
        })
    }

    /// Stores a heartbeat's verdicts, and drops the votes that they no longer support. Unless `is_counted`, it drops
    /// all of the persona's verdicts and votes instead.
    fn handle_heartbeat(&mut self, persona: &PersonaId, heartbeat: &Heartbeat, is_counted: bool) {
        let now = self.now;
        let verdict_ttl = self.verdict_ttl();
        let agent = self.agents.get_mut(persona).expect("callers pass a member");
        let session = heartbeat.header.incarnation;
        let seq = heartbeat.header.seq;
        if seq <= agent.heartbeat_seq {
            return;
        }

        let was_live = agent.heartbeat_at.is_some_and(|at| now.saturating_since(at) <= verdict_ttl);
        self.status_version += u64::from(!was_live || !is_counted || agent.overload_score != heartbeat.health);
        agent.heartbeat_seq = seq;
        agent.heartbeat_at = Some(now);
        agent.overload_score = heartbeat.health;
        let vendor = agent.vendor.clone();

        if !is_counted {
            for subject in self.subjects.values_mut() {
                subject.verdicts.remove(persona);
                subject.votes.forget(persona);
            }
            return;
        }

        let reported = &heartbeat.attestations;
        let in_order = reported.is_sorted_by(|one, next| one.subject < next.subject);
        for (name, subject) in &mut self.subjects {
            // Use a binary search if the entries are sorted and unique, as a correct agent's are. Otherwise take the
            // subject's first entry and ignore duplicates.
            let verdict = if in_order {
                reported.binary_search_by(|entry| entry.subject.cmp(name)).ok().map(|at| &reported[at])
            } else {
                reported.iter().find(|entry| entry.subject == *name)
            };

            let displayed =
                |entry: &Attestation| (entry.incarnation, entry.verdict, entry.class, entry.reason, entry.resume_at);
            let before = subject.verdicts.get(persona).map(|known| displayed(&known.attestation));
            self.status_version += u64::from(before != verdict.map(displayed));

            subject.votes.heard(persona, session, seq, verdict);
            if subject.verdicts.get(persona).is_some_and(|latest| latest.seq > seq) {
                // A vote that was sent after this heartbeat has already arrived. Keep its newer verdict.
                continue;
            }
            match verdict {
                Some(attestation) => {
                    let verdict = ReportedVerdict {
                        attestation: attestation.clone(),
                        seq,
                        vendor: vendor.clone(),
                        heard_at: now,
                    };
                    subject.verdicts.insert(persona.clone(), verdict);
                }
                None => {
                    subject.verdicts.remove(persona);
                }
            }
        }
    }

    /// A counter that grows whenever a heartbeat changes the displayed status.
    pub fn status_version(&self) -> u64 {
        self.status_version
    }

    /// Stores a vote, or reports why it is rejected.
    fn handle_vote(&mut self, persona: PersonaId, vote: Verified<Vote>) {
        let now = self.now;
        let vendor = self.agents[&persona].vendor.clone();
        let Some(subject) = self.subjects.get(&vote.subject) else {
            return self.report_rejection(Rejection::UnknownSubject, Some(persona));
        };

        let ttl = self.vote_ttl(subject, vote.class);
        let name = vote.subject.clone();
        let kind = vote.choice.as_str();
        let subject = self.subjects.get_mut(&name).expect("it was just found");
        let criteria = VoteCriteria {
            episode: &subject.episode,
            kind: &subject.policy.kind,
            vendor: subject.policy.excluded_vendor(),
            ttl,
        };

        let seq = vote.header.seq;
        let reported = (vote.choice == VoteChoice::Approve).then(|| vote.attestation.clone());
        // An APPROVE is stale if the agent has since sent a verdict that no longer reports this fault.
        let is_superseded = subject.verdicts.get(&persona).is_some_and(|latest| {
            let reports_same_fault = latest.attestation.repairable_fault() == Some(vote.class)
                && latest.attestation.incarnation == vote.incarnation;
            latest.seq > seq && !reports_same_fault
        });
        if reported.is_some() && is_superseded {
            return self.report_rejection(Rejection::Stale, Some(persona));
        }

        match subject.votes.take(now, vote, &vendor, criteria) {
            Ok(()) => {
                // Store the observation in an APPROVE vote as the agent's latest verdict.
                if let Some(attestation) = reported {
                    subject
                        .verdicts
                        .insert(persona.clone(), ReportedVerdict { attestation, seq, vendor, heard_at: now });
                }
                self.emit_event(WardenEvent::VoteCounted { subject: name, persona, kind });
            }
            Err(error) => self.report_rejection(error.rejection(), Some(persona)),
        }
    }

    pub(super) fn report_rejection(&mut self, reason: Rejection, persona: Option<PersonaId>) {
        self.emit_event(WardenEvent::Rejected { reason, persona });
    }

    /// Verifies a proof of equivocation in full, whatever its source, and quarantines the signer.
    pub(crate) fn handle_equivocation_proof(&mut self, _: TrustedInput, proof: EquivocationProof) {
        let proven = match proof.check(&self.roster, &self.codec) {
            Ok(proven) => proven,
            Err(error) => return self.report_rejection(error.rejection(), None),
        };
        let persona = proven.persona.clone();
        let Some(agent) = self.agents.get_mut(&persona) else { return };

        // A proof of equivocation stays valid after the agent restarts, unless the operator has forgiven it. Otherwise
        // a faulty agent could escape quarantine through a restart of itself or of the warden.
        if agent.ignores_equivocation(&proven) || self.journal.damage.is_some() {
            return;
        }
        if agent.is_quarantined {
            // The agent equivocated again while quarantined. Ban the key, so that its session ends at the readmission.
            // Do not write the proof to the journal, or a faulty agent could fill the disk. After a warden restart, the
            // other agents send the proof again.
            if agent.banned_keys.len() <= MAX_BANNED_KEYS {
                agent.banned_keys.push(proven.session_key);
            }
            return;
        }

        agent.is_quarantined = true;
        agent.banned_keys.push(proven.session_key);
        for subject in self.subjects.values_mut() {
            subject.votes.forget(&persona);
            subject.verdicts.remove(&persona);
        }

        self.invalidate_persona_votes();
        self.append(Record::Quarantine { persona: persona.clone(), proof });
        self.emit_event(WardenEvent::Equivocated { persona });
    }
}
