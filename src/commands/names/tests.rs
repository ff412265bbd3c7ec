use super::*;

fn names(subjects: &[(&str, &str)]) -> NameResolver {
    let mut names = NameResolver::new("subject");
    for (name, unit) in subjects {
        names.add(name, Some(unit));
    }
    names
}

const NODE: [(&str, &str); 3] =
    [("lior", "zeta-lior.service"), ("lior/agent", "zeta-bft-agent@lior.service"), ("k3s", "k3s-agent.service")];

#[test]
fn a_subject_is_found_by_its_name_in_any_case_and_by_its_unit() {
    for (typed, name) in [
        ("Lior", "lior"),
        ("zeta-lior", "lior"),
        ("Zeta-Lior.service", "lior"),
        ("zeta-bft-agent@lior.service", "lior/agent"),
        ("zeta-bft-agent@lior", "lior/agent"),
        ("k3s-agent.service", "k3s"),
    ] {
        assert_eq!(names(&NODE).resolve(typed, 1).unwrap(), name);
    }
}

#[test]
fn a_misspelt_name_is_an_error_with_a_suggestion() {
    for (typed, name) in
        [("loir", "lior"), ("zeta-lor.service", "lior"), ("lior-agent", "lior/agent"), ("k3s.service", "k3s")]
    {
        let error = names(&NODE).resolve(typed, 1).unwrap_err().to_string();
        assert!(error.ends_with(&format!("did you mean `{name}`?")), "{typed}: {error}");
    }
    for typed in ["nginx.service", "", "\u{1b}[2J", &"x".repeat(100_000)] {
        let error = names(&NODE).resolve(typed, 1).unwrap_err().to_string();
        assert!(!error.contains("did you mean") && !error.contains('\u{1b}') && error.len() < 200, "{error}");
    }
}

#[test]
fn an_exact_name_wins_and_an_ambiguous_name_is_refused() {
    let names = names(&[("lior", "zeta-lior.service"), ("zeta-lior", "other.service")]);
    assert_eq!(names.resolve("zeta-lior", 1).unwrap(), "zeta-lior");
    assert_eq!(names.resolve("zeta-lior.service", 1).unwrap(), "lior");
    let error = names.resolve_or_keep("Zeta-Lior", 1).unwrap_err().to_string();
    assert!(error.contains("ambiguous: it fits lior and zeta-lior"), "{error}");
}
