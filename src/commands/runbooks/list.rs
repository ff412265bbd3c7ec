//! Lists the runbooks, and says why each does or does not run now.

use super::WardenSnapshot;
use crate::commands::ask::{self, json_line, replace_controls};
use crate::commands::terminal::{Terminal, Tone};
use std::time::Duration;
use zeta_bft_cli::error::Failure;
use zeta_bft_core::protocol::policy::{KindName, Mode};
use zeta_bft_core::protocol::runbook::entry::RunbookMark;
use zeta_bft_core::protocol::runbook::status::RunbookStatus;
use zeta_bft_core::protocol::runbook::{ChosenBy, Runbook};
use zeta_bft_core::protocol::types::Timestamp;
use zeta_bft_host::clock;
use zeta_bft_settings::platform::current_platform;
use zeta_bft_status::health::Health;
use zeta_bft_status::runbooks::progress;

#[derive(Clone, Copy, Debug, PartialEq, Eq, serde::Serialize)]
#[serde(rename_all = "snake_case")]
enum RunbookState {
    Idle,
    Unchecked,
    DoesNotApply,
    /// JSON reports this as `does_not_apply`, which earlier releases know, and adds `starts_in_ms`.
    #[serde(rename = "does_not_apply")]
    Planned,
    Applies,
    NeedsApproval,
    InProgress,
    Tried,
    NotLoaded,
}

/// One runbook in `runbooks --json`. Fields may be added, never renamed.
#[derive(Debug, serde::Serialize)]
struct RunbookRow<'a> {
    name: &'a str,
    subject: &'a str,
    description: &'a str,
    chosen_by: ChosenBy,
    state: RunbookState,
    why: String,
    precondition: Option<bool>,
    applies: bool,
    can_undo: bool,
    #[serde(skip_serializing_if = "Option::is_none")]
    starts_in_ms: Option<u64>,
}

impl<'a> RunbookRow<'a> {
    fn new(runbook: &'a Runbook, (state, why): (RunbookState, String), status: Option<&RunbookStatus>) -> Self {
        Self {
            name: &runbook.name,
            subject: runbook.subject.as_str(),
            description: &runbook.description,
            chosen_by: runbook.chosen_by,
            state,
            why,
            precondition: status.and_then(|current| current.precondition),
            applies: status.is_some_and(|current| current.applies),
            can_undo: status.is_some_and(|current| current.can_undo),
            starts_in_ms: status.and_then(time_until_start).and_then(|left| left.as_millis().try_into().ok()),
        }
    }

    fn render(&self, terminal: Terminal) -> String {
        let Self { name, subject, chosen_by, .. } = self;
        let state = match self.state {
            RunbookState::Idle => "idle".to_owned(),
            RunbookState::Unchecked => terminal.paint(Tone::Bad, "NOT CHECKED"),
            RunbookState::DoesNotApply => "does not apply".to_owned(),
            RunbookState::Planned => "planned".to_owned(),
            RunbookState::Applies => "applies".to_owned(),
            RunbookState::NeedsApproval => terminal.paint(Tone::Warning, "needs approval"),
            RunbookState::InProgress => "in progress".to_owned(),
            RunbookState::Tried => terminal.paint(Tone::Warning, "tried"),
            RunbookState::NotLoaded => terminal.paint(Tone::Warning, "not loaded"),
        };
        let mut text =
            terminal.wrap_lines(&format!("{} ({subject}, chosen by {chosen_by}): {state}\n", replace_controls(name)));
        text += &terminal.field_line("Does", &replace_controls(self.description));
        text += &terminal.field_line("Now", &replace_controls(&self.why));
        if self.can_undo {
            text += &terminal.field_line("Undo", &replace_controls(&format!("`zeta-bft runbooks undo {name}`")));
        }
        text
    }
}

/// Prints each runbook that the warden has loaded, with its state, and then those that are only configured so far.
pub(super) fn print(node: &WardenSnapshot<'_>, json: bool) -> Result<(), Failure> {
    let configured = zeta_bft_config::load(node.paths).map(|settings| settings.runbooks).unwrap_or_default();

    let mut rows = Vec::new();
    for current in &node.status.runbooks {
        let as_root =
            configured.iter().any(|settings| settings.runbook.name == current.runbook.name && settings.check_as_root);
        let (state, mut why) = assess(node, current, as_root);
        if current.mark == Some(RunbookMark::Undone) {
            why += ". The operator undid it, so it does not start by itself";
        }
        rows.push(RunbookRow::new(&current.runbook, (state, why), Some(current)));
    }

    for settings in &configured {
        if rows.iter().all(|row| row.name != settings.runbook.name) {
            let why = "the warden does not have it yet. Run `zeta-bft apply`".to_owned();
            rows.push(RunbookRow::new(&settings.runbook, (RunbookState::NotLoaded, why), None));
        }
    }

    let text = if json {
        json_line(&serde_json::json!({ "runbooks": rows }))?
    } else if rows.is_empty() {
        let setting = current_platform().setting_name("a [runbooks.NAME] table to node.toml", "runbooks.NAME");
        format!("no runbooks are configured; add {setting}\n")
    } else {
        rows.iter().map(|row| row.render(Terminal::stdout())).collect::<Vec<_>>().join("\n")
    };
    ask::print(&text)
}

