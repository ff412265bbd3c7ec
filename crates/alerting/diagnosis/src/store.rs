//! The files that hold the inquiries.
//!
//! | File | Readers | Purpose |
//! |---|---|---|
//! | `RUN/warden/diagnoses.json` | all | Who was asked and who has answered, without what the models wrote. |
//! | `RUN/warden/diagnosis-ledger.json` | warden, root | Everything. It survives a restart even if the disk is full. |
//! | `STATE/warden/diagnosis-ledger.json` | warden, root | A copy that survives a reboot. |

use crate::ledger::InquiryLedger;
use crate::request;
use crate::summary::{self, DiagnosisSummary};
use serde::{Deserialize, Serialize};
use std::io;
use std::time::Duration;
use zeta_bft_host::clock;
use zeta_bft_host::paths::Paths;
use zeta_bft_host::polled::PolledFile;
use zeta_bft_host::stored::StoredFile;
use zeta_bft_published::own_text::TextReader;

const LEDGER_FILE_NAME: &str = "diagnosis-ledger.json";
const MAX_BYTES: u64 = 4 * 1024 * 1024;

#[derive(Serialize, Deserialize)]
#[serde(tag = "version")]
enum VersionedLedger {
    #[serde(rename = "1")]
    V1(InquiryLedger),
}

fn public_file(paths: &Paths) -> PolledFile<Vec<DiagnosisSummary>> {
    PolledFile::new(paths.warden_socket().with_file_name("diagnoses.json"), MAX_BYTES)
}

fn private_file(paths: &Paths) -> PolledFile<VersionedLedger> {
    PolledFile::new(paths.warden_socket().with_file_name(LEDGER_FILE_NAME), MAX_BYTES).private()
}

fn durable_file(paths: &Paths) -> StoredFile<VersionedLedger> {
    StoredFile::new(paths.state().join("warden").join(LEDGER_FILE_NAME)).with_max_bytes(MAX_BYTES).no_follow()
}

/// The recent diagnoses, oldest first. They have what the models wrote only if both `reader` and this process's user
/// may read it.
pub fn read(paths: &Paths, reader: &TextReader) -> Vec<DiagnosisSummary> {
    let summaries = match private_file(paths).read() {
        Ok(VersionedLedger::V1(ledger)) => summary::visible_summaries(&ledger),
        Err(_) => public_file(paths).read().unwrap_or_default(),
    };
    let recent = summaries.into_iter().filter(|summary| !summary.has_expired(clock::unix_ms()));
    recent.map(|summary| summary.for_reader(reader)).collect()
}

/// Removes what an earlier warden published, because `[diagnosis]` is now off.
pub fn remove_published_files(paths: &Paths) {
    let _ = request::requests_file(paths).remove();
    let _ = public_file(paths).remove();
    let _ = private_file(paths).remove();
}

/// Loads the ledger from the runtime directory, or else its copy on disk, without the inquiries that a reboot has
/// interrupted. It is empty if neither can be read.
pub(crate) fn load(paths: &Paths) -> InquiryLedger {
    if let Ok(VersionedLedger::V1(ledger)) = private_file(paths).read() {
        return ledger;
    }

    let file = durable_file(paths);
    match file.read() {
        Ok(VersionedLedger::V1(ledger)) => ledger.without_unfinished(),
        Err(error) if error.kind() == io::ErrorKind::NotFound => InquiryLedger::default(),
        Err(error) => {
            tracing::warn!(%error, "ignoring {}; earlier faults may be asked about again", file.path().display());
            InquiryLedger::default()
        }
    }
}

/// Writes the summaries, the ledger and the open requests to the runtime directory.
///
/// The requests come last, so that no model is asked before the question has been counted.
pub(crate) fn publish(paths: &Paths, ledger: &InquiryLedger, time_limit: Duration) -> io::Result<()> {
    let public = summary::visible_summaries(ledger).into_iter().map(|summary| summary.for_reader(&TextReader::Anyone));
    public_file(paths).write(&public.collect())?;
    private_file(paths).write(&VersionedLedger::V1(ledger.clone()))?;
    request::requests_file(paths).write(&ledger.open_requests(time_limit))
}

pub(crate) fn save(paths: &Paths, ledger: InquiryLedger) -> io::Result<()> {
    durable_file(paths).write(&VersionedLedger::V1(ledger))
}
