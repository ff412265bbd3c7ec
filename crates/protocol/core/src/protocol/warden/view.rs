//! Builds the warden's status view.

use super::facts::HealthEvidence;
use super::retries::RetryOutlook;
use super::{EpisodeState, Subject, Warden};
use crate::protocol::codec::StatementCodec;
use crate::protocol::episode::ReportedVerdict;
use crate::protocol::evidence::{EvidenceStrength, FaultClass, Reason, UnitReading};
use crate::protocol::health::HealthAssessment;
use crate::protocol::kernel::AgentRecord;
use crate::protocol::kernel::ledger::BudgetSpent;
use crate::protocol::statement::{Session, StateName};
use crate::protocol::types::{PersonaId, SubjectName, Timestamp, VendorId};
use crate::protocol::view::{HeldBy, HoldStatus, PersonaStatus, SubjectStatus, WardenView};
use crate::protocol::why::StateReason;
use std::collections::{BTreeMap, BTreeSet};

impl<C: StatementCodec> Warden<C> {
    /// The state to display for a subject. Its own state can be overridden by a hold, a damaged journal, a runbook in
    /// progress, or `Frozen`, which means that the warden has paused HANG and BROKEN repairs.
    pub(super) fn displayed_state(&self, subject: &Subject) -> StateName {
        let episode_state = subject.state.name();
        if self.kernel.journal().damage.is_some() {
            return StateName::Held;
        }
        if !subject.state.is_committed() && self.kernel.hold_on(&subject.name).is_some() {
            return StateName::Held;
        }
        if episode_state != StateName::Operator
            && let Some(state) = self.kernel.runbooks().displayed_state(&subject.name, &subject.state)
        {
            return state;
        }

        let class = subject.state.class().or_else(|| self.most_reported_class(&subject.verdicts));
        let is_hang_or_broken =
            class.is_some_and(|class| class.evidence() == EvidenceStrength::Soft && class.is_votable());
        let is_frozen = match episode_state {
            StateName::Healthy => self.is_host_in_doubt(subject),
            StateName::Suspect | StateName::Challenged => is_hang_or_broken && self.is_frozen(subject),
            _ => false,
        };
        if is_frozen { StateName::Frozen } else { episode_state }
    }

    /// What pauses the subject's repairs, for display.
    fn displayed_held_by(&self, subject: &Subject) -> Option<HeldBy> {
        if self.kernel.journal().damage.is_some() {
            Some(HeldBy::Journal)
        } else if !subject.state.is_committed() && self.kernel.hold_on(&subject.name).is_some() {
            Some(HeldBy::Operator)
        } else if self.kernel.runbooks().blocks_ladder(&subject.name) {
            None
        } else {
            self.ladder_paused_by(subject)
        }
    }

    /// A snapshot of the warden at `now`.
    pub fn view(&self, now: Timestamp) -> WardenView {
        let voters = self.kernel.agents().values().filter(|agent| self.can_vote(agent, now));
        let live: BTreeSet<_> = voters.map(|agent| agent.vendor.clone()).collect();

        let personas = self
            .kernel
            .agents()
            .iter()
            .map(|(persona, agent)| PersonaStatus {
                persona: persona.clone(),
                vendor: agent.vendor.clone(),
                session: agent.session().map(|session| session.incarnation),
                heartbeat_at: agent.heartbeat_at,
                live: self.is_agent_live(agent, now),
                quarantined: agent.is_quarantined,
                health: agent.overload_score,
                policy_matches: agent.policy_matches,
            })
            .collect();
        let holds = self
            .kernel
            .holds()
            .iter()
            .filter(|(_, hold)| hold.is_in_force(now, self.kernel.wall_ms()))
            .chain(self.kernel.fleet_hold().map(|hold| (&None, hold)))
            .map(|(subject, hold)| HoldStatus {
                subject: subject.clone(),
                uid: hold.owner.encode(),
                reason: hold.reason.clone(),
                until: hold.until,
            })
            .collect();

        let frozen_until = if let Some(until) = self.mass_freeze_end() {
            Some((until, "mass_accusation"))
        } else if now < self.grace_until {
            Some((self.grace_until, "grace"))
        } else {
            None
        };

        WardenView {
            instance: self.kernel.instance(),
            personas,
            subjects: self.subjects().map(|subject| self.subject_status(subject, &live)).collect(),
            vendors_live: live.len(),
            holds,
            journal_damage: self.kernel.journal().damage.clone(),
            frozen_until,
        }
    }

    /// A counter that grows whenever a heartbeat changes the status. The daemon uses it to avoid rebuilding status
    /// views.
    pub fn status_version(&self) -> u64 {
        self.kernel.status_version()
    }

    /// The subjects whose budgets allow no repair now.
    pub fn spent_budgets(&self) -> impl Iterator<Item = (SubjectName, BudgetSpent)> {
        self.subjects().filter_map(|subject| Some((subject.name.clone(), self.check_ladder_budgets(subject).err()?)))
    }

