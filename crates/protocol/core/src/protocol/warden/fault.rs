//! Tells one fault of a subject from another.
//!
//! A fault is known by its symptom, which is the class and reason of a quorum's verdicts, and by a detail if there is
//! one: the exit status that systemd reports, the cause that the agents found in k3s, or that a login would be the
//! first. No single vendor can change either.

use super::{Subject, Warden};
use crate::protocol::codec::StatementCodec;
use crate::protocol::evidence::{Activity, Attestation, FaultClass, LastExit, Reason, Remedy, Verdict};
use crate::protocol::meaning::VerdictMeaning;
use crate::protocol::policy::{KindName, SubjectKind};
use crate::protocol::runbook::reported_fault;
use crate::protocol::types::Digest;
use data_encoding::HEXLOWER;
use std::fmt;

/// Identifies a subject's fault by its class, its reason and, if known, one detail.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub struct Fault {
    pub class: Option<FaultClass>,
    pub reason: Reason,
    detail: Option<FaultDetail>,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
enum FaultDetail {
    ExitCode(i32),
    Signal(i32),
    /// The observation digest that a quorum shares.
    Cause(Digest),
    /// The persona that is not logged in has never worked.
    FirstLogin,
}

impl Fault {
    /// This fault of k3s, as the agents report it when they ask for a trial restart.
    pub(super) const fn into_unexplained(self) -> Self {
        Self { class: Some(FaultClass::Broken), reason: Reason::CannotSee, ..self }
    }

    const CRASH: Self = Self { class: Some(FaultClass::Crash), reason: Reason::Exited, detail: None };

    /// Reads the form that [`fmt::Display`] writes.
    pub fn parse(text: &str) -> Option<Self> {
        let words: Vec<_> = text.split(' ').collect();
        let [class, reason, ref detail @ ..] = words[..] else { return None };
        let detail = match detail {
            [] => None,
            ["first"] => Some(FaultDetail::FirstLogin),
            ["code", code] => Some(FaultDetail::ExitCode(code.parse().ok()?)),
            ["signal", signal] => Some(FaultDetail::Signal(signal.parse().ok()?)),
            ["cause", hex] => Some(FaultDetail::Cause(Digest::from_slice(&HEXLOWER.decode(hex.as_bytes()).ok()?)?)),
            _ => return None,
        };
        Some(Self { class: FaultClass::from_word(class), reason: Reason::from_word(reason)?, detail })
    }

    /// The fault in one agent's verdict. A k3s that works but needs attention has one too. All crashes that a restart
    /// may fix get the same reason, so that they count as one fault.
    pub(super) fn from_verdict(kind: &SubjectKind, verdict: &Attestation) -> Option<Self> {
        let is_k3s = *kind == SubjectKind::K3s;
        if reported_fault(verdict).is_none() && !(is_k3s && verdict.reason.calls_human()) {
            return None;
        }

        let is_plain_crash = verdict.class == Some(FaultClass::Crash) && verdict.reason.remedy() == Remedy::Restart;
        let reason = if is_plain_crash { Self::CRASH.reason } else { verdict.reason };
        // An OPERATOR verdict rests on systemd's state alone.
        let has_cause =
            is_k3s && verdict.class != Some(FaultClass::Operator) && verdict.observation != Digest::default();
        let detail = if has_cause {
            Some(FaultDetail::Cause(verdict.observation))
        } else if verdict.awaits_first_login() {
            Some(FaultDetail::FirstLogin)
        } else {
            None
        };
        Some(Self { class: verdict.class, reason, detail })
    }

    /// The most exact fault among `reports` that a quorum supports: with its detail if possible, and otherwise only its
    /// symptom. `has_quorum` is given a test, and says whether the reports of a quorum pass it.
    pub(super) fn find_agreed(
        reports: impl Iterator<Item = Self> + Clone,
        has_quorum: impl Fn(&dyn Fn(Self) -> bool) -> bool,
    ) -> Option<Self> {
        if let Some(exact) = reports.clone().find(|fault| has_quorum(&|other| other == *fault)) {
            return Some(exact);
        }
        reports.map(Self::without_detail).find(|fault| has_quorum(&|other| other.without_detail() == *fault))
    }

