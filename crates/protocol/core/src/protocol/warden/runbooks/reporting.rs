//! Tells the agents and the operator about the runbooks. Nothing here changes the warden's state.

use super::super::facts::NextAction;
use super::super::{Subject, Warden};
use super::limits::RunbookBlocker;
use crate::protocol::codec::StatementCodec;
use crate::protocol::kernel::ProposalDenial;
use crate::protocol::policy::Mode;
use crate::protocol::runbook::ballot::BallotRequest;
use crate::protocol::runbook::entry::RunbookMark;
use crate::protocol::runbook::status::{RunbookOverview, RunbookStatus};
use crate::protocol::runbook::verification::SampledHealth;
use crate::protocol::runbook::{ChosenBy, Runbook};
use crate::protocol::types::{SubjectName, Timestamp};
use std::time::Duration;

/// How long the agents get to check the runbooks' preconditions.
const CHECK_WAIT: Duration = Duration::from_secs(20);
/// A runbook that applies is expected to start within this time.
const START_WAIT: Duration = Duration::from_secs(360);

impl<C: StatementCodec> Warden<C> {
    /// The state of each runbook and open transaction, and the calls for the agents' ballots.
    pub fn runbook_overview(&self) -> RunbookOverview {
        let status = |(index, runbook): (usize, &Runbook)| {
            let subject = self.kernel.subjects().get(&runbook.subject)?;
            let blocker = self
                .check_runbook_limits(subject, runbook)
                .and_then(|()| self.check_runbook_start(subject, runbook))
                .err();
            Some(RunbookStatus {
                runbook: runbook.clone(),
                precondition: self.agreed_precondition(subject, index),
                applies: self.runbook_applies(subject, index),
                needs_operator: self.runbook_needs_operator(subject, index),
                blocker: blocker.map(|blocker| blocker.to_string()),
                starts_at_ns: self.runbook_start_time(subject, index).map(Timestamp::as_nanos),
                mark: self.kernel.runbooks().runbook_mark(runbook),
                can_undo: self.kernel.runbooks().saved.applied.contains(&runbook.name),
            })
        };

        let calls = self.runbook_proposer.votings.iter().map(|(name, voting)| {
            // A preventive runbook's episode ends only when the agents' ballots show that its precondition is false. So
            // keep asking for ballots after it has been tried, declined, or recorded in observe mode.
            let awaits_end = |(_, runbook): (usize, &Runbook)| {
                runbook.preventive
                    && self.kernel.runbooks().runbook_mark(runbook).is_some_and(|mark| mark != RunbookMark::Undone)
            };
            BallotRequest {
                subject: name.clone(),
                episode: self.subject(name).episode.id.to_string(),
                nonce: self.subject(name).ballots.as_ref().map(|ballots| ballots.nonce.to_string()).unwrap_or_default(),
                open: self.is_runbook_open_or_in_voting(name)
                    || self.kernel.runbooks().for_subject(name).any(awaits_end),
                healthy: self.health_for_runbooks(self.subject(name)) == SampledHealth::Healthy
                    && !self.kernel.runbooks().blocks_ladder(name),
                question: voting.poll.as_ref().map(|poll| poll.question.clone()),
                asked: voting.poll.iter().flat_map(|poll| poll.answers.keys().cloned()).collect(),
            }
        });

        RunbookOverview {
            policy: self.policy.digest.to_string(),
            runbooks: self.kernel.runbooks().configured.iter().enumerate().filter_map(status).collect(),
            calls: calls.collect(),
            transactions: self.kernel.runbooks().saved.transactions.clone(),
        }
    }

    /// Whether a runbook is in progress on the subject, or the agents are voting on its runbooks.
    fn is_runbook_open_or_in_voting(&self, name: &SubjectName) -> bool {
        self.kernel.runbooks().has_open_runbook(name)
            || self.runbook_proposer.votings.get(name).is_some_and(|voting| voting.opened_at.is_some())
    }

    /// Whether the problem of one of the subject's preventive runbooks may still exist.
    pub(in super::super) fn needs_preventive_runbook(&self, name: &SubjectName) -> bool {
        let is_needed = |(index, runbook): (usize, &Runbook)| {
            runbook.preventive
                && self
                    .kernel
                    .subjects()
                    .get(name)
                    .is_some_and(|subject| !self.is_runbook_problem_solved(subject, index))
        };
        self.is_runbook_open_or_in_voting(name) && self.kernel.runbooks().for_subject(name).any(is_needed)
    }

    /// Whether runbook `index` applies, has not been tried, and will not start by itself.
    fn runbook_needs_operator(&self, subject: &Subject, index: usize) -> bool {
        let runbook = &self.kernel.runbooks().configured[index];
        let lacks_budget =
            || self.check_runbook_limits(subject, runbook).is_err_and(|blocker| blocker.is_limit_reached());
        self.runbook_applies(subject, index)
            && !self.kernel.runbooks().blocks_ladder(&subject.name)
            && self.kernel.runbooks().runbook_mark(runbook) != Some(RunbookMark::Tried)
            && (!self.may_start_automatically(runbook) || lacks_budget())
    }

