//! The repair policy: subjects, repair steps, budgets and deadlines, with their defaults.
//!
//! A policy comes only from root-owned configuration (rule S7 in docs/protocol.md). Messages carry its digest, never
//! its content.
//!
//! The digest includes each user's uid, not the name.

pub use zeta_bft_policy::action::{Action, ActionKind, Consent, RungPolicy};

use super::evidence::{
    Attestation, ExitZero, FaultClass, Reason, UnitReading, UnitState, Verdict, closed_set, is_starting,
};
use super::types::{Digest, PersonaId, Rung, SubjectName, VendorId};
use std::collections::BTreeMap;
use std::time::Duration;
use zeta_bft_policy::steps::runs_in_own_unit;

closed_set!(
    /// Whether the warden carries out repairs or only records them.
    Mode {
        /// Runs the whole protocol and writes WOULD_ACT receipts, but repairs nothing.
        Observe = "observe",
        /// Carries out repairs.
        Act = "act",
    }
);

/// What kind of unit a guarded subject is.
#[derive(Clone, Debug, PartialEq, Eq, serde::Serialize, serde::Deserialize)]
pub enum SubjectKind {
    /// A persona's wrapper unit.
    Wrapper(PersonaId),
    /// A persona's sidecar unit.
    Agent(PersonaId),
    /// The node's k3s.
    K3s,
    /// Another unit that the operator named.
    Unit,
}

impl SubjectKind {
    pub const fn as_str(&self) -> &'static str {
        KindName::from_kind(self).as_str()
    }

    /// The persona that the subject belongs to, if any.
    pub const fn persona(&self) -> Option<&PersonaId> {
        match self {
            Self::Wrapper(persona) | Self::Agent(persona) => Some(persona),
            Self::K3s | Self::Unit => None,
        }
    }
}

closed_set!(
    /// A [`SubjectKind`] without its persona.
    KindName {
        Persona = "persona",
        Agent = "agent",
        K3s = "k3s",
        Unit = "unit",
    }
);

impl KindName {
    pub const fn from_kind(kind: &SubjectKind) -> Self {
        match kind {
            SubjectKind::Wrapper(_) => Self::Persona,
            SubjectKind::Agent(_) => Self::Agent,
            SubjectKind::K3s => Self::K3s,
            SubjectKind::Unit => Self::Unit,
        }
    }
}

/// How often a subject may be repaired (rule S6 in docs/protocol.md).
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct BudgetPolicy {
    /// The number of repairs that a full budget holds.
    pub capacity: u32,
    /// How long the unit must run without interruption to earn one repair back.
    pub refill: Duration,
    /// The maximum number of repairs in 24 hours of uptime. Uptime keeps adding up across reboots.
    pub per_day: u32,
    /// Whether the budget refills only while the subject is healthy, and retries are charged to it.
    pub is_hard_cap: bool,
    /// Whether preventive runbooks count towards `per_day`.
    pub counts_preventive_runs: bool,
}

/// How patient repairs are with a subject. The policy digest does not cover this.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct RepairRules {
    /// Whether the configuration says what exit status 0 means. Otherwise such an exit pages.
    pub has_exit_zero_rule: bool,
    pub reruns_failed_job: bool,
    pub has_probe: bool,
    /// Whether a service is restarted although it answers its probe, with an error.
    pub restarts_on_error: bool,
    /// How long a running service may leave its probe unanswered before an agent votes.
    pub max_silence: Duration,
    /// How long a running service may take to pass its probe, after a start or while it recovers.
    pub slow_start: Duration,
    /// How long after a start the probes of a service or of k3s are ignored.
    pub grace: Duration,
}

impl Default for RepairRules {
    fn default() -> Self {
        Self {
            has_exit_zero_rule: false,
            reruns_failed_job: false,
            has_probe: false,
            restarts_on_error: false,
            // The restart then comes before the page.
            max_silence: Duration::from_mins(3),
            slow_start: Duration::from_mins(10),
            grace: Duration::ZERO,
        }
    }
}

