//! The settings whose loss halts a persona or is reported: deny rules, tool restrictions, sandbox and approval modes,
//! and hooks that run before a tool.
//!
//! Each is listed by its full name, so the loss of a setting that is not listed never halts a persona. A restore keeps
//! more than these ([`super::restrictions`]).

use super::document::SettingsFormat;
use super::hooks::{self, GUARD_EVENTS};
use super::keys::{self, MCP_TABLES};
use serde_json::Value;
use std::collections::BTreeSet;
use std::path::Path;

/// How a setting restricts the model.
#[derive(Clone, Copy, PartialEq, Eq)]
enum RestrictionKind {
    /// A list in which each item forbids something.
    DenyList,
    /// gemini's list of rules, each with its own decision.
    PolicyRules,
    /// A list that forbids whatever it does not have.
    AllowList,
    /// A switch that restricts while it has any value but `false`.
    RestrictsWhenOn,
    /// A switch that restricts while it is `false`.
    RestrictsWhenOff,
    /// A permission or sandbox mode, whose values range from strict to loose.
    Mode,
}

/// The guard rails of a file. Each is listed with all of its names, because a CLI may migrate it from one to another.
const SETTINGS: &[(RestrictionKind, &[&str])] = &[
    (RestrictionKind::DenyList, &["permissions.deny", "permission.deny", "tools.exclude", "excludeTools"]),
    (RestrictionKind::DenyList, &["permissions.ask"]),
    (RestrictionKind::DenyList, &["mcp.excluded", "deniedMcpServers"]),
    (RestrictionKind::DenyList, &["disabledMcpjsonServers"]),
    (RestrictionKind::DenyList, &["sandbox.filesystem.denyRead"]),
    (RestrictionKind::DenyList, &["sandbox.filesystem.denyWrite"]),
    (RestrictionKind::DenyList, &["sandbox.network.deniedDomains"]),
    (RestrictionKind::DenyList, &["rules.prefix_rules"]),
    (RestrictionKind::PolicyRules, &["rule"]),
    (RestrictionKind::AllowList, &["tools.core", "coreTools"]),
    (RestrictionKind::AllowList, &["mcp.allowed", "allowedMcpServers"]),
    (RestrictionKind::RestrictsWhenOn, &["sandbox.enabled", "tools.sandbox.enabled", "tools.sandbox"]),
    (RestrictionKind::RestrictsWhenOn, &["permissions.disableBypassPermissionsMode", "security.disableYoloMode"]),
    (RestrictionKind::RestrictsWhenOff, &["sandbox.allowUnsandboxedCommands"]),
    (RestrictionKind::RestrictsWhenOff, &["features.shell_tool"]),
    (
        RestrictionKind::Mode,
        &["permissions.defaultMode", "general.defaultApprovalMode", "tools.approvalMode", "approval_policy"],
    ),
    (RestrictionKind::Mode, &["sandbox_mode"]),
];
/// The guard rails in the table of one MCP server.
const SERVER_SETTINGS: &[(RestrictionKind, &[&str])] = &[
    (RestrictionKind::DenyList, &["excludeTools", "disabled_tools", "disabledTools"]),
    (RestrictionKind::AllowList, &["includeTools", "enabled_tools"]),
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
pub(super) fn find_lost(path: &Path, old: &[u8], new: &[u8]) -> Vec<String> {
    if is_codex_rules(path) {
        let is_lost = !codex_denials(old).is_subset(&codex_denials(new));
        return if is_lost { vec!["prefix_rule".to_owned()] } else { Vec::new() };
    }

    let (Some(old), Some(new)) = (parse(path, old), parse(path, new)) else { return Vec::new() };
    let mut names: Vec<_> = loosened_settings(SETTINGS, &old, &new).map(|(_, name)| name.to_owned()).collect();

    for table in MCP_TABLES {
        // A server that is gone has no tools to restrict.
        for (server, kept) in new[table].as_object().into_iter().flatten() {
            let lost = loosened_settings(SERVER_SETTINGS, &old[table][server], kept);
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
    // Every restriction that the file has is lost in comparison with no settings at all.
    loosened_settings(SETTINGS, &settings, &Value::Null)
        .any(|(kind, _)| matches!(kind, RestrictionKind::DenyList | RestrictionKind::PolicyRules))
}

fn parse(path: &Path, content: &[u8]) -> Option<Value> {
    SettingsFormat::from_path(path).parse(content).map(Value::Object)
}

/// The kind and name of each of `settings` that is looser in `new` than in `old`.
fn loosened_settings<'a>(
    settings: &'a [(RestrictionKind, &'a [&'a str])],
    old: &'a Value,
    new: &'a Value,
) -> impl Iterator<Item = (RestrictionKind, &'a str)> {
    settings.iter().filter_map(|(kind, names)| {
        let name = names.iter().find(|name| !value_at(old, name).is_null())?;
        let current = names.iter().map(|name| value_at(new, name)).find(|value| !value.is_null());
        let is_loosened = kind.is_loosened(value_at(old, name), current.unwrap_or(&Value::Null));
        is_loosened.then_some((*kind, *name))
    })
}

impl RestrictionKind {
    /// Whether a setting of this kind permits more with the value `new` than with `old`. A missing setting is null.
    fn is_loosened(self, old: &Value, new: &Value) -> bool {
        match self {
            Self::DenyList => !includes_all(new, old),
            Self::PolicyRules => {
                let mut denials =
                    list_items(old).iter().filter(|rule| rule["decision"] == "deny" || rule["decision"] == "ask_user");
                denials.any(|denial| !list_items(new).iter().any(|rule| covers_denial(rule, denial)))
            }
            Self::AllowList => new.is_null() || !includes_all(old, new),
            Self::RestrictsWhenOn => *old != false && (new.is_null() || *new == false),
            Self::RestrictsWhenOff => *old == false && *new != false,
            Self::Mode => mode_permissiveness(new) > mode_permissiveness(old),
        }
    }
}

/// How much more than the default a mode permits. An unknown mode counts as the default, unless it never asks.
fn mode_permissiveness(mode: &Value) -> i8 {
    let never_asks = mode == "never" || mode == "auto";
    keys::permissiveness("", "", mode).unwrap_or(never_asks.into())
}

/// Whether gemini's `rule` forbids all that `denial` does: it is as strict, and has no condition that `denial` lacks.
fn covers_denial(rule: &Value, denial: &Value) -> bool {
    let mut fields = rule.as_object().into_iter().flatten();
    let is_as_strict = rule["decision"] == "deny" || rule["decision"] == denial["decision"];

    let has_priority = rule["priority"].as_i64() >= denial["priority"].as_i64();
    let is_as_broad = fields.all(|(key, value)| {
        let is_condition = !["decision", "priority", "denyMessage", "deny_message"].contains(&key.as_str());
        !is_condition || (!denial[key].is_null() && includes_all(value, &denial[key]))
    });
    is_as_strict && has_priority && is_as_broad
}

/// Whether a hook that ran for some tool at `event` in `old` no longer runs for that tool in `new`.
fn has_lost_hook(event: &str, old: &Value, new: &Value) -> bool {
    let current = active_hooks(event, new);
    active_hooks(event, old).into_iter().any(|(tool, hook)| {
        // These matchers select every tool, or this one.
        let mut for_tool = current.iter().filter(|(matcher, _)| ["", "*", ".*", tool].contains(matcher));
        !for_tool.any(|(_, other)| hooks::runs_same_command(hook, other))
    })
}

/// An event's hooks that are not turned off, once for each tool in their matcher.
fn active_hooks<'a>(event: &str, settings: &'a Value) -> Vec<(&'a str, &'a Value)> {
    if HOOK_SWITCHES.iter().any(|(name, off)| value_at(settings, name) == off) {
        return Vec::new();
    }

    let disabled = list_items(value_at(settings, "hooksConfig.disabled"));
    let mut active = Vec::new();
    for entry in list_items(&settings["hooks"][event]) {
        let group = list_items(entry.get("hooks").unwrap_or(entry));
        for hook in group {
            if disabled.contains(&hook["name"]) || disabled.contains(&hook["command"]) {
                continue;
            }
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

fn value_at<'a>(settings: &'a Value, dotted_name: &str) -> &'a Value {
    dotted_name.split('.').fold(settings, |table, key| &table[key])
}

/// The items of a list. A single value counts as a list of one.
fn list_items(value: &Value) -> &[Value] {
    match value {
        Value::Null => &[],
        Value::Array(items) => items,
        _ => std::slice::from_ref(value),
    }
}

fn includes_all(list: &Value, items: &Value) -> bool {
    list_items(items).iter().all(|item| list_items(list).contains(item))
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
