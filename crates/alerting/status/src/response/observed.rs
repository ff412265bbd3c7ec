//! Says what was observed of a subject: in the problem list, and in the headline of a page.

use super::{AssessedSituation, PageInDelivery, SubjectSituation};
use crate::health::{FirstTick, Health, HealthAssessment};
use crate::outage::OutageHeadline;
use crate::problems::Severity;
use crate::prospect::FaultExplanation;
use crate::wording;
use zeta_bft_causes::{Attention, Cause};
use zeta_bft_core::protocol::evidence::Reason;
use zeta_bft_core::protocol::policy::KindName;
use zeta_bft_published::settings_note::RestrictionExposure;

/// The headline of a page.
#[derive(Clone, Debug)]
pub(crate) struct ObservedOutage {
    /// The subject's state, and the votes that its repair lacks.
    pub(crate) outage: OutageHeadline,
    pub(crate) cause: HeadlineCause,
    /// Whether the subject has come up since the page was raised.
    pub(crate) is_up_again: bool,
}

/// Why a subject is down, from the most exact source that knows.
#[derive(Clone, Debug)]
pub(crate) enum HeadlineCause {
    /// The warden's explanation. `has_answer` says that the error line is the answer to a probe.
    Explained { explanation: FaultExplanation, has_answer: bool },
    /// What a rule of k3s observes.
    Finding(String),
    /// The note on a halted persona's settings. No CLI has run, so its ticks only repeat that.
    Halted(String),
    /// The reason in the agents' verdicts, which the evidence completes.
    Reported { is_tick: bool },
}

impl ObservedOutage {
    /// What is observed now of the outage that `page` was raised for. `None` if it is not about an outage.
    pub(super) fn for_page(assessed: AssessedSituation<'_>, page: PageInDelivery<'_>) -> Option<Self> {
        let AssessedSituation { situation: SubjectSituation { view, subject, .. }, assessment, .. } = assessed;
        let raised = page.outage?;
        let is_up = assessed.is_up();

        // The agents may not have reported since a restart.
        let is_unknown = assessment.health == Health::Unknown && assessment.first_tick != Some(FirstTick::Failed);
        let outage = if is_up || is_unknown || assessment.health == Health::Paused || assessed.explanation().is_some() {
            raised.clone()
        } else {
            OutageHeadline {
                has_new_error: raised.has_new_error,
                ..OutageHeadline::for_subject(view, subject, assessment, page.cause)
            }
        };
        Some(Self { outage, cause: outage_cause(assessed), is_up_again: is_up && page.cause != Cause::CrashLoop })
    }
}

/// Chooses the most exact cause for the headline: the warden's explanation, then the finding of a rule of k3s, then a
/// halted persona's note, and otherwise the agents' reason.
fn outage_cause(assessed: AssessedSituation<'_>) -> HeadlineCause {
    let AssessedSituation { situation: SubjectSituation { subject, .. }, details, assessment, .. } = assessed;
    let finding = details
        .finding
        .as_ref()
        .filter(|finding| finding.has_rule && (finding.is_fault || assessment.asks_for_person()));
    let halt = details.notes.settings.first().filter(|note| note.exposure == Some(RestrictionExposure::Halted));

    match (assessed.explanation(), finding, halt) {
        (Some(explanation), ..) => {
            let has_answer = finding.is_some() && subject.kind == KindName::Unit && !explanation.has_exit;
            HeadlineCause::Explained { explanation: explanation.clone(), has_answer }
        }
        (_, Some(finding), _) if subject.kind == KindName::K3s => HeadlineCause::Finding(finding.cause.clone()),
        (.., Some(note)) if assessment.reason == Some(Reason::Setup) => HeadlineCause::Halted(note.to_string()),
        _ => {
            let has_failed_tick = details.ticks.as_ref().is_some_and(|ticks| ticks.failure.is_some());
            HeadlineCause::Reported { is_tick: has_failed_tick && subject.pid.is_some() }
        }
    }
}

