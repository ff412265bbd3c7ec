//! The headline of a page about a subject: what is down, for how long, and why.

use crate::health::{FirstTick, Health, HealthAssessment};
use crate::problems::Problem;
use crate::{missing_votes, wording};
use serde::{Deserialize, Serialize};
use zeta_bft_causes::{Attention, Cause};
use zeta_bft_core::protocol::evidence::Reason;
use zeta_bft_core::protocol::policy::KindName;
use zeta_bft_core::wire::v1::{QuorumView, SubjectView};
use zeta_bft_outages::BadSpells;
use zeta_bft_outages::OutageSpan;
use zeta_bft_untrusted as untrusted;

/// The parts of the first line of a page about a subject: what is down, since when, and why.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct OutageHeadline {
    /// The subject and its state, such as `dep is down`.
    pub what: String,
    /// The agents that keep it from being repaired, such as `otto's agent is stopped`.
    pub missing_votes: Option<String>,
    pub why: Option<String>,
    /// When the incident began, in Unix milliseconds. `None` if the subject works, and only needs attention.
    pub since_ms: Option<u64>,
    /// The bad spells that have ended, if the subject comes and goes. In a resolved notice, these are all of them.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub spells: Option<BadSpells>,
    /// Whether the state in `what` is younger than `since_ms`.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub has_changed_state: bool,
    pub needs_person: bool,
    /// Whether the page is sent because the error line has changed.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub has_new_error: bool,
}

impl OutageHeadline {
    /// The outage of the subject that has `problem`. `None` if it works, and the page is only about its repair.
    pub(crate) fn for_problem(view: &QuorumView, problem: &Problem, cause: Cause) -> Option<Self> {
        use Cause::{FleetCertificate, RunbookApproval, RunbookFailed, RunbookUndoFailed, Unconfirmed};

        let subject = view.subjects.iter().find(|subject| Some(&subject.name) == problem.subject.as_ref())?;
        let assessment = subject.assessment();
        let works = assessment.health == Health::Ok;
        match cause {
            Unconfirmed | FleetCertificate => return None,
            RunbookApproval | RunbookFailed | RunbookUndoFailed if works => return None,
            _ => {}
        }

        let shown = Self::for_subject(view, subject, assessment, cause);
        let explanation = match &problem.prospect {
            Some(prospect) if problem.is_explained_by_warden => prospect.explanation.as_ref(),
            _ => None,
        };
        let only_needs_attention = works && cause == Cause::WantsHuman;
        Some(Self {
            why: explanation.map(|explanation| explanation.text.clone()).or(shown.why.clone()),
            spells: problem.earlier_spells,
            since_ms: if only_needs_attention { None } else { problem.since_ms },
            needs_person: problem.attention() == Attention::Needed,
            ..shown
        })
    }

    /// Describes a subject's present state for a page with this cause, and names the agents whose votes its repair
    /// lacks. It sets no start time.
    pub(crate) fn for_subject(
        view: &QuorumView,
        subject: &SubjectView,
        assessment: HealthAssessment,
        cause: Cause,
    ) -> Self {
        let absent = || missing_votes::describe_absent_agents(view, subject);
        let missing_votes = if cause == Cause::NoQuorum {
            absent().or_else(|| missing_votes::describe_dissenting_agents(view, subject))
        } else if assessment.health == Health::Failing && subject.margin < 0 {
            absent()
        } else {
            None
        };

        let what = format!("{} {}", subject.name, state_phrase(subject, assessment, cause));
        Self { what, missing_votes, why: reason_text(subject, assessment), ..Self::default() }
    }

    pub fn span(&self) -> Option<OutageSpan> {
        let span = OutageSpan::unbroken(self.since_ms?);
        Some(OutageSpan { earlier_spells: self.spells, has_changed_state: self.has_changed_state, ..span })
    }

    /// Formats the headline, such as `dep is down for 3 min: the process exited`. `length_suffix` is from
    /// [`crate::span::headline_suffix`], or empty for a headline that must stay true as time passes.
    pub(crate) fn headline(&self, length_suffix: &str, why: Option<&str>) -> String {
        let mut headline = format!("{}{length_suffix}", self.what);
        headline.extend(self.missing_votes.iter().map(|agents| format!(", and cannot be repaired while {agents}")));
        headline.extend(why.map(|why| format!(": {why}")));
        untrusted::escape_field_separator(&headline)
    }
}

/// The words that follow the subject's name in the headline of a page with this `cause`, such as `keeps crashing`.
fn state_phrase(subject: &SubjectView, assessment: HealthAssessment, cause: Cause) -> &'static str {
    match (assessment.health, assessment.reason) {
        (Health::Ok | Health::Unknown, _) if cause == Cause::CrashLoop => "keeps crashing",
        (Health::Ok, _) if cause == Cause::WantsHuman => "needs attention",
        (Health::Failing, Some(Reason::AutoRestart)) => "keeps crashing",
        (Health::Failing, Some(Reason::PingSilent)) => "hangs",
        (Health::Stopped, _) => "is stopped",
        (Health::Paused, _) => "is paused",
        (Health::Blocked, _) if assessment.awaits_cli() => "waits for its CLI",
        (Health::Failing, _) if assessment.is_from_probe(subject) => "is failing",
        (Health::Failing | Health::Blocked, reason) if subject.pid.is_none() && reason != Some(Reason::ProbeFailed) => {
            "is down"
        }
        (Health::Blocked, _) if subject.kind == KindName::Persona => "is blocked",
        (Health::Failing | Health::Blocked, _) if subject.kind == KindName::K3s => "is not ready",
        (Health::Failing | Health::Blocked, _) => "is failing",
        (Health::Ok | Health::Unknown, _) => {
            if assessment.first_tick == Some(FirstTick::Failed) {
                "is failing"
            } else if matches!(cause, Cause::NoQuorum | Cause::Unheard) {
                "is reported down"
            } else {
                "is not shown to work"
            }
        }
    }
}

/// Why the agents find the subject down. `None` if their reason adds nothing to [`state_phrase`].
fn reason_text(subject: &SubjectView, assessment: HealthAssessment) -> Option<String> {
    if assessment.health == Health::Ok || assessment.awaits_cli() {
        return None;
    }

    let reason = assessment.reason?;
    match reason {
        Reason::AutoRestart | Reason::PingSilent | Reason::Stopped | Reason::WantsHuman => None,
        Reason::NotFound if subject.kind == KindName::Persona => Some(wording::NO_WRAPPER.to_owned()),
        Reason::CannotSee if assessment.health == Health::Failing => Some("the cause is unknown".to_owned()),
        _ => {
            let until = wording::until_suffix(subject, assessment);
            Some(format!("{}{until}", wording::subject_reason_text(subject, reason)))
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
            let found =
                HealthAssessment { health: Health::Failing, reason: Some(reason), vendors: 2, first_tick: None };
            assert_eq!(state_phrase(&subject, found, Cause::StillDown), expected);
        }
    }
}
