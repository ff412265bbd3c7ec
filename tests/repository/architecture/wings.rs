//! Checks which crates may depend on which. The table of wings in ARCHITECTURE.md gives the order.

use crate::documents::read;
use std::collections::BTreeSet;
use testkit::repository;

/// The package `zeta-bft-NAME`, in `crates/WING/NAME`.
pub struct Crate {
    wing: String,
    name: String,
}

impl Crate {
    fn named(name: &str) -> Self {
        crates().into_iter().find(|found| found.name == name).unwrap_or_else(|| panic!("no crate is named {name}"))
    }

    pub fn manifest(&self) -> toml::Table {
        read(&repository().join(format!("crates/{}/{}/Cargo.toml", self.wing, self.name))).parse().unwrap()
    }

    /// The workspace's crates in one table of the manifest.
    fn uses(&self, table: &str) -> Vec<String> {
        let manifest = self.manifest();
        let packages = manifest.get(table).into_iter().flat_map(|table| table.as_table().unwrap().keys());
        packages.filter_map(|package| package.strip_prefix("zeta-bft-")).map(str::to_owned).collect()
    }
}

pub fn crates() -> Vec<Crate> {
    let list = |directory: String| {
        let entries = std::fs::read_dir(repository().join(directory)).unwrap();
        entries.map(|entry| entry.unwrap().file_name().into_string().unwrap())
    };
    let of_wing = |wing: String| list(format!("crates/{wing}")).map(move |name| Crate { wing: wing.clone(), name });
    list("crates".to_owned()).flat_map(of_wing).collect()
}

/// A crate's direct and indirect workspace dependencies, without dev-dependencies.
pub fn dependencies(name: &str) -> BTreeSet<String> {
    let mut found = BTreeSet::new();
    let mut open = vec![name.to_owned()];
    while let Some(name) = open.pop() {
        open.extend(Crate::named(&name).uses("dependencies").into_iter().filter(|used| found.insert(used.clone())));
    }
    found
}

/// The rows of the table of wings, in order: each wing with its crates.
fn documented_wings() -> Vec<(String, Vec<String>)> {
    let page = read(&repository().join("ARCHITECTURE.md"));
    let section = page.split("\n## ").find(|section| section.starts_with("Wings")).expect("a section on the wings");

    let rows = section.lines().filter_map(|line| line.strip_prefix("| `")?.split_once('`'));
    rows.map(|(wing, rest)| (wing.to_owned(), rest.split('`').skip(1).step_by(2).map(str::to_owned).collect()))
        .collect()
}

#[test]
fn the_table_of_wings_lists_exactly_the_crates() {
    let wings = documented_wings();
    let listed = wings.iter().flat_map(|(wing, names)| names.iter().map(move |name| format!("{wing}/{name}")));
    let present = crates().into_iter().map(|Crate { wing, name }| format!("{wing}/{name}"));

    assert_eq!(BTreeSet::from_iter(listed), BTreeSet::from_iter(present));
}

/// Dev-dependencies are exempt: a daemon's tests may use `setup` to create a node.
#[test]
fn a_crate_uses_only_its_own_wing_and_those_above_it() {
    let wings = documented_wings();
    let row = |of: &Crate| wings.iter().position(|(wing, _)| *wing == of.wing).expect("the wing is in the table");

    let mut against_order = Vec::new();
    for user in crates() {
        let names = ["dependencies", "build-dependencies"].into_iter().flat_map(|table| user.uses(table));
        for used in names.map(|name| Crate::named(&name)).filter(|used| row(used) > row(&user)) {
            against_order.push(format!("{}/{} uses {}/{}", user.wing, user.name, used.wing, used.name));
        }
    }
    assert_eq!(against_order, [""; 0]);
}

#[test]
fn the_warden_does_not_depend_on_k3s_harness_or_posts() {
    let found = dependencies("warden");
    assert!(found.contains("core") && found.contains("policy"), "{found:?}");
    assert!(["k3s", "harness", "posts", "config"].iter().all(|name| !found.contains(*name)), "{found:?}");
}

#[test]
fn only_the_agent_the_pager_and_the_operators_tools_depend_on_the_whole_configuration() {
    let allowed = ["adopt", "agent", "change", "doctor", "evidence", "pager", "report", "setup", "up"];
    for Crate { name, .. } in crates() {
        assert!(
            allowed.contains(&name.as_str()) || !dependencies(&name).contains("config"),
            "{name} should take its own settings"
        );
    }
}
