//! Rebuilds the timeline of past repairs from their receipts, which outlive the warden and a reboot.

use crate::commands::history::trail::{HistoryEvent, HistoryReader};
use std::io;
use zeta_bft_core::protocol::policy::Action;
use zeta_bft_core::protocol::statement::{Codec as _, Receipt, ReceiptKind, Vote};
use zeta_bft_core::wire::Proto;
use zeta_bft_host::dates::rfc3339_ms;
use zeta_bft_host::paths::Paths;
use zeta_bft_net::v1::{HistoryEntry, TimelineEntry};
use zeta_bft_status::history_fields::decode_receipt;
use zeta_bft_status::runbooks::record::{RunbookEventKind, RunbookRecord, is_checkpoint};
use zeta_bft_status::wording;

/// How many of the latest repairs `explain SUBJECT` shows. `explain EPISODE` shows all of that episode's repairs.
const RECENT_REPAIRS: usize = 3;

/// The records about a subject or an episode, from the journal and its archive.
#[derive(Debug, Default)]
pub(super) struct RecordedRepairs {
    /// The repair actions, oldest first. The last may have no outcome yet.
    pub actions: Vec<HistoryEntry>,
    /// The operator's approvals of these actions.
    pub approvals: Vec<TimelineEntry>,
    /// Part of the history is deleted or unreadable.
    pub has_gaps: bool,
}

/// Reads the repairs of `about`, a subject or an episode, from the journal. For a subject, keeps only the latest ones.
pub(super) fn read(paths: &Paths, about: &str) -> io::Result<RecordedRepairs> {
    let mut history = HistoryReader::open(&paths.journal())?.select(Some(about), 0);
    let mut actions = Vec::new();
    let mut approvals = Vec::new();
    let mut has_gaps = false;

    let mut add = |entry: HistoryEntry| {
        let is_of_subject = entry.subject == about;
        if (is_of_subject || entry.episode == about) && !is_checkpoint(&entry) {
            actions.push(entry);
        }
        if is_of_subject {
            actions.drain(..count_entries_before_recent_repairs(&actions));
        }
    };
    for event in history.by_ref() {
        match event {
            HistoryEvent::Action(entry) => add(entry),
            HistoryEvent::Earlier { .. } => {}
            HistoryEvent::Order(order) => approvals.extend(order.into_approval()),
            HistoryEvent::Missing { .. } | HistoryEvent::Unreadable { .. } => has_gaps = true,
        }
    }
    history.unfinished_actions().for_each(add);

    approvals.retain(|(episode, _)| actions.iter().any(|action| action.episode == *episode));
    Ok(RecordedRepairs { actions, approvals: approvals.into_iter().map(|(_, entry)| entry).collect(), has_gaps })
}

/// How many of `entries` to skip so that only the last `RECENT_REPAIRS` repairs remain. A runbook's answers, verdict
/// and undo do not count as separate repairs.
pub(super) fn count_entries_before_recent_repairs(entries: &[HistoryEntry]) -> usize {
    let begins_repair = |entry| {
        RunbookRecord::from_history_entry(entry)
            .is_none_or(|record| matches!(record.event, RunbookEventKind::Question | RunbookEventKind::Step))
    };
    (0..entries.len()).rev().filter(|at| begins_repair(&entries[*at])).nth(RECENT_REPAIRS - 1).unwrap_or(0)
}

