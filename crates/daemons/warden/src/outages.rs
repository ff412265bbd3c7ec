//! Keeps the [log of outages](zeta_bft_outages). The engine updates it in memory, and two tasks write it,
//! so a slow or full disk delays neither the engine nor the published copy.

mod boots;
mod import;

use crate::metrics::WardenMetrics;
use std::io::{self, ErrorKind};
use std::sync::Arc;
use std::time::Duration;
use tokio::sync::watch;
use tokio::task::JoinSet;
use tracing::warn;
use zeta_bft_alerter::Topic;
use zeta_bft_core::protocol::policy::Timing;
use zeta_bft_core::protocol::statement::ActionOutcome;
use zeta_bft_core::protocol::types::BootId;
use zeta_bft_core::wire::v1::HistoryEntry;
use zeta_bft_host::clock;
use zeta_bft_host::paths::Paths;
use zeta_bft_outages::{ClockReading, OutageLog, WriteDestination};
use zeta_bft_outages::{OutageRecord, RepairResult};
use zeta_bft_published::outages::{published_file, stored_file};
use zeta_bft_status::runbooks::record::{RunbookEventKind, RunbookRecord};
use zeta_bft_status::tracker::ProblemTracker;

/// How soon a failed write is tried again, if the record does not change before.
const RETRY_INTERVAL: Duration = Duration::from_secs(60);
/// How long a stopping warden waits for the last write.
const FLUSH_TIMEOUT: Duration = Duration::from_secs(2);

/// Holds the record of outages in memory, and hands copies of it to the tasks that write it.
pub(super) struct OutageKeeper {
    pub(super) log: OutageLog,
    to_publish: watch::Sender<Arc<OutageRecord>>,
    to_store: watch::Sender<Arc<OutageRecord>>,
    marker: Option<boots::RunningMarker>,
}

/// The tasks that write the record. They end once the [`OutageKeeper`] is dropped.
pub(super) struct OutageWriters(JoinSet<()>);

impl OutageWriters {
    /// Waits up to [`FLUSH_TIMEOUT`] for the last writes.
    pub(super) async fn flush(self) {
        let _ = tokio::time::timeout(FLUSH_TIMEOUT, self.0.join_all()).await;
    }
}

impl OutageKeeper {
    pub(super) fn new(earlier_record: OutageRecord, timing: Timing) -> Self {
        let log = OutageLog::resume(earlier_record, timing, clock::now());
        Self { log, to_publish: watch::Sender::default(), to_store: watch::Sender::default(), marker: None }
    }

    /// Continues the node's record, and starts its writers. `steps` are the journal's, oldest first.
    pub(super) fn open(
        paths: &Paths,
        boot: BootId,
        timing: Timing,
        steps: impl Iterator<Item = HistoryEntry>,
    ) -> (Self, OutageWriters) {
        let mut record = load_record(paths);
        let now = ClockReading { boot: clock::now(), unix_ms: clock::unix_ms() };
        let marker = boots::enter_boot(paths, &mut record, boot, now.booted_ms(), now.unix_ms);
        if !std::mem::replace(&mut record.has_imported, true) {
            import::import_pages(&mut record, paths, boot, now);
            zeta_bft_status::results::import_results(&mut record, paths, steps);
        }
        let mut outages = Self { marker: Some(marker), ..Self::new(record, timing) };

        let mut writers = JoinSet::new();
        let published = published_file(paths);
        let stored = stored_file(paths);
        // Remove a published copy that cannot be updated, because it would show a failed subject as up. Removing it
        // works on a full disk too.
        let publish = move |record: &OutageRecord| published.write(record).inspect_err(|_| drop(published.remove()));
        writers.spawn(keep_written("publish the record of outages", outages.to_publish.subscribe(), publish));
        writers.spawn(keep_written("store the record of outages", outages.to_store.subscribe(), move |record| {
            stored.write(record)
        }));

        outages.write_if_due();
        (outages, OutageWriters(writers))
    }

    /// Records a page that is about a subject's outage. Ignores warnings, and other pages that do not end when their
    /// subject works.
    pub(super) fn on_page(&mut self, topic: &Topic) {
        if let Some(name) = topic.outage_subject() {
            self.log.add_page(name);
        }
    }

    /// Records a runbook's step as a repair, and later whether it helped.
    pub(super) fn on_runbook(&mut self, now_ms: u64, record: &RunbookRecord) {
        let Some(name) = &record.name else { return };
        let Some(outcome) = record.receipt.outcome else { return };
        let action = format!("runbook {name}");
        let subject = record.receipt.subject.as_str();

        match record.event {
            RunbookEventKind::Step => {
                self.log.add_repair(now_ms, subject, &action, outcome, &record.receipt.episode.to_string(), None)
            }
            RunbookEventKind::Kept if outcome == ActionOutcome::Ok => {
                self.log.judge_runbook(subject, &action, RepairResult::Helped)
            }
            RunbookEventKind::Undo => self.log.judge_runbook(subject, &action, RepairResult::DidNotHelp),
            _ => {}
        }
    }

