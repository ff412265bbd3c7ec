//! Folds a series of retries that ended alike, so that a fault which lasts all day takes a few lines of text.

use crate::commands::ask::replace_controls;
use std::collections::BTreeMap;
use zeta_bft_net::v1::HistoryEntry;
use zeta_bft_status::receipts::is_retry;

/// A shorter series is printed whole, because folding would save no line.
const MIN_SERIES: usize = 4;

/// The series of retries in a history. Other subjects' entries do not end a series.
#[derive(Debug, Default)]
pub(super) struct RetrySeries {
    /// The journal positions of the entries of each subject's series, oldest first.
    series: BTreeMap<String, Vec<Vec<u64>>>,
    /// Each subject's latest entry, if that was a retry.
    latest_retries: BTreeMap<String, HistoryEntry>,
}

/// How an entry is printed.
#[derive(Debug, PartialEq, Eq)]
pub(super) enum EntryVisibility {
    Shown,
    Folded,
    /// It ends a series, of which this many entries were folded.
    EndsFoldedSeries(usize),
}

impl RetrySeries {
    /// Finds the series among `entries`, which are oldest first.
    pub(super) fn among(entries: impl Iterator<Item = HistoryEntry>) -> Self {
        let mut retries = Self::default();
        entries.for_each(|entry| retries.add(&entry));
        retries
    }

    /// Adds `entry` to its subject's series if it is a retry, or else ends that series.
    fn add(&mut self, entry: &HistoryEntry) {
        let before = self.latest_retries.remove(&entry.subject);
        if !is_retry(entry) {
            return;
        }

        let continues_series = before.is_some_and(|before| is_alike(&before, entry));
        let all = self.series.entry(entry.subject.clone()).or_default();
        if continues_series && let Some(series) = all.last_mut() {
            series.push(entry.seq);
        } else {
            all.push(vec![entry.seq]);
        }
        self.latest_retries.insert(entry.subject.clone(), entry.clone());
    }

    /// Decides how `entry` is printed. The first and the last retry of a series are shown, and the others are folded.
    pub(super) fn folding(&self, entry: &HistoryEntry) -> EntryVisibility {
        let all = self.series.get(&entry.subject).map_or(&[][..], Vec::as_slice);
        let begun_before_entry = &all[..all.partition_point(|series| series[0] < entry.seq)];
        let Some(series) = begun_before_entry.last().filter(|series| series.len() >= MIN_SERIES) else {
            return EntryVisibility::Shown;
        };

        match series.binary_search(&entry.seq) {
            Ok(index) if index == series.len() - 1 => EntryVisibility::EndsFoldedSeries(series.len() - 2),
            Ok(_) => EntryVisibility::Folded,
            Err(_) => EntryVisibility::Shown,
        }
    }
}

/// The line that stands for the folded entries.
pub(super) fn folded_line(subject: &str, count: usize) -> String {
    replace_controls(&format!("...  {count} more retries of {subject} ended alike; --json lists each")) + "\n"
}

/// Whether two retries ended alike. Their actions are not compared, because a restart and a `reset-failed` differ only
/// in whether systemd had marked the unit as failed.
fn is_alike(one: &HistoryEntry, other: &HistoryEntry) -> bool {
    (&one.fault_class, &one.outcome, &one.detail) == (&other.fault_class, &other.outcome, &other.detail)
}

#[cfg(test)]
mod tests {
    use super::*;
    use data_encoding::BASE64;
    use zeta_bft_core::fixture::detailed_receipt;
    use zeta_bft_core::protocol::statement::ReceiptKind;
    use zeta_bft_core::wire::encode_envelope;

    #[test]
    fn the_middle_of_a_series_is_folded_and_a_step_or_another_result_ends_the_series() {
        use EntryVisibility::{EndsFoldedSeries, Folded, Shown};
        let lines = [
            ("shop", "", "failed", Shown),
            ("shop", "retry", "failed", Shown),
            ("shop", "retry", "failed", Folded),
            ("db", "retry", "failed", Shown),
            ("shop", "retry", "failed", Folded),
            ("db", "retry", "failed", Shown),
            ("shop", "retry", "failed", EndsFoldedSeries(2)),
            ("db", "retry", "failed", Shown),
            ("shop", "retry", "ok", Shown),
            ("db", "", "failed", Shown),
            ("db", "retry", "failed", Shown),
        ];
        let entry = |(seq, (subject, kind, outcome, _)): (u64, &(&str, &str, &str, EntryVisibility))| HistoryEntry {
            seq,
            subject: (*subject).into(),
            outcome: Some((*outcome).into()),
            intent: Some(BASE64.encode(&encode_envelope(&detailed_receipt(seq, ReceiptKind::Intent, None, kind)))),
            ..HistoryEntry::default()
        };
        let entries: Vec<_> = (1..).zip(&lines).map(entry).collect();

        let mut retries = RetrySeries::default();
        entries.iter().for_each(|entry| retries.add(entry));
        let places: Vec<_> = entries.iter().map(|entry| retries.folding(entry)).collect();
        assert_eq!(places, lines.map(|(.., place)| place));
    }
}
