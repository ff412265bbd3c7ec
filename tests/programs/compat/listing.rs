//! Describes a public interface as items (such as a flag), each with facts that callers rely on (such as its default).
//! Stored as lines of `item | fact | fact`.
//!
//! Items and facts may be added but not removed. To forbid additions to a list, write the whole list as one fact, so
//! that any change removes that fact. Each release's file lists only that release's additions.

use crate::RELEASES;
use std::collections::{BTreeMap, BTreeSet};
use std::fmt;
use std::path::PathBuf;

const SEPARATOR: &str = " | ";

#[derive(Debug, Default)]
pub struct Listing(BTreeMap<String, BTreeSet<String>>);

impl Listing {
    /// The combined listing of all releases.
    pub fn released(name: &str) -> Self {
        let mut listing = Self::default();
        for release in RELEASES.iter().filter(|release| release.path(&file(name)).exists()) {
            for line in release.read(&file(name)).lines() {
                let mut parts = line.split(SEPARATOR);
                listing.add(parts.next().unwrap(), parts);
            }
        }
        listing
    }

    pub fn add(&mut self, item: &str, facts: impl IntoIterator<Item = impl Into<String>>) {
        self.0.entry(item.to_owned()).or_default().extend(facts.into_iter().map(Into::into));
    }

    pub fn has(&self, item: &str, fact: &str) -> bool {
        self.0.get(item).is_some_and(|facts| facts.contains(fact))
    }

    /// Describes each item of `released` that is missing here or has lost a fact.
    pub fn breaks(&self, released: &Self) -> Vec<String> {
        let describe = |(item, old): (&String, &BTreeSet<String>)| match self.0.get(item) {
            None => Some(format!("{item}: removed")),
            Some(new) if new.is_superset(old) => None,
            Some(new) => Some(format!("{item}: changed\n    released: {:?}\n    now:      {:?}", old - new, new - old)),
        };
        released.0.iter().filter_map(describe).collect()
    }

    /// The parts of the public interface added since `earlier`: new items, and new facts about existing items.
    pub fn beyond(&self, earlier: &Self) -> Self {
        let added = |(item, facts): (&String, &BTreeSet<String>)| match earlier.0.get(item) {
            Some(old) if facts.is_subset(old) => None,
            Some(old) => Some((item.clone(), facts - old)),
            None => Some((item.clone(), facts.clone())),
        };
        Self(self.0.iter().filter_map(added).collect())
    }

    /// Writes the latest release's additions, if `ZETA_BFT_RECORD` is set and they have not been recorded.
    pub fn record(name: &str, additions: &str) {
        let latest = latest_file(name);
        if std::env::var_os("ZETA_BFT_RECORD").is_some() && !latest.exists() {
            std::fs::create_dir_all(latest.parent().unwrap()).unwrap();
            std::fs::write(&latest, additions).unwrap();
        }
    }

    /// Fails unless this listing has every item and fact recorded for earlier releases. Calls [`Self::record`] first.
    pub fn assert_keeps(&self, name: &str) {
        Self::record(name, &self.beyond(&Self::released(name)).to_string());

        let latest = latest_file(name);
        let released = Self::released(name);
        assert!(latest.exists() && !released.0.is_empty(), "{} was not recorded", latest.display());
        let breaks = self.breaks(&released);
        assert!(breaks.is_empty(), "{} incompatible changes to {name}:\n{}", breaks.len(), breaks.join("\n"));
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

fn latest_file(name: &str) -> PathBuf {
    RELEASES[RELEASES.len() - 1].path(&file(name))
}

fn file(name: &str) -> String {
    format!("surface/{name}.txt")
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
