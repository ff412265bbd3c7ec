//! Checks the licences, sources and bans in `deny.toml` without cargo-deny.

use std::collections::{BTreeMap, BTreeSet};
use std::process::Command;
use testkit::repository;

fn table(file: &str) -> toml::Table {
    std::fs::read_to_string(repository().join(file)).unwrap().parse().unwrap()
}

/// The manifests of the workspace's members.
fn manifests() -> Vec<toml::Table> {
    let metadata: serde_json::Value =
        serde_json::from_str(&cargo(&["metadata", "--no-deps", "--format-version=1"])).unwrap();
    let packages = metadata["packages"].as_array().unwrap();
    packages.iter().map(|package| table(package["manifest_path"].as_str().unwrap())).collect()
}

fn words(list: &toml::Value) -> BTreeSet<String> {
    list.as_array().unwrap().iter().map(|word| word.as_str().unwrap().to_owned()).collect()
}

struct Package {
    name: String,
    version: String,
    licence: Option<String>,
    source: Option<String>,
}

pub fn cargo(words: &[&str]) -> String {
    let program = std::env::var_os("CARGO").unwrap_or_else(|| "cargo".into());
    let output = Command::new(program).args(words).current_dir(repository()).output().unwrap();
    assert!(output.status.success(), "{words:?}: {}", String::from_utf8_lossy(&output.stderr));
    String::from_utf8(output.stdout).unwrap()
}

/// Every package that is built for this architecture, including test and build dependencies, by ID.
fn graph() -> BTreeMap<String, Package> {
    let target = format!("{}-unknown-linux-gnu", std::env::consts::ARCH);
    let told = cargo(&["metadata", "--locked", "--format-version=1", "--all-features", "--filter-platform", &target]);
    let metadata: serde_json::Value = serde_json::from_str(&told).unwrap();
    let text = |value: &serde_json::Value| value.as_str().map(str::to_owned);
    let nodes = metadata["resolve"]["nodes"].as_array().unwrap();
    let mut graph = BTreeMap::new();
    for package in metadata["packages"].as_array().unwrap() {
        let id = text(&package["id"]).unwrap();
        if nodes.iter().any(|node| node["id"].as_str() == Some(&id)) {
            let name = text(&package["name"]).unwrap();
            let version = text(&package["version"]).unwrap();
            let licence = text(&package["license"]);
            let source = text(&package["source"]);
            graph.insert(id, Package { name, version, licence, source });
        }
    }
    assert!(graph.len() > 50, "only {} packages", graph.len());
    graph
}

/// The packages that depend directly on `package`. Uses `cargo tree`, because `cargo metadata` also lists optional
/// dependencies that are disabled.
fn wanted_by(package: &Package) -> BTreeSet<String> {
    let Package { name, version, .. } = package;
    let spec = format!("{name}@{version}");
    let tree =
        cargo(&["tree", "--locked", "--workspace", "--all-features", "--prefix=none", "--depth=1", "--invert", &spec]);
    let names = tree.lines().skip(1).filter_map(|line| line.split(' ').next());
    names.filter(|name| !name.is_empty() && !name.starts_with('[')).map(str::to_owned).collect()
}

/// Whether the allowed licences satisfy an SPDX expression. AND binds tighter than OR.
fn is_met(expression: &str, allowed: &BTreeSet<String>) -> bool {
    let spaced = expression.replace('(', " ( ").replace(')', " ) ").replace('/', " OR ");
    let words: Vec<&str> = spaced.split_whitespace().collect();
    let mut rest = words.as_slice();
    let met = any(&mut rest, allowed);
    assert!(rest.is_empty(), "`{expression}` is no expression");
    met
}

fn any(rest: &mut &[&str], allowed: &BTreeSet<String>) -> bool {
    let mut met = every(rest, allowed);
    while let ["OR", after @ ..] = *rest {
        *rest = after;
        met |= every(rest, allowed);
    }
    met
}

fn every(rest: &mut &[&str], allowed: &BTreeSet<String>) -> bool {
    let mut met = one(rest, allowed);
    while let ["AND", after @ ..] = *rest {
        *rest = after;
        met &= one(rest, allowed);
    }
    met
}

