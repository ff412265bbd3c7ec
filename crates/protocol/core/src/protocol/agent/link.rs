//! Handles the warden's messages to an agent: sessions, episodes and receipts.
//!
//! * Each connection gets a new session. The session key stays the same until the agent restarts.
//! * Only the newest episode and round of each subject is accepted. An episode with a different roster or policy is
//!   displayed, but the agent does not vote in it.
//! * The agent saves the latest receipt across restarts and sends it to the warden in each new session. The warden can
//!   then detect that its journal was rolled back (rule S9 in docs/protocol.md).

use super::super::codec::StatementCodec;
use super::super::evidence::FaultClass;
use super::super::record::{Record, chain_hash};
use super::super::rejection::Rejection;
use super::super::session::verify_session;
use super::super::signing::Domain;
use super::super::statement::{
    Envelope, EpisodeStatement, JournalHead, Receipt, ReceiptKind, SessionRequest, Verified,
};
use super::super::types::{Nonce, Timestamp};
use super::observation::BrokenMark;
use super::peers::report_rejection;
use super::{Agent, AgentEffect, AgentEvent, PublishedEpisode, WardenLinkState};

/// Bounds memory use if a warden with a different policy names subjects that this agent does not know. Their episodes
/// are ignored once this many episodes are stored.
const MAX_EPISODES: usize = 256;

impl<C: StatementCodec> Agent<C> {
    /// Asks the warden for a session, with a request that carries its `nonce` and is signed with the persona's key.
    pub(super) fn request_session(&mut self, nonce: Nonce, out: &mut Vec<AgentEffect>) {
        self.warden_link = WardenLinkState::SessionRequested;
        let request = SessionRequest {
            cluster: self.config.roster.cluster().clone(),
            node: self.config.roster.node().clone(),
            persona: self.config.persona.clone(),
            session_key: self.config.session_key.public(),
            nonce,
            roster: self.config.roster.digest(),
            policy: self.config.policy.digest,
        };
        let envelope = Envelope::seal(&request, &self.config.persona_key, &self.config.codec);
        out.push(AgentEffect::RequestSession(envelope));
    }

    /// Adopts a session from the warden if it is valid, is for this process and is newer than the current one, and
    /// announces it to the peers. After a warden restart the session key stays the same, and sequence numbers continue.
    pub(super) fn accept_session(&mut self, now: Timestamp, envelope: &Envelope, out: &mut Vec<AgentEffect>) {
        let session = match verify_session(envelope, &self.config.roster, &self.config.codec) {
            Ok(session) => session,
            Err(error) => return report_rejection(error.rejection(), None, out),
        };

        let is_own = session.persona == self.config.persona
            && session.session_key == self.config.session_key.public()
            && session.boot == self.config.boot;
        if !is_own {
            return report_rejection(Rejection::WrongAuthor, None, out);
        }
        if self.warden_link == WardenLinkState::Down {
            return report_rejection(Rejection::StaleSession, None, out);
        }

        // A stalled warden may answer two session requests at once. Accept only a newer session, so that the older
        // answer cannot replace the newer one.
        let is_newer = self.session.as_ref().is_none_or(|known| session.incarnation > known.incarnation);
        if !is_newer {
            // An older session number suggests that the warden's journal was rolled back. Send the last receipt, so
            // that the warden can check.
            out.extend(self.last_receipt.clone().map(AgentEffect::ReceiptToWarden));
            return report_rejection(Rejection::StaleSession, None, out);
        }

        self.session = Some(session);
        self.warden_link = WardenLinkState::Open;

        // Forget earlier votes, so that they are cast again. They belong to the old session, and the warden may have
        // restarted and lost them.
        self.votes.clear();
        self.pending_challenges.clear();
        self.heartbeat_due = now;
        self.relist_heads();

        out.push(AgentEffect::Broadcast(envelope.clone()));
        out.extend(self.last_receipt.clone().map(AgentEffect::ReceiptToWarden));
        out.extend(self.equivocation_proofs().cloned().map(AgentEffect::ProofToWarden));
        out.push(AgentEffect::Event(AgentEvent::SessionOpened));
    }

