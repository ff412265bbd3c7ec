//! Lists the runbooks, and says why each does or does not run now.

use super::Node;
use crate::commands::ask::{self, json_line, plain};
use crate::commands::error::Failure;
use crate::commands::terminal::{Terminal, Tone};
use std::time::Duration;
use zeta_bft_core::protocol::policy::{KindName, Mode};
use zeta_bft_core::protocol::runbook::entry::Mark;
use zeta_bft_core::protocol::runbook::status::RunbookStatus;
use zeta_bft_core::protocol::runbook::{ChosenBy, Runbook};
use zeta_bft_core::protocol::types::Timestamp;
use zeta_bft_host::clock;
use zeta_bft_settings::platform::platform;
use zeta_bft_status::health::{self, Health};
use zeta_bft_status::runbooks::progress;

#[derive(Clone, Copy, Debug, PartialEq, Eq, serde::Serialize)]
#[serde(rename_all = "snake_case")]
enum State {
    Idle,
    Unchecked,
    DoesNotApply,
    /// In JSON, only `starts_in_ms` tells it from the released state.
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
struct Row<'a> {
    name: &'a str,
    subject: &'a str,
    description: &'a str,
    chosen_by: ChosenBy,
    state: State,
    why: String,
    precondition: Option<bool>,
    applies: bool,
    can_undo: bool,
    #[serde(skip_serializing_if = "Option::is_none")]
    starts_in_ms: Option<u64>,
}

impl<'a> Row<'a> {
    fn new(runbook: &'a Runbook, (state, why): (State, String), status: Option<&RunbookStatus>) -> Self {
        Self {
            name: &runbook.name,
            subject: runbook.subject.as_str(),
            description: &runbook.description,
            chosen_by: runbook.chosen_by,
            state,
            why,
            precondition: status.and_then(|it| it.precondition),
            applies: status.is_some_and(|it| it.applies),
            can_undo: status.is_some_and(|it| it.can_undo),
            starts_in_ms: status.and_then(time_left).and_then(|left| left.as_millis().try_into().ok()),
        }
    }

    fn render(&self, terminal: Terminal) -> String {
        let Self { name, subject, chosen_by, .. } = self;
        let state = match self.state {
            State::Idle => "idle".to_owned(),
            State::Unchecked => terminal.paint(Tone::Bad, "NOT CHECKED"),
            State::DoesNotApply => "does not apply".to_owned(),
            State::Planned => "planned".to_owned(),
            State::Applies => "applies".to_owned(),
            State::NeedsApproval => terminal.paint(Tone::Warning, "needs approval"),
            State::InProgress => "in progress".to_owned(),
            State::Tried => terminal.paint(Tone::Warning, "tried"),
            State::NotLoaded => terminal.paint(Tone::Warning, "not loaded"),
        };
        let mut text = terminal.fit(&format!("{} ({subject}, chosen by {chosen_by}): {state}\n", plain(name)));
        text += &terminal.field("Does", &plain(self.description));
        text += &terminal.field("Now", &plain(&self.why));
        if self.can_undo {
            text += &terminal.field("Undo", &plain(&format!("`zeta-bft runbooks undo {name}`")));
        }
        text
    }
}

pub(super) fn print(node: &Node<'_>, json: bool) -> Result<(), Failure> {
    let configured = zeta_bft_config::load(node.paths).map(|settings| settings.runbooks).unwrap_or_default();

    let mut rows = Vec::new();
    for it in &node.status.runbooks {
        let as_root = configured.iter().any(|own| own.runbook.name == it.runbook.name && own.check_as_root);
        let (state, mut why) = assess(node, it, as_root);
        if it.mark == Some(Mark::Undone) {
            why += ". The operator undid it, so it does not start by itself";
        }
        rows.push(Row::new(&it.runbook, (state, why), Some(it)));
    }

    for own in &configured {
        if rows.iter().all(|row| row.name != own.runbook.name) {
            let why = "the warden does not have it yet. Run `zeta-bft apply`".to_owned();
            rows.push(Row::new(&own.runbook, (State::NotLoaded, why), None));
        }
    }

    ask::print(&match &rows[..] {
        _ if json => json_line(&serde_json::json!({ "runbooks": rows }))?,
        [] => format!(
            "no runbooks are configured; add {}\n",
            platform().setting("a [runbooks.NAME] table to node.toml", "runbooks.NAME")
        ),
        rows => rows.iter().map(|row| row.render(Terminal::stdout())).collect::<Vec<_>>().join("\n"),
    })
}

