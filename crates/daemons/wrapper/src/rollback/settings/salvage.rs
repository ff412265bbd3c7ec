//! Finds new keys and deny rules in a file that cannot be parsed, by pairing each value with the name before it.

use super::document::quoted_length;
use super::keys;
use std::collections::BTreeSet;

#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
struct Pair<'a> {
    key: &'a str,
    /// The value as written, with its quotes.
    value: &'a str,
}

impl Pair<'_> {
    fn is_like(&self, other: &Pair<'_>) -> bool {
        self.key == other.key && unquoted(self.value) == unquoted(other.value)
    }
}

/// Whether `damaged` seems to have a deny rule, a hook or a permission setting that `repaired` lacks.
pub(super) fn has_new_denial(repaired: &str, damaged: &str) -> bool {
    let has_hooks = damaged.contains("hooks");
    let is_of_hook = |key: &str| has_hooks && ["command", "matcher", "prompt"].contains(&key);
    let is_rule = |Pair { key, value }: &Pair<'_>| keys::is_guard(key) || keys::is_denial(value) || is_of_hook(key);

    // These keys take their meaning from the table around them, so a second equal pair is another rule.
    let count = |all: &[Pair<'_>], pair: &Pair<'_>| all.iter().filter(|it| it.is_like(pair)).count();
    let known = pairs(repaired);
    let all = pairs(damaged);
    let is_repeated =
        |pair: &Pair<'_>| (pair.key == "enabled" || is_of_hook(pair.key)) && count(&all, pair) > count(&known, pair);

    let is_cut_short = repaired.starts_with(damaged);
    !is_cut_short && (new_pairs(repaired, damaged).iter().any(is_rule) || all.iter().any(is_repeated))
}

/// Whether `damaged` has a list of permissions from which an item of `repaired` is missing.
pub(super) fn drops_grant(repaired: &str, damaged: &str) -> bool {
    let kept = pairs(damaged);
    pairs(repaired).iter().any(|pair| {
        let is_grant = keys::is_guard(pair.key) && !keys::is_denial(pair.key);
        is_grant && keys::mentions(damaged, pair.key) && !kept.iter().any(|it| it.is_like(pair))
    })
}

/// Returns `repaired` with the newer secrets of `damaged`. `None` if it is not clear where one belongs.
pub(super) fn with_new_secrets(repaired: &str, damaged: &str) -> Option<String> {
    let is_secret = |pair: &Pair<'_>| keys::is_secret(pair.key) && !["true", "false", "null"].contains(&pair.value);
    let known = pairs(repaired);
    let mut result = repaired.to_owned();

    for new in new_pairs(repaired, damaged).into_iter().filter(is_secret) {
        let places: Vec<_> = known.iter().filter(|old| old.key == new.key).collect();
        let [old] = places[..] else { return None };
        if damaged.contains(old.value) || result.matches(old.value).count() != 1 {
            return None;
        }
        result = result.replace(old.value, new.value);
    }
    Some(result)
}

fn new_pairs<'a>(repaired: &str, damaged: &'a str) -> Vec<Pair<'a>> {
    if repaired.starts_with(damaged) {
        return Vec::new();
    }

    let known: BTreeSet<_> = pairs(repaired).into_iter().map(|pair| (pair.key, unquoted(pair.value))).collect();
    pairs(damaged).into_iter().filter(|pair| !known.contains(&(pair.key, unquoted(pair.value)))).collect()
}

fn unquoted(token: &str) -> &str {
    token.trim_matches(['"', '\''])
}

fn pairs(mut rest: &str) -> Vec<Pair<'_>> {
    let is_separator = |it: char| it.is_whitespace() || it.is_control() || "{}[],:=".contains(it);
    let mut pairs = Vec::new();
    let mut key = "";

    loop {
        let start = rest.trim_start_matches(is_separator);
        if rest[..rest.len() - start.len()].contains([']', '}']) {
            key = "";
        }
        if start.is_empty() {
            return pairs;
        }

        let length = if start.starts_with(['"', '\'']) { quoted_length(start) } else { start.find(is_separator) };
        let (token, after) = start.split_at(length.or_else(|| start.find('\n')).unwrap_or(start.len()));
        rest = after;

        if after.trim_start().starts_with([':', '=']) {
            key = unquoted(token);
        } else {
            pairs.push(Pair { key, value: token });
            // A secret has one value, whereas a deny list has many.
            if keys::is_secret(key) {
                key = "";
            }
        }
    }
}
