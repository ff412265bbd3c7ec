//! Keeps each voter's latest vote, and counts votes by vendor.
//!
//! Rules implemented here (the numbers refer to docs/protocol.md):
//! * **S1** votes count by distinct eligible vendor, for one fault class; an agent's own vendor never counts;
//! * **S4** a vote counts only while it is its voter's latest vote, is not withdrawn, and its observation is within the
//!   fault class's time limit;
//! * only votes for the current episode, round, nonce, unit invocation and step are kept. HANG and BROKEN votes on
//!   personas must also name the current voter-set epoch, a counter of persona repairs, quarantines and readmissions.
//!
//! A vote replaces the voter's earlier vote. A vote is removed when its voter sends a withdrawal, even for another
//! round, or a later heartbeat that no longer reports the fault. A new round removes all votes.

use super::counter::EligibleVendors;
use crate::protocol::evidence::{Attestation, FaultClass};
use crate::protocol::policy::SubjectKind;
use crate::protocol::rejection::Rejection;
use crate::protocol::roster::Roster;
use crate::protocol::statement::{EpisodeStatement, Verified, Vote, VoteChoice};
use crate::protocol::types::{PersonaId, SessionIncarnation, Timestamp, VendorId};
use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

/// Why a vote is rejected.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum VoteRejection {
    #[error("the vote is for another episode, round or nonce")]
    OtherRound,
    #[error("the vote is for another run of the subject")]
    OtherIncarnation,
    #[error("the vote is for rung {voted}, but the episode is at rung {current}")]
    OtherRung { voted: u32, current: u32 },
    /// The vote is outdated: since it was cast, a persona was repaired, quarantined or readmitted.
    #[error("the vote is for voter-set epoch {voted}, but the current epoch is {current}")]
    OtherSetEpoch { voted: u64, current: u64 },
    #[error("{0} cannot be voted on")]
    NotVotable(FaultClass),
    /// The vote's own observation does not show the fault that it votes for.
    #[error("the vote's attestation does not support it")]
    Unsupported,
    #[error("a vendor cannot vote on its own agent")]
    OwnVendor,
    #[error("the vote's observation is in the future or older than {ttl:?}")]
    NotFresh { ttl: Duration },
    #[error("the voter has sent a newer statement")]
    Stale,
}

impl VoteRejection {
    /// The reason label for this error in the metric `zeta_bft_statements_rejected_total`.
    pub const fn rejection(&self) -> Rejection {
        match self {
            Self::OtherRound => Rejection::OtherRound,
            Self::OtherIncarnation => Rejection::OtherIncarnation,
            Self::OtherRung { .. } => Rejection::OtherRung,
            Self::OtherSetEpoch { .. } => Rejection::OtherSetEpoch,
            Self::NotVotable(_) => Rejection::NotVotable,
            Self::Unsupported => Rejection::Unsupported,
            Self::OwnVendor => Rejection::OwnVendor,
            Self::NotFresh { .. } => Rejection::NotFresh,
            Self::Stale => Rejection::Stale,
        }
    }
}

/// The episode and limits that a vote is checked against.
#[derive(Clone, Copy, Debug)]
pub struct VoteCriteria<'a> {
    /// The episode, as the warden published it to the agents.
    pub episode: &'a EpisodeStatement,
    pub kind: &'a SubjectKind,
    /// The vendor that may not vote on the subject.
    pub vendor: Option<&'a VendorId>,
    /// The maximum age of the observation on which a vote is based.
    pub ttl: Duration,
}

impl VoteCriteria<'_> {
    fn is_fresh(&self, now: Timestamp, attestation: &Attestation) -> bool {
        attestation.observed_at.age_at(now).is_some_and(|age| age <= self.ttl)
    }

    /// Checks that `vote` is for this episode's round, run and step, and that `voter` may vote. An APPROVE must also be
    /// for a votable fault, name a valid voter-set epoch, and carry a fresh observation that supports it.
    fn check_vote(&self, now: Timestamp, vote: &Vote, voter: &VendorId) -> Result<(), VoteRejection> {
        let episode = self.episode;
        let is_same_round = (vote.episode, vote.round, vote.nonce) == (episode.id, episode.round, episode.nonce);
        if !is_same_round || vote.subject != episode.subject {
            return Err(VoteRejection::OtherRound);
        }
        if vote.incarnation != episode.incarnation {
            return Err(VoteRejection::OtherIncarnation);
        }
        if vote.rung != episode.rung {
            return Err(VoteRejection::OtherRung { voted: vote.rung.0, current: episode.rung.0 });
        }
        if self.vendor == Some(voter) {
            return Err(VoteRejection::OwnVendor);
        }

        if vote.choice == VoteChoice::Withdraw {
            return Ok(());
        }

        if !vote.class.is_votable() {
            return Err(VoteRejection::NotVotable(vote.class));
        }
        if !vote.fits_epoch(episode.set_epoch, self.kind.persona().is_some()) {
            let voted = vote.set_epoch.0;
            let current = episode.set_epoch.0;
            return Err(VoteRejection::OtherSetEpoch { voted, current });
        }
        if !vote.is_supported() {
            return Err(VoteRejection::Unsupported);
        }
        if !self.is_fresh(now, &vote.attestation) {
            return Err(VoteRejection::NotFresh { ttl: self.ttl });
        }

        Ok(())
    }
}