/// Returns a runbook's state and the reason for that state. `as_root` is the runbook's `check_as_root` setting.
fn assess(node: &WardenSnapshot<'_>, current: &RunbookStatus, as_root: bool) -> (RunbookState, String) {
    let WardenSnapshot { view, status, .. } = node;
    let Runbook { name, subject, .. } = &current.runbook;
    if let Some(open) = status.transactions.iter().find(|open| open.runbook.name == *name) {
        return (RunbookState::InProgress, progress::phase_text(open));
    }
    let mut on_subject = status.transactions.iter().filter(|open| open.runbook.subject == *subject);
    if let Some(open) = on_subject.find(|open| !open.runbook.preventive && open.failure.is_none()) {
        return (RunbookState::Idle, format!("runbook {} has not finished", open.runbook.name));
    }
    if current.applies {
        return assess_applicable(node, current);
    }
    if let Some(left) = time_until_start(current) {
        return (RunbookState::Planned, format!("it is due {}", progress::due_in_text(left)));
    }

    let subject_view = view.subjects.iter().find(|listed| listed.name == subject.as_str());
    let is_healthy = subject_view.is_some_and(|listed| listed.assessment().health == Health::Ok);
    if is_healthy && current.runbook.preventive {
        return (RunbookState::Idle, "no quorum finds its precondition true".to_owned());
    }
    if is_healthy {
        return (RunbookState::Idle, format!("{subject} is healthy. Agents check only during a fault"));
    }

    let is_checked = status.calls.iter().any(|call| call.subject == *subject && call.open);
    let sandbox = ". Agents check in a sandbox: if the check needs more access, set check_as_root = true";
    let hint = if as_root { "" } else { sandbox };

    match current.precondition {
        Some(false) if subject_view.is_some_and(|listed| listed.kind == KindName::K3s) => {
            (RunbookState::DoesNotApply, format!("its precondition is false, or it cannot fix this fault{hint}"))
        }
        Some(false) => (RunbookState::DoesNotApply, format!("its precondition is false{hint}")),
        None if is_checked => {
            let log = if as_root { "the collector's log" } else { "the agents' logs" };
            let why = "no quorum could check its precondition, so it will not start. `check` must exit with 0 or 1";
            (RunbookState::Unchecked, format!("{why}; if this lasts, see {log}{hint}"))
        }
        _ => {
            (RunbookState::Idle, format!("it waits until a quorum sees a fault of {subject} with no ladder step left"))
        }
    }
}

fn time_until_start(current: &RunbookStatus) -> Option<Duration> {
    Some(Timestamp::from_nanos(current.starts_at_ns?).saturating_since(clock::now()))
}

/// Returns the state of a runbook whose precondition holds, and the reason for that state.
fn assess_applicable(node: &WardenSnapshot<'_>, current: &RunbookStatus) -> (RunbookState, String) {
    let run = format!("`zeta-bft runbooks run {}`", current.runbook.name);
    let blocked = current.blocker.as_ref().map(|blocker| format!("it cannot start by itself now: {blocker}"));
    if node.view.mode == Mode::Observe {
        (RunbookState::Applies, "its precondition holds, but this node is in observe mode".to_owned())
    } else if current.mark == Some(RunbookMark::Tried) {
        (RunbookState::Tried, format!("it was already tried in this episode. To repeat it, run {run}"))
    } else if current.needs_operator {
        let why = blocked.as_deref().unwrap_or("its precondition holds");
        (RunbookState::NeedsApproval, format!("{why}. To approve it, run {run}"))
    } else if current.runbook.chosen_by == ChosenBy::Models {
        (RunbookState::Applies, blocked.unwrap_or_else(|| "it starts if the models choose it".to_owned()))
    } else {
        (RunbookState::Applies, blocked.unwrap_or_else(|| "it is about to start".to_owned()))
    }
}
