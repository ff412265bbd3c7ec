//! Follows whether a persona's tool calls can run. A model with broken tools still answers.
//!
//! * Once a call has run with the persona's current task, three ticks in a row whose calls cannot run mean that it is
//!   not working. Before that, they are a warning.
//! * A model without a shell falls back to reading files, so a dead shell counts even if other tools work. A refused
//!   shell may be the operator's choice, and so counts only after the persona's own edit or an update.
//! * Calls that run and fail are a warning once none has succeeded for an hour.
//! * A tick without a call changes nothing, but three in a row end a warning. A report needs no tools, so three such
//!   reports end a failure too.

use super::history::{CliHistory, FAILED_TICKS, PersonaHistory, WithoutSuccess};
use super::observed::{Observed, Run};
use zeta_bft_harness::ToolUse;
use zeta_bft_published::wrapper_notes::CallsNote;

const WARN_AFTER_MS: u64 = 3600 * 1000;

/// What one tick shows about the persona's tools.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Tools {
    Ran,
    CannotRun,
    Unknown,
}

pub(super) fn count(
    persona: &mut PersonaHistory,
    cli: Option<&CliHistory>,
    tick: &Observed<'_>,
    run: &Run<'_>,
) -> Tools {
    start_task(persona, &tick.task.digest);
    let tools = assess(persona, cli, tick, run);
    let is_good = run.reading.fault.is_none();

    match tools {
        Tools::Ran => {
            persona.has_worked = true;
            persona.shell_has_worked |= run.tools.shell.any_ran() && run.shell_error.is_none();
            persona.program = run.program.map(str::to_owned);
            persona.release = cli.map(|cli| cli.installed.clone());
            persona.failed_ticks = 0;
            persona.failure = None;
        }
        _ if !is_good => return Tools::Unknown,
        Tools::CannotRun if persona.has_worked => {
            persona.failed_ticks = persona.failed_ticks.saturating_add(1).min(FAILED_TICKS);
            persona.failure = Some(describe(run));
        }
        Tools::CannotRun => {}
        Tools::Unknown => {
            count_tick_without_call(persona, tick);
            return tools;
        }
    }

    persona.ticks_without_call = 0;
    if tools == Tools::Ran && run.tools.all.any_worked() {
        persona.without_success = None;
    } else if is_good && !tick.task.is_report {
        count_tick_without_success(persona, tick, run);
    }
    tools
}

/// Forgets what is known about calls if the persona has been given another task.
fn start_task(persona: &mut PersonaHistory, task: &str) {
    if !persona.task.is_empty() && persona.task != task {
        *persona = PersonaHistory { has_answered: persona.has_answered, ..PersonaHistory::default() };
    }
    task.clone_into(&mut persona.task);
}

fn assess(persona: &PersonaHistory, cli: Option<&CliHistory>, tick: &Observed<'_>, run: &Run<'_>) -> Tools {
    let ToolUse { all, shell, lacks_shell, .. } = run.tools;
    let settings = &tick.settings;
    let is_untested_update = cli.is_some_and(CliHistory::is_on_trial) && !persona.calls_have_run_with(run.program, cli);

    let is_dead = run.shell_error.is_some() || (shell.none_ran() && shell.denied == 0);
    let is_refused = shell.none_ran() && (settings.has_own_change || is_untested_update);
    let is_withdrawn = shell.total == 0 && (lacks_shell || settings.turns_shell_off) && settings.has_own_change;
    let needs_shell = persona.shell_has_worked || (shell.total > 0 && shell.total == all.total);

    if all.none_ran() || (needs_shell && (is_dead || is_refused || is_withdrawn)) {
        Tools::CannotRun
    } else if all.any_ran() {
        Tools::Ran
    } else {
        Tools::Unknown
    }
}

fn count_tick_without_call(persona: &mut PersonaHistory, tick: &Observed<'_>) {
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

fn count_tick_without_success(persona: &mut PersonaHistory, tick: &Observed<'_>, run: &Run<'_>) {
    let first = WithoutSuccess { since_ms: tick.now_ms, ticks: 0, warning: None, latest: None };
    let series = persona.without_success.get_or_insert(first);
    series.ticks = series.ticks.saturating_add(1).min(FAILED_TICKS);

    let call = run.shell_error.or(run.failed_call).unwrap_or_default();
    let changes = tick.settings.changes.as_ref().map(|changes| format!("; {changes}")).unwrap_or_default();
    series.latest = Some(CallsNote {
        since_ms: series.since_ms,
        call: format!("{call}{changes}"),
        lacks_permission: !persona.has_worked && run.tools.all.denied > 0,
    });

    let has_lasted = !persona.has_worked || tick.now_ms.saturating_sub(series.since_ms) >= WARN_AFTER_MS;
    series.warning = series.latest.clone().filter(|_| has_lasted && series.ticks == FAILED_TICKS);
}

fn describe(run: &Run<'_>) -> String {
    match (run.shell_error, run.failed_call) {
        (Some(error), _) => format!("its shell does not work: {error}"),
        (_, Some(call)) if run.tools.all.none_ran() => format!("no tool call can run: {call}"),
        (_, Some(call)) if run.tools.shell.none_ran() => format!("no shell command can run: {call}"),
        _ => "the CLI no longer offers the model its shell tool".to_owned(),
    }
}
