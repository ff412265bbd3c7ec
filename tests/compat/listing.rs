//! An interface as a set of items, each with facts that callers rely on. Stored as lines of `item | fact | fact`.
//!
//! Items and facts may be added but not removed. A list that must not grow is therefore written as a single fact.

use crate::{fixture, read_fixture};
use std::collections::{BTreeMap, BTreeSet};

const SEPARATOR: &str = " | ";

#[derive(Debug, Default)]
pub struct Listing(BTreeMap<String, BTreeSet<String>>);

impl Listing {
    /// The recorded listing; empty while a new one is being recorded.
    pub fn released(name: &str) -> Self {
        let mut listing = Self::default();
        if !is_recording(name) {
            for line in read_fixture(&file(name)).lines() {
                let mut parts = line.split(SEPARATOR);
                listing.add(parts.next().unwrap(), parts);
            }
            assert!(!listing.0.is_empty(), "{} is empty", file(name));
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

    /// Fails unless this is a superset of the recorded listing.
    pub fn assert_keeps(&self, name: &str) {
        if is_recording(name) {
            let lines = self
                .0
                .iter()
                .map(|(item, facts)| facts.iter().fold(item.clone(), |line, fact| line + SEPARATOR + fact) + "\n");
            std::fs::create_dir_all(fixture("surface")).unwrap();
            std::fs::write(fixture(&file(name)), lines.collect::<String>()).unwrap();
        }
        let breaks = self.breaks(&Self::released(name));
        assert!(breaks.is_empty(), "{} incompatible changes to {name}:\n{}", breaks.len(), breaks.join("\n"));
    }
}

fn file(name: &str) -> String {
    format!("surface/{name}.txt")
}

/// An existing recording is never overwritten.
fn is_recording(name: &str) -> bool {
    std::env::var_os("ZETA_BFT_RECORD").is_some() && !fixture(&file(name)).exists()
}
