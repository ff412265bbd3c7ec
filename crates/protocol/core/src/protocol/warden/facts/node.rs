//! Collects the [`Facts`].

use super::super::{Subject, Warden};
use super::{Blindness, Facts, Health, JournalFault, Restarts, SubjectFacts, Vote};
use crate::protocol::codec::StatementCodec;
use crate::protocol::evidence::{Attestation, Part};
use crate::protocol::forecast::Forecast;
use crate::protocol::kernel::Cost;
use crate::protocol::kernel::ledger::BudgetSpent;
use crate::protocol::policy::{Consent, SubjectKind};
use crate::protocol::types::{PersonaId, SubjectName};
use std::collections::BTreeMap;
use std::time::Duration;

impl<C: StatementCodec> Warden<C> {
    /// The facts as of the last step.
    pub fn facts(&self) -> Facts {
        self.facts_with(&BTreeMap::new())
    }

    /// The same, completed by the `forecasts` on which a quorum of agents agrees.
    pub fn facts_with(&self, forecasts: &BTreeMap<SubjectName, Forecast>) -> Facts {
        let subjects: Vec<_> = self.subjects().map(|subject| self.subject_facts(subject, forecasts)).collect();
        Facts {
            at: self.now(),
            instance: self.kernel.instance(),
            journal: self.journal_fault(),
            blindness: self.blindness(),
            is_in_grace: self.now() < self.soft_from,
            is_mass_accused: self
                .mass_accusation
                .is_some_and(|mass| self.now() <= mass.seen + self.kernel.verdict_ttl()),
            is_all_held: self.kernel.hold_of(None).is_some(),
            fleet: self.fleet_facts(),
            dissents: subjects.iter().filter(|it| it.has_dissent()).flat_map(|it| self.accusers(&it.name)).collect(),
            subjects,
        }
    }

    fn subject_facts(&self, subject: &Subject, forecasts: &BTreeMap<SubjectName, Forecast>) -> SubjectFacts {
        let observed = &subject.plan.observed;
        let name = &subject.name;
        let is_in_incident = subject.plan.downtime.since.is_some();
        let fault = if is_in_incident { subject.plan.incidents.repairs.fault } else { self.current_fault(subject) };
        let forecast = forecasts.get(name).copied().unwrap_or_default();
        let next = self.next(subject);

        SubjectFacts {
            name: name.clone(),
            kind: subject.policy.kind.clone(),
            health: observed.health,
            is_held: self.kernel.local_hold_on(name).is_some(),
            outage: self.published_outage(subject).map(|outage| self.backdated(outage, forecast)),
            recoveries: observed.recoveries,
            fault: fault.filter(|_| !matches!(observed.health, Health::Stopped { .. })),
            is_fault_past: observed.health == Health::Down && !self.shows_fault(subject),
            plan: self.later_repair(subject, &next, forecast.restart),
            next,
            cool_down_left: self.kernel.cool_down_left(subject),
            is_at_shared_limit: matches!(
                self.kernel.can_pay(subject, Cost::RUNBOOK),
                Err(BudgetSpent::Node { .. } | BudgetSpent::Vendor { .. })
            ),
            has_approval_step: subject.policy.ladder.iter().any(|step| step.consent == Consent::QuorumAndOperator),
            setbacks: observed.setbacks.clone(),
            orders: observed.orders,
            restarts: self.restarts(subject),
            runs: observed.runs.clone(),
            start_grace: self.start_grace(subject),
            needs_runbook: self.needs_preventive_runbook(name),
            vote: self.vote_of(subject),
        }
    }

    /// `None` for k3s, whose crash loops are left to its fault table.
    fn restarts(&self, subject: &Subject) -> Option<Restarts> {
        let outage = self.published_outage(subject).filter(|_| subject.policy.kind != SubjectKind::K3s)?;
        let latest = subject.crash_loop.last_restart().filter(|at| *at >= outage.since);

        let restarts =
            Restarts { count: subject.unit?.restarts, latest, is_crash_loop: self.kernel.is_crash_looping(subject) };
        (latest.is_some() || subject.auto_restart().is_some()).then_some(restarts)
    }

    fn start_grace(&self, subject: &Subject) -> Option<Duration> {
        let active_since = subject.unit.and_then(|unit| unit.active_since);
        // A unit's state is unknown for a moment whenever systemd reloads.
        let is_starting = |grace: &Duration| {
            subject.unit.is_none()
                || subject.is_activating()
                || active_since.is_some_and(|since| self.now() < since + *grace)
        };
        subject.policy.written.grace.filter(is_starting)
    }

    fn vote_of(&self, subject: &Subject) -> Option<Vote> {
        let SubjectKind::Agent(persona) = &subject.policy.kind else { return None };
        let agent = self.kernel.agents().get(persona)?;
        Some(match self.can_vote(agent, self.now()) {
            _ if agent.quarantined => Vote::Quarantined,
            true => Vote::Counts,
            false => Vote::Missing,
        })
    }

    fn accusers(&self, name: &SubjectName) -> Vec<(PersonaId, SubjectName)> {
        let subject = self.subject(name);
        let is_fault = |verdict: &Attestation| verdict.repairable_fault().is_some();
        let vendors: Vec<_> = self.kernel.reporters(subject, is_fault).collect();

        let accusing =
            subject.words.iter().filter(|(_, it)| is_fault(&it.attestation) && vendors.contains(&&it.vendor));
        accusing.map(|(persona, _)| (persona.clone(), name.clone())).collect()
    }

    fn journal_fault(&self) -> Option<JournalFault> {
        let pending_for = self.kernel.journal().unsynced.map(|since| self.now().saturating_since(since));
        let stall = pending_for.filter(|pending_for| *pending_for >= self.policy.timing.act_timeout);
        self.kernel.journal().damage.clone().map(JournalFault::Damaged).or(stall.map(JournalFault::Stalled))
    }

    /// Why the journal cannot be written, or `None` if it can. No repair runs while the journal is unwritable.
    pub fn journal_trouble(&self) -> Option<String> {
        self.journal_fault().map(|fault| fault.to_string())
    }

    /// Why the warden cannot repair anything now, if it cannot.
    pub fn outage(&self) -> Option<&'static str> {
        match self.blindness() {
            _ if self.journal_fault().is_some() => Some("the journal is unusable"),
            Some(Blindness::Starting) => Some("the warden is starting"),
            Some(Blindness::NoUnitStates) => Some("the service manager reports no unit state"),
            Some(Blindness::TooFewVoters) => Some("too few vendors can vote"),
            None => None,
        }
    }

    /// The subjects that stay active whatever happens, because they have neither a process nor a probe. Each comes with
    /// the units that are part of it.
    pub fn unchecked_subjects(&self) -> impl Iterator<Item = (&SubjectName, &[Part])> {
        let unprobed = self.subjects().filter(|it| it.policy.kind == SubjectKind::Unit && !it.policy.written.probe);
        unprobed.filter_map(|subject| {
            let context = subject.context();
            context.has_no_process.then_some((&subject.name, &context.parts[..]))
        })
    }
}

impl std::fmt::Display for JournalFault {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        match self {
            Self::Damaged(why) => f.write_str(why),
            Self::Stalled(pending_for) => {
                write!(f, "a journal write has been pending for {} s; repairs wait for it", pending_for.as_secs())
            }
        }
    }
}
