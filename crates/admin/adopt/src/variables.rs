//! Tracks a shell script's variable assignments, so that simple references such as `$HOME/bin` can be expanded.

use super::service::ServiceEnvironment;
use super::shell::{ShellWord, WordPart};
use std::collections::BTreeMap;
use zeta_bft_untrusted::is_secret_name;

/// Variables of the unit's environment whose values may be written into the configuration.
const PUBLIC_VARIABLES: [&str; 4] = ["HOME", "USER", "LOGNAME", "BUN_INSTALL"];
/// Variables that systemd or the shell sets automatically.
const IMPLICIT_VARIABLES: [&str; 10] =
    ["PATH", "PWD", "LANG", "SHELL", "HOSTNAME", "RANDOM", "SECONDS", "INVOCATION_ID", "UID", "IFS"];

#[derive(Clone)]
pub(super) struct ExpandedText {
    pub(super) text: String,
    /// Whether the value may be written into the world-readable configuration. False if it depends on the unit's
    /// environment (except [`PUBLIC_VARIABLES`]) or on a variable whose name suggests a secret. Such a value is left
    /// for the shell to expand.
    pub(super) is_public: bool,
}

/// The values of a script's variables and arguments, as far as they are known without running it.
pub(super) struct ShellVariables<'a> {
    environment: &'a ServiceEnvironment,
    /// The variables that the script assigns; `None` if the value is unknown.
    local: BTreeMap<String, Option<ExpandedText>>,
    args: &'a [String],
    /// The script has run code that is not analysed here, so any variable may have changed.
    may_have_changed: bool,
}

impl<'a> ShellVariables<'a> {
    pub(super) fn new(environment: &'a ServiceEnvironment, args: &'a [String]) -> Self {
        Self { environment, local: BTreeMap::new(), args, may_have_changed: false }
    }

    /// Treats the variables as unknown from here on, because the script has run code that is not analysed.
    pub(super) fn forget_all(&mut self) {
        self.local.clear();
        self.may_have_changed = true;
    }

    pub(super) fn shift_args(&mut self, count: usize) {
        self.args = self.args.get(count..).unwrap_or_default();
    }

    /// Records the shell assignment `name=value`. Returns true if the value is a known constant and is not exported, so
    /// that the adopted command does not need the assignment.
    pub(super) fn assign(&mut self, name: &str, value: &[WordPart]) -> bool {
        let value = self
            .expand_parts(value)
            .map(|value| ExpandedText { is_public: value.is_public && !is_secret_name(name), ..value });
        let exported = self.environment.values.contains_key(name) || IMPLICIT_VARIABLES.contains(&name);
        let is_local = value.is_some() && !exported && self.environment.is_complete;
        self.local.insert(name.to_owned(), value);
        is_local
    }

    /// The value of `${name:-default}`, or `None` if it is unknown. Looks at the script's arguments (for `$1` and so
    /// on), then at its own assignments, and then at the unit's environment.
    fn lookup(&self, name: &str, default: Option<&str>) -> Option<ExpandedText> {
        let value = if let Ok(number) = name.parse::<usize>() {
            ExpandedText { text: self.args.get(number.checked_sub(1)?).cloned().unwrap_or_default(), is_public: true }
        } else if let Some(value) = self.local.get(name) {
            value.clone()?
        } else if PUBLIC_VARIABLES.contains(&name) && self.environment.values.contains_key(name) {
            ExpandedText { text: self.environment.values[name].clone(), is_public: true }
        } else if self.may_have_changed || !self.environment.is_complete {
            return None;
        } else if let Some(text) = self.environment.values.get(name) {
            ExpandedText { text: text.clone(), is_public: false }
        } else if IMPLICIT_VARIABLES.contains(&name) {
            return None;
        } else {
            ExpandedText { text: default?.to_owned(), is_public: false }
        };

        Some(match default {
            Some(default) if value.text.is_empty() => ExpandedText { text: default.to_owned(), ..value },
            _ => value,
        })
    }

    /// Expands the variables in `parts` and concatenates the result, without the shell's word splitting. `None` if the
    /// value of any part is unknown.
    pub(super) fn expand_parts(&self, parts: &[WordPart]) -> Option<ExpandedText> {
        let mut joined = ExpandedText { text: String::new(), is_public: true };
        for part in parts {
            match part {
                WordPart::Text(text) => joined.text += text,
                WordPart::Variable { name, default, .. } => {
                    let value = self.lookup(name, default.as_deref())?;
                    joined.text += &value.text;
                    joined.is_public &= value.is_public;
                }
                WordPart::Dynamic => return None,
            }
        }
        Some(joined)
    }

    /// Expands `word` into arguments. `None` if the result is unknown or may be secret.
    pub(super) fn expand_word(&self, word: &ShellWord) -> Option<Vec<String>> {
        if word.source == "\"$@\"" {
            return Some(self.args.to_vec());
        }
        let text = self.expand_parts(&word.parts).filter(|value| value.is_public)?.text;
        let is_split = word.parts.iter().any(|part| matches!(part, WordPart::Variable { quoted: false, .. }));
        if !is_split {
            return Some(vec![text]);
        }

        // The shell splits an unquoted variable at whitespace and expands its wildcards. Only simple cases are handled.
        let is_simple = word.parts.len() == 1 || !(text.is_empty() || text.contains(char::is_whitespace));
        if !is_simple || text.contains(['*', '?', '[']) {
            return None;
        }
        Some(text.split_ascii_whitespace().map(str::to_owned).collect())
    }
}
