//! Converts between Unix time and RFC 3339.

/// Formats Unix seconds as an RFC 3339 time.
pub fn rfc3339_s(seconds: u64) -> String {
    rfc3339_ms(seconds.saturating_mul(1000))
}

/// Formats Unix milliseconds as an RFC 3339 time. Falls back to the plain number for a time beyond the year 9999.
pub fn rfc3339_ms(milliseconds: u64) -> String {
    if let Ok(signed) = i64::try_from(milliseconds)
        && let Ok(time) = jiff::Timestamp::from_millisecond(signed)
    {
        time.to_string()
    } else {
        milliseconds.to_string()
    }
}

/// Parses an RFC 3339 time into Unix milliseconds.
pub fn parse_unix_ms(time: &str) -> Option<u64> {
    time.parse::<jiff::Timestamp>().ok()?.as_millisecond().try_into().ok()
}
