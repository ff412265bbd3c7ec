//! Admits and counts ballots, which are the agents' votes on runbooks (rules S1 and S4).

use super::{Kernel, ProposalDenial, SubjectRecord, TrustedInput};
use crate::protocol::codec::StatementCodec;
use crate::protocol::evidence::{Attestation, FaultClass};
use crate::protocol::runbook::ballot::{BallotReport, BallotTerms, RunbookBallot, RunbookMotion, SignedBallot};
use crate::protocol::runbook::entry::RunbookAuthority;
use crate::protocol::runbook::question::EvidenceNote;
use crate::protocol::runbook::{reported_fault, reported_fault_or_crash_loop};
use crate::protocol::types::{Nonce, PersonaId, SubjectName, Timestamp, VendorId};
use std::collections::{BTreeMap, BTreeSet};

/// The ballots on one subject's runbooks.
#[derive(Clone, Debug, Hash)]
pub struct BallotBox {
    /// The nonce that a ballot must name. It changes after every runbook step or undo.
    pub nonce: Nonce,
    latest: BTreeMap<PersonaId, VerifiedBallot>,
}

/// A verified ballot.
#[derive(Clone, Debug, Hash)]
pub(crate) struct VerifiedBallot {
    pub ballot: RunbookBallot,
    signed: SignedBallot,
    pub notes: Vec<EvidenceNote>,
}

/// A proposal to start a runbook.
#[derive(Clone, Debug)]
pub struct RunbookProposal {
    /// The runbook's position in the node's list.
    pub index: usize,
    /// The fault that the ballots must report, unless the runbook is preventive.
    pub class: FaultClass,
    pub choice: Option<ModelChoice>,
}

/// The models' agreement on a runbook. Each ballot must repeat its model's answer.
#[derive(Clone, Debug)]
pub struct ModelChoice {
    /// The digest of the question.
    pub question: String,
    /// Only the ballots of these personas count.
    pub personas: BTreeSet<String>,
}

impl<C: StatementCodec, P> Kernel<C, P> {
    /// Discards the subject's ballots, so that the agents check again.
    pub fn reset_ballot_box(&mut self, name: &SubjectName) {
        let nonce = self.next_nonce();
        let has_runbooks = self.runbooks.for_subject(name).next().is_some();
        if has_runbooks && let Some(subject) = self.subjects.get_mut(name) {
            subject.ballots = Some(BallotBox { nonce, latest: BTreeMap::new() });
        }
    }

    /// Stores and returns a ballot. Its sender, `pid`, must be the main process of the agent that signed it.
    pub(crate) fn accept_ballot(
        &mut self,
        _: TrustedInput,
        now: Timestamp,
        pid: u32,
        report: BallotReport,
    ) -> Result<(PersonaId, RunbookBallot), &'static str> {
        let (member, ballot) = report.ballot.open(&self.roster).ok_or("the ballot is invalid")?;
        let agent = self.subjects.get(&SubjectName::agent(&member.persona));
        if agent.and_then(|agent| agent.unit?.main_pid) != Some(pid) {
            return Err("the sender is not the signer's agent");
        }

        let ballots = self.subjects.get_mut(&ballot.subject).and_then(|subject| subject.ballots.as_mut());
        let BallotBox { nonce, latest } = ballots.ok_or("the subject has no runbooks")?;
        let is_newest = latest.get(&member.persona).is_none_or(|stored| stored.ballot.signed_at <= ballot.signed_at);
        let is_current = ballot.nonce == nonce.to_string() && ballot.policy == self.policy.digest.to_string();
        if !is_newest || !is_current || !ballot.is_fresh(now) {
            return Err("the ballot is outdated");
        }

        let notes = EvidenceNote::select_within_limit(report.notes, EvidenceNote::MAX_PER_AGENT);
        latest.insert(member.persona.clone(), VerifiedBallot { ballot: ballot.clone(), signed: report.ballot, notes });
        Ok((member.persona.clone(), ballot))
    }

    /// The fresh ballots that pass `test`, one per eligible vendor. `test` also gets the voter's latest verdict. An
    /// agent that is silent, quarantined or differently configured has no verdict, so its ballot does not count.
    pub(crate) fn counted_ballots<'a>(
        &self,
        subject: &'a SubjectRecord<P>,
        test: impl Fn(&VerifiedBallot, &Attestation) -> bool,
    ) -> BTreeMap<&'a VendorId, &'a VerifiedBallot> {
        let all = subject.ballots.iter().flat_map(|ballots| &ballots.latest);
        let counted = all.filter_map(|(persona, verified)| {
            let latest = subject.verdicts.get(persona)?;
            let is_counted = self.eligible_voters(subject).includes(&latest.vendor)
                && self.now.saturating_since(latest.heard_at) <= self.verdict_ttl()
                && verified.ballot.is_fresh(self.now)
                && test(verified, &latest.attestation);
            is_counted.then_some((&latest.vendor, verified))
        });
        counted.collect()
    }

    /// The ballots that authorise the proposal now, if a quorum has cast fresh ones.
    pub(crate) fn check_ballot_quorum(&self, proposal: &RunbookProposal) -> Result<RunbookAuthority, ProposalDenial> {
        let RunbookProposal { index, class, ref choice } = *proposal;
        let (runbook, subject) = self.runbook_and_subject(index)?;
        let nonce = subject.ballots.as_ref().ok_or(ProposalDenial::NoSuchRunbook)?.nonce.to_string();
        let question = choice.as_ref().map(|choice| choice.question.clone());
        let crash_loop = self.is_crash_looping_service(subject);

        let terms = BallotTerms { policy: self.policy.digest.to_string(), nonce, question, crash_loop };
        let episode = subject.episode.id;
        let incarnation = subject.episode.incarnation;
        let motion = RunbookMotion { runbook, index, terms: &terms, episode, incarnation, class, at: self.now };

        // A ballot counts if it is for exactly this proposal, and its voter still reports the fault in this run. A
        // crash loop has no single run, and a preventive runbook needs no fault. If models chose the runbook, the
        // voter's own model must be among them.
        let mut ballots = self.counted_ballots(subject, |verified, verdict| {
            let fault = if crash_loop { reported_fault_or_crash_loop(verdict) } else { reported_fault(verdict) };
            verified.ballot.mismatched_field(&motion).is_none()
                && (crash_loop || verdict.incarnation == incarnation)
                && (runbook.preventive || fault == Some(class))
                && choice.as_ref().is_none_or(|choice| choice.personas.contains(&verified.signed.persona))
        });
        if choice.is_some() {
            // The subject's own vendor has no ballot on a runbook that the models choose.
            ballots.retain(|vendor, _| self.vendors_except_own(subject).includes(vendor));
        }

        let count = self.eligible_voters(subject).count(ballots.keys().copied());
        if !count.is_quorum() {
            return Err(ProposalDenial::NotEnoughVendors(count));
        }
        let ballots = ballots.into_values().map(|verified| verified.signed.clone()).collect();
        Ok(RunbookAuthority::Quorum { terms, ballots })
    }
}
