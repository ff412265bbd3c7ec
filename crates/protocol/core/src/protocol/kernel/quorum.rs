//! The votes and verdicts that may count towards a quorum (rules S1 and S4).

use super::counter::{EligibleVendors, VendorCount};
use super::vote_keeper::{VoteCriteria, VoteTally};
use super::{Kernel, SubjectRecord};
use crate::protocol::codec::StatementCodec;
use crate::protocol::episode::ReportedVerdict;
use crate::protocol::evidence::{Attestation, FaultClass};
use crate::protocol::statement::Vote;
use crate::protocol::types::VendorId;
use std::time::Duration;

impl<P> SubjectRecord<P> {
    /// What a vote on this subject is checked against.
    pub(super) fn vote_criteria(&self, ttl: Duration) -> VoteCriteria<'_> {
        VoteCriteria { episode: &self.episode, kind: &self.policy.kind, vendor: self.policy.excluded_vendor(), ttl }
    }
}

impl<C: StatementCodec, P> Kernel<C, P> {
    pub fn all_voters(&self) -> EligibleVendors<'_> {
        EligibleVendors::all(&self.roster)
    }

    /// The vendors that may vote on a repair of this subject.
    pub fn eligible_voters<'a>(&'a self, subject: &'a SubjectRecord<P>) -> EligibleVendors<'a> {
        EligibleVendors::except(&self.roster, subject.policy.excluded_vendor())
    }

    /// All vendors but the subject's own. A vendor's model is never asked about that vendor's subjects.
    pub(crate) fn vendors_except_own<'a>(&'a self, subject: &'a SubjectRecord<P>) -> EligibleVendors<'a> {
        EligibleVendors::except(&self.roster, subject.policy.vendor.as_ref())
    }

    /// How old the observation in a vote may be.
    pub fn vote_ttl(&self, subject: &SubjectRecord<P>, class: FaultClass) -> Duration {
        self.policy.timing.class(class, &subject.policy.kind).map_or(Duration::ZERO, |timing| timing.vote_ttl)
    }

    /// The votes for `class` that count now.
    pub fn tally_votes<'a>(&self, subject: &'a SubjectRecord<P>, class: FaultClass) -> VoteTally<'a> {
        subject.votes.tally(self.now, class, subject.vote_criteria(self.vote_ttl(subject, class)))
    }

    /// Counts the votes in `tally` that pass `test`.
    pub(crate) fn count_votes(&self, tally: &VoteTally<'_>, test: impl Fn(&Vote) -> bool) -> VendorCount {
        let votes = tally.votes.iter().filter(|vote| test(vote));
        let members = votes.filter_map(|vote| self.roster.member(&vote.header.persona));
        self.all_voters().count(members.map(|member| &member.vendor))
    }

    pub fn has_quorum_of_votes(&self, subject: &SubjectRecord<P>, class: FaultClass) -> bool {
        self.tally_votes(subject, class).is_quorum(&self.roster)
    }

    /// How long an agent's verdict counts after it arrives.
    pub fn verdict_ttl(&self) -> Duration {
        self.policy.timing.heartbeat * 4
    }

    /// The vendor of each agent whose latest verdict passes `test`, is fresh, and is about the unit's current
    /// invocation.
    pub(crate) fn reporting_vendors<'a>(
        &self,
        subject: &'a SubjectRecord<P>,
        test: impl Fn(&Attestation) -> bool,
    ) -> impl Iterator<Item = &'a VendorId> {
        let is_counted = move |latest: &&ReportedVerdict| {
            // For speed, apply `test` first. It usually rejects the most, because nearly all verdicts are UP.
            test(&latest.attestation)
                && latest.attestation.incarnation == subject.episode.incarnation
                && latest.heard_at.age_at(self.now).is_some_and(|age| age <= self.verdict_ttl())
        };
        subject.verdicts.values().filter(is_counted).map(|latest| &latest.vendor)
    }

    /// Counts the vendors whose latest verdict passes `test`. A verdict authorises nothing, so none is excluded.
    pub(crate) fn count_reporting_vendors(
        &self,
        subject: &SubjectRecord<P>,
        test: impl Fn(&Attestation) -> bool,
    ) -> VendorCount {
        self.all_voters().count(self.reporting_vendors(subject, test))
    }

    /// Whether the latest verdicts of at least q vendors pass `test`.
    pub fn quorum_reports(&self, subject: &SubjectRecord<P>, test: impl Fn(&Attestation) -> bool) -> bool {
        self.count_reporting_vendors(subject, test).is_quorum()
    }

    pub(crate) fn quorum_reports_down(&self, subject: &SubjectRecord<P>, class: FaultClass) -> bool {
        self.quorum_reports(subject, |verdict| verdict.repairable_fault() == Some(class))
    }
}