/// Returns a runbook's state and the reason for that state. `as_root` is the runbook's `check_as_root` setting.
fn assess(node: &Node<'_>, it: &RunbookStatus, as_root: bool) -> (State, String) {
    let Node { view, status, .. } = node;
    let Runbook { name, subject, .. } = &it.runbook;
    if let Some(open) = status.transactions.iter().find(|open| open.runbook.name == *name) {
        return (State::InProgress, progress::phase(open));
    }
    let mut on_subject = status.transactions.iter().filter(|open| open.runbook.subject == *subject);
    if let Some(open) = on_subject.find(|open| !open.runbook.preventive && open.failure.is_none()) {
        return (State::Idle, format!("runbook {} has not finished", open.runbook.name));
    }
    if it.applies {
        return assess_applicable(node, it);
    }
    if let Some(left) = time_left(it) {
        return (State::Planned, format!("it is due {}", progress::due_in(left)));
    }

    let shown = view.subjects.iter().find(|shown| shown.name == subject.as_str());
    let is_healthy = shown.is_some_and(|shown| health::assess(view, shown).health == Health::Ok);
    let is_checked = status.calls.iter().any(|call| call.subject == *subject && call.open);
    let sandbox = ". Agents check in a sandbox: if the check needs more access, set check_as_root = true";
    let hint = if as_root { "" } else { sandbox };

    match it.precondition {
        _ if is_healthy && it.runbook.preventive => (State::Idle, "no quorum finds its precondition true".to_owned()),
        _ if is_healthy => (State::Idle, format!("{subject} is healthy. Agents check only during a fault")),
        Some(false) if shown.is_some_and(|shown| shown.kind == KindName::K3s) => {
            (State::DoesNotApply, format!("its precondition is false, or it cannot fix this fault{hint}"))
        }
        Some(false) => (State::DoesNotApply, format!("its precondition is false{hint}")),
        None if is_checked => {
            let log = if as_root { "the collector's log" } else { "the agents' logs" };
            let why = "no quorum could check its precondition, so it will not start. `check` must exit with 0 or 1";
            (State::Unchecked, format!("{why}; if this lasts, see {log}{hint}"))
        }
        _ => (State::Idle, format!("it waits until a quorum sees a fault of {subject} with no ladder step left")),
    }
}

fn time_left(it: &RunbookStatus) -> Option<Duration> {
    Some(Timestamp::from_nanos(it.starts_at_ns?).saturating_since(clock::now()))
}

fn assess_applicable(node: &Node<'_>, it: &RunbookStatus) -> (State, String) {
    let run = format!("`zeta-bft runbooks run {}`", it.runbook.name);
    let blocked = it.blocker.as_ref().map(|blocker| format!("it cannot start by itself now: {blocker}"));
    if node.view.mode == Mode::Observe {
        (State::Applies, "its precondition holds, but this node is in observe mode".to_owned())
    } else if it.mark == Some(Mark::Tried) {
        (State::Tried, format!("it was already tried in this episode. To repeat it, run {run}"))
    } else if it.needs_operator {
        let why = blocked.as_deref().unwrap_or("its precondition holds");
        (State::NeedsApproval, format!("{why}. To approve it, run {run}"))
    } else if it.runbook.chosen_by == ChosenBy::Models {
        (State::Applies, blocked.unwrap_or_else(|| "it starts if the models choose it".to_owned()))
    } else {
        (State::Applies, blocked.unwrap_or_else(|| "it is about to start".to_owned()))
    }
}
