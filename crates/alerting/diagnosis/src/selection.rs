//! Decides which pages lead to a question, and which personas get it. Pure.
//!
//! A held persona is not asked, and no model sees another's answer. If only one vendor is left, it is asked alone.

use crate::inquiry::{ChosenPersona, Inquiry, InquiryTarget, has_responded};
use std::collections::BTreeSet;
use zeta_bft_causes::Cause;
use zeta_bft_core::protocol::evidence::Reason;
use zeta_bft_core::protocol::types::PersonaId;
use zeta_bft_core::wire::v1::SubjectView;
use zeta_bft_paging::notice::Topic;
use zeta_bft_status::health::{self, FirstTick, Health};
use zeta_bft_status::overview::NodeOverview;
use zeta_bft_status::problems::Severity;
use zeta_bft_status::wording::is_fleet_hold;

/// How many vendors are asked.
pub(crate) const VENDORS_TO_ASK: usize = 2;

/// How likely a persona's model is to answer, best first.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum PersonaFitness {
    Healthy,
    /// It is healthy, but has a warning, such as ticks that often fail.
    Troubled,
    /// Its wrapper answers, but has not finished a tick. A persona in reserve for the guard posts can stay like this.
    Untried,
}

pub(crate) fn find_subject<'a>(node: &'a NodeOverview, name: &str) -> Option<&'a SubjectView> {
    node.view.subjects.iter().find(|subject| subject.name == name)
}

/// The failing subject or workload that a page is about. `None` if the page needs no diagnosis.
pub(crate) fn diagnosis_target(page: &Topic, node: &NodeOverview) -> Option<InquiryTarget> {
    let cause = page.cause;
    // The evidence for failed sandboxes would be containerd's log, which also names pods that are not watched.
    if cause == Cause::Workload && !page.is_about_sandboxes() {
        let problem =
            node.problems.iter().find(|problem| problem.cause == Cause::Workload && problem.key == page.reason)?;
        return Some(InquiryTarget { subject: problem.subject.clone()?, workload: page.reason.clone() });
    }

    let subject = find_subject(node, page.subject.as_ref()?)?;
    let assessment = subject.assessment();
    let reasons = [page.reason.as_deref().and_then(Reason::from_word), assessment.reason];
    if reasons.iter().flatten().any(|reason| matches!(reason, Reason::Quota | Reason::Auth)) {
        return None;
    }

    let is_failing = match cause {
        // These prove a fault, even if the subject is up between two crashes.
        Cause::Failing | Cause::StillDown | Cause::CrashLoop | Cause::WantsHuman | Cause::Environment => true,
        Cause::LadderPage | Cause::LadderSpent | Cause::BudgetSpent | Cause::ApprovalWanted | Cause::TicksFail => true,
        Cause::CopiedAside | Cause::LeftStopped => true,
        // These are faults of the monitoring, not of the subject.
        Cause::Credential | Cause::CheckFails | Cause::Equivocation | Cause::Dissent => false,
        _ => matches!(assessment.health, Health::Failing | Health::Blocked),
    };
    is_failing.then(|| InquiryTarget { subject: subject.name.clone(), workload: None })
}

/// Chooses the personas that `inquiry` still needs, fittest first. There may be too few.
///
/// Each is of another vendor than the failing subject, the personas that have responded or are pending, and each other.
pub(crate) fn choose_personas(
    inquiry: &Inquiry,
    allowed: &[PersonaId],
    node: &NodeOverview,
) -> Vec<(PersonaFitness, ChosenPersona)> {
    let replied = inquiry.opinions.iter().filter(|opinion| has_responded(opinion));
    let mut excluded_vendors: BTreeSet<_> = replied.map(|opinion| opinion.vendor.clone()).collect();
    excluded_vendors.extend(inquiry.pending.iter().map(|member| member.vendor.clone()));
    let wanted = VENDORS_TO_ASK.saturating_sub(excluded_vendors.len());
    excluded_vendors.extend(find_subject(node, &inquiry.target.subject).and_then(|failing| failing.vendor.clone()));

    let unasked = allowed.iter().filter(|name| inquiry.opinions.iter().all(|opinion| opinion.persona != name.as_str()));
    let unheld = unasked.filter(|name| !is_held(name.as_str(), inquiry, node));
    let mut candidates: Vec<_> = unheld.filter_map(|name| rate_candidate(name.as_str(), node)).collect();

    candidates.sort_by_key(|(fitness, _)| *fitness);
    candidates.retain(|(_, member)| excluded_vendors.insert(member.vendor.clone()));
    candidates.truncate(wanted);
    candidates
}

/// Whether a better choice may be possible in a moment, because the warden or a persona has only just started.
pub(crate) fn is_settling(allowed: &[PersonaId], node: &NodeOverview) -> bool {
    let mut personas = allowed.iter().filter_map(|name| find_subject(node, name.as_str()));
    node.is_starting() || personas.any(|persona| persona.assessment().health == Health::Unknown)
}

/// Whether a hold keeps `persona` from being asked. A hold on the whole node does not stop the operator's own question.
fn is_held(persona: &str, inquiry: &Inquiry, node: &NodeOverview) -> bool {
    let mut holds = node.view.holds.iter().filter(|hold| !is_fleet_hold(hold));
    holds.any(|hold| match &hold.subject {
        Some(held) => held == persona,
        None => !inquiry.by_operator,
    })
}

/// Rates how likely `persona` is to answer. `None` if it cannot be asked.
fn rate_candidate(persona: &str, node: &NodeOverview) -> Option<(PersonaFitness, ChosenPersona)> {
    let agent = node.view.personas.iter().find(|agent| agent.persona == persona && health::can_vote(agent))?;
    let assessment = find_subject(node, persona)?.assessment();
    let has_warning = node
        .problems
        .iter()
        .any(|problem| problem.subject.as_deref() == Some(persona) && problem.severity > Severity::Notice);

    let fitness = match (assessment.health, assessment.first_tick) {
        (Health::Ok, _) if has_warning => PersonaFitness::Troubled,
        (Health::Ok, _) => PersonaFitness::Healthy,
        (_, Some(FirstTick::Running)) => PersonaFitness::Untried,
        _ => return None,
    };
    Some((fitness, ChosenPersona { persona: agent.persona.clone(), vendor: agent.vendor.clone() }))
}
