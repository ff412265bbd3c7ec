//! Tracks a shell script's variable assignments, so that simple references such as `$HOME/bin` can be expanded.

use super::service::Environment;
use super::shell::{Part, Word};
use std::collections::BTreeMap;
use zeta_bft_untrusted::is_secret_name;

/// Variables of the unit's environment whose values may be written into the configuration.
const PUBLIC: [&str; 4] = ["HOME", "USER", "LOGNAME", "BUN_INSTALL"];
/// Variables that systemd or the shell sets automatically.
const IMPLICIT: [&str; 10] =
    ["PATH", "PWD", "LANG", "SHELL", "HOSTNAME", "RANDOM", "SECONDS", "INVOCATION_ID", "UID", "IFS"];

#[derive(Clone)]
pub(super) struct Value {
    pub(super) text: String,
    /// Whether the value may be written into the world-readable configuration. False if it depends on the unit's
    /// environment (except [`PUBLIC`]) or on a variable whose name suggests a secret. Such a value is left for the
    /// shell to expand.
    pub(super) public: bool,
}

pub(super) struct Variables<'a> {
    environment: &'a Environment,
    /// The variables that the script assigns; `None` if the value is unknown.
    local: BTreeMap<String, Option<Value>>,
    args: &'a [String],
    /// The script has run code that is not analysed here, so any variable may have changed.
    uncertain: bool,
}

impl<'a> Variables<'a> {
    pub(super) fn new(environment: &'a Environment, args: &'a [String]) -> Self {
        Self { environment, local: BTreeMap::new(), args, uncertain: false }
    }

    pub(super) fn forget(&mut self) {
        self.local.clear();
        self.uncertain = true;
    }

    pub(super) fn shift(&mut self, count: usize) {
        self.args = self.args.get(count..).unwrap_or_default();
    }

    /// Records the shell assignment `name=value`. Returns true if the value is a known constant and is not exported, so
    /// that the adopted command does not need the assignment.
    pub(super) fn assign(&mut self, name: &str, value: &[Part]) -> bool {
        let value = self.join(value).map(|value| Value { public: value.public && !is_secret_name(name), ..value });
        let exported = self.environment.values.contains_key(name) || IMPLICIT.contains(&name);
        let is_local = value.is_some() && !exported && self.environment.complete;
        self.local.insert(name.to_owned(), value);
        is_local
    }

    fn lookup(&self, name: &str, default: Option<&str>) -> Option<Value> {
        let value = if let Ok(number) = name.parse::<usize>() {
            Value { text: self.args.get(number.checked_sub(1)?).cloned().unwrap_or_default(), public: true }
        } else if let Some(value) = self.local.get(name) {
            value.clone()?
        } else if PUBLIC.contains(&name) && self.environment.values.contains_key(name) {
            Value { text: self.environment.values[name].clone(), public: true }
        } else if self.uncertain || !self.environment.complete {
            return None;
        } else if let Some(text) = self.environment.values.get(name) {
            Value { text: text.clone(), public: false }
        } else {
            Value { text: default.filter(|_| !IMPLICIT.contains(&name))?.to_owned(), public: false }
        };
        Some(match default {
            Some(default) if value.text.is_empty() => Value { text: default.to_owned(), ..value },
            _ => value,
        })
    }

    /// Expands the variables in `parts` and concatenates the result, without the shell's word splitting.
    pub(super) fn join(&self, parts: &[Part]) -> Option<Value> {
        let mut joined = Value { text: String::new(), public: true };
        for part in parts {
            match part {
                Part::Text(text) => joined.text += text,
                Part::Variable { name, default, .. } => {
                    let value = self.lookup(name, default.as_deref())?;
                    joined.text += &value.text;
                    joined.public &= value.public;
                }
                Part::Dynamic => return None,
            }
        }
        Some(joined)
    }

    /// Expands `word` into arguments. `None` if the result is unknown or may be secret.
    pub(super) fn expand(&self, word: &Word) -> Option<Vec<String>> {
        if word.source == "\"$@\"" {
            return Some(self.args.to_vec());
        }
        let text = self.join(&word.parts).filter(|value| value.public)?.text;
        let is_split = word.parts.iter().any(|part| matches!(part, Part::Variable { quoted: false, .. }));
        if !is_split {
            return Some(vec![text]);
        }
        let is_simple = word.parts.len() == 1 || !(text.is_empty() || text.contains(char::is_whitespace));
        (is_simple && !text.contains(['*', '?', '[']))
            .then(|| text.split_ascii_whitespace().map(str::to_owned).collect())
    }
}
