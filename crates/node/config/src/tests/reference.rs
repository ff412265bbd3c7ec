//! Compares the keys in `docs/configuration.md` with those that the parser accepts.
//!
//! The parser's keys are read from its errors. Serde says whether it expected a map or a list in place of a wrong
//! value, and lists a table's keys when it meets an unknown one.

use super::{paths, with};
use crate::fragments::Fragment;
use crate::parse;
use std::collections::{BTreeMap, BTreeSet};

const PAGE: &str = include_str!("../../../../../docs/configuration.md");

/// Stands for a name that the operator chooses. No table has such a key.
const NAME: &str = "NAME";

/// A place for a value in a configuration file, which is written as nested inline tables.
#[derive(Clone, Debug, Default)]
struct Position {
    keys: Vec<String>,
    text_before: String,
    text_after: String,
}

impl Position {
    fn key(&self, key: &str) -> Self {
        let mut inner = self.inside(&format!("{{ {key} = "), " }");
        inner.keys.push(key.to_owned());
        inner
    }

    fn inside(&self, open: &str, close: &str) -> Self {
        Self {
            keys: self.keys.clone(),
            text_before: format!("{}{open}", self.text_before),
            text_after: format!("{close}{}", self.text_after),
        }
    }

    fn path(&self) -> String {
        self.keys.join(".")
    }

    /// The parser's error for a file with `value` at this position; empty if there is none.
    fn error(&self, value: &str) -> String {
        let text = format!("file = {}{value}{}", self.text_before, self.text_after);
        let parsed = toml::from_str::<BTreeMap<String, Fragment>>(&text);
        parsed.err().map(|error| error.message().to_owned()).unwrap_or_default()
    }
}

fn backquoted(text: &str) -> impl Iterator<Item = &str> {
    text.split('`').skip(1).step_by(2)
}

/// The words that `error` offers in place of [`NAME`], if it calls that an unknown `kind`: "field" or "variant".
fn alternatives(error: &str, kind: &str) -> Option<Vec<String>> {
    let list = error.strip_prefix(format!("unknown {kind} `{NAME}`").as_str())?;
    Some(backquoted(list).map(str::to_owned).collect())
}

/// Every key at or below `position` whose value is not a table or a list of tables.
fn keys_below(position: &Position) -> Vec<Position> {
    let number_error = position.error("0.5");
    if number_error.ends_with("expected a sequence") {
        return keys_below(&position.inside("[", "]"));
    }

    let key_error = position.key(NAME).error("0.5");
    let keys = if number_error.ends_with("expected a map") {
        alternatives(&key_error, "variant").unwrap_or_else(|| vec![NAME.to_owned()])
    } else if let Some(fields) = alternatives(&key_error, "field") {
        fields
    } else {
        assert!(!number_error.contains("expected struct"), "[{}] accepts unknown keys", position.path());
        return vec![position.clone()];
    };

    // Serde lists no keys for a struct that has a flattened field.
    assert!(!keys.is_empty(), "cannot list the keys of [{}]: {key_error}", position.path());
    keys.iter().flat_map(|key| keys_below(&position.key(key))).collect()
}

/// Whether this is a key of the built-in k3s rules, which share their syntax with the operator's rules, and the checks
/// refuse it in `node.toml`.
fn is_for_built_in_rules(position: &Position) -> bool {
    let path = position.path();
    let Some(key) = path.strip_prefix("subjects.NAME.faults.") else { return false };

    let keywords = alternatives(&position.error(&format!("'{NAME}'")), "variant").unwrap_or_default();
    let text = keywords.first().map_or("text", String::as_str);
    let rule = "name = 'own'\nclass = 'UNKNOWN'\nsays = 'Text.'\nwhen.role = 'server'";

    ["true".to_owned(), format!("'{text}'")].iter().any(|value| {
        let file = with(&format!("[subjects.k3s]\nkind = 'k3s'\n[[subjects.k3s.faults]]\n{rule}\n{key} = {value}\n"));
        parse(&file, "node.toml", &paths()).is_err_and(|error| error.to_string().contains("for built-in rules only"))
    })
}

/// The full path of each key that the reference lists, and the next cell of its row.
///
/// A Markdown table lists keys if its first column is "Key". The paragraph above it names the TOML tables that have
/// these keys, or none for the top level. A word in capitals stands for a name.
pub(super) fn listed_keys() -> Vec<(String, &'static str)> {
    let paragraphs: Vec<&str> = PAGE.split("\n\n").collect();
    let mut listed = Vec::new();

    for pair in paragraphs.windows(2).filter(|pair| pair[1].starts_with("| Key |")) {
        let headers = backquoted(pair[0]).filter(|word| word.starts_with('['));
        let mut prefixes: Vec<String> = headers.map(|header| format!("{}.", header.trim_matches(['[', ']']))).collect();
        if prefixes.is_empty() {
            prefixes.push(String::new());
        }

        for row in pair[1].lines().skip(2) {
            let (key, rest) = row.trim_start_matches("| `").split_once("` | ").expect("a row starts with its key");
            let cell = rest.split(" |").next().unwrap();
            listed.extend(prefixes.iter().map(|prefix| (with_one_placeholder(&format!("{prefix}{key}")), cell)));
        }
    }
    listed
}

fn with_one_placeholder(path: &str) -> String {
    let parts = path.split('.').map(|part| if part.bytes().all(|b| b.is_ascii_uppercase()) { NAME } else { part });
    parts.collect::<Vec<_>>().join(".")
}

#[test]
fn the_reference_lists_each_accepted_key_once_and_no_other() {
    let positions = keys_below(&Position::default());
    let accepted: BTreeSet<String> =
        positions.iter().filter(|position| !is_for_built_in_rules(position)).map(Position::path).collect();

    let mut listed = BTreeSet::new();
    for (key, _) in listed_keys() {
        assert!(listed.insert(key.clone()), "the reference lists {key} twice");
    }

    let missing: Vec<_> = accepted.difference(&listed).collect();
    let refused: Vec<_> = listed.difference(&accepted).collect();
    assert!(missing.is_empty(), "the reference lacks {missing:?}");
    assert!(refused.is_empty(), "the reference lists {refused:?}, which the parser refuses");
}
