//! Decides what is said about one subject: what was observed, since when, the evidence, the next repair, whether a
//! person must act, and the next step.
//!
//! 1. **Gather.** The warden has a [`SubjectSituation`]. Another process gets that from the warden's list, and adds the
//!    [`SubjectDetails`] that the warden may not read.
//! 2. **Decide.** [`decide_response`] is pure. Nothing changes its result.
//! 3. **Render.** Pages ([`crate::page_text`]), the problem list and `explain` choose which parts to show.
//!
//! [`node`] does the second step for the pages that are not about a subject's outage.

pub mod details;
mod evidence;
mod lines;
mod next_step;
pub(crate) mod node;
mod observed;
mod remedy;
#[cfg(test)]
mod tests;
mod tried;

pub use evidence::FaultEvidence;
pub use lines::{LineLabel, error_text};
pub use next_step::NextStep;
pub(crate) use observed::{HeadlineCause, ObservedOutage};
pub(crate) use tried::NOTHING_TRIED;
pub use tried::{may_have_steps, summary as tried};

use crate::health::{Health, HealthAssessment};
use crate::outage::OutageHeadline;
use crate::problems::{Problem, Severity};
use crate::prospect::RepairProspect;
use crate::site::LocalSetup;
use crate::wording;
use details::SubjectDetails;
use zeta_bft_causes::{Attention, Cause};
use zeta_bft_core::protocol::policy::Mode;
use zeta_bft_core::wire::v1::{HoldView, QuorumView, SubjectView};
use zeta_bft_outages::OutageSpan;

/// What the warden knows of one subject.
#[derive(Clone, Copy)]
pub struct SubjectSituation<'a> {
    pub view: &'a QuorumView,
    pub subject: &'a SubjectView,
    pub prospect: &'a RepairProspect,
    /// The node's listed problems, of which some explain a subject's state or block its repair.
    pub problems: &'a [Problem],
    pub setup: &'a LocalSetup,
    pub span: Option<OutageSpan>,
    /// Set if the response is for a page that is being delivered.
    pub page: Option<PageInDelivery<'a>>,
    /// In Unix milliseconds.
    pub now_ms: u64,
}

#[derive(Clone, Copy, Debug)]
pub struct PageInDelivery<'a> {
    pub cause: Cause,
    /// What was observed when the page was raised. `None` if it is not about an outage.
    pub outage: Option<&'a OutageHeadline>,
}

/// Everything that `status`, `explain` and pages say about one subject.
#[derive(Clone, Debug)]
pub struct FaultResponse {
    pub assessment: HealthAssessment,
    /// How the subject is listed. `None` if it works, and has no repair.
    pub listing: Option<(Cause, Severity)>,
    /// One line on the subject's health.
    pub summary: String,
    /// The listed problem that `summary` states, if the subject's health does not show it.
    pub summary_problem: Option<Problem>,
    /// The headline of a page. `None` unless the response is for a page about an outage.
    pub(crate) observed_outage: Option<ObservedOutage>,
    pub span: Option<OutageSpan>,
    pub evidence: FaultEvidence,
    /// The repairs that have run within the span.
    pub tried: Option<String>,
    /// The next repair and its time, or why there is none.
    pub repair: Option<String>,
    /// `None` if the subject has no problem.
    pub attention: Option<Attention>,
    pub next_step: NextStep,
}

/// A [`SubjectSituation`] with what follows from it. Each part of the response reads this, and none reads another part.
#[derive(Clone, Copy)]
struct AssessedSituation<'a> {
    situation: SubjectSituation<'a>,
    details: &'a SubjectDetails,
    assessment: HealthAssessment,
    listing: Option<(Cause, Severity)>,
    /// A listed problem that says why the subject's health is unknown, or that it only seems to work.
    underlying: Option<&'a Problem>,
}

/// Decides what is said about one subject. `details` is `None` in the warden, which may not read them.
pub fn decide_response(situation: SubjectSituation<'_>, details: Option<&SubjectDetails>) -> FaultResponse {
    let no_details = SubjectDetails::default();
    let details = details.unwrap_or(&no_details);
    let by_agents = situation.subject.assessment();
    let assessment = if details.is_frozen { by_agents.with_frozen_unit() } else { by_agents };
    let listing = observed::listed_kind_and_severity(situation, assessment);
    let assessed = AssessedSituation {
        situation,
        details,
        assessment,
        listing,
        underlying: underlying_problem(situation, assessment, listing),
    };

    let stated = assessed.underlying.filter(|problem| assessed.belongs_in_summary(problem));
    let summary = match stated {
        Some(problem) => problem.text.trim_end_matches('.').to_owned(),
        None => observed::summary_line(assessed),
    };
    let span = assessed.span();
    let observed = situation.page.and_then(|page| ObservedOutage::for_page(assessed, page));
    let (attention, next_step) = next_step::decide_attention_and_step(assessed);

    FaultResponse {
        assessment,
        listing,
        summary,
        summary_problem: stated.cloned(),
        observed_outage: observed,
        span,
        evidence: FaultEvidence::select(assessed),
        tried: assessed.tried_text(span),
        repair: assessed.repair_text(),
        attention,
        next_step,
    }
}