#[derive(Clone, Debug)]
struct LatestVote {
    /// `None` once the vote is withdrawn. The entry stays, so that an older vote which arrives late is rejected.
    vote: Option<Verified<Vote>>,
    vendor: VendorId,
    session: SessionIncarnation,
    seq: u64,
}

/// The votes of one subject's current round.
#[derive(Clone, Debug, Default)]
pub struct VoteKeeper {
    latest: BTreeMap<PersonaId, LatestVote>,
}

impl VoteKeeper {
    /// Stores a vote, unless it fails the `criteria` or its voter has already sent a newer statement.
    pub fn take(
        &mut self,
        now: Timestamp,
        vote: Verified<Vote>,
        vendor: &VendorId,
        criteria: VoteCriteria<'_>,
    ) -> Result<(), VoteRejection> {
        let persona = vote.header.persona.clone();
        let session = vote.header.incarnation;
        let seq = vote.header.seq;
        if let Err(refused) = criteria.check_vote(now, &vote, vendor) {
            if vote.choice == VoteChoice::Withdraw {
                // A WITHDRAW cancels its voter's earlier votes even if it fails the checks. This includes earlier votes
                // that arrive after the WITHDRAW.
                let withdrawn = LatestVote { vote: None, vendor: vendor.clone(), session, seq };
                self.latest.entry(persona.clone()).or_insert(withdrawn);
                self.heard(&persona, session, seq, None);
            }
            return Err(refused);
        }

        if let Some(entry) = self.latest.get(&persona)
            && (entry.session, entry.seq) >= (session, seq)
        {
            return Err(VoteRejection::Stale);
        }

        let vote = (vote.choice == VoteChoice::Approve).then_some(vote);
        self.latest.insert(persona, LatestVote { vote, vendor: vendor.clone(), session, seq });
        Ok(())
    }

    /// Updates a persona's vote from its later heartbeat. The vote is dropped unless the heartbeat reports the same
    /// fault in the same unit invocation.
    pub fn heard(&mut self, persona: &PersonaId, session: SessionIncarnation, seq: u64, verdict: Option<&Attestation>) {
        let Some(entry) = self.latest.get_mut(persona) else { return };
        if (entry.session, entry.seq) >= (session, seq) {
            return;
        }

        let is_still_supported = match (&entry.vote, verdict) {
            (Some(vote), Some(verdict)) => {
                verdict.repairable_fault() == Some(vote.class) && verdict.incarnation == vote.incarnation
            }
            _ => false,
        };
        if !is_still_supported {
            entry.vote = None;
            entry.session = session;
            entry.seq = seq;
        }
    }

    /// Drops a persona's vote, because its session ended or it was quarantined.
    pub fn forget(&mut self, persona: &PersonaId) {
        self.latest.remove(persona);
    }

    /// Drops all votes, for a new round.
    pub fn clear(&mut self) {
        self.latest.clear();
    }

    /// Collects the currently valid votes for one fault class, one per vendor.
    pub fn tally(&self, now: Timestamp, class: FaultClass, criteria: VoteCriteria<'_>) -> VoteTally<'_> {
        let mut tally = VoteTally::default();
        for entry in self.latest.values() {
            let Some(vote) = &entry.vote else { continue };
            if vote.class == class
                && criteria.check_vote(now, vote, &entry.vendor).is_ok()
                && tally.vendors.insert(entry.vendor.clone())
            {
                tally.votes.push(vote);
            }
        }
        tally
    }

    /// Hashes the state that affects future tallies, for the model checker.
    pub(super) fn hash_future(&self, into: &mut impl std::hash::Hasher) {
        use std::hash::Hash as _;
        for (persona, LatestVote { vote, vendor, session, seq }) in &self.latest {
            (persona, vote.as_deref(), vendor, session, seq).hash(into);
        }
    }

    /// When the next currently valid vote expires.
    pub fn expires_at(&self, now: Timestamp, ttl: Duration) -> Option<Timestamp> {
        let votes = self.latest.values().filter_map(|entry| entry.vote.as_ref());
        // A vote still counts at exactly `ttl`, so it expires one nanosecond later.
        let ends = votes.map(|vote| vote.attestation.observed_at + ttl + Duration::from_nanos(1));
        ends.filter(|end| *end > now).min()
    }
}

/// The valid votes for one fault class.
#[derive(Clone, Debug, Default)]
pub struct VoteTally<'a> {
    /// The distinct eligible vendors that voted.
    pub vendors: BTreeSet<VendorId>,
    /// One vote per vendor.
    pub votes: Vec<&'a Verified<Vote>>,
}

impl VoteTally<'_> {
    /// Whether at least q vendors voted.
    pub fn is_quorum(&self, roster: &Roster) -> bool {
        EligibleVendors::all(roster).count(&self.vendors).is_quorum()
    }

    /// The time of the votes' oldest observation.
    pub fn oldest(&self) -> Option<Timestamp> {
        self.votes.iter().map(|vote| vote.attestation.observed_at).min()
    }
}
