//! Lists a crate's public API from rustdoc's JSON output.
//!
//! Items are listed by the paths that a caller can write, through any `pub use`. A type or trait is always printed with
//! the path that it had when released, even inside signatures. Moving or renaming it behind a re-export therefore
//! leaves the listing unchanged.
//!
//! The comparison is conservative: it also reports a renamed generic parameter, a relaxed bound, and a type replaced by
//! a `type` alias. The comparison does not see the values of constants, the members of types that have no public path,
//! or auto traits that leak through `impl Trait` and `async fn`.

mod exports;
mod json;
mod merge;
mod render;
mod tests;

pub use merge::merge;

use crate::listing::Listing;
use json::{Crate, array, id, join, tagged, text};
use render::Renderer;
use serde_json::Value;
use std::collections::BTreeMap;

/// Compiler-implemented traits that are left out of the listing, because stable Rust cannot name them.
const UNSTABLE_TRAITS: [&str; 4] = ["Freeze", "StructuralPartialEq", "TrivialClone", "UnsafeUnpin"];

/// The public API added since `released`. Leaves out impls that involve a type with no public path.
pub fn additions(krate: &Crate, released: &Listing) -> Vec<String> {
    let added = list(krate, released).beyond(released).to_string();
    let is_usable = |line: &&str| {
        let mut facts = line.split(" | ").skip(1).peekable();
        facts.peek().is_none() || facts.any(|fact| !fact.contains("{unnameable}") || fact.contains("fn("))
    };
    added.lines().filter(is_usable).map(str::to_owned).collect()
}

pub fn list(krate: &Crate, released: &Listing) -> Listing {
    println!("rustdoc JSON format {} (the listing was recorded from format 57)", krate.format_version);
    let paths = exports::public_paths(krate);
    let mut names = BTreeMap::new();
    for (item, paths) in &paths {
        let kind = tagged(&krate.index[item]["inner"]).0;
        let name = paths.iter().min_by_key(|path| (!released.has(path, kind), path.len(), *path));
        names.insert(*item, name.unwrap().as_str());
    }

    let mut listing = Listing::default();
    for (item_id, paths) in &paths {
        let item = &krate.index[item_id];
        let name = names[item_id];
        let render = Renderer { krate, names: &names, own: *item_id };
        let (kind, inner) = tagged(&item["inner"]);
        for path in paths {
            if !matches!(kind, "struct" | "enum" | "trait") {
                listing.add(path, signature(&render, item));
            } else if path != name {
                listing.add(path, [format!("= {name}")]);
            } else {
                listing.add(path, [kind.to_owned(), format!("<{}>", render.generics(&inner["generics"]))]);
                match kind {
                    "struct" => listing.add(path, fields(&render, item)),
                    "enum" => add_variants(&mut listing, &render, path, item),
                    _ => add_trait(&mut listing, &render, path, inner),
                }
                add_impls(&mut listing, &render, path, &inner["impls"]);
            }
        }
    }
    listing
}

fn signature(render: &Renderer, item: &Value) -> Vec<String> {
    match tagged(&item["inner"]) {
        ("function", function) => {
            let constant = (function["header"]["is_const"] == true).then(|| "const".to_owned());
            constant.into_iter().chain([render.function(function)]).collect()
        }
        ("constant" | "assoc_const", inner) => vec![format!("const: {}", render.ty(&inner["type"]))],
        ("static", inner) => vec![format!("static: {}", render.ty(&inner["type"]))],
        ("type_alias", inner) => vec![format!("type = {}", render.ty(&inner["type"]))],
        ("assoc_type", inner) => vec![format!("type: {}", render.bounds(&inner["bounds"]))],
        (kind, _) => vec![kind.to_owned()],
    }
}

fn is_exhaustive(item: &Value) -> bool {
    !array(&item["attrs"]).iter().any(|attribute| attribute == "non_exhaustive")
}

/// The public fields of a struct or variant, and their count if callers can construct it.
fn fields(render: &Renderer, item: &Value) -> Vec<String> {
    let (shape, body) = tagged(&tagged(&item["inner"]).1["kind"]);
    let ids = if shape == "tuple" { body } else { &body["fields"] };
    let field = |field: &Value| format!(".{}: {}", text(&field["name"]), render.ty(&field["inner"]["struct_field"]));
    let mut facts: Vec<_> = render.krate.items(ids).map(field).collect();
    if is_exhaustive(item) && body["has_stripped_fields"] != true && facts.len() == array(ids).len() {
        facts.push(if body.is_null() { "unit".to_owned() } else { format!("{} fields", facts.len()) });
    }
    facts
}

fn add_variants(listing: &mut Listing, render: &Renderer, path: &str, item: &Value) {
    let variants = &item["inner"]["enum"]["variants"];
    listing.add(path, is_exhaustive(item).then(|| format!("{} variants", array(variants).len())));
    for variant in render.krate.items(variants) {
        let facts = fields(render, variant);
        let name = text(&variant["name"]);
        listing.add(path, [format!("{name}({})", if facts == ["unit"] { String::new() } else { facts.join(", ") })]);
    }
}

fn add_trait(listing: &mut Listing, render: &Renderer, path: &str, inner: &Value) {
    listing.add(path, [format!("{} items", array(&inner["items"]).len())]);
    listing.add(path, [format!("supertraits({})", render.bounds(&inner["bounds"]))]);
    listing.add(path, (inner["is_dyn_compatible"] == true).then_some("dyn"));
    for member in render.krate.items(&inner["items"]) {
        let path = format!("{path}::{}", text(&member["name"]));
        listing.add(&path, signature(render, member));
        listing.add(&path, (member["inner"]["function"]["has_body"] == true).then_some("provided"));
    }
    add_impls(listing, render, path, &inner["implementations"]);
}

fn add_impls(listing: &mut Listing, render: &Renderer, path: &str, impls: &Value) {
    for block in render.krate.items(impls).map(|item| &item["inner"]["impl"]) {
        if !block["blanket_impl"].is_null() || block["is_negative"] == true {
            continue;
        }
        let target = render.ty(&block["for"]);
        let generics = render.generics(&block["generics"]);
        // Leave out the bounds of auto trait impls, because the compiler lists those bounds in no stable order.
        let plain = block["is_synthetic"] == true || (target == "Self" && generics.is_empty());
        let condition = (!plain).then(|| format!("for<{generics}> {target}"));
        let members = render.krate.items(&block["items"]);
        if block["trait"].is_null() {
            for member in members {
                let facts = signature(render, member).into_iter().chain(condition.clone());
                listing.add(&format!("{path}::{}", text(&member["name"])), facts);
            }
        } else if !UNSTABLE_TRAITS.contains(&render.name(id(&block["trait"]["id"])).as_str()) {
            let types = members.filter_map(|member| {
                Some(format!("{}={}", text(&member["name"]), render.ty(&member["inner"].get("assoc_type")?["type"])))
            });
            listing.add(path, [join([render.path(&block["trait"])].into_iter().chain(condition).chain(types), " ")]);
        }
    }
}
