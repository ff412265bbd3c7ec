//! Says why a subject is down and gets no repair, where only the warden knows that. The agents' verdicts have no room
//! for the names of other units.

use super::restraints::Restraint;
use super::{State, Subject, Warden};
use crate::protocol::codec::StatementCodec;
use crate::protocol::evidence::{
    Activity, DownCause, FaultClass, LastExit, Part, Reason, UnitContext, UnitReading, is_intended,
};
use crate::protocol::policy::SubjectKind;
use crate::protocol::types::{SubjectName, Timestamp};

/// Text for pages and for the problem list.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Explanation {
    /// What is wrong, in words that follow the subject's name.
    pub text: String,
    pub next_step: String,
    /// False if zeta-bft will still repair the subject by itself.
    pub needs_person: bool,
}

impl Explanation {
    fn new(text: String, next_step: String) -> Self {
        Self { text, next_step, needs_person: true }
    }
}

impl<C: StatementCodec> Warden<C> {
    pub fn explanations(&self) -> impl Iterator<Item = (&SubjectName, Explanation)> {
        self.subjects.values().filter_map(|subject| Some((&subject.name, self.explanation(subject)?)))
    }

    /// The subjects that stay active whatever happens, because they have neither a process nor a probe. Each comes with
    /// the units that are part of it.
    pub fn unchecked_subjects(&self) -> impl Iterator<Item = (&SubjectName, &[Part])> {
        let unprobed =
            self.subjects.values().filter(|it| it.policy.kind == SubjectKind::Unit && !it.policy.written.probe);
        unprobed.filter_map(|subject| {
            let context = self.context(&subject.name);
            context.has_no_process.then_some((&subject.name, &context.parts[..]))
        })
    }

    pub(super) fn explanation(&self, subject: &Subject) -> Option<Explanation> {
        let unit = &subject.policy.unit;
        let context = self.context(&subject.name);
        if let Some(explanation) = self.unfinished_repair(subject) {
            return Some(explanation);
        }

        match self.reading(subject)? {
            UnitReading::Operator(Reason::Exited | Reason::Dependency) => {
                Some(left_down(subject, context, context.cause.as_ref()?))
            }
            UnitReading::Unknown(Reason::Starting | Reason::JobPending)
                if context.is_job && self.is_overdue(&subject.name) =>
            {
                let next_step =
                    format!("See `journalctl -u {unit}`. If a run may take this long, set its TimeoutStartSec=.");
                Some(Explanation::new("its job is still running, and has no time limit".to_owned(), next_step))
            }
            UnitReading::Running if self.is_starved(subject) => Some(Explanation::new(
                "the host is overloaded, so it cannot answer its probe in time. It is not restarted".to_owned(),
                format!("Find the load with `top` and `/proc/pressure`, and check any CPU or I/O limit of {unit}."),
            )),
            _ => Some(self.restrained(subject, self.active_restraint(subject)?)),
        }
    }

    /// Explains a repair whose systemd job has outlasted the time for a step.
    fn unfinished_repair(&self, subject: &Subject) -> Option<Explanation> {
        let (step, class, due) = match &subject.state {
            State::Acting(acting) => (self.action_kind(&subject.name, acting.attempt), acting.class, acting.slot_until),
            State::Reconciling { action, class, until, .. } => (*action, *class, *until),
            _ => return None,
        };
        let phase = match subject.unit?.activity {
            _ if self.now < due || !subject.may_be_in_job() => return None,
            Activity::Deactivating => "has not stopped yet",
            _ => "has not started yet",
        };
        let fault = match class {
            FaultClass::Crash => "crashed",
            FaultClass::Hang => "hung",
            _ => "failed its health checks",
        };

        let unit = &subject.policy.unit;
        Some(Explanation {
            text: format!("it {fault}, and zeta-bft's {step} is still running, because {unit} {phase}"),
            next_step: format!("See what it waits for with `systemctl status {unit}` and `journalctl -u {unit}`."),
            needs_person: self.is_overdue(&subject.name),
        })
    }

    fn is_starved(&self, subject: &Subject) -> bool {
        subject.policy.kind == SubjectKind::Unit && self.quorum_reports(subject, |it| it.reason == Reason::HostInDoubt)
    }