/// Finds a listed problem that says why the subject's health is unknown, or that it only seems to work.
fn underlying_problem<'a>(
    situation: SubjectSituation<'a>,
    assessment: HealthAssessment,
    listing: Option<(Cause, Severity)>,
) -> Option<&'a Problem> {
    let is_unexplained = match listing {
        None => true,
        Some((kind, _)) => assessment.health == Health::Unknown && matches!(kind, Cause::Unknown | Cause::NoGoodTick),
    };
    if !is_unexplained {
        return None;
    }

    let is_underlying = |problem: &&Problem| match problem.cause {
        Cause::TicksFail | Cause::Credential | Cause::CheckFails | Cause::Stalled | Cause::SettingsDamaged => {
            problem.severity > Severity::Notice
        }
        // A job that has not succeeded since it failed, or a unit that is down while there is no quorum.
        Cause::Failing => true,
        // A page has its own field for a subject that is up again.
        Cause::Recovering => situation.page.is_none() && listing.is_none(),
        _ => false,
    };

    let mut subject_problems =
        situation.problems.iter().filter(|problem| problem.subject.as_ref() == Some(&situation.subject.name));
    subject_problems.find(is_underlying)
}

impl<'a> AssessedSituation<'a> {
    /// The listed problem of this kind that concerns the subject or the whole node.
    fn find_problem(self, kind: Cause) -> Option<&'a Problem> {
        let concerns =
            |problem: &Problem| problem.subject.as_ref().is_none_or(|name| *name == self.situation.subject.name);
        self.situation.problems.iter().find(|problem| problem.cause == kind && concerns(problem))
    }

    /// Whether the summary must state `problem`, because the agents' view of the subject would hide it: a failure that
    /// they do not see, an open page, or an error or a stall of a subject that they find healthy.
    fn belongs_in_summary(self, problem: &Problem) -> bool {
        let is_trouble = problem.severity == Severity::Error || problem.cause == Cause::Stalled;
        matches!(problem.cause, Cause::Failing | Cause::Recovering)
            || (self.assessment.health == Health::Ok && is_trouble)
    }

    /// Whether the subject fails, and neither the operator nor the state of its unit rules out a step.
    fn needs_repair_step(self) -> bool {
        let SubjectSituation { view, subject, prospect, .. } = self.situation;
        let is_held = subject.held_by.is_some() && !subject.is_out_of_repairs();
        self.assessment.health == Health::Failing
            && view.mode == Mode::Act
            && !is_held
            && prospect.explanation.is_none()
    }

    /// The operator's hold on a subject that does not work. `None` for a page, because a page that is sent despite a
    /// hold has a reason of its own.
    fn hold_while_down(self) -> Option<&'a HoldView> {
        let SubjectSituation { view, subject, page, .. } = self.situation;
        let is_down = matches!(self.listing, Some((Cause::Failing | Cause::NoGoodTick | Cause::Blocked, _)));
        if !is_down || page.is_some() {
            return None;
        }

        let mut holds = view.holds.iter().filter(|hold| hold.subject.as_ref().is_none_or(|held| *held == subject.name));
        holds.find(|hold| wording::is_operators_hold(hold))
    }

    /// The problem that the executor is down, if that is what keeps the subject from being repaired.
    fn executor_down_problem(self) -> Option<&'a Problem> {
        if self.needs_repair_step() { self.find_problem(Cause::ExecutorDown) } else { None }
    }

    /// The span of the subject's problem. A unit that is stopped or held has no outage, so systemd dates it.
    fn span(self) -> Option<OutageSpan> {
        let AssessedSituation { situation, details, .. } = self;
        if situation.page.is_some() {
            return situation.span;
        }

        let listed = self.underlying.map_or(situation.span, Problem::span);
        details.down_since_ms.map(OutageSpan::unbroken).into_iter().chain(listed).min_by_key(|span| span.since_ms)
    }

    /// Lists the repairs that have run within `span`. `None` if the subject's receipts were not read.
    fn tried_text(self, span: Option<OutageSpan>) -> Option<String> {
        let SubjectSituation { subject, setup, .. } = self.situation;
        let since_ms = span.map_or(u64::MAX, OutageSpan::start_ms);
        Some(tried::summary(
            self.details.receipts.as_deref()?,
            since_ms..u64::MAX,
            setup.steps.running_step(subject),
            setup,
        ))
    }

    /// Says what happens next to repair the subject, or why nothing does.
    fn repair_text(self) -> Option<String> {
        let SubjectSituation { view, subject, prospect, .. } = self.situation;
        match self.listing {
            // A subject that works may still be held.
            None => wording::repair_text(subject, view.threshold as usize, false, None),
            Some(_) if self.executor_down_problem().is_some() => {
                Some("no repair while the executor is stopped".to_owned())
            }
            Some(_) => prospect.repair.clone(),
        }
    }
}

impl FaultResponse {
    /// Copies this response's evidence, repair and next step into the `listed` problem. Its text and kind stay those of
    /// the warden's list.
    pub fn apply_to_problem(&self, listed: Problem) -> Problem {
        // The problem has just ended.
        if self.attention.is_none() {
            return listed;
        }

        Problem {
            error: self.evidence.error_line.clone(),
            is_last_line: self.evidence.is_last_line,
            is_error_unread: self.evidence.is_error_unread,
            log: self.evidence.log.clone(),
            port_holder: self.evidence.port_holder.clone(),
            tried: self.tried.clone(),
            repair: self.repair.clone(),
            attention: self.attention,
            next_step: self.next_step.text(),
            ..listed.with_start(self.span.map(|span| span.since_ms))
        }
    }
}
