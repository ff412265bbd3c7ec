//! Parses YAML as k3s does. Its parser, Go's yaml.v2, and ours are both ports of libyaml.
//!
//! Like k3s, this reads only the first document, and accepts repeated keys and unknown tags. An error holds only a line
//! number, because the parser's message can quote a secret.

use encoding_rs::UTF_8;
use serde::de::{self, DeserializeSeed, EnumAccess, IgnoredAny, MapAccess, SeqAccess, VariantAccess as _, Visitor};
use std::fmt;

/// Stands for bytes that are not text. YAML forbids this character, so they make the file invalid, as they do for k3s.
const UNDECODABLE: &str = "\u{ffff}";
/// The depth of `mirrors.NAME.endpoint` in `registries.yaml`.
const ENDPOINT_DEPTH: usize = 3;

/// The number of the first line that k3s would reject.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct InvalidLine(pub(super) usize);

#[derive(Debug, PartialEq, Eq)]
pub(super) enum YamlValue {
    Null,
    Scalar(String),
    List(Vec<YamlValue>),
    Mapping(Vec<(String, YamlValue)>),
}

impl YamlValue {
    /// All scalars in this value, nested keys included, in order. A null is an empty string.
    pub(super) fn into_scalars(self) -> Vec<String> {
        match self {
            Self::Null => vec![String::new()],
            Self::Scalar(text) => vec![text],
            Self::List(items) => items.into_iter().flat_map(Self::into_scalars).collect(),
            Self::Mapping(entries) => {
                entries.into_iter().flat_map(|(key, value)| [vec![key], value.into_scalars()].concat()).collect()
            }
        }
    }
}

/// Decodes UTF-8, or UTF-16 with a byte order mark.
pub(super) fn decode(bytes: &[u8]) -> String {
    let (text, _, is_malformed) = UTF_8.decode(bytes);
    if is_malformed { text.replace(char::REPLACEMENT_CHARACTER, UNDECODABLE) } else { text.into_owned() }
}

/// The entries of the mapping in `text`, in order. It is an error if the document is not a mapping, or if a mirror's
/// `endpoint` is a scalar.
pub(super) fn parse(text: &str) -> Result<Vec<(String, YamlValue)>, InvalidLine> {
    // The parser rejects these characters too, but gives no line.
    if let Some((before, _)) = text.split_once(is_forbidden) {
        return Err(InvalidLine(before.matches('\n').count() + 1));
    }

    let Some(document) = serde_norway::Deserializer::from_str(text).next() else { return Ok(Vec::new()) };
    match (ValueReader { depth: 0, allows_scalar: false }).deserialize(document) {
        Ok(YamlValue::Mapping(entries)) => Ok(entries),
        Ok(_) => Ok(Vec::new()),
        Err(error) => Err(InvalidLine(error.location().map_or(1, |location| location.line()))),
    }
}

/// Whether a character is outside YAML's printable set.
fn is_forbidden(character: char) -> bool {
    let is_white_space = matches!(character, '\t' | '\n' | '\r' | '\u{85}');
    (character.is_control() && !is_white_space) || matches!(character, '\u{fffe}' | '\u{ffff}')
}

/// Reads the value at one place in the document. The library's own `Value` would reject a repeated key.
#[derive(Clone, Copy)]
struct ValueReader {
    depth: usize,
    allows_scalar: bool,
}

impl ValueReader {
    const fn child(self) -> Self {
        Self { depth: self.depth + 1, allows_scalar: true }
    }

    /// Converts a scalar to text, or fails if no scalar is allowed at this place.
    fn accept_scalar<E: de::Error>(self, value: impl ToString) -> Result<YamlValue, E> {
        if self.allows_scalar { Ok(YamlValue::Scalar(value.to_string())) } else { Err(E::custom("unexpected scalar")) }
    }
}

impl<'de> DeserializeSeed<'de> for ValueReader {
    type Value = YamlValue;

    fn deserialize<D: de::Deserializer<'de>>(self, deserializer: D) -> Result<YamlValue, D::Error> {
        deserializer.deserialize_any(self)
    }
}

macro_rules! visit_scalars {
    ($($method:ident($type:ty)),*) => { $(
        fn $method<E: de::Error>(self, value: $type) -> Result<YamlValue, E> {
            self.accept_scalar(value)
        }
    )* };
}

impl<'de> Visitor<'de> for ValueReader {
    type Value = YamlValue;