    /// Whether a runbook is expected to fix the subject soon without the operator: one is already at work and the fleet
    /// is not on hold, or one is likely to start.
    pub(in super::super) fn expects_runbook(&self, name: &SubjectName) -> bool {
        if self
            .kernel
            .runbooks()
            .saved
            .transactions_on(name)
            .any(|transaction| transaction.blocks_ladder() || transaction.had_fault())
        {
            return self.kernel.fleet_hold().is_none();
        }
        self.is_runbook_start_likely(name)
    }

    /// Whether a runbook is under way or expected, or the agents are still checking whether one applies.
    pub(in super::super) fn is_left_to_runbooks(&self, subject: &Subject) -> bool {
        let name = &subject.name;
        if self.kernel.runbooks().displayed_state(name, &subject.state).is_some() || self.expects_runbook(name) {
            return true;
        }

        let opened_at = self.runbook_proposer.votings.get(name).and_then(|voting| voting.opened_at);
        let may_apply = |(index, runbook): (usize, &Runbook)| {
            self.kernel.runbooks().runbook_mark(runbook) != Some(RunbookMark::Tried)
                && self.agreed_precondition(subject, index) != Some(false)
        };
        opened_at.is_some_and(|at| self.now() < at + CHECK_WAIT)
            && subject.proposer.downtime.down_since.is_some()
            && self.runbook_approval_request(subject).is_none()
            && self.kernel.runbooks().for_subject(name).any(may_apply)
    }

    /// Whether one more runbook is likely to start by itself: its limits allow it, and it has applied recently or the
    /// agents are still checking its precondition.
    pub(super) fn is_runbook_start_likely(&self, name: &SubjectName) -> bool {
        let Some(voting) = self.runbook_proposer.votings.get(name) else { return false };
        let Some(opened_at) = voting.opened_at else { return false };
        let subject = self.subject(name);

        let may_apply = |index: usize| match voting.last_applicable_at.get(&index) {
            Some(at) => self.now() < (*at + CHECK_WAIT).min(opened_at + START_WAIT),
            None => self.now() < opened_at + CHECK_WAIT && self.agreed_precondition(subject, index) != Some(false),
        };
        self.kernel
            .runbooks()
            .for_subject(name)
            .any(|(index, runbook)| may_apply(index) && self.would_start_automatically(subject, runbook))
    }

    /// Whether the runbook starts by itself once it applies.
    fn would_start_automatically(&self, subject: &Subject, runbook: &Runbook) -> bool {
        self.policy.mode == Mode::Act
            && self.may_start_automatically(runbook)
            && matches!(
                self.check_runbook_limits(subject, runbook),
                Ok(()) | Err(RunbookBlocker::Denied(ProposalDenial::CoolDown) | RunbookBlocker::Frozen)
            )
    }

    /// When runbook `index` is expected to start, if a quorum reports that its precondition will hold after a known
    /// time.
    pub(in super::super) fn runbook_start_time(&self, subject: &Subject, index: usize) -> Option<Timestamp> {
        let ballots = self.kernel.counted_ballots(subject, |verified, _| verified.ballot.due.contains_key(&index));
        // Find the earliest time by which the precondition will hold for a quorum.
        let has_quorum = |at: &u64| {
            let ready = ballots.iter().filter(|(_, verified)| verified.ballot.due[&index] <= *at);
            self.kernel.eligible_voters(subject).count(ready.map(|(vendor, _)| *vendor)).is_quorum()
        };
        let earliest_ns = ballots.values().map(|verified| verified.ballot.due[&index]).filter(has_quorum).min()?;
        let at = Timestamp::from_nanos(earliest_ns);

        let runbook = &self.kernel.runbooks().configured[index];
        let is_expected = runbook.chosen_by == ChosenBy::Check && self.now() < at + START_WAIT;
        if is_expected && self.would_start_automatically(subject, runbook) { Some(at) } else { None }
    }

    /// The runbooks that apply but will not start by themselves.
    pub(in super::super) fn runbook_approval_request(&self, subject: &Subject) -> Option<NextAction> {
        let voting = self.runbook_proposer.votings.get(&subject.name).filter(|voting| voting.opened_at.is_some())?;
        let offered = self
            .kernel
            .runbooks()
            .for_subject(&subject.name)
            .filter(|(index, _)| self.runbook_needs_operator(subject, *index));
        let offered: Vec<_> = offered.map(|(_, runbook)| runbook).collect();

        let first = offered.first()?;
        let limit = match self.check_runbook_limits(subject, first) {
            Err(blocker) if blocker.is_limit_reached() && first.chosen_by != ChosenBy::Operator => {
                Some(format!("Reason: {blocker}"))
            }
            _ => None,
        };

        let names = offered.iter().map(|runbook| runbook.name.clone()).collect();
        let (because, quoted) = voting.declined_because.clone().unzip();
        Some(NextAction::RunbookApproval { names, because: because.or(limit), quoted: quoted.unwrap_or_default() })
    }
}
