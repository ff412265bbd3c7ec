//! Combines the restrictions of two versions of a settings file, so that a restore loosens neither.
//!
//! | Setting | Result |
//! |---|---|
//! | Deny rules and hooks | Those of both versions |
//! | Allow rules | Only those that both have |
//! | A mode or switch whose order is known | The stricter value |
//! | Any other limit that differs | The newer value, and the result is not certain |

use super::document::SettingsTable;
use super::hooks;
use super::keys::{self, ListEffect, MCP_TABLES};
use serde_json::Value;
use std::collections::BTreeSet;

pub(super) struct CombinedSettings {
    pub table: SettingsTable,
    /// Whether `table` is known to be at least as strict as both versions.
    pub is_certainly_as_strict: bool,
}

/// Returns `newer` with the restrictions of `good`.
pub(super) fn combine(good: &SettingsTable, newer: &SettingsTable) -> CombinedSettings {
    let mut combiner = RestrictionCombiner { path: Vec::new(), is_certainly_as_strict: true };
    let table = combiner.combine_tables(good, newer);
    CombinedSettings { table, is_certainly_as_strict: combiner.is_certainly_as_strict }
}

/// Whether `newer` is known to have every restriction of `good`.
pub(super) fn are_kept(good: &SettingsTable, newer: &SettingsTable) -> bool {
    let combined = combine(good, newer);
    combined.is_certainly_as_strict && combined.table == *newer
}

/// Walks through two versions of a file's settings, and combines each setting.
struct RestrictionCombiner {
    /// The keys that lead to the current setting.
    path: Vec<String>,
    is_certainly_as_strict: bool,
}

impl RestrictionCombiner {
    fn combine_tables(&mut self, good: &SettingsTable, newer: &SettingsTable) -> SettingsTable {
        let names: BTreeSet<_> = good.keys().chain(newer.keys()).collect();
        let mut table = SettingsTable::new();

        for key in names {
            self.path.push(key.clone());
            if let Some(value) = self.combine_entry(good.get(key), newer.get(key)) {
                table.insert(key.clone(), value);
            }
            self.path.pop();
        }
        table
    }

    /// The combined value of the current setting: the stricter of the two if it limits the model, or else the `newer`
    /// one. A table is combined key by key. `None` if the result leaves the setting out.
    fn combine_entry(&mut self, good: Option<&Value>, newer: Option<&Value>) -> Option<Value> {
        let (parent, key) = self.parent_and_key();
        let had_denial = keys::holds_deny_rules_or_hooks(key) || good.is_some_and(has_denial);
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
            let table = self.combine_tables(&table_of(good), &table_of(newer));
            if newer.is_none() && table.is_empty() { None } else { Some(table.into()) }
        } else if !self.path.iter().any(|key| keys::may_limit_model(key)) {
            self.is_certainly_as_strict &= !had_denial;
            newer.cloned()
        } else if are_all(Value::is_array) {
            self.combine_lists(good, newer)
        } else {
            self.stricter_mode(good, newer)
        }
    }

    /// Combines two versions of a list: the hooks and deny rules of either version, but only the grants that both have.
    fn combine_lists(&mut self, good: Option<&Value>, newer: Option<&Value>) -> Option<Value> {
        let items_of = |value: Option<&Value>| value.and_then(Value::as_array).cloned().unwrap_or_default();
        let old = items_of(good);
        let mut items = items_of(newer);

        let (parent, key) = self.parent_and_key();
        match keys::list_effect(parent, key) {
            Some(ListEffect::Hooks) => hooks::add_missing(&old, &mut items),
            Some(ListEffect::Denies) => {
                let dropped: Vec<_> = old.into_iter().filter(|rule| !items.contains(rule)).collect();
                items.extend(dropped);
            }
            Some(ListEffect::Grants) => items.retain(|rule| old.contains(rule)),
            None => return self.choose_incomparable(good, newer),
        }

        let is_in_both = good.is_some() && newer.is_some();
        if items.is_empty() && !is_in_both { None } else { Some(items.into()) }
    }

    /// The less permissive of two values of a mode or switch. A missing value counts as the default.
    fn stricter_mode(&mut self, good: Option<&Value>, newer: Option<&Value>) -> Option<Value> {
        let (parent, key) = self.parent_and_key();
        let rank = |value: Option<&Value>| match value {
            Some(value) => keys::permissiveness(parent, key, value),
            None => Some(0),
        };

        match rank(good).zip(rank(newer)) {
            Some((old, new)) if old < new => good.cloned(),
            Some((old, new)) if old == new => newer.or(good).cloned(),
            Some(_) => newer.cloned(),
            None => self.choose_incomparable(good, newer),
        }
    }

    /// Chooses between values of which either may be the stricter one. That is the `newer` value, which makes the
    /// result uncertain, or the `good` one if `newer` is missing.
    fn choose_incomparable(&mut self, good: Option<&Value>, newer: Option<&Value>) -> Option<Value> {
        self.is_certainly_as_strict &= newer.is_none();
        newer.or(good).cloned()
    }

    /// The names of the current setting's table, and of the setting.
    fn parent_and_key(&self) -> (&str, &str) {
        match self.path.as_slice() {
            [.., parent, key] => (parent, key),
            [key] => ("", key),
            [] => ("", ""),
        }
    }
}

/// Whether `value` seems to contain a deny rule or a hook, at any depth.
fn has_denial(value: &Value) -> bool {
    match value {
        Value::Object(table) => {
            table.iter().any(|(key, value)| keys::holds_deny_rules_or_hooks(key) || has_denial(value))
        }
        Value::Array(items) => {
            items.iter().any(|item| item.as_str().is_some_and(keys::holds_deny_rules_or_hooks) || has_denial(item))
        }
        _ => false,
    }
}
