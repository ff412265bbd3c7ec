//! Puts into words where a subject's ladder stands, and when its next step starts.

use super::{Prospect, Scene};
use crate::health::Health;
use crate::runbooks::progress;
use crate::{advice, missing_votes, wording};
use std::time::Duration;
use zeta_bft_core::protocol::policy::Mode;
use zeta_bft_core::protocol::statement::{Outcome, StateName};
use zeta_bft_core::protocol::view::HeldBy;
use zeta_bft_core::protocol::warden::facts::{Outlook, SubjectFacts};
use zeta_bft_core::wire::Known;

const NO_VOTES: &str = "no repair until more agents can vote";
/// A release is worth advising only if it brings the next attempt forward by this much.
const MIN_GAIN: Duration = Duration::from_secs(30);

/// What the view says of the repair, with no instruction.
pub(super) fn state(Scene { view, subject, found, site, .. }: Scene<'_>) -> Prospect {
    let lacks_votes = subject.state == StateName::Suspect && subject.margin < 0;
    if lacks_votes && missing_votes::absent_agents(view, subject).is_some() {
        return Prospect::repair(NO_VOTES);
    }

    let action = site.steps.configured(&subject.name, subject.rung);
    let of_ladder = wording::repair(subject, view.threshold as usize, view.mode == Mode::Observe, action);
    let has_repair = !wording::is_idle(subject) && found.health != Health::Stopped;
    let repair = progress::repair(&site.runbooks, subject).or(of_ladder.filter(|_| has_repair));
    Prospect { repair, ..Prospect::default() }
}

/// Without the core's facts, no time is known and no command is promised to start a repair.
pub(super) fn of_view(scene: Scene<'_>) -> Prospect {
    match scene.subject.state {
        Known(StateName::AwaitingApproval) => approval(scene),
        _ => state(scene),
    }
}

pub(super) fn step(scene: Scene<'_>, cool_down_left: Duration) -> Prospect {
    let Scene { subject, found, site, .. } = scene;
    let name = &subject.name;
    let is_in_episode = |episode: &String| *episode == subject.episode;
    if subject.last_action.as_ref().is_some_and(|last| is_in_episode(&last.episode) && last.outcome == Outcome::Aborted)
        && scene.needs_repair()
    {
        let restart = advice::systemctl("restart", name, site);
        return state(scene).only(format!(
            "The last repair was aborted; `zeta-bft history {name}` says why. To repair it yourself, {restart}."
        ));
    }

    let may_wait = scene.needs_repair() && !scene.is_overdue();
    let for_result = subject.deadline_ms.map(|ms| {
        let limit = progress::wait(Duration::from_millis(ms));
        format!("Wait up to {limit} for the result.")
    });

    match subject.state {
        Known(StateName::Certified) if scene.view.mode == Mode::Act => {
            let due = progress::due_in(cool_down_left);
            let which = if scene.has_failed_repair() { "the next" } else { "a" };
            Prospect::repair(format!("{which} repair starts {due}"))
        }
        _ if wording::fault_under_repair(subject, found).is_some() => {
            state(scene).only(for_result.unwrap_or_else(|| progress::follow(name)))
        }
        Known(StateName::Acting | StateName::Settling) => state(scene).after_cause(for_result.filter(|_| may_wait)),
        _ => state(scene),
    }
}

pub(super) fn approval(scene: Scene<'_>) -> Prospect {
    let approve = format!("To allow the repair, run `zeta-bft approve {}`.", scene.subject.episode);
    state(scene).after_cause(approve)
}

pub(super) fn pause(scene: Scene<'_>, facts: &SubjectFacts, by: HeldBy, outlook: Outlook) -> Prospect {
    let name = &facts.name;
    let why = if by == HeldBy::Budget { "the budget is spent" } else { "no repair step is left" };
    let release = advice::release_of_limit(name.as_str(), facts.is_at_shared_limit);
    let when_fixed = scene.needs_repair().then(|| format!("When it is fixed, run {release}."));

    match outlook {
        _ if scene.subject.margin < 0 && !facts.health.is_up() => Prospect::repair(NO_VOTES),
        Outlook::SystemdRestarts(_) => Prospect::repair(format!("{why}; systemd keeps restarting it")),
        Outlook::NoBudget(limit) => Prospect::repair(format!("repairs paused: {limit}")).after_cause(when_fixed),
        Outlook::NeedsOperator => Prospect::repair(format!("repairs paused: {why}")).after_cause(when_fixed),
        Outlook::Retry(_) if scene.subject.state != StateName::Held && scene.found.health != Health::Ok => {
            Prospect::repair("restarts have not helped so far; another is being tried")
        }
        Outlook::Retry(at) | Outlook::Refill(at) => {
            let left = at.saturating_since(scene.now);
            // A release ends the retries and resumes the ladder, which may then wait for an approval instead.
            let is_sooner = scene.needs_repair() && !facts.has_approval_step && facts.cool_down_left + MIN_GAIN <= left;

            let due = progress::due_in(left);
            let budget = if by == HeldBy::Budget { "the budget is spent; " } else { "" };
            let condition = if facts.health.is_up() { "if it fails again, " } else { "" };
            Prospect::repair(format!("{budget}{condition}the next try is {due}"))
                .after_cause(is_sooner.then(|| format!("To try again sooner, run {release}.")))
        }
    }
}
