//! Puts into words why a subject gets no repair. The agents' verdicts cannot carry that, or other units' names.

use super::{FaultExplanation, RECOVER_DATASTORE, RepairProspect, SubjectContext, ladder};
use crate::{advice, wording};
use zeta_bft_core::protocol::evidence::{DownCause, LastExit};
use zeta_bft_core::protocol::policy::KindName;
use zeta_bft_core::protocol::statement::ActionKind;
use zeta_bft_core::protocol::types::Timestamp;
use zeta_bft_core::protocol::warden::facts::{RepairObstacle, Restraint};
use zeta_bft_settings::platform::current_platform;

const NO_STEP: &str = "no repair step applies to this fault";

/// Says why `obstacle` keeps the subject from being repaired, and what the operator can do.
pub(super) fn obstacle_prospect(context: SubjectContext<'_>, obstacle: &RepairObstacle) -> RepairProspect {
    let name = &context.subject.name;
    let unit = context.setup.unit(name).unwrap_or(name);
    let check_yourself = format!("Restart it yourself if it hangs. See `zeta-bft explain {name}`.");

    match obstacle {
        RepairObstacle::Environment { stays_down: true, .. } => RepairProspect::from_repair_text(NO_STEP)
            .with_step_after_cause("When the cause is fixed, start it.".to_owned()),
        // The advice for a blocked persona says whether a restart helps.
        RepairObstacle::Environment { .. } if context.subject.kind == KindName::Persona => RepairProspect::default(),
        RepairObstacle::Environment { .. } | RepairObstacle::NoStep(_) => RepairProspect::from_repair_text(NO_STEP),
        RepairObstacle::ObserveMode { .. } => {
            RepairProspect::from_repair_text("no repair, because this node is in observe mode")
        }
        RepairObstacle::FleetHold => RepairProspect::from_repair_text("no repair, because the fleet is on hold"),
        RepairObstacle::Hold if context.subject.held_by.is_none() => {
            RepairProspect::from_repair_text("no repair while it is paused")
        }
        RepairObstacle::Hold | RepairObstacle::Journal | RepairObstacle::LeftDown { cause: None, .. } => {
            ladder::state_prospect(context)
        }
        RepairObstacle::Freeze => ladder::state_prospect(context)
            .with_step_after_cause("Check the host's load, clock and network.".to_owned()),
        // The agents may still judge the unit by its earlier definition.
        RepairObstacle::UnitNotFound => {
            ladder::state_prospect(context).with_sole_step(advice::missing_unit_advice(context.subject, context.setup))
        }

        RepairObstacle::Restrained { restraint, exit } => restraint_prospect(context, restraint, *exit),
        RepairObstacle::LeftDown { cause: Some(cause), is_job, is_forgotten } => {
            left_down_prospect(context, cause, *is_job, *is_forgotten)
        }
        RepairObstacle::JobRuns => explained_prospect(
            "its job's last run failed, and the next is still running".to_owned(),
            format!("See `journalctl -u {unit}` for the failure, and for this run's progress."),
        ),
        RepairObstacle::Starved => explained_prospect(
            "it has no chance to answer its probe, so it is not restarted".to_owned(),
            format!("Check `top`, `/proc/pressure`, `dmesg`, the mounts and the limits of {unit}."),
        ),
        RepairObstacle::StepHangs { step, class, is_stopping } => {
            let phase = if *is_stopping { "has not stopped yet" } else { "has not started yet" };
            let fault = wording::fault_in_past_tense(*class);
            explained_prospect(
                format!("it {fault}, and zeta-bft's {step} is still running, because {unit} {phase}"),
                format!("See `systemctl status {unit}` and `journalctl -u {unit}`."),
            )
        }

        RepairObstacle::StoppedByStep(ActionKind::CopyAside) => {
            RepairProspect::from_repair_text("it was stopped for a copy of its datastore")
                .with_sole_step(RECOVER_DATASTORE)
        }
        RepairObstacle::StoppedByStep(_) => RepairProspect::from_repair_text("it was stopped by a repair step"),
        RepairObstacle::NoExecutor(error) => {
            RepairProspect::from_repair_text(format!("cannot start the authorised repair: {error}"))
        }
        RepairObstacle::Aborted => RepairProspect::from_repair_text("several repairs were aborted")
            .with_sole_step(format!("Repair it yourself. For the reason, see `zeta-bft history {name}`.")),
        RepairObstacle::Unheard => {
            RepairProspect::from_repair_text("no repair, because it answers the warden, although not the agents")
                .with_sole_step("Restart it yourself, or see `zeta-bft quorum`.")
        }
        RepairObstacle::ConnectionRefused => {
            RepairProspect::from_repair_text("no repair, because the warden refused its connection")
                .with_sole_step("Search the warden's log for \"connection rejected\".")
        }
        RepairObstacle::CpuTimeUnknown => {
            RepairProspect::from_repair_text("no repair, because its CPU time cannot be read")
                .with_sole_step(check_yourself)
        }
        RepairObstacle::KeptFromAnswering(kept) => RepairProspect::from_repair_text(format!(
            "no repair, because it missed many challenges while unable to run; it now {}",
            kept.text()
        ))
        .with_sole_step("Check the host's load."),
    }
}

