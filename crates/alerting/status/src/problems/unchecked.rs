//! Lists a subject that has neither a process nor a probe, such as Debian's umbrella `postgresql.service`.

use super::{Problem, Severity};
use zeta_bft_causes::Cause;
use zeta_bft_core::protocol::evidence::PartOfUnit;
use zeta_bft_core::protocol::types::SubjectName;
use zeta_bft_settings::platform::current_platform;
use zeta_bft_untrusted as untrusted;

/// The problem of a subject whose health cannot be checked.
///
/// `parts` are the units that are part of the subject's unit. Returns `None` if all of those are guarded themselves.
pub(crate) fn unchecked_problem(name: &SubjectName, parts: &[PartOfUnit]) -> Option<Problem> {
    let text = format!("{name} has neither a process nor a probe, so it counts as healthy whatever happens");
    let table = current_platform().table_name(&format!("subjects.{name}"));
    let apply = current_platform().apply_config_advice();

    // Without parts, it may be a task that is meant to stay active, such as loading firewall rules.
    if parts.is_empty() {
        let next_step = format!("If its unit starts a daemon, add a `probe` to {table} and {apply}.");
        return Some(Problem::new(Cause::Unchecked, Severity::Notice, text, next_step).with_subject(name.as_str()));
    }

    let unguarded: Vec<_> = parts.iter().filter(|part| !part.is_subject).map(|part| part.unit.as_str()).collect();
    if unguarded.is_empty() {
        return None;
    }

    let text = format!("{text}. These parts of it are not guarded: {}", untrusted::safe_line(&unguarded.join(", ")));
    let next_step = format!("Guard those units instead: set `unit` in {table} to one of them, and {apply}.");
    Some(Problem::new(Cause::Unchecked, Severity::Warning, text, next_step).with_subject(name.as_str()))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_umbrella_is_a_warning_that_names_its_unguarded_parts() {
        let name = SubjectName::new("postgres").unwrap();
        let part = |unit: &str, is_subject| PartOfUnit { unit: unit.into(), is_subject };
        let parts = [part("postgresql@15-main.service", false), part("postgresql@15-test.service", true)];

        let umbrella = unchecked_problem(&name, &parts).unwrap();
        assert_eq!((umbrella.severity, umbrella.page_cause()), (Severity::Warning, Some(Cause::CheckFails)));
        assert!(umbrella.text.ends_with("not guarded: postgresql@15-main.service"), "{}", umbrella.text);
        assert_eq!(unchecked_problem(&name, &parts[1..]), None);
        assert_eq!(unchecked_problem(&name, &[]).unwrap().severity, Severity::Notice);
    }
}
