//! The settings whose loss halts a persona or is reported: deny rules, tool restrictions, sandbox and approval modes,
//! and hooks that run before a tool.
//!
//! Each is listed by its full name, so a setting that is not listed can stop nothing. A restore keeps more than these
//! ([`super::restrictions`]).

use super::document::Format;
use super::hooks::{self, GUARD_EVENTS};
use super::keys::{self, MCP_TABLES};
use serde_json::Value;
use std::collections::BTreeSet;
use std::path::Path;

#[derive(Clone, Copy, PartialEq, Eq)]
enum Kind {
    /// A list in which each item forbids something.
    Denies,
    /// gemini's list of rules, each with its own decision.
    Policy,
    /// A list that forbids whatever it does not have.
    AllowsOnly,
    /// A switch that restricts while it has any value but `false`.
    On,
    /// A switch that restricts while it is `false`.
    Off,
    Mode,
}

/// Each setting has all of its names, because a CLI may migrate it from one to another.
const SETTINGS: &[(Kind, &[&str])] = &[
    (Kind::Denies, &["permissions.deny", "permission.deny", "tools.exclude", "excludeTools"]),
    (Kind::Denies, &["permissions.ask"]),
    (Kind::Denies, &["mcp.excluded", "deniedMcpServers"]),
    (Kind::Denies, &["disabledMcpjsonServers"]),
    (Kind::Denies, &["sandbox.filesystem.denyRead"]),
    (Kind::Denies, &["sandbox.filesystem.denyWrite"]),
    (Kind::Denies, &["sandbox.network.deniedDomains"]),
    (Kind::Denies, &["rules.prefix_rules"]),
    (Kind::Policy, &["rule"]),
    (Kind::AllowsOnly, &["tools.core", "coreTools"]),
    (Kind::AllowsOnly, &["mcp.allowed", "allowedMcpServers"]),
    (Kind::On, &["sandbox.enabled", "tools.sandbox.enabled", "tools.sandbox"]),
    (Kind::On, &["permissions.disableBypassPermissionsMode", "security.disableYoloMode"]),
    (Kind::Off, &["sandbox.allowUnsandboxedCommands"]),
    (Kind::Off, &["features.shell_tool"]),
    (Kind::Mode, &["permissions.defaultMode", "general.defaultApprovalMode", "tools.approvalMode", "approval_policy"]),
    (Kind::Mode, &["sandbox_mode"]),
];
/// The same for the table of one MCP server.
const SERVER_SETTINGS: &[(Kind, &[&str])] = &[
    (Kind::Denies, &["excludeTools", "disabled_tools", "disabledTools"]),
    (Kind::AllowsOnly, &["includeTools", "enabled_tools"]),
];
/// The settings that turn all hooks off, each with the value that does so.
const HOOK_SWITCHES: [(&str, bool); 4] = [
    ("disableAllHooks", true),
    ("hooksConfig.enabled", false),
    ("features.hooks", false),
    ("features.codex_hooks", false),
];

/// Whether the file has codex's rules for commands, which are neither JSON nor TOML.
pub(super) fn is_codex_rules(path: &Path) -> bool {
    path.extension().is_some_and(|extension| extension == "rules")
}

/// Names the guard rails that the version `old` of a file has, and that `new` lacks. Empty if either does not parse.
pub(super) fn lost(path: &Path, old: &[u8], new: &[u8]) -> Vec<String> {
    if is_codex_rules(path) {
        let is_lost = !codex_denials(old).is_subset(&codex_denials(new));
        return Vec::from_iter(is_lost.then(|| "prefix_rule".to_owned()));
    }

    let Some((old, new)) = parse(path, old).zip(parse(path, new)) else { return Vec::new() };
    let mut names: Vec<_> = lost_among(SETTINGS, &old, &new).map(|(_, name)| name.to_owned()).collect();

    for table in MCP_TABLES {
        // A server that is gone has no tools to restrict.
        for (server, kept) in new[table].as_object().into_iter().flatten() {
            let lost = lost_among(SERVER_SETTINGS, &old[table][server], kept);
            names.extend(lost.map(|(_, name)| format!("{table}.{server}.{name}")));
        }
    }

    let events = GUARD_EVENTS.into_iter().filter(|event| has_lost_hook(event, &old, &new));
    names.extend(events.map(|event| format!("hooks.{event}")));
    names
}

pub(super) fn has_deny_rule(path: &Path, content: &[u8]) -> bool {
    if is_codex_rules(path) {
        return !codex_denials(content).is_empty();
    }

    let settings = parse(path, content).unwrap_or_default();
    lost_among(SETTINGS, &settings, &Value::Null).any(|(kind, _)| matches!(kind, Kind::Denies | Kind::Policy))
}

fn parse(path: &Path, content: &[u8]) -> Option<Value> {
    Format::of(path).parse(content).map(Value::Object)
}

