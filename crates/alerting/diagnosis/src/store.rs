//! The files that hold the inquiries.
//!
//! | File | Readers | Purpose |
//! |---|---|---|
//! | `RUN/warden/diagnoses.json` | all | The answers without their quotes. |
//! | `RUN/warden/diagnosis-ledger.json` | warden, root | Everything. It survives a restart even if the disk is full. |
//! | `STATE/warden/diagnosis-ledger.json` | warden, root | A copy that survives a reboot. |

use crate::ledger::Ledger;
use crate::request;
use crate::summary::{self, Summary};
use serde::{Deserialize, Serialize};
use std::io;
use std::time::Duration;
use zeta_bft_host::clock;
use zeta_bft_host::paths::Paths;
use zeta_bft_host::polled::PolledFile;
use zeta_bft_host::stored::StoredFile;

const LEDGER: &str = "diagnosis-ledger.json";
const MAX_BYTES: u64 = 4 * 1024 * 1024;

#[derive(Serialize, Deserialize)]
#[serde(tag = "version")]
enum Stored {
    #[serde(rename = "1")]
    V1(Ledger),
}

fn public(paths: &Paths) -> PolledFile<Vec<Summary>> {
    PolledFile::new(paths.warden_socket().with_file_name("diagnoses.json"), MAX_BYTES)
}

fn private(paths: &Paths) -> PolledFile<Stored> {
    PolledFile::new(paths.warden_socket().with_file_name(LEDGER), MAX_BYTES).private()
}

fn durable(paths: &Paths) -> StoredFile<Stored> {
    StoredFile::new(paths.state().join("warden").join(LEDGER)).max_bytes(MAX_BYTES).no_follow()
}

/// The recent diagnoses without their quotes, oldest first.
pub fn read_public(paths: &Paths) -> Vec<Summary> {
    recent(public(paths).read().unwrap_or_default())
}

/// The recent diagnoses, oldest first. They have their quotes if this user may read them.
pub fn read(paths: &Paths) -> Vec<Summary> {
    match private(paths).read() {
        Ok(Stored::V1(ledger)) => recent(summary::of_ledger(&ledger)),
        Err(_) => read_public(paths),
    }
}

fn recent(mut summaries: Vec<Summary>) -> Vec<Summary> {
    summaries.retain(|summary| !summary.has_expired(clock::unix_ms()));
    summaries
}

/// Removes what an earlier warden published, because `[diagnosis]` is now off.
pub fn withdraw(paths: &Paths) {
    let _ = request::file(paths).remove();
    let _ = public(paths).remove();
    let _ = private(paths).remove();
}

pub(crate) fn load(paths: &Paths) -> Ledger {
    if let Ok(Stored::V1(ledger)) = private(paths).read() {
        return ledger;
    }

    let file = durable(paths);
    match file.read() {
        Ok(Stored::V1(ledger)) => ledger.without_unfinished(),
        Err(error) if error.kind() == io::ErrorKind::NotFound => Ledger::default(),
        Err(error) => {
            tracing::warn!(%error, "ignoring {}; earlier faults may be asked about again", file.path().display());
            Ledger::default()
        }
    }
}

/// The requests come last, so that no model is asked before the question has been counted.
pub(crate) fn publish(paths: &Paths, ledger: &Ledger, time_limit: Duration) -> io::Result<()> {
    public(paths).write(&summary::of_ledger(ledger).into_iter().map(Summary::without_quotes).collect())?;
    private(paths).write(&Stored::V1(ledger.clone()))?;
    request::file(paths).write(&ledger.requests(time_limit))
}

pub(crate) fn save(paths: &Paths, ledger: Ledger) -> io::Result<()> {
    durable(paths).write(&Stored::V1(ledger))
}
