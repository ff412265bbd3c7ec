//! What each persona did on one wrapper, by the hour, for the daily digest. It is in `day.json` beside the wrapper's socket.
//!
//! Only the page unit's user and root can read another user's file. The wrapper's user can write it, so both ends mask its text.

use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;
use zeta_bft_core::protocol::types::PersonaId;
use zeta_bft_host::paths::Paths;
use zeta_bft_host::polled::PolledFile;
use zeta_bft_untrusted as untrusted;

const HOUR_MS: u64 = 3_600_000;
/// A day and a digest's retries. Only hours with a tick count, so a late digest still has those before a shutdown.
const KEPT_HOURS: usize = 32;
/// With guard posts, a wrapper also runs other personas.
const KEPT_PERSONAS: usize = 16;
pub const MAX_BYTES: u64 = 80 * 1024;

#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Days(BTreeMap<String, Day>);

#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
struct Day {
    /// By hours since 1970.
    hours: BTreeMap<u64, Counts>,
    report: Option<Report>,
}

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct Counts {
    pub good: u64,
    pub failed: u64,
    pub tokens: u64,
    /// Millionths of a US dollar.
    pub cost_micros: u64,
}

impl Counts {
    #[must_use]
    pub const fn plus(self, other: Self) -> Self {
        Self {
            good: self.good.saturating_add(other.good),
            failed: self.failed.saturating_add(other.failed),
            tokens: self.tokens.saturating_add(other.tokens),
            cost_micros: self.cost_micros.saturating_add(other.cost_micros),
        }
    }
}

/// A model's answer to the node's brief.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Report {
    /// Unix milliseconds.
    pub at_ms: u64,
    text: String,
}

impl Report {
    /// Keeps the start of `answer`, with secrets masked. `None` if it is blank.
    pub fn new(at_ms: u64, answer: &str) -> Option<Self> {
        Some(Self { at_ms, text: untrusted::line(answer) }).filter(|report| !report.text.is_empty())
    }

    pub fn text(&self) -> &str {
        &self.text
    }
}

pub fn file(paths: &Paths, member: &PersonaId) -> PolledFile<Days> {
    PolledFile::new(paths.wrapper_socket(member).with_file_name("day.json"), MAX_BYTES)
}

impl Days {
    /// Adds a tick that ended at `at_ms`. Without a `report`, the last one stays.
    pub fn add(&mut self, persona: &str, at_ms: u64, tick: Counts, report: Option<Report>) {
        let day = self.0.entry(persona.to_owned()).or_default();
        let hour = at_ms / HOUR_MS;
        // Later hours were counted before the clock was set back.
        day.hours.retain(|other, _| *other <= hour);

        let counts = day.hours.entry(hour).or_default();
        *counts = counts.plus(tick);
        day.report = report.or(day.report.take());
        if day.hours.len() > KEPT_HOURS {
            day.hours.pop_first();
        }

        let others = self.0.iter().filter(|(name, _)| *name != persona);
        let longest_idle = others.min_by_key(|(_, day)| day.hours.keys().next_back()).map(|(name, _)| name.clone());
        if let Some(name) = longest_idle.filter(|_| self.0.len() > KEPT_PERSONAS) {
            self.0.remove(&name);
        }
    }

    /// The persona's counts from the start of the hour of `from_ms`.
    pub fn counts(&self, persona: &str, from_ms: u64) -> Counts {
        let hours = self.0.get(persona).into_iter().flat_map(|day| day.hours.range(from_ms / HOUR_MS..));
        hours.fold(Counts::default(), |sum, (_, counts)| sum.plus(*counts))
    }

    pub fn report(&self, persona: &str) -> Option<Report> {
        let stored = self.0.get(persona)?.report.as_ref()?;
        Report::new(stored.at_ms, &stored.text)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const GOOD: Counts = Counts { good: 1, failed: 0, tokens: 100, cost_micros: 7 };
    const FAILED: Counts = Counts { good: 0, failed: 1, tokens: 0, cost_micros: 0 };

    #[test]
    fn ticks_are_counted_by_the_hour_and_a_failed_one_keeps_the_report() {
        let mut days = Days::default();
        days.add("otto", HOUR_MS - 1, GOOD, Report::new(1, "early"));
        days.add("otto", HOUR_MS, GOOD, Report::new(2, "late"));
        days.add("otto", 100 * HOUR_MS, FAILED, Report::new(3, " \n"));

        assert_eq!(days.counts("otto", HOUR_MS + 5), GOOD.plus(FAILED));
        assert_eq!(days.counts("lior", 0), Counts::default());
        assert_eq!(days.report("otto"), Report::new(2, "late"));
    }

    #[test]
    fn hours_from_a_clock_that_was_ahead_are_dropped() {
        let mut days = Days::default();
        days.add("otto", 9000 * HOUR_MS, FAILED, None);
        days.add("otto", HOUR_MS, GOOD, None);
        assert_eq!(days.counts("otto", 0), GOOD);
    }

    #[test]
    fn a_report_that_the_persona_wrote_into_the_file_is_masked_and_cut() {
        let text = format!("K3S_TOKEN=s3cret\n{}", "x ".repeat(900));
        let forged = serde_json::json!({ "otto": { "report": { "at_ms": 1, "text": text } } });
        let report = serde_json::from_value::<Days>(forged).unwrap().report("otto").unwrap();

        assert_eq!(report.text().chars().count(), 300);
        assert!(!report.text().contains("s3cret") && !report.text().contains('\n'), "{report:?}");
    }

    #[test]
    fn the_fullest_file_is_within_its_limit() {
        let hour = Counts { good: 3600, failed: 3600, tokens: 9_000_000_000, cost_micros: 9_000_000_000 };
        let mut days = Days::default();
        for (persona, at) in (0..40).flat_map(|persona| (500_000..500_100).map(move |at| (persona, at))) {
            days.add(&format!("{persona:a>32}"), at * HOUR_MS, hour, Report::new(u64::MAX, &"🔥".repeat(999)));
        }

        assert!(serde_json::to_vec(&days).unwrap().len() as u64 <= MAX_BYTES);
        assert_eq!(days.counts(&format!("{:a>32}", 39), 0).good, 32 * 3600);
    }
}
