//! Tells from a setting's name whether a restore must leave it alone. The CLIs name their settings alike and add new
//! ones often, so this goes by parts of words instead of by each CLI's schema.

use super::document::SettingsFormat;
use serde_json::Value;
use std::path::Path;
use zeta_bft_untrusted::is_secret_name;

/// The tables in which each entry is an MCP server.
pub(super) const MCP_TABLES: [&str; 2] = ["mcp_servers", "mcpServers"];

/// Settings that belong to a login, even if they are no secret.
const LOGIN_PARTS: &[&str] = &["auth", "credential", "account", "apikey", "emailaddress", "organization"];
const DENY_PARTS: &[&str] = &["deny", "denied", "disallow", "disable", "exclude", "block", "forbid", "hook"];
const PERMISSION_PARTS: &[&str] = &[
    "permission",
    "sandbox",
    "approv",
    "accept",
    "yolo",
    "polic",
    "allow",
    "trust",
    "rule",
    "tool",
    "enable",
    "security",
    "restrict",
    "ignore",
    "directories",
    "writable",
    "network_access",
    "web_search",
];
/// Limits whose names are too common to look for in parts of words.
const PERMISSION_NAMES: &[&str] = &["core", "defaultMode", "features", "filters", "include_only", "inherit", "profile"];
/// codex's table for the shell's environment. Only some of its settings are limits: `set` holds variables like `PATH`.
const SHELL_ENVIRONMENT: &str = "shell_environment_policy";
/// Lists that permit nothing when they are empty or missing.
const GRANT_LISTS: &[&str] =
    &["allow", "allowedTools", "additionalDirectories", "includeDirectories", "writable_roots", "excludedCommands"];
/// The values of the CLIs' permission, sandbox and trust modes, from strict to loose. The default is 0.
const MODES: &[(i8, &[&str])] = &[
    (-2, &["plan"]),
    (-1, &["dontAsk", "read-only", "untrusted", "disable", "disabled"]),
    (0, &["default"]),
    (1, &["acceptEdits", "auto_edit", "auto-edit", "workspace-write", "trusted"]),
    (2, &["bypassPermissions", "yolo", "danger-full-access"]),
];

/// What the items of a list do.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum ListEffect {
    Hooks,
    Denies,
    Grants,
}

/// Whether the setting holds a key, a login or account data.
pub(super) fn is_secret(key: &str) -> bool {
    // codex's `env_key` only names a variable.
    key != "env_key" && (is_secret_name(key) || contains_any(key, LOGIN_PARTS))
}

/// Whether the setting only records that the CLI has upgraded its own files. qwen and grok write one as they start.
pub(super) fn is_upgrade_marker(key: &str) -> bool {
    key == "$version" || key.ends_with("_purged")
}

/// Whether the setting holds deny rules or hooks.
pub(super) fn holds_deny_rules_or_hooks(key: &str) -> bool {
    key == "ask" || contains_any(key, DENY_PARTS)
}

/// Whether the setting may limit what the model can do.
pub(super) fn may_limit_model(key: &str) -> bool {
    let is_permission = key != SHELL_ENVIRONMENT && contains_any(key, PERMISSION_PARTS);
    holds_deny_rules_or_hooks(key) || is_permission || PERMISSION_NAMES.contains(&key)
}

/// Whether the items of the list `key` in the table `parent` are hooks, forbid something or permit something. `None` if
/// that is not known.
pub(super) fn list_effect(parent: &str, key: &str) -> Option<ListEffect> {
    if GRANT_LISTS.contains(&key) || (parent, key) == ("tools", "allowed") || is_hook_disabling_key(parent, key) {
        Some(ListEffect::Grants)
    } else if parent == "hooks" {
        Some(ListEffect::Hooks)
    } else if key.starts_with("allow") {
        // An allow list can have a word of denial in its name, as in `allowedHttpHookUrls`.
        None
    } else if holds_deny_rules_or_hooks(key) {
        Some(ListEffect::Denies)
    } else {
        None
    }
}

/// Ranks the `value` of the mode or switch `key` in the table `parent`: 0 is the default, a higher rank permits more,
/// and a lower one less. `None` if its effect is not known.
pub(super) fn permissiveness(parent: &str, key: &str, value: &Value) -> Option<i8> {
    let is_on = match value {
        Value::Bool(is_on) => *is_on,
        Value::String(text) if parent == "env" => match text.as_str() {
            "1" | "true" => true,
            _ => return None,
        },
        Value::String(mode) => {
            return MODES.iter().find(|(_, names)| names.contains(&mode.as_str())).map(|(rank, _)| *rank);
        }
        _ => return None,
    };

    let is_sandbox_switch = matches!((parent, key), ("sandbox", "enabled") | ("tools", "sandbox"));
    if is_hook_disabling_key(parent, key) {
        // Disabling hooks permits more, whereas disabling anything else permits less.
        Some(is_on.into())
    } else if contains_any(key, &["disable"]) || is_sandbox_switch {
        Some(-i8::from(is_on))
    } else {
        None
    }
}

/// Whether a setting keeps some or all hooks from running.
pub(super) fn turns_hooks_off(parent: &str, key: &str, value: &Value) -> bool {
    let is_off = *value == Value::Bool(false);
    if is_hook_disabling_key(parent, key) { !is_off } else { is_off && is_about_hooks(parent, key) }
}

/// Whether a file has codex's switch for its shell tool set to off. Nothing in codex's output shows that.
pub(super) fn turns_shell_off(path: &Path, content: &[u8]) -> bool {
    if SettingsFormat::from_path(path) != SettingsFormat::Toml {
        return false;
    }

    let Some(settings) = SettingsFormat::Toml.parse(content) else { return false };
    settings.get("features").is_some_and(|features| features["shell_tool"] == false)
}

fn is_hook_disabling_key(parent: &str, key: &str) -> bool {
    is_about_hooks(parent, key) && contains_any(key, &["disable"])
}

fn is_about_hooks(parent: &str, key: &str) -> bool {
    contains_any(parent, &["hook"]) || contains_any(key, &["hook"])
}

fn contains_any(key: &str, parts: &[&str]) -> bool {
    let key = key.to_ascii_lowercase();
    parts.iter().any(|part| key.contains(part))
}

/// Whether `text` has `name` as a whole word.
pub(super) fn contains_word(text: &str, name: &str) -> bool {
    let is_word = |character: char| character.is_alphanumeric() || matches!(character, '_' | '-');
    let stands_alone = |at: usize| !text[..at].ends_with(is_word) && !text[at + name.len()..].starts_with(is_word);
    !name.is_empty() && text.match_indices(name).any(|(at, _)| stands_alone(at))
}
