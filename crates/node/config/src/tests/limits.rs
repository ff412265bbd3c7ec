//! Tests the limits on the number of personas, subjects and runbooks.

use super::{complaint, paths, with};
use crate::{default_up_toml, parse};

fn units(count: usize) -> String {
    (0..count).map(|n| format!("[subjects.u{n}]\nkind = 'unit'\nunit = 'u{n}.service'\n")).collect()
}

/// Every one of these tables is invalid, so any other error would show that a table was read first.
#[test]
fn tables_are_counted_before_any_is_checked() {
    for (kind, expected) in [
        ("personas", "too many personas: 10003; the limit is 16"),
        ("subjects", "too many subjects: 10006; the limit is 64"),
        ("runbooks", "too many runbooks: 10000; the limit is 32"),
    ] {
        let tables: String = (0..10_000).map(|n| format!("[{kind}.t{n}]\n")).collect();

        assert_eq!(complaint(&with(&tables)), format!("node.toml: {expected}"));
    }
}

#[test]
fn the_limit_of_subjects_includes_wrappers_agents_and_guard_posts() {
    let agent = "[subjects.'otto/agent']\nbudget.capacity = 2\n";
    for (posts, room) in [("", 58), ("[posts]\n", 55)] {
        let text = |count| format!("{}\n{posts}{agent}{}", default_up_toml(true), units(count));

        let full = parse(&text(room), "node.toml", &paths()).unwrap();
        assert_eq!(full.policy.subjects.len(), 64);
        assert_eq!(complaint(&text(room + 1)), "node.toml: too many subjects: 65; the limit is 64");
    }
}
