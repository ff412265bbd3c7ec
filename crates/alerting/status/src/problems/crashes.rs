//! Warns of a unit that works only because systemd keeps restarting it.

use super::{Kind, Problem, Severity};
use crate::advice;
use crate::site::Site;
use zeta_bft_core::protocol::policy::SubjectKind;
use zeta_bft_core::protocol::warden::facts::{Facts, Runs, SubjectFacts};

pub(crate) fn problems(facts: &Facts, site: &Site) -> Vec<Problem> {
    // An agent's crashes matter only if they cost its vote. A subject that is down is listed for that.
    let is_listed = |it: &&SubjectFacts| {
        !matches!(it.kind, SubjectKind::Agent(_)) && it.health.is_up() && it.runs.crashes_often(facts.at)
    };
    let problem = |subject: &SubjectFacts| {
        let name = subject.name.as_str();
        let text =
            format!("{name} has crashed at least {} times within an hour, and was restarted each time", Runs::FREQUENT);
        let next_step = format!("Find the cause in {}.", advice::log(name, site));
        Problem::new(Kind::CrashesOften, Severity::Warning, text, next_step).about(name)
    };
    facts.subjects.iter().filter(is_listed).map(problem).collect()
}
