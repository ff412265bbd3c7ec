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
use zeta_bft_host::permissions::shell_word;

/// Only this shows that etcd has run. k3s writes `server/db/etcd/name` whatever its datastore is.
const MEMBER: &str = "server/db/etcd/member";
const DATABASE: &str = "server/db/etcd/member/snap/db";
/// Bytes that are searched at once.
const CHUNK: u64 = 256 * 1024;
/// Bytes that are searched again with the next chunk. A match is shorter than this.
const OVERLAP: usize = 512;
/// How much of the database [`members`] searches. A running etcd needs the same disk.
const MAX_LISTED_BYTES: u64 = 256 * 1024 * 1024;
/// A member's first address, as JSON. In a `.snap` file that JSON is inside a string.
const PEER_URL: &str = r#"peerURLs\\?":\[\\?"(https?://[0-9A-Za-z.:\[\]_-]{1,260})\\?""#;
/// Where the advice unpacks a compressed snapshot. Only root can read that directory.
const UNZIPPED: &str = "/root/etcd-snapshot.db";

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Membership {
    Sole,
    /// The files name several members. Some may have been removed since.
    Shared,
    Unknown,
}

impl Membership {
    /// Searches the bytes of the database, the write-ahead log and raft's snapshots. The database names every member, and
    /// so do the other two together, so one damaged file hides none.
    pub(crate) fn read(data_dir: &Path) -> Self {
        match peer_urls(&data_dir.join(MEMBER)).map(|urls| urls.len()) {
            Ok(0) | Err(_) => Self::Unknown,
            Ok(1) => Self::Sole,
            Ok(_) => Self::Shared,
        }
    }
}

/// The peer URLs in etcd's database, whether or not etcd runs. Free pages can still name a removed member.
pub fn members(data_dir: &Path) -> io::Result<Vec<String>> {
    let database = files::open_plain(&data_dir.join(DATABASE))?;
    let mut urls = BTreeSet::new();
    search(database.take(MAX_LISTED_BYTES), &mut urls, usize::MAX)?;
    Ok(urls.into_iter().collect())
}

/// Whether a running server is the only one of its cluster. `None` if it has no datastore yet.
pub(crate) fn is_sole_server(data_dir: &Path, options: &EtcdOptions) -> Option<bool> {
    if options.joins || options.is_external {
        return Some(false);
    }

    match data_dir.join(DATABASE).metadata() {
        Ok(database) if database.size() > MAX_LISTED_BYTES => Some(false),
        Ok(_) => Some(members(data_dir).is_ok_and(|members| members.len() == 1)),
        Err(_) if data_dir.join(MEMBER).exists() => None,
        Err(_) => data_dir.join("server/db/state.db").exists().then_some(true),
    }
}

/// Stops once it has found two addresses.
fn peer_urls(member: &Path) -> io::Result<BTreeSet<String>> {
    let mut urls = BTreeSet::new();

    for entry in member.join("snap").read_dir()?.chain(member.join("wal").read_dir()?) {
        let path = entry?.path();
        // etcd preallocates its next log file under this name.
        if path.extension().is_some_and(|extension| extension == "tmp") {
            continue;
        }

        search(files::open_plain(&path)?, &mut urls, 2)?;
    }
    Ok(urls)
}

/// Adds the peer URLs in `file` to `urls`, until there are `enough`.
fn search(mut file: impl Read, urls: &mut BTreeSet<String>, enough: usize) -> io::Result<()> {
    let pattern = Regex::new(PEER_URL).expect("a fixed, valid pattern");
    let mut bytes = Vec::new();
    while urls.len() < enough && file.by_ref().take(CHUNK).read_to_end(&mut bytes)? > 0 {
        urls.extend(pattern.captures_iter(&bytes).map(|found| String::from_utf8_lossy(&found[1]).into_owned()));
        bytes.drain(..bytes.len().saturating_sub(OVERLAP));
    }
    Ok(())
}

/// What the recovery of a damaged etcd can start from.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum Survey {
    Sole { directory: String, snapshot: Option<Snapshot> },
    Shared,
    Unknown,
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Snapshot {
    /// Seconds of Unix time.
    pub(crate) taken: u64,
    pub(crate) restore_command: String,
}

impl Snapshot {
    pub(crate) fn date(&self) -> String {
        zeta_bft_host::dates::rfc3339_s(self.taken)
    }
}

impl Survey {
    pub(crate) fn new(data_dir: &Path, options: &EtcdOptions, membership: Membership) -> Self {
        if options.joins || membership == Membership::Shared {
            return Self::Shared;
        }
        if membership == Membership::Unknown {
            return Self::Unknown;
        }

        let directory = options.snapshot_dir.clone().unwrap_or_else(|| data_dir.join("server/db/snapshots"));
        let snapshot = newest_snapshot(&directory)
            .map(|(taken, path)| Snapshot { taken, restore_command: restore_command(&path, data_dir, options) });
        Self::Sole { directory: directory.display().to_string(), snapshot }
    }
}

/// The time and path of the newest complete snapshot. k3s names one `NAME-NODE-TIME`, with `.zip` if it is compressed.
/// The time in the name is used, because copying a file changes its modification time.
fn newest_snapshot(directory: &Path) -> Option<(u64, PathBuf)> {
    let dated = |entry: std::fs::DirEntry| {
        entry.metadata().ok().filter(|file| file.is_file() && file.size() > 0)?;
        let name = entry.file_name().into_string().ok()?;
        let (_, time) = name.trim_end_matches(".zip").rsplit_once('-')?;
        Some((time.parse::<u32>().ok()?.into(), entry.path()))
    };
    directory.read_dir().ok()?.flatten().filter_map(dated).max()
}

fn restore_command(snapshot: &Path, data_dir: &Path, options: &EtcdOptions) -> String {
    let mut words = Vec::new();
    let mut file = shell_word(snapshot);
    // Current versions fail to restore a compressed snapshot (k3s issue 14526).
    if snapshot.extension().is_some_and(|extension| extension == "zip") {
        words.push(format!("unzip -p {file} >{UNZIPPED} &&"));
        file = UNZIPPED.into();
    }

    words.push(format!("k3s server --cluster-reset --cluster-reset-restore-path={file}"));
    if data_dir != Path::new(K3sSettings::DATA) {
        words.push(format!("--data-dir={}", shell_word(data_dir)));
    }
    // Otherwise k3s takes the path for the name of an object in S3.
    if options.uses_s3 {
        words.push("--etcd-s3=false".to_owned());
    }
    words.join(" ")
}