    /// Handles an episode, a receipt or a forwarded statement from the warden, and reports it if it is rejected. The
    /// latest receipt is also saved to disk.
    pub(super) fn handle_warden_message(&mut self, envelope: &Envelope, out: &mut Vec<AgentEffect>) {
        let result = match envelope.domain {
            Domain::Episode => self.accept_episode(envelope, out),
            Domain::Receipt => self.accept_receipt(envelope).map(|is_latest| {
                if is_latest {
                    out.push(AgentEffect::KeepReceipt(envelope.clone()));
                }
            }),
            Domain::Heartbeat | Domain::Vote => self.check_forwarded_statement(envelope, out),
            _ => Err(Rejection::WrongDomain),
        };
        if let Err(reason) = result {
            report_rejection(reason, None, out);
        }
    }

    /// Verifies an episode that the warden published and stores it, unless a later episode or round is known.
    fn accept_episode(&mut self, envelope: &Envelope, out: &mut Vec<AgentEffect>) -> Result<(), Rejection> {
        let key = self.warden_key.as_ref().ok_or(Rejection::BadKey)?;
        let statement: Verified<EpisodeStatement> =
            envelope.open(key, &self.config.codec).map_err(|error| error.rejection())?;

        let roster = &self.config.roster;
        if statement.cluster != *roster.cluster() || statement.node != *roster.node() {
            return Err(Rejection::WrongNode);
        }
        if statement.boot != self.config.boot {
            return Err(Rejection::WrongBoot);
        }
        if !self.observations.contains_key(&statement.subject) && statement.policy == self.config.policy.digest {
            return Err(Rejection::UnknownSubject);
        }

        let known = self.episodes.get(&statement.subject).map(|published| &published.statement);
        if known.is_some_and(|known| (statement.id, statement.round) < (known.id, known.round)) {
            return Err(Rejection::StaleEpisode);
        }

        if known.is_none_or(|known| (known.id, known.state) != (statement.id, statement.state)) {
            out.push(AgentEffect::Event(AgentEvent::EpisodeChanged {
                subject: statement.subject.clone(),
                state: statement.state,
            }));
        }
        let mismatch = if statement.roster != roster.digest() {
            Some("roster_mismatch")
        } else if statement.policy != self.config.policy.digest {
            Some("policy_mismatch")
        } else {
            None
        };

        // Drop episodes from before the warden's restart, because the warden may no longer have those subjects.
        self.episodes.retain(|_, known| known.statement.id.instance() >= statement.id.instance());
        // A warden with a different policy may name unknown subjects. Limit how many of their episodes are stored.
        if self.observations.contains_key(&statement.subject) || self.episodes.len() < MAX_EPISODES {
            self.episodes.insert(statement.subject.clone(), PublishedEpisode { statement, mismatch });
        }
        Ok(())
    }

    /// Verifies and records a warden receipt. Returns whether it is the latest so far.
    pub(super) fn accept_receipt(&mut self, envelope: &Envelope) -> Result<bool, Rejection> {
        let key = self.warden_key.as_ref().ok_or(Rejection::BadKey)?;
        let receipt: Verified<Receipt> = envelope.open(key, &self.config.codec).map_err(|error| error.rejection())?;
        if receipt.cluster != *self.config.roster.cluster() || receipt.node != *self.config.roster.node() {
            return Err(Rejection::WrongNode);
        }
        if self.last_receipt.is_some() && receipt.seq <= self.last_receipt_head.seq {
            return Ok(false);
        }

        let repair_ended = receipt.kind == ReceiptKind::Outcome && receipt.class.is_votable();
        let for_broken = receipt.class == FaultClass::Broken;
        // Remember that the subject was BROKEN, so that one more failed tick is enough for a DOWN verdict. A repair for
        // BROKEN sets this mark when it starts and when it ends. A repair for another fault clears the mark, but only
        // when it ends, because until then it may be aborted.
        if repair_ended || (receipt.kind == ReceiptKind::Intent && for_broken) {
            let repaired_at = repair_ended.then_some(receipt.at);
            let mark = BrokenMark { incarnation: receipt.before, repaired_at, has_seen_every_tick: true };
            self.update_observation(&receipt.subject, |observation| {
                observation.broken_mark = for_broken.then_some(mark)
            });
        }

        let encoded = self.config.codec.encode(&Record::Receipt(envelope.clone()));
        self.last_receipt_head =
            JournalHead { seq: receipt.seq, hash: chain_hash(&receipt.previous, receipt.seq, &encoded) };
        self.last_receipt = Some(envelope.clone());
        Ok(true)
    }
}
