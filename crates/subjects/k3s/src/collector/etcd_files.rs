//! Reads from a damaged etcd's files whether it has other members, and finds its newest snapshot.
//!
//! Nothing simpler shows that a server is alone. The first server's options and `initial-cluster` never name those that
//! joined later, and the temporary etcd that k3s starts first always logs a single member.

use crate::settings::K3sSettings;
use crate::settings::discovery::EtcdOptions;
use regex::bytes::Regex;
use serde::{Deserialize, Serialize};
use std::collections::BTreeSet;
use std::io::{self, Read};
use std::os::unix::fs::MetadataExt as _;
use std::path::{Path, PathBuf};
use zeta_bft_host::files;
use zeta_bft_host::permissions::shell_quote_path;

/// Only this directory shows that etcd has run. k3s writes `server/db/etcd/name` whatever its datastore is.
const MEMBER_DIRECTORY: &str = "server/db/etcd/member";
const DATABASE_PATH: &str = "server/db/etcd/member/snap/db";
/// Bytes that are searched at once.
const CHUNK_BYTES: u64 = 256 * 1024;
/// Bytes that are searched again with the next chunk. A match is shorter than this.
const OVERLAP_BYTES: usize = 512;
/// How much of the database [`read_member_urls`] searches. The limit spares the disk, which a running etcd needs too.
const MAX_SEARCHED_BYTES: u64 = 256 * 1024 * 1024;
/// A member's first address, as JSON. In a `.snap` file that JSON is inside a string.
const PEER_URL_PATTERN: &str = r#"peerURLs\\?":\[\\?"(https?://[0-9A-Za-z.:\[\]_-]{1,260})\\?""#;
/// Where the advice unpacks a compressed snapshot. Only root can read that directory.
const UNZIPPED_SNAPSHOT: &str = "/root/etcd-snapshot.db";

/// Whether this server is the only member of its etcd cluster.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum EtcdMembership {
    Sole,
    /// The files name several members. Some may have been removed since.
    Shared,
    Unknown,
}

impl EtcdMembership {
    /// Counts the members that the database, the write-ahead log and raft's snapshots name. The database names every
    /// member, and so do the other two together, so one damaged file hides none.
    pub(crate) fn read(data_dir: &Path) -> Self {
        match read_first_two_peer_urls(&data_dir.join(MEMBER_DIRECTORY)).map(|urls| urls.len()) {
            Ok(0) | Err(_) => Self::Unknown,
            Ok(1) => Self::Sole,
            Ok(_) => Self::Shared,
        }
    }
}

/// The peer URLs in etcd's database, whether or not etcd runs. Free pages can still name a removed member.
pub fn read_member_urls(data_dir: &Path) -> io::Result<Vec<String>> {
    let database = files::open_no_follow(&data_dir.join(DATABASE_PATH))?;
    let mut urls = BTreeSet::new();
    collect_peer_urls(database.take(MAX_SEARCHED_BYTES), &mut urls, usize::MAX)?;
    Ok(urls.into_iter().collect())
}

/// Whether a running server is the only one of its cluster. `None` if it has no datastore yet. An etcd database that is
/// too large to search counts as shared.
pub(crate) fn is_sole_server(data_dir: &Path, options: &EtcdOptions) -> Option<bool> {
    if options.joins || options.is_external {
        return Some(false);
    }

    match data_dir.join(DATABASE_PATH).metadata() {
        Ok(database) if database.size() > MAX_SEARCHED_BYTES => Some(false),
        Ok(_) => Some(read_member_urls(data_dir).is_ok_and(|members| members.len() == 1)),
        Err(_) if data_dir.join(MEMBER_DIRECTORY).exists() => None,
        // A server that uses SQLite is always alone.
        Err(_) if data_dir.join("server/db/state.db").exists() => Some(true),
        Err(_) => None,
    }
}

