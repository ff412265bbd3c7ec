//! The spool is the file that keeps open alerts, undelivered notices and the alerter's memory across restarts. It
//! exists only while there is something to keep.
//!
//! A separate task rewrites the whole file. If the file cannot be read or written, paging continues from memory.
//! A spool that cannot be written goes to the runtime directory instead, where it survives a restart of the pager.

use super::queue::{Delivery, DeliveryQueue};
use super::sent::SentAlerts;
use crate::destination::Destination;
use crate::notice::PageMessage;
use crate::saved_state::state_directory;
use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;
use std::io;
use std::path::{Path, PathBuf};
use std::sync::OnceLock;
use std::time::Duration;
use tokio::sync::{oneshot, watch};
use tracing::{error, info};
use zeta_bft_alerter::AlerterMemory;
use zeta_bft_causes::Cause;
use zeta_bft_core::protocol::types::Timestamp;
use zeta_bft_host::paths::Paths;
use zeta_bft_host::{clock, files};

const VERSION: u32 = 1;
/// Maximum file size, in bytes. It is enough for about 2,000 notices of the maximum length, or 40,000 usual ones.
pub const MAX_BYTES: u64 = 32 * 1024 * 1024;
const WRITE_RETRY: Duration = Duration::from_secs(10);

/// The content of the file that keeps open alerts, undelivered notices and the alerter's memory across restarts.
#[derive(Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Spool {
    version: u32,
    pub(super) alerts: Vec<PageMessage>,
    pub(super) queue: Vec<Delivery>,
    #[serde(default, skip_serializing_if = "AlerterMemory::is_empty")]
    memory: AlerterMemory,
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    addresses: BTreeMap<Destination, u64>,
    /// The boot in which `memory` was saved.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    boot: Option<String>,
}

fn current_boot_id() -> Option<String> {
    static BOOT: OnceLock<Option<String>> = OnceLock::new();
    BOOT.get_or_init(|| Some(clock::boot_id().ok()?.to_string())).clone()
}

impl Spool {
    pub(super) fn new(alerts: Vec<PageMessage>, queue: Vec<Delivery>) -> Self {
        Self {
            version: VERSION,
            alerts,
            queue,
            memory: AlerterMemory::default(),
            addresses: BTreeMap::new(),
            boot: None,
        }
    }

    pub fn snapshot(sent: &SentAlerts, queue: &DeliveryQueue) -> Self {
        let spool = Self::new(sent.open_pages().cloned().collect(), queue.deliveries_to_save());
        Self { addresses: sent.addresses.clone(), ..spool }
    }

    /// Leaves out the pages about failed deliveries that were raised after `since_ms`. From the start of an upgrade, a
    /// warden that pages by itself can deliver nothing, and that is no fault of a destination.
    pub fn without_delivery_failures(mut self, since_ms: u64) -> Self {
        let is_about_failure =
            |page: &mut PageMessage| page.topic.cause == Cause::PagesUndelivered && page.started_ms >= since_ms;
        for page in self.alerts.extract_if(.., is_about_failure) {
            self.queue.retain(|delivery| delivery.notice.topic != page.topic);
        }
        self
    }

    pub fn restore(self, now: Timestamp, sent: &mut SentAlerts, queue: &mut DeliveryQueue) {
        sent.restore(now, self.alerts);
        sent.addresses.extend(self.addresses);
        queue.restore(self.queue);
    }

    pub fn with_memory(self, memory: AlerterMemory) -> Self {
        let boot = if memory.is_empty() { None } else { current_boot_id() };
        Self { boot, memory, ..self }
    }

    /// The alerter's saved memory. If it is from an earlier boot, the waits in it are dropped.
    pub fn memory_to_resume(&self) -> AlerterMemory {
        let mut memory = self.memory.clone();
        if self.boot != current_boot_id() {
            memory.restart_page_delays();
        }
        memory
    }

    /// Serialises the spool. Returns no bytes if there is nothing to save.
    pub fn to_bytes(&self) -> Vec<u8> {
        if self.alerts.is_empty() && self.queue.is_empty() && self.memory.is_empty() {
            return Vec::new();
        }
        serde_json::to_vec(self).expect("a spool has a JSON form")
    }

    pub fn parse(bytes: &[u8]) -> io::Result<Self> {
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

/// Where releases up to 0.9.0, in which the warden paged, kept the spool. If both files exist, the first is the newer.
pub fn wardens_files(paths: &Paths) -> [PathBuf; 2] {
    [paths.run(), paths.state()].map(|directory| directory.join("warden/pages.json"))
}

/// Takes the page about a warden that is down from the file in which releases up to 0.9.0 kept it.
fn take_warden_down_file(paths: &Paths) -> Option<Spool> {
    #[derive(Deserialize)]
    struct Saved {
        page: Option<PageMessage>,
        queue: Vec<Delivery>,
    }

    let files = [&paths.run().join("page"), state_directory(paths)].map(|directory| directory.join("warden-down.json"));
    let bytes = files.iter().find_map(|file| files::read_regular(file, MAX_BYTES).ok())?;
    let Saved { page, queue } = serde_json::from_slice(&bytes).ok()?;
    files.iter().for_each(|file| drop(files::remove(file)));
    Some(Spool::new(page.into_iter().collect(), queue))
}

/// Writes `bytes` to `file`, or to `spare` if that fails. No bytes remove the file. Returns the result for `file`.
fn write_with_fallback(file: &Path, spare: &Path, bytes: &[u8]) -> io::Result<()> {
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

/// Sends the saved spool to `loaded`, and then rewrites it whenever `contents` changes, until the sender is dropped.
pub async fn load_and_keep_saved(paths: Paths, loaded: oneshot::Sender<Spool>, mut contents: watch::Receiver<Vec<u8>>) {
    let file = state_directory(&paths).join("pages.json");
    // The spool goes here while `file` cannot be written. If this one exists, it is the newer.
    let spare = paths.run().join("page/pages.json");

    let files = [spare.clone(), file.clone()];
    let read = move || files.iter().find_map(|path| load(path)).or_else(|| take_warden_down_file(&paths));
    let spool = tokio::task::spawn_blocking(read).await.ok().flatten();
    let _ = loaded.send(spool.unwrap_or_else(|| Spool::new(Vec::new(), Vec::new())));

    let mut is_failing = false;
    loop {
        let is_closed = tokio::select! {
            changed = contents.changed() => changed.is_err(),
            () = tokio::time::sleep(WRITE_RETRY), if is_failing => false,
        };
        if is_closed && !is_failing {
            return;
        }

        let path = file.clone();
        let bytes = contents.borrow_and_update().clone();
        let spare = spare.clone();
        let written = tokio::task::spawn_blocking(move || write_with_fallback(&path, &spare, &bytes))
            .await
            .unwrap_or_else(|error| Err(error.into()));

        match (&written, is_failing) {
            (Err(error), false) => {
                error!(%error, "cannot write {}; pages are still sent, but a stop or a reboot would lose undelivered ones", file.display());
            }
            (Ok(()), true) => info!("the page spool can be written again"),
            _ => {}
        }
        is_failing = written.is_err();
        if is_closed {
            return;
        }
    }
}