    /// Notes which outages a page covers. Then updates the metrics and the files.
    pub(super) fn publish(&mut self, tracker: &ProblemTracker, metrics: &WardenMetrics) {
        for (name, since_ms) in tracker.open_outages() {
            self.log.mark_page_shared(&name, since_ms);
        }

        self.log.take_counts(|name, counts| metrics.add_outage_counts(name, counts));
        self.write_if_due();
    }

    /// If a write is due, hands a copy of the record to the task that publishes it, and if needed to the one that
    /// stores it.
    fn write_if_due(&mut self) {
        let Some(write) = self.log.take_due_write() else { return };
        let record = Arc::new(self.log.record().clone());

        if write == WriteDestination::PublishAndStore {
            self.to_store.send_replace(Arc::clone(&record));
        }
        self.to_publish.send_replace(record);
    }

    /// Records that the warden stops.
    pub(super) fn close(&mut self) {
        self.log.mark_all_unseen();
        self.write_if_due();
        self.marker = None;
    }
}

/// Loads the previous warden's record from the newer of its two files. After a crash, that is the published copy. An
/// unreadable stored file is renamed.
fn load_record(paths: &Paths) -> OutageRecord {
    let stored = match zeta_bft_published::outages::read_stored(paths) {
        Ok(stored) => stored,
        Err(error) if error.kind() == ErrorKind::NotFound => return OutageRecord::default(),
        Err(error) => {
            let file = stored_file(paths);
            let aside = file.path().with_added_extension("bad");
            let is_moved = std::fs::rename(file.path(), &aside).is_ok();
            warn!(%error, aside = %aside.display(), is_moved, "cannot read the record of outages; setting it aside");
            OutageRecord::default()
        }
    };

    match zeta_bft_published::outages::read_published(paths) {
        Some(published) if published.alive_ms > stored.alive_ms => published,
        _ => stored,
    }
}

/// Writes each new version of a record, and retries after a failure. `task` names the write in the log.
pub(super) async fn keep_written<T: Send + Sync + 'static>(
    task: &'static str,
    mut records: watch::Receiver<Arc<T>>,
    write: impl Fn(&T) -> io::Result<()> + Clone + Send + 'static,
) {
    let mut is_failing = false;
    loop {
        tokio::select! {
            changed = records.changed() => if changed.is_err() { return },
            () = tokio::time::sleep(RETRY_INTERVAL), if is_failing => {}
        }

        let record = Arc::clone(&records.borrow_and_update());
        let write = write.clone();
        let Ok(written) = tokio::task::spawn_blocking(move || write(&record)).await else { return };

        if !is_failing && let Err(error) = &written {
            warn!(%error, "cannot {task}; repairs and pages are not affected");
        }
        is_failing = written.is_err();
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// A node whose stored record was last alive at 1000 ms.
    fn node() -> (tempfile::TempDir, Paths) {
        let directory = tempfile::tempdir().unwrap();
        let paths = Paths::below(directory.path());
        for file in [paths.journal(), paths.warden_socket()] {
            std::fs::create_dir_all(file.parent().unwrap()).unwrap();
        }
        stored_file(&paths).write(&alive_at(1000)).unwrap();
        (directory, paths)
    }

    fn alive_at(alive_ms: u64) -> OutageRecord {
        OutageRecord { alive_ms, ..OutageRecord::default() }
    }

    #[test]
    fn a_new_warden_continues_the_newer_of_the_two_files() {
        let (_directory, paths) = node();
        for (published_ms, expected_ms) in [(500, 1000), (2000, 2000)] {
            published_file(&paths).write(&alive_at(published_ms)).unwrap();
            assert_eq!(load_record(&paths).alive_ms, expected_ms);
        }
    }

    #[test]
    fn a_damaged_file_or_one_of_another_version_is_kept_aside() {
        let (_directory, paths) = node();
        let file = stored_file(&paths);
        for text in ["", r#"{"version":1,"alive"#, r#"{"version":2,"alive_ms":7,"subjects":{}}"#] {
            std::fs::write(file.path(), text).unwrap();
            assert_eq!(load_record(&paths), OutageRecord::default());
            assert_eq!(std::fs::read_to_string(file.path().with_added_extension("bad")).unwrap(), text);
        }
    }

    #[tokio::test]
    async fn the_record_is_published_although_it_cannot_be_stored() {
        let (_directory, paths) = node();
        std::fs::remove_dir_all(paths.state()).unwrap();

        let (outages, writers) = OutageKeeper::open(&paths, BootId([1; 16]), Timing::default(), std::iter::empty());
        drop(outages);
        writers.0.join_all().await;

        let expected =
            OutageRecord { has_imported: true, boot_id: Some(BootId([1; 16]).to_string()), ..OutageRecord::default() };
        assert_eq!(zeta_bft_published::outages::read_published(&paths), Some(expected));
    }
}
