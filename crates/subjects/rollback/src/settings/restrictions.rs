//! Combines the restrictions of two versions of a settings file, so that a restore loosens neither.
//!
//! | Setting | Result |
//! |---|---|
//! | Deny rules and hooks | Those of both versions |
//! | Allow rules | Only those that both have |
//! | A mode or switch whose order is known | The stricter value |
//! | Any other limit that differs | The newer value, and the result is not certain |

use super::document::Table;
use super::hooks;
use super::keys::{self, List, MCP_TABLES};
use serde_json::Value;
use std::collections::BTreeSet;

pub(super) struct Combined {
    pub table: Table,
    /// Whether `table` is known to be at least as strict as both versions.
    pub is_certain: bool,
}

/// Returns `newer` with the restrictions of `good`.
pub(super) fn combine(good: &Table, newer: &Table) -> Combined {
    let mut walk = Walk { path: Vec::new(), is_certain: true };
    let table = walk.tables(good, newer);
    Combined { table, is_certain: walk.is_certain }
}

/// Whether `newer` is known to have every restriction of `good`.
pub(super) fn are_kept(good: &Table, newer: &Table) -> bool {
    let combined = combine(good, newer);
    combined.is_certain && combined.table == *newer
}

struct Walk {
    /// The keys that lead to the current setting.
    path: Vec<String>,
    is_certain: bool,
}

impl Walk {
    fn tables(&mut self, good: &Table, newer: &Table) -> Table {
        let names: BTreeSet<_> = good.keys().chain(newer.keys()).collect();
        let mut table = Table::new();

        for key in names {
            self.path.push(key.clone());
            let value = self.entry(good.get(key), newer.get(key));
            table.extend(value.map(|value| (key.clone(), value)));
            self.path.pop();
        }
        table
    }

    fn entry(&mut self, good: Option<&Value>, newer: Option<&Value>) -> Option<Value> {
        let (parent, key) = self.names();
        let had_denial = keys::is_denial(key) || good.is_some_and(has_denial);
        let is_login = keys::is_secret(key) && !had_denial;
        let is_removed_server = MCP_TABLES.contains(&parent) && newer.is_none();
        if good == newer || is_login || is_removed_server {
            return newer.cloned();
        }

        let good = good.filter(|value| !value.is_null());
        let newer = newer.filter(|value| !value.is_null());
        let are_all = |is_kind: fn(&Value) -> bool| good.into_iter().chain(newer).all(is_kind);

        if are_all(Value::is_object) {
            let table_of = |value: Option<&Value>| value.and_then(Value::as_object).cloned().unwrap_or_default();
            let table = self.tables(&table_of(good), &table_of(newer));
            (newer.is_some() || !table.is_empty()).then(|| table.into())
        } else if !self.path.iter().any(|key| keys::is_guard(key)) {
            self.is_certain &= !had_denial;
            newer.cloned()
        } else if are_all(Value::is_array) {
            self.lists(good, newer)
        } else {
            self.modes(good, newer)
        }
    }

    fn lists(&mut self, good: Option<&Value>, newer: Option<&Value>) -> Option<Value> {
        let items_of = |value: Option<&Value>| value.and_then(Value::as_array).cloned().unwrap_or_default();
        let old = items_of(good);
        let mut items = items_of(newer);

        let (parent, key) = self.names();
        match keys::list(parent, key) {
            Some(List::Hooks) => hooks::add_missing(&old, &mut items),
            Some(List::Denies) => {
                let dropped: Vec<_> = old.into_iter().filter(|rule| !items.contains(rule)).collect();
                items.extend(dropped);
            }
            Some(List::Grants) => items.retain(|rule| old.contains(rule)),
            None => return self.unordered(good, newer),
        }
        (!items.is_empty() || (good.is_some() && newer.is_some())).then(|| items.into())
    }

    fn modes(&mut self, good: Option<&Value>, newer: Option<&Value>) -> Option<Value> {
        let (parent, key) = self.names();
        let freedom = |value: Option<&Value>| value.map_or(Some(0), |value| keys::freedom(parent, key, value));

        match freedom(good).zip(freedom(newer)) {
            Some((old, new)) if old < new => good.cloned(),
            Some((old, new)) if old == new => newer.or(good).cloned(),
            Some(_) => newer.cloned(),
            None => self.unordered(good, newer),
        }
    }

    /// Chooses between values of which either may be the stricter one. A missing value states no restriction.
    fn unordered(&mut self, good: Option<&Value>, newer: Option<&Value>) -> Option<Value> {
        self.is_certain &= newer.is_none();
        newer.or(good).cloned()
    }

    /// The names of the current setting's table, and of the setting.
    fn names(&self) -> (&str, &str) {
        match self.path.as_slice() {
            [.., parent, key] => (parent, key),
            [key] => ("", key),
            [] => ("", ""),
        }
    }
}

fn has_denial(value: &Value) -> bool {
    match value {
        Value::Object(table) => table.iter().any(|(key, value)| keys::is_denial(key) || has_denial(value)),
        Value::Array(items) => items.iter().any(|item| item.as_str().is_some_and(keys::is_denial) || has_denial(item)),
        _ => false,
    }
}
