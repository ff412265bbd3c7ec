//! Lists a subject that has neither a process nor a probe, such as Debian's umbrella `postgresql.service`.

use super::{Kind, Problem, Severity};
use zeta_bft_core::protocol::evidence::Part;
use zeta_bft_core::protocol::types::SubjectName;
use zeta_bft_settings::platform::platform;
use zeta_bft_untrusted as untrusted;

/// `parts` are the units that are part of the subject's. `None` if those are guarded themselves.
pub(crate) fn problem(name: &SubjectName, parts: &[Part]) -> Option<Problem> {
    let text = format!("{name} has neither a process nor a probe, so it counts as healthy whatever happens");
    let table = platform().table(&format!("subjects.{name}"));
    let apply = platform().apply();

    // Without parts, it may be a task that is meant to stay active, such as loading firewall rules.
    if parts.is_empty() {
        let next_step = format!("If its unit starts a daemon, add a `probe` to {table} and {apply}.");
        return Some(Problem::new(Kind::Unchecked, Severity::Notice, text, next_step).about(name.as_str()));
    }

    let unguarded: Vec<_> = parts.iter().filter(|part| !part.is_subject).map(|part| part.unit.as_str()).collect();
    (!unguarded.is_empty()).then(|| {
        let text = format!("{text}. These parts of it are not guarded: {}", untrusted::line(&unguarded.join(", ")));
        let next_step = format!("Guard those units instead: set `unit` in {table} to one of them, and {apply}.");
        Problem::new(Kind::Unchecked, Severity::Warning, text, next_step).about(name.as_str())
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_umbrella_is_a_warning_that_names_its_unguarded_parts() {
        let name = SubjectName::new("postgres").unwrap();
        let part = |unit: &str, is_subject| Part { unit: unit.into(), is_subject };
        let parts = [part("postgresql@15-main.service", false), part("postgresql@15-test.service", true)];

        let umbrella = problem(&name, &parts).unwrap();
        assert_eq!((umbrella.severity, umbrella.page_cause()), (Severity::Warning, None));
        assert!(umbrella.text.ends_with("not guarded: postgresql@15-main.service"), "{}", umbrella.text);
        assert_eq!(problem(&name, &parts[1..]), None);
        assert_eq!(problem(&name, &[]).unwrap().severity, Severity::Notice);
    }
}
