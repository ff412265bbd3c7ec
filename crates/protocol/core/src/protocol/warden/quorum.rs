//! Queries on the agents' verdicts and votes. Nothing here changes the warden's state.

use super::{Subject, VOTABLE, Warden};
use crate::protocol::codec::StatementCodec;
use crate::protocol::episode::Word;
use crate::protocol::evidence::{Attestation, FaultClass, Reason, UnitReading, Verdict};
use crate::protocol::policy::{Mode, SubjectKind};
use crate::protocol::runbook::fault_in;
use crate::protocol::types::{Nonce, Timestamp, VendorId};
use crate::protocol::vote_keeper::{Ballot, Tally};
use std::collections::BTreeSet;
use std::time::Duration;

impl<C: StatementCodec> Warden<C> {
    pub(super) fn ballot<'a>(&self, subject: &'a Subject, class: FaultClass) -> Ballot<'a> {
        let ttl =
            self.policy.timing.class(class, &subject.policy.kind).map_or(Duration::ZERO, |timing| timing.vote_ttl);
        Ballot { episode: &subject.episode, kind: &subject.policy.kind, vendor: subject.policy.vendor.as_ref(), ttl }
    }

    /// How long an agent's verdict counts after it arrives.
    pub(super) fn verdict_ttl(&self) -> Duration {
        self.policy.timing.heartbeat * 4
    }

    /// The votes for `class` that count now.
    pub(super) fn tally<'a>(&self, subject: &'a Subject, class: FaultClass) -> Tally<'a> {
        subject.votes.tally(self.now, class, self.ballot(subject, class))
    }

    /// How many vendors have a vote in `tally` whose attestation passes `test`.
    pub(super) fn count_vendors(&self, tally: &Tally<'_>, test: impl Fn(&Attestation) -> bool) -> usize {
        let votes = tally.votes.iter().filter(|vote| test(&vote.attestation));
        let members = votes.filter_map(|vote| self.roster.member(&vote.header.persona));
        members.map(|member| &member.vendor).collect::<BTreeSet<_>>().len()
    }

    /// The vendors whose latest verdict passes `test`. Ignores the subject's own vendor, expired verdicts, and verdicts
    /// on an earlier invocation of the unit.
    pub(super) fn vendors_reporting<'a>(
        &self,
        subject: &'a Subject,
        test: impl Fn(&Attestation) -> bool,
    ) -> BTreeSet<&'a VendorId> {
        subject.vendors_saying(self.now, self.verdict_ttl(), test)
    }

    pub(super) fn quorum_reports(&self, subject: &Subject, test: impl Fn(&Attestation) -> bool) -> bool {
        self.vendors_reporting(subject, test).len() >= self.roster.q()
    }

    /// Whether q vendors report that the unit's current invocation is UP, and not between two failures.
    pub(super) fn is_seen_up(&self, subject: &Subject) -> bool {
        self.is_seen(subject, |verdict| {
            verdict.verdict == Verdict::Up
                && !matches!(verdict.reason, Reason::AutoRestart | Reason::TickFailed | Reason::TickNotStarted)
        })
    }

    /// Like [`Self::quorum_reports`], but the subject's own vendor counts, because any q vendors include a correct one.
    /// It must not authorise anything. This runs at every step, so it does not allocate.
    pub(super) fn is_seen(&self, subject: &Subject, test: impl Fn(&Attestation) -> bool) -> bool {
        let counts = |word: &&Word| {
            test(&word.attestation)
                && word.attestation.incarnation == subject.episode.incarnation
                && word.heard_at.age_at(self.now).is_some_and(|age| age <= self.verdict_ttl())
        };
        count_distinct(subject.words.values().filter(counts).map(|word| &word.vendor)) >= self.roster.q()
    }

    /// Whether at least one agent reports a repairable fault in the unit's current invocation, in a verdict or a vote.
    /// Ignores agents of the subject's own vendor, and faults that observe mode has already recorded.
    pub(super) fn is_accused(&self, subject: &Subject) -> bool {
        let fault = |verdict: &Attestation| {
            verdict.repairable_fault().is_some_and(|class| !self.is_already_recorded(subject, class))
        };
        !self.vendors_reporting(subject, fault).is_empty()
            || VOTABLE.iter().any(|class| {
                !self.is_already_recorded(subject, *class) && !self.tally(subject, *class).vendors.is_empty()
            })
    }

    /// Whether a quorum reports that a repair for `class` helped.
    ///
    /// After a crash or hang, the subject only has to run and respond. If its ticks or probes then fail, that is a new
    /// fault. After BROKEN, its ticks or probes must succeed, or fail only for an ENVIRONMENT reason such as a quota.
    pub(super) fn quorum_reports_up(&self, subject: &Subject, class: FaultClass) -> bool {
        let is_up = |verdict: &Attestation| match class {
            FaultClass::Broken => {
                subject.policy.says_it_works(verdict) || verdict.class == Some(FaultClass::Environment)
            }
            _ => {
                verdict.counts_as_up()
                    || verdict.repairable_fault() == Some(FaultClass::Broken)
                    || subject.policy.runs_without_pass(verdict)
            }
        };
        self.quorum_reports(subject, is_up)
    }

    /// Whether a quorum reports that the subject works: it is UP and, if it is a persona, its last tick succeeded.
    pub(super) fn quorum_reports_working(&self, subject: &Subject) -> bool {
        self.quorum_reports(subject, |verdict| subject.policy.says_it_works(verdict))
    }

    /// Whether the unit runs, a quorum reports that it works, and it is not between two crashes of a crash loop.
    pub(super) fn works_steadily(&self, subject: &Subject) -> bool {
        let works =
            |verdict: &Attestation| subject.policy.says_it_works(verdict) && verdict.reason != Reason::AutoRestart;
        self.reading(subject) == Some(UnitReading::Running)
            && !self.is_crash_looping(subject)
            && self.quorum_reports(subject, works)
    }

    /// Whether a quorum of the voters has observed the fault again in answer to this challenge.
    pub(super) fn is_confirmed_by_voters(&self, tally: &Tally<'_>, challenge: Nonce) -> bool {
        let confirming = tally.votes.iter().filter(|vote| vote.challenge == Some(challenge));
        confirming.count() >= self.roster.q()
    }

    /// Whether a quorum reports that the repair of a `class` fault did not help. That is so if a quorum reports CRASH,
    /// or a quorum reports HANG, or a quorum has observed `class` again at or after the time `from`. A k3s that was
    /// BROKEN is also no better if it now needs the operator.
    pub(super) fn quorum_reports_not_helped(&self, subject: &Subject, class: FaultClass, from: Timestamp) -> bool {
        let reports = |class, from| self.quorum_reports_down_since(subject, class, from);
        let unresponsive = [FaultClass::Crash, FaultClass::Hang];
        let was_broken_k3s = class == FaultClass::Broken && subject.policy.kind == SubjectKind::K3s;
        let needs_operator =
            |verdict: &Attestation| fault_in(verdict) == Some(FaultClass::Unknown) && verdict.observed_at >= from;

        unresponsive.iter().any(|class| reports(*class, Timestamp::ZERO))
            || reports(class, from)
            || (was_broken_k3s && self.quorum_reports(subject, needs_operator))
    }

    /// Whether a quorum now reports HANG for a subject that was repaired for BROKEN. A brief hang before the first tick
    /// ends does not show that the repair failed, so the hang is handled as a separate fault.
    pub(super) fn is_hung_instead(&self, subject: &Subject, class: FaultClass) -> bool {
        class == FaultClass::Broken && self.quorum_reports_down(subject, FaultClass::Hang)
    }

    pub(super) fn quorum_reports_down(&self, subject: &Subject, class: FaultClass) -> bool {
        self.quorum_reports_down_since(subject, class, Timestamp::ZERO)
    }

    fn quorum_reports_down_since(&self, subject: &Subject, class: FaultClass, from: Timestamp) -> bool {
        let is_down = |verdict: &Attestation| verdict.repairable_fault() == Some(class) && verdict.observed_at >= from;
        self.quorum_reports(subject, is_down)
    }

    /// True in observe mode if the warden has already recorded that it would repair this fault class in this unit
    /// invocation (a WOULD_ACT receipt).
    pub(super) fn is_already_recorded(&self, subject: &Subject, class: FaultClass) -> bool {
        self.policy.mode == Mode::Observe && subject.would_have.contains(&(subject.episode.incarnation, class))
    }
}

pub(super) fn count_distinct<'a>(vendors: impl Iterator<Item = &'a VendorId> + Clone) -> usize {
    let is_first = |(index, vendor): &(usize, &VendorId)| vendors.clone().take(*index).all(|other| other != *vendor);
    vendors.clone().enumerate().filter(is_first).count()
}
