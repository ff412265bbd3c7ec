//! Turns a saved log around if its newest line comes first, as from `journalctl -r`.
//!
//! The lines' times vote on the direction. Sorting by them would not work: dates are localised, k3s and its components
//! may log in different time zones, and many lines share one second.

use regex::bytes::Regex;
use std::collections::BTreeMap;
use std::io::{self, BufRead, Cursor, Read as _};
use std::sync::LazyLock;

/// How many bytes are read to find the direction.
const MAX_UNDECIDED_BYTES: u64 = 1024 * 1024;
/// How many bytes of a reversed log are kept. The rest is older.
const MAX_REVERSED_BYTES: u64 = 32 * 1024 * 1024;
/// A lead of this many votes decides.
const DECISIVE_LEAD: i32 = 16;

/// A time of day after the digits of its date, a journal entry's time, or the seconds of `short-monotonic` or
/// `short-unix`.
static TIMESTAMP_PATTERN: LazyLock<Regex> = LazyLock::new(|| {
    let pattern = concat!(
        r"(?-u)(?<date>[0-9-]*)[ T](?<clock>[0-9]{2}:[0-9]{2}:[0-9]{2}(?:\.[0-9]+)?)",
        r#"|__REALTIME_TIMESTAMP" ?: ?"(?<micros>[0-9]+)|^\[? *(?<seconds>[0-9]+\.[0-9]{6})\b"#
    );
    Regex::new(pattern).expect("a fixed, valid pattern")
});

#[derive(Default)]
struct DirectionVotes {
    /// The last time at each position in a line, for each date. Only times of the same date are compared.
    last_times: BTreeMap<(usize, Vec<u8>), f64>,
    /// Steps forward in time, less the steps back.
    forward_lead: i32,
}

impl DirectionVotes {
    /// Votes by whether the time in `line` is later or earlier than the last one. journalctl's time decides, unless it
    /// equals the last one. Then the program's own time does.
    fn count_line(&mut self, line: &[u8]) {
        let mut vote = 0;
        for (position, found) in TIMESTAMP_PATTERN.captures_iter(line).take(2).enumerate() {
            let text = ["clock", "micros", "seconds"].into_iter().find_map(|name| found.name(name));
            let text = text.map(|text| String::from_utf8_lossy(text.as_bytes()).replace(':', ""));
            let Some(time) = text.and_then(|text| text.parse::<f64>().ok()) else { continue };
            let date = found.name("date").map(|date| date.as_bytes().to_vec()).unwrap_or_default();

            let last = self.last_times.insert((position, date), time);
            if vote == 0
                && let Some(last) = last
            {
                vote = i32::from(time > last) - i32::from(time < last);
            }
        }
        self.forward_lead += vote;
    }
}

/// The log with its oldest line first. One that is in that order already is passed through. The direction is judged
/// from the timestamps of its first lines.
pub fn oldest_first(input: impl BufRead) -> io::Result<impl BufRead> {
    let mut input = input.take(MAX_UNDECIDED_BYTES);
    let mut head = Vec::new();
    let mut votes = DirectionVotes::default();

    while votes.forward_lead.abs() < DECISIVE_LEAD {
        let start = head.len();
        if input.read_until(b'\n', &mut head)? == 0 {
            break;
        }
        votes.count_line(&head[start..]);
    }

    if votes.forward_lead >= 0 {
        input.set_limit(u64::MAX);
        return Ok(Cursor::new(head).chain(input));
    }

    input.set_limit(MAX_REVERSED_BYTES);
    input.read_to_end(&mut head)?;
    Ok(Cursor::new(reverse_entries(&head)).chain(input))
}

/// Reverses the entries. The lines of one entry, which are indented or close a JSON object, keep their order.
fn reverse_entries(log: &[u8]) -> Vec<u8> {
    let indent = |line: &[u8]| line.iter().take_while(|byte| matches!(byte, b' ' | b'\t')).count();
    let lines: Vec<_> = log.split(|byte| *byte == b'\n').filter(|line| !line.trim_ascii().is_empty()).collect();
    let margin = lines.first().map_or(0, |line| indent(line));

    let entries = lines.chunk_by(|_, next| indent(next) > margin || next.trim_ascii() == b"}");
    entries.rev().flatten().copied().collect::<Vec<_>>().join(&b'\n')
}

#[cfg(test)]
mod tests {
    use super::*;

    fn ordered(entries: &[&str]) -> String {
        io::read_to_string(oldest_first(entries.join("\n").as_bytes()).unwrap()).unwrap()
    }

    #[test]
    fn a_log_is_read_oldest_first_in_either_direction() {
        for entries in [
            ["Jan 02 03:04:05 n k3s[8]: a", "Jan 02 03:04:06 n k3s[8]: b\n    more", "Jan 03 01:00:00 n k3s[8]: c"],
            ["Jan 02 03:04:05 n k3s[8]: E0102 03:04:05.1 a", "Jan 02 03:04:05 n k3s[8]: I0102 03:04:05.2 b", "c"],
            [r#"time="2026-01-02T03:04:05Z" a"#, "E0102 09:04:05.1 b", r#"time="2026-01-02T03:04:06Z" c"#],
            ["[    9.000000] n k3s[8]: a", "[   10.000000] n k3s[8]: b", "-- Boot 1 --"],
            ["{\n\t\"__REALTIME_TIMESTAMP\" : \"9\"\n}", "{\n\t\"__REALTIME_TIMESTAMP\" : \"10\"\n}", "{}"],
        ] {
            let [first, second, third] = entries;
            assert_eq!(ordered(&entries), entries.join("\n"));
            assert_eq!(ordered(&[third, second, first]), entries.join("\n"));
        }
    }

    #[test]
    fn midnight_does_not_turn_a_log_around() {
        let entries = ["Jan 02 23:59:59 n k3s[8]: a", "Jan 03 00:00:01 n k3s[8]: b"];
        assert_eq!(ordered(&entries), entries.join("\n"));
    }
}
