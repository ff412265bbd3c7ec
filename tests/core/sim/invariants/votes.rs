//! Compares each receipt's certificate with the votes that were delivered. This checks rules S1 (authorisation) and S4
//! (freshness) in docs/protocol.md.

use super::{Checker, Truth};
use std::collections::btree_map::Entry;
use std::collections::{BTreeMap, BTreeSet};
use zeta_bft_core::protocol::evidence::Verdict;
use zeta_bft_core::protocol::policy::SubjectKind;
use zeta_bft_core::protocol::signing::{Domain, VerifyingKey};
use zeta_bft_core::protocol::statement::{
    ActionCertificate, Envelope, EpisodeStatement, Heartbeat, Receipt, Session, Vote, VoteChoice,
};
use zeta_bft_core::protocol::types::{Digest, PersonaId, PublicKey};

impl Checker {
    /// Records a vote or heartbeat that reached the warden, whoever sent it: faulty agents may forward others'
    /// statements.
    pub fn statement_arrives(&mut self, envelope: &Envelope) {
        let key = match self.voters.entry(envelope.key) {
            Entry::Occupied(known) => known.into_mut(),
            Entry::Vacant(new) => {
                let Ok(key) = VerifyingKey::new(envelope.key) else { return };
                new.insert(key)
            }
        };
        if envelope.domain == Domain::Heartbeat {
            let Ok(heartbeat) = envelope.open::<Heartbeat>(key, &self.codec) else { return };
            if !self.is_liar(&heartbeat.header.persona) {
                for verdict in &heartbeat.attestations {
                    let is_k3s = self.policy.subject(&verdict.subject).is_some_and(|it| it.kind == SubjectKind::K3s);
                    self.early_pages.reported(verdict, is_k3s);
                }
            }
            let newest = self.heartbeats.entry(envelope.key).or_insert_with(|| heartbeat.clone());
            if heartbeat.header.seq > newest.header.seq {
                *newest = heartbeat;
            }
            return;
        }
        let Ok(vote) = envelope.open::<Vote>(key, &self.codec) else { return };
        let latest = self.latest.entry((envelope.key, vote.subject.clone())).or_insert((0, vote.choice));
        if vote.header.seq >= latest.0 {
            *latest = (vote.header.seq, vote.choice);
        }
    }

    /// Checks a receipt against safety rules S1 and S4: at least q distinct eligible vendors must have cast fresh
    /// votes, in valid sessions, for the same fault and unit invocation.
    pub(super) fn certificate(&mut self, receipt: &Receipt, truth: &Truth<'_>) -> Result<(), String> {
        let ActionCertificate { episode, votes, sessions } =
            receipt.certificate.as_ref().ok_or("a receipt without a certificate")?;
        let episode =
            episode.open::<EpisodeStatement>(&self.warden, &self.codec).map_err(|e| format!("its episode: {e}"))?;
        if (episode.id, episode.round, episode.rung) != (receipt.episode, receipt.round, receipt.rung)
            || episode.subject != receipt.subject
            || episode.incarnation != receipt.before
        {
            return Err(format!("the certificate is for another episode than the receipt on {}", receipt.subject));
        }

        let subject = self.policy.subject(&receipt.subject).ok_or("an unknown subject")?;
        let timing = self.policy.timing.class(receipt.class, &subject.kind).ok_or("a class that is never voted on")?;

        let mut keys: BTreeMap<PublicKey, (PersonaId, Digest)> = BTreeMap::new();
        for session in sessions {
            let session = session.open::<Session>(&self.warden, &self.codec).map_err(|e| format!("a session: {e}"))?;
            keys.insert(session.session_key, (session.persona.clone(), Digest::sha256(&session.boot.0)));
        }

        let mut vendors = BTreeSet::new();
        for envelope in votes {
            let key = self.voters.get(&envelope.key).ok_or("a vote that nobody handed in")?;
            let vote = envelope.open::<Vote>(key, &self.codec).map_err(|e| format!("a vote: {e}"))?;
            let (persona, _) = keys.get(&envelope.key).ok_or("a vote without its session")?;
            if *persona != vote.header.persona {
                return Err(format!("{} voted with a session of {persona}", vote.header.persona));
            }

            let member = self.roster.member(persona).ok_or("a voter outside the roster")?;
            if self.quarantined.contains(persona) {
                return Err(format!("{persona} voted in quarantine"));
            }
            if Some(&member.vendor) == subject.vendor.as_ref() && matches!(subject.kind, SubjectKind::Agent(_)) {
                return Err(format!("{persona} voted on its own vendor's {}", receipt.subject));
            }

            let fits = vote.choice == VoteChoice::Approve
                && vote.episode == episode.id
                && vote.round == episode.round
                && vote.nonce == episode.nonce
                && vote.rung == episode.rung
                && vote.incarnation == episode.incarnation
                && vote.subject == episode.subject
                && vote.class == receipt.class
                && vote.header.boot == truth.systemd.boot
                && vote.attestation.subject == vote.subject
                && vote.attestation.incarnation == vote.incarnation
                && vote.attestation.verdict == Verdict::Down
                && vote.attestation.class == Some(vote.class);
            if !fits {
                return Err(format!("{persona}'s vote does not fit {}: {:?}", receipt.subject, *vote));
            }
            for observed_at in [vote.header.observed_at, vote.attestation.observed_at] {
                match observed_at.age_at(truth.now) {
                    Some(age) if age <= timing.vote_ttl => {}
                    age => return Err(format!("{persona}'s vote on {} is {age:?} old", receipt.subject)),
                }
            }

            let latest = self.latest.get(&(envelope.key, vote.subject.clone()));
            if let Some((seq, VoteChoice::Withdraw)) = latest
                && !self.equivocators.contains(persona)
            {
                return Err(format!("{persona} withdrew its vote on {} (number {seq})", receipt.subject));
            }

            // A newer heartbeat that no longer reports the fault cancels the vote. Check this only for correct agents,
            // since a faulty agent's heartbeats need not agree with its votes.
            if let Some(newest) = self.heartbeats.get(&envelope.key).filter(|_| !self.is_liar(persona))
                && newest.header.seq > vote.header.seq
            {
                let word = newest.attestations.iter().find(|word| word.subject == vote.subject);
                let stands = word.is_some_and(|word| {
                    (word.repairable_fault(), word.incarnation) == (Some(vote.class), vote.incarnation)
                });
                if !stands {
                    let class = vote.class;
                    let subject = &vote.subject;
                    return Err(format!("{persona} says {class} of {subject} no longer, and its older vote counts"));
                }
            }

            vendors.insert(member.vendor.clone());
        }

        if vendors.len() < self.roster.q() {
            return Err(format!("{} vendors voted on {}, {} must", vendors.len(), receipt.subject, self.roster.q()));
        }
        Ok(())
    }
}
