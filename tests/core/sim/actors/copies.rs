//! Attacks in which an agent signs conflicting statements: deliberately, by running twice, or by losing its state.

use super::{Actor, Context, Lie, Signer};
use crate::schedule;
use testkit::rng::Rng;
use zeta_bft_core::protocol::evidence::FaultClass;
use zeta_bft_core::protocol::statement::VoteChoice;

/// A faulty agent that signs two heartbeats with the same sequence number: UP for one peer, DOWN for the rest.
/// Sometimes it then opens a new session with the same key. It behaves honestly between attacks, so the committee must
/// detect each attack separately.
#[derive(Default)]
pub struct Equivocator {
    /// The number of calls to `messages` that stay honest before the next lie.
    behaves: u32,
}

impl Actor for Equivocator {
    fn messages(&mut self, signer: &mut Signer, context: &Context<'_>, rng: &mut Rng) -> Vec<Lie> {
        if self.behaves > 0 {
            self.behaves -= 1;
            let beat = signer.heartbeat(context.now, context.truth);
            return context.to_all(&signer.seal(&beat));
        }
        self.behaves = 10;
        let class = *rng.pick(&[FaultClass::Crash, FaultClass::Hang, FaultClass::Broken]);
        let down = signer.heartbeat(context.now, &|_| Some(class));
        signer.seq -= 1;
        let up = signer.heartbeat(context.now, &|_| None);
        let down = signer.seal(&down);
        let up = signer.seal(&up);
        let other = signer.other_persona(rng, context.personas);
        let mut lies = vec![Lie::ToWarden(down.clone())];
        for peer in 0..context.personas {
            let hears = if schedule::persona(peer) == other { &up } else { &down };
            lies.push(Lie::ToPeer(peer, hears.clone()));
        }
        lies.extend(rng.chance(50).then_some(Lie::HangUp));
        lies
    }
}

/// Two copies of an honest agent that share one session key. Each copy has its own sequence numbers and talks to half
/// of the peers.
#[derive(Default)]
pub struct Twins {
    other_seq: u64,
    second: bool,
}

impl Actor for Twins {
    fn messages(&mut self, signer: &mut Signer, context: &Context<'_>, rng: &mut Rng) -> Vec<Lie> {
        // Alternate between the two copies of the agent, each of which has its own sequence number.
        std::mem::swap(&mut signer.seq, &mut self.other_seq);
        self.second = !self.second;
        let second = self.second;
        let beat = signer.heartbeat(context.now, context.truth);
        let mut lies = context.to_all(&signer.seal(&beat));
        for episode in signer.episodes() {
            if let Some(class) = (context.truth)(&episode.subject) {
                let vote = signer.vote(context.now, &episode, class, VoteChoice::Approve);
                lies.extend(context.to_all(&signer.seal(&vote)));
            }
        }
        // In 90% of turns, each of the two copies of the agent sends only to its half of the peers, and only the second
        // copy sends to the warden.
        if rng.chance(90) {
            lies.retain(|lie| match lie {
                Lie::ToPeer(peer, _) => (peer / 2).is_multiple_of(2) == second,
                _ => second,
            });
        }
        lies
    }
}

/// Sometimes restarts its sequence numbers from 1 while keeping its key.
pub struct Amnesiac;

impl Actor for Amnesiac {
    fn messages(&mut self, signer: &mut Signer, context: &Context<'_>, rng: &mut Rng) -> Vec<Lie> {
        if rng.chance(15) {
            signer.seq = 0;
        }
        let beat = signer.heartbeat(context.now, context.truth);
        context.to_all(&signer.seal(&beat))
    }
}
