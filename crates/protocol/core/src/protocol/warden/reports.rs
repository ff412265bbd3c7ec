//! What the agents' verdicts and votes say of a subject. Nothing here changes the warden's state.

use super::{Subject, VOTABLE_CLASSES, Warden};
use crate::protocol::codec::StatementCodec;
use crate::protocol::episode::ReportedVerdict;
use crate::protocol::evidence::{Attestation, FaultClass, Reason, UnitReading};
use crate::protocol::health::{self, HealthReport, ReportedHealth};
use crate::protocol::kernel::vote_keeper::VoteTally;
use crate::protocol::meaning::VerdictMeaning;
use crate::protocol::policy::{Mode, SubjectKind};
use crate::protocol::types::{Nonce, Timestamp, VendorId};

impl<C: StatementCodec> Warden<C> {
    /// The vendors, apart from the subject's own, whose latest verdict passes `test`. A vendor may be listed more than
    /// once.
    pub(super) fn other_vendors_reporting<'a>(
        &self,
        subject: &'a Subject,
        test: impl Fn(&Attestation) -> bool,
    ) -> impl Iterator<Item = &'a VendorId> {
        self.kernel
            .reporting_vendors(subject, test)
            .filter(|vendor| self.kernel.vendors_except_own(subject).includes(vendor))
    }

    pub(super) fn any_agent_reports(&self, subject: &Subject, test: impl Fn(&Attestation) -> bool) -> bool {
        self.kernel.count_reporting_vendors(subject, test).voted > 0
    }

    /// Whether a quorum of the votes in `tally` has an attestation that passes `test`.
    pub(super) fn quorum_votes_match(&self, tally: &VoteTally<'_>, test: impl Fn(&Attestation) -> bool) -> bool {
        self.kernel.count_votes(tally, |vote| test(&vote.attestation)).is_quorum()
    }

    /// Whether the [`VerdictMeaning`] of a quorum's latest verdicts passes `test`.
    pub(super) fn quorum_reports_meaning(&self, subject: &Subject, test: impl Fn(VerdictMeaning) -> bool) -> bool {
        self.kernel.quorum_reports(subject, |verdict| test(subject.policy.verdict_meaning(verdict)))
    }

    /// The subject's health according to the agents' verdicts, as far as a quorum agrees.
    pub(super) fn reported_health(&self, subject: &Subject) -> ReportedHealth {
        health::agreed_health(&self.health_reports(subject), self.kernel.roster().q())
    }

    /// The fresh verdicts on the unit's current invocation, and those of agents that cannot see the unit.
    pub(super) fn health_reports<'a>(&self, subject: &'a Subject) -> Vec<HealthReport<'a>> {
        let has_process = subject.unit.is_some_and(|unit| unit.main_pid.is_some());
        let counts = |latest: &&ReportedVerdict| {
            let verdict = &latest.attestation;
            let is_current = verdict.incarnation == subject.episode.incarnation
                || subject.policy.verdict_meaning(verdict) == VerdictMeaning::Unseen;
            is_current && latest.heard_at.age_at(self.now()).is_some_and(|age| age <= self.kernel.verdict_ttl())
        };
        let counted = subject.verdicts.values().filter(counts);
        counted
            .map(|latest| HealthReport::new(&latest.vendor, &subject.policy, &latest.attestation, has_process))
            .collect()
    }

    /// Whether at least one agent reports a repairable fault in the unit's current invocation, in a verdict or a vote.
    /// Ignores faults that observe mode has already recorded.
    pub(super) fn is_reported_down(&self, subject: &Subject) -> bool {
        let reports_new_fault = |verdict: &Attestation| {
            verdict.repairable_fault().is_some_and(|class| !self.has_recorded_would_act(subject, class))
        };
        let has_new_vote = |class: &FaultClass| {
            !self.has_recorded_would_act(subject, *class)
                && !self.kernel.tally_votes(subject, *class).vendors.is_empty()
        };
        self.any_agent_reports(subject, reports_new_fault) || VOTABLE_CLASSES.iter().any(has_new_vote)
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
                    || subject.policy.runs_without_passing_probe(verdict)
            }
        };
        self.kernel.quorum_reports(subject, is_up)
    }

    /// Whether a service runs without passing its probe, for a reason that calls for no restart. It may still be
    /// starting, be drained, or listen on another port.
    pub(super) fn quorum_reports_unproven(&self, subject: &Subject) -> bool {
        let is_unproven = |verdict: &Attestation| {
            let meaning = subject.policy.verdict_meaning(verdict);
            subject.policy.runs_without_passing_probe(verdict)
                || matches!(meaning, VerdictMeaning::AnswersWithError | VerdictMeaning::DeadOrBusy)
        };
        self.kernel.quorum_reports(subject, is_unproven)
    }

    /// Whether a quorum reports that the subject works: it is UP and, if it is a persona, its last tick succeeded.
    pub(super) fn quorum_reports_working(&self, subject: &Subject) -> bool {
        self.kernel.quorum_reports(subject, |verdict| subject.policy.says_it_works(verdict))
    }

    /// Whether the unit runs, a quorum reports that it works, and it is not between two crashes of a crash loop.
    pub(super) fn works_steadily(&self, subject: &Subject) -> bool {
        let works =
            |verdict: &Attestation| subject.policy.says_it_works(verdict) && verdict.reason != Reason::AutoRestart;
        self.kernel.unit_reading(subject) == Some(UnitReading::Running)
            && !self.kernel.is_crash_looping(subject)
            && self.kernel.quorum_reports(subject, works)
    }

    /// Whether a quorum of the voters has observed the fault again in answer to this challenge.
    pub(super) fn is_confirmed_by_voters(&self, tally: &VoteTally<'_>, challenge: Nonce) -> bool {
        self.kernel.count_votes(tally, |vote| vote.challenge == Some(challenge)).is_quorum()
    }

    /// Whether a quorum reports that the repair of a `class` fault did not help. That is so if a quorum reports CRASH,
    /// or a quorum reports HANG, or a quorum has observed `class` again at or after the time `from`. A k3s that was
    /// BROKEN is also no better if it now needs the operator.
    pub(super) fn quorum_reports_not_helped(&self, subject: &Subject, class: FaultClass, from: Timestamp) -> bool {
        let reports = |class, from| self.quorum_reports_down_since(subject, class, from);
        let unresponsive = [FaultClass::Crash, FaultClass::Hang];
        let was_broken_k3s = class == FaultClass::Broken && subject.policy.kind == SubjectKind::K3s;
        let needs_operator = |verdict: &Attestation| {
            subject.policy.verdict_meaning(verdict) == VerdictMeaning::NeedsOperator && verdict.observed_at >= from
        };

        unresponsive.iter().any(|class| reports(*class, Timestamp::ZERO))
            || reports(class, from)
            || (was_broken_k3s && self.kernel.quorum_reports(subject, needs_operator))
    }

    /// Whether a quorum now reports HANG for a subject that was repaired for BROKEN. A brief hang before the first tick
    /// ends does not show that the repair failed, so the hang is handled as a separate fault.
    pub(super) fn is_hung_after_broken_repair(&self, subject: &Subject, class: FaultClass) -> bool {
        class == FaultClass::Broken && self.kernel.quorum_reports_down(subject, FaultClass::Hang)
    }

    fn quorum_reports_down_since(&self, subject: &Subject, class: FaultClass, from: Timestamp) -> bool {
        let is_down = |verdict: &Attestation| verdict.repairable_fault() == Some(class) && verdict.observed_at >= from;
        self.kernel.quorum_reports(subject, is_down)
    }

    /// True in observe mode if the warden has already recorded that it would repair this fault class in this unit
    /// invocation (a WOULD_ACT receipt).
    pub(super) fn has_recorded_would_act(&self, subject: &Subject, class: FaultClass) -> bool {
        self.policy.mode == Mode::Observe
            && subject.proposer.recorded_faults.contains(&(subject.episode.incarnation, class))
    }
}
