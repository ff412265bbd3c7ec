//! The health of a subject, derived from the verdicts of a quorum.
//!
//! Health is independent of the repair state, the mode and holds. Every output takes it from [`assess`]; no repair rule reads it.
//!
//! * Only live agents count, one per vendor. The subject's own vendor counts too, because any quorum (q vendors) still
//!   includes at least one vendor that is not faulty.
//! * A quorum that reports a fault wins over a quorum that reports none.
//! * Health is unknown if fewer than q vendors agree, or if a persona answers but has had no successful tick yet.

use super::agreement;
use std::collections::BTreeSet;
use zeta_bft_core::protocol::evidence::{FaultClass, Reason, Verdict, closed_set};
use zeta_bft_core::protocol::policy::KindName;
use zeta_bft_core::protocol::statement::StateName;
use zeta_bft_core::wire::OpenEnum;
use zeta_bft_core::wire::v1::{PersonaView, QuorumView, SubjectView, VerdictView};

/// Whether this member of the roster is missing from the warden's configuration. `view` must cover the whole node.
pub fn is_absent_voter(view: &QuorumView, persona: &str) -> bool {
    let agent = format!("{persona}/agent");
    !view.subjects.is_empty() && view.subjects.iter().all(|subject| subject.name != agent)
}

closed_set!(
    /// Whether a subject is working, according to a quorum of agents.
    Health {
        Ok = "ok",
        /// Crashed, hung, crash-looping, or its ticks or probes fail.
        Failing = "failing",
        /// An external cause stops the subject from working: quota, login, vendor, network, disk or a dependency.
        Blocked = "blocked",
        /// The operator stopped, masked, removed or froze (`systemctl freeze`) the unit.
        Stopped = "stopped",
        /// Too few vendors agree to form a quorum, or the persona has had no successful tick yet.
        Unknown = "unknown",
    }
);

/// A subject's health and the evidence for it.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Assessment {
    pub health: Health,
    /// The cause, if a quorum of vendors names the same one.
    pub reason: Option<Reason>,
    /// The number of vendors that report this health.
    pub vendors: usize,
    /// Set if health is unknown only because the persona has had no successful tick since its wrapper started.
    pub first_tick: Option<FirstTick>,
}

/// Why a persona has had no successful tick yet.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum FirstTick {
    Running,
    /// Every tick has failed, but there are not yet enough failures for agents to report the persona as broken.
    Failed,
}

fn first_tick(subject: &SubjectView, verdict: &VerdictView) -> Option<FirstTick> {
    use Reason::{Starting, TickFailed, TickNotStarted};
    match verdict.reason.known().filter(|_| subject.kind == KindName::Persona && verdict.verdict == Verdict::Up)? {
        Starting => Some(FirstTick::Running),
        TickFailed | TickNotStarted => Some(FirstTick::Failed),
        _ => None,
    }
}

/// The health of one subject of `view`.
pub fn assess(view: &QuorumView, subject: &SubjectView) -> Assessment {
    let voters = view.personas.iter().filter(|agent| can_vote(agent));
    let voters: BTreeSet<&str> = voters.map(|voter| voter.persona.as_str()).collect();
    let found = tally(subject, view.threshold as usize, |verdict| voters.contains(verdict.persona.as_str()));
    // Only the warden remembers who stopped a unit. An agent that has restarted since can only guess.
    let is_left_alone = subject.state == StateName::Operator;
    match (found.health, subject.reason.as_deref().and_then(Reason::from_word).filter(|_| subject.pid.is_none())) {
        (Health::Failing | Health::Blocked, reason @ Some(Reason::Stopped)) => {
            return Assessment { health: Health::Stopped, reason, ..found };
        }
        (Health::Stopped, reason @ Some(Reason::Exited)) if is_left_alone => {
            return Assessment { health: Health::Failing, reason, ..found };
        }
        (Health::Stopped, reason @ Some(Reason::Dependency)) if is_left_alone => {
            return Assessment { health: Health::Blocked, reason, ..found };
        }
        _ => {}
    }
    let is_frozen = is_left_alone && subject.reason.as_deref() == Some(Reason::FrozenUnit.as_str());
    if is_frozen { found.of_frozen_unit() } else { found }
}

impl Assessment {
    /// Whether the subject is a persona that has never worked, and whose CLI is not installed yet.
    pub fn awaits_cli(self) -> bool {
        self.health == Health::Blocked && self.reason == Some(Reason::TickNotStarted)
    }

