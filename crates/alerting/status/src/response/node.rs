//! Decides what a page is about: a subject's outage, or a problem with its own text, attention and next step.
//!
//! A listed problem has those already. The others show only in the protocol core's facts, and get theirs here.

use crate::advice;
use crate::attention::Attention;
use crate::overview::Overview;
use crate::problems::{Kind, Problem, Severity, fleet};
use std::time::Duration;
use zeta_bft_alerter::Page;
use zeta_bft_core::protocol::policy::KindName;
use zeta_bft_core::protocol::warden::PageCause;
use zeta_bft_core::protocol::warden::facts::Facts;
use zeta_bft_settings::duration::span;

pub(crate) enum Concern {
    Problem(Problem),
    /// The problem that lists a subject's state. Its page is decided again at delivery, by [`respond`](super::respond).
    Subject(Problem),
}

pub(crate) fn decide(page: &Page, cause: PageCause, overview: &Overview, facts: &Facts, now_ms: u64) -> Concern {
    use PageCause::*;

    let is_paged = |problem: &&Problem| problem.listed().is_some_and(|listed| listed.topic == page.topic);
    if let Some(listed) = overview.problems.iter().find(is_paged) {
        return Concern::Problem(if cause == Journal { with_recovery_steps(listed) } else { listed.clone() });
    }

    let name = page.topic.subject_or_node();
    let is_of_node = page.topic.subject.is_none();
    let lasted = Duration::from_millis(now_ms.saturating_sub(page.since_ms));

    Concern::Problem(match cause {
        JournalWaits => {
            let text = facts.journal.as_ref().map(ToString::to_string).unwrap_or_default();
            error(text, "Look for disk errors in `journalctl -k`.")
        }
        MassAccusation => error("most subjects are reported down at once", advice::CHECK_HOST),
        NoQuorum if is_of_node => error("no quorum: nothing is repaired", "See `zeta-bft quorum`."),
        // Every other page of this cause is listed.
        Other => error(
            "the service manager reports no unit state, so nothing is repaired",
            "See `journalctl -u zeta-bft-warden` and `systemctl status dbus`.",
        ),

        NoVote => of_missing_vote(name, lasted, overview),
        Equivocation => of_agent(name, overview),
        Dissent => of_dissent(name, facts),
        StillStopped => Problem {
            text: format!("{name} stays stopped, although its unit is enabled and it has no hold"),
            ..of_subject(overview, name)
        },

        FleetProcess => error(fleet::SILENT_PROCESS, "Check zeta-bft-fleet.service."),
        FleetUnreachable | FleetBreaker | FleetSlotStuck | FleetStale | FleetCredential | FleetEtcdMember
        | FleetEtcdAlarm => of_fleet(cause, facts).unwrap_or_else(|| unlisted(cause)),

        NoQuorum | CpuTimeUnknown | KeptFromAnswering | NotAsked | Unheard | Aborted | ApprovalWanted | BudgetSpent
        | LadderPage | LadderSpent | CrashLoop | StillDown | Unconfirmed | Environment | Failing | WantsHuman
        | CopiedAside | LeftStopped | RunbookApproval | RunbookFailed | RunbookUndoFailed | FleetWait
        | FleetCertificate => return Concern::Subject(of_subject(overview, name)),

        Journal | ConfigInvalid | JournalLost | WardenDown | ExecutorDown | CollectorDown | DiskFull | TooSlow
        | PagesUndelivered | Credential | CheckFails | TicksFail | Stalled | CostLimit | Settings | PostsUnstaffed
        | FewVendors | EvictionNear | NodeCondition | Workload | PodsUnreadable | K3sConfig | K3sConfigRolledBack
        | K3sRolledBack | ClusterDns | K3sTunnel | K3sPeer | CrashesOften | MutualAccusation | UncleanBoot
        | DiskLow | DiskReadOnly | UnitFailed => unlisted(cause),
    })
}

fn error(text: impl Into<String>, next_step: &str) -> Problem {
    Problem::new(Kind::Other, Severity::Error, text, next_step)
}

/// The alerter raises these causes only from the list, so their problem should have been found.
fn unlisted(cause: PageCause) -> Problem {
    error(format!("a problem with the cause {cause} has paged, and is not listed"), "See `zeta-bft status`.")
}

/// The problem that lists the subject's health and repair. Without a quorum, only a subject that is down is listed.
fn of_subject(overview: &Overview, name: &str) -> Problem {
    let unlisted = || {
        let no_quorum = overview.problems.iter().find(|problem| problem.kind == Kind::NoQuorum);
        let next_step = no_quorum.and_then(|problem| problem.next_step.clone());
        let next_step = next_step.unwrap_or_else(|| format!("See `zeta-bft explain {name}`."));
        Problem::new(Kind::Unknown, Severity::Warning, format!("{name} is not shown to work"), next_step).about(name)
    };
    overview.of_subject(name).cloned().unwrap_or_else(unlisted)
}

/// The recovery steps are too long for a page.
fn with_recovery_steps(journal: &Problem) -> Problem {
    Problem { next_step: Some("Follow the recovery steps in `zeta-bft status`.".to_owned()), ..journal.clone() }
}

/// The problem that lists an agent's vote, or else its unit.
fn of_agent(name: &str, overview: &Overview) -> Problem {
    let is_of_vote = |it: &&Problem| it.kind == Kind::Agent && it.key.as_deref() == Some(persona_of(name));
    overview.problems.iter().find(is_of_vote).cloned().unwrap_or_else(|| of_subject(overview, name))
}

fn of_missing_vote(name: &str, lasted: Duration, overview: &Overview) -> Problem {
    let stuck = overview.view.subjects.iter().filter(|it| it.margin < 0 && it.kind != KindName::Agent);
    let effect = match &Vec::from_iter(stuck.map(|it| it.name.as_str()))[..] {
        [] => "which can block repairs".to_owned(),
        names => format!("so {} cannot be repaired", names.join(", ")),
    };

    let text = format!("the agent of {} has been unable to vote for {}, {effect}", persona_of(name), span(lasted));
    Problem { text, attention: Some(Attention::Needed), ..of_agent(name, overview) }
}

fn of_dissent(agent: &str, facts: &Facts) -> Problem {
    let persona = persona_of(agent);
    let own = facts.dissents.iter().filter(|(accuser, _)| accuser.as_str() == persona);
    let subjects: Vec<_> = own.map(|(_, subject)| subject.as_str()).collect();

    let text =
        format!("the agent of {persona} reports a fault in {}, which the other agents see up", subjects.join(", "));
    let next_step = format!(
        "Compare the reports in `zeta-bft explain {}`, and check that agent with `zeta-bft doctor`.",
        subjects.first().unwrap_or(&agent)
    );
    Problem::new(Kind::Agent, Severity::Warning, text, next_step)
}

fn persona_of(agent: &str) -> &str {
    agent.strip_suffix("/agent").unwrap_or(agent)
}

/// The fleet process writes its advice into the text.
fn of_fleet(cause: PageCause, facts: &Facts) -> Option<Problem> {
    let alert = facts.fleet.as_ref()?.alerts.iter().find(|alert| alert.cause == cause)?;
    Some(Problem { next_step: None, ..error(&alert.text, "") })
}
