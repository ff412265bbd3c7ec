//! Finds every public Rust path to each item of a crate, including paths through re-exports.

use super::json::{Crate, id, tagged, text};
use serde_json::Value;
use std::collections::BTreeMap;

#[derive(PartialEq, Eq, PartialOrd, Ord)]
enum Namespace {
    Type,
    Value,
}

/// The public paths of each item, without the crate's name.
pub fn public_paths(krate: &Crate) -> BTreeMap<u64, Vec<String>> {
    let mut paths = BTreeMap::<u64, Vec<String>>::new();
    let mut pending = vec![(String::new(), vec![krate.root])];
    while let Some((prefix, ancestors)) = pending.pop() {
        for ((name, _), item) in exports(krate, &krate.index[ancestors.last().unwrap()], &[]) {
            let item_id = id(&item["id"]);
            paths.entry(item_id).or_default().push(format!("{prefix}{name}"));
            // Re-exports can form cycles, as in `pub use crate::parent as former_child`. Go round each cycle exactly
            // once, so that the paths through it are found and the search still ends.
            let visits = ancestors.iter().filter(|ancestor| **ancestor == item_id).count();
            if tagged(&item["inner"]).0 == "module" && visits < 2 {
                pending.push((format!("{prefix}{name}::"), [&ancestors[..], &[item_id]].concat()));
            }
        }
    }
    paths
}

/// The names that a module exports. `importers` lists the modules whose glob imports are already being followed, so
/// that a cycle of glob imports does not recurse for ever.
fn exports<'a>(krate: &'a Crate, module: &'a Value, importers: &[u64]) -> BTreeMap<(&'a str, Namespace), &'a Value> {
    let importers = [importers, &[id(&module["id"])]].concat();
    let mut globbed = BTreeMap::new();
    let mut explicit = BTreeMap::new();
    for item in krate.items(&module["inner"]["module"]["items"]).filter(|item| item["visibility"] == "public") {
        let Some(import) = item["inner"].get("use") else {
            explicit.insert((text(&item["name"]), namespace(item)), item);
            continue;
        };
        // An item from another crate is not in rustdoc's index, so fall back to the `use` item itself.
        let target = import["id"].as_u64().and_then(|target| krate.index.get(&target)).unwrap_or(item);
        if import["is_glob"] != true {
            explicit.insert((text(&import["name"]), namespace(target)), target);
        } else if !importers.contains(&id(&target["id"])) {
            globbed.extend(exports(krate, target, &importers));
        }
    }
    // Explicit names shadow globs. Clashes between globs are left to rustc's `ambiguous_glob_reexports` lint.
    globbed.extend(explicit);
    globbed
}

fn namespace(item: &Value) -> Namespace {
    match tagged(&item["inner"]).0 {
        "function" | "constant" | "static" => Namespace::Value,
        _ => Namespace::Type,
    }
}