/// One subject, as configured.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct SubjectPolicy {
    pub kind: SubjectKind,
    /// The vendor of the persona whose wrapper or agent this is.
    pub vendor: Option<VendorId>,
    /// The systemd unit name.
    pub unit: String,
    /// The user that the main process must run as. `None` skips the check, as in the single-user `zeta-bft up`.
    pub uid: Option<u32>,
    /// Whether exit status 0 is a clean stop or a fault.
    pub exit_zero: ExitZero,
    /// The repair steps, in order of escalation.
    pub ladder: Vec<RungPolicy>,
    pub budget: BudgetPolicy,
    pub rules: RepairRules,
}

impl SubjectPolicy {
    /// The vendor that may not vote on the subject. Only an agent has one: its own.
    pub fn excluded_vendor(&self) -> Option<&VendorId> {
        if matches!(self.kind, SubjectKind::Agent(_)) { self.vendor.as_ref() } else { None }
    }

    /// The position of the ladder's first `rollback` step.
    pub(crate) fn rollback_step(&self) -> Option<Rung> {
        (0..).zip(&self.ladder).find(|(_, step)| step.action.is_rollback()).map(|(number, _)| Rung(number))
    }

    /// Time allowed for a step in addition to `act_timeout`. For k3s, every step except `page` and `copy-aside` gets
    /// another 120 s, because k3s can take systemd's full 90 s to stop and is slow to start.
    pub fn longest(&self, action: &Action) -> Duration {
        let extra = match (&self.kind, action) {
            (_, Action::Page | Action::CopyAside { .. })
            | (SubjectKind::Wrapper(_) | SubjectKind::Agent(_) | SubjectKind::Unit, _) => Duration::ZERO,
            (SubjectKind::K3s, _) => Duration::from_secs(120),
        };
        action.extra_time_limit() + extra
    }

    /// Extra time for repairing a unit whose probe fails. The unit may ignore SIGTERM until systemd's stop timeout,
    /// which is 90 seconds by default.
    pub(crate) fn extra_stop_time(&self, class: FaultClass) -> Duration {
        if self.kind == SubjectKind::Unit && class == FaultClass::Broken {
            Duration::from_secs(120)
        } else {
            Duration::ZERO
        }
    }

    /// Whether HANG or BROKEN can apply in this unit state: the unit is running, or is a k3s that is still starting.
    pub(crate) fn may_be_unwell(&self, unit: &UnitState, reading: UnitReading) -> bool {
        reading == UnitReading::Running || (self.kind == SubjectKind::K3s && is_starting(unit, reading))
    }

    /// The timing for this subject. A plain unit (not k3s or a persona) gets ten times the cool-down. With the normal
    /// default, a one-minute outage of something that the unit depends on would use up its repair budget.
    pub(crate) fn paced(&self, timing: &Timing) -> Timing {
        let cool_down = if self.kind == SubjectKind::Unit { timing.cool_down * 10 } else { timing.cool_down };
        Timing { cool_down: cool_down.min(timing.cool_down_max), ..*timing }
    }

    /// Whether the attestation shows that the subject works. An UP verdict is enough, except for a persona, which also
    /// needs a successful tick.
    pub(crate) fn says_it_works(&self, attestation: &Attestation) -> bool {
        let needs_good_tick = matches!(self.kind, SubjectKind::Wrapper(_));
        attestation.verdict == Verdict::Up && (!needs_good_tick || attestation.reason == Reason::TickOk)
    }
}

/// Deadlines of one fault class.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct ClassTiming {
    /// For HANG, how long a subject may be silent before an agent reports DOWN. An overloaded agent waits longer.
    pub patience: Duration,
    /// How long a challenge waits for its answer. Zero means that this fault class is not challenged.
    pub challenge: Duration,
    /// Maximum age of a vote's observation when the repair starts.
    pub vote_ttl: Duration,
    /// How long the subject has to recover before the warden decides whether a repair helped.
    pub settle: Duration,
}