    fn expecting(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("a YAML value")
    }

    visit_scalars!(visit_str(&str), visit_bool(bool), visit_f64(f64));
    visit_scalars!(visit_i64(i64), visit_u64(u64), visit_i128(i128), visit_u128(u128));

    fn visit_unit<E: de::Error>(self) -> Result<YamlValue, E> {
        Ok(YamlValue::Null)
    }

    fn visit_none<E: de::Error>(self) -> Result<YamlValue, E> {
        Ok(YamlValue::Null)
    }

    /// Reads a value with a tag, such as a password that begins with `!`.
    fn visit_enum<A: EnumAccess<'de>>(self, tagged: A) -> Result<YamlValue, A::Error> {
        let (IgnoredAny, value) = tagged.variant()?;
        value.newtype_variant_seed(self)
    }

    fn visit_seq<A: SeqAccess<'de>>(self, mut list: A) -> Result<YamlValue, A::Error> {
        if self.depth == 0 {
            return Err(de::Error::custom("unexpected list"));
        }

        let mut items = Vec::new();
        while let Some(item) = list.next_element_seed(self.child())? {
            items.push(item);
        }
        Ok(YamlValue::List(items))
    }

    fn visit_map<A: MapAccess<'de>>(self, mut mapping: A) -> Result<YamlValue, A::Error> {
        let child = self.child();
        let mut entries = Vec::new();

        while let Some(key) = mapping.next_key_seed(child)? {
            let key = key.into_scalars().concat();
            let is_endpoint = child.depth == ENDPOINT_DEPTH && key == "endpoint";
            entries.push((key, mapping.next_value_seed(ValueReader { allows_scalar: !is_endpoint, ..child })?));
        }
        Ok(YamlValue::Mapping(entries))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn invalid_line(bytes: &[u8]) -> Option<usize> {
        parse(&decode(bytes)).err().map(|InvalidLine(line)| line)
    }

    /// The files are constructed. The verdicts are those of Go's yaml.v2, through `promtool check config`.
    #[test]
    fn awkward_files_get_the_verdict_of_the_parser_in_k3s() {
        let files: [(&[u8], _); 6] = [
            (b"tls-san: [\n  \"a.example\",\n  \"b.example\"\n]\n", None),
            (b"debug:\ttrue\n", None),
            (b"kubelet-arg:\n  - \"eviction-hard=memory.available<500Mi,\n  nodefs.available<10%\"\n", None),
            (b"node-label:\n-\ta=b\n", Some(2)),
            (b"debug: true\n\t# comment\nnode-name: n1\n", Some(2)),
            (b"node-name: n1\n# caf\xe9\n", Some(2)),
        ];
        for (bytes, line) in files {
            assert_eq!(invalid_line(bytes), line, "{}", bytes.escape_ascii());
        }
    }

    #[test]
    fn the_first_invalid_line_is_found() {
        for (text, line) in [
            ("", None),
            ("---\n# only a comment\n", None),
            ("debug:\ttrue\r\ndebug: false\r\n", None),
            ("debug: true\n---\nignored: [\n", None),
            ("token: !secret\nagent-token: 123456789012345678901234567890\n", None),
            ("mirrors:\n  a:\n    endpoint:\n  b:\n    endpoint: [x]\n", None),
            ("mirrors:\n  a:\n    endpoint: x\n", Some(3)),
            ("debug: true\n  token: x\n", Some(2)),
            ("debug: true\ntoken: *secret\n", Some(2)),
            ("token:x\n", Some(1)),
            ("- debug\n", Some(1)),
            ("debug: true\n\0\0", Some(2)),
        ] {
            assert_eq!(invalid_line(text.as_bytes()), line, "{text:?}");
        }
    }

    #[test]
    fn every_encoding_that_k3s_accepts_gives_the_same_entries() {
        let text = "\u{feff}node-name: n1\r\nport: 0x10\r\n";
        let utf16 = |bytes_of: fn(u16) -> [u8; 2]| text.encode_utf16().flat_map(bytes_of).collect::<Vec<_>>();
        let entry = |key: &str, value: &str| (key.to_owned(), YamlValue::Scalar(value.to_owned()));

        for bytes in [text.into(), utf16(u16::to_le_bytes), utf16(u16::to_be_bytes)] {
            assert_eq!(parse(&decode(&bytes)), Ok(vec![entry("node-name", "n1"), entry("port", "16")]));
        }
    }
}
