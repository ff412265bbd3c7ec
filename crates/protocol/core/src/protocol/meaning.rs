//! Decodes a verdict into the case that it stands for.
//!
//! The signed form has no room for new reasons, so `cannot_see` and `wants_human` each stand for several cases. The
//! verdict, the fault class and the subject's kind tell them apart.

use super::evidence::{Attestation, FaultClass, Reason, Verdict};
use super::policy::{KindName, SubjectKind, SubjectPolicy};

/// What one agent's verdict says of a subject.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum VerdictMeaning {
    Works,
    /// k3s runs, but the agent's credential fails, so its readiness is unknown.
    Unverified,
    /// A persona answers. Its last tick has failed, but too few have for it to be broken.
    Runs,
    FirstTickRuns,
    /// Like `Runs`, but no tick has succeeded since the wrapper started.
    FirstTickFailed,

    /// It has crashed, hangs or keeps failing, and no case below applies.
    Failed,
    /// A service answers its probe with an error, so it is alive.
    AnswersWithError,
    /// A service's probe command fails at once, as it does for a dead service and for a busy one.
    DeadOrBusy,
    /// k3s has long been broken for no known reason.
    Unexplained,
    /// No step applies to k3s's fault, or a service's probe has never passed.
    NeedsOperator,
    /// A quota, login, vendor, network or disk keeps it from working.
    Blocked,

    /// k3s works, but needs a restart to renew a certificate.
    NeedsRenewal,
    /// It has crashed, and the restart is left to systemd.
    Restarting,
    /// It fails, but the host's load, disk, clock or network may be the cause.
    HostInDoubt,

    DependencyFailed,
    /// It is down without a crash, and nothing shows that the operator stopped it.
    LeftDown,
    /// Its unit is disabled, masked or removed. It may still run.
    Unguarded,
    Stopped,

    /// The agent cannot read the unit, or cannot run its probe.
    Unseen,
    /// It is too early to tell, or the agent is overloaded.
    Undecided,
}

impl VerdictMeaning {
    /// Decodes the signed fields of a verdict on a subject of this `kind`.
    pub const fn decode(kind: KindName, verdict: Verdict, class: Option<FaultClass>, reason: Reason) -> Self {
        match (verdict, class, reason) {
            (_, Some(FaultClass::Environment), _) => Self::Blocked,
            (Verdict::Down, _, Reason::CertificateEnds) => Self::NeedsRenewal,
            (Verdict::Down, Some(FaultClass::Broken), _) => Self::decode_broken(kind, reason),
            (Verdict::Down, ..) => Self::Failed,
            (_, _, Reason::AutoRestart) => Self::Restarting,
            (Verdict::Unknown, _, Reason::WantsHuman) => Self::NeedsOperator,
            (_, Some(FaultClass::Operator), _) => Self::decode_operator(reason),
            (Verdict::Up, ..) => Self::decode_up(kind, reason),
            (Verdict::Unknown, _, Reason::HostInDoubt) => Self::HostInDoubt,
            (Verdict::Unknown, _, Reason::CannotSee) => Self::Unseen,
            (Verdict::Unknown, ..) => Self::Undecided,
        }
    }

    /// Decodes a DOWN verdict of class BROKEN.
    const fn decode_broken(kind: KindName, reason: Reason) -> Self {
        match (kind, reason) {
            (KindName::Unit, Reason::WantsHuman) => Self::AnswersWithError,
            (KindName::Unit, Reason::CannotSee) => Self::DeadOrBusy,
            (KindName::K3s, Reason::CannotSee) => Self::Unexplained,
            _ => Self::Failed,
        }
    }

    /// Decodes a verdict of class OPERATOR, whose subject is left to the operator.
    const fn decode_operator(reason: Reason) -> Self {
        match reason {
            Reason::Dependency => Self::DependencyFailed,
            Reason::Exited => Self::LeftDown,
            Reason::Disabled | Reason::Masked | Reason::NotFound => Self::Unguarded,
            _ => Self::Stopped,
        }
    }

    /// Decodes an UP verdict. A persona works only if its last tick succeeded; otherwise it merely runs.
    const fn decode_up(kind: KindName, reason: Reason) -> Self {
        match (kind, reason) {
            (_, Reason::CannotSee) => Self::Unverified,
            (_, Reason::TickFailed | Reason::TickNotStarted) => Self::FirstTickFailed,
            (KindName::Persona, Reason::Starting) => Self::FirstTickRuns,
            (KindName::Persona, Reason::TickOk) | (KindName::Agent | KindName::K3s | KindName::Unit, _) => Self::Works,
            (KindName::Persona, _) => Self::Runs,
        }
    }

    /// Whether a quorum of such verdicts begins an incident.
    pub(crate) const fn is_fault(self) -> bool {
        use VerdictMeaning::{AnswersWithError, Blocked, DeadOrBusy, Failed, NeedsOperator, Unexplained};
        matches!(self, Failed | AnswersWithError | DeadOrBusy | Unexplained | NeedsOperator | Blocked)
    }

    /// Whether and how soon this case gets a restart. `None` if the verdict gives no reason for a restart.
    pub(crate) const fn restart_caution(self) -> Option<RestartCaution> {
        match self {
            Self::Failed => Some(RestartCaution::AtOnce),
            Self::DeadOrBusy => Some(RestartCaution::AfterWait),
            Self::Unexplained | Self::NeedsRenewal => Some(RestartCaution::OnlyOnce),
            Self::AnswersWithError => Some(RestartCaution::Never),
            Self::Works
            | Self::Unverified
            | Self::Runs
            | Self::FirstTickRuns
            | Self::FirstTickFailed
            | Self::NeedsOperator
            | Self::Blocked
            | Self::Restarting
            | Self::HostInDoubt
            | Self::DependencyFailed
            | Self::LeftDown
            | Self::Unguarded
            | Self::Stopped
            | Self::Unseen
            | Self::Undecided => None,
        }
    }
}

impl SubjectPolicy {
    pub(crate) fn verdict_meaning(&self, verdict: &Attestation) -> VerdictMeaning {
        VerdictMeaning::decode(KindName::from_kind(&self.kind), verdict.verdict, verdict.class, verdict.reason)
    }

    /// Whether the verdict says that a plain unit (not k3s or a persona) is running and not BROKEN, but that its
    /// probe fails or has not passed yet.
    pub(crate) fn runs_without_passing_probe(&self, verdict: &Attestation) -> bool {
        if self.kind != SubjectKind::Unit {
            return false;
        }
        match self.verdict_meaning(verdict) {
            VerdictMeaning::Undecided => matches!(verdict.reason, Reason::Grace | Reason::ProbeFailed),
            meaning => matches!(meaning, VerdictMeaning::NeedsOperator | VerdictMeaning::HostInDoubt),
        }
    }
}

/// Whether a fault that can be voted on gets a restart. Later variants are more cautious.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum RestartCaution {
    AtOnce,
    /// At once, but without retries.
    OnlyOnce,
    /// Only after waiting for as long as the unit may take to start.
    AfterWait,
    Never,
}

impl RestartCaution {
    pub(crate) const ALL: [Self; 4] = [Self::AtOnce, Self::OnlyOnce, Self::AfterWait, Self::Never];
}
