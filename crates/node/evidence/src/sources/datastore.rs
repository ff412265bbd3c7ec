//! The size, members and newest snapshot of k3s's datastore. No stored object is shown.

use super::files;
use super::host::value_after;
use crate::document::SourceLines;
use crate::limit;
use std::net::SocketAddr;
use std::path::{Path, PathBuf};

const METRICS: [&str; 5] = [
    "etcd_server_has_leader",
    "etcd_server_leader_changes_seen_total",
    "etcd_server_quota_backend_bytes",
    "etcd_mvcc_db_total_size_in_use_in_bytes",
    "etcd_network_active_peers",
];

/// What the names and sizes of the datastore's files show.
#[derive(Default)]
struct DatastoreFiles {
    lines: Vec<String>,
    is_etcd: bool,
    metrics_address: Option<SocketAddr>,
}

/// Describes the datastore's files and, for embedded etcd, its members and metrics. `snapshots` is the configured
/// snapshot directory.
pub(super) async fn read(data_dir: &Path, snapshots: Option<PathBuf>) -> SourceLines {
    let directory = data_dir.join("server/db");
    let found = limit::read_on_thread("datastore", move || Ok(inspect_files(&directory, snapshots))).await?;
    if !found.is_etcd {
        return Ok(found.lines);
    }

    let (members, metrics) = tokio::join!(describe_members(data_dir.to_owned()), read_metrics(found.metrics_address));
    Ok([found.lines, vec![members], metrics].concat())
}

async fn describe_members(data_dir: PathBuf) -> String {
    let search = move || zeta_bft_k3s::inspect::read_member_urls(&data_dir).map_err(|error| error.to_string());
    match limit::read_on_thread("etcd's members", search).await {
        Ok(urls) if urls.is_empty() => "members: not found in the database".to_owned(),
        Ok(urls) => format!("members, perhaps with removed ones: {}", urls.join(", ")),
        Err(why) => format!("the members cannot be read: {why}"),
    }
}

async fn read_metrics(address: Option<SocketAddr>) -> Vec<String> {
    let Some(address) = address else { return Vec::new() };
    let is_wanted = |line: &&str| METRICS.iter().any(|name| line.starts_with(name));
    match limit::with_timeout(zeta_bft_k3s::inspect::fetch_metrics(address)).await {
        Ok(text) => text.lines().filter(is_wanted).map(str::to_owned).collect(),
        Err(why) => vec![format!("etcd's metrics at {address} cannot be read: {why}")],
    }
}

/// Describes the files of the SQLite or etcd datastore in `directory`. For etcd, also finds its loopback metrics
/// address.
fn inspect_files(directory: &Path, snapshots: Option<PathBuf>) -> DatastoreFiles {
    let etcd = directory.join("etcd");
    if !etcd.join("member").exists() {
        let sqlite = ["state.db", "state.db-wal"].map(|name| directory.join(name));
        let found = sqlite.iter().filter(|path| path.exists());
        let lines = found.map(|path| format!("SQLite: {}", files::describe(path))).collect();
        return DatastoreFiles { lines, ..DatastoreFiles::default() };
    }

    let mut logs = files::list(etcd.join("member/wal"));
    logs.retain(|path| path.extension().is_some_and(|extension| extension == "wal"));
    let snapshots = files::list(snapshots.unwrap_or_else(|| directory.join("snapshots")));
    let config = files::read_trimmed(etcd.join("config")).unwrap_or_default();

    let lines = vec![
        format!("embedded etcd: {}", files::describe(&etcd.join("member/snap/db"))),
        describe_newest("WAL file", &logs),
        describe_newest("snapshot", &snapshots),
        format!("this member: {}", value_after(&config, "name:").unwrap_or("unknown")),
    ];
    let urls = value_after(&config, "listen-metrics-urls:").unwrap_or_default().split(',');
    let mut addresses = urls.filter_map(|url| url.strip_prefix("http://")?.parse::<SocketAddr>().ok());
    DatastoreFiles { lines, is_etcd: true, metrics_address: addresses.find(|address| address.ip().is_loopback()) }
}

fn describe_newest(kind: &str, paths: &[PathBuf]) -> String {
    match paths.iter().max_by_key(|path| path.metadata().and_then(|file| file.modified()).ok()) {
        Some(path) => format!("newest {kind} of {}: {}", paths.len(), files::describe(path)),
        None => format!("no {kind} on this node"),
    }
}
