//! Follows whether a persona's tool calls can run. A model with broken tools still answers.
//!
//! * Once a call has run with the persona's current task, three ticks in a row whose calls cannot run mean that it is
//!   not working. Before that, they are a warning.
//! * A model without a shell falls back to reading files, so a dead shell counts even if other tools work. A refused
//!   shell may be the operator's choice, and so counts only after the persona's own edit or an update.
//! * Calls that run and fail are a warning once none has succeeded for an hour.
//! * A tick without a call changes nothing, but three in a row end a warning. A report needs no tools, so three such
//!   reports end a failure too.

use super::history::{CliHistory, FAILED_TICKS, PersonaHistory, UnsuccessfulTicks};
use super::observed::{CliRun, TickObservation};
use zeta_bft_harness::ToolUse;
use zeta_bft_published::wrapper_notes::FailedCallsNote;

const WARN_AFTER_MS: u64 = 3600 * 1000;

/// What one tick shows about the persona's tools.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum ToolEvidence {
    Ran,
    CannotRun,
    Unknown,
}

/// Updates the persona's history with the tool calls of one tick, and returns what they show about its tools. If the
/// CLI itself failed, only calls that ran count as evidence.
pub(super) fn record_tick(
    persona: &mut PersonaHistory,
    cli: Option<&CliHistory>,
    tick: &TickObservation<'_>,
    run: &CliRun<'_>,
) -> ToolEvidence {
    reset_on_new_task(persona, &tick.task.digest);
    let tools = assess_tools(persona, cli, tick, run);
    let cli_succeeded = run.classification.fault.is_none();

    if !cli_succeeded && tools != ToolEvidence::Ran {
        return ToolEvidence::Unknown;
    }

    match tools {
        ToolEvidence::Ran => {
            persona.has_worked = true;
            persona.shell_has_worked |= run.tools.shell.any_ran() && run.shell_error.is_none();
            persona.program = run.program.map(str::to_owned);
            persona.release = cli.map(|cli| cli.installed.clone());
            persona.failed_ticks = 0;
            persona.failure = None;
        }
        ToolEvidence::CannotRun if persona.has_worked => {
            persona.failed_ticks = persona.failed_ticks.saturating_add(1).min(FAILED_TICKS);
            persona.failure = Some(describe_tool_failure(run));
        }
        ToolEvidence::CannotRun => {}
        ToolEvidence::Unknown => {
            count_tick_without_call(persona, tick);
            return tools;
        }
    }

    persona.ticks_without_call = 0;
    if tools == ToolEvidence::Ran && run.tools.all.any_worked() {
        persona.without_success = None;
    } else if cli_succeeded && !tick.task.is_report {
        count_tick_without_success(persona, tick, run);
    }
    tools
}

/// Forgets what is known about calls if the persona has been given another task.
fn reset_on_new_task(persona: &mut PersonaHistory, task_digest: &str) {
    if !persona.task.is_empty() && persona.task != task_digest {
        *persona = PersonaHistory { has_answered: persona.has_answered, ..PersonaHistory::default() };
    }
    task_digest.clone_into(&mut persona.task);
}

/// Decides whether the tick's calls ran. A shell that the persona needs but cannot use outweighs other tools that ran.
/// A shell that is refused or turned off may be the operator's choice, so it counts as unusable only after the
/// persona's own change of its settings or, if refused, an untested update.
fn assess_tools(
    persona: &PersonaHistory,
    cli: Option<&CliHistory>,
    tick: &TickObservation<'_>,
    run: &CliRun<'_>,
) -> ToolEvidence {
    let ToolUse { all, shell, lacks_shell, .. } = run.tools;
    let settings = &tick.settings;
    let is_untested_update = cli.is_some_and(CliHistory::is_on_trial) && !persona.calls_have_run_with(run.program, cli);

    let is_shell_broken = run.shell_error.is_some() || (shell.none_ran() && shell.denied == 0);
    let is_shell_refused = shell.none_ran() && (settings.has_own_change || is_untested_update);
    let is_shell_turned_off = shell.total == 0 && (lacks_shell || settings.turns_shell_off) && settings.has_own_change;
    let needs_shell = persona.shell_has_worked || (shell.total > 0 && shell.total == all.total);

    let is_shell_unusable = is_shell_broken || is_shell_refused || is_shell_turned_off;

    if !tick.task.has_tools_off && (all.none_ran() || (needs_shell && is_shell_unusable)) {
        ToolEvidence::CannotRun
    } else if all.any_ran() {
        ToolEvidence::Ran
    } else {
        ToolEvidence::Unknown
    }
}

/// Counts a good tick that made no call. Enough of them in a row end a warning, and for a report also a failure.
fn count_tick_without_call(persona: &mut PersonaHistory, tick: &TickObservation<'_>) {
    persona.ticks_without_call = persona.ticks_without_call.saturating_add(1);
    if persona.ticks_without_call < FAILED_TICKS {
        return;
    }

    persona.without_success = None;
    if tick.task.is_report {
        persona.failed_ticks = 0;
        persona.failure = None;
    }
}

/// Counts a good tick in which no call succeeded. Raises the warning after [`FAILED_TICKS`] such ticks, once they have
/// gone on for an hour or if no call has ever run.
fn count_tick_without_success(persona: &mut PersonaHistory, tick: &TickObservation<'_>, run: &CliRun<'_>) {
    let first = UnsuccessfulTicks { since_ms: tick.now_ms, ticks: 0, warning: None, latest: None };
    let series = persona.without_success.get_or_insert(first);
    series.ticks = series.ticks.saturating_add(1).min(FAILED_TICKS);

    let call = run.shell_error.or(run.failed_call).unwrap_or_default();
    let changes = tick.settings.changes.as_ref().map(|changes| format!("; {changes}")).unwrap_or_default();
    series.latest = Some(FailedCallsNote {
        since_ms: series.since_ms,
        call: format!("{call}{changes}"),
        lacks_permission: !persona.has_worked && run.tools.all.denied > 0,
    });

    let has_lasted = !persona.has_worked || tick.now_ms.saturating_sub(series.since_ms) >= WARN_AFTER_MS;
    series.warning = if has_lasted && series.ticks == FAILED_TICKS { series.latest.clone() } else { None };
}

fn describe_tool_failure(run: &CliRun<'_>) -> String {
    match (run.shell_error, run.failed_call) {
        (Some(error), _) => format!("its shell does not work: {error}"),
        (_, Some(call)) if run.tools.all.none_ran() => format!("no tool call can run: {call}"),
        (_, Some(call)) if run.tools.shell.none_ran() => format!("no shell command can run: {call}"),
        _ => "the CLI no longer offers the model its shell tool".to_owned(),
    }
}
