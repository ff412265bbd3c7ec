//! Collects the [`WardenFacts`].

use super::super::{Subject, Warden};
use super::{AutoRestarts, Blindness, JournalFault, SubjectFacts, SubjectHealth, VoteStatus, WardenFacts};
use crate::protocol::codec::StatementCodec;
use crate::protocol::evidence::{Attestation, PartOfUnit};
use crate::protocol::forecast::RestartForecast;
use crate::protocol::kernel::RepairCost;
use crate::protocol::kernel::ledger::BudgetSpent;
use crate::protocol::policy::MAX_PAGING_DELAY;
use crate::protocol::policy::{Consent, SubjectKind};
use crate::protocol::types::{PersonaId, SubjectName};
use std::collections::BTreeMap;
use std::time::Duration;

impl<C: StatementCodec> Warden<C> {
    /// The facts as of the last step.
    pub fn facts(&self) -> WardenFacts {
        self.facts_with_forecasts(&BTreeMap::new())
    }

    /// The facts as of the last step, completed by the `forecasts` on which a quorum of agents agrees.
    pub fn facts_with_forecasts(&self, forecasts: &BTreeMap<SubjectName, RestartForecast>) -> WardenFacts {
        let subjects: Vec<_> = self.subjects().map(|subject| self.subject_facts(subject, forecasts)).collect();
        let disputed = subjects.iter().filter(|subject| subject.has_dissent());
        let dissents = disputed.flat_map(|subject| self.accusers(&subject.name)).collect();
        let is_mass_accused =
            self.mass_accusation.is_some_and(|mass| self.now() <= mass.last_seen_at + self.kernel.verdict_ttl());

        WardenFacts {
            at: self.now(),
            instance: self.kernel.instance(),
            journal_fault: self.journal_fault(),
            blindness: self.blindness(),
            is_in_grace: self.now() < self.grace_until,
            is_mass_accused,
            is_all_held: self.kernel.hold_on_exactly(None).is_some(),
            fleet: self.fleet_facts(),
            dissents,
            subjects,
        }
    }

    /// Collects the facts to publish about one subject.
    pub(in super::super) fn subject_facts(
        &self,
        subject: &Subject,
        forecasts: &BTreeMap<SubjectName, RestartForecast>,
    ) -> SubjectFacts {
        let tracked = &subject.proposer.tracked;
        let name = &subject.name;
        let is_in_incident = subject.proposer.downtime.down_since.is_some();
        let fault = if is_in_incident { subject.proposer.incidents.repairs.fault } else { self.current_fault(subject) };
        let forecast = forecasts.get(name).copied().unwrap_or_default();
        let next = self.next_action(subject);

        SubjectFacts {
            name: name.clone(),
            kind: subject.policy.kind.clone(),
            health: tracked.health,
            is_held: self.kernel.is_held_locally(subject),
            is_paused: self.is_seen_paused(subject),
            outage: self.published_outage(subject).map(|outage| self.backdated_outage(outage, forecast)),
            recovery_count: tracked.recovery_count,
            fault: fault.filter(|_| !matches!(tracked.health, SubjectHealth::Stopped { .. })),
            is_fault_past: tracked.health == SubjectHealth::Down && !self.shows_fault(subject),
            planned_repair: self.planned_repair(subject, &next, forecast.restart),
            next_action: next,
            cool_down_left: self.kernel.cool_down_left(subject),
            is_at_shared_limit: matches!(
                self.kernel.check_budgets(subject, RepairCost::RUNBOOK),
                Err(BudgetSpent::Node { .. } | BudgetSpent::Vendor { .. })
            ),
            has_approval_step: subject.policy.ladder.iter().any(|step| step.consent == Consent::QuorumAndOperator),
            setbacks: tracked.setbacks.clone(),
            operator_order_count: tracked.operator_order_count,
            restarts: self.auto_restarts(subject),
            runs: tracked.runs.clone(),
            start_grace: self.active_start_grace(subject),
            needs_runbook: self.needs_preventive_runbook(name),
            vote: self.vote_status(subject),
        }
    }

    /// Whether the operator has paused the persona, and its wrapper is not known or suspected to have failed.
    fn is_seen_paused(&self, subject: &Subject) -> bool {
        let health = subject.proposer.tracked.health;
        let is_seen_sound = self.kernel.has_sound_wrapper(subject) && self.blindness().is_none();
        self.kernel.is_paused(subject) && (health.is_up() || is_seen_sound)
    }