fn one(rest: &mut &[&str], allowed: &BTreeSet<String>) -> bool {
    match *rest {
        ["(", inner @ ..] => {
            *rest = inner;
            let met = any(rest, allowed);
            let [")", after @ ..] = *rest else { panic!("a parenthesis is open: {rest:?}") };
            *rest = after;
            met
        }
        [licence, "WITH", exception, after @ ..] => {
            *rest = after;
            allowed.contains(&format!("{licence} WITH {exception}"))
        }
        [licence, after @ ..] => {
            *rest = after;
            allowed.contains(*licence)
        }
        [] => panic!("the expression ends early"),
    }
}

#[test]
fn spdx_expressions_are_evaluated_against_the_allowed_licences() {
    let allowed = ["MIT", "Zlib"].map(str::to_owned).into();
    for (expression, met) in [
        ("MIT", true),
        ("GPL-3.0", false),
        ("MIT OR GPL-3.0", true),
        ("GPL-3.0/MIT", true),
        ("MIT AND GPL-3.0", false),
        ("(MIT OR GPL-3.0) AND Zlib", true),
        ("GPL-3.0 OR MIT AND Zlib", true),
        ("(GPL-3.0 OR MIT) AND Unlicense", false),
        ("Apache-2.0 WITH LLVM-exception", false),
    ] {
        assert_eq!(is_met(expression, &allowed), met, "{expression}");
    }
}

#[test]
fn every_dependency_has_an_allowed_licence_and_comes_from_the_allowed_registry() {
    let allowed = words(&table("deny.toml")["licenses"]["allow"]);
    let members = manifests();
    let mut wrong = Vec::new();
    for (id, package) in graph() {
        if !package.licence.as_ref().is_some_and(|licence| is_met(licence, &allowed)) {
            wrong.push(format!("{id}: licence {:?}", package.licence));
        }
        let known = match &package.source {
            Some(source) => source == "registry+https://github.com/rust-lang/crates.io-index",
            None => members.iter().any(|member| member["package"]["name"].as_str() == Some(&package.name)),
        };
        if !known {
            wrong.push(format!("{id}: source {:?}", package.source));
        }
    }
    assert!(wrong.is_empty(), "{wrong:#?}");
}

#[test]
fn banned_crates_have_only_their_allowed_dependents() {
    let deny = table("deny.toml");
    let graph = graph();
    for rule in deny["bans"]["deny"].as_array().unwrap() {
        let denied = rule["crate"].as_str().unwrap();
        let let_in = rule.get("wrappers").map(words).unwrap_or_default();
        for package in graph.values().filter(|package| package.name == denied) {
            let wanted_by = wanted_by(package);
            assert!(wanted_by.is_subset(&let_in), "{denied} is wanted by {wanted_by:?}");
        }
    }
    let ring = graph.values().find(|package| package.name == "ring").expect("TLS is ring's");
    assert!(wanted_by(ring).contains("rustls"), "the tree is not read as it is written");
}

#[test]
fn every_dependency_has_a_version_requirement_or_a_path() {
    for manifest in manifests() {
        let own = ["dependencies", "build-dependencies", "dev-dependencies"].map(|kind| manifest.get(kind));
        let shared = manifest.get("workspace").and_then(|workspace| workspace.get("dependencies"));
        for (name, wanted) in own.into_iter().chain([shared]).flatten().flat_map(|list| list.as_table().unwrap()) {
            let version = wanted.as_str().or_else(|| wanted.get("version")?.as_str());
            let is_local = wanted.get("workspace").or(wanted.get("path")).is_some();
            assert!(version.map_or(is_local, |version| !version.contains('*')), "any version of {name} would do");
        }
    }
}

#[test]
fn unsafe_code_is_forbidden_in_every_crate() {
    // Checking the manifests is enough: `forbid` there applies to every target, and no source file can override it.
    assert_eq!(table("Cargo.toml")["workspace"]["lints"]["rust"]["unsafe_code"].as_str(), Some("forbid"));
    for manifest in manifests() {
        assert_eq!(manifest["lints"]["workspace"].as_bool(), Some(true), "{}", manifest["package"]["name"]);
    }
}
