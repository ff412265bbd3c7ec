//! Holds back a repair that a quorum would authorise, but that would do harm.
//!
//! A restraint rests on what systemd tells the warden itself, on the holds and on a quorum's verdicts, so no single
//! vendor can cause one. A restrained subject gets no ladder step and no retry, and costs no budget.

use super::{Subject, Warden};
use crate::protocol::codec::StatementCodec;
use crate::protocol::evidence::{
    Attestation, DownCause, FaultClass, LastExit, Reason, UnitContext, UnitReading, is_operator_intent,
};
use crate::protocol::meaning::RestartCaution;
use crate::protocol::policy::SubjectKind;
use crate::protocol::types::{Incarnation, SubjectName, Timestamp};
use std::time::Duration;

/// The wait for a slow start doubles at most this often.
const MAX_DOUBLINGS: u32 = 8;

/// What the warden knows of a unit besides its state.
#[derive(Clone, Debug, Default, Hash)]
pub(super) struct UnitCircumstances {
    context: UnitContext,
    /// The last invocation that a quorum has seen UP. Tracked only if a slow start is waited for.
    proven_run: Option<Incarnation>,
    /// How many invocations in a row were restarted before they had passed their probe.
    slow_restarts: u32,
    /// The last invocation that was left alone for any reason other than its own clean exit, such as a stop.
    stopped_run: Option<Incarnation>,
}

/// Why a repair is held back although a quorum would authorise it.
#[derive(Clone, Debug, PartialEq, Eq, serde::Serialize, serde::Deserialize)]
pub enum Restraint {
    /// A restart would start this unit, which was shut down.
    NeedsStopped(String),
    /// A restart would start this unit, which is down and held.
    NeedsHeld(String),
    /// A restart would also restart this subject, which is held.
    RestartsHeld(SubjectName),
    /// A restart would stop this unit.
    WouldStop(String),
    /// The unit's exit is in `RestartPreventExitStatus=`.
    PreventsRestart,
    /// The unit said that it was stopping before it failed, so someone may have asked it to.
    AnnouncedStop,
    /// The unit is a timer's job, and `rerun_failed_job` is off.
    TimerJob,
    /// This invocation has not passed its probe yet, and may just be slow.
    SlowStart { until: Timestamp },
    /// The service answers its probe with an error, so it is alive.
    AnswersWithError,
    /// The probe's command fails at once while the service runs, which may just be recovering.
    DeadOrBusy { until: Timestamp },
}

impl Restraint {
    /// When the restraint ends, if time alone ends it.
    pub const fn until(&self) -> Option<Timestamp> {
        match self {
            Self::SlowStart { until } | Self::DeadOrBusy { until } => Some(*until),
            _ => None,
        }
    }

    /// Whether the harm is to another unit. That rules out runbooks too, because they end by starting the subject.
    pub(super) const fn protects_other_unit(&self) -> bool {
        matches!(self, Self::NeedsStopped(_) | Self::NeedsHeld(_) | Self::RestartsHeld(_) | Self::WouldStop(_))
    }
}

impl Subject {
    pub(super) fn unit_context(&self) -> &UnitContext {
        &self.proposer.circumstances.context
    }

    /// Whether the unit's state is unknown, as while systemd reloads, and its last known run was left alone.
    pub(super) fn is_unseen_since_stop(&self) -> bool {
        self.unit.is_none() && self.proposer.circumstances.stopped_run == Some(self.episode.incarnation)
    }

    /// Whether this is a plain unit whose start has ended only once its probe passes.
    fn may_start_slowly(&self) -> bool {
        self.policy.kind == SubjectKind::Unit && !self.policy.rules.slow_start.is_zero()
    }
}

impl<C: StatementCodec> Warden<C> {
    pub(super) fn set_unit_context(&mut self, name: &SubjectName, context: UnitContext) {
        if self.kernel.subjects().contains_key(name) {
            self.proposer_state_mut(name).circumstances.context = context;
        }
    }

    /// What would hold back a repair of the subject now: its effect on another unit, the way in which the unit went
    /// down, its being a timer's job, or its probe's results.
    pub(super) fn repair_restraint(&self, subject: &Subject) -> Option<Restraint> {
        let context = subject.unit_context();
        for other in &context.would_start {
            if other.subject.as_ref().is_some_and(|name| self.kernel.hold_on(name).is_some()) {
                return Some(Restraint::NeedsHeld(other.unit.clone()));
            }
            if other.is_stopped {
                return Some(Restraint::NeedsStopped(other.unit.clone()));
            }
        }
        if let Some(held) = context.would_restart.iter().find(|other| self.kernel.hold_on(other).is_some()) {
            return Some(Restraint::RestartsHeld(held.clone()));
        }
        if let Some(rival) = context.would_stop.first() {
            return Some(Restraint::WouldStop(rival.clone()));
        }

        match context.cause {
            Some(DownCause::PreventsRestart) => Some(Restraint::PreventsRestart),
            Some(DownCause::AnnouncedStop) => Some(Restraint::AnnouncedStop),
            _ => {
                let must_not_rerun = context.is_job && !subject.policy.rules.reruns_failed_job;
                if must_not_rerun { Some(Restraint::TimerJob) } else { self.probe_restraint(subject) }
            }
        }
    }

