//! Sends pages through `zeta-bft-page@NUMBER.service`, because the warden has no network access.
//!
//! The warden writes the page to a file and passes only its number. The unit takes its delivery settings from the
//! root-owned configuration. At most [`MAX_WAITING`] files may exist, so undeliverable pages cannot fill `/run`.

use crate::BackendError;
use crate::page::read_failure;
use std::io::{self, ErrorKind};
use std::path::Path;
use std::sync::atomic::{AtomicU64, Ordering};
use tokio::io::AsyncWriteExt as _;
use tokio::sync::oneshot;
use tokio::task::JoinSet;
use zeta_bft_host::paths::Paths;
use zeta_bft_host::systemd::bus::manager_proxy;
use zeta_bft_host::systemd::proxy::JOB_MODE_FAIL;
use zeta_bft_host::systemd::{ObserverRequest, SystemdConnection, failed_call_error};
use zeta_bft_host::{clock, files, socket};

const MAX_WAITING: usize = 64;

static COUNTER: AtomicU64 = AtomicU64::new(0);

/// Writes the page file, starts the page unit and waits for it to finish.
pub(super) async fn send(systemd: &SystemdConnection, paths: &Paths, page: &[u8]) -> Result<(), BackendError> {
    let number = format!("{}{:03}", clock::unix_ms(), COUNTER.fetch_add(1, Ordering::Relaxed) % 1000);
    let file = paths.page(&number);
    let failed = |error: io::Error| BackendError::Refused(format!("cannot write {}: {error}", file.display()));

    if let Some(directory) = file.parent() {
        std::fs::create_dir_all(directory).map_err(failed)?;
        remove_old_pages(directory).map_err(failed)?;
        if std::fs::read_dir(directory).map_err(failed)?.count() >= MAX_WAITING {
            return Err(BackendError::Refused(format!(
                "page queue is full: {MAX_WAITING} undelivered pages in {}",
                directory.display()
            )));
        }
    }

    let _server = write_or_serve_page(&file, page).map_err(failed)?;
    let job_result = run_unit(systemd, &format!("zeta-bft-page@{number}.service")).await;
    // Keep the file if the D-Bus connection was lost: the unit may not have read it yet.
    if !matches!(job_result, Ok(None)) {
        let _ = std::fs::remove_file(&file);
    }

    match job_result?.as_deref() {
        Some("done") => Ok(()),
        None => Err(BackendError::Refused("lost the connection to systemd, so delivery is unconfirmed".into())),
        Some(result) => Err(BackendError::Refused(read_failure(paths, &number).unwrap_or_else(|| {
            format!("the page unit ended with result `{result}`. See `journalctl -u zeta-bft-page@{number}`")
        }))),
    }
}

/// Writes the page to `file`. If there is no space, serves it on a socket at that path until the result is dropped.
fn write_or_serve_page(file: &Path, page: &[u8]) -> io::Result<Option<JoinSet<()>>> {
    match files::create(file, page, 0o644) {
        Err(error) if error.kind() == ErrorKind::StorageFull => {}
        written => return written.map(|()| None),
    }

    let listener = socket::listen(file, 0o666)?;
    let page = page.to_vec();
    let mut server = JoinSet::new();
    server.spawn(async move {
        while let Ok((mut reader, _)) = listener.accept().await {
            // A page fits into the socket's buffer, so no reader can stall this. The unit reports a failed read.
            let _ = reader.write_all(&page).await;
        }
    });
    Ok(Some(server))
}

/// Tests whether systemd would start a page unit, by asking it to start the one that checks the warden. The request
/// passes through D-Bus and polkit as a page does. That unit already runs, so nothing is started or logged.
pub(super) async fn may_start_page_unit(systemd: &SystemdConnection) -> bool {
    let Ok(manager) = manager_proxy(&systemd.connection).await else { return false };
    manager.start_unit("zeta-bft-page@warden.service", JOB_MODE_FAIL).await.is_ok()
}

/// Starts the unit and returns its job's result, or `None` if the connection was lost first.
async fn run_unit(systemd: &SystemdConnection, unit: &str) -> Result<Option<String>, BackendError> {
    let manager = manager_proxy(&systemd.connection).await.map_err(failed_call_error)?;
    let job = manager.start_unit(unit, JOB_MODE_FAIL).await.map_err(failed_call_error)?;

    let (result_sender, job_result) = oneshot::channel();
    // Ignore a send error: it drops `result_sender`, so `job_result` fails and the result is `None`.
    let _ = systemd.requests.send(ObserverRequest::AwaitJob(job.to_string(), result_sender)).await;
    Ok(job_result.await.ok())
}

/// Removes leftover page files older than two hours. Younger ones may still be in delivery.
fn remove_old_pages(directory: &Path) -> io::Result<()> {
    const MAX_AGE: std::time::Duration = std::time::Duration::from_secs(2 * 3600);
    for entry in std::fs::read_dir(directory)? {
        let entry = entry?;
        let written = entry.metadata()?.modified()?.duration_since(std::time::UNIX_EPOCH).unwrap_or_default();
        if clock::since_unix_epoch().saturating_sub(written) > MAX_AGE {
            std::fs::remove_file(entry.path())?;
        }
    }
    Ok(())
}