    /// Whether there is evidence that these are two faults. The details decide if both are known, because one cause
    /// can have several symptoms: a damaged datastore is CRASH after an exit, and ENVIRONMENT during the next start.
    pub fn differs_from(self, other: Self) -> bool {
        match self.detail.zip(other.detail) {
            Some((one, other)) => one != other,
            None => self.without_detail() != other.without_detail(),
        }
    }

    /// The fault as it is known after the report `newer`, which may lack a detail that was seen before.
    pub fn updated_with(self, newer: Self) -> Self {
        // Do not carry `FirstLogin` over. One good tick shows that the persona has worked, even if that tick is not
        // enough to end its incident.
        if self.differs_from(newer) || self.is_first_login() {
            return newer;
        }
        Self { detail: newer.detail.or(self.detail), ..newer }
    }

    pub fn is_first_login(self) -> bool {
        self.detail == Some(FaultDetail::FirstLogin)
    }

    /// What the verdicts that report this fault mean for a subject of this `kind`.
    pub fn meaning(self, kind: &SubjectKind) -> VerdictMeaning {
        let verdict = match self.class {
            None => Verdict::Up,
            Some(FaultClass::Operator | FaultClass::Unknown) => Verdict::Unknown,
            Some(_) => Verdict::Down,
        };
        VerdictMeaning::decode(KindName::from_kind(kind), verdict, self.class, self.reason)
    }

    pub(super) fn is_repairable(self) -> bool {
        self.class.is_some_and(FaultClass::is_votable)
    }

    /// This fault without its detail.
    fn without_detail(self) -> Self {
        Self { detail: None, ..self }
    }
}

/// The stored form, such as `CRASH exited code 1`.
impl fmt::Display for Fault {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{} {}", self.class.map_or("-", FaultClass::as_str), self.reason)?;
        match self.detail {
            None => Ok(()),
            Some(FaultDetail::ExitCode(code)) => write!(f, " code {code}"),
            Some(FaultDetail::Signal(signal)) => write!(f, " signal {signal}"),
            Some(FaultDetail::FirstLogin) => f.write_str(" first"),
            Some(FaultDetail::Cause(digest)) => write!(f, " cause {digest}"),
        }
    }
}

impl serde::Serialize for Fault {
    fn serialize<S: serde::Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        serializer.collect_str(self)
    }
}

impl<'de> serde::Deserialize<'de> for Fault {
    fn deserialize<D: serde::Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        let text = String::deserialize(deserializer)?;
        Self::parse(&text).ok_or_else(|| serde::de::Error::custom(format!("unknown fault `{text}`")))
    }
}

impl Subject {
    /// How the unit's last run ended. k3s exits with status 1 for any error, so only a signal says something about it.
    fn exit_detail(&self) -> Option<FaultDetail> {
        let unit = self.unit?;
        if matches!(unit.activity, Activity::Active | Activity::Activating) {
            return None;
        }

        // A restart ends the run with a signal of its own, and resets the result, which then reads as status 0.
        if unit.job_pending {
            return None;
        }

        match unit.last_exit {
            LastExit::Code(0) => None,
            LastExit::Signal(signal) => Some(FaultDetail::Signal(signal)),
            LastExit::Code(code) => (self.policy.kind != SubjectKind::K3s).then_some(FaultDetail::ExitCode(code)),
            LastExit::None | LastExit::StartLimit | LastExit::Dependency => None,
        }
    }
}

impl<C: StatementCodec> Warden<C> {
    /// The fault that a quorum reports now, or the crash loop that systemd shows.
    pub(super) fn current_fault(&self, subject: &Subject) -> Option<Fault> {
        let fault_in = |verdict: &Attestation| Fault::from_verdict(&subject.policy.kind, verdict);
        let fault = if self.kernel.is_crash_looping(subject) {
            Fault::CRASH
        } else {
            let reports = subject.verdicts.values().filter_map(|latest| fault_in(&latest.attestation));
            Fault::find_agreed(reports, |is_same_fault| {
                self.kernel.quorum_reports(subject, |verdict| fault_in(verdict).is_some_and(is_same_fault))
            })?
        };

        // The detail of a plain crash comes from systemd: the exit status or the signal.
        Some(if fault == Fault::CRASH { Fault { detail: subject.exit_detail(), ..fault } } else { fault })
    }
}
