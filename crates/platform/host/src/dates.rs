//! Converts between Unix time and RFC 3339.

/// Seconds of Unix time as RFC 3339.
pub fn rfc3339_s(seconds: u64) -> String {
    rfc3339_ms(seconds.saturating_mul(1000))
}

/// Formats Unix milliseconds as an RFC 3339 time. Falls back to the plain number for a time beyond the year 9999.
pub fn rfc3339_ms(milliseconds: u64) -> String {
    i64::try_from(milliseconds)
        .ok()
        .and_then(|ms| jiff::Timestamp::from_millisecond(ms).ok())
        .map_or_else(|| milliseconds.to_string(), |at| at.to_string())
}

/// An RFC 3339 time as Unix milliseconds.
pub fn unix_ms(time: &str) -> Option<u64> {
    time.parse::<jiff::Timestamp>().ok()?.as_millisecond().try_into().ok()
}