/// Every deadline of the protocol.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Timing {
    /// Time between two heartbeats of an agent.
    pub heartbeat: Duration,
    /// Time between two pings of a wrapper.
    pub ping: Duration,
    /// Time limit for a repair action. After this time the action no longer counts against the limit on concurrent
    /// repairs.
    pub act_timeout: Duration,
    /// The cool-down after the first repair. It doubles with each further repair.
    pub cool_down: Duration,
    pub cool_down_max: Duration,
    /// Once a subject has run healthily for this long, its repairs start from the first step again.
    pub ladder_reset: Duration,
    /// How long the warden keeps waiting if no quorum can tell whether a repair helped.
    pub unconfirmed_max: Duration,
    /// How long to wait for the operator's approval.
    pub approval: Duration,
    /// The longest time for which HANG and BROKEN repairs are paused because the reports look unreliable. That happens
    /// when two vendors report each other BROKEN, or when most subjects are reported DOWN at once.
    pub pair_freeze: Duration,
    /// Minimum time between two pages for the same cause and subject.
    pub page_interval: Duration,
    /// Grace period after a wrapper or agent starts, in which it is not reported as hung. It ends early once the
    /// process has responded four times.
    pub start_grace: Duration,
    /// Grace period for hang detection after a resume from suspend or a stall of the observing agent. It also gives
    /// agents time to connect after the warden starts.
    pub resume_grace: Duration,
    /// Consecutive BROKEN ticks before an agent reports the persona as BROKEN.
    pub broken_ticks: u32,
    /// Time limit for a tick. The repair of a BROKEN persona waits for the running tick to end, so this also limits
    /// that wait.
    pub tick_limit: Duration,
    pub crash: ClassTiming,
    pub hang: ClassTiming,
    /// The protocol's time limits for handling a persona's BROKEN fault.
    pub broken: ClassTiming,
    /// Deadlines for a BROKEN fault of k3s, or of another unit that has a health probe.
    pub broken_k3s: ClassTiming,
}

const MS: fn(u64) -> Duration = Duration::from_millis;
const S: fn(u64) -> Duration = Duration::from_secs;

impl Default for Timing {
    fn default() -> Self {
        Self {
            heartbeat: S(1),
            ping: S(1),
            act_timeout: S(10),
            cool_down: S(1),
            cool_down_max: S(5 * 60),
            ladder_reset: S(30 * 60),
            unconfirmed_max: S(15 * 60),
            approval: S(24 * 3600),
            pair_freeze: S(60),
            page_interval: S(3600),
            start_grace: S(3),
            resume_grace: S(3),
            broken_ticks: 3,
            tick_limit: S(30 * 60),
            crash: ClassTiming { patience: S(0), challenge: S(0), vote_ttl: S(4), settle: S(5) },
            hang: ClassTiming { patience: MS(2500), challenge: MS(200), vote_ttl: S(4), settle: S(5) },
            broken: ClassTiming { patience: S(0), challenge: MS(500), vote_ttl: S(4), settle: S(5) },
            broken_k3s: ClassTiming { patience: S(0), challenge: S(3), vote_ttl: S(12), settle: S(180) },
        }
    }
}

impl Timing {
    /// The heartbeat interval as the wire carries it.
    pub fn heartbeat_ms(&self) -> u32 {
        u32::try_from(self.heartbeat.as_millis()).unwrap_or(u32::MAX)
    }

    /// The deadlines for handling a fault of this `class` on this `kind` of subject. `None` for fault classes that are
    /// never voted on.
    pub const fn class(&self, class: FaultClass, kind: &SubjectKind) -> Option<&ClassTiming> {
        match (class, kind) {
            (FaultClass::Crash, _) => Some(&self.crash),
            (FaultClass::Hang, _) => Some(&self.hang),
            (FaultClass::Broken, SubjectKind::K3s | SubjectKind::Unit) => Some(&self.broken_k3s),
            (FaultClass::Broken, _) => Some(&self.broken),
            (FaultClass::Environment | FaultClass::Operator | FaultClass::Unknown, _) => None,
        }
    }

