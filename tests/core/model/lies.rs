//! Builds the statements that a faulty agent sends. They are well-formed and validly signed, but their content may be
//! false.

use crate::agents::Role;
use crate::moves::{Binding, Lie};
use crate::node::{Message, Node};
use crate::scope::{BOOT, CODEC, S, Scope};
use testkit::protocol::words;
use zeta_bft_core::protocol::agent::AgentInput;
use zeta_bft_core::protocol::evidence::{FaultClass, Verdict};
use zeta_bft_core::protocol::statement::{
    Envelope, EpisodeStatement, Header, Heartbeat, JournalHead, Vote, VoteChoice,
};
use zeta_bft_core::protocol::types::{PersonaId, Round, Rung, SetEpoch, SubjectName, Timestamp};

impl Node {
    pub fn lie(&mut self, scope: &Scope, persona: &PersonaId, lie: &Lie) -> Option<()> {
        let key = self.agents[persona].session_key();
        match lie {
            Lie::Approve(subject, class) => {
                let vote = self.vote(scope, persona, subject, *class, VoteChoice::Approve)?;
                let envelope = Envelope::seal(&vote, &key, &CODEC);
                if self.left.replays > 0 {
                    self.seen.push(envelope.clone());
                }
                self.arrives(scope, persona, Message::Statement(envelope));
            }
            Lie::Withdraw(subject, class) => {
                let vote = self.vote(scope, persona, subject, *class, VoteChoice::Withdraw)?;
                self.arrives(scope, persona, Message::Statement(Envelope::seal(&vote, &key, &CODEC)));
            }
            Lie::Accuse(subject, class) => {
                let beat = self.heartbeat(scope, persona, Some((subject, *class)))?;
                self.arrives(scope, persona, Message::Statement(Envelope::seal(&beat, &key, &CODEC)));
            }
            Lie::Deny => {
                let beat = self.heartbeat(scope, persona, None)?;
                self.arrives(scope, persona, Message::Statement(Envelope::seal(&beat, &key, &CODEC)));
            }
            Lie::Twice(subject, class) => {
                for envelope in self.conflicting_heartbeats(scope, persona, subject, *class)? {
                    self.arrives(scope, persona, Message::Statement(envelope));
                }
            }
            Lie::Apart(peer, subject, class) => {
                let [down, up] = self.conflicting_heartbeats(scope, persona, subject, *class)?;
                self.arrives(scope, persona, Message::Statement(down));
                for envelope in [self.agents[persona].session.clone()?, up] {
                    self.step_agent(scope, peer, AgentInput::FromPeer { from: persona.clone(), envelope });
                }
            }
            Lie::Forge(subject, class, binding) => {
                let mut vote = self.vote(scope, persona, subject, *class, VoteChoice::Approve)?;
                let ttl = scope.truth.policy.timing.class(*class, scope.kind(subject))?.vote_ttl;
                match binding {
                    Binding::Round => vote.round = Round(vote.round.0 + 1),
                    Binding::Nonce => vote.nonce.0[0] ^= 1,
                    Binding::Rung => vote.rung = Rung(vote.rung.0 + 1),
                    Binding::Incarnation => vote.incarnation.invocation.0[0] ^= 1,
                    Binding::Future => backdate(&mut vote, self.clock() + 3600 * S),
                    Binding::Past => backdate(&mut vote, self.clock() - ttl - S),
                    Binding::Author => {
                        vote.header.persona = scope.roster.members().find(|m| m.persona != *persona)?.persona.clone();
                    }
                    Binding::Attestation => vote.attestation.verdict = Verdict::Up,
                    Binding::Class => {
                        vote.attestation.class = FaultClass::ALL.iter().copied().find(|other| other != class);
                    }
                    Binding::Epoch => vote.set_epoch = SetEpoch(vote.set_epoch.0 + 1),
                }

                // Send the forged vote straight to the warden, so that the safety checker does not record it as the
                // agent's latest vote.
                let envelope = Envelope::seal(&vote, &key, &CODEC);
                self.step_warden(scope, zeta_bft_core::protocol::warden::WardenInput::StatementSubmitted(envelope));
            }
        }
        Some(())
    }

    /// Two heartbeats with the same sequence number: one says DOWN, the other UP.
    fn conflicting_heartbeats(
        &mut self,
        scope: &Scope,
        persona: &PersonaId,
        subject: &SubjectName,
        class: FaultClass,
    ) -> Option<[Envelope; 2]> {
        let key = self.agents[persona].session_key();
        let down = self.heartbeat(scope, persona, Some((subject, class)))?;
        let up = Heartbeat { attestations: self.heartbeat(scope, persona, None)?.attestations, ..down.clone() };
        Some([down, up].map(|beat| Envelope::seal(&beat, &key, &CODEC)))
    }

    fn header(&mut self, scope: &Scope, persona: &PersonaId) -> Option<Header> {
        let observed_at = self.clock();
        let session_key = self.agents[persona].session_key().public();
        let Role::Liar(liar) = &mut self.agents.get_mut(persona)?.role else { return None };
        liar.seq += 1;
        Some(Header {
            cluster: scope.roster.cluster().clone(),
            node: scope.roster.node().clone(),
            boot: BOOT,
            roster_epoch: scope.roster.epoch(),
            roster: scope.roster.digest(),
            policy: scope.policy.digest,
            persona: persona.clone(),
            incarnation: liar.session,
            session_key,
            seq: liar.seq,
            observed_at,
        })
    }

    fn vote(
        &mut self,
        scope: &Scope,
        persona: &PersonaId,
        subject: &SubjectName,
        class: FaultClass,
        choice: VoteChoice,
    ) -> Option<Vote> {
        let Role::Liar(liar) = &self.agents[persona].role else { return None };
        let episode = liar.episodes.get(subject)?.clone();
        let header = self.header(scope, persona)?;
        Some(words::vote(header, &episode, class, choice))
    }

    fn heartbeat(
        &mut self,
        scope: &Scope,
        persona: &PersonaId,
        accused: Option<(&SubjectName, FaultClass)>,
    ) -> Option<Heartbeat> {
        let header = self.header(scope, persona)?;
        let Role::Liar(liar) = &self.agents[persona].role else { return None };
        let said = |episode: &EpisodeStatement| {
            let class = accused.filter(|(subject, _)| **subject == episode.subject).map(|(_, class)| class);
            words::attest(&episode.subject, episode.incarnation, class, header.observed_at)
        };
        let attestations = liar.episodes.values().map(said).collect();
        Some(Heartbeat {
            header,
            attestations,
            health: 0,
            heads: Vec::new(),
            receipt: JournalHead::default(),
            interval_ms: u32::MAX,
        })
    }
}

fn backdate(vote: &mut Vote, to: Timestamp) {
    vote.header.observed_at = to;
    vote.attestation.observed_at = to;
}
