//! The spool is the file that keeps open alerts, undelivered notices and the alerter's memory across restarts. It exists
//! only while there is something to keep.
//!
//! A separate task rewrites the whole file. If the file cannot be read or written, paging continues from memory.
//! A spool that cannot be written goes to the runtime directory instead, where it survives a restart of the warden.

use super::queue::{Delivery, Queue};
use super::sent::Sent;
use super::{Event, Pager};
use crate::notice::Message;
use serde::{Deserialize, Serialize};
use std::io;
use std::path::{Path, PathBuf};
use std::sync::OnceLock;
use std::time::Duration;
use tokio::sync::watch;
use tracing::{error, info};
use zeta_bft_alerter::Memory;
use zeta_bft_core::protocol::types::Timestamp;
use zeta_bft_host::paths::Paths;
use zeta_bft_host::{clock, files};

const VERSION: u32 = 1;
/// Maximum file size, in bytes. It is enough for full queues in which every text has the maximum length.
const MAX_BYTES: u64 = 32 * 1024 * 1024;
const WRITE_RETRY: Duration = Duration::from_secs(10);

#[derive(Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Spool {
    version: u32,
    pub(super) alerts: Vec<Message>,
    pub(super) queue: Vec<Delivery>,
    #[serde(default, skip_serializing_if = "Memory::is_empty")]
    memory: Memory,
    /// The boot in which `memory` was saved.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    boot: Option<String>,
}

fn this_boot() -> Option<String> {
    static BOOT: OnceLock<Option<String>> = OnceLock::new();
    BOOT.get_or_init(|| Some(clock::boot_id().ok()?.to_string())).clone()
}

impl Spool {
    pub(super) fn new(alerts: Vec<Message>, queue: Vec<Delivery>) -> Self {
        Self { version: VERSION, alerts, queue, memory: Memory::default(), boot: None }
    }

    pub fn of(sent: &Sent, queue: &Queue) -> Self {
        Self::new(sent.open().cloned().collect(), queue.saved())
    }

    pub fn restore(self, now: Timestamp, sent: &mut Sent, queue: &mut Queue) {
        sent.restore(now, self.alerts);
        queue.restore(self.queue);
    }

    pub(super) fn with_memory(self, memory: Memory) -> Self {
        Self { boot: if memory.is_empty() { None } else { this_boot() }, memory, ..self }
    }

    pub(super) fn memory_of_this_boot(&self) -> Memory {
        let mut memory = self.memory.clone();
        if self.boot != this_boot() {
            memory.forget_waits();
        }
        memory
    }

    /// Serialises the spool. Returns no bytes if there is nothing to save.
    pub(super) fn to_bytes(&self) -> Vec<u8> {
        if self.alerts.is_empty() && self.queue.is_empty() && self.memory.is_empty() {
            return Vec::new();
        }
        serde_json::to_vec(self).expect("a spool has a JSON form")
    }

    pub(super) fn parse(bytes: &[u8]) -> io::Result<Self> {
        #[derive(Deserialize)]
        struct Header {
            version: u32,
        }
        match serde_json::from_slice::<Header>(bytes)?.version {
            VERSION => Ok(serde_json::from_slice(bytes)?),
            other => Err(io::Error::other(format!("it has version {other}, and this release reads version {VERSION}"))),
        }
    }
}

pub(super) fn file(paths: &Paths) -> PathBuf {
    paths.state().join("warden/pages.json")
}

/// The file that exists, and is newer than [`file()`], while that cannot be written.
pub(super) fn spare_file(paths: &Paths) -> PathBuf {
    paths.run().join("warden/pages.json")
}

/// Returns the result for `file`, whatever happens to `spare`.
fn write(file: &Path, spare: &Path, bytes: &[u8]) -> io::Result<()> {
    let write_to = |path| if bytes.is_empty() { files::remove(path) } else { files::replace(path, bytes, 0o600) };
    let written = write_to(file);

    let _ = if written.is_ok() { files::remove(spare) } else { write_to(spare) };
    written
}

/// Reads the saved alerts and undelivered pages. An unusable file is renamed, so that the operator can inspect it.
fn load(file: &Path) -> Option<Spool> {
    match files::read_regular(file, MAX_BYTES).and_then(|bytes| Spool::parse(&bytes)) {
        Ok(spool) => Some(spool),
        Err(error) if error.kind() == io::ErrorKind::NotFound => None,
        Err(error) => {
            let aside = file.with_extension("json.damaged");
            let kept = if std::fs::rename(file, &aside).is_ok() { &aside } else { file };
            error!(%error, "cannot read the page spool, so earlier undelivered pages are not sent; see {}", kept.display());
            None
        }
    }
}

/// Loads the spool file, then rewrites it whenever `contents` changes, until the sender is dropped.
pub(super) async fn keep(file: PathBuf, spare: PathBuf, pager: Pager, mut contents: watch::Receiver<Vec<u8>>) {
    let files = [spare.clone(), file.clone()];
    let loaded = tokio::task::spawn_blocking(move || files.iter().find_map(|path| load(path))).await.ok().flatten();
    pager.send(Event::Loaded(loaded.unwrap_or_else(|| Spool::new(Vec::new(), Vec::new()))));

    let mut failing = false;
    loop {
        let last = tokio::select! {
            changed = contents.changed() => changed.is_err(),
            () = tokio::time::sleep(WRITE_RETRY), if failing => false,
        };
        if last && !failing {
            return;
        }

        let path = file.clone();
        let bytes = contents.borrow_and_update().clone();
        let spare = spare.clone();
        let written = tokio::task::spawn_blocking(move || write(&path, &spare, &bytes))
            .await
            .unwrap_or_else(|error| Err(error.into()));

        match (&written, failing) {
            (Err(error), false) => {
                error!(%error, "cannot write {}; pages are still sent, but a stop or a reboot would lose undelivered ones", file.display());
            }
            (Ok(()), true) => info!("the page spool can be written again"),
            _ => {}
        }
        failing = written.is_err();
        if last {
            return;
        }
    }
}
