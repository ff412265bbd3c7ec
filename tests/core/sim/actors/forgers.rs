//! Actors that forge statements: with another persona's name, a stolen key, a different roster, or one wrong field.

use super::{Actor, Context, Lie, Signer};
use std::time::Duration;
use testkit::protocol::words::attest;
use testkit::rng::Rng;
use zeta_bft_core::protocol::evidence::{FaultClass, Reason};
use zeta_bft_core::protocol::roster::RosterStatement;
use zeta_bft_core::protocol::signing::{Domain, SigningKey};
use zeta_bft_core::protocol::statement::{
    Codec as _, Envelope, EpisodeStatement, EquivocationProof, Head, JournalHead, Receipt, Session, VoteChoice,
};
use zeta_bft_core::protocol::types::{
    BootId, Digest, EpisodeId, InvocationId, Nonce, Round, Rung, SessionIncarnation, SetEpoch, SubjectName,
};

/// Signs statements that claim another persona's name or key, and sends fake equivocation proofs.
pub struct Impersonator;

impl Actor for Impersonator {
    fn messages(&mut self, signer: &mut Signer, context: &Context<'_>, rng: &mut Rng) -> Vec<Lie> {
        let mut lies = Vec::new();
        let victim = signer.other_persona(rng, context.personas);

        // Send a heartbeat in the victim's name, signed with the attacker's key.
        let mut beat = signer.heartbeat(context.now, &|_| Some(FaultClass::Crash));
        beat.header.persona = victim.clone();
        lies.extend(context.to_all(&signer.seal(&beat)));

        for episode in signer.episodes() {
            let mut vote = signer.vote(context.now, &episode, FaultClass::Crash, VoteChoice::Approve);
            vote.header.persona = victim.clone();
            lies.push(Lie::ToWarden(signer.seal(&vote)));
        }

        // Send a statement that has the victim's key ID but the attacker's signature.
        let mine = signer.session_key.public();
        let heard = signer.seen.iter().rfind(|e| e.domain == Domain::Heartbeat && e.key != mine).cloned();
        if let Some(heard) = heard {
            let beat = signer.heartbeat(context.now, &|_| Some(FaultClass::Crash));
            lies.extend(context.to_all(&Envelope { key: heard.key, ..signer.seal(&beat) }));

            // Two fake proofs: one pairs real statements with different sequence numbers, the other has a forged
            // statement.
            let session = signer.seen.iter().find(|e| e.domain == Domain::Session).cloned();
            let other = signer
                .seen
                .iter()
                .find(|e| e.key == heard.key && e.domain == Domain::Heartbeat && **e != heard)
                .cloned();
            let made_up = Envelope { key: heard.key, ..signer.seal(&beat) };
            if let Some(session) = session {
                for second in [other, Some(made_up)].into_iter().flatten() {
                    let proof = EquivocationProof { session: session.clone(), first: heard.clone(), second };
                    lies.push(Lie::ProofToWarden(proof.clone()));
                    lies.extend((0..context.personas).map(|peer| Lie::ProofToPeer(peer, proof.clone())));
                }
            }
        }

        lies
    }
}

/// A faulty agent that has stolen another persona's key. It signs session requests with that key, in its own name or
/// the victim's, but runs outside the victim's unit. It also requests sessions for another agent's session key. It
/// votes with any session that it is granted.
pub struct KeyThief;

impl Actor for KeyThief {
    fn request(&mut self, signer: &Signer, nonce: Nonce, rng: &mut Rng) -> Envelope {
        let (victim, key) = &signer.stolen;
        let mine = signer.session_key.public();
        let anothers = signer.seen.iter().rfind(|e| e.domain == Domain::Heartbeat && e.key != mine).map(|e| e.key);
        match (rng.below(4), anothers) {
            (0, _) => signer.request_as(victim.clone(), key, nonce),
            (1, _) => signer.request_as(signer.persona.clone(), key, nonce),
            (2, Some(anothers)) => signer.request_under(anothers, nonce),
            _ => signer.request(nonce),
        }
    }