/// A prospect with the warden's own explanation of the fault, and the only next step.
pub(super) fn explained_prospect(text: String, next_step: String) -> RepairProspect {
    RepairProspect { explanation: Some(FaultExplanation { text, has_exit: false }), ..RepairProspect::default() }
        .with_sole_step(next_step)
}

/// Explains a unit that is not restarted because that would do harm. `exit` is set if it has crashed.
fn restraint_prospect(context: SubjectContext<'_>, restraint: &Restraint, exit: Option<LastExit>) -> RepairProspect {
    let name = &context.subject.name;
    let unit = context.setup.unit(name).unwrap_or(name);
    let fault = match exit {
        Some(LastExit::Code(status)) if status != 0 => format!("exited with status {status}"),
        Some(LastExit::Signal(signal)) => format!("was killed by signal {signal}"),
        Some(_) => "is down".to_owned(),
        None => "fails its health checks".to_owned(),
    };
    let has_exit = matches!(exit, Some(LastExit::Code(1..) | LastExit::Signal(_)));
    let explain_fault = |text, next_step: String| {
        RepairProspect { explanation: Some(FaultExplanation { text, has_exit }), ..RepairProspect::default() }
            .with_sole_step(next_step)
    };
    let fix_and_start = format!("See `journalctl -u {unit}`. When it is fixed, run `systemctl start {unit}`.");

    match restraint {
        Restraint::NeedsStopped(other) => explain_fault(
            format!("it {fault}, and a restart would also start {other}, which was shut down"),
            format!("When the work is done, run `systemctl start {other}`. The repair then follows."),
        ),
        Restraint::NeedsHeld(other) => explain_fault(
            format!("it {fault}, and a restart would also start {other}, which is down and held"),
            format!("When the work is done, start {other} and release its hold. The repair then follows."),
        ),
        Restraint::RestartsHeld(other) => explain_fault(
            format!("it {fault}, and a restart would also restart {other}, which is held"),
            format!("When the work is done, run `zeta-bft release {other}`. The repair then follows."),
        ),
        Restraint::WouldStop(other) => explain_fault(
            format!("it {fault}, and is not restarted because that would stop {other} (Conflicts=)"),
            format!("Decide which of the two should run. To switch, run `systemctl start {unit}`."),
        ),
        Restraint::PreventsRestart => explain_fault(
            format!("it {fault}, and is not restarted because of its RestartPreventExitStatus="),
            fix_and_start,
        ),
        Restraint::AnnouncedStop => explain_fault(
            format!("it reported STOPPING=1 and then {fault}. Its unit was not stopped, and it is not restarted"),
            fix_and_start,
        ),
        Restraint::TimerJob => explain_fault(
            format!("its scheduled job {fault}, and is not run again before its next turn"),
            fix_and_start,
        ),
        Restraint::AnswersWithError => explained_prospect(
            "it answers its probe with an error, so it is not restarted".to_owned(),
            format!(
                "See `journalctl -u {unit}`. Only the probe's `restart_on_error` repairs this answer. To restart it now, {}.",
                advice::systemctl_phrase("restart", name, context.setup)
            ),
        ),
        Restraint::SlowStart { until } => {
            delayed_restart_prospect(context, "no probe is known to have passed since it started", *until)
        }
        Restraint::DeadOrBusy { until } => {
            delayed_restart_prospect(context, "its probe fails while its process runs", *until)
        }
    }
}

