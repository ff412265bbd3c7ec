//! Streams the archive and the journal as one sequence of events, oldest first and without duplicates.

use super::order::{OrderEntry, OrderKind};
use std::collections::{BTreeMap, VecDeque};
use std::fs::File;
use std::io::{self, ErrorKind};
use std::path::{Path, PathBuf};
use zeta_bft_core::protocol::record::Record;
use zeta_bft_core::protocol::statement::{Codec as _, DecodeError, Envelope, Receipt, ReceiptKind};
use zeta_bft_core::wire::Proto;
use zeta_bft_host::files;
use zeta_bft_journal::StoredRecord;
use zeta_bft_journal::archive::{Archive, RETENTION, Segment};
use zeta_bft_journal::reader::RecordReader;
use zeta_bft_net::v1::HistoryEntry;
use zeta_bft_status::receipts::history_entry;

/// How many events are read between two syncs of the journal.
const EVENTS_PER_SYNC: usize = 512;

#[derive(Debug)]
pub(crate) enum HistoryEvent {
    /// An action that has ended.
    Action(HistoryEntry),
    /// An action from before the time that the reader was asked for.
    Earlier {
        seq: u64,
    },
    Order(OrderEntry),
    /// A range of journal records that is in neither the archive nor the live journal. Some of its receipts may
    /// survive, because compaction copies the newest ones forward. Those follow as separate events.
    Missing {
        first: u64,
        last: u64,
    },
    Unreadable {
        path: PathBuf,
        why: String,
    },
}

/// Explains a [`HistoryEvent::Missing`].
pub(crate) fn describe_gap(first: u64, last: u64) -> String {
    format!(
        "journal records {first} to {last} are not in the archive. They were deleted (by the {} MiB retention limit, on a full \
         disk or manually), or compacted by an older zeta-bft that kept no archive.",
        RETENTION >> 20
    )
}

/// An iterator over the events in the archive and the live journal.
pub(crate) struct HistoryReader {
    journal_path: PathBuf,
    /// The live journal, which is read after the archive. It is opened before the archive is listed, so that no records
    /// are missed if the warden compacts it in the meantime.
    journal: Option<File>,
    /// The live journal again. It is synced before the events that were read from it are returned, because a crash could
    /// otherwise still lose them (safety rule S9).
    journal_to_sync: File,
    segments: VecDeque<Segment>,
    /// The file being read, and its archive segment (`None` for the live journal).
    current: Option<(RecordReader<File>, Option<Segment>)>,
    pending_events: VecDeque<HistoryEvent>,
    /// Every record up to this sequence number was read or reported as missing.
    covered_up_to_seq: u64,
    last_receipt_seq: u64,
    /// The latest operator command of each kind for each subject. Compaction copies commands into the new journal file,
    /// and this is used to recognise those duplicates.
    last_orders: BTreeMap<(OrderKind, Option<String>), Vec<u8>>,
    open_intents: BTreeMap<u64, (Receipt, Envelope)>,
    about: Option<String>,
    since_ms: u64,
}

impl HistoryReader {
    /// Opens the live journal at `path`, and lists the archived files that precede it.
    pub(crate) fn open(path: &Path) -> io::Result<Self> {
        let journal = files::open_no_follow(path)?;

        let archive = Archive::for_journal(path);
        let mut ready = VecDeque::new();
        let segments = archive.segments_before(&journal).unwrap_or_else(|error| {
            ready.push_back(HistoryEvent::Unreadable { path: archive.dir, why: error.to_string() });
            Vec::new()
        });

        Ok(Self {
            journal_path: path.to_owned(),
            journal_to_sync: journal.try_clone()?,
            journal: Some(journal),
            segments: segments.into(),
            current: None,
            pending_events: ready,
            covered_up_to_seq: 0,
            last_receipt_seq: 0,
            last_orders: BTreeMap::new(),
            open_intents: BTreeMap::new(),
            about: None,
            since_ms: 0,
        })
    }

    /// Leaves out the finished actions that are not `about` this subject or episode, or that ended before `since_ms`.
    pub(crate) fn select(self, about: Option<&str>, since_ms: u64) -> Self {
        Self { about: about.map(str::to_owned), since_ms, ..self }
    }

    pub(crate) fn actions(self) -> impl Iterator<Item = HistoryEntry> {
        self.filter_map(|event| match event {
            HistoryEvent::Action(entry) => Some(entry),
            _ => None,
        })
    }

    /// The actions that have started but have no outcome yet. The list is complete only after the iterator is
    /// exhausted.
    pub(crate) fn unfinished_actions(&self) -> impl Iterator<Item = HistoryEntry> {
        self.open_intents.values().map(|(intent, envelope)| history_entry(intent, envelope, None))
    }

