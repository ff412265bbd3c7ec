//! Holds back a repair that a quorum would authorise, but that would do harm.
//!
//! A restraint rests on what systemd tells the warden itself, on the holds and on a quorum's verdicts, so no single
//! vendor can cause one. A restrained subject gets no ladder step and no retry, and costs no budget.

use super::{Subject, Warden};
use crate::protocol::codec::StatementCodec;
use crate::protocol::evidence::{DownCause, FaultClass, LastExit, Reason, UnitContext, UnitReading, is_intended};
use crate::protocol::meaning::Restart;
use crate::protocol::policy::{SubjectKind, page_after};
use crate::protocol::types::{Incarnation, SubjectName, Timestamp};
use std::time::Duration;

/// The wait for a slow start doubles at most this often.
const MAX_DOUBLINGS: u32 = 8;

/// What the warden knows of a unit besides its state.
#[derive(Clone, Debug, Default, Hash)]
pub(super) struct Circumstances {
    context: UnitContext,
    /// The last invocation that a quorum has seen UP. Tracked only if a slow start is waited for.
    proven_run: Option<Incarnation>,
    /// How many invocations in a row were restarted before they had passed their probe.
    slow_restarts: u32,
    /// The last invocation that was left alone for another reason than its own clean exit.
    stopped_run: Option<Incarnation>,
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Restraint {
    /// A restart would start this unit, which was shut down.
    NeedsStopped(String),
    /// A restart would start this unit, which is down and held.
    NeedsHeld(String),
    /// A restart would stop this unit.
    WouldStop(String),
    /// The unit's exit is in `RestartPreventExitStatus=`.
    PreventsRestart,
    /// The unit said that it was stopping before it failed, so someone may have asked it to.
    AnnouncedStop,
    /// The unit is a timer's job, and the operator wrote no ladder for it.
    Job,
    /// This invocation has not passed its probe yet, and may just be slow.
    SlowStart { until: Timestamp },
    /// The service answers its probe with an error, so it is alive.
    Unavailable,
    /// The probe's command fails at once while the service runs, which may just be recovering.
    Unclear { until: Timestamp },
}

impl Restraint {
    /// When the restraint ends, if time alone ends it.
    pub const fn until(&self) -> Option<Timestamp> {
        match self {
            Self::SlowStart { until } | Self::Unclear { until } => Some(*until),
            _ => None,
        }
    }

    /// Whether the harm is to another unit. That rules out runbooks too, because they end by starting the subject.
    pub(super) const fn protects_other_unit(&self) -> bool {
        matches!(self, Self::NeedsStopped(_) | Self::NeedsHeld(_) | Self::WouldStop(_))
    }
}

impl Subject {
    pub(super) fn context(&self) -> &UnitContext {
        &self.plan.circumstances.context
    }

    /// Whether the unit's state is unknown, as while systemd reloads, and its last known run was left alone.
    pub(super) fn is_unseen_since_stop(&self) -> bool {
        self.unit.is_none() && self.plan.circumstances.stopped_run == Some(self.episode.incarnation)
    }

    /// Whether only a pass of its probe shows that a start has ended. A written `grace` says how long a start takes.
    fn may_start_slowly(&self) -> bool {
        self.policy.kind == SubjectKind::Unit && self.policy.written.grace.is_none()
    }
}

impl<C: StatementCodec> Warden<C> {
    pub(super) fn set_context(&mut self, name: &SubjectName, context: UnitContext) {
        if self.kernel.subjects().contains_key(name) {
            self.plan_mut(name).circumstances.context = context;
        }
    }

    /// What would hold back a repair of the subject now.
    pub(super) fn restraint(&self, subject: &Subject) -> Option<Restraint> {
        let context = subject.context();
        for other in &context.would_start {
            if other.subject.as_ref().is_some_and(|name| self.kernel.hold_on(name).is_some()) {
                return Some(Restraint::NeedsHeld(other.unit.clone()));
            }
            if other.is_stopped {
                return Some(Restraint::NeedsStopped(other.unit.clone()));
            }
        }
        if let Some(rival) = context.would_stop.first() {
            return Some(Restraint::WouldStop(rival.clone()));
        }

        match context.cause {
            Some(DownCause::PreventsRestart) => Some(Restraint::PreventsRestart),
            Some(DownCause::AnnouncedStop) => Some(Restraint::AnnouncedStop),
            _ if context.is_job && !subject.policy.written.ladder => Some(Restraint::Job),
            _ => self.restraint_by_probe(subject),
        }
    }

    /// The restraint on a fault that a quorum reports. Agents that have restarted take an announced stop for a real one,
    /// so that fault needs no quorum.
    pub(super) fn active_restraint(&self, subject: &Subject) -> Option<Restraint> {
        let is_moot = subject.state.is_committed() || self.kernel.reading(subject).is_none_or(is_intended);
        self.restraint(subject).filter(|_| !is_moot).filter(|restraint| {
            *restraint == Restraint::AnnouncedStop
                || self.kernel.quorum_reports(subject, |verdict| verdict.repairable_fault().is_some())
        })
    }

