//! A sentence whose numbers are still values, so that several agents' readings can be merged before it is written.

use serde::{Deserialize, Serialize};
use std::fmt;
use std::time::Duration;
use zeta_bft_settings::duration::human_duration;
use zeta_bft_untrusted as untrusted;

/// The most parts that a published sentence keeps. The longest real warning has about half as many.
const MAX_PARTS: usize = 32;

/// Joins texts, [`Figure`]s and other sentences: `sentence!["it has ", Figure::Bytes(free), " free"]`.
#[macro_export]
macro_rules! sentence {
    ($($part:expr),+ $(,)?) => { $crate::sentence::Sentence::default()$(.followed_by($part))+ };
}

/// A measurement, on which correct agents may differ.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum Figure {
    Count(u64),
    Bytes(u64),
    /// Shown as a percentage.
    Permille(u64),
    Seconds(u64),
}

impl fmt::Display for Figure {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match *self {
            Self::Count(count) => write!(f, "{count}"),
            Self::Bytes(bytes) => {
                let units = [("TiB", 40), ("GiB", 30), ("MiB", 20)];
                let (unit, bits) = units.into_iter().find(|(_, bits)| bytes >> bits > 0).unwrap_or(("KiB", 10));
                write!(f, "{:.1} {unit}", bytes as f64 / (1_u64 << bits) as f64)
            }
            Self::Permille(permille) => write!(f, "{}.{}%", permille / 10, permille % 10),
            Self::Seconds(seconds) => f.write_str(&human_duration(Duration::from_secs(seconds))),
        }
    }
}

#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(untagged)]
enum SentencePart {
    Words(String),
    Figure(Figure),
}

/// A text whose numbers are still values, so that several agents' readings can be merged before it is shown.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(from = "StoredSentence", into = "StoredSentence")]
pub struct Sentence(Vec<SentencePart>);

impl Sentence {
    #[must_use]
    pub fn followed_by(mut self, more: impl Into<Self>) -> Self {
        for part in more.into().0 {
            match (self.0.last_mut(), part) {
                (Some(SentencePart::Words(last)), SentencePart::Words(words)) => last.push_str(&words),
                (_, part) => self.0.push(part),
            }
        }
        self
    }

    /// Whether two sentences differ only in the values of their figures.
    pub fn has_same_words(&self, other: &Self) -> bool {
        let is_alike = |pair: (&SentencePart, &SentencePart)| match pair {
            (SentencePart::Figure(one), SentencePart::Figure(other)) => {
                std::mem::discriminant(one) == std::mem::discriminant(other)
            }
            (one, other) => one == other,
        };
        self.0.len() == other.0.len() && self.0.iter().zip(&other.0).all(is_alike)
    }

    /// Takes the median of each figure. All `sentences` must have the same words. Two have no middle value, so the
    /// first is returned.
    pub fn median(sentences: &[&Self]) -> Self {
        if let [first, _] = sentences {
            return (*first).clone();
        }

        let median_part = |position: usize| {
            let mut parts: Vec<_> = sentences.iter().filter_map(|sentence| sentence.0.get(position)).collect();
            parts.sort();
            parts.get(parts.len() / 2).copied().cloned()
        };
        Self((0..).map_while(median_part).collect())
    }

    /// Limits the size and masks the words, for a sentence that is published or was read from a file.
    pub fn sanitise(&mut self) {
        self.0.truncate(MAX_PARTS);
        for part in &mut self.0 {
            let SentencePart::Words(words) = part else { continue };

            // Keep the spaces next to a figure.
            let before = if words.starts_with(' ') { " " } else { "" };
            let after = if words.ends_with(' ') { " " } else { "" };
            *words = format!("{before}{}{after}", untrusted::safe_line(words));
        }
    }

    /// The sentence as one line that is safe to show.
    pub fn to_safe_line(&self) -> String {
        untrusted::safe_line(&self.to_string())
    }
}

impl fmt::Display for Sentence {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.0.iter().try_for_each(|part| match part {
            SentencePart::Words(words) => f.write_str(words),
            SentencePart::Figure(figure) => write!(f, "{figure}"),
        })
    }
}

impl From<String> for Sentence {
    fn from(words: String) -> Self {
        Self(vec![SentencePart::Words(words)])
    }
}

impl From<&str> for Sentence {
    fn from(words: &str) -> Self {
        words.to_owned().into()
    }
}

impl From<Figure> for Sentence {
    fn from(figure: Figure) -> Self {
        Self(vec![SentencePart::Figure(figure)])
    }
}

/// A sentence in a file. A reader that cannot use `parts` takes `text`.
#[derive(Serialize, Deserialize)]
struct StoredSentence {
    text: String,
    /// Untyped, so that a newer version's kind of figure does not make the whole file invalid.
    #[serde(default)]
    parts: serde_json::Value,
}

impl From<Sentence> for StoredSentence {
    fn from(sentence: Sentence) -> Self {
        Self { text: sentence.to_safe_line(), parts: serde_json::json!(sentence.0) }
    }
}

impl From<StoredSentence> for Sentence {
    fn from(StoredSentence { text, parts }: StoredSentence) -> Self {
        match serde_json::from_value(parts) {
            Ok(parts) => Self(parts),
            Err(_) => text.into(),
        }
    }
}