/// Prepends the repairs that began before the first entry of the warden's `timeline`.
pub(super) fn prepend_past_repairs(
    timeline: &mut Vec<TimelineEntry>,
    actions: &[HistoryEntry],
    approvals: &[TimelineEntry],
) {
    let time = |entry: &TimelineEntry| entry.at.parse::<jiff::Timestamp>().ok();
    let first_live = timeline.first().and_then(time);
    let is_earlier = |entry: &TimelineEntry| match first_live {
        Some(first) => time(entry).is_some_and(|at| at < first),
        None => true,
    };
    let mut approvals: Vec<_> = approvals.iter().filter(|approval| is_earlier(approval)).cloned().collect();

    let mut rebuilt = Vec::new();
    for RepairEntries { votes, certificate, progress } in actions.iter().filter_map(repair_entries) {
        let start = certificate.as_ref().or(progress.first());
        if !start.is_some_and(is_earlier) {
            continue;
        }

        rebuilt.extend(votes);
        if let Some(certificate) = certificate {
            // Place each operator approval just before the next certificate, which starts a repair. Sorting by time
            // could misplace it, because approval times are only accurate to a second.
            rebuilt.extend(approvals.extract_if(.., |approval| time(approval) <= time(&certificate)));
            rebuilt.push(certificate);
        }
        rebuilt.extend(progress);
    }
    timeline.splice(0..0, rebuilt);
}

/// The timeline entries for one repair.
struct RepairEntries {
    votes: Vec<TimelineEntry>,
    certificate: Option<TimelineEntry>,
    /// The start and the outcome.
    progress: Vec<TimelineEntry>,
}

/// Rebuilds the timeline entries of one repair. Returns `None` if its receipt cannot be decoded.
fn repair_entries(action: &HistoryEntry) -> Option<RepairEntries> {
    if let Some(record) = RunbookRecord::from_history_entry(action) {
        let progress = vec![TimelineEntry { at: action.at.clone(), text: record.headline() }];
        return Some(RepairEntries { votes: Vec::new(), certificate: None, progress });
    }

    let end = decode_receipt(&action.receipt)?;
    let start = action.intent.as_deref().and_then(decode_receipt).unwrap_or_else(|| end.clone());
    let entry = |ms, text: String| TimelineEntry { at: rfc3339_ms(ms), text };
    let name = &action.action;
    let episode = &action.episode;
    let step = if name == Action::ROLLBACK_NAME {
        "the rollback".to_owned()
    } else {
        format!("step {}", action.rung.saturating_add(1))
    };

    let certificate = if start.certificate.is_some() {
        let voters = action.voters.join(", ");
        let class = &action.fault_class;
        let text = format!("certificate for episode {episode}: the votes of {voters} allow {step} for {class}");
        Some(entry(start.wall_ms, text))
    } else {
        None
    };

    let mut progress = Vec::new();
    if start.kind == ReceiptKind::Intent {
        progress.push(entry(start.wall_ms, format!("{name} started")));
    }
    let outcome = action.outcome.as_deref().map_or("no outcome is recorded yet", wording::outcome_text);
    let restart = match (start.boot == end.boot, start.warden == end.warden) {
        (false, _) => " (recorded after a reboot)",
        (true, false) => " (recorded after a restart of the warden)",
        (true, true) => "",
    };
    progress.push(entry(end.wall_ms, format!("{name}: {outcome}{restart}")));

    let votes = describe_votes(&start).into_iter().map(|(ms, text)| entry(ms, text)).collect();
    Some(RepairEntries { votes, certificate, progress })
}

/// The votes in a receipt's certificate, each with the time of its observation.
fn describe_votes(receipt: &Receipt) -> Vec<(u64, String)> {
    let sealed = receipt.certificate.iter().flat_map(|certificate| &certificate.votes);
    let describe = |vote: Vote| {
        // A vote's timestamp counts from boot. Convert it to wall time using the receipt, which has readings of both
        // clocks.
        let age = u64::try_from(receipt.at.saturating_since(vote.header.observed_at).as_millis()).unwrap_or(u64::MAX);
        let challenged = if vote.challenge.is_some() { ", confirmed after the challenge" } else { "" };
        let cause = wording::reason_text(vote.attestation.reason);
        let text = format!("{} votes {}: {}, {cause}{challenged}", vote.header.persona, vote.choice, vote.class);
        (receipt.wall_ms.saturating_sub(age), text)
    };
    let mut votes: Vec<_> = sealed.filter_map(|vote| Proto.decode(&vote.payload).ok()).map(describe).collect();
    votes.sort();
    votes
}
