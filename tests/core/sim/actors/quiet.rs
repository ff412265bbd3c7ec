//! Attacks in which a faulty agent withholds or delays statements.

use super::{Actor, Context, Lie, Signer};
use testkit::rng::Rng;
use zeta_bft_core::protocol::statement::{Envelope, VoteChoice};
use zeta_bft_core::protocol::types::{Digest, Timestamp};

/// A faulty agent that keeps its session with the warden but sends no statements.
pub struct Silent;

impl Actor for Silent {
    fn messages(&mut self, _: &mut Signer, _: &Context<'_>, _: &mut Rng) -> Vec<Lie> {
        Vec::new()
    }
}

/// A faulty agent that tells the truth, but only to some receivers and only about some subjects. The selection changes
/// now and then.
#[derive(Default)]
pub struct SelectivelySilent {
    favour: u64,
}

impl Actor for SelectivelySilent {
    fn messages(&mut self, signer: &mut Signer, context: &Context<'_>, rng: &mut Rng) -> Vec<Lie> {
        if self.favour == 0 || rng.chance(5) {
            self.favour = rng.next_u64() | 1;
        }
        let favour = self.favour;
        let beat = signer.heartbeat(context.now, context.truth);
        let mut all = context.to_all(&signer.seal(&beat));
        for episode in signer.episodes() {
            let chosen = u64::from(Digest::sha256(episode.subject.as_str().as_bytes()).0[0]) ^ favour;
            if let Some(class) = (context.truth)(&episode.subject).filter(|_| chosen.is_multiple_of(2)) {
                let vote = signer.vote(context.now, &episode, class, VoteChoice::Approve);
                all.extend(context.to_all(&signer.seal(&vote)));
            }
        }
        all.retain(|lie| match lie {
            Lie::ToPeer(peer, _) => favour >> (8 + peer) & 1 == 1,
            _ => favour >> 4 & 3 != 0,
        });
        all
    }
}

/// A faulty agent that holds back its own correct votes, and other agents' statements, until they are out of date.
#[derive(Default)]
pub struct Hoarder {
    kept: Vec<(Timestamp, Envelope)>,
}

impl Actor for Hoarder {
    fn messages(&mut self, signer: &mut Signer, context: &Context<'_>, rng: &mut Rng) -> Vec<Lie> {
        let beat = signer.heartbeat(context.now, context.truth);
        let mut lies = context.to_all(&signer.seal(&beat));
        for episode in signer.episodes() {
            let Some(class) = (context.truth)(&episode.subject) else { continue };
            let vote = signer.vote(context.now, &episode, class, VoteChoice::Approve);
            let due = context.now + rng.ms(300, 6000);
            self.kept.push((due, signer.seal(&vote)));
        }
        if rng.chance(20) && !signer.seen.is_empty() {
            self.kept.push((context.now + rng.ms(2000, 6000), rng.pick(&signer.seen).clone()));
        }
        let (due, kept) = std::mem::take(&mut self.kept).into_iter().partition(|(due, _)| *due <= context.now);
        self.kept = kept;
        self.kept.truncate(64);
        lies.extend(due.iter().flat_map(|(_, envelope): &(Timestamp, Envelope)| context.to_all(envelope)));
        lies
    }
}
