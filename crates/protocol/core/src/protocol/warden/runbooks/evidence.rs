//! Queries on the agents' verdicts and on their runbook votes (ballots). Nothing here changes the warden's state.

use super::super::{State, Subject, Warden};
use super::Cast;
use crate::protocol::codec::StatementCodec;
use crate::protocol::evidence::{Activity, Attestation, FaultClass, UnitReading};
use crate::protocol::policy::SubjectKind;
use crate::protocol::runbook::ballot::{Motion, Terms};
use crate::protocol::runbook::entry::Authority;
use crate::protocol::runbook::verification::Health;
use crate::protocol::runbook::{fault_in, fault_or_crash_loop_in};
use crate::protocol::types::PersonaId;
use std::collections::BTreeMap;

impl<C: StatementCodec> Warden<C> {
    /// The fault that a quorum reports. A crash counts only if systemd confirms it, and a crash loop as soon as
    /// systemd shows it; [`Self::quorum_for`] still needs a quorum to see it.
    pub(super) fn agreed_fault(&self, subject: &Subject) -> Option<FaultClass> {
        if self.is_looping_service(subject) {
            return Some(FaultClass::Crash);
        }
        let possible = FaultClass::ALL.iter().filter(|class| **class != FaultClass::Crash || self.has_crashed(subject));
        possible.copied().find(|class| self.quorum_reports(subject, |verdict| fault_in(verdict) == Some(*class)))
    }

    /// Whether the subject is in a crash loop that the agents can report, which they do for plain units.
    pub(super) fn is_looping_service(&self, subject: &Subject) -> bool {
        subject.policy.kind == SubjectKind::Unit && !subject.is_failed() && self.is_crash_looping(subject)
    }

    pub(in super::super) fn has_crashed(&self, subject: &Subject) -> bool {
        matches!(self.reading(subject), Some(UnitReading::Crashed(_)))
    }

    /// Whether the subject is held, or its unit is stopped, disabled or masked.
    pub(in super::super) fn is_with_operator(&self, subject: &Subject) -> bool {
        self.hold_on(&subject.name).is_some() || matches!(self.reading(subject), Some(UnitReading::Operator(_)))
    }

    pub(super) fn health(&self, subject: &Subject) -> Health {
        let will_restart = subject.unit.is_some_and(|unit| matches!(unit.activity, Activity::AutoRestart { .. }));
        match self.agreed_fault(subject) {
            _ if self.has_crashed(subject) && !will_restart => Health::Dead,
            // A persona's ENVIRONMENT verdict changes only at its next tick, which may come long after the runbook
            // fixed the cause. The verdict may be stale, so report `Unknown` instead of `Failing`.
            Some(FaultClass::Environment) if matches!(subject.policy.kind, SubjectKind::Wrapper(_)) => Health::Unknown,
            Some(_) => Health::Failing,
            None if self.works_steadily(subject) => Health::Healthy,
            None => Health::Unknown,
        }
    }

    /// Whether a quorum reports a fault that the ladder cannot repair, because no step is left or none applies. Observe
    /// mode never runs a step, so there this is true as soon as the first step has a WOULD_ACT receipt.
    pub(super) fn is_beyond_ladder(&self, subject: &Subject) -> bool {
        self.agreed_fault(subject).is_some_and(|class| match subject.state {
            State::Held(_) => true,
            State::Healthy | State::Suspect => {
                !class.is_votable()
                    || self.is_held_back(subject)
                    || self.is_already_recorded(subject, class)
                    || self.is_looping_service(subject)
                    || self.runbooks.saved.chain(&subject.name).any(|open| open.charged)
            }
            State::Unconfirmed { .. } => !class.is_votable(),
            _ => false,
        })
    }

    /// Whether runbook `index` applies now. Its precondition must hold, and the subject must have a fault that the
    /// ladder cannot repair. A preventive runbook also applies to a healthy subject.
    pub(super) fn applies(&self, subject: &Subject, index: usize) -> bool {
        let is_idle = matches!(subject.state, State::Healthy | State::Suspect | State::Held(_));
        let may_prevent = || self.runbooks.list[index].preventive && is_idle && self.health(subject) == Health::Healthy;
        self.precondition(subject, index) == Some(true) && (self.is_beyond_ladder(subject) || may_prevent())
    }

