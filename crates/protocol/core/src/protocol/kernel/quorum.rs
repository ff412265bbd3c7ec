//! The votes and verdicts that may count towards a quorum (rules S1 and S4).

use super::counter::{Count, Voters};
use super::vote_keeper::{Ballot, Tally};
use super::{Kernel, Subject};
use crate::protocol::codec::StatementCodec;
use crate::protocol::episode::Word;
use crate::protocol::evidence::{Attestation, FaultClass};
use crate::protocol::statement::Vote;
use crate::protocol::types::VendorId;
use std::time::Duration;

impl<P> Subject<P> {
    /// What a vote on this subject is checked against.
    pub(super) fn ballot(&self, ttl: Duration) -> Ballot<'_> {
        Ballot { episode: &self.episode, kind: &self.policy.kind, vendor: self.policy.excluded_vendor(), ttl }
    }
}

impl<C: StatementCodec, P> Kernel<C, P> {
    pub fn all_voters(&self) -> Voters<'_> {
        Voters::all(&self.roster)
    }

    pub fn voters_on<'a>(&'a self, subject: &'a Subject<P>) -> Voters<'a> {
        Voters::except(&self.roster, subject.policy.excluded_vendor())
    }

    /// All but the subject's own vendor, whose model is never asked about it.
    pub fn other_vendors<'a>(&'a self, subject: &'a Subject<P>) -> Voters<'a> {
        Voters::except(&self.roster, subject.policy.vendor.as_ref())
    }

    /// How old the observation in a vote may be.
    pub fn vote_ttl(&self, subject: &Subject<P>, class: FaultClass) -> Duration {
        self.policy.timing.class(class, &subject.policy.kind).map_or(Duration::ZERO, |timing| timing.vote_ttl)
    }

    /// The votes for `class` that count now.
    pub fn tally<'a>(&self, subject: &'a Subject<P>, class: FaultClass) -> Tally<'a> {
        subject.votes.tally(self.now, class, subject.ballot(self.vote_ttl(subject, class)))
    }

    /// Counts the votes in `tally` that pass `test`.
    pub fn count_votes(&self, tally: &Tally<'_>, test: impl Fn(&Vote) -> bool) -> Count {
        let votes = tally.votes.iter().filter(|vote| test(vote));
        let members = votes.filter_map(|vote| self.roster.member(&vote.header.persona));
        self.all_voters().count(members.map(|member| &member.vendor))
    }

    pub fn has_quorum_of_votes(&self, subject: &Subject<P>, class: FaultClass) -> bool {
        self.tally(subject, class).is_quorum(&self.roster)
    }

    /// How long an agent's verdict counts after it arrives.
    pub fn verdict_ttl(&self) -> Duration {
        self.policy.timing.heartbeat * 4
    }

    /// The vendor of each agent whose latest verdict passes `test`, is fresh, and is about the unit's current
    /// invocation.
    pub fn reporters<'a>(
        &self,
        subject: &'a Subject<P>,
        test: impl Fn(&Attestation) -> bool,
    ) -> impl Iterator<Item = &'a VendorId> {
        let counts = move |word: &&Word| {
            // For speed, apply `test` first. It usually rejects the most, because nearly all verdicts are UP.
            test(&word.attestation)
                && word.attestation.incarnation == subject.episode.incarnation
                && word.heard_at.age_at(self.now).is_some_and(|age| age <= self.verdict_ttl())
        };
        subject.words.values().filter(counts).map(|word| &word.vendor)
    }

    /// Counts the vendors whose latest verdict passes `test`. A verdict authorises nothing, so none is excluded.
    pub fn count_reports(&self, subject: &Subject<P>, test: impl Fn(&Attestation) -> bool) -> Count {
        self.all_voters().count(self.reporters(subject, test))
    }

    pub fn quorum_reports(&self, subject: &Subject<P>, test: impl Fn(&Attestation) -> bool) -> bool {
        self.count_reports(subject, test).is_quorum()
    }

    pub fn quorum_reports_down(&self, subject: &Subject<P>, class: FaultClass) -> bool {
        self.quorum_reports(subject, |verdict| verdict.repairable_fault() == Some(class))
    }
}
