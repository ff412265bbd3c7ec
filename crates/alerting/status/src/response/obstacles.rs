//! Puts into words why a subject gets no repair. The agents' verdicts have no room for that, or for other units' names.

use super::{RECOVER_DATASTORE, Response, Scene};
use crate::health::{Assessment, Health};
use crate::{advice, wording};
use zeta_bft_core::protocol::evidence::{DownCause, LastExit, Reason};
use zeta_bft_core::protocol::policy::KindName;
use zeta_bft_core::protocol::statement::ActionKind;
use zeta_bft_core::protocol::types::Timestamp;
use zeta_bft_core::protocol::warden::facts::{Obstacle, Restraint};

const NO_STEP: &str = "no repair step applies to this fault";

/// Corrects `shown`, which is what the view alone suggests.
pub(super) fn describe(shown: Response, scene: Scene<'_>, obstacle: &Obstacle) -> Response {
    let name = &scene.subject.name;
    let unit = scene.site.unit(name).unwrap_or(name);
    let check_yourself =
        format!("Check the process, and restart it yourself if it hangs. See `zeta-bft explain {name}`.");

    match obstacle {
        Obstacle::Environment { stays_down: true, .. } => {
            shown.with_repair(NO_STEP).adding_step("When the cause is fixed, start it.")
        }
        // The advice for a blocked persona says whether a restart helps.
        Obstacle::Environment { .. } if scene.subject.kind == KindName::Persona => Response { repair: None, ..shown },
        Obstacle::Environment { .. } | Obstacle::NoStep(_) => shown.with_repair(NO_STEP),
        Obstacle::ObserveMode { .. } => shown.with_repair("none, because this node is in observe mode"),
        Obstacle::FleetHold => shown.with_repair("none, because the fleet is on hold"),
        Obstacle::Hold | Obstacle::Journal | Obstacle::Freeze => shown,
        // The agents may still judge the unit by its earlier definition.
        Obstacle::UnitNotFound => {
            let found = Assessment { health: Health::Unknown, reason: Some(Reason::NotFound), ..scene.found };
            Response { next_step: advice::next_step(scene.view, scene.subject, found, scene.site), ..shown }
        }
        Obstacle::LeftDown { cause: None, .. } => shown,

        Obstacle::Restrained { restraint, exit } => restrained(scene, restraint, *exit),
        Obstacle::LeftDown { cause: Some(cause), is_job, is_forgotten } => {
            left_down(scene, cause, *is_job, *is_forgotten)
        }
        Obstacle::JobRuns => explained(
            "its job is still running, and has no time limit".to_owned(),
            format!("See `journalctl -u {unit}`. If a run may take this long, set its TimeoutStartSec=."),
        ),
        Obstacle::Starved => explained(
            "it has no chance to answer its probe, so it is not restarted".to_owned(),
            format!(
                "See `top`, `/proc/pressure` and `dmesg`, and check the mounts and any CPU or I/O limit of {unit}."
            ),
        ),
        Obstacle::StepHangs { step, class, is_stopping } => {
            let phase = if *is_stopping { "has not stopped yet" } else { "has not started yet" };
            let fault = wording::past_fault(*class);
            explained(
                format!("it {fault}, and zeta-bft's {step} is still running, because {unit} {phase}"),
                format!("See what it waits for with `systemctl status {unit}` and `journalctl -u {unit}`."),
            )
        }

        Obstacle::StoppedByStep(ActionKind::CopyAside) => {
            shown.with_repair("it was stopped for a copy of its datastore").with_step(RECOVER_DATASTORE)
        }
        Obstacle::StoppedByStep(_) => shown.with_repair("it was stopped by a repair step"),
        Obstacle::NoExecutor(error) => shown.with_repair(format!("cannot start the authorised repair: {error}")),
        Obstacle::Aborted => shown
            .with_repair("several repairs were aborted")
            .with_step(format!("See why in `zeta-bft history {name}`, and repair it yourself.")),
        Obstacle::Unheard => shown
            .with_repair("none, because it answers the warden, although not the agents")
            .with_step("See `zeta-bft quorum`, or restart it yourself."),
        Obstacle::ConnectionRefused => shown
            .with_repair("none, because the warden refused its connection")
            .with_step("Search the warden's log for \"connection rejected\"."),
        Obstacle::CpuTimeUnknown => {
            shown.with_repair("none, because its CPU time cannot be read").with_step(check_yourself)
        }
        Obstacle::KeptFromAnswering(kept) => shown
            .with_repair(format!("none, because it missed many challenges while unable to run; it now {}", kept.text()))
            .with_step("Check the host's load."),
    }
}