    /// Whether the problem that runbook `index` addresses is gone. A quorum must see the subject healthy. A preventive
    /// runbook may start on a healthy subject, so a quorum must also find its precondition false.
    pub(super) fn is_solved(&self, subject: &Subject, index: usize) -> bool {
        self.health(subject) == Health::Healthy
            && (!self.runbooks.list[index].preventive || self.precondition(subject, index) == Some(false))
    }

    /// The result of a runbook's check, if a quorum agrees on one.
    pub(super) fn precondition(&self, subject: &Subject, index: usize) -> Option<bool> {
        let count = |result| self.ballots(subject, |_, cast, _| cast.ballot.checks.get(&index) == Some(&result)).len();
        [true, false].into_iter().find(|result| count(*result) >= self.roster.q())
    }

    /// The fresh ballots that pass `test`, one per eligible vendor. `test` also gets the voter's latest verdict. An
    /// agent that is silent, quarantined or differently configured has no verdict, so its ballot does not count.
    pub(super) fn ballots(
        &self,
        subject: &Subject,
        test: impl Fn(&PersonaId, &Cast, &Attestation) -> bool,
    ) -> Vec<&Cast> {
        let all = self.runbooks.cases.get(&subject.name).into_iter().flat_map(|case| &case.ballots);
        let counted = all.filter_map(|(persona, cast)| {
            let latest = subject.words.get(persona)?;
            let counts = subject.policy.vendor.as_ref() != Some(&latest.vendor)
                && self.now.saturating_since(latest.heard_at) <= self.verdict_ttl()
                && cast.ballot.is_fresh(self.now)
                && test(persona, cast, &latest.attestation);
            counts.then_some((&latest.vendor, cast))
        });
        counted.collect::<BTreeMap<_, _>>().into_values().collect()
    }

    /// The ballots that authorise runbook `index` now, if a quorum of vendors has cast fresh ones (rules S1 and S4 in
    /// docs/protocol.md).
    pub(super) fn quorum_for(&self, subject: &Subject, index: usize) -> Option<Authority> {
        let runbook = &self.runbooks.list[index];
        let case = self.runbooks.cases.get(&subject.name)?;
        let poll = case.poll.as_ref().filter(|poll| poll.agreed.as_ref() == Some(&runbook.name));
        let question = poll.map(|poll| poll.digest.clone());

        let crash_loop = self.is_looping_service(subject);
        // In a slow crash loop, wait for the next crash rather than change a unit that may work.
        if crash_loop && self.downtimes[&subject.name].crash_loop.may_have_ended(self.now) {
            return None;
        }

        let terms =
            Terms { policy: self.policy.digest.to_string(), nonce: case.nonce.to_string(), question, crash_loop };
        let episode = subject.episode.id;
        let incarnation = subject.episode.incarnation;
        let class = self.class_of(subject);
        let motion = Motion { runbook, index, terms: &terms, episode, incarnation, class, at: self.now };

        let ballots = self.ballots(subject, |persona, cast, verdict| {
            let fault = if crash_loop { fault_or_crash_loop_in(verdict) } else { fault_in(verdict) };
            cast.ballot.mismatch(&motion).is_none()
                && (crash_loop || verdict.incarnation == incarnation)
                && (runbook.preventive || fault == Some(class))
                && poll.is_none_or(|poll| poll.choice_of(persona) == Some(&runbook.name))
        });
        let ballots: Vec<_> = ballots.into_iter().map(|cast| cast.signed.clone()).collect();
        (ballots.len() >= self.roster.q()).then_some(Authority::Quorum { terms, ballots })
    }

    /// The fault class for a runbook's receipts: UNKNOWN if no quorum reports one.
    pub(super) fn class_of(&self, subject: &Subject) -> FaultClass {
        self.agreed_fault(subject).unwrap_or(FaultClass::Unknown)
    }
}
