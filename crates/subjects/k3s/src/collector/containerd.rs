//! Probes the containerd that k3s starts. Only root may connect to its socket.
//!
//! The probe is the CRI's `Version`, on a connection that stays open. containerd's log is read only while that request
//! fails. The [`snapshots`] are checked after each start of k3s, and the [`pause_image`] at every probe.

use super::report::containerd::{
    ContainerdFacts, ContainerdFailure, ContainerdFault, ContainerdLogScanner, ContainerdState,
};
use super::worker::BlockingWorker;
use super::{grpc, pause_image, snapshots};
use crate::log::tail;
use std::error::Error as _;
use std::os::unix::fs::MetadataExt as _;
use std::path::{Path, PathBuf};
use std::time::{Duration, SystemTime};
use tonic::transport::Channel;
use tonic::{Code, Request, Status};
use zeta_bft_core::protocol::types::Timestamp;
use zeta_bft_host::{clock, files};
use zeta_bft_net::grpc::client::{UnixConnectError, connect_with_keep_alive};
use zeta_bft_untrusted as untrusted;

const SOCKET: &str = "run/k3s/containerd/containerd.sock";
/// The path of containerd's log, relative to k3s's data directory.
const LOG: &str = "agent/containerd/containerd.log";
/// How much of the log's end is read, in bytes.
const LOG_TAIL_BYTES: u64 = 256 * 1024;
/// The interval between keep-alive pings. It is long because containerd closes a connection that pings more often than
/// every five minutes.
const KEEP_ALIVE: Duration = Duration::from_hours(1);

/// Watches containerd during one run of k3s.
pub(super) struct ContainerdWatch {
    socket: PathBuf,
    channel: Option<Channel>,
    was_ready: bool,
    failing_since: Option<Timestamp>,
    log_reader: BlockingWorker<ContainerdLogReader, Option<LogScan>>,
    data_dir: BlockingWorker<PathBuf, Vec<String>>,
    /// The image layers to ask for: `None` until they are read, and empty once the check has passed.
    layers: Option<Vec<String>>,
    config: BlockingWorker<PathBuf, Option<String>>,
    /// The name of the pause image: `None` until containerd's configuration is read.
    pause_image: Option<Option<String>>,
}

impl ContainerdWatch {
    /// Watches the containerd of the k3s in `unit`. `root` is the root of the file system: `/`, except in tests.
    pub(super) fn new(root: &Path, unit: &str, data_dir: &Path) -> Self {
        let run_link = root.join(format!("run/systemd/units/invocation:{unit}"));
        let log_reader = ContainerdLogReader { log: data_dir.join(LOG), run_link, run_began: None, read: None };
        Self {
            socket: root.join(SOCKET),
            channel: None,
            was_ready: false,
            failing_since: None,
            log_reader: BlockingWorker::new(log_reader),
            data_dir: BlockingWorker::new(data_dir.to_owned()),
            layers: None,
            config: BlockingWorker::new(data_dir.to_owned()),
            pause_image: None,
        }
    }

    /// Probes containerd and returns its state. `None` if k3s has never started containerd on this node.
    pub(super) async fn collect(&mut self, limit: Duration) -> Option<ContainerdFacts> {
        let probed = tokio::time::timeout(limit, Box::pin(self.probe())).await;
        let state = probed.unwrap_or(ContainerdState::TimedOut);
        let now = clock::now();
        if state == ContainerdState::Ready
            && let Some(line) = self.snapshot_damage(limit).await
        {
            return Some(ContainerdFacts {
                state: ContainerdState::NotReady(line.clone()),
                was_ready: false,
                failing_for: now.saturating_since(*self.failing_since.get_or_insert(now)),
                failure: Some(ContainerdFailure { fault: ContainerdFault::SnapshotsDamaged, line }),
                missing_pause_image: None,
            });
        }

        let is_failing = state.passes() == Some(false);
        self.failing_since = if is_failing { self.failing_since.or(Some(now)) } else { None };
        self.was_ready |= state == ContainerdState::Ready;
        let failing_for = self.failing_since.map_or(Duration::ZERO, |since| now.saturating_since(since));

        let mut runtime =
            ContainerdFacts { state, was_ready: self.was_ready, failing_for, failure: None, missing_pause_image: None };
        if runtime.state == ContainerdState::Ready {
            runtime.missing_pause_image = self.missing_pause_image(limit).await;
        } else {
            match self.log_reader.run_with_timeout(limit, ContainerdLogReader::scan_log).await.flatten() {
                Some(evidence) => runtime.failure = evidence.failure,
                None if runtime.state == ContainerdState::Absent && !self.was_ready => return None,
                None => {}
            }
        }
        Some(runtime)
    }

    /// The name of the pause image, if containerd answers that it does not have it.
    async fn missing_pause_image(&mut self, limit: Duration) -> Option<String> {
        if self.pause_image.is_none() {
            self.pause_image =
                self.config.run_with_timeout(limit, |data_dir| pause_image::read_image_name(data_dir)).await;
        }
        let name = self.pause_image.as_ref()?.as_ref()?;

        let asking = Box::pin(pause_image::is_missing(self.channel.as_ref()?, name));
        let is_missing = tokio::time::timeout(limit, asking).await.ok()?;
        is_missing.then(|| untrusted::safe_line(name))
    }

