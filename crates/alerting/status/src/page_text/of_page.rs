//! Writes the page that the alerter has decided on, from the problem list of the same moment.

use super::{Field, PageText};
use crate::attention::Attention;
use crate::committee;
use crate::outage::Outage;
use crate::overview::Overview;
use crate::problems::{Kind, Problem, Severity, fleet};
use std::time::Duration;
use zeta_bft_alerter::{Page, Why};
use zeta_bft_core::protocol::policy::KindName;
use zeta_bft_core::protocol::warden::PageCause;
use zeta_bft_core::protocol::warden::facts::Facts;
use zeta_bft_settings::duration::span;

impl PageText {
    pub fn of_page(page: &Page, overview: &Overview, facts: &Facts, now_ms: u64) -> Self {
        let cause = page.topic.known_cause().unwrap_or(PageCause::Other);
        let is_listed = |problem: &&Problem| problem.listed().is_some_and(|listed| listed.topic == page.topic);
        let dated = |problem| Self::of_problem(&Problem { since_ms: Some(page.since_ms), ..problem });

        match (overview.problems.iter().find(is_listed), page.topic.subject.as_deref(), cause) {
            (Some(listed), _, PageCause::Journal) => dated(with_recovery_steps(listed)),
            (Some(listed), ..) => dated(listed.clone()),
            (None, None, _) => dated(of_node(cause, facts)),
            (None, Some(name), PageCause::NoVote | PageCause::Equivocation) => {
                let lasted = Duration::from_millis(now_ms.saturating_sub(page.since_ms));
                dated(of_agent(name, cause, lasted, overview))
            }
            (None, Some(name), PageCause::Dissent) => dated(of_dissent(name, facts)),
            (None, Some(name), PageCause::StillStopped) => {
                let text = format!("{name} stays stopped, although its unit is enabled and it has no hold");
                dated(Problem { text, ..of_subject(overview, name) })
            }
            (None, Some(name), _) => Self::of_subject(name, cause, page, overview),
        }
    }

    fn of_subject(name: &str, cause: PageCause, page: &Page, overview: &Overview) -> Self {
        let problem = Problem { since_ms: Some(page.since_ms), earlier: page.earlier, ..of_subject(overview, name) };
        let Some(outage) = Outage::of_page(&overview.view, &problem, cause) else {
            let text = problem.repair.as_ref().map_or(problem.text.clone(), |repair| format!("{name}: {repair}"));
            return Self::of_problem(&Problem { text, ..problem });
        };

        let outage = Outage { has_new_error: page.why == Why::ErrorLine, ..outage };
        let repair = problem.repair.iter().map(|repair| Field::new("Repair", repair));
        let fields = repair.chain(Self::of_problem(&problem).fields).chain(Field::of_update(&outage)).collect();
        Self { headline: outage.headline("", outage.why.as_deref()), fields, outage: Some(outage), since_ms: None }
    }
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

fn of_agent(name: &str, cause: PageCause, lasted: Duration, overview: &Overview) -> Problem {
    let persona = name.strip_suffix("/agent").unwrap_or(name);
    let mut listed = overview.problems.iter().filter(|it| it.kind == Kind::Agent && it.key.as_deref() == Some(persona));
    let listed = listed.next().cloned().unwrap_or_else(|| of_subject(overview, name));
    if cause == PageCause::Equivocation {
        return listed;
    }

    let stuck = overview.view.subjects.iter().filter(|it| it.margin < 0 && it.kind != KindName::Agent);
    let effect = match &Vec::from_iter(stuck.map(|it| it.name.as_str()))[..] {
        [] => "which can block repairs".to_owned(),
        names => format!("so {} cannot be repaired", names.join(", ")),
    };
    let text = format!("the agent of {persona} has been unable to vote for {}, {effect}", span(lasted));
    Problem { text, attention: Some(Attention::Needed), ..listed }
}

fn of_dissent(agent: &str, facts: &Facts) -> Problem {
    let persona = agent.strip_suffix("/agent").unwrap_or(agent);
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

/// A problem of the node that only the protocol core's facts show.
fn of_node(cause: PageCause, facts: &Facts) -> Problem {
    let problem = |text: String, next_step: &str| Problem::new(Kind::Other, Severity::Error, text, next_step);
    let mut alerts = facts.fleet.iter().flat_map(|fleet| &fleet.alerts);
    if let Some(alert) = alerts.find(|alert| alert.cause == cause) {
        // The fleet process writes its advice into the text.
        return Problem { next_step: None, ..problem(alert.text.clone(), "") };
    }

    match cause {
        PageCause::JournalWaits => {
            let text = facts.journal.as_ref().map(ToString::to_string).unwrap_or_default();
            problem(text, "Look for disk errors in `journalctl -k`.")
        }
        PageCause::MassAccusation => {
            problem("most subjects are reported down at once".to_owned(), committee::CHECK_HOST)
        }
        PageCause::MutualAccusation => {
            let pairs: Vec<_> = facts.disputes.iter().map(|(one, other)| format!("{one} and {other}")).collect();
            let text = format!("{} report each other as BROKEN; their repairs are delayed", pairs.join(", "));
            problem(text, "Run `zeta-bft explain` for a persona of each.")
        }
        PageCause::FleetProcess => problem(fleet::SILENT_PROCESS.to_owned(), "Check zeta-bft-fleet.service."),
        PageCause::NoQuorum => problem("no quorum: nothing is repaired".to_owned(), "See `zeta-bft quorum`."),
        _ => problem(
            "the service manager reports no unit state, so nothing is repaired".to_owned(),
            "See `journalctl -u zeta-bft-warden` and `systemctl status dbus`.",
        ),
    }
}
