//! The `[diagnosis]` table.

use super::{complaint, parse, paths, with};

/// The personas that may be asked, in a committee that also has a persona whose CLI keeps its tools.
fn asked(table: &str) -> Option<String> {
    let text = with(&format!("[personas.alexa]\nvendor = 'amazon-nova'\nharness = 'kiro'\n{table}"));
    let diagnosis = parse(&text, "node.toml", &paths()).unwrap().diagnosis?;
    Some(Vec::from_iter(diagnosis.personas.iter().map(ToString::to_string)).join(" "))
}

#[test]
fn a_cli_that_keeps_its_tools_is_asked_only_if_it_is_named() {
    assert_eq!(asked(""), None);
    assert_eq!(asked("[diagnosis]").unwrap(), "lior otto vera");
    assert_eq!(asked("[diagnosis]\npersonas = ['vera', 'alexa']").unwrap(), "vera alexa");
}

#[test]
fn a_bad_value_is_named() {
    for (line, wanted) in [
        ("personas = ['oto']", "unknown committee member `oto`"),
        ("personas = []", "`personas` is empty"),
        ("personas = ['otto', 'otto']", "names otto twice"),
        ("per_day = 0", "must be from 1 to 1000"),
        ("time_limit = '1h'", "15m"),
        ("enabled = false", "unknown"),
    ] {
        let message = complaint(&with(&format!("[diagnosis]\n{line}\n")));
        assert!(message.contains(wanted), "{message}");
    }
}