    /// systemd's own restarts of the unit during its outage, if any has run or is due. Always `None` for k3s, whose
    /// crash loops are left to its fault table.
    fn auto_restarts(&self, subject: &Subject) -> Option<AutoRestarts> {
        if subject.policy.kind == SubjectKind::K3s {
            return None;
        }

        let outage = self.published_outage(subject)?;
        let latest = subject.crash_loop.last_restart_at().filter(|at| *at >= outage.since);

        let restarts = AutoRestarts {
            count: subject.unit?.restarts,
            latest,
            is_crash_loop: self.kernel.is_crash_looping(subject),
        };
        let is_restarting = latest.is_some() || subject.auto_restart_at().is_some();
        is_restarting.then_some(restarts)
    }

    /// A `grace` that is long enough to delay a page, while the unit may still be within it.
    fn active_start_grace(&self, subject: &Subject) -> Option<Duration> {
        let grace = subject.policy.rules.grace;
        if grace <= MAX_PAGING_DELAY {
            return None;
        }

        // A unit's state is unknown for a moment whenever systemd reloads.
        let Some(unit) = subject.unit else { return Some(grace) };

        let is_starting = subject.is_activating() || unit.active_since.is_some_and(|since| self.now() < since + grace);
        is_starting.then_some(grace)
    }

    /// Whether this agent's vote counts. `None` unless the subject is an agent.
    fn vote_status(&self, subject: &Subject) -> Option<VoteStatus> {
        let SubjectKind::Agent(persona) = &subject.policy.kind else { return None };
        let agent = self.kernel.agents().get(persona)?;

        if agent.is_quarantined {
            Some(VoteStatus::Quarantined)
        } else if self.can_vote(agent, self.now()) {
            Some(VoteStatus::Counts)
        } else {
            Some(VoteStatus::Missing)
        }
    }

    /// The personas that report a repairable fault in the subject, each paired with the subject's name.
    fn accusers(&self, name: &SubjectName) -> Vec<(PersonaId, SubjectName)> {
        let subject = self.subject(name);
        let is_fault = |verdict: &Attestation| verdict.repairable_fault().is_some();
        let vendors: Vec<_> = self.kernel.reporting_vendors(subject, is_fault).collect();

        let accusing = subject
            .verdicts
            .iter()
            .filter(|(_, latest)| is_fault(&latest.attestation) && vendors.contains(&&latest.vendor));
        accusing.map(|(persona, _)| (persona.clone(), name.clone())).collect()
    }

    /// Why the journal cannot be written: it is damaged, or a write has been pending for `act_timeout`.
    fn journal_fault(&self) -> Option<JournalFault> {
        let journal = self.kernel.journal();
        if let Some(damage) = &journal.damage {
            return Some(JournalFault::Damaged(damage.clone()));
        }

        let pending_for = self.now().saturating_since(journal.unsynced_since?);
        let is_stalled = pending_for >= self.policy.timing.act_timeout;
        is_stalled.then_some(JournalFault::Stalled(pending_for))
    }

    /// Why the journal cannot be written, or `None` if it can. No repair runs while the journal is unwritable.
    pub fn journal_trouble(&self) -> Option<String> {
        self.journal_fault().map(|fault| fault.to_string())
    }

    /// Why the warden cannot repair anything now, if it cannot.
    pub fn unavailable_reason(&self) -> Option<&'static str> {
        if self.journal_fault().is_some() {
            return Some("the journal is unusable");
        }

        match self.blindness() {
            Some(Blindness::Starting) => Some("the warden is starting"),
            Some(Blindness::NoUnitStates) => Some("the service manager reports no unit state"),
            Some(Blindness::TooFewVoters) => Some("too few vendors can vote"),
            None => None,
        }
    }

    /// The subjects that stay active whatever happens, because they have neither a process nor a probe. Each comes with
    /// the units that are part of it.
    pub fn unchecked_subjects(&self) -> impl Iterator<Item = (&SubjectName, &[PartOfUnit])> {
        let unprobed = self
            .subjects()
            .filter(|subject| subject.policy.kind == SubjectKind::Unit && !subject.policy.rules.has_probe);
        unprobed.filter_map(|subject| {
            let context = subject.unit_context();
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