    /// The restraint that holds back the repair of a present fault, which a quorum must report.
    ///
    /// [`Restraint::AnnouncedStop`] needs no quorum, because agents that have restarted mistake it for the operator's
    /// stop.
    pub(super) fn active_restraint(&self, subject: &Subject) -> Option<Restraint> {
        let is_moot = subject.state.is_committed() || self.kernel.unit_reading(subject).is_none_or(is_operator_intent);
        if is_moot {
            return None;
        }

        let restraint = self.repair_restraint(subject)?;
        let has_fault = restraint == Restraint::AnnouncedStop
            || self.kernel.quorum_reports(subject, |verdict| verdict.repairable_fault().is_some());
        has_fault.then_some(restraint)
    }

    /// Holds back the restart of a running service, unless a quorum's probes suggest that it would help.
    fn probe_restraint(&self, subject: &Subject) -> Option<Restraint> {
        if subject.policy.kind != SubjectKind::Unit {
            return None;
        }

        let slow_start = match self.slow_start_deadline(subject) {
            Some(until) if self.now() < until => Some(Restraint::SlowStart { until }),
            _ => None,
        };

        match self.agreed_restart_caution(subject) {
            None | Some(RestartCaution::AtOnce | RestartCaution::OnlyOnce) => slow_start,
            Some(RestartCaution::AfterWait) if slow_start.is_some() => slow_start,
            Some(RestartCaution::AfterWait) => {
                let until = self.unclear_probe_deadline(subject)?;
                (self.now() < until).then_some(Restraint::DeadOrBusy { until })
            }
            Some(RestartCaution::Never) => Some(Restraint::AnswersWithError),
        }
    }

    /// The least cautious restart that a quorum's BROKEN verdicts allow.
    fn agreed_restart_caution(&self, subject: &Subject) -> Option<RestartCaution> {
        let allows = |verdict: &Attestation, restart: RestartCaution| {
            verdict.class == Some(FaultClass::Broken)
                && subject.policy.verdict_meaning(verdict).restart_caution().is_some_and(|allowed| allowed <= restart)
        };
        RestartCaution::ALL
            .into_iter()
            .find(|restart| self.kernel.quorum_reports(subject, |verdict| allows(verdict, *restart)))
    }

    /// How long the subject's start may take: `slow_start`, doubled for each run
    /// in a row that was restarted before it passed its probe.
    fn allowed_start_time(&self, subject: &Subject) -> Duration {
        let doublings = subject.proposer.circumstances.slow_restarts;
        subject.policy.rules.slow_start * (1 << doublings)
    }

    /// When a running service whose probe fails may be restarted, although nothing shows that it is dead.
    fn unclear_probe_deadline(&self, subject: &Subject) -> Option<Timestamp> {
        let failing_since = subject.proposer.downtime.down_since.unwrap_or(self.now());
        Some(failing_since.max(subject.unit?.active_since?) + self.allowed_start_time(subject))
    }

    /// When an invocation that has never passed its probe may be restarted. `None` if it has passed, or if the warden
    /// does not wait for this subject's slow starts.
    pub(super) fn slow_start_deadline(&self, subject: &Subject) -> Option<Timestamp> {
        let unit = subject.unit?;
        let has_passed_probe = subject.proposer.circumstances.proven_run == Some(unit.incarnation);
        if has_passed_probe || !subject.may_start_slowly() {
            return None;
        }
        Some(unit.active_since? + self.allowed_start_time(subject))
    }

    /// Whether a unit that was left alone turns out to have crashed.
    ///
    /// systemd must show a crash. If this invocation was stopped, that is not enough: its cause must show a failure, or
    /// its start limit must have refused a start.
    pub(super) fn has_become_a_crash(&self, subject: &Subject) -> bool {
        let circumstances = &subject.proposer.circumstances;
        let shows_failure = matches!(
            circumstances.context.cause,
            Some(DownCause::FailureOf(_) | DownCause::AnnouncedStop | DownCause::PreventsRestart)
        );
        let was_refused_start = circumstances.context.hit_start_limit()
            || subject.unit.is_some_and(|unit| unit.last_exit == LastExit::StartLimit);
        let was_stopped = circumstances.stopped_run == Some(subject.episode.incarnation);

        self.kernel.has_crashed(subject) && (shows_failure || was_refused_start || !was_stopped)
    }

    /// Notes the invocations that were stopped, and those that have passed their probe.
    pub(super) fn track_stopped_and_proven_runs(&mut self) {
        let is_stopped = |subject: &Subject| {
            let reading = self.kernel.unit_reading(subject);
            matches!(reading, Some(UnitReading::Operator(reason)) if reason != Reason::Exited)
        };
        for name in &self.subject_names_where(is_stopped) {
            self.proposer_state_mut(name).circumstances.stopped_run =
                self.subject(name).unit.map(|unit| unit.incarnation);
        }

        let has_first_pass = |subject: &Subject| {
            subject.may_start_slowly()
                && subject.proposer.circumstances.proven_run != Some(subject.episode.incarnation)
                && self.reported_health(subject).is_up()
        };
        for name in &self.subject_names_where(has_first_pass) {
            let run = self.subject(name).episode.incarnation;
            let circumstances = &mut self.proposer_state_mut(name).circumstances;
            circumstances.proven_run = Some(run);
            circumstances.slow_restarts = 0;
        }
    }

    /// Gives the next start twice as long, if the invocation that a step has replaced had never passed its probe.
    pub(super) fn count_slow_restart(&mut self, name: &SubjectName, replaced: Incarnation) {
        let may_start_slowly = self.subject(name).may_start_slowly();
        let circumstances = &mut self.proposer_state_mut(name).circumstances;
        if may_start_slowly && circumstances.proven_run != Some(replaced) {
            circumstances.slow_restarts = (circumstances.slow_restarts + 1).min(MAX_DOUBLINGS);
        }
    }
}
