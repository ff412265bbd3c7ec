//! Finds new keys and deny rules in a file that cannot be parsed, by pairing each value with the name before it.

use super::document::quoted_length;
use super::keys;
use std::collections::{BTreeMap, BTreeSet};

/// Stands for the items of a list that has none.
const EMPTY_LIST: &str = "[]";

#[derive(Clone, Copy, Debug)]
struct KeyValue<'a> {
    /// The name of the table that was opened last, unless one has been closed since.
    table: &'a str,
    key: &'a str,
    /// The value as written, with its quotes.
    value: &'a str,
}

impl KeyValue<'_> {
    /// Whether the pair seems to be part of a hook, a deny rule or another limit on the model.
    fn is_rule(&self, file_has_hooks: bool) -> bool {
        let is_part_of_hook = file_has_hooks && ["command", "matcher", "prompt"].contains(&self.key);
        is_part_of_hook || keys::may_limit_model(self.key) || keys::holds_deny_rules_or_hooks(self.value)
    }
}

/// Whether `damaged` seems to have a deny rule, a hook or a permission setting that `repaired` lacks.
pub(super) fn has_new_denial(repaired: &str, damaged: &str) -> bool {
    let has_hooks = damaged.contains("hooks");
    new_pairs(repaired, damaged).iter().any(|pair| pair.value != EMPTY_LIST && pair.is_rule(has_hooks))
}

/// Whether each limit that `damaged` states has the same values in `latest`, in the same table.
pub(super) fn has_same_limits(latest: &str, damaged: &str) -> bool {
    let has_hooks = damaged.contains("hooks");
    let known = scan_limits(latest, has_hooks);
    scan_limits(damaged, has_hooks).iter().all(|(name, values)| known.get(name) == Some(values))
}

/// The values of each limit, by its table and key.
fn scan_limits(text: &str, has_hooks: bool) -> BTreeMap<(&str, &str), BTreeSet<&str>> {
    let mut limits = BTreeMap::<_, BTreeSet<_>>::new();
    for pair in scan_pairs(text).into_iter().filter(|pair| pair.is_rule(has_hooks) || keys::may_limit_model(pair.table))
    {
        limits.entry((pair.table, pair.key)).or_default().insert(unquoted(pair.value));
    }
    limits
}

/// Returns the text `repaired`, with each secret replaced by its new value in the text `damaged`. `None` if it is not
/// clear where a new secret belongs.
pub(super) fn with_new_secrets(repaired: &str, damaged: &str) -> Option<String> {
    let is_secret = |pair: &KeyValue<'_>| keys::is_secret(pair.key) && !["true", "false", "null"].contains(&pair.value);
    let known = scan_pairs(repaired);
    let mut result = repaired.to_owned();

    for new in new_pairs(repaired, damaged).into_iter().filter(is_secret) {
        let with_same_key: Vec<_> = known.iter().filter(|old| old.key == new.key).collect();
        let [old] = with_same_key[..] else { return None };
        if damaged.contains(old.value) || result.matches(old.value).count() != 1 {
            return None;
        }
        result = result.replace(old.value, new.value);
    }
    Some(result)
}

/// The pairs of `damaged` that `repaired` lacks. A file that was only cut short has none.
fn new_pairs<'a>(repaired: &str, damaged: &'a str) -> Vec<KeyValue<'a>> {
    if repaired.starts_with(damaged) {
        return Vec::new();
    }

    let known: BTreeSet<_> = scan_pairs(repaired).into_iter().map(|pair| (pair.key, unquoted(pair.value))).collect();
    scan_pairs(damaged).into_iter().filter(|pair| !known.contains(&(pair.key, unquoted(pair.value)))).collect()
}

fn unquoted(token: &str) -> &str {
    token.trim_matches(['"', '\''])
}

/// Splits JSON or TOML text into its values, each with the key before it. The text need not be valid.
fn scan_pairs(mut rest: &str) -> Vec<KeyValue<'_>> {
    let is_separator = |c: char| c.is_whitespace() || c.is_control() || "{}[],:=".contains(c);
    let mut pairs = Vec::new();
    let mut table = "";
    let mut key = "";

    loop {
        let start = rest.trim_start_matches(is_separator);
        let gap = &rest[..rest.len() - start.len()];
        let marks: String = gap.split_whitespace().collect();
        if marks.trim_start_matches([':', '=']).starts_with(EMPTY_LIST) {
            pairs.push(KeyValue { table, key, value: EMPTY_LIST });
        }

        // A hook belongs to its event, which names the table around the list `hooks`.
        if marks.starts_with(":{") || (marks.starts_with(":[{") && key != "hooks") {
            table = key;
        } else if marks.contains('}') && !marks.ends_with('{') {
            table = "";
        }
        if marks.contains([']', '}']) {
            key = "";
        }
        if start.is_empty() {
            return pairs;
        }

        let is_quoted = start.starts_with(['"', '\'']);
        let length = if is_quoted { quoted_length(start) } else { start.find(is_separator) };
        let line_length = || start.find('\n').unwrap_or(start.len());
        let (token, after) = start.split_at(length.unwrap_or_else(line_length));
        rest = after;

        let before_on_line = gap.rsplit('\n').next().unwrap_or(gap).trim();
        let is_toml_header = !is_quoted && ["[", "[["].contains(&before_on_line);
        if after.trim_start().starts_with([':', '=']) {
            key = unquoted(token);
        } else if is_toml_header {
            table = token;
            key = "";
            pairs.push(KeyValue { table, key, value: token });
        } else {
            pairs.push(KeyValue { table, key, value: token });
            // A secret has one value, whereas a deny list has many.
            if keys::is_secret(key) {
                key = "";
            }
        }
    }
}
