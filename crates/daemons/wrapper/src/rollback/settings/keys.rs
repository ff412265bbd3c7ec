//! Tells from a setting's name whether a restore must leave it alone. The CLIs name their settings alike and add new
//! ones often, so this goes by parts of words instead of by each CLI's schema.

use zeta_bft_untrusted::is_secret_name;

/// The tables in which each entry is an MCP server.
pub(super) const MCP_TABLES: [&str; 2] = ["mcp_servers", "mcpServers"];

/// Settings that belong to a login, even if they are no secret.
const LOGIN_PARTS: &[&str] = &["auth", "credential", "account", "apikey", "emailaddress", "organization"];
const DENY_PARTS: &[&str] = &["deny", "denied", "disallow", "disable", "exclude", "block", "forbid", "hook"];
const PERMISSION_PARTS: &[&str] =
    &["permission", "sandbox", "approval", "polic", "allow", "trust", "rule", "tool", "enabled", "security"];

/// Whether the setting holds a key, a login or account data.
pub(super) fn is_secret(key: &str) -> bool {
    // codex's `env_key` only names a variable.
    key != "env_key" && (is_secret_name(key) || has_part(key, LOGIN_PARTS))
}

/// Whether the setting holds deny rules or hooks.
pub(super) fn is_denial(key: &str) -> bool {
    key == "ask" || has_part(key, DENY_PARTS)
}

/// Whether the setting may limit what the model can do.
pub(super) fn is_guard(key: &str) -> bool {
    is_denial(key) || has_part(key, PERMISSION_PARTS)
}

fn has_part(key: &str, parts: &[&str]) -> bool {
    let key = key.to_ascii_lowercase();
    parts.iter().any(|part| key.contains(part))
}

/// Whether `text` has `name` as a whole word.
pub(super) fn mentions(text: &str, name: &str) -> bool {
    let is_word = |character: char| character.is_alphanumeric() || matches!(character, '_' | '-');
    let stands_alone = |at: usize| !text[..at].ends_with(is_word) && !text[at + name.len()..].starts_with(is_word);
    !name.is_empty() && text.match_indices(name).any(|(at, _)| stands_alone(at))
}
