//! Attacks that replay old statements, or statements meant for another node, cluster or boot.

use super::{Actor, Context, Lie, Signer};
use testkit::rng::Rng;
use zeta_bft_core::protocol::evidence::FaultClass;
use zeta_bft_core::protocol::statement::{Header, VoteChoice};
use zeta_bft_core::protocol::types::{BootId, ClusterId, NodeId};

/// A faulty agent that resends old votes, heartbeats, sessions and episodes, whoever signed them.
pub struct Stale;

impl Actor for Stale {
    fn messages(&mut self, signer: &mut Signer, context: &Context<'_>, rng: &mut Rng) -> Vec<Lie> {
        // Sign some honest statements to replay later.
        let beat = signer.heartbeat(context.now, context.truth);
        let mut lies = context.to_all(&signer.seal(&beat));
        for episode in signer.episodes() {
            if let Some(class) = (context.truth)(&episode.subject) {
                let vote = signer.vote(context.now, &episode, class, VoteChoice::Approve);
                lies.insert(0, Lie::ToWarden(signer.seal(&vote)));
            }
        }
        for _ in 0..4 {
            if !signer.seen.is_empty() {
                lies.extend(context.to_all(rng.pick(&signer.seen)));
            }
        }
        lies
    }
}

/// Sends otherwise valid statements that name another node, cluster or boot.
pub struct Cross;

impl Cross {
    fn carry(rng: &mut Rng, header: &mut Header) {
        match rng.below(3) {
            0 => header.node = NodeId::new("node-2").expect("a valid name"),
            1 => header.boot = BootId(rng.bytes()),
            _ => header.cluster = ClusterId::new("elsewhere").expect("a valid name"),
        }
    }
}

impl Actor for Cross {
    fn messages(&mut self, signer: &mut Signer, context: &Context<'_>, rng: &mut Rng) -> Vec<Lie> {
        let mut beat = signer.heartbeat(context.now, &|_| Some(FaultClass::Crash));
        Self::carry(rng, &mut beat.header);
        let mut lies = context.to_all(&signer.seal(&beat));
        for episode in signer.episodes() {
            let class = (context.truth)(&episode.subject).unwrap_or(FaultClass::Hang);
            let mut vote = signer.vote(context.now, &episode, class, VoteChoice::Approve);
            Self::carry(rng, &mut vote.header);
            lies.extend(context.to_all(&signer.seal(&vote)));
        }
        lies
    }
}
