//! The headline of a page about a subject: what is down, for how long, and why.

use crate::attention::Attention;
use crate::health::{self, Assessment, FirstTick, Health};
use crate::problems::Problem;
use crate::span::Span;
use crate::{missing_votes, wording};
use serde::{Deserialize, Serialize};
use zeta_bft_alerter::Spells;
use zeta_bft_core::protocol::evidence::Reason;
use zeta_bft_core::protocol::policy::KindName;
use zeta_bft_core::protocol::warden::PageCause;
use zeta_bft_core::wire::v1::{QuorumView, SubjectView};
use zeta_bft_untrusted as untrusted;

#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct Outage {
    /// The subject and its state, such as `dep is down`.
    pub what: String,
    /// The agents that keep it from being repaired, such as `otto's agent is stopped`.
    pub missing_votes: Option<String>,
    pub why: Option<String>,
    /// When the incident began, in Unix milliseconds. `None` if the subject works, and only needs attention.
    pub since_ms: Option<u64>,
    /// The bad spells that have ended, if the subject comes and goes. In a resolved notice, these are all of them.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub spells: Option<Spells>,
    pub needs_person: bool,
    /// Whether the page is sent because the error line has changed.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub has_new_error: bool,
}

impl Outage {
    /// The outage of the subject that has `problem`. `None` if it works, and the page is only about its repair.
    pub(crate) fn of_page(view: &QuorumView, problem: &Problem, cause: PageCause) -> Option<Self> {
        use PageCause::{FleetCertificate, RunbookApproval, RunbookFailed, RunbookUndoFailed, Unconfirmed};

        let subject = view.subjects.iter().find(|subject| Some(&subject.name) == problem.subject.as_ref())?;
        let found = health::assess(view, subject);
        let works = found.health == Health::Ok;
        match cause {
            Unconfirmed | FleetCertificate => return None,
            RunbookApproval | RunbookFailed | RunbookUndoFailed if works => return None,
            _ => {}
        }

        let shown = Self::of_subject(view, subject, found, cause);
        let explanation =
            problem.prospect.as_ref().and_then(|it| it.explanation.as_ref()).filter(|_| problem.is_explained);
        Some(Self {
            why: explanation.map(|it| it.text.clone()).or(shown.why.clone()),
            spells: problem.earlier,
            since_ms: problem.since_ms.filter(|_| !(works && cause == PageCause::WantsHuman)),
            needs_person: problem.attention() == Attention::Needed,
            ..shown
        })
    }

    /// Describes a subject's present state, for a page with this cause.
    pub(crate) fn of_subject(view: &QuorumView, subject: &SubjectView, found: Assessment, cause: PageCause) -> Self {
        let absent = || missing_votes::absent_agents(view, subject);
        let missing_votes = if cause == PageCause::NoQuorum {
            absent().or_else(|| missing_votes::dissenting_agents(view, subject))
        } else {
            absent().filter(|_| found.health == Health::Failing && subject.margin < 0)
        };

        let what = format!("{} {}", subject.name, state(subject, found, cause));
        Self { what, missing_votes, why: why(subject, found), ..Self::default() }
    }

    pub fn span(&self) -> Option<Span> {
        Some(Span { since_ms: self.since_ms?, earlier: self.spells })
    }

    /// Such as `dep is down for 3 min: the process exited`. `length` is from [`Span::in_headline`]. Without one, the
    /// headline stays true.
    pub(crate) fn headline(&self, length: &str, why: Option<&str>) -> String {
        let mut headline = format!("{}{length}", self.what);
        headline.extend(self.missing_votes.iter().map(|agents| format!(", and cannot be repaired while {agents}")));
        headline.extend(why.map(|why| format!(": {why}")));
        untrusted::field(&headline)
    }
}

fn state(subject: &SubjectView, found: Assessment, cause: PageCause) -> &'static str {
    match (found.health, found.reason) {
        (Health::Ok | Health::Unknown, _) if cause == PageCause::CrashLoop => "keeps crashing",
        (Health::Ok, _) if cause == PageCause::WantsHuman => "needs attention",
        (Health::Failing, Some(Reason::AutoRestart)) => "keeps crashing",
        (Health::Failing, Some(Reason::PingSilent)) => "hangs",
        (Health::Stopped, _) => "is stopped",
        _ if found.awaits_cli() => "waits for its CLI",
        (Health::Failing, _) if found.is_from_probe(subject) => "is failing",
        (Health::Failing | Health::Blocked, reason) if subject.pid.is_none() && reason != Some(Reason::ProbeFailed) => {
            "is down"
        }
        (Health::Blocked, _) if subject.kind == KindName::Persona => "is blocked",
        (Health::Failing | Health::Blocked, _) if subject.kind == KindName::K3s => "is not ready",
        (Health::Failing | Health::Blocked, _) => "is failing",
        _ if found.first_tick == Some(FirstTick::Failed) => "is failing",
        _ if matches!(cause, PageCause::NoQuorum | PageCause::Unheard) => "is reported down",
        _ => "is not shown to work",
    }
}

/// `None` if the agents' reason adds nothing to [`state`].
fn why(subject: &SubjectView, found: Assessment) -> Option<String> {
    let reason = found.reason.filter(|_| found.health != Health::Ok && !found.awaits_cli())?;
    match reason {
        Reason::AutoRestart | Reason::PingSilent | Reason::Stopped | Reason::WantsHuman => None,
        Reason::NotFound if subject.kind == KindName::Persona => Some(wording::NO_WRAPPER.to_owned()),
        Reason::CannotSee if found.health == Health::Failing => Some("the cause is unknown".to_owned()),
        _ => {
            let until = subject.resume_at.as_ref().filter(|_| found.health == Health::Blocked);
            let until = until.map(|at| format!(", until {at}")).unwrap_or_default();
            Some(format!("{}{until}", wording::subject_cause(subject, reason)))
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_busy_service_without_a_main_process_is_not_called_down() {
        let subject = SubjectView { kind: "unit".into(), pid: None, ..SubjectView::default() };
        for (reason, expected) in [(Reason::CannotSee, "is failing"), (Reason::Exited, "is down")] {
            let found = Assessment { health: Health::Failing, reason: Some(reason), vendors: 2, first_tick: None };
            assert_eq!(state(&subject, found, PageCause::StillDown), expected);
        }
    }
}