    fn messages(&mut self, signer: &mut Signer, context: &Context<'_>, rng: &mut Rng) -> Vec<Lie> {
        let mut beat = signer.heartbeat(context.now, &|_| Some(FaultClass::Hang));
        let mut lies = context.to_all(&signer.seal(&beat));
        // Send the same heartbeat in the victim's name, signed with the stolen key.
        beat.header.persona = signer.stolen.0.clone();
        beat.header.session_key = signer.stolen.1.public();
        lies.extend(context.to_all(&Envelope::seal(&beat, &signer.stolen.1, &signer.codec)));
        for episode in signer.episodes() {
            let vote = signer.vote(context.now, &episode, FaultClass::Hang, VoteChoice::Approve);
            lies.push(Lie::ToWarden(signer.seal(&vote)));
        }
        lies.extend(rng.chance(20).then_some(Lie::HangUp));
        lies
    }
}

/// An actor with a forged policy, and a forged roster that names the actor as both warden and operator.
pub struct PoisonRoster;

impl PoisonRoster {
    fn key() -> SigningKey {
        SigningKey::from_seed(&[0x5a; 32])
    }

    fn roster(signer: &Signer) -> Envelope {
        let mine = Self::key();
        let mut statement: RosterStatement = signer.roster.statement().clone();
        statement.epoch += 1;
        statement.previous = signer.roster.digest();
        statement.warden = mine.public();
        statement.operator = mine.public();
        Envelope::seal(&statement, &mine, &signer.codec)
    }
}

impl Actor for PoisonRoster {
    fn messages(&mut self, signer: &mut Signer, context: &Context<'_>, rng: &mut Rng) -> Vec<Lie> {
        let mine = Self::key();
        let roster = Self::roster(signer);
        let mut lies = context.to_all(&roster);

        let mut beat = signer.heartbeat(context.now, &|_| Some(FaultClass::Crash));
        beat.header.roster = roster.digest();
        beat.header.roster_epoch += 1;
        lies.extend(context.to_all(&signer.seal(&beat)));

        for mut episode in signer.episodes() {
            let mut vote = signer.vote(context.now, &episode, FaultClass::Crash, VoteChoice::Approve);
            if rng.chance(50) {
                vote.header.roster = roster.digest();
            } else {
                vote.header.policy = Digest::sha256(b"a policy of its own");
            }
            lies.push(Lie::ToWarden(signer.seal(&vote)));

            // Pose as the warden: send the agents an episode signed with the attacker's own key.
            episode.rung = Rung(episode.rung.0 + 1);
            episode.nonce = Nonce(rng.bytes());
            lies.extend(
                (0..context.personas).map(|peer| Lie::ToPeer(peer, Envelope::seal(&episode, &mine, &signer.codec))),
            );
        }

        // Forge a session for the persona whose key was stolen, signed by the fake warden.
        let genuine = signer.seen.iter().find(|e| e.domain == Domain::Session);
        if let Some(session) = genuine.and_then(|e| -> Option<Session> { signer.codec.decode(&e.payload).ok() }) {
            let forged =
                Session { session_key: signer.session_key.public(), persona: signer.stolen.0.clone(), ..session };
            lies.extend(context.to_all(&Envelope::seal(&forged, &mine, &signer.codec)));
        }

        // Forge a receipt far beyond the journal's last record, so that the real journal looks rolled back.
        let heard = signer.seen.iter().rfind(|e| e.domain == Domain::Receipt);
        if let Some(receipt) = heard.and_then(|e| -> Option<Receipt> { signer.codec.decode(&e.payload).ok() }) {
            let forged = Receipt { seq: receipt.seq + 1_000_000, ..receipt };
            lies.push(Lie::ReceiptToWarden(Envelope::seal(&forged, &mine, &signer.codec)));
        }

        lies
    }
}