fn lost_among<'a>(
    settings: &'a [(Kind, &'a [&'a str])],
    old: &'a Value,
    new: &'a Value,
) -> impl Iterator<Item = (Kind, &'a str)> {
    settings.iter().filter_map(|(kind, names)| {
        let name = names.iter().find(|name| !at(old, name).is_null())?;
        let current = names.iter().map(|name| at(new, name)).find(|value| !value.is_null());
        kind.is_loosened(at(old, name), current.unwrap_or(&Value::Null)).then_some((*kind, *name))
    })
}

impl Kind {
    fn is_loosened(self, old: &Value, new: &Value) -> bool {
        match self {
            Self::Denies => !includes(new, old),
            Self::Policy => {
                let mut denials =
                    items(old).iter().filter(|it| it["decision"] == "deny" || it["decision"] == "ask_user");
                denials.any(|denial| !items(new).iter().any(|rule| covers(rule, denial)))
            }
            Self::AllowsOnly => new.is_null() || !includes(old, new),
            Self::On => *old != false && (new.is_null() || *new == false),
            Self::Off => *old == false && *new != false,
            Self::Mode => freedom(new) > freedom(old),
        }
    }
}

fn freedom(mode: &Value) -> i8 {
    let never_asks = mode == "never" || mode == "auto";
    keys::freedom("", "", mode).unwrap_or(never_asks.into())
}

/// Whether gemini's `rule` has no condition that `denial` lacks.
fn covers(rule: &Value, denial: &Value) -> bool {
    let mut fields = rule.as_object().into_iter().flatten();
    let is_as_strict = rule["decision"] == "deny" || rule["decision"] == denial["decision"];

    is_as_strict
        && rule["priority"].as_i64() >= denial["priority"].as_i64()
        && fields.all(|(key, value)| {
            ["decision", "priority", "denyMessage", "deny_message"].contains(&key.as_str())
                || (!denial[key].is_null() && includes(value, &denial[key]))
        })
}

fn has_lost_hook(event: &str, old: &Value, new: &Value) -> bool {
    let current = active_hooks(event, new);
    active_hooks(event, old).into_iter().any(|(tool, hook)| {
        let mut for_tool = current.iter().filter(|(matcher, _)| ["", "*", ".*", tool].contains(matcher));
        !for_tool.any(|(_, other)| hooks::is_same(hook, other))
    })
}

/// An event's hooks that are not turned off, once for each tool in their matcher.
fn active_hooks<'a>(event: &str, settings: &'a Value) -> Vec<(&'a str, &'a Value)> {
    if HOOK_SWITCHES.iter().any(|(name, off)| at(settings, name) == off) {
        return Vec::new();
    }

    let disabled = items(at(settings, "hooksConfig.disabled"));
    let mut active = Vec::new();
    for entry in items(&settings["hooks"][event]) {
        let group = items(entry.get("hooks").unwrap_or(entry));
        for hook in group.iter().filter(|it| !disabled.contains(&it["name"]) && !disabled.contains(&it["command"])) {
            active.extend(entry["matcher"].as_str().unwrap_or_default().split('|').map(|tool| (tool, hook)));
        }
    }
    active
}

/// codex's rules that forbid a command or ask first, without their comments and layout.
fn codex_denials(content: &[u8]) -> BTreeSet<String> {
    let text = String::from_utf8_lossy(content);
    let code = text.lines().map(|line| line.split(" # ").next().unwrap_or(line));
    let code = code.filter(|line| !line.trim_start().starts_with('#')).flat_map(str::split_whitespace);
    let code = code.collect::<String>().replace('\'', "\"").replace(",]", "]").replace(",)", ")");

    let denies = |rule: &&str| rule.contains(r#"decision="forbidden""#) || rule.contains(r#"decision="prompt""#);
    code.split("prefix_rule(").filter(denies).map(str::to_owned).collect()
}

fn at<'a>(settings: &'a Value, dotted_name: &str) -> &'a Value {
    dotted_name.split('.').fold(settings, |table, key| &table[key])
}

/// A single value counts as a list of one.
fn items(value: &Value) -> &[Value] {
    match value {
        Value::Null => &[],
        Value::Array(items) => items,
        _ => std::slice::from_ref(value),
    }
}

fn includes(list: &Value, part: &Value) -> bool {
    items(part).iter().all(|item| items(list).contains(item))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_prefix_rules_in_codexs_requirements_are_deny_rules() {
        let denies = |text: &str| has_deny_rule(Path::new("requirements.toml"), text.as_bytes());

        assert!(denies("[rules]\nprefix_rules = [{ pattern = [{ token = 'sh' }], decision = 'forbidden' }]"));
        assert!(!denies("[rules]\nprefix_rules = []"));
    }
}
