//! The journal thread: appends records in order, calls fdatasync once per batch, then sends [`WardenInput::Synced`].
//!
//! After any error nothing is retried or written, and the process exits (rule S10 in docs/protocol.md).

use std::panic::{AssertUnwindSafe, catch_unwind};
use std::sync::mpsc::{Receiver, Sender, channel};
use std::thread::JoinHandle;
use tokio::sync::mpsc::UnboundedSender;
use zeta_bft_core::protocol::statement::JournalHead;
use zeta_bft_core::protocol::types::Digest;
use zeta_bft_core::protocol::warden::WardenInput;
use zeta_bft_journal::{Journal, JournalError};

/// Maximum number of queued groups of records per fdatasync.
const MAX_BATCHES_PER_SYNC: usize = 64;

/// One record and its position in the hash chain.
#[derive(Debug)]
pub struct PendingRecord {
    /// This record's sequence number, one higher than the previous record's.
    pub seq: u64,
    /// The chain hash of the previous record.
    pub previous: Digest,
    pub encoded: Vec<u8>,
}

/// Durable storage for records: the journal, or a test double.
pub(crate) trait DurableStorage: Send + 'static {
    type Error: std::error::Error + Send + 'static;

    /// Appends one record without syncing it. Fails if it does not continue the chain or cannot be written.
    fn append(&mut self, record: &PendingRecord) -> Result<(), Self::Error>;

    /// Makes all appended records durable. After an error, none of them can be assumed to be on disk.
    fn sync(&mut self) -> Result<JournalHead, Self::Error>;
}

impl DurableStorage for Journal {
    type Error = JournalError;

    fn append(&mut self, record: &PendingRecord) -> Result<(), JournalError> {
        Journal::append(self, record.seq, record.previous, &record.encoded).map(drop)
    }

    fn sync(&mut self) -> Result<JournalHead, JournalError> {
        let head = Journal::sync(self)?;
        if self.is_short_of_space() {
            tracing::error!("the disk is full; the journal is using its reserved space");
        }
        Ok(head)
    }
}

/// Why the journal thread stopped.
#[derive(Debug, thiserror::Error)]
pub(crate) enum JournalFailure<E: std::error::Error + 'static> {
    /// An append or sync failed.
    #[error(transparent)]
    Journal(E),
    /// The thread panicked. Unsynced records are lost.
    #[error("the journal thread panicked")]
    Panicked,
}

/// The engine's handle to the journal thread.
#[derive(Debug)]
pub(crate) struct JournalThread {
    records: Sender<Vec<PendingRecord>>,
    thread: JoinHandle<()>,
}

impl JournalThread {
    /// Spawns the thread. `on_failure` is called at most once, on that thread, and should end the process.
    pub(crate) fn spawn<J: DurableStorage>(
        journal: J,
        on_synced: impl Fn(JournalHead) + Send + 'static,
        on_failure: impl FnOnce(JournalFailure<J::Error>) + Send + 'static,
    ) -> std::io::Result<Self> {
        let (records, queue) = channel();
        let thread = std::thread::Builder::new().name("journal".into()).spawn(move || {
            match catch_unwind(AssertUnwindSafe(|| write_until_closed(journal, &queue, &on_synced))) {
                Ok(Ok(())) => {}
                Ok(Err(error)) => on_failure(JournalFailure::Journal(error)),
                Err(_) => on_failure(JournalFailure::Panicked),
            }
        })?;
        Ok(Self { records, thread })
    }

    /// Queues records that share one fdatasync. [`WardenInput::Synced`] follows once they are on disk.
    pub(crate) fn append_all(&self, records: Vec<PendingRecord>) {
        if !records.is_empty() && self.records.send(records).is_err() {
            tracing::error!("the journal thread has exited; no more records are written");
        }
    }

    /// Waits until all queued records are written and the thread has exited.
    pub fn finish(self) {
        drop(self.records);
        if self.thread.join().is_err() {
            tracing::error!("the journal thread panicked");
        }
    }
}

/// Returns a callback that passes each synced position to the engine.
pub(crate) fn report_synced_to(engine: UnboundedSender<WardenInput>) -> impl Fn(JournalHead) {
    // Ignore a send error. The receiver is gone only during shutdown, and the records are already on disk.
    move |head| drop(engine.send(WardenInput::Synced(head)))
}