fn explained(explanation: String, next_step: String) -> Response {
    Response { explanation: Some(explanation), next_step: Some(next_step), ..Response::default() }
}

fn restrained(scene: Scene<'_>, restraint: &Restraint, exit: Option<LastExit>) -> Response {
    let name = &scene.subject.name;
    let unit = scene.site.unit(name).unwrap_or(name);
    let fault = match exit {
        Some(LastExit::Code(status)) if status != 0 => format!("exited with status {status}"),
        Some(LastExit::Signal(signal)) => format!("was killed by signal {signal}"),
        Some(_) => "is down".to_owned(),
        None => "fails its health checks".to_owned(),
    };
    let fix_and_start = format!("Fix the cause (see `journalctl -u {unit}`), then run `systemctl start {unit}`.");

    match restraint {
        Restraint::NeedsStopped(other) => explained(
            format!("it {fault}, and a restart would also start {other}, which was shut down"),
            format!("When the work is done, run `systemctl start {other}`. The repair then follows."),
        ),
        Restraint::NeedsHeld(other) => explained(
            format!("it {fault}, and a restart would also start {other}, which is down and held"),
            format!("When the work is done, start {other} and release its hold. The repair then follows."),
        ),
        Restraint::WouldStop(other) => explained(
            format!("it {fault}, and is not restarted because that would stop {other} (Conflicts=)"),
            format!("Decide which of the two should run. To switch, run `systemctl start {unit}`."),
        ),
        Restraint::PreventsRestart => explained(
            format!("it {fault}, and is not restarted because of its RestartPreventExitStatus="),
            fix_and_start,
        ),
        Restraint::AnnouncedStop => explained(
            format!("it reported STOPPING=1 and then {fault}. Its unit was not stopped, and it is not restarted"),
            fix_and_start,
        ),
        Restraint::Job => {
            explained(format!("its scheduled job {fault}, and is not run again before its next turn"), fix_and_start)
        }
        Restraint::Unavailable => explained(
            "its probe gets an error, but it is alive, so it is not restarted".to_owned(),
            format!(
                "Fix what the answer names (see `journalctl -u {unit}`). If a restart does help with this answer, \
                     write a `ladder` for {name}."
            ),
        ),
        Restraint::SlowStart { until } => waiting(scene, "its probe has not passed since it started", *until),
        Restraint::Unclear { until } => waiting(scene, "its probe fails while its process runs", *until),
    }
}

fn waiting(scene: Scene<'_>, why: &str, until: Timestamp) -> Response {
    let name = &scene.subject.name;
    let unit = scene.site.unit(name).unwrap_or(name);
    let minutes = until.saturating_since(scene.now).as_secs().div_ceil(60);
    explained(
        format!("{why}, so it is restarted only in {minutes} min"),
        format!(
            "See `journalctl -u {unit}`. To prevent the restart, run `zeta-bft hold {name} --reason TEXT`. If you know how \
             long a start takes, set the probe's `grace`."
        ),
    )
}

/// Explains a unit that is down without a crash, although the operator did not ask for that.
fn left_down(scene: Scene<'_>, cause: &DownCause, is_job: bool, is_forgotten: bool) -> Response {
    let name = &scene.subject.name;
    let unit = scene.site.unit(name).unwrap_or(name);
    let start = format!("To start it, run `systemctl start {unit}`.");
    let keep_down = if is_forgotten {
        format!("zeta-bft hold {name} --reason TEXT")
    } else {
        format!("systemctl disable --now {unit}")
    };
    let start_or_stop = format!("{start} If it should stay down, run `{keep_down}`.");

    let (text, next_step) = match cause {
        DownCause::NeverStarted => ("it has not been started since the node booted".to_owned(), start_or_stop),
        DownCause::CleanExit | DownCause::AnnouncedStop | DownCause::PreventsRestart => (
            "it exited without an error, although its unit was not stopped, or its failure was reset".to_owned(),
            format!("See `journalctl -u {unit}`. {start_or_stop}"),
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
    explained(text, next_step)
}
