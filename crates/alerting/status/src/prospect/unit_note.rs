//! Puts into words what systemd shows of a unit beyond its exit status: its result, a pending job, or what its stop
//! waits for.

use super::obstacles::explained_prospect;
use super::{RepairProspect, SubjectContext, pending};
use crate::advice;
use std::time::Duration;
use zeta_bft_core::protocol::evidence::{RunResult, StopStage, UnitNote};
use zeta_bft_core::protocol::warden::facts::{NextAction, RepairObstacle, SubjectFacts, SubjectHealth};
use zeta_bft_settings::duration::human_duration;
use zeta_bft_untrusted as untrusted;

/// A reload or a queued job that has taken less than this explains nothing.
const MIN_SLOW_JOB_AGE: Duration = Duration::from_secs(10);

/// Explains an agent that systemd restarts in vain. Its peers see only the start job, which waits for the unit's
/// restart delay.
pub(super) fn explain_restarting_agent(context: SubjectContext<'_>, facts: &SubjectFacts) -> Option<RepairProspect> {
    let restarts = facts.failing_agent_restarts()?;
    let prospect = explained_prospect(
        "it keeps failing to start".to_owned(),
        advice::restarting_agent_advice(&context.subject.name, context.setup),
    );
    Some(RepairProspect { repair: Some(format!("systemd has restarted it {} times", restarts.count)), ..prospect })
}

/// Explains a subject that does not work, and that gets no repair because systemd has a job for it.
pub(super) fn explain_pending_job(context: SubjectContext<'_>, facts: &SubjectFacts) -> Option<RepairProspect> {
    let job = facts.runs.excused_wait().filter(|job| job.has_job && context.now >= job.since + MIN_SLOW_JOB_AGE)?;
    let has_other_prospect =
        !matches!(facts.next_action, NextAction::Nothing | NextAction::Votes { .. } | NextAction::Paused { .. });
    if has_other_prospect || !matches!(facts.health, SubjectHealth::Unproven | SubjectHealth::Down) {
        return None;
    }

    let unit = context.setup.unit(&context.subject.name).unwrap_or(&context.subject.name);
    let lasted = human_duration(context.now.saturating_since(job.since));
    let probe = if context.assessment.is_from_probe(context.subject) { "its probe fails, and " } else { "" };
    let text = format!("{probe}it {} for at least {lasted}", pending::pending_phrase(job.pending));

    let repair = Some("no repair while a systemd job is pending".to_owned());
    Some(RepairProspect { repair, ..explained_prospect(text, pending::next_step(job.pending, unit)) })
}

/// Explains what a slow stop waits for. `None` if no stop is slow, or if something else keeps the subject from working.
pub(super) fn explain_slow_stop(context: SubjectContext<'_>, facts: &SubjectFacts) -> Option<RepairProspect> {
    let Some(&UnitNote::SlowStop { stage, until }) = facts.runs.note() else { return None };
    let unit = context.setup.unit(&context.subject.name).unwrap_or(&context.subject.name);
    let stopping = match facts.next_action {
        NextAction::NoRepair(RepairObstacle::StepHangs { step, .. }) => {
            format!("zeta-bft's {step} is still running, and waits for")
        }
        NextAction::Nothing | NextAction::Votes { .. } | NextAction::Paused { .. } => {
            "systemd is stopping it, and waits for".to_owned()
        }
        _ => return None,
    };

    let awaited = match stage {
        StopStage::ExecStop => "its ExecStop= command",
        StopStage::Cleanup => "its ExecStopPost= command",
        StopStage::Signalled => "its processes to exit",
        StopStage::Aborted => "its processes to exit after the watchdog's signal",
        StopStage::Killed => "a process that has survived SIGKILL",
    };
    let setting = if stage == StopStage::Aborted { "TimeoutAbortSec=" } else { "TimeoutStopSec=" };
    let limit = match until {
        Some(until) if until > context.now => {
            format!("{setting} ends in {}", human_duration(until.saturating_since(context.now)))
        }
        Some(_) => format!("the service has extended its {setting}"),
        None => format!("{setting}infinity never ends that"),
    };

    let next_step = if stage == StopStage::Killed {
        format!("That process is stuck in the kernel. Check its mounts, `dmesg` and `systemctl status {unit}`.")
    } else {
        format!(
            "See `systemctl status {unit}`. To end the wait and lose unsaved data, run \
             `systemctl kill --signal=KILL {unit}`."
        )
    };
    Some(explained_prospect(format!("{stopping} {awaited}; {limit}"), next_step))
}

/// A sentence on the last run's result, unless the exit status says it all.
pub(super) fn run_result_remark(facts: &SubjectFacts) -> Option<String> {
    if facts.health.is_up() || matches!(facts.health, SubjectHealth::Stopped { .. }) {
        return None;
    }

    match facts.runs.note()? {
        UnitNote::Failed(result) => Some(format!("systemd's result is {result}: {}.", run_result_text(*result)?)),
        UnitNote::Unknown(value) => {
            Some(format!("systemd reports {}, which this version does not know.", untrusted::safe_quote(value)))
        }
        UnitNote::SlowStop { .. } => None,
    }
}

fn run_result_text(result: RunResult) -> Option<&'static str> {
    Some(match result {
        RunResult::Success | RunResult::ExecCondition | RunResult::ExitCode | RunResult::Signal => return None,
        RunResult::StartLimitHit => "it hit its start limit (StartLimitBurst=)",
        RunResult::Resources => "it could not prepare the process",
        RunResult::Protocol => "the service did not report its start as its Type= requires",
        RunResult::Timeout => "the run exceeded TimeoutStartSec=, TimeoutStopSec= or RuntimeMaxSec=",
        RunResult::CoreDump => "`coredumpctl` may have the dump",
        RunResult::Watchdog => "the service sent no keep-alive within WatchdogSec=",
        RunResult::OomKill => "memory ran out, on the node or under MemoryMax=",
    })
}