    /// The reason to display with [`Self::displayed_state`]. A hold, a damaged journal, a runbook, a stop or a spent
    /// limit can replace the reason that was recorded with the subject's state.
    fn displayed_reason(&self, subject: &Subject) -> StateReason {
        match self.displayed_held_by(subject) {
            Some(HeldBy::Operator) => StateReason::Hold,
            Some(HeldBy::Journal) => StateReason::Journal,
            None if self.kernel.runbooks().displayed_state(&subject.name, &subject.state).is_some() => {
                StateReason::Runbook
            }
            Some(_) if self.kernel.unit_reading(subject) == Some(UnitReading::Operator(Reason::Stopped)) => {
                StateReason::Stopped
            }
            Some(_) if matches!(subject.state, EpisodeState::Held(_)) => {
                self.blocking_limit(subject).map_or(subject.reason, StateReason::from)
            }
            // Why a unit is left alone can change, as when the unit that it was stopped with runs again.
            None if matches!(subject.state, EpisodeState::Operator(_)) => match self.kernel.unit_reading(subject) {
                Some(UnitReading::Operator(reason)) => StateReason::from_operator_reason(reason),
                _ => subject.reason,
            },
            Some(HeldBy::Ladder | HeldBy::Budget) | None => subject.reason,
        }
    }

    fn shown_health(&self, subject: &Subject) -> HealthAssessment {
        self.subject_facts(subject, &BTreeMap::new()).shown_health(HealthEvidence {
            reported: HealthAssessment::tally(&self.health_reports(subject), self.kernel.roster().q()),
            unit: self.kernel.unit_reading(subject),
            has_process: subject.unit.is_some_and(|unit| unit.main_pid.is_some()),
            is_crash_looping: self.kernel.is_crash_looping(subject),
        })
    }

    /// A snapshot of one subject. Its `margin` is how many of the `live_vendors` could stop voting without losing the
    /// quorum.
    fn subject_status(&self, subject: &Subject, live_vendors: &BTreeSet<VendorId>) -> SubjectStatus {
        let voters = self.kernel.eligible_voters(subject).count(live_vendors);
        let margin =
            i32::try_from(voters.voted).unwrap_or(i32::MAX) - i32::try_from(voters.required).unwrap_or(i32::MAX);
        let votes = super::VOTABLE_CLASSES
            .iter()
            .flat_map(|class| self.kernel.tally_votes(subject, *class).votes)
            .map(|vote| (**vote).clone())
            .collect();

        SubjectStatus {
            subject: subject.name.clone(),
            health: self.shown_health(subject),
            state: self.displayed_state(subject),
            held_by: self.displayed_held_by(subject),
            reason: self.displayed_reason(subject).as_str(),
            episode: subject.episode.id,
            round: subject.episode.round,
            rung: subject.episode.rung,
            incarnation: subject.unit.map_or(subject.episode.incarnation, |unit| unit.incarnation),
            pid: subject.unit.and_then(|unit| unit.main_pid),
            class: subject.state.class().or_else(|| self.most_reported_class(&subject.verdicts)),
            verdicts: subject
                .verdicts
                .iter()
                .map(|(persona, latest)| (persona.clone(), latest.attestation.clone()))
                .collect(),
            votes,
            budget: subject.ledger.tokens,
            deadline: match (&subject.state, self.displayed_held_by(subject)) {
                (EpisodeState::Held(_), Some(HeldBy::Ladder | HeldBy::Budget))
                    if !self.kernel.is_held_or_stopped(subject) =>
                {
                    self.retry_outlook(subject).next_attempt()
                }
                (state, _) => state.deadline(),
            },
            margin,
            since: subject.state_since,
        }
    }

    /// The limit that keeps a Held subject from its next step or retry.
    fn blocking_limit(&self, subject: &Subject) -> Option<BudgetSpent> {
        if let RetryOutlook::NoBudget(spent) = self.retry_outlook(subject) {
            return Some(spent);
        }
        if subject.state == EpisodeState::Held(HeldBy::Budget) {
            self.check_ladder_budgets(subject).err()
        } else {
            None
        }
    }

    /// Whether an agent is live, and has not shown a roster or policy that differs from the warden's.
    pub(super) fn can_vote(&self, agent: &AgentRecord, now: Timestamp) -> bool {
        self.is_agent_live(agent, now) && agent.policy_matches != Some(false)
    }

    /// Whether an agent has a session of a process that may still run and a recent heartbeat, and is not quarantined.
    pub(super) fn is_agent_live(&self, agent: &AgentRecord, now: Timestamp) -> bool {
        let heartbeat_age = agent.heartbeat_at.and_then(|at| at.age_at(now));
        let is_fresh = heartbeat_age.is_some_and(|age| age <= self.kernel.verdict_ttl());
        is_fresh && agent.session().is_some_and(|session| !self.has_agent_exited(session)) && !agent.is_quarantined
    }

    /// Whether systemd reports that the process which opened `session` has ended.
    fn has_agent_exited(&self, session: &Session) -> bool {
        let unit = self.kernel.subjects().get(&session.unit).and_then(|subject| subject.unit);
        unit.is_some_and(|unit| unit.main_pid.is_none() || unit.incarnation.invocation != session.invocation)
    }

    /// The most common fault class among the fresh verdicts. Used only for display.
    fn most_reported_class(&self, verdicts: &BTreeMap<PersonaId, ReportedVerdict>) -> Option<FaultClass> {
        let mut counts: BTreeMap<FaultClass, usize> = BTreeMap::new();
        let fresh = verdicts
            .values()
            .filter(|latest| latest.heard_at.age_at(self.now()).is_some_and(|age| age <= self.kernel.verdict_ttl()));
        for class in fresh.filter_map(|latest| latest.attestation.class) {
            *counts.entry(class).or_default() += 1;
        }
        counts.into_iter().max_by_key(|(class, count)| (*count, std::cmp::Reverse(*class))).map(|(class, _)| class)
    }
}