    /// The restraint on a fault that a quorum reports. Agents that have restarted take an announced stop for a real one,
    /// so that fault needs no quorum.
    pub(super) fn active_restraint(&self, subject: &Subject) -> Option<Restraint<'_>> {
        let is_moot = subject.state.is_committed() || self.reading(subject).is_none_or(is_intended);
        self.restraint(subject).filter(|_| !is_moot).filter(|restraint| {
            *restraint == Restraint::AnnouncedStop
                || self.quorum_reports(subject, |verdict| verdict.repairable_fault().is_some())
        })
    }

    pub(super) fn restrained(&self, subject: &Subject, restraint: Restraint<'_>) -> Explanation {
        let unit = &subject.policy.unit;
        let fault = match subject.unit.map(|state| state.last_exit).filter(|_| self.has_crashed(subject)) {
            Some(LastExit::Code(status)) if status != 0 => format!("exited with status {status}"),
            Some(LastExit::Signal(signal)) => format!("was killed by signal {signal}"),
            Some(_) => "is down".to_owned(),
            None => "fails its health checks".to_owned(),
        };
        let fix_and_start = format!("Fix the cause (see `journalctl -u {unit}`), then run `systemctl start {unit}`.");

        match restraint {
            Restraint::NeedsStopped(other) => Explanation::new(
                format!("it {fault}, and a restart would also start {other}, which was shut down"),
                format!("When the work is done, run `systemctl start {other}`. The repair then follows."),
            ),
            Restraint::NeedsHeld(other) => Explanation::new(
                format!("it {fault}, and a restart would also start {other}, which is down and held"),
                format!("When the work is done, start {other} and release its hold. The repair then follows."),
            ),
            Restraint::WouldStop(other) => Explanation::new(
                format!("it {fault}, and is not restarted because that would stop {other} (Conflicts=)"),
                format!("Decide which of the two should run. To switch, run `systemctl start {unit}`."),
            ),
            Restraint::PreventsRestart => Explanation::new(
                format!("it {fault}, and is not restarted because of its RestartPreventExitStatus="),
                fix_and_start,
            ),
            Restraint::AnnouncedStop => Explanation::new(
                format!("it reported STOPPING=1 and then {fault}. Its unit was not stopped, and it is not restarted"),
                fix_and_start,
            ),
            Restraint::Job => Explanation::new(
                format!("its scheduled job {fault}, and is not run again before its next turn"),
                fix_and_start,
            ),
            Restraint::Unavailable => Explanation::new(
                "its probe gets an error, but it is alive, so it is not restarted".to_owned(),
                format!(
                    "Fix what the answer names (see `journalctl -u {unit}`). If a restart does help with this answer, \
                     write a `ladder` for {}.",
                    subject.name
                ),
            ),
            Restraint::SlowStart { until } => self.waiting(subject, "its probe has not passed since it started", until),
            Restraint::Unclear { until } => self.waiting(subject, "its probe fails while its process runs", until),
        }
    }

    fn waiting(&self, subject: &Subject, why: &str, until: Timestamp) -> Explanation {
        let unit = &subject.policy.unit;
        let minutes = until.saturating_since(self.now).as_secs().div_ceil(60);
        Explanation {
            text: format!("{why}, so it is restarted only in {minutes} min"),
            next_step: format!(
                "See `journalctl -u {unit}`. To prevent the restart, run `zeta-bft hold {} --reason TEXT`. If you know \
                 how long a start takes, set the probe's `grace`.",
                subject.name
            ),
            needs_person: false,
        }
    }
}

/// Explains a unit that is down without a crash, although the operator did not ask for that.
fn left_down(subject: &Subject, context: &UnitContext, cause: &DownCause) -> Explanation {
    let unit = &subject.policy.unit;
    let start = format!("To start it, run `systemctl start {unit}`.");
    let keep_down = if context.is_forgotten {
        format!("zeta-bft hold {} --reason TEXT", subject.name)
    } else {
        format!("systemctl stop {unit}")
    };
    let start_or_stop = format!("{start} If it should stay down, run `{keep_down}`.");

    let (text, next_step) = match cause {
        DownCause::NeverStarted => ("it has not been started since the node booted".to_owned(), start_or_stop),
        DownCause::CleanExit | DownCause::AnnouncedStop | DownCause::PreventsRestart => (
            "it exited without an error, although its unit was not stopped".to_owned(),
            format!("See `journalctl -u {unit}`. {start_or_stop}"),
        ),
        DownCause::Signal(signal) => {
            (format!("signal {signal} ended it, although its unit was not stopped"), start_or_stop)
        }
        DownCause::Condition => (
            "a condition or assertion of its unit failed, so systemd did not start it".to_owned(),
            format!("`systemctl status {unit}` names it. {start_or_stop}"),
        ),
        DownCause::FailureOf(other) if context.is_job => (
            format!("its job did not run, because a unit that it requires failed: {other}"),
            format!(
                "See `journalctl -u {other}`. To run the job before it is due again, run `systemctl start {unit}`."
            ),
        ),
        DownCause::FailureOf(other) => (
            format!("a unit that it requires failed: {other}"),
            format!("See `journalctl -u {other}`. zeta-bft starts {unit} once the units that it requires run."),
        ),
        DownCause::StoppedWith(other) => {
            (format!("it went down together with {other}, and was not started again"), start_or_stop)
        }
        DownCause::DisplacedBy(other) => (format!("the start of {other} stopped it (Conflicts=)"), start_or_stop),
        DownCause::MaybeDisplacedBy(other) => {
            (format!("it was stopped just as {other} ran, which may conflict with it and is gone now"), start_or_stop)
        }
        DownCause::TriggerDown(other) => (
            format!("{other}, which starts it, is not active"),
            format!("See `systemctl status {other}`, then run `systemctl start {other}`."),
        ),
    };
    Explanation::new(text, next_step)
}
