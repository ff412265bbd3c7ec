//! A subject's *own text*: what it has printed or logged, and whatever can repeat that, such as a repair step's output,
//! a runbook's question or a model's answer.
//!
//! [`OwnText`] implements neither `Display` nor `Serialize`, so code that shows or publishes it must name a
//! [`TextReader`]. Signed receipts and protobuf messages keep their strings. The functions that hand them out take a
//! reader instead.

use serde::Deserialize;
use std::collections::BTreeSet;
use std::fmt;

/// Who gets a text. This decides whose own text it may contain.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum TextReader {
    /// Root, or a page.
    Operator,
    /// A user or a persona's model that may read the text of only these subjects.
    Only(BTreeSet<String>),
    /// Any local user, the status page or another node.
    Anyone,
}

impl TextReader {
    pub fn only<'a>(subjects: impl IntoIterator<Item = &'a str>) -> Self {
        Self::Only(subjects.into_iter().map(str::to_owned).collect())
    }

    pub fn may_read(&self, subject: &str) -> bool {
        match self {
            Self::Operator => true,
            Self::Only(subjects) => subjects.contains(subject),
            Self::Anyone => false,
        }
    }
}

/// What stands in place of the own text of `subject`.
pub fn hidden(subject: &str) -> String {
    format!("[hidden; to see it, run: sudo zeta-bft explain {subject}]")
}

/// A subject's own text, which may be empty.
#[derive(Clone, Default, PartialEq, Eq, Hash, Deserialize)]
#[serde(transparent)]
pub struct OwnText(String);

impl OwnText {
    /// The text if `reader` may read that of `subject`, or else [`hidden`]. An empty text stays empty.
    pub fn for_reader(&self, reader: &TextReader, subject: &str) -> String {
        if self.is_empty() || reader.may_read(subject) { self.0.clone() } else { hidden(subject) }
    }

    pub fn is_empty(&self) -> bool {
        self.0.is_empty()
    }

    /// For `#[serde(serialize_with)]`, in a message that only [`TextReader::Operator`] gets.
    pub(crate) fn serialize_for_operator<S: serde::Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        serializer.serialize_str(&self.0)
    }
}

impl From<String> for OwnText {
    fn from(text: String) -> Self {
        Self(text)
    }
}

impl From<&str> for OwnText {
    fn from(text: &str) -> Self {
        Self(text.to_owned())
    }
}

/// Shows only the length, because a log line names no reader.
impl fmt::Debug for OwnText {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "OwnText({} bytes)", self.0.len())
    }
}
