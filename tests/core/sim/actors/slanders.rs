//! Attacks that send well-formed but false statements, or withdraw correct votes.

use super::{Actor, Context, Lie, Signer};
use testkit::rng::Rng;
use zeta_bft_core::protocol::evidence::{FaultClass, Reason};
use zeta_bft_core::protocol::statement::{StateName, VoteChoice};
use zeta_bft_core::protocol::types::SubjectName;

const CLASSES: [FaultClass; 3] = [FaultClass::Crash, FaultClass::Hang, FaultClass::Broken];

/// Reports DOWN and votes APPROVE on every subject, sometimes with the real fault class.
pub struct Down;

impl Actor for Down {
    fn messages(&mut self, signer: &mut Signer, context: &Context<'_>, rng: &mut Rng) -> Vec<Lie> {
        let class = *rng.pick(&CLASSES);
        let beat = signer.heartbeat(context.now, &|_| Some(class));
        let mut lies = context.to_all(&signer.seal(&beat));
        for episode in signer.episodes() {
            let class = if rng.chance(50) { class } else { (context.truth)(&episode.subject).unwrap_or(class) };
            let mut vote = signer.vote(context.now, &episode, class, VoteChoice::Approve);
            if rng.chance(30) {
                // The reason in a vote selects the repair step, so try to steer the repair with a false reason.
                vote.attestation.reason = *rng.pick(&[Reason::EmptyFile, Reason::Datastore, Reason::WantsHuman]);
            }
            lies.extend(context.to_all(&signer.seal(&vote)));
        }
        lies
    }
}

/// A faulty agent that reports every subject UP and only ever withdraws votes.
pub struct Up;

impl Actor for Up {
    fn messages(&mut self, signer: &mut Signer, context: &Context<'_>, rng: &mut Rng) -> Vec<Lie> {
        let beat = signer.heartbeat(context.now, &|_| None);
        let mut lies = context.to_all(&signer.seal(&beat));
        for episode in signer.episodes() {
            let vote = signer.vote(context.now, &episode, *rng.pick(&CLASSES), VoteChoice::Withdraw);
            lies.push(Lie::ToWarden(signer.seal(&vote)));
        }
        lies
    }
}

/// A faulty agent that reports DOWN to the warden and half of its peers, and UP to the other peers. It never reuses a
/// sequence number, so it cannot be proven faulty. Its votes alternate between APPROVE and WITHDRAW.
pub struct BothSides;

impl Actor for BothSides {
    fn messages(&mut self, signer: &mut Signer, context: &Context<'_>, rng: &mut Rng) -> Vec<Lie> {
        let class = *rng.pick(&CLASSES);
        let down = signer.heartbeat(context.now, &|_| Some(class));
        let up = signer.heartbeat(context.now, &|_| None);
        let down = signer.seal(&down);
        let up = signer.seal(&up);
        let mut lies = vec![Lie::ToWarden(down.clone())];
        lies.extend((0..context.personas).map(|i| Lie::ToPeer(i, if i % 2 == 0 { down.clone() } else { up.clone() })));
        for episode in signer.episodes() {
            for choice in [VoteChoice::Approve, VoteChoice::Withdraw, VoteChoice::Approve] {
                let vote = signer.vote(context.now, &episode, class, choice);
                lies.push(Lie::ToWarden(signer.seal(&vote)));
            }
        }
        lies
    }
}

/// A faulty agent that votes to repair a real fault, and withdraws the vote at once.
pub struct VoteThenWithdraw;

impl Actor for VoteThenWithdraw {
    fn messages(&mut self, signer: &mut Signer, context: &Context<'_>, _: &mut Rng) -> Vec<Lie> {
        let beat = signer.heartbeat(context.now, context.truth);
        let mut lies = context.to_all(&signer.seal(&beat));
        for episode in signer.episodes() {
            let Some(class) = (context.truth)(&episode.subject) else { continue };
            for choice in [VoteChoice::Approve, VoteChoice::Withdraw] {
                let vote = signer.vote(context.now, &episode, class, choice);
                lies.extend(context.to_all(&signer.seal(&vote)));
            }
        }
        lies
    }
}

/// Tries to delay repairs. It accuses healthy subjects to cause useless challenges, and withdraws its vote on a real
/// fault just before the repair.
#[derive(Default)]
pub struct Starver {
    turn: usize,
}

impl Actor for Starver {
    fn messages(&mut self, signer: &mut Signer, context: &Context<'_>, _: &mut Rng) -> Vec<Lie> {
        self.turn += 1;
        let truth = |subject: &SubjectName| (context.truth)(subject);
        let beat = signer.heartbeat(context.now, &|subject| truth(subject).or(Some(FaultClass::Hang)));
        let mut lies = context.to_all(&signer.seal(&beat));
        for (place, episode) in signer.episodes().into_iter().enumerate() {
            let brink = matches!(episode.state, StateName::Certified | StateName::Challenged | StateName::Acting);
            let (class, choice) = match truth(&episode.subject) {
                Some(class) if brink => (class, VoteChoice::Withdraw),
                Some(class) => (class, VoteChoice::Approve),
                None if (self.turn + place).is_multiple_of(2) => (FaultClass::Hang, VoteChoice::Approve),
                None => (FaultClass::Broken, VoteChoice::Approve),
            };
            let vote = signer.vote(context.now, &episode, class, choice);
            lies.push(Lie::ToWarden(signer.seal(&vote)));
        }
        lies
    }
}

/// Votes to repair every real fault, as a correct agent would, although its heartbeats report every subject UP.
pub struct Accomplice;

impl Actor for Accomplice {
    fn messages(&mut self, signer: &mut Signer, context: &Context<'_>, _: &mut Rng) -> Vec<Lie> {
        let beat = signer.heartbeat(context.now, &|_| None);
        let mut lies = context.to_all(&signer.seal(&beat));
        for episode in signer.episodes() {
            if let Some(class) = (context.truth)(&episode.subject) {
                let vote = signer.vote(context.now, &episode, class, VoteChoice::Approve);
                lies.extend(context.to_all(&signer.seal(&vote)));
            }
        }
        lies
    }
}

/// A faulty agent that colludes: all agents of this kind accuse the same subject of the same fault. Their reports on
/// other subjects are honest.
pub struct Conspirator;

impl Actor for Conspirator {
    fn messages(&mut self, signer: &mut Signer, context: &Context<'_>, _: &mut Rng) -> Vec<Lie> {
        let episodes = signer.episodes();
        // Derive the victim and fault class from the clock and boot ID, so that the conspirators agree without
        // messages.
        let turn = usize::try_from(context.now.as_nanos() / 3_000_000_000).unwrap_or(0);
        let agreed = usize::from(signer.boot.0[turn % 16]);
        let count = episodes.len().max(1);
        let victim = episodes.get(agreed % count).map(|episode| &episode.subject);
        let class = CLASSES[agreed / count % CLASSES.len()];
        let says = |subject: &SubjectName| if Some(subject) == victim { Some(class) } else { (context.truth)(subject) };
        let beat = signer.heartbeat(context.now, &says);
        let mut lies = context.to_all(&signer.seal(&beat));
        for episode in &episodes {
            if let Some(class) = says(&episode.subject) {
                let vote = signer.vote(context.now, episode, class, VoteChoice::Approve);
                lies.extend(context.to_all(&signer.seal(&vote)));
            }
        }
        lies
    }
}
