//! Describes a public interface as items (such as a flag), each with facts that callers rely on (such as its default).
//! `tests/fixtures/interfaces.txt` lists what the manual promises, as lines of `group | item | fact | fact`.
//!
//! To forbid additions to a list, write the whole list as one fact, so that any change removes that fact.

use std::collections::{BTreeMap, BTreeSet};
use std::fmt;
use std::io::Write as _;
use std::path::PathBuf;
use testkit::repository;

const SEPARATOR: &str = " | ";

#[derive(Debug, Default)]
pub struct Listing(BTreeMap<String, BTreeSet<String>>);

impl Listing {
    /// The promised items of one group, such as `commands`.
    fn promised(group: &str) -> Self {
        let mut listing = Self::default();
        for line in std::fs::read_to_string(file()).unwrap().lines() {
            let mut parts = line.split(SEPARATOR);
            if parts.next() == Some(group) {
                listing.add(parts.next().unwrap(), parts);
            }
        }
        listing
    }

    pub fn add(&mut self, item: &str, facts: impl IntoIterator<Item = impl Into<String>>) {
        self.0.entry(item.to_owned()).or_default().extend(facts.into_iter().map(Into::into));
    }

    /// Describes each item of `released` that is missing here or has lost a fact.
    fn breaks(&self, released: &Self) -> Vec<String> {
        let describe = |(item, old): (&String, &BTreeSet<String>)| match self.0.get(item) {
            None => Some(format!("{item}: removed")),
            Some(new) if new.is_superset(old) => None,
            Some(new) => Some(format!("{item}: changed\n    released: {:?}\n    now:      {:?}", old - new, new - old)),
        };
        released.0.iter().filter_map(describe).collect()
    }

    /// The parts of the public interface added since `earlier`: new items, and new facts about existing items.
    fn beyond(&self, earlier: &Self) -> Self {
        let added = |(item, facts): (&String, &BTreeSet<String>)| match earlier.0.get(item) {
            Some(old) if facts.is_subset(old) => None,
            Some(old) => Some((item.clone(), facts - old)),
            None => Some((item.clone(), facts.clone())),
        };
        Self(self.0.iter().filter_map(added).collect())
    }

    /// Fails unless this listing has every promised item and fact of `group`. If `ZETA_BFT_RECORD` is set, its other
    /// items and facts are appended to the file.
    pub fn assert_keeps(&self, group: &str) {
        let promised = Self::promised(group);
        if std::env::var_os("ZETA_BFT_RECORD").is_some() {
            let lines: String =
                self.beyond(&promised).to_string().lines().map(|line| format!("{group}{SEPARATOR}{line}\n")).collect();
            std::fs::File::options().append(true).open(file()).unwrap().write_all(lines.as_bytes()).unwrap();
        }

        assert!(!promised.0.is_empty(), "{} lists no {group}", file().display());
        let breaks = self.breaks(&promised);
        assert!(breaks.is_empty(), "{} incompatible changes to {group}:\n{}", breaks.len(), breaks.join("\n"));
    }
}

impl fmt::Display for Listing {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let line = |(item, facts): (&String, &BTreeSet<String>)| {
            facts.iter().fold(item.clone(), |line, fact| line + SEPARATOR + fact)
        };
        self.0.iter().map(line).try_for_each(|line| writeln!(f, "{line}"))
    }
}

fn file() -> PathBuf {
    repository().join("tests/fixtures/interfaces.txt")
}

#[test]
fn comparing_two_api_listings_finds_new_items_and_new_fields_of_old_items() {
    let mut old = Listing::default();
    let mut new = Listing::default();
    old.add("same", ["struct"]);
    old.add("grown", ["struct"]);
    new.add("same", ["struct"]);
    new.add("grown", ["struct", ".field: u8"]);
    new.add("new", [""; 0]);
    assert_eq!(new.beyond(&old).to_string(), "grown | .field: u8\nnew\n");
    assert_eq!(old.beyond(&new).to_string(), "");
}
