//! Lists what only the protocol core's facts show: a journal that waits, a silent service manager, agents that
//! disagree, and units that are left stopped.

use super::{Problem, Severity};
use crate::advice::CHECK_HOST;
use crate::site::is_declared_stopped;
use std::collections::BTreeMap;
use zeta_bft_causes::Cause;
use zeta_bft_core::protocol::types::{PersonaId, SubjectName, millis};
use zeta_bft_core::protocol::warden::facts::{Blindness, JournalFault, SubjectFacts, SubjectHealth, WardenFacts};
use zeta_bft_core::wire::v1::QuorumView;

pub(crate) fn problems(facts: &WardenFacts, now_ms: u64) -> Vec<Problem> {
    let mut problems = Vec::new();
    if let Some(fault @ JournalFault::Stalled(pending_for)) = &facts.journal_fault {
        let next_step = "Look for disk errors in `journalctl -k`.";
        let problem = Problem::new(Cause::JournalWaits, Severity::Error, fault.to_string(), next_step);
        problems.push(problem.with_start(Some(now_ms.saturating_sub(millis(*pending_for)))));
    }
    if facts.blindness == Some(Blindness::NoUnitStates) {
        let text = "D-Bus or systemd does not answer, so no unit's state is known and nothing is repaired";
        let next_step = "See `journalctl -u zeta-bft-warden` and `systemctl status dbus`.";
        problems.push(Problem::new(Cause::DbusDown, Severity::Error, text, next_step).with_normal_at_start(true));
    }
    if facts.is_mass_accused {
        let text = "most subjects are reported down at once, so only crashes are repaired";
        problems.push(Problem::new(Cause::MassAccusation, Severity::Warning, text, CHECK_HOST));
    }

    let mut accused = BTreeMap::<_, Vec<_>>::new();
    for (persona, subject) in &facts.dissents {
        accused.entry(persona).or_default().push(subject.as_str());
    }
    problems.extend(accused.into_iter().map(|(persona, subjects)| dissent_problem(persona, &subjects)));
    problems
}

/// The notice that an agent reports a fault in `subjects`, which the other agents see up. One agent is often a moment
/// ahead of the others, so it becomes a warning only when its page is due.
fn dissent_problem(persona: &PersonaId, subjects: &[&str]) -> Problem {
    let text =
        format!("the agent of {persona} reports a fault in {}, which the other agents see up", subjects.join(", "));
    let next_step = format!(
        "Compare the reports in `zeta-bft explain {}`, and check that agent with `zeta-bft doctor`.",
        subjects[0]
    );
    Problem::new(Cause::Dissent, Severity::Notice, text, next_step).with_subject(SubjectName::agent(persona).as_str())
}

/// Whether a subject that should run is stopped, and neither a hold nor a repair explains that.
fn is_left_stopped(subject: &SubjectFacts) -> bool {
    let is_stopped_by_repair = subject.needs_person() || subject.next_action.is_repairing();
    subject.health == SubjectHealth::Stopped { is_own_stop: true } && !subject.is_held && !is_stopped_by_repair
}

/// Lets the problem of each subject that is left stopped page. Only systemd shows that without a quorum, so the problem
/// is added if it is missing.
pub(crate) fn mark_left_stopped(problems: &mut Vec<Problem>, facts: &WardenFacts, view: &QuorumView) {
    for subject in facts.subjects.iter().filter(|subject| is_left_stopped(subject)) {
        let name = subject.name.as_str();
        if view.subjects.iter().any(|shown| shown.name == name && is_declared_stopped(shown)) {
            continue;
        }

        let is_its_stop =
            |problem: &&mut Problem| problem.cause == Cause::Stopped && problem.subject.as_deref() == Some(name);
        if let Some(listed) = problems.iter_mut().find(is_its_stop) {
            listed.pages_as = Some(Cause::StillStopped);
        } else {
            let next_step = format!("See `zeta-bft explain {name}`.");
            let problem = Problem::new(Cause::Stopped, Severity::Warning, format!("{name}: stopped"), next_step);
            problems.push(Problem { pages_as: Some(Cause::StillStopped), ..problem.with_subject(name) });
        }
    }
}
