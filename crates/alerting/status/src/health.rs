//! The health of a subject as it is shown, with its cause.
//!
//! Health is independent of the repair state, the mode and holds. Every output takes it from [`assess`], which applies
//! the warden's own rule, [`ReportedHealth::agreed_by_quorum`], to the verdicts of the live agents.

use super::agreement;
use std::collections::BTreeSet;
use zeta_bft_core::protocol::evidence::{Reason, Verdict, closed_set};
use zeta_bft_core::protocol::health::ReportedHealth;
use zeta_bft_core::protocol::meaning::VerdictMeaning;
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
pub struct HealthAssessment {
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

/// The health of one subject of `view`: what a quorum of the agents that can vote reports, corrected by what the warden
/// knows about how its unit was stopped or frozen.
pub fn assess(view: &QuorumView, subject: &SubjectView) -> HealthAssessment {
    let voters = view.personas.iter().filter(|agent| can_vote(agent));
    let voters: BTreeSet<&str> = voters.map(|voter| voter.persona.as_str()).collect();
    let assessment =
        tally_verdicts(subject, view.threshold as usize, |verdict| voters.contains(verdict.persona.as_str()));

    // Only the warden remembers who stopped a unit. An agent that has restarted since can only guess.
    let is_left_alone = subject.state == StateName::Operator;
    let down_reason = if subject.pid.is_none() { subject.reason.as_deref().and_then(Reason::from_word) } else { None };
    match (assessment.health, down_reason) {
        (Health::Failing | Health::Blocked, reason @ Some(Reason::Stopped)) => {
            return HealthAssessment { health: Health::Stopped, reason, ..assessment };
        }
        (Health::Stopped, reason @ Some(Reason::Exited)) if is_left_alone => {
            return HealthAssessment { health: Health::Failing, reason, ..assessment };
        }
        (Health::Stopped, reason @ Some(Reason::Dependency)) if is_left_alone => {
            return HealthAssessment { health: Health::Blocked, reason, ..assessment };
        }
        // systemd forgets the invocation of a disabled or masked unit, so the agents' verdicts may be about an
        // invocation that the warden never saw.
        (Health::Unknown, reason @ Some(Reason::Disabled | Reason::Masked)) if is_left_alone => {
            return HealthAssessment { health: Health::Stopped, reason, ..assessment };
        }
        _ => {}
    }

    let is_frozen = is_left_alone && subject.reason.as_deref() == Some(Reason::FrozenUnit.as_str());
    if is_frozen { assessment.with_frozen_unit() } else { assessment }
}

impl HealthAssessment {
    /// Whether the subject is known not to work.
    pub fn is_down(self) -> bool {
        !matches!(self.health, Health::Ok | Health::Unknown) || self.first_tick == Some(FirstTick::Failed)
    }

    /// Whether the subject is a persona whose CLI is not installed yet: it has never worked, or npm is still running.
    pub fn awaits_cli(self) -> bool {
        self.health == Health::Blocked && self.reason == Some(Reason::TickNotStarted)
    }

    /// Whether the subject is a service whose probe fails. Its unit is then active, even if it has no main process.
    pub(crate) fn is_from_probe(self, subject: &SubjectView) -> bool {
        use Reason::{CannotSee, HostInDoubt, ProbeFailed, WantsHuman};
        subject.kind == KindName::Unit
            && matches!(self.reason, Some(ProbeFailed | WantsHuman | CannotSee | HostInDoubt))
    }

    /// Whether the subject is down, and has no process.
    pub fn has_exited(self, subject: &SubjectView) -> bool {
        matches!(self.health, Health::Failing | Health::Blocked)
            && subject.pid.is_none()
            && !self.is_from_probe(subject)
    }

    /// Whether the agents ask for a person, even if the subject works.
    pub fn asks_for_person(self) -> bool {
        self.reason.is_some_and(Reason::calls_human)
    }

    /// Whether the agents report a fault or ask for a person, or the persona's ticks have all failed.
    pub fn has_fault(self) -> bool {
        matches!(self.health, Health::Failing | Health::Blocked)
            || self.asks_for_person()
            || self.first_tick == Some(FirstTick::Failed)
    }

    /// Changes `Failing` to `Stopped`, for a unit that is known to be suspended with `systemctl freeze`. Agents can
    /// mistake such a unit for a failing one, because systemd before version 256 sends no D-Bus signal for a freeze.
    pub(crate) fn with_frozen_unit(self) -> Self {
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

/// The health that at least `threshold` vendors agree on, and its reason if as many agree on that too. Verdicts for
/// which `counts` returns false are ignored.
pub fn tally_verdicts(
    subject: &SubjectView,
    threshold: usize,
    counts: impl Fn(&VerdictView) -> bool,
) -> HealthAssessment {
    let counted = subject.verdicts.iter().filter(|verdict| counts(verdict));
    let reports: Vec<_> = counted.map(|verdict| (decode_verdict(subject, verdict), verdict)).collect();
    let vendors_where = |test: &dyn Fn(ReportedHealth, &VerdictView) -> bool| {
        let matching = reports.iter().filter(|(health, verdict)| test(*health, verdict));
        matching.map(|(_, verdict)| &verdict.vendor).collect::<Vec<_>>()
    };
    let quorum_finds =
        |test: &dyn Fn(ReportedHealth, &VerdictView) -> bool| agreement::is_quorum(vendors_where(test), threshold);

    let agreed = ReportedHealth::agreed_by_quorum(|test| quorum_finds(&|report, _| test(report)));
    let health = Health::from_reported(agreed);
    let is_named_by_quorum = |reason: &Reason| {
        quorum_finds(&|report, verdict| Health::from_reported(report) == health && verdict.reason == *reason)
    };
    let reason = Reason::ALL.iter().copied().find(is_named_by_quorum);
    let vendors = agreement::count_vendors(vendors_where(&|report, _| Health::from_reported(report) == health));

    let first_tick = match agreed {
        ReportedHealth::FirstTickRuns => FirstTick::Running,
        ReportedHealth::FirstTickFailed => FirstTick::Failed,
        _ => return HealthAssessment { health, reason, vendors, first_tick: None },
    };
    HealthAssessment { health: Health::Unknown, reason, vendors, first_tick: Some(first_tick) }
}

/// The health that one agent's verdict implies.
pub fn reported_health(subject: &SubjectView, verdict: &VerdictView) -> Health {
    Health::from_reported(decode_verdict(subject, verdict))
}

/// Decodes what one verdict says about the subject. A value that only a later version knows gets a neutral default.
fn decode_verdict(subject: &SubjectView, verdict: &VerdictView) -> ReportedHealth {
    let meaning = VerdictMeaning::decode(
        subject.kind.known().unwrap_or(KindName::Unit),
        verdict.verdict.known().unwrap_or(Verdict::Unknown),
        verdict.fault_class.as_ref().and_then(OpenEnum::known),
        verdict.reason.known().unwrap_or(Reason::Running),
    );
    ReportedHealth::from_meaning(meaning, subject.pid.is_some())
}

impl Health {
    const fn from_reported(report: ReportedHealth) -> Self {
        match report {
            ReportedHealth::Works
            | ReportedHealth::Runs
            | ReportedHealth::FirstTickRuns
            | ReportedHealth::FirstTickFailed => Self::Ok,
            ReportedHealth::Failing => Self::Failing,
            ReportedHealth::Blocked => Self::Blocked,
            ReportedHealth::Stopped => Self::Stopped,
            ReportedHealth::Unverified | ReportedHealth::Unknown => Self::Unknown,
        }
    }
}
