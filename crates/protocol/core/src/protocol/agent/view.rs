//! Read-only views of an agent's state, for status and metrics.

use super::super::codec::StatementCodec;
use super::super::types::{PersonaId, Timestamp};
use super::super::view::{AgentPeer, AgentView};
use super::Agent;

impl<C: StatementCodec> Agent<C> {
    /// Returns this agent's overload score (0 is healthy), and when each persona's agent was last seen alive. Cheaper
    /// than [`Self::view`], which copies everything.
    pub fn health_and_last_seen(&self) -> (u32, impl Iterator<Item = (&PersonaId, Timestamp)>) {
        let own = self.is_warden_link_open().then_some((&self.config.persona, self.stepped_at));
        let peers = self.peers.iter().filter_map(|(persona, peer)| Some((persona, peer.last_alive_at()?)));
        (self.health.score(), own.into_iter().chain(peers))
    }

    /// Returns a copy of what this agent knows of the subjects, the episodes and its peers.
    pub fn view(&self) -> AgentView {
        let peers = self.peers.iter().map(|(persona, peer)| {
            let heartbeat = peer.heartbeat.as_ref();
            AgentPeer {
                persona: persona.clone(),
                session: peer.window.as_ref().map(|window| window.session().incarnation),
                heartbeat_at: peer.last_alive_at(),
                attestations: heartbeat.map(|heartbeat| heartbeat.attestations.clone()).unwrap_or_default(),
                health: heartbeat.map_or(0, |heartbeat| heartbeat.health),
                guilty: peer.quarantined_session.is_some(),
                policy_matches: heartbeat.map(|heartbeat| {
                    heartbeat.header.policy == self.config.policy.digest
                        && heartbeat.header.roster == self.config.roster.digest()
                }),
            }
        });
        let open_session = if self.is_warden_link_open() { self.session.as_ref() } else { None };

        AgentView {
            session: open_session.map(|session| session.incarnation),
            health: self.health.score(),
            abstains: self.abstention_reason,
            attestations: self.observations.values().map(|observation| observation.attestation().clone()).collect(),
            ticks: self
                .observations
                .iter()
                .filter_map(|(subject, observation)| Some((subject.clone(), observation.ticks()?.clone())))
                .collect(),
            receipt: self.last_receipt_head,
            episodes: self.episodes.values().map(|published| (*published.statement).clone()).collect(),
            peers: peers.collect(),
        }
    }

    /// Why the agent cannot vote, if it cannot. Same as [`AgentView::abstains`], without building a view.
    pub fn abstention_reason(&self) -> Option<&'static str> {
        self.abstention_reason
    }
}
