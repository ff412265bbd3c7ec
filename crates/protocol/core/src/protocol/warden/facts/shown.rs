//! Projects the health that pages onto the health that is shown, so that the two cannot disagree.
//!
//! | [`SubjectHealth`] | Is shown as |
//! |---|---|
//! | `Works`, `Runs`, `Recovering` | `ok`, or `unknown` before a first good tick or without k3s's credential |
//! | `Down`, while its fault shows | `failing` or `blocked` |
//! | `Down` after that, `Unproven`, `Unseen` | `unknown`, or the fault that is reported |
//! | `Stopped` | `stopped`, or `unknown` while a disabled or masked unit still runs |
//!
//! A paused persona is shown as `paused` instead. The evidence only chooses within a row, and gives the reason.

use super::{SubjectFacts, SubjectHealth};
use crate::protocol::evidence::{Reason, UnitReading};
use crate::protocol::health::{Health, HealthAssessment};

/// What the agents and the service manager say of a subject.
#[derive(Clone, Copy, Debug)]
pub struct HealthEvidence {
    pub reported: HealthAssessment,
    pub unit: Option<UnitReading>,
    pub has_process: bool,
    pub is_crash_looping: bool,
}

impl SubjectFacts {
    /// The subject's health as every reader shows it.
    pub fn shown_health(&self, evidence: HealthEvidence) -> HealthAssessment {
        let reported = evidence.reported;
        if self.is_paused {
            return unreported(Health::Paused, None);
        }

        match self.health {
            SubjectHealth::Stopped { .. } => evidence.stop(),
            SubjectHealth::Works | SubjectHealth::Runs | SubjectHealth::Recovering => match reported.health {
                Health::Ok | Health::Unknown => reported,
                Health::Failing | Health::Blocked | Health::Stopped | Health::Paused => {
                    unreported(Health::Unknown, None)
                }
            },
            SubjectHealth::Down if !self.is_fault_past => {
                self.shown_fault(evidence).unwrap_or(unreported(Health::Failing, evidence.crash_reason()))
            }
            SubjectHealth::Down | SubjectHealth::Unproven | SubjectHealth::Unseen => {
                self.shown_fault(evidence).unwrap_or(match reported.health {
                    Health::Unknown => reported,
                    _ => unreported(Health::Unknown, Some(Reason::Grace)),
                })
            }
        }
    }

    /// The fault that a quorum reports, or else one that only the warden can know of. Only the warden remembers who has
    /// stopped a unit, and counts the restarts of wrappers and agents.
    fn shown_fault(&self, evidence: HealthEvidence) -> Option<HealthAssessment> {
        if matches!(evidence.reported.health, Health::Failing | Health::Blocked) {
            return Some(evidence.reported);
        }

        let is_looping = evidence.is_crash_looping || self.failing_agent_restarts().is_some();
        let (health, reason) = match evidence.unit {
            Some(UnitReading::Operator(Reason::Dependency)) => (Health::Blocked, Reason::Dependency),
            Some(UnitReading::Operator(Reason::Exited)) => (Health::Failing, Reason::Exited),
            Some(UnitReading::Operator(Reason::NotFound)) if !evidence.has_process => {
                (Health::Failing, Reason::NotFound)
            }
            _ if is_looping => (Health::Failing, Reason::AutoRestart),
            _ => return None,
        };
        Some(unreported(health, Some(reason)))
    }
}

impl HealthEvidence {
    /// The health of a unit that the operator has stopped, frozen, disabled or masked.
    fn stop(self) -> HealthAssessment {
        let reason = if let Some(UnitReading::Operator(reason)) = self.unit { Some(reason) } else { None };
        let runs_unguarded = self.has_process && matches!(reason, Some(Reason::Disabled | Reason::Masked));
        let health = if runs_unguarded { Health::Unknown } else { Health::Stopped };

        let is_reported = (self.reported.health, self.reported.reason) == (health, reason);
        if is_reported { self.reported } else { unreported(health, reason) }
    }

    fn crash_reason(self) -> Option<Reason> {
        if let Some(UnitReading::Crashed(reason)) = self.unit { Some(reason) } else { None }
    }
}

/// A health that the warden has not taken from the agents' verdicts.
const fn unreported(health: Health, reason: Option<Reason>) -> HealthAssessment {
    HealthAssessment { health, reason, vendors: 0, first_tick: None }
}
