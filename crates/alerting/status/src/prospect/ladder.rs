//! Puts into words where a subject's ladder stands, and when its next step starts.

use super::{RepairProspect, SubjectContext};
use crate::health::Health;
use crate::runbooks::progress;
use crate::{advice, missing_votes, wording};
use std::time::Duration;
use zeta_bft_core::protocol::policy::Mode;
use zeta_bft_core::protocol::statement::{ActionOutcome, StateName};
use zeta_bft_core::protocol::view::HeldBy;
use zeta_bft_core::protocol::warden::facts::{RetryOutlook, SubjectFacts};
use zeta_bft_core::wire::Known;

const NO_VOTES: &str = "no repair until more agents can vote";
/// A release is worth advising only if it brings the next attempt forward by this much.
const MIN_GAIN: Duration = Duration::from_secs(30);

/// Describes the subject's present repair state: that votes are lacking, what a runbook is doing, or where its ladder
/// stands. It gives no instruction.
pub(super) fn state_prospect(
    SubjectContext { view, subject, assessment, setup, .. }: SubjectContext<'_>,
) -> RepairProspect {
    let lacks_votes = subject.state == StateName::Suspect && subject.margin < 0;
    if lacks_votes && missing_votes::describe_absent_agents(view, subject).is_some() {
        return RepairProspect::from_repair_text(NO_VOTES);
    }

    let action = setup.steps.configured_action(&subject.name, subject.rung);
    let ladder_text = wording::repair_text(subject, view.threshold as usize, view.mode == Mode::Observe, action);
    let has_repair = !wording::is_repair_idle(subject) && assessment.health != Health::Stopped;
    let repair = match progress::activity_text(&setup.runbooks, subject) {
        Some(runbook_text) => Some(runbook_text),
        None if has_repair => ladder_text,
        None => None,
    };
    RepairProspect { repair, ..RepairProspect::default() }
}

/// Describes the ladder from the view alone. Without the core's facts, it gives no time, and promises no command that
/// would start a repair.
pub(super) fn prospect_from_view(context: SubjectContext<'_>) -> RepairProspect {
    match context.subject.state {
        Known(StateName::AwaitingApproval) => approval_prospect(context),
        _ => state_prospect(context),
    }
}

/// Describes a ladder step that is about to run, is running, or is being judged.
pub(super) fn step_prospect(context: SubjectContext<'_>, cool_down_left: Duration) -> RepairProspect {
    let SubjectContext { subject, assessment, setup, .. } = context;
    let name = &subject.name;
    let was_aborted = subject
        .last_action
        .as_ref()
        .is_some_and(|last| last.episode == subject.episode && last.outcome == ActionOutcome::Aborted);
    if was_aborted && context.needs_repair() {
        let restart = advice::systemctl_phrase("restart", name, setup);
        return state_prospect(context).with_sole_step(format!(
            "The last repair was aborted; `zeta-bft history {name}` says why. To repair it yourself, {restart}."
        ));
    }

    let may_wait = context.needs_repair() && !context.is_repair_overdue();
    let wait_advice = subject.deadline_ms.map(|ms| {
        let limit = progress::wait_text(Duration::from_millis(ms));
        format!("Wait up to {limit} for the result.")
    });

    if subject.state == StateName::Certified && context.view.mode == Mode::Act {
        let when = progress::due_in_text(cool_down_left);
        let which = if context.has_failed_repair() { "the next" } else { "a" };
        return RepairProspect::from_repair_text(format!("{which} repair starts {when}"));
    }
    if wording::fault_under_repair(subject, assessment).is_some() {
        return state_prospect(context).with_sole_step(wait_advice.unwrap_or_else(|| progress::history_hint(name)));
    }

    match subject.state {
        Known(StateName::Acting | StateName::Settling) if may_wait => {
            state_prospect(context).with_step_after_cause(wait_advice)
        }
        _ => state_prospect(context),
    }
}

pub(super) fn approval_prospect(context: SubjectContext<'_>) -> RepairProspect {
    let approve = format!("To allow the repair, run `zeta-bft approve {}`.", context.subject.episode);
    state_prospect(context).with_step_after_cause(approve)
}

/// Describes repairs that are paused because the ladder or the budget is spent, and when they resume.
pub(super) fn pause_prospect(
    context: SubjectContext<'_>,
    facts: &SubjectFacts,
    paused_by: HeldBy,
    outlook: RetryOutlook,
) -> RepairProspect {
    let lacks_votes = context.subject.margin < 0;
    if lacks_votes && !facts.health.is_up() {
        return RepairProspect::from_repair_text(NO_VOTES);
    }

    let name = &facts.name;
    let why = if paused_by == HeldBy::Budget { "the budget is spent" } else { "no repair step is left" };
    let release = advice::release_limit_command(name.as_str(), facts.is_at_shared_limit);
    // If only a limit stands in the way, the release is itself the fix.
    let is_limited = paused_by == HeldBy::Budget || matches!(outlook, RetryOutlook::NoBudget(_));
    let when = if is_limited { "To allow another repair" } else { "When it is fixed" };
    let release_step = context.needs_repair().then(|| format!("{when}, run {release}."));

    match outlook {
        RetryOutlook::SystemdRestarts(_) => {
            RepairProspect::from_repair_text(format!("{why}; systemd keeps restarting it"))
        }
        RetryOutlook::NoBudget(limit) => {
            RepairProspect::from_repair_text(format!("repairs halted: {limit}")).with_step_after_cause(release_step)
        }
        RetryOutlook::NeedsOperator => {
            RepairProspect::from_repair_text(format!("repairs halted: {why}")).with_step_after_cause(release_step)
        }
        RetryOutlook::Retry(_)
            if context.subject.state != StateName::Held && context.assessment.health != Health::Ok =>
        {
            RepairProspect::from_repair_text("restarts have not helped so far; another is being tried")
        }
        RetryOutlook::Retry(at) | RetryOutlook::Refill(at) => {
            let left = at.saturating_since(context.now);
            // A release ends the retries and resumes the ladder, which may then wait for an approval instead.
            let is_release_sooner =
                context.needs_repair() && !facts.has_approval_step && facts.cool_down_left + MIN_GAIN <= left;

            let when = progress::due_in_text(left);
            let budget = if paused_by == HeldBy::Budget { "the budget is spent; " } else { "" };
            let condition = if facts.health.is_up() { "if it fails again, " } else { "" };
            RepairProspect::from_repair_text(format!("{budget}{condition}the next try is {when}"))
                .with_step_after_cause(is_release_sooner.then(|| format!("To try again sooner, run {release}.")))
        }
    }
}