/// Appends and syncs the queued records, until the queue is closed or a write fails.
fn write_until_closed<J: DurableStorage>(
    mut journal: J,
    queue: &Receiver<Vec<PendingRecord>>,
    on_synced: &impl Fn(JournalHead),
) -> Result<(), J::Error> {
    while let Ok(first) = queue.recv() {
        let also_queued = queue.try_iter().take(MAX_BATCHES_PER_SYNC - 1).flatten();
        for record in first.into_iter().chain(also_queued) {
            journal.append(&record)?;
        }
        let head = journal.sync()?;
        on_synced(head);
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::sync::{Arc, Mutex};
    use tokio::sync::mpsc::unbounded_channel;

    #[derive(Clone, Default)]
    struct Fake {
        log: Arc<Mutex<Vec<String>>>,
        fail_sync: bool,
        panics: bool,
        last: u64,
    }

    impl DurableStorage for Fake {
        type Error = std::io::Error;
        fn append(&mut self, append: &PendingRecord) -> Result<(), std::io::Error> {
            assert!(!self.panics, "on purpose");
            self.last = append.seq;
            self.log.lock().unwrap().push(format!("append {}", append.seq));
            Ok(())
        }
        fn sync(&mut self) -> Result<JournalHead, std::io::Error> {
            if self.fail_sync {
                return Err(std::io::Error::other("no space"));
            }
            self.log.lock().unwrap().push("sync".into());
            Ok(JournalHead { seq: self.last, hash: Digest::default() })
        }
    }

    fn record(seq: u64) -> PendingRecord {
        PendingRecord { seq, previous: Digest::default(), encoded: Vec::new() }
    }

    #[test]
    fn records_are_appended_in_order_and_reported_durable_only_after_the_sync() {
        let fake = Fake::default();
        let log = Arc::clone(&fake.log);
        let (synced, mut heard) = unbounded_channel();
        let thread = JournalThread::spawn(fake, report_synced_to(synced), |error| panic!("{error}")).unwrap();
        for seq in 1..=200 {
            thread.append_all(vec![record(seq)]);
        }
        thread.finish();
        let log = log.lock().unwrap();
        let appended: Vec<_> = log.iter().filter(|line| *line != "sync").cloned().collect();
        assert_eq!(appended, (1..=200).map(|seq| format!("append {seq}")).collect::<Vec<_>>());
        assert_eq!(log.last().unwrap(), "sync");
        let mut last = 0;
        while let Ok(WardenInput::Synced(head)) = heard.try_recv() {
            assert!(head.seq > last);
            last = head.seq;
        }
        assert_eq!(last, 200);
    }

    #[test]
    fn records_that_are_queued_together_share_one_sync() {
        let (synced, mut heard) = unbounded_channel();
        let thread =
            JournalThread::spawn(Fake::default(), report_synced_to(synced), |error| panic!("{error}")).unwrap();
        thread.append_all((1..=200).map(record).collect());
        assert!(matches!(heard.blocking_recv(), Some(WardenInput::Synced(JournalHead { seq: 200, .. }))));
        thread.append_all(Vec::new());
        thread.finish();
        assert!(heard.try_recv().is_err(), "an empty group needs no sync");
    }

    #[test]
    fn a_journal_thread_panic_is_a_fatal_failure() {
        let (synced, mut heard) = unbounded_channel();
        let (failed, failure) = channel();
        let fake = Fake { panics: true, ..Fake::default() };
        let thread =
            JournalThread::spawn(fake, report_synced_to(synced), move |error| failed.send(error.to_string()).unwrap())
                .unwrap();
        thread.append_all(vec![record(1)]);
        assert_eq!(failure.recv().unwrap(), "the journal thread panicked");
        thread.finish();
        assert!(heard.try_recv().is_err());
    }

    #[test]
    fn after_a_failed_sync_nothing_is_written_or_reported_durable() {
        let fake = Fake { fail_sync: true, ..Fake::default() };
        let log = Arc::clone(&fake.log);
        let (synced, mut heard) = unbounded_channel();
        let (failed, failure) = channel();
        let thread =
            JournalThread::spawn(fake, report_synced_to(synced), move |error| failed.send(error.to_string()).unwrap())
                .unwrap();
        thread.append_all(vec![record(1)]);
        assert_eq!(failure.recv().unwrap(), "no space");
        let before = log.lock().unwrap().len();
        thread.append_all(vec![record(2)]);
        thread.finish();
        assert_eq!(log.lock().unwrap().len(), before);
        assert!(heard.try_recv().is_err());
    }
}