/// Finds the peer URLs in the `snap` and `wal` files of etcd's `member` directory. It stops once it has found two.
fn read_first_two_peer_urls(member: &Path) -> io::Result<BTreeSet<String>> {
    let mut urls = BTreeSet::new();

    for entry in member.join("snap").read_dir()?.chain(member.join("wal").read_dir()?) {
        let path = entry?.path();
        // etcd preallocates its next log file under this name.
        if path.extension().is_some_and(|extension| extension == "tmp") {
            continue;
        }

        collect_peer_urls(files::open_no_follow(&path)?, &mut urls, 2)?;
    }
    Ok(urls)
}

/// Adds the peer URLs in `file` to `urls`, until there are `max_urls`.
fn collect_peer_urls(mut file: impl Read, urls: &mut BTreeSet<String>, max_urls: usize) -> io::Result<()> {
    let pattern = Regex::new(PEER_URL_PATTERN).expect("a fixed, valid pattern");
    let mut bytes = Vec::new();
    while urls.len() < max_urls && file.by_ref().take(CHUNK_BYTES).read_to_end(&mut bytes)? > 0 {
        urls.extend(pattern.captures_iter(&bytes).map(|found| String::from_utf8_lossy(&found[1]).into_owned()));
        bytes.drain(..bytes.len().saturating_sub(OVERLAP_BYTES));
    }
    Ok(())
}

/// What the recovery of a damaged etcd can start from.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum EtcdSurvey {
    Sole { directory: String, snapshot: Option<EtcdSnapshot> },
    Shared,
    Unknown,
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct EtcdSnapshot {
    /// Seconds of Unix time.
    pub(crate) taken: u64,
    pub(crate) restore_command: String,
}

impl EtcdSnapshot {
    pub(crate) fn taken_at_rfc3339(&self) -> String {
        zeta_bft_host::dates::rfc3339_s(self.taken)
    }
}

impl EtcdSurvey {
    /// Decides what a recovery can start from. For a sole member, this searches the disk for the newest snapshot.
    pub(crate) fn new(data_dir: &Path, options: &EtcdOptions, membership: EtcdMembership) -> Self {
        if options.joins || membership == EtcdMembership::Shared {
            return Self::Shared;
        }
        if membership == EtcdMembership::Unknown {
            return Self::Unknown;
        }

        let directory = options.snapshot_dir.clone().unwrap_or_else(|| data_dir.join("server/db/snapshots"));
        let snapshot = newest_snapshot(&directory)
            .map(|(taken, path)| EtcdSnapshot { taken, restore_command: restore_command(&path, data_dir, options) });
        Self::Sole { directory: directory.display().to_string(), snapshot }
    }
}

/// The time and path of the newest complete snapshot. k3s names one `NAME-NODE-TIME`, with `.zip` if it is compressed.
/// The time in the name is used, because copying a file changes its modification time.
fn newest_snapshot(directory: &Path) -> Option<(u64, PathBuf)> {
    let time_and_path = |entry: std::fs::DirEntry| {
        let metadata = entry.metadata().ok()?;
        if !metadata.is_file() || metadata.size() == 0 {
            return None;
        }

        let name = entry.file_name().into_string().ok()?;
        let (_, time) = name.trim_end_matches(".zip").rsplit_once('-')?;
        Some((time.parse::<u32>().ok()?.into(), entry.path()))
    };
    directory.read_dir().ok()?.flatten().filter_map(time_and_path).max()
}

/// The shell command that resets the cluster to `snapshot`.
fn restore_command(snapshot: &Path, data_dir: &Path, options: &EtcdOptions) -> String {
    let mut words = Vec::new();
    let mut file = shell_quote_path(snapshot);
    // Current versions fail to restore a compressed snapshot (k3s issue 14526).
    if snapshot.extension().is_some_and(|extension| extension == "zip") {
        words.push(format!("unzip -p {file} >{UNZIPPED_SNAPSHOT} &&"));
        file = UNZIPPED_SNAPSHOT.into();
    }

    words.push(format!("k3s server --cluster-reset --cluster-reset-restore-path={file}"));
    if data_dir != Path::new(K3sSettings::DATA) {
        words.push(format!("--data-dir={}", shell_quote_path(data_dir)));
    }
    // Otherwise k3s takes the path for the name of an object in S3.
    if options.uses_s3 {
        words.push("--etcd-s3=false".to_owned());
    }
    words.join(" ")
}
