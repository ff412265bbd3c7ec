//! Keeps the destinations' secrets in memory, and reads them again before they are used.
//!
//! Only root can read their files. Under systemd, each connection to `zeta-bft-pager-secrets.socket` starts a unit that
//! answers with their present content. If that fails, the last known secrets stay.

use std::sync::Arc;
use std::time::Duration;
use tokio::io::BufReader;
use tokio::net::UnixStream;
use tokio::sync::{Mutex, watch};
use zeta_bft_core::protocol::types::Timestamp;
use zeta_bft_host::paths::{Paths, ServiceManager};
use zeta_bft_host::{clock, socket};
use zeta_bft_paging::send::Secrets;

/// The time limit of one read, and so the longest that a test page waits for it.
pub(crate) const READ_LIMIT: Duration = Duration::from_secs(20);

pub(crate) struct SecretStore {
    paths: Paths,
    known: watch::Sender<Arc<Secrets>>,
    /// When the last read began. It is locked during a read.
    read_at: Mutex<Option<Timestamp>>,
}

impl SecretStore {
    pub(crate) fn new(paths: Paths) -> Arc<Self> {
        Arc::new(Self { paths, known: watch::Sender::default(), read_at: Mutex::default() })
    }

    /// The secrets, read again if they are older than `max_age`. It waits for that for at most `patience`.
    pub(crate) async fn fresh(self: &Arc<Self>, max_age: Duration, patience: Duration) -> Arc<Secrets> {
        let _ = tokio::time::timeout(patience, tokio::spawn(Arc::clone(self).refresh(max_age))).await;
        self.last_known()
    }

    pub(crate) fn last_known(&self) -> Arc<Secrets> {
        Arc::clone(&self.known.borrow())
    }

    pub(crate) async fn refresh(self: Arc<Self>, max_age: Duration) {
        let asked_at = clock::now();
        let mut read_at = self.read_at.lock().await;
        if read_at.is_some_and(|at| at + max_age > asked_at) {
            return;
        }

        *read_at = Some(clock::now());
        match tokio::time::timeout(READ_LIMIT, read(self.paths.clone())).await.unwrap_or(Err("no answer".into())) {
            Ok(secrets) => drop(self.known.send_replace(Arc::new(secrets))),
            Err(error) => tracing::warn!(error, "cannot read the page secrets; using the last known ones"),
        }
    }
}

async fn read(paths: Paths) -> Result<Secrets, String> {
    if ServiceManager::for_paths(&paths) == ServiceManager::Up {
        return tokio::task::spawn_blocking(move || Secrets::read(&paths.keys()))
            .await
            .map_err(|error| error.to_string());
    }

    let stream = UnixStream::connect(paths.run().join("page-secrets.sock")).await.map_err(|error| error.to_string())?;
    let answer = socket::read_line(&mut BufReader::new(stream)).await.map_err(|error| error.to_string())?;
    answer.ok_or_else(|| "zeta-bft-pager-secrets@.service has failed".to_owned())
}
