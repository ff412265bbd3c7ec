//! Parses durations such as `250ms` and `1h 30m`, in configuration files and on the command line.

use serde::Deserialize;
use serde::de::{Error, Unexpected, Visitor};
use std::fmt;
use std::time::Duration;

/// The longest accepted duration. A hundred years is effectively forever, yet sums and multiples of it do not overflow.
const LONGEST: Duration = Duration::from_hours(36_525 * 24);

#[derive(Debug, PartialEq, thiserror::Error)]
pub enum DurationError {
    /// The text is not a list of numbers with units.
    #[error(transparent)]
    Malformed(#[from] humantime::DurationError),
    /// The duration exceeds a hundred years.
    #[error("a duration must be at most \"100y\"")]
    TooLong,
    /// A command's argument has the unit `M`.
    #[error("`M` is ambiguous; write `{in_minutes}` for minutes, or `{in_months}` for months")]
    Ambiguous { in_minutes: String, in_months: String },
}

/// Parses a duration of at most a hundred years.
pub fn parse(text: &str) -> Result<Duration, DurationError> {
    // humantime 2.4 panics if the terms add up to exactly 2^64 seconds, so reject oversized terms first.
    let chars: Vec<char> = text.chars().collect();
    let mut terms = chars.chunk_by(|this, next| !this.is_alphabetic() || next.is_alphabetic()).map(String::from_iter);
    if terms.any(|term| parse_bounded(&term) == Err(DurationError::TooLong)) {
        return Err(DurationError::TooLong);
    }
    parse_bounded(text)
}

/// Parses a command's argument. Unlike a file, it may not have the unit `M`, which means months but looks like minutes.
pub fn parse_argument(text: &str) -> Result<Duration, DurationError> {
    let duration = parse(text)?;
    let Some(in_minutes) = with_minutes_for_months(text) else { return Ok(duration) };

    Err(DurationError::Ambiguous { in_minutes, in_months: replace_month_unit(text, "months") })
}

/// Parses a duration with `humantime`, and refuses one above a hundred years.
fn parse_bounded(text: &str) -> Result<Duration, DurationError> {
    let duration = humantime::parse_duration(text)?;
    if duration <= LONGEST { Ok(duration) } else { Err(DurationError::TooLong) }
}

/// Replaces the unit `M` (months) in `text` with `m` (minutes). Returns `None` unless `text` is a duration that uses
/// `M`.
pub fn with_minutes_for_months(text: &str) -> Option<String> {
    let corrected = replace_month_unit(text, "m");
    if corrected == text || parse(text).is_err() {
        return None;
    }
    Some(corrected)
}

fn replace_month_unit(text: &str, unit: &str) -> String {
    let chars: Vec<char> = text.chars().collect();
    let words = chars.chunk_by(|this, next| this.is_alphabetic() == next.is_alphabetic());
    words.map(|word| if word == ['M'] { unit.to_owned() } else { String::from_iter(word) }).collect()
}

/// A duration with its unit, as [`parse`] reads it.
#[derive(Clone, Copy, Debug)]
pub struct ConfigDuration(pub Duration);

impl<'de> Deserialize<'de> for ConfigDuration {
    fn deserialize<D: serde::Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        struct Text;
        impl Visitor<'_> for Text {
            type Value = ConfigDuration;
            fn expecting(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
                f.write_str("a duration with its unit, such as \"250ms\", \"60s\" or \"30m\"")
            }
            fn visit_str<E: Error>(self, text: &str) -> Result<ConfigDuration, E> {
                parse(text).map(ConfigDuration).map_err(|error| match error {
                    DurationError::TooLong => E::custom(format!("`{text}` is too long: {error}")),
                    DurationError::Malformed(_) | DurationError::Ambiguous { .. } => {
                        E::invalid_value(Unexpected::Str(text), &self)
                    }
                })
            }
        }
        deserializer.deserialize_str(Text)
    }
}

/// Formats a duration, rounded down for reading: `120 ms`, `4 s`, `12 min`, `3 h 5 min`.
pub fn human_duration(duration: Duration) -> String {
    match duration.as_secs() {
        0 => format!("{} ms", duration.as_millis()),
        seconds @ 1..120 => format!("{seconds} s"),
        seconds @ 120..7200 => format!("{} min", seconds / 60),
        seconds => format!("{} h {} min", seconds / 3600, seconds % 3600 / 60),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn duration_terms_are_summed_and_limited_to_a_hundred_years() {
        assert_eq!(parse("1h 30m1.5 s"), Ok(Duration::from_millis(5_401_500)));
        assert_eq!(parse("50y 50y"), Ok(LONGEST));
        assert_eq!(parse("50y 50y 1ns"), Err(DurationError::TooLong));
        for text in ["", "60", "5s0", "1h soon"] {
            assert!(matches!(parse(text), Err(DurationError::Malformed(_))), "{text}");
        }
    }

    #[test]
    fn only_a_bare_m_is_taken_for_mistyped_minutes() {
        assert_eq!(with_minutes_for_months("30M").as_deref(), Some("30m"));
        assert_eq!(with_minutes_for_months("1h 5 M").as_deref(), Some("1h 5 m"));
        for text in ["30m", "2months", "64MiB", "M"] {
            assert_eq!(with_minutes_for_months(text), None, "{text}");
        }
    }

    #[test]
    fn an_argument_must_spell_out_months_but_a_file_need_not() {
        let refusal = parse_argument("1h30M").unwrap_err().to_string();
        assert_eq!(refusal, "`M` is ambiguous; write `1h30m` for minutes, or `1h30months` for months");
        assert_eq!(parse_argument("30m"), Ok(Duration::from_mins(30)));
        assert_eq!(parse_argument("30months").unwrap(), parse("30M").unwrap());
    }

    #[test]
    fn a_duration_whose_sum_overflows_is_refused() {
        for text in [
            "1.9s18446744073709551614.1s",
            "18446744073709551615s 1000ms",
            "18 446 744 073 709 551 615 s 1000000µs",
            "9223372036854775807.5s 9223372036854775808.5s",
        ] {
            assert_eq!(parse(text), Err(DurationError::TooLong), "{text}");
        }
    }
}
