//! Keeps the record of outages within 90 days and its size limit.
//!
//! Each subject has limits of its own, so one that flaps costs the others nothing. Beyond them, its older entries are
//! merged instead of dropped, so that its total downtime stays exact.

use super::record::{OutageRecord, RecordedOutage, SubjectHistory, UptimeSpan, UptimeState};
use std::cmp::Reverse;

const RETENTION_MS: u64 = 90 * 24 * 3_600_000;
/// A node has at most 64 subjects. The rest is for removed ones.
pub const MAX_SUBJECTS: usize = 100;
pub const MAX_SPANS: usize = 300;
pub const MAX_OUTAGES: usize = 100;
pub const MAX_REPAIRS: usize = 256;
pub const MAX_BOOTS: usize = 100;

/// Drops the entries that are older than 90 days, and merges or drops those that exceed a limit.
pub fn trim_record(record: &mut OutageRecord) {
    let oldest_ms = record.alive_ms.saturating_sub(RETENTION_MS);
    // Always keep the present boot, because its time may be wrong until the clock is set.
    record.boots.retain(|boot| boot.at_ms >= oldest_ms || Some(&boot.id) == record.boot_id.as_ref());
    record.boots.drain(..record.boots.len().saturating_sub(MAX_BOOTS));

    for subject in record.subjects.values_mut() {
        subject.spans.retain(|span| span.end_ms >= oldest_ms);
        subject.outages.retain(|outage| outage.end.is_none_or(|end| end.at_ms >= oldest_ms));
        subject.is_in_outage &= !subject.outages.is_empty();
        subject.repairs.retain(|repair| repair.at_ms >= oldest_ms);

        merge_down_to(MAX_SPANS, &mut subject.spans, |span| span.start_ms, merge_spans);
        merge_down_to(MAX_OUTAGES, &mut subject.outages, |outage| outage.start_ms, RecordedOutage::merge);
        subject.repairs.drain(..subject.repairs.len().saturating_sub(MAX_REPAIRS));
    }

    let last_seen_ms = |subject: &SubjectHistory| match subject.state {
        UptimeState::Unseen => subject.repairs.last().map_or(0, |repair| repair.at_ms).max(subject.since_ms),
        _ => u64::MAX,
    };
    let mut subjects: Vec<_> = std::mem::take(&mut record.subjects).into_iter().collect();
    subjects.retain(|(_, subject)| subject.is_in_outage || last_seen_ms(subject) >= oldest_ms);
    subjects.sort_by_key(|(_, subject)| Reverse(last_seen_ms(subject)));
    record.subjects = subjects.into_iter().take(MAX_SUBJECTS).collect();
}

/// Merges the neighbours that cover the least time, until `limit` entries are left. The newer half stays as it is.
fn merge_down_to<T>(limit: usize, entries: &mut Vec<T>, start_ms: fn(&T) -> u64, merge: fn(&mut T, T)) {
    while entries.len() > limit {
        // The pair at `index` covers the time from its own start to the start of the entry that follows it.
        let covered_ms = |index: &usize| start_ms(&entries[index + 2]).abs_diff(start_ms(&entries[*index]));
        let first = (0..limit / 2).min_by_key(covered_ms).unwrap_or_default();

        let second = entries.remove(first + 1);
        merge(&mut entries[first], second);
    }
}

fn merge_spans(span: &mut UptimeSpan, next: UptimeSpan) {
    span.end_ms = next.end_ms;
    span.up_ms = span.up_ms.saturating_add(next.up_ms);
    span.down_ms = span.down_ms.saturating_add(next.down_ms);
    span.off_ms = span.off_ms.saturating_add(next.off_ms);
}
