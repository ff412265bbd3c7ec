//! Compares the manual and the alert rules with what the alerter does.

use super::*;

const PAGING: &str = include_str!("../../../../../docs/paging.md");
const REFERENCE: &str = include_str!("../../../../../docs/configuration-reference.md");
const NIX_OPTIONS: &str = include_str!("../../../../../deploy/nixos/options.nix");
const ALERT_RULES: &str = include_str!("../../../../../deploy/prometheus/zeta-bft.rules.yml");

fn is_paged(cause: PageCause, has_severities: bool) -> bool {
    let mut bench = Bench::new();
    bench.node.has_severities = has_severities;
    bench.list([listed(cause.as_str(), None, Some("key"))]);
    (0..HOUR).any(|_| !bench.run(1).sent.is_empty())
}

fn between(text: &'static str, start: &str, end: &str) -> &'static str {
    let (_, rest) = text.split_once(start).expect(start);
    rest.split(end).next().unwrap()
}

#[test]
fn each_description_of_page_severities_names_the_causes_that_depend_on_it() {
    let causes = || PageCause::ALL.iter().copied();
    let dependent: Vec<_> = causes().filter(|cause| !is_paged(*cause, false) && is_paged(*cause, true)).collect();
    assert!(dependent.len() >= 8, "{dependent:?}");

    for description in [
        between(PAGING, "\n## Severities", "\n## "),
        between(REFERENCE, "\n| `page_severities` |", "\n"),
        between(NIX_OPTIONS, " severities = ", ";\n"),
        between(ALERT_RULES, "alert: ZetaBftNodeWarning", "labels:"),
    ] {
        let words: Vec<_> = description.split(['`', '"', '|']).collect();
        let named: Vec<_> = causes().filter(|cause| words.contains(&cause.as_str())).collect();
        assert_eq!(named, dependent, "{description}");
    }
}
