//! Prints types and signatures independently of how the source spells their paths.

use super::json::{Crate, array, id, join, tagged, text};
use serde_json::Value;
use std::collections::BTreeMap;

pub struct Renderer<'a> {
    pub krate: &'a Crate,
    /// The canonical path of each public item, by item id.
    pub names: &'a BTreeMap<u64, &'a str>,
    /// The id of the item whose name is printed as `Self`.
    pub own: u64,
}

impl Renderer<'_> {
    pub fn name(&self, item: u64) -> String {
        if item == self.own {
            return "Self".to_owned();
        }
        if let Some(name) = self.names.get(&item) {
            return (*name).to_owned();
        }
        let external = self.krate.paths.get(&item).filter(|summary| summary["crate_id"] != 0);
        let Some(summary) = external else { return "{unnameable}".to_owned() };
        // Drop the modules from an external item's path, because other crates move items between their private modules.
        // Keep `io::` and `fmt::` on `Error`, `Result` and `Write`, which exist in both modules.
        match array(&summary["path"]).iter().map(text).collect::<Vec<_>>()[..] {
            ["std" | "core" | "alloc", module @ ("io" | "fmt"), .., name @ ("Error" | "Result" | "Write")] => {
                format!("{module}::{name}")
            }
            ["std" | "core" | "alloc", .., name] => name.to_owned(),
            [krate, .., name] => format!("{krate}::{name}"),
            _ => panic!("unsupported path {summary}"),
        }
    }

    pub fn path(&self, path: &Value) -> String {
        let item = id(&path["id"]);
        let arguments = self.arguments(&path["args"]);
        match self.krate.index.get(&item).and_then(|item| item["inner"].get("type_alias")) {
            Some(alias) if arguments.is_empty() => self.ty(&alias["type"]),
            _ => self.name(item) + &arguments,
        }
    }

    pub fn ty(&self, ty: &Value) -> String {
        if ty.is_null() {
            return "()".to_owned();
        }
        let (kind, inner) = tagged(ty);
        let lifetime = inner["lifetime"].as_str().map(|name| format!("{name} ")).unwrap_or_default();
        let mutable = if inner["is_mutable"] == true { "mut " } else { "" };
        match kind {
            "resolved_path" => self.path(inner),
            "generic" | "primitive" => text(inner).to_owned(),
            "tuple" => format!("({})", self.types(inner)),
            "slice" => format!("[{}]", self.ty(inner)),
            "array" => format!("[{}; {}]", self.ty(&inner["type"]), text(&inner["len"])),
            "borrowed_ref" => format!("&{lifetime}{mutable}{}", self.ty(&inner["type"])),
            "raw_pointer" => format!("*{mutable}{}", self.ty(&inner["type"])),
            "impl_trait" => format!("impl {}", self.bounds(inner)),
            "function_pointer" => self.function(inner),
            "qualified_path" => format!("{}::{}", self.ty(&inner["self_type"]), text(&inner["name"])),
            "dyn_trait" => {
                let traits = array(&inner["traits"]).iter().map(|bound| self.path(&bound["trait"]));
                format!("dyn {lifetime}{}", join(traits, " + "))
            }
            _ => panic!("unsupported type {ty}"),
        }
    }

    pub fn function(&self, function: &Value) -> String {
        let inputs = array(&function["sig"]["inputs"]).iter().map(|input| {
            let ty = self.ty(&input[1]);
            if input[0] == "self" { ty.replace("Self", "self") } else { ty }
        });
        let prefix = if function["header"]["is_async"] == true { "async " } else { "" };
        let generics = angled(&self.generics(&function["generics"]));
        format!("{prefix}fn{generics}({}) -> {}", join(inputs, ", "), self.ty(&function["sig"]["output"]))
    }

    /// Prints the generic parameters, followed by the `where` predicates.
    pub fn generics(&self, generics: &Value) -> String {
        let named = array(&generics["params"]).iter().filter(|param| param["kind"]["type"]["is_synthetic"] != true);
        let params = named.map(|param| {
            let details = &param["kind"]["type"];
            let head = self.bounded(text(&param["name"]), &details["bounds"]);
            if details["default"].is_null() { head } else { format!("{head} = {}", self.ty(&details["default"])) }
        });
        let predicates = array(&generics["where_predicates"]).iter().map(|predicate| match tagged(predicate) {
            ("bound_predicate", inner) => self.bounded(&self.ty(&inner["type"]), &inner["bounds"]),
            ("lifetime_predicate", inner) => {
                let outlives = array(&inner["outlives"]).iter().map(|name| text(name).to_owned());
                format!("{}: {}", text(&inner["lifetime"]), join(outlives, " + "))
            }
            _ => panic!("unsupported predicate {predicate}"),
        });
        join(params.chain(predicates), ", ")
    }

    pub fn bounds(&self, bounds: &Value) -> String {
        let bound = |bound| match tagged(bound) {
            ("trait_bound", inner) if inner["modifier"] == "maybe" => format!("?{}", self.path(&inner["trait"])),
            ("trait_bound", inner) => self.path(&inner["trait"]),
            ("outlives", lifetime) => text(lifetime).to_owned(),
            (kind, inner) => format!("{kind}{inner}"),
        };
        let mut bounds: Vec<_> = array(bounds).iter().map(bound).collect();
        bounds.sort();
        bounds.join(" + ")
    }

    fn bounded(&self, name: &str, bounds: &Value) -> String {
        if array(bounds).is_empty() { name.to_owned() } else { format!("{name}: {}", self.bounds(bounds)) }
    }

    fn types(&self, types: &Value) -> String {
        join(array(types).iter().map(|ty| self.ty(ty)), ", ")
    }

    fn arguments(&self, arguments: &Value) -> String {
        if let Some(call) = arguments.get("parenthesized") {
            return format!("({}) -> {}", self.types(&call["inputs"]), self.ty(&call["output"]));
        }
        let term = |term| match tagged(term) {
            ("type", ty) => self.ty(ty),
            ("lifetime", name) => text(name).to_owned(),
            (_, constant) => text(&constant["expr"]).to_owned(),
        };
        let list = &arguments["angle_bracketed"];
        let constraints = array(&list["constraints"]).iter().map(|constraint| match tagged(&constraint["binding"]) {
            ("equality", value) => format!("{} = {}", text(&constraint["name"]), term(value)),
            (_, bounds) => self.bounded(text(&constraint["name"]), bounds),
        });
        angled(&join(array(&list["args"]).iter().map(term).chain(constraints), ", "))
    }
}

fn angled(list: &str) -> String {
    if list.is_empty() { String::new() } else { format!("<{list}>") }
}