/// Explains a unit whose restart waits `until` a later time, and how to bring it forward or prevent it.
fn delayed_restart_prospect(context: SubjectContext<'_>, why: &str, until: Timestamp) -> RepairProspect {
    let name = &context.subject.name;
    let unit = context.setup.unit(name).unwrap_or(name);
    let minutes = until.saturating_since(context.now).as_secs().div_ceil(60);
    let restart = advice::systemctl_phrase("restart", name, context.setup);
    explained_prospect(
        format!("{why}, so it is restarted only in {minutes} min"),
        format!(
            "See `journalctl -u {unit}`. To restart it now, {restart}. To prevent that, raise the probe's `slow_start`, or run \
             `zeta-bft hold {name} --reason TEXT`."
        ),
    )
}

/// Explains a unit that is down without a crash, although the operator did not ask for that.
fn left_down_prospect(
    context: SubjectContext<'_>,
    cause: &DownCause,
    is_job: bool,
    is_forgotten: bool,
) -> RepairProspect {
    let name = &context.subject.name;
    let unit = context.setup.unit(name).unwrap_or(name);
    let start = format!("To start it, run `systemctl start {unit}`.");
    let keep_down = if is_forgotten {
        format!("zeta-bft hold {name} --reason TEXT")
    } else {
        format!("systemctl disable --now {unit}")
    };
    let start_or_stop = format!("{start} If it should stay down, run `{keep_down}`.");

    let (text, next_step) = match cause {
        DownCause::NeverStarted => ("it has not been started since the node booted".to_owned(), start_or_stop),
        DownCause::CleanExit if context.subject.kind == KindName::K3s => (
            "it exited with status 0, as it does when a component dies, or its failure was reset".to_owned(),
            format!(
                "{start_or_stop} To have such an exit repaired, set `exit0 = \"fault\"` in {} and {}.",
                current_platform().setting_name(&format!("[subjects.{name}]"), &format!("subjects.{name}")),
                current_platform().apply_config_advice()
            ),
        ),
        DownCause::CleanExit | DownCause::AnnouncedStop | DownCause::PreventsRestart => (
            "it exited without an error, although its unit was not stopped, or its failure was reset".to_owned(),
            format!("See `journalctl -u {unit}`. {start_or_stop}"),
        ),
        DownCause::Disabled => (
            "it has crashed, and is not restarted because its unit is disabled".to_owned(),
            format!(
                "See `journalctl -u {unit}`. To guard it again, run `systemctl enable --now {unit}`. If it should stay down, \
                 run `systemctl stop {unit}`."
            ),
        ),
        DownCause::Signal(signal) => {
            (format!("signal {signal} ended it, although its unit was not stopped"), start_or_stop)
        }
        DownCause::Condition => (
            "a condition or assertion of its unit failed, so systemd did not start it".to_owned(),
            format!("`systemctl status {unit}` names it. {start_or_stop}"),
        ),
        DownCause::FailureOf(other) if is_job => (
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
    explained_prospect(text, next_step)
}
