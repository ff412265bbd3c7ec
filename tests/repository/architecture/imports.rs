//! The import graph of the workspace, read from paths that start with `crate::`, `super::` or `zeta_bft_NAME::`.

use std::collections::{BTreeMap, BTreeSet};

/// For each module, the modules that it imports. A module is a path such as `net::grpc::tls`. `top` is the crate in
/// `src/`.
pub type Graph = BTreeMap<String, BTreeSet<String>>;

/// Builds the import graph from pairs of a file's path and its code without comments. Test code is left out.
pub fn graph<'a>(files: impl Iterator<Item = (&'a str, &'a str)>) -> Graph {
    let production = files.filter(|(name, _)| is_production(name));
    let modules: BTreeMap<_, _> = production.map(|(name, code)| (module_of(name), without_tests(code))).collect();
    let imports_of = |module: &String, code: &str| {
        let owner = |path: Vec<&str>| {
            (1..=path.len()).rev().map(|length| path[..length].join("::")).find(|name| modules.contains_key(name))
        };
        paths(code).iter().filter_map(|path| owner(absolute(module, path))).filter(|other| other != module).collect()
    };
    modules.iter().map(|(module, code)| (module.clone(), imports_of(module, code))).collect()
}

fn module_of(file: &str) -> String {
    let in_wing = file.strip_prefix("crates/").and_then(|path| path.split_once('/'));
    let file = in_wing.map_or_else(|| format!("top/{file}"), |(_, path)| path.to_owned()).replacen("/src", "", 1);
    file.trim_end_matches(".rs").trim_end_matches("/mod").trim_end_matches("/lib").replace('/', "::")
}

pub fn is_production(file: &str) -> bool {
    !file.contains("/tests") && !file.ends_with("fixture.rs")
}

pub fn without_tests(code: &str) -> &str {
    code.split("mod tests {").next().unwrap_or_default()
}

/// The paths in `code` that start with `crate::`, `super::` or `zeta_bft_`, with `{a, b}` groups expanded.
pub fn paths(code: &str) -> Vec<String> {
    let mut found = Vec::new();
    for (at, _) in ["crate::", "super::", "zeta_bft_"].into_iter().flat_map(|start| code.match_indices(start)) {
        if !code[..at].ends_with("::")
            && !code[..at].ends_with('"')
            && !code[..at].ends_with("(in ")
            && !code[..at].ends_with("self as ")
        {
            expand("", &mut &code[at..], &mut found);
        }
    }
    found
}

fn expand(prefix: &str, rest: &mut &str, found: &mut Vec<String>) {
    let text = rest.trim_start();
    let end = text.find(|c: char| !c.is_alphanumeric() && c != '_' && c != ':').unwrap_or(text.len());
    let path = format!("{prefix}{}", &text[..end]);
    *rest = &text[end..];
    if !(path.ends_with("::") && rest.starts_with('{')) {
        return found.extend((end > 0).then_some(path));
    }
    while !rest.starts_with('}') {
        *rest = &rest[1..];
        expand(&path, rest, found);
        *rest = &rest[rest.find([',', '}']).expect("the group is closed")..];
    }
    *rest = &rest[1..];
}

fn absolute<'a>(module: &'a str, path: &'a str) -> Vec<&'a str> {
    let mut parts: Vec<_> = module.split("::").collect();
    for part in path.split("::") {
        match part {
            "crate" => parts.truncate(1),
            name if name.starts_with("zeta_bft_") => parts = vec![&name["zeta_bft_".len()..]],
            "super" => drop(parts.pop()),
            name => parts.push(name),
        }
    }
    parts
}

/// Reduces the graph to edges between sibling modules: `a::x` importing `b::y` becomes an edge from `a` to `b`. Imports
/// between a module and its own children are left out.
pub fn between_siblings(graph: &Graph) -> Graph {
    let mut siblings = Graph::new();
    for (from, to) in graph.iter().flat_map(|(from, all)| all.iter().map(move |to| (from, to))) {
        let from: Vec<_> = from.split("::").collect();
        let to: Vec<_> = to.split("::").collect();
        if let Some(fork) = from.iter().zip(&to).position(|(a, b)| a != b) {
            siblings.entry(from[..=fork].join("::")).or_default().insert(to[..=fork].join("::"));
        }
    }
    siblings
}

/// Every edge that is part of a cycle.
pub fn cyclic_edges(graph: &Graph) -> Vec<String> {
    let reaches = |from: &String, goal: &String| {
        let mut seen = BTreeSet::new();
        let mut open = vec![from];
        while let Some(module) = open.pop() {
            open.extend(graph.get(module).into_iter().flatten().filter(|next| seen.insert(*next)));
        }
        seen.contains(goal)
    };
    let edges = graph.iter().flat_map(|(from, all)| all.iter().map(move |to| (from, to)));
    edges.filter(|(from, to)| reaches(to, from)).map(|(from, to)| format!("{from} -> {to}")).collect()
}