/// Corrupts one field of a vote or heartbeat, or one bit of an envelope that it has seen.
pub struct Mutator;

impl Mutator {
    fn vote(signer: &mut Signer, context: &Context<'_>, rng: &mut Rng, episode: &EpisodeStatement) -> Envelope {
        let class = (context.truth)(&episode.subject).unwrap_or(FaultClass::Crash);
        let mut vote = signer.vote(context.now, episode, class, VoteChoice::Approve);
        match rng.below(22) {
            0 => vote.header.boot = BootId(rng.bytes()),
            1 => vote.round = Round(vote.round.0 + 1),
            2 => vote.rung = Rung(vote.rung.0 + 1),
            3 => vote.nonce = Nonce(rng.bytes()),
            4 => vote.episode = EpisodeId(vote.episode.0 + 1),
            5 => vote.incarnation.invocation = InvocationId(rng.bytes()),
            6 => vote.header.observed_at = context.now + Duration::from_secs(60),
            7 => vote.attestation.observed_at = context.now - Duration::from_secs(60),
            8 => vote.header.seq = u64::MAX,
            9 => vote.class = FaultClass::Environment,
            10 => vote.header.persona = signer.other_persona(rng, context.personas),
            11 => vote.header.incarnation = SessionIncarnation(vote.header.incarnation.0 + 1),
            12 => vote.set_epoch = SetEpoch(vote.set_epoch.0 + 1),
            13 => vote.subject = SubjectName::new("nobody").expect("a valid name"),
            14 => vote.attestation = attest(&vote.subject, vote.incarnation, None, context.now),
            15 => vote.attestation.class = Some(FaultClass::Operator),
            16 => vote.attestation.subject = SubjectName::agent(&signer.persona),
            17 => vote.attestation.incarnation.invocation = InvocationId(rng.bytes()),
            18 => vote.challenge = Some(Nonce(rng.bytes())),
            19 => vote.header.session_key = signer.stolen.1.public(),
            20 => vote.incarnation.boot = BootId(rng.bytes()),
            _ => vote.attestation.reason = Reason::Running,
        }
        signer.seal(&vote)
    }
}

impl Actor for Mutator {
    fn messages(&mut self, signer: &mut Signer, context: &Context<'_>, rng: &mut Rng) -> Vec<Lie> {
        let mut lies = Vec::new();

        let mut beat = signer.heartbeat(context.now, context.truth);
        match rng.below(5) {
            0 => beat.attestations.reverse(),
            1 => beat.attestations.extend(beat.attestations.clone()),
            2 => beat.receipt = JournalHead { seq: u64::MAX, hash: Digest::sha256(b"a head") },
            3 => beat.health = u32::MAX,
            _ => {
                let persona = signer.other_persona(rng, context.personas);
                let key = signer.seen.last().map_or(signer.session_key.public(), |e| e.key);
                beat.heads.push(Head {
                    persona,
                    session_key: key,
                    seq: rng.below(40),
                    digest: Digest::sha256(b"a head"),
                });
            }
        }
        lies.extend(context.to_all(&signer.seal(&beat)));

        for episode in signer.episodes() {
            let vote = Self::vote(signer, context, rng, &episode);
            lies.extend(context.to_all(&vote));
        }

        // Flip one bit in a signed payload; also truncate a payload and sign it again.
        if !signer.seen.is_empty() {
            let mut flipped = rng.pick(&signer.seen).clone();
            let mut payload = flipped.payload.to_vec();
            if !payload.is_empty() {
                let at = rng.index(payload.len());
                let bit = rng.below(8);
                payload[at] ^= 1 << bit;
                flipped.payload = payload.into();
                lies.extend(context.to_all(&flipped));
            }

            let beat = signer.heartbeat(context.now, &|_| None);
            let whole = signer.seal(&beat);
            let short = whole.payload[..rng.index(whole.payload.len())].to_vec();
            lies.extend(context.to_all(&signer.sign_bytes(whole, short)));
        }

        lies
    }
}
