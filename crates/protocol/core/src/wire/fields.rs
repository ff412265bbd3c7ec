//! Validation of individual protobuf fields.

use crate::protocol::statement::DecodeError;
use crate::protocol::types::NameError;
use std::time::Duration;

/// Returns the value of a field that must be present.
pub(super) fn required<T>(value: Option<T>, field: &'static str) -> Result<T, DecodeError> {
    value.ok_or(DecodeError::Missing(field))
}

/// Parses a fixed-length byte field.
pub(super) fn parse_bytes<T>(
    value: &[u8],
    field: &'static str,
    from_slice: fn(&[u8]) -> Option<T>,
) -> Result<T, DecodeError> {
    if value.is_empty() {
        return Err(DecodeError::Missing(field));
    }
    from_slice(value).ok_or(DecodeError::OutOfRange(field))
}

/// Parses a name and checks its syntax.
pub(super) fn parse_name<T>(
    value: &str,
    field: &'static str,
    new: fn(&str) -> Result<T, NameError>,
) -> Result<T, DecodeError> {
    if value.is_empty() {
        return Err(DecodeError::Missing(field));
    }
    new(value).map_err(|_| DecodeError::OutOfRange(field))
}

/// Parses an enum that is encoded as a string.
pub(super) fn parse_enum<T>(
    value: &str,
    field: &'static str,
    from_word: fn(&str) -> Option<T>,
) -> Result<T, DecodeError> {
    if value.is_empty() {
        return Err(DecodeError::Missing(field));
    }
    from_word(value).ok_or(DecodeError::OutOfRange(field))
}

/// Rejects a list with more than `max` entries.
pub(super) fn check_list_length<T>(list: Vec<T>, field: &'static str, max: usize) -> Result<Vec<T>, DecodeError> {
    let len = list.len();
    if len > max { Err(DecodeError::TooMany { field, len, max }) } else { Ok(list) }
}

/// Converts a list of at most `max` messages.
pub(super) fn parse_list<M, T: TryFrom<M, Error = DecodeError>>(
    messages: Vec<M>,
    field: &'static str,
    max: usize,
) -> Result<Vec<T>, DecodeError> {
    check_list_length(messages, field, max)?.into_iter().map(T::try_from).collect()
}

/// Rejects text longer than `max` bytes.
pub(super) fn check_text_length(value: String, field: &'static str, max: usize) -> Result<String, DecodeError> {
    if value.len() > max { Err(DecodeError::OutOfRange(field)) } else { Ok(value) }
}

/// Truncates text to at most `max` bytes, at a character boundary.
pub(super) fn truncate(text: &str, max: usize) -> String {
    text[..text.floor_char_boundary(max)].to_owned()
}

/// Nanoseconds of a duration, at most `u64::MAX` (584 years).
pub(super) fn saturating_nanos(duration: Duration) -> u64 {
    u64::try_from(duration.as_nanos()).unwrap_or(u64::MAX)
}
