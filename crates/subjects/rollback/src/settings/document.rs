//! Parses and prints JSON and TOML settings as one kind of tree.

use encoding_rs::UTF_8;
use serde_json::{Map, Value};
use std::path::Path;

pub(super) type SettingsTable = Map<String, Value>;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum SettingsFormat {
    Json,
    Toml,
    Other,
}

impl SettingsFormat {
    pub fn from_path(path: &Path) -> Self {
        match path.extension().and_then(|extension| extension.to_str()) {
            Some("json" | "jsonc") => Self::Json,
            Some("toml") => Self::Toml,
            _ => Self::Other,
        }
    }

    /// The content that means the same as a missing file.
    pub(crate) const fn empty_content(self) -> &'static [u8] {
        match self {
            Self::Json => b"{}\n",
            Self::Toml | Self::Other => b"",
        }
    }

    pub fn parse(self, bytes: &[u8]) -> Option<SettingsTable> {
        match self {
            Self::Json => serde_json::from_str(&to_strict_json(&UTF_8.decode_with_bom_removal(bytes).0)).ok(),
            Self::Toml => toml::from_slice(bytes).ok(),
            Self::Other => None,
        }
    }

    pub fn serialize(self, table: SettingsTable) -> Option<Vec<u8>> {
        let text = match self {
            Self::Json => serde_json::to_string_pretty(&table).ok()? + "\n",
            Self::Toml => toml::to_string(&serde_json::from_value::<toml::Table>(table.into()).ok()?).ok()?,
            Self::Other => return None,
        };
        Some(text.into_bytes())
    }
}

/// The length of the quoted string at the start of `text`, with its quotes. `None` if it does not end on its line.
pub(super) fn quoted_length(text: &str) -> Option<usize> {
    let mut characters = text.char_indices();
    let (_, quote) = characters.next()?;

    while let Some((at, character)) = characters.next() {
        match character {
            '\n' => break,
            '\\' if quote == '"' => _ = characters.next(),
            _ if character == quote => return Some(at + 1),
            _ => {}
        }
    }
    None
}

/// Removes what some CLIs accept and `serde_json` does not: comments, and half of a UTF-16 surrogate pair.
fn to_strict_json(mut rest: &str) -> String {
    let mut strict = String::with_capacity(rest.len());

    while let Some(first) = rest.chars().next() {
        let length = if rest.starts_with("//") {
            rest.find('\n').unwrap_or(rest.len())
        } else if rest.starts_with("/*") {
            rest.find("*/").map_or(rest.len(), |end| end + 2)
        } else if first == '"' {
            let string = &rest[..quoted_length(rest).unwrap_or(rest.len())];
            if string.contains("\\ud") && serde_json::from_str::<String>(string).is_err() {
                strict.push_str(&string.replace("\\ud", "?"));
            } else {
                strict.push_str(string);
            }
            string.len()
        } else {
            strict.push(first);
            first.len_utf8()
        };
        rest = &rest[length..];
    }
    strict
}