    /// Whether the subject is a service whose probe fails. Its unit is then active, even if it has no main process.
    pub fn is_from_probe(self, subject: &SubjectView) -> bool {
        use Reason::{CannotSee, HostInDoubt, ProbeFailed, WantsHuman};
        subject.kind == KindName::Unit
            && matches!(self.reason, Some(ProbeFailed | WantsHuman | CannotSee | HostInDoubt))
    }

    /// Changes `Failing` to `Stopped`, for a unit that is known to be suspended with `systemctl freeze`. Agents can
    /// mistake such a unit for a failing one, because systemd before version 256 sends no D-Bus signal for a freeze.
    pub fn of_frozen_unit(self) -> Self {
        if self.health != Health::Failing {
            return self;
        }
        Self { health: Health::Stopped, reason: Some(Reason::FrozenUnit), ..self }
    }
}

/// Whether this agent's verdicts count towards a subject's health.
pub fn can_vote(agent: &PersonaView) -> bool {
    agent.live && !agent.quarantined && agent.policy_matches != Some(false)
}

/// The health that at least `threshold` vendors agree on. Verdicts for which `counts` returns false are ignored.
pub fn tally(subject: &SubjectView, threshold: usize, counts: impl Fn(&VerdictView) -> bool) -> Assessment {
    let reports: Vec<_> = subject.verdicts.iter().filter(|v| counts(v)).map(|v| (reported(subject, v), v)).collect();
    let vendors = |test: &dyn Fn(Health, &VerdictView) -> bool| {
        let matching = reports.iter().filter(|(health, verdict)| test(*health, verdict));
        matching.map(|(_, verdict)| &verdict.vendor).collect::<Vec<_>>()
    };
    let quorum_finds = |test: &dyn Fn(Health, &VerdictView) -> bool| agreement::is_quorum(vendors(test), threshold);

    let agreed = |wanted: &Health| quorum_finds(&|health, _| health == *wanted);
    let down = quorum_finds(&|health, _| !matches!(health, Health::Ok | Health::Unknown));
    let health = [Health::Failing, Health::Blocked, Health::Stopped].into_iter().find(agreed);
    let health = health.unwrap_or(if !down && agreed(&Health::Ok) { Health::Ok } else { Health::Unknown });
    let named = |reason: &Reason| quorum_finds(&|of, v| of == health && v.reason == *reason);
    let reason = Reason::ALL.iter().copied().find(named);
    let agreeing = agreement::count_vendors(vendors(&|of, _| of == health));

    let first_tick_is = |wanted| quorum_finds(&|of, v| of == Health::Ok && first_tick(subject, v) == wanted);
    if health != Health::Ok || first_tick_is(None) {
        return Assessment { health, reason, vendors: agreeing, first_tick: None };
    }
    let first_tick = if first_tick_is(Some(FirstTick::Failed)) { FirstTick::Failed } else { FirstTick::Running };
    Assessment { health: Health::Unknown, reason, vendors: agreeing, first_tick: Some(first_tick) }
}

/// The health that one agent's verdict implies.
pub fn reported(subject: &SubjectView, verdict: &VerdictView) -> Health {
    let class = verdict.fault_class.as_ref().and_then(OpenEnum::known);
    match (verdict.verdict.known(), class, verdict.reason.known()) {
        (_, Some(FaultClass::Environment), _) => Health::Blocked,
        // Show a unit that systemd is auto-restarting as failing. It has crashed, even though the agents leave the
        // restart to systemd and do not vote.
        (Some(Verdict::Down), ..) | (_, _, Some(Reason::AutoRestart)) => Health::Failing,
        (_, Some(FaultClass::Operator), Some(Reason::Dependency)) => Health::Blocked,
        // The unit is left alone, but nothing shows that the operator stopped it.
        (_, Some(FaultClass::Operator), Some(Reason::Exited)) => Health::Failing,
        // The unit is disabled, masked or removed but still runs. Agents no longer check it.
        (_, Some(FaultClass::Operator), Some(Reason::Disabled | Reason::Masked | Reason::NotFound))
            if subject.pid.is_some() =>
        {
            Health::Unknown
        }
        (_, Some(FaultClass::Operator), _) => Health::Stopped,
        // k3s runs, but the agent's credential fails, so its readiness is unknown.
        (Some(Verdict::Up), _, Some(Reason::CannotSee)) => Health::Unknown,
        (Some(Verdict::Up), ..) => Health::Ok,
        // These reasons mean that k3s is failing, but no repair step is safe.
        (_, _, Some(Reason::WantsHuman | Reason::HostInDoubt)) => Health::Failing,
        _ => Health::Unknown,
    }
}
