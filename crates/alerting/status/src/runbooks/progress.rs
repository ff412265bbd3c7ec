//! Says what the runbooks are doing for a subject now, and what the operator should do about them.

use std::time::Duration;
use zeta_bft_core::protocol::policy::Mode;
use zeta_bft_core::protocol::runbook::entry::{RunbookMark, RunbookTransaction, TransactionPhase};
use zeta_bft_core::protocol::runbook::status::{RunbookOverview, RunbookStatus};
use zeta_bft_core::protocol::statement::StateName;
use zeta_bft_core::protocol::why::StateReason;
use zeta_bft_core::wire::Known;
use zeta_bft_core::wire::v1::{QuorumView, SubjectView};
use zeta_bft_settings::duration::human_duration;

/// Whether a runbook of the subject has started and is not yet kept or undone.
pub fn is_runbook_under_way(subject: &SubjectView) -> bool {
    subject.state_reason() == Some(StateReason::Runbook)
        && matches!(subject.state, Known(StateName::Acting | StateName::Settling))
}

/// Whether the warden is currently asking the models to choose a runbook for the subject.
pub(crate) fn is_asking_models(overview: &RunbookOverview, subject: &str) -> bool {
    overview.calls.iter().any(|call| call.subject.as_str() == subject && call.question.is_some())
}

/// Says how far a started runbook has come, and why it is undone if it is.
pub fn phase_text(RunbookTransaction { runbook, phase, failure, .. }: &RunbookTransaction) -> String {
    let name = &runbook.name;
    let subject = &runbook.subject;
    let because = failure.as_ref().map(|why| format!(", because {why}")).unwrap_or_default();
    match phase {
        TransactionPhase::Running => format!("runbook {name} is running"),
        TransactionPhase::Verifying if failure.is_some() => {
            format!("runbook {name} did not help by itself{because}; it stays in place if {subject} recovers")
        }
        TransactionPhase::UndoLost => {
            format!("the undo of runbook {name} was interrupted; checking whether {subject} works")
        }
        TransactionPhase::Verifying => {
            format!(
                "runbook {name} ran; it is kept once {subject} has been healthy for {}",
                human_duration(runbook.verify)
            )
        }
        TransactionPhase::UndoDue => format!("runbook {name} is waiting to be undone{because}"),
        TransactionPhase::Undoing => format!("runbook {name} is being undone{because}"),
    }
}

fn subject_runbooks<'a>(
    overview: &'a RunbookOverview,
    subject: &'a SubjectView,
) -> impl Iterator<Item = &'a RunbookStatus> {
    overview.runbooks.iter().filter(|entry| entry.runbook.subject.as_str() == subject.name)
}

/// The runbook that will take over from a spent ladder or budget: it applies, has no mark from an earlier run, and
/// needs no approval.
fn upcoming_runbook<'a>(overview: &'a RunbookOverview, subject: &'a SubjectView) -> Option<&'a RunbookStatus> {
    if !subject.is_out_of_repairs() {
        return None;
    }
    subject_runbooks(overview, subject).find(|entry| entry.applies && entry.mark.is_none() && !entry.needs_operator)
}

/// Describes the subject's runbook activity: a runbook is under way, is being chosen by the models, or is about to
/// start. `None` otherwise.
pub(crate) fn activity_text(overview: &RunbookOverview, subject: &SubjectView) -> Option<String> {
    if is_runbook_under_way(subject) {
        return overview
            .transactions
            .iter()
            .rfind(|open| open.runbook.subject.as_str() == subject.name)
            .map(phase_text);
    }
    if is_asking_models(overview, &subject.name) {
        return Some("the models were asked to choose a runbook".to_owned());
    }

    let upcoming = upcoming_runbook(overview, subject)?;
    let blocker = upcoming.blocker.as_ref().map(|blocker| format!(": {blocker}")).unwrap_or_default();
    Some(format!("runbook {} is waiting to start{blocker}", upcoming.runbook.name))
}

/// Formats a time to wait, rounded up so that the wait is over by then.
pub(crate) fn wait_text(time: Duration) -> String {
    match time.as_millis().div_ceil(1000).max(1) {
        seconds @ ..=90 => format!("{seconds} s"),
        seconds => format!("{} min", seconds.div_ceil(60)),
    }
}

/// Formats the time that is `left` until a planned repair, such as `now` or `in 3 min`.
pub fn due_in_text(left: Duration) -> String {
    if left.is_zero() { "now".to_owned() } else { format!("in {}", wait_text(left)) }
}

pub(crate) fn history_hint(subject: &str) -> String {
    format!("`zeta-bft history {subject}` shows each step and its result.")
}

/// The operator's next step concerning the subject's runbooks: follow one, finish a failed undo, or try again. `None`
/// if none applies.
pub(crate) fn next_step(overview: &RunbookOverview, view: &QuorumView, subject: &SubjectView) -> Option<String> {
    let name = &subject.name;
    if is_runbook_under_way(subject) {
        return Some(history_hint(name));
    }

    // The warden holds the subject after a failed undo, and only the hold's reason shows that.
    let undo_failed = |entry: &&RunbookStatus| {
        view.holds.iter().any(|hold| hold.reason == format!("the undo of runbook {} failed", entry.runbook.name))
    };
    if let Some(entry) = subject_runbooks(overview, subject).filter(|entry| entry.can_undo).find(undo_failed) {
        let undo = format!("`zeta-bft runbooks undo {}`", entry.runbook.name);
        return Some(format!("Undo the step by hand or with {undo}, then run `zeta-bft release {name}`."));
    }

    if view.mode == Mode::Act { try_again_advice(overview, subject) } else { None }
}

/// Advice for a runbook that did not help and still applies, so that a retry alone is unlikely to work.
fn try_again_advice(overview: &RunbookOverview, subject: &SubjectView) -> Option<String> {
    if !subject.is_out_of_repairs() {
        return None;
    }

    let tried = subject_runbooks(overview, subject)
        .find(|entry| entry.applies && entry.mark == Some(RunbookMark::Tried) && !entry.can_undo)?;
    let name = &tried.runbook.name;
    Some(format!(
        "Runbook {name} did not help, but still applies. Fix any other cause, then run `zeta-bft runbooks run {name}`."
    ))
}
