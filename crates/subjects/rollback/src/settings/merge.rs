//! Takes settings back to their last good values, except for logins, keys and limits on the model.

use super::document::SettingsTable;
use super::keys::{self, MCP_TABLES};
use serde_json::Value;
use std::collections::BTreeSet;

/// A shorter value could appear in an error by chance.
const MIN_QUOTED_VALUE: usize = 4;

/// What becomes of the settings that limit the model.
#[derive(Clone, Copy)]
enum GuardHandling<'a> {
    /// They keep their current values, except for an invalid mode that the CLI's error names.
    Kept {
        error: &'a str,
    },
    Reverted,
}

/// Reverts `current` to the `good` settings, but keeps its secrets and its guards, the settings that limit the model.
/// An invalid mode is still reverted if the CLI's `error` names it.
pub(super) fn revert_except_guards(good: &SettingsTable, current: &SettingsTable, error: &str) -> SettingsTable {
    revert_table(good, current, GuardHandling::Kept { error })
}

/// Reverts `current` to the `good` settings, even those that limit the model, but keeps its secrets.
pub(super) fn revert_including_guards(good: &SettingsTable, current: &SettingsTable) -> SettingsTable {
    revert_table(good, current, GuardHandling::Reverted)
}

/// Adds the top-level settings of `good` that `current` lacks, as it does when the whole file was overwritten.
pub(super) fn bring_back_missing(good: &SettingsTable, current: &mut SettingsTable) {
    for (key, value) in revert_except_guards(good, &SettingsTable::new(), "") {
        current.entry(key).or_insert(value);
    }
}

/// Whether the tables are equal apart from upgrade markers, so that a revert could not help.
pub(super) fn are_equivalent(good: &SettingsTable, current: &SettingsTable) -> bool {
    let unset = Value::Object(SettingsTable::new());
    let is_same = |key: &String| match (good.get(key).unwrap_or(&unset), current.get(key).unwrap_or(&unset)) {
        (Value::Object(old), Value::Object(new)) => are_equivalent(old, new),
        (old, new) => old == new || keys::is_upgrade_marker(key),
    };
    good.keys().chain(current.keys()).all(is_same)
}

/// Reverts each setting that either table has.
fn revert_table(good: &SettingsTable, current: &SettingsTable, guards: GuardHandling<'_>) -> SettingsTable {
    let names: BTreeSet<_> = good.keys().chain(current.keys()).collect();
    let entry = |key: &String| Some((key.clone(), revert_entry(key, good.get(key), current.get(key), guards)?));
    names.into_iter().filter_map(entry).collect()
}

/// The value that the setting `key` has after the revert: normally the `good` one, but the `current` one for a secret,
/// or for a guard that is kept. A table is reverted key by key. `None` if the setting is removed.
fn revert_entry(key: &str, good: Option<&Value>, current: Option<&Value>, guards: GuardHandling<'_>) -> Option<Value> {
    if good == current || keys::is_secret(key) {
        return current.cloned();
    }
    if let Some(value) = current
        && keys::may_limit_model(key)
    {
        match guards {
            GuardHandling::Kept { error } if is_invalid_mode(key, value, error) => return good.cloned(),
            GuardHandling::Kept { .. } => return current.cloned(),
            GuardHandling::Reverted if !value.is_object() => return good.cloned(),
            GuardHandling::Reverted => {}
        }
    }
    // The items of a list have no names to match them by, so a list with a protected item stays whole.
    if current.is_some_and(|value| value.is_array() && has_secret_or_denial(value)) {
        return current.cloned();
    }
    if good.is_some_and(|value| !value.is_object()) {
        return good.cloned();
    }

    let old = good.and_then(Value::as_object).cloned().unwrap_or_default();
    let mut new = current.and_then(Value::as_object).cloned().unwrap_or_default();
    if MCP_TABLES.contains(&key) || key == "model_providers" {
        // Remove a new server entirely, because one with nothing left but its API key would be invalid.
        new.retain(|name, _| old.contains_key(name));
    }

    let reverted = revert_table(&old, &new, guards);
    if good.is_none() && reverted.is_empty() { None } else { Some(reverted.into()) }
}

/// Whether `value` is an unknown mode whose `key` the CLI's `error` names. Such a mode restricts nothing. A known mode
/// never counts, because an error may name it for having refused a command.
fn is_invalid_mode(key: &str, value: &Value, error: &str) -> bool {
    let is_mode =
        !keys::holds_deny_rules_or_hooks(key) && !value.is_object() && !value.is_array() && !value.is_boolean();
    is_mode && keys::permissiveness("", key, value).is_none() && keys::contains_word(error, key)
}

/// Whether `value` seems to contain a secret, a deny rule or a hook, at any depth.
fn has_secret_or_denial(value: &Value) -> bool {
    let is_protected_name = |name: &str| keys::is_secret(name) || keys::holds_deny_rules_or_hooks(name);
    match value {
        Value::Object(table) => table.iter().any(|(key, value)| is_protected_name(key) || has_secret_or_denial(value)),
        Value::Array(items) => items.iter().any(has_secret_or_denial),
        Value::String(argument) => argument.split('=').next().is_some_and(is_protected_name),
        _ => false,
    }
}

/// Reverts the new or changed MCP servers that `error` names. Returns whether there were any.
pub(super) fn revert_failed_servers(good: &SettingsTable, current: &mut SettingsTable, error: &str) -> bool {
    let lines: Vec<_> = error.lines().filter(|line| line.contains("MCP")).collect();
    let mut has_reverted = false;

    for key in MCP_TABLES {
        let Some(Value::Object(servers)) = current.get_mut(key) else { continue };
        servers.retain(|name, server| {
            let old = good.get(key).and_then(|servers| servers.get(name));
            if old == Some(server) || !lines.iter().any(|line| keys::contains_word(line, name)) {
                return true;
            }

            has_reverted = true;
            if let (Some(Value::Object(old)), Value::Object(new)) = (old, server) {
                *new = revert_except_guards(old, new, error);
            }
            old.is_some()
        });

        if has_reverted && servers.is_empty() && !good.contains_key(key) {
            current.remove(key);
        }
    }
    has_reverted
}

/// Whether `error` quotes a changed value, such as the name of a model that does not exist.
pub(super) fn quotes_changed_value(good: Option<&SettingsTable>, current: &SettingsTable, error: &str) -> bool {
    let mut revertible = current.iter().filter(|(key, _)| !keys::may_limit_model(key) && !keys::is_secret(key));
    revertible.any(|(key, value)| {
        let old = good.and_then(|good| good.get(key));
        if old == Some(value) {
            return false;
        }
        match value {
            Value::Object(table) => quotes_changed_value(old.and_then(Value::as_object), table, error),
            Value::String(text) => text.len() >= MIN_QUOTED_VALUE && keys::contains_word(error, text),
            _ => false,
        }
    })
}
