//! Parses the time at which a vendor accepts requests again. Examples: `resets 3am (Europe/Berlin)`,
//! `try again in 2 hours 5 minutes`, `retry-after: 30`, `reset at 1719500000`, `until 2026-01-05T10:30:00Z`.
//!
//! * A time of day means its next occurrence, in the zone that the text names, or else in the zone of the `now`
//!   argument. If the named zone is unknown, no time is returned.
//! * A time within the last minute is treated as now. An earlier time, or one more than [`FURTHEST`] ahead, is ignored.

use super::pattern::Pattern;
use jiff::ZonedDateTime;
use jiff::civil::{Date, Time, Weekday};
use jiff::fmt::strtime;
use jiff::tz::{Offset, TimeZone};
use regex::Captures;
use std::time::Duration;

/// Reset times further ahead than this are ignored. The limit is long enough for a monthly quota.
const FURTHEST: Duration = Duration::from_secs(35 * 24 * 3600);
/// A reset time less than this many seconds ago counts as now, because CLIs print times without seconds.
const CURRENT_MINUTE: i64 = 60;

/// A phrase that introduces a time, such as "try again at". If the group `bare` matches, a plain number of seconds may
/// follow.
static CUE: Pattern = Pattern::new(
    r#"(?u)(?P<bare>\bretry[ _-]?after(?:[ _-]?seconds)?\b|\bresets_in_seconds\b)|\bresets?(?:[ _](?:at|in|on|after))?\b|\bresets?_?at\b|\b(?:try|retry|retrying|available|retry again|try it)(?: again)?[ ](?:at|in|after|on)\b|\bretry_?delay\b|\bagain (?:at|in|after|on)\b|\b(?:resumes?|regain access) (?:at|in|on)\b|\brenews? (?:at|in|on)\b|\buntil\b|\blimit reached\|"#,
);
static FILLER: Pattern = Pattern::new(r#"(?u)^(?:[\s"'`:=,|~∙·*>]+|(?:at|in|on|about|approximately|around)\b)*"#);
static RFC_3339: Pattern =
    Pattern::new(r"(?u-i)^\d{4}-\d{2}-\d{2}[Tt ]\d{2}:\d{2}:\d{2}(?:\.\d{1,9})?[ ]?(?:[Zz]|UTC|[+-]\d{2}:?\d{2})");
static UNIX: Pattern = Pattern::new(r"(?u-i)^(\d{10})(\d{3})?(?:\.\d+)?(?:\D|$)");
static SPAN: Pattern = Pattern::new(
    r"(?u)^(?:and[ ])?[ ]*(\d{1,9}(?:\.\d{1,9})?|an?)[ ]*(milliseconds?|millis|ms|seconds?|secs?|s|minutes?|mins?|m|hours?|hrs?|h|days?|d|weeks?|w)(?:[^a-zA-Z]|$)",
);
static SECONDS: Pattern = Pattern::new(r"(?u-i)^(\d{1,7})(?:\D|$)");
static WEEKDAY: Pattern = Pattern::new(r"(?u)^(mon|tue|wed|thu|fri|sat|sun)(?:day|s|sday|nesday|rs|rsday|ur|urday)?\b");
static DATE: Pattern = Pattern::new(
    r"(?u)^(jan|feb|mar|apr|may|jun|jul|aug|sep|oct|nov|dec)[a-z]*\.?[ ]+(\d{1,2})(?:st|nd|rd|th)?(?:,?[ ]+(\d{4}))?\b",
);
static TIME: Pattern =
    Pattern::new(r"(?u)^(?:(\d{1,2})(?::(\d{2}))?(?::\d{2})?[ ]?([ap])\.?m\b\.?|(\d{1,2}):(\d{2})(?::\d{2})?(?:\b|$))");
static ZONE: Pattern = Pattern::new(r"(?u-i)^[ ]*(?:\(([A-Za-z_]+(?:/[A-Za-z_+-]+)*)\)|((?-i:[A-Z]{2,5})|Z)\b)");

/// Parses from an error line the time at which the vendor will accept requests again, in Unix seconds.
pub fn parse_resume_time(line: &str, now: &ZonedDateTime) -> Option<u64> {
    CUE.regex().captures_iter(line).take(8).find_map(|cue| {
        // The time follows a cue such as "try again", after any punctuation and filler words.
        let after_cue = &line[cue.get(0)?.end()..];
        let filler_length = FILLER.regex().find(after_cue).map_or(0, |filler| filler.end());
        let allows_bare_seconds = cue.name("bare").is_some();

        let resume_at = parse_unix_time(&after_cue[filler_length..], allows_bare_seconds, now)?;
        validate_resume_time(resume_at, now)
    })
}

/// Validates `at`, the Unix time in seconds at which a vendor says its quota resets. A time within the last minute
/// becomes `now`. Returns `None` for an earlier time, or one more than [`FURTHEST`] ahead.
pub(super) fn validate_resume_time(at: i64, now: &ZonedDateTime) -> Option<u64> {
    let now = now.timestamp().as_second();
    let wait = at.checked_sub(now)?;
    if wait <= -CURRENT_MINUTE || wait.unsigned_abs() > FURTHEST.as_secs() {
        return None;
    }
    u64::try_from(at.max(now)).ok()
}

/// Parses the timestamp, duration or calendar time at the start of `text`, and converts it to Unix seconds. With
/// `bare_seconds`, a plain number is a wait in seconds.
fn parse_unix_time(text: &str, bare_seconds: bool, now: &ZonedDateTime) -> Option<i64> {
    if let Some(found) = RFC_3339.regex().find(text) {
        let written = found.as_str().replace("UTC", "Z").replace("Z ", "Z").replace(" Z", "Z").replace(" +", "+");
        return written.parse::<jiff::Timestamp>().ok().map(jiff::Timestamp::as_second);
    }
    if let Some(seconds) = UNIX.first_capture(text) {
        return seconds.parse().ok();
    }
    if let Some(wait) = parse_duration_seconds(text) {
        return now.timestamp().as_second().checked_add(wait);
    }
    if let Some(at) = parse_calendar_time(text, now) {
        return Some(at);
    }

    if !bare_seconds {
        return None;
    }
    let seconds = SECONDS.first_capture(text)?.parse::<i64>().ok()?;
    now.timestamp().as_second().checked_add(seconds)
}

/// Parses `2 hours 5 minutes`, `1m30.5s` or `2h10m5s` as seconds, rounded up.
fn parse_duration_seconds(mut text: &str) -> Option<i64> {
    let mut seconds = 0.0_f64;
    let mut found = false;
    while let Some(part) = SPAN.regex().captures(text) {
        let number = match part.get(1)?.as_str() {
            "a" | "an" | "A" | "An" => 1.0,
            digits => digits.parse().ok()?,
        };
        let unit_seconds = match part[2].to_ascii_lowercase() {
            unit if unit == "ms" || unit.starts_with("mil") => 0.001,
            unit if unit.starts_with('s') => 1.0,
            unit if unit.starts_with('m') => 60.0,
            unit if unit.starts_with('h') => 3600.0,
            unit if unit.starts_with('d') => 86_400.0,
            _ => 604_800.0,
        };
        seconds += number * unit_seconds;
        found = true;
        text = text[part.get(2)?.end()..].trim_start_matches([' ', ',']);
    }
    // Capping the value is harmless: the cap is far above `FURTHEST`, so the caller rejects such a value anyway.
    #[allow(clippy::cast_possible_truncation)]
    found.then(|| seconds.ceil().min(1e12) as i64)
}

/// Parses `3pm`, `Oct 9 at 5pm`, `Monday, 15:30 UTC` or `tomorrow at 3 am (Europe/Berlin)`, and returns its next
/// occurrence in Unix seconds.
fn parse_calendar_time(text: &str, now: &ZonedDateTime) -> Option<i64> {
    enum Day {
        Any,
        Tomorrow,
        Week(Weekday),
        Date(i8, i8, Option<i16>),
    }

    let mut rest = text;
    let mut day = Day::Any;
    if let Some((word, after)) = rest.split_at_checked("tomorrow".len())
        && word.eq_ignore_ascii_case("tomorrow")
    {
        day = Day::Tomorrow;
        rest = after;
    } else if let Some(found) = WEEKDAY.regex().captures(rest) {
        day = Day::Week(strtime::parse("%a", &found[1]).ok()?.weekday()?);
        rest = &rest[found.get(0)?.end()..];
    }

    rest = rest.trim_start_matches([' ', ',']);
    if let Some(found) = DATE.regex().captures(rest) {
        let year = found.get(3).map(|year| year.as_str().parse()).transpose().ok()?;
        let month = strtime::parse("%b", &found[1]).ok()?.month()?;
        day = Day::Date(month, found.get(2)?.as_str().parse().ok()?, year);
        rest = &rest[found.get(0)?.end()..];
    } else if let Some((date, after)) = rest.split_once(' ')
        && let Ok(date) = Date::strptime("%F", date)
    {
        day = Day::Date(date.month(), date.day(), Some(date.year()));
        rest = after;
    }

    rest = rest.trim_start_matches([' ', ',']);
    rest = rest.strip_prefix("at ").unwrap_or(rest);
    let time = match TIME.regex().captures(rest) {
        Some(found) => {
            rest = &rest[found.get(0)?.end()..];
            parse_time_of_day(&found)?
        }
        None if matches!(day, Day::Any) => return None,
        None => Time::midnight(),
    };

    let zone = match ZONE.first_capture(rest) {
        Some(name) => parse_time_zone(name)?,
        None => now.time_zone().clone(),
    };
    let today = now.with_time_zone(zone.clone()).date();
    let time_on = |date: Date| zone.to_zoned_datetime(date.to_datetime(time)).ok();
    let is_upcoming = |at: &ZonedDateTime| at.timestamp().as_second() + CURRENT_MINUTE > now.timestamp().as_second();

    let at = match day {
        Day::Any => time_on(today).filter(is_upcoming).or_else(|| time_on(today.tomorrow().ok()?)),
        Day::Tomorrow => time_on(today.tomorrow().ok()?),
        Day::Week(weekday) => {
            let time_today = if today.weekday() == weekday { time_on(today) } else { None };
            time_today.filter(is_upcoming).or_else(|| time_on(today.nth_weekday(1, weekday).ok()?))
        }
        Day::Date(month, day, Some(year)) => time_on(Date::new(year, month, day).ok()?),
        Day::Date(month, day, None) => {
            let in_year = |year| Date::new(year, month, day).ok().and_then(time_on);
            in_year(today.year()).filter(is_upcoming).or_else(|| in_year(today.year() + 1))
        }
    }?;
    Some(at.timestamp().as_second())
}

/// Converts a match of [`TIME`]. Groups 1 to 3 hold a 12-hour time, and groups 4 and 5 a 24-hour time.
fn parse_time_of_day(found: &Captures<'_>) -> Option<Time> {
    let number = |group: usize| found.get(group)?.as_str().parse::<i8>().ok();
    let Some(half_of_day) = found.get(3) else { return Time::new(number(4)?, number(5)?, 0, 0).ok() };

    let hour = number(1)?;
    let minute = if found.get(2).is_some() { number(2)? } else { 0 };
    if !(1..=12).contains(&hour) {
        return None;
    }

    let offset = if half_of_day.as_str().eq_ignore_ascii_case("p") { 12 } else { 0 };
    Time::new(hour % 12 + offset, minute, 0, 0).ok()
}

/// Parses a time zone: an IANA name, or one of the abbreviations that vendors use.
fn parse_time_zone(name: &str) -> Option<TimeZone> {
    let hours = match name {
        "UTC" | "GMT" | "Z" => 0,
        "BST" | "CET" => 1,
        "CEST" => 2,
        "EDT" => -4,
        "EST" | "CDT" => -5,
        "CST" | "MDT" => -6,
        "MST" | "PDT" => -7,
        "PST" => -8,
        name => return TimeZone::get(name).ok(),
    };
    Some(TimeZone::fixed(Offset::from_hours(hours).ok()?))
}