impl<'a> AssessedSituation<'a> {
    /// Whether the subject works and needs no person. A k3s that runs after a crash loop counts once its probes pass.
    pub(super) fn is_up(self) -> bool {
        let runs_after_loop =
            self.assessment.reason == Some(Reason::AutoRestart) && self.situation.subject.pid.is_some();
        (self.assessment.health == Health::Ok && !self.assessment.asks_for_person())
            || (runs_after_loop && self.details.do_k3s_probes_pass)
    }

    /// The warden's explanation, unless the agents see the subject work or start.
    fn explanation(self) -> Option<&'a FaultExplanation> {
        let (kind, _) = self.listing?;
        if !kind.is_health() || kind == Cause::NoGoodTick {
            return None;
        }
        self.situation.prospect.explanation.as_ref()
    }
}

/// How the subject appears in the problem list. `None` if it works or is paused, and has no repair.
pub(super) fn listed_kind_and_severity(
    situation: SubjectSituation<'_>,
    assessment: HealthAssessment,
) -> Option<(Cause, Severity)> {
    let SubjectSituation { subject, prospect, .. } = situation;
    let is_repair_idle = wording::is_repair_idle(subject);

    Some(match (assessment.health, assessment.first_tick) {
        (Health::Ok, _) if is_repair_idle && prospect.repair.is_some() => (Cause::Repair, Severity::Notice),
        // A pause has a notice of its own.
        (Health::Ok | Health::Paused, _) if is_repair_idle => return None,
        (_, Some(FirstTick::Running)) if is_repair_idle => (Cause::Starting, Severity::Notice),
        (Health::Ok | Health::Paused, _) | (_, Some(FirstTick::Running)) => (Cause::Repair, Severity::Warning),
        (_, Some(FirstTick::Failed)) => (Cause::NoGoodTick, Severity::Error),
        (Health::Blocked, _) if assessment.awaits_cli() => (Cause::NoGoodTick, Severity::Warning),
        (Health::Failing, _) => (Cause::Failing, Severity::Error),
        (Health::Blocked, _) => (Cause::Blocked, Severity::Warning),
        (Health::Stopped, _) if crate::site::is_declared_stopped(subject) => (Cause::Stopped, Severity::Notice),
        (Health::Stopped, _) => (Cause::Stopped, Severity::Warning),
        (Health::Unknown, _) => (Cause::Unknown, Severity::Warning),
    })
}

/// One line on the subject's health. If it is down under the operator's hold, the line also says who holds it.
pub(super) fn summary_line(assessed: AssessedSituation<'_>) -> String {
    let health = health_summary(assessed);
    let Some(hold) = assessed.hold_while_down() else { return health };

    let state = if assessed.assessment.has_exited(assessed.situation.subject) { "is down" } else { "does not work" };
    format!("{health}. It is held by {}, and {state}", wording::holder_name(hold))
}

/// Says how the subject is: in the warden's explanation if there is one, and otherwise as the agents report it.
fn health_summary(assessed: AssessedSituation<'_>) -> String {
    let AssessedSituation { situation: SubjectSituation { subject, prospect, .. }, assessment, listing, .. } = assessed;
    let name = &subject.name;
    // The agents sign no reason for a fault of k3s until several samples have confirmed it.
    let awaits_known_fix = subject.kind == KindName::K3s
        && assessment.reason == Some(Reason::CannotSee)
        && wording::is_repair_idle(subject)
        && prospect.attention == Some(Attention::NotYet);

    match (assessed.explanation(), listing) {
        (Some(explanation), Some((Cause::Unknown, _))) => format!("{name}: health unknown: {}", explanation.text),
        (Some(explanation), Some((kind, _))) => format!("{name}: {kind}: {}", explanation.text),
        (_, Some(_)) if assessment.health == Health::Ok && assessment.asks_for_person() => {
            format!("{name}: works, but needs attention ({} vendors agree)", assessment.vendors)
        }
        (_, Some((Cause::Unknown, _))) if awaits_known_fix => {
            format!("{name}: a check fails, and its repair is planned")
        }
        _ => wording::health_headline(subject, assessment),
    }
}
