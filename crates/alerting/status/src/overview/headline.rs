//! Decides a node's headline and counts its subjects. Readers only draw the results.

use super::{NodeOverview, problem_notes};
use crate::health::Health;
use crate::problems::{Problem, Severity};
use crate::{OverallStatus, saturating_u32};
use std::collections::BTreeSet;
use zeta_bft_causes::Cause;
use zeta_bft_core::protocol::policy::KindName;
use zeta_bft_core::protocol::statement::StateName;
use zeta_bft_core::wire::Known;
use zeta_bft_core::wire::v1::{Counts, Headline, QuorumView, SubjectView};

/// Counts the vendors, and the subjects and personas by their health. Personas that the configuration keeps stopped are
/// left out.
pub(crate) fn count_subjects(view: &QuorumView, problems: &[Problem]) -> Counts {
    let vendors: BTreeSet<_> = view.personas.iter().map(|agent| &agent.vendor).collect();
    let mut counts = Counts { vendors: saturating_u32(vendors.len()), ..Counts::default() };

    for subject in &view.subjects {
        let assessment = subject.assessment();
        if crate::site::is_declared_stopped(subject) {
            continue;
        }
        let works = assessment.health == Health::Ok;
        let is_recovering = works && is_recovering(subject, problems);

        counts.subjects += 1;
        counts.ok += u32::from(works && !is_recovering);
        counts.recovering += u32::from(is_recovering);
        counts.paused += u32::from(assessment.health == Health::Paused);
        if subject.kind == KindName::Persona {
            counts.personas += 1;
            counts.personas_ok += u32::from(works);
            counts.personas_down += u32::from(assessment.is_down());
        }
    }
    counts
}

/// Whether a subject that works now has not yet worked for long enough to end its repair or its page.
fn is_recovering(subject: &SubjectView, problems: &[Problem]) -> bool {
    use StateName::{Reconciling, Settling, Unconfirmed};

    matches!(subject.state, Known(Settling | Unconfirmed | Reconciling))
        || subject.is_out_of_repairs()
        || problems
            .iter()
            .any(|problem| problem.cause == Cause::Recovering && problem.subject.as_ref() == Some(&subject.name))
}

pub(crate) fn decide_headline(overview: &NodeOverview) -> Headline {
    let NodeOverview { view, problems, .. } = overview;
    let headline = |tone: &str, title: &str, text: &str| Headline {
        tone: tone.to_owned(),
        title: title.to_owned(),
        text: text.to_owned(),
    };
    let unknown = Problem::default();
    let worst = problems.first().unwrap_or(&unknown);

    if worst.cause == Cause::WardenDown {
        let next_step = worst.next_step.as_deref().unwrap_or_default();
        headline("error", "Warden unreachable: nothing is repaired", next_step)
    } else if overview.is_starting() {
        let start = problems.iter().find(|problem| problem.cause == Cause::Starting);
        headline("starting", "Starting", &start.unwrap_or(worst).text)
    } else if view.status == OverallStatus::Healthy {
        let paused = paused_personas(problems);
        if paused.is_empty() {
            headline("healthy", "Healthy", "Every subject is working, and every agent can vote.")
        } else {
            let text =
                "A paused persona does no work, so nothing shows whether it could. Nothing else needs attention.";
            headline("paused", &format!("Paused: {}", paused.join(", ")), text)
        }
    } else if view.status == OverallStatus::Lost {
        let QuorumView { vendors_live, threshold, .. } = view;
        let text =
            format!("{vendors_live} of {} vendors can vote, and {threshold} must agree.", overview.counts.vendors);
        headline("lost", "Quorum lost: nothing can be repaired", &text)
    } else {
        let shown = problems.iter().map(Problem::shown_severity).max().unwrap_or_default();
        let tone = if overview.has_no_working_persona() { Severity::Error } else { shown };
        headline(tone.as_str(), &degraded_title(worst, problems), &degraded_text(overview))
    }
}

fn paused_personas(problems: &[Problem]) -> Vec<&str> {
    let pauses = problems.iter().filter(|problem| problem.cause == Cause::Paused);
    pauses.filter_map(|problem| problem.subject.as_deref()).collect()
}

/// The title of a degraded node, which states its worst problem.
///
/// The text of a [`Cause::Repair`] problem calls its subject healthy, so the open page or the repair is shown
/// instead.
fn degraded_title(worst: &Problem, problems: &[Problem]) -> String {
    let is_its_page = |problem: &&Problem| problem.cause == Cause::Recovering && problem.subject == worst.subject;
    let shown = if worst.cause == Cause::Repair { problems.iter().find(is_its_page).unwrap_or(worst) } else { worst };
    problem_notes(shown).next().unwrap_or_default()
}

fn degraded_text(overview: &NodeOverview) -> String {
    let more = match overview.problems.iter().filter(|problem| problem.severity > Severity::Notice).count() {
        0 | 1 => String::new(),
        problems => format!(" There are {problems} problems."),
    };
    let is_unknown = |subject: &&SubjectView| subject.assessment().health == Health::Unknown;
    let unknown = match overview.view.subjects.iter().filter(is_unknown).count() {
        0 => String::new(),
        1 => " The health of 1 subject is unknown.".to_owned(),
        subjects => format!(" The health of {subjects} subjects is unknown."),
    };
    format!("Degraded: {}.{unknown}{more}", overview.totals_text())
}