    /// Queues the next events, once they are on disk.
    fn read_batch(&mut self) {
        while self.pending_events.len() < EVENTS_PER_SYNC && self.advance().is_some() {}

        // Read-only media have nothing to sync.
        if !(self.pending_events.is_empty() && self.open_intents.is_empty())
            && let Err(error) = self.journal_to_sync.sync_data()
            && !matches!(error.kind(), ErrorKind::ReadOnlyFilesystem | ErrorKind::InvalidInput)
        {
            self.pending_events.clear();
            self.open_intents.clear();
            self.report_unreadable(None, error.to_string());
        }
    }

    /// Reads one record or opens the next file; `None` at the end.
    fn advance(&mut self) -> Option<()> {
        let Some((mut reader, segment)) = self.current.take() else { return self.open_next() };
        match reader.next() {
            Some(Ok(stored)) => {
                if let Err(error) = self.process_record(&stored) {
                    self.report_unreadable(segment.as_ref(), format!("cannot decode record {}: {error}", stored.seq));
                }
                self.current = Some((reader, segment));
            }
            Some(Err(error)) => {
                self.report_unreadable(segment.as_ref(), format!("{error}; skipped the rest of the file"))
            }
            None => {
                if let Some(segment) = segment
                    && !segment.ends_at(reader.head())
                {
                    let why =
                        format!("truncated or altered: ends at record {} of {}", reader.head().seq, segment.last_seq);
                    self.report_unreadable(Some(&segment), why);
                }
            }
        }
        Some(())
    }

    /// Opens the next archive segment, or the live journal after the last one. Returns `None` once all were opened.
    fn open_next(&mut self) -> Option<()> {
        match self.segments.pop_front() {
            Some(segment) => match files::open_no_follow(&segment.path) {
                Ok(file) => self.current = Some((RecordReader::new(file), Some(segment))),
                Err(error) => self.report_unreadable(Some(&segment), error.to_string()),
            },
            None => self.current = Some((RecordReader::new(self.journal.take()?), None)),
        }
        Some(())
    }

    /// Queues an event about an unreadable archive `segment`, or the live journal if that is `None`. The segment's
    /// records are then not reported as missing too.
    fn report_unreadable(&mut self, segment: Option<&Segment>, why: String) {
        let path = match segment {
            Some(segment) => {
                self.covered_up_to_seq = self.covered_up_to_seq.max(segment.last_seq);
                segment.path.clone()
            }
            None => self.journal_path.clone(),
        };
        self.pending_events.push_back(HistoryEvent::Unreadable { path, why });
    }

    /// Queues the events for one journal record: any gap before it, and the finished action or operator command in it.
    fn process_record(&mut self, stored: &StoredRecord) -> Result<(), DecodeError> {
        if stored.seq.saturating_sub(self.covered_up_to_seq) > 1 {
            self.pending_events
                .push_back(HistoryEvent::Missing { first: self.covered_up_to_seq + 1, last: stored.seq - 1 });
        }
        self.covered_up_to_seq = self.covered_up_to_seq.max(stored.seq);

        match Proto.decode(&stored.encoded)? {
            Record::Receipt(envelope) => self.process_receipt(Proto.decode(&envelope.payload)?, envelope),
            record => {
                if let Some(entry) = OrderEntry::from_record(stored.seq, record) {
                    let previous = self.last_orders.insert((entry.kind, entry.subject.clone()), stored.encoded.clone());
                    let is_duplicate = stored.carried && previous.as_ref() == Some(&stored.encoded);
                    if !is_duplicate {
                        self.pending_events.push_back(HistoryEvent::Order(entry));
                    }
                }
            }
        }
        Ok(())
    }

    /// Keeps the start receipt (INTENT) of an action until its result arrives, and then queues the action as one event.
    fn process_receipt(&mut self, receipt: Receipt, envelope: Envelope) {
        // Skip a receipt that was already seen. Compaction copies the newest receipts into the next file.
        if receipt.seq <= self.last_receipt_seq {
            return;
        }
        self.last_receipt_seq = receipt.seq;
        if receipt.kind == ReceiptKind::Intent {
            self.open_intents.insert(receipt.seq, (receipt, envelope));
        } else {
            let intent = receipt.intent.and_then(|seq| self.open_intents.remove(&seq));
            let is_wanted = |about: &String| receipt.subject.as_str() == about || receipt.episode.to_string() == *about;
            if receipt.wall_ms < self.since_ms {
                self.pending_events.push_back(HistoryEvent::Earlier { seq: receipt.seq });
            } else if self.about.as_ref().is_none_or(is_wanted) {
                self.pending_events.push_back(HistoryEvent::Action(history_entry(
                    &receipt,
                    &envelope,
                    intent.as_ref(),
                )));
            }
        }
    }
}

impl Iterator for HistoryReader {
    type Item = HistoryEvent;

    fn next(&mut self) -> Option<HistoryEvent> {
        if self.pending_events.is_empty() {
            self.read_batch();
        }
        self.pending_events.pop_front()
    }
}