    /// Describes the damage if containerd's snapshotter has lost the image layers. Once this check has passed, it has
    /// no layers left to ask for.
    async fn snapshot_damage(&mut self, limit: Duration) -> Option<String> {
        if self.layers.is_none() {
            self.layers =
                self.data_dir.run_with_timeout(limit, |data_dir| snapshots::read_oldest_layers(data_dir)).await;
        }
        let layers = self.layers.as_mut()?;

        let asking = Box::pin(snapshots::find_damage(self.channel.as_ref()?, layers));
        let Some(error) = tokio::time::timeout(limit, asking).await.ok()? else {
            layers.clear();
            return None;
        };
        Some(untrusted::safe_line(&format!("the snapshotter's metadata.db has lost the image layers: {error}")))
    }

    /// Asks containerd for its version, on the open connection if that still works, and otherwise on a new one.
    async fn probe(&mut self) -> ContainerdState {
        if let Some(channel) = self.channel.take()
            && request_version(&channel).await.is_ok()
        {
            self.channel = Some(channel);
            return ContainerdState::Ready;
        }

        let channel = match connect_with_keep_alive(&self.socket, KEEP_ALIVE).await {
            Ok(connection) => connection.channel,
            Err(UnixConnectError::Absent { .. } | UnixConnectError::Handshake { .. }) => {
                return ContainerdState::Absent;
            }
            Err(UnixConnectError::TimedOut { .. }) => return ContainerdState::TimedOut,
            Err(UnixConnectError::Refused { source, .. }) => return ContainerdState::Unknown(source.to_string()),
            Err(error @ UnixConnectError::PathTooLong { .. }) => return ContainerdState::Unknown(error.to_string()),
        };
        match request_version(&channel).await {
            Ok(()) => {
                self.channel = Some(channel);
                ContainerdState::Ready
            }
            // A status with a `source()` is a transport error, so the connection broke. Errors sent by containerd have
            // no source.
            Err(status) if status.source().is_some() => ContainerdState::Absent,
            Err(status) => ContainerdState::NotReady(untrusted::safe_line(status.message())),
        }
    }
}

/// Calls the CRI's `Version` method. The request and response are treated as empty messages, so the CRI's protobuf
/// definitions are not needed.
async fn request_version(channel: &Channel) -> Result<(), Status> {
    let call = |path| grpc::call_unary(channel, path, Request::new(()));
    match call("/runtime.v1.RuntimeService/Version").await {
        // Fall back to the `v1alpha2` API, because containerd before 1.6 lacks `v1`.
        Err(status) if status.code() == Code::Unimplemented => {
            call("/runtime.v1alpha2.RuntimeService/Version").await.map_err(|_| status)
        }
        result => result,
    }
}

/// The result of reading containerd's log.
struct LogScan {
    failure: Option<ContainerdFailure>,
}

/// Reads containerd's log. That may block, so it runs in a [`BlockingWorker`].
struct ContainerdLogReader {
    log: PathBuf,
    /// The path of the link that systemd creates when k3s starts and removes when it exits. The link's modification
    /// time gives k3s's start time.
    run_link: PathBuf,
    run_began: Option<SystemTime>,
    /// A cache of the last log scan: the log's inode and size, and the failure found, if any.
    read: Option<((u64, u64), Option<ContainerdFailure>)>,
}

impl ContainerdLogReader {
    /// Looks for a failure in containerd's log. `None` if the log is missing or unreadable.
    fn scan_log(&mut self) -> Option<LogScan> {
        if self.run_began.is_none() {
            self.run_began = std::fs::symlink_metadata(&self.run_link).and_then(|link| link.modified()).ok();
        }

        let file = files::open_plain(&self.log).ok()?;
        let metadata = file.metadata().ok()?;
        let position = (metadata.ino(), metadata.len());
        if self.read.as_ref().is_none_or(|(read, _)| *read != position) {
            let bytes = tail::read_last_lines(&file, LOG_TAIL_BYTES).ok()?;
            let mut scanner = ContainerdLogScanner::default();
            String::from_utf8_lossy(&bytes).lines().for_each(|line| scanner.scan_line(line));
            self.read = Some((position, scanner.failure));
        }

        // Ignore the failure if the log was last written before k3s started, because its cause may have been fixed
        // since.
        let is_current = match self.run_began {
            Some(began) => metadata.modified().is_ok_and(|written| written >= began),
            None => true,
        };
        let failure = match &self.read {
            Some((_, failure)) if is_current => failure.clone(),
            _ => None,
        };
        Some(LogScan { failure })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn a_failure_counts_only_if_it_was_logged_during_this_run() {
        let dir = tempfile::tempdir().unwrap();
        let root = dir.path();
        let log = dir.path().join(LOG);
        let collect = async || ContainerdWatch::new(root, "k3s.service", root).collect(Duration::from_secs(30)).await;
        assert_eq!(collect().await, None, "containerd has never run");

        for directory in ["run/systemd/units", "agent/containerd"] {
            std::fs::create_dir_all(root.join(directory)).unwrap();
        }
        std::os::unix::fs::symlink("0", root.join("run/systemd/units/invocation:k3s.service")).unwrap();
        std::fs::write(&log, include_str!("../../../../../tests/fixtures/k3s/containerd/truncated.log")).unwrap();
        let ContainerdFacts { state, failure, .. } = collect().await.unwrap();
        assert_eq!((state, failure.unwrap().fault), (ContainerdState::Absent, ContainerdFault::MetadataDamaged));

        std::fs::File::open(&log).unwrap().set_modified(SystemTime::UNIX_EPOCH).unwrap();
        assert_eq!(collect().await.unwrap().failure, None);
    }
}