    /// Holds back the restart of a running service, unless a quorum's probes suggest that it would help.
    fn restraint_by_probe(&self, subject: &Subject) -> Option<Restraint> {
        if subject.policy.kind != SubjectKind::Unit {
            return None;
        }
        let is_ahead = |end: &Timestamp| self.now() < *end;
        let slow_start = self.end_of_slow_start(subject).filter(is_ahead).map(|until| Restraint::SlowStart { until });
        let doubt = || self.end_of_doubt(subject).filter(is_ahead).map(|until| Restraint::Unclear { until });

        match self.agreed_restart(subject) {
            None | Some(Restart::AtOnce | Restart::OnlyOnce) => slow_start,
            Some(Restart::AfterWait) => slow_start.or_else(doubt),
            Some(Restart::Never) => Some(Restraint::Unavailable),
        }
    }

    /// The least cautious restart that a quorum's BROKEN verdicts allow.
    fn agreed_restart(&self, subject: &Subject) -> Option<Restart> {
        Restart::ALL.into_iter().find(|restart| {
            self.kernel.quorum_reports(subject, |verdict| {
                verdict.class == Some(FaultClass::Broken)
                    && subject.policy.meaning(verdict).restart().is_some_and(|allowed| allowed <= *restart)
            })
        })
    }

    /// How long the subject's start may take.
    fn start_allowance(&self, subject: &Subject) -> Duration {
        let doublings = subject.plan.circumstances.slow_restarts;
        subject.policy.written.grace.unwrap_or(page_after(&self.policy.timing) * (2 << doublings))
    }

    /// When a service may be restarted although nothing shows that it is dead.
    fn end_of_doubt(&self, subject: &Subject) -> Option<Timestamp> {
        let failing_since = subject.plan.downtime.since.unwrap_or(self.now());
        Some(failing_since.max(subject.unit?.active_since?) + self.start_allowance(subject))
    }

    /// When the running invocation may be restarted. `None` if it has passed its probe, or is not waited for.
    pub(super) fn end_of_slow_start(&self, subject: &Subject) -> Option<Timestamp> {
        let known = &subject.plan.circumstances;
        let unit =
            subject.unit.filter(|unit| subject.may_start_slowly() && known.proven_run != Some(unit.incarnation))?;
        Some(unit.active_since? + self.start_allowance(subject))
    }

    /// Whether a unit that was left alone has turned out to have crashed. It has if it only exited cleanly before its
    /// automatic restart, or if its cause shows a failure. After a stop, it must first run again,
    /// or be refused a start by its start limit.
    pub(super) fn has_become_a_crash(&self, subject: &Subject) -> bool {
        let known = &subject.plan.circumstances;
        let shows_failure = matches!(
            known.context.cause,
            Some(DownCause::FailureOf(_) | DownCause::AnnouncedStop | DownCause::PreventsRestart)
        );
        let was_refused_start =
            known.context.hit_start_limit() || subject.unit.is_some_and(|unit| unit.last_exit == LastExit::StartLimit);
        self.kernel.has_crashed(subject)
            && (shows_failure || was_refused_start || known.stopped_run != Some(subject.episode.incarnation))
    }

    /// Notes the invocations that were stopped, and those that have passed their probe.
    pub(super) fn track_runs(&mut self) {
        let is_stopped = |it: &Subject| matches!(self.kernel.reading(it), Some(UnitReading::Operator(reason)) if reason != Reason::Exited);
        for name in &self.names_where(is_stopped) {
            self.plan_mut(name).circumstances.stopped_run = self.subject(name).unit.map(|unit| unit.incarnation);
        }

        let has_first_pass = |it: &Subject| {
            it.may_start_slowly()
                && it.plan.circumstances.proven_run != Some(it.episode.incarnation)
                && self.reported_health(it).is_up()
        };
        for name in &self.names_where(has_first_pass) {
            let run = self.subject(name).episode.incarnation;
            let known = &mut self.plan_mut(name).circumstances;
            known.proven_run = Some(run);
            known.slow_restarts = 0;
        }
    }

    /// Gives the next start twice as long, if the invocation that a step has replaced had never passed its probe.
    pub(super) fn count_slow_restart(&mut self, name: &SubjectName, replaced: Incarnation) {
        let may_start_slowly = self.subject(name).may_start_slowly();
        let known = &mut self.plan_mut(name).circumstances;
        if may_start_slowly && known.proven_run != Some(replaced) {
            known.slow_restarts = (known.slow_restarts + 1).min(MAX_DOUBLINGS);
        }
    }
}