    /// How long the subject has to recover before the warden decides whether a repair helped. k3s starts slowly, so it
    /// always gets the time configured for BROKEN.
    pub fn settle(&self, class: FaultClass, kind: &SubjectKind) -> Duration {
        let class = if *kind == SubjectKind::K3s { FaultClass::Broken } else { class };
        self.class(class, kind).map_or(Duration::ZERO, |timing| timing.settle)
    }
}

pub(crate) const MAX_PAGING_DELAY: Duration = Duration::from_mins(5);

/// How long a subject may go without working before it is paged (rule L5 in docs/protocol.md): 5 minutes, or the
/// interval between repeated pages if that is shorter.
pub fn paging_delay(timing: &Timing) -> Duration {
    timing.page_interval.min(MAX_PAGING_DELAY)
}

/// A node's repair policy: its subjects, limits and deadlines.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Policy {
    /// Digest of the configured subjects, ladders, budgets, probes and runbooks. An agent whose digest differs from the
    /// warden's abstains.
    pub digest: Digest,
    pub mode: Mode,
    /// Every subject, by name.
    pub subjects: BTreeMap<SubjectName, SubjectPolicy>,
    /// The maximum number of repairs on the whole node per 24 h of uptime, summed over all boots. `None` is no limit.
    pub node_per_day: Option<u32>,
    /// Whether drill mode (for rehearsing failures) is on, which can lift budgets and cool-downs. Every status output
    /// shows this.
    pub drill: bool,
    pub timing: Timing,
}

impl Policy {
    /// Default budget of a persona's wrapper or agent.
    pub const PERSONA_BUDGET: BudgetPolicy = BudgetPolicy {
        capacity: 5,
        refill: Duration::from_secs(30 * 60),
        per_day: 12,
        is_hard_cap: false,
        counts_preventive_runs: false,
    };
    /// Default budget of k3s.
    pub const K3S_BUDGET: BudgetPolicy = BudgetPolicy {
        capacity: 2,
        refill: Duration::from_secs(6 * 3600),
        per_day: 3,
        is_hard_cap: true,
        counts_preventive_runs: false,
    };
    /// The repair budget under `zeta-bft up --drill`, which is practically unlimited.
    pub const DRILL_BUDGET: BudgetPolicy = BudgetPolicy {
        capacity: 1_000_000,
        refill: Duration::from_secs(60),
        per_day: 1_000_000,
        is_hard_cap: true,
        counts_preventive_runs: false,
    };

    /// Default ladder of a persona that runs no known CLI: restart, then reset-failed and restart, then page.
    pub fn persona_ladder() -> Vec<RungPolicy> {
        [Action::Restart, Action::ResetFailed, Action::Page]
            .map(|action| RungPolicy { action, consent: Consent::Quorum })
            .into()
    }

    pub fn subject(&self, name: &SubjectName) -> Option<&SubjectPolicy> {
        self.subjects.get(name)
    }

    /// The user IDs that the subjects are configured to run as.
    pub fn users(&self) -> impl Iterator<Item = u32> {
        self.subjects.values().filter_map(|subject| subject.uid)
    }

    /// Looks up a subject by a user-supplied name. The error lists the configured subjects.
    pub fn named(&self, name: &str) -> Result<SubjectName, NoSuchSubject> {
        if let Ok(subject) = SubjectName::new(name)
            && self.subjects.contains_key(&subject)
        {
            return Ok(subject);
        }

        let all: Vec<_> = self.subjects.keys().map(SubjectName::as_str).collect();
        Err(NoSuchSubject { name: name.to_owned(), all: all.join(", ") })
    }
}

/// The requested subject is not configured.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error("unknown subject `{name}`; known subjects: {all}")]
pub struct NoSuchSubject {
    name: String,
    all: String,
}

/// Every repair step that runs in its own systemd unit, with the step's subject and index.
pub fn steps_with_own_units(policy: &Policy) -> impl Iterator<Item = (&SubjectName, usize, &RungPolicy)> {
    policy.subjects.iter().flat_map(|(subject, configured)| {
        let steps = configured.ladder.iter().enumerate();
        steps.filter(|(_, step)| runs_in_own_unit(&step.action)).map(move |(index, step)| (subject, index, step))
    })
}
