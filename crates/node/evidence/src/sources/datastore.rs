//! The size, members and newest snapshot of k3s's datastore. No stored object is shown.

use super::files;
use super::host::after;
use crate::document::Lines;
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
struct OnDisk {
    lines: Vec<String>,
    is_etcd: bool,
    metrics: Option<SocketAddr>,
}

pub(super) async fn read(data_dir: &Path, snapshots: Option<PathBuf>) -> Lines {
    let directory = data_dir.join("server/db");
    let found = limit::blocking("datastore", move || Ok(on_disk(&directory, snapshots))).await?;
    if !found.is_etcd {
        return Ok(found.lines);
    }

    let (members, metrics) = tokio::join!(members(data_dir.to_owned()), metrics(found.metrics));
    Ok([found.lines, vec![members], metrics].concat())
}

async fn members(data_dir: PathBuf) -> String {
    let search = move || zeta_bft_k3s::inspect::members(&data_dir).map_err(|error| error.to_string());
    match limit::blocking("etcd's members", search).await {
        Ok(urls) if urls.is_empty() => "members: not found in the database".to_owned(),
        Ok(urls) => format!("members, perhaps with removed ones: {}", urls.join(", ")),
        Err(why) => format!("the members cannot be read: {why}"),
    }
}

async fn metrics(address: Option<SocketAddr>) -> Vec<String> {
    let Some(address) = address else { return Vec::new() };
    let is_wanted = |line: &&str| METRICS.iter().any(|name| line.starts_with(name));
    match limit::within(zeta_bft_k3s::inspect::metrics(address)).await {
        Ok(text) => text.lines().filter(is_wanted).map(str::to_owned).collect(),
        Err(why) => vec![format!("etcd's metrics at {address} cannot be read: {why}")],
    }
}

fn on_disk(directory: &Path, snapshots: Option<PathBuf>) -> OnDisk {
    let etcd = directory.join("etcd");
    if !etcd.join("member").exists() {
        let sqlite = ["state.db", "state.db-wal"].map(|name| directory.join(name));
        let found = sqlite.iter().filter(|path| path.exists());
        let lines = found.map(|path| format!("SQLite: {}", files::describe(path))).collect();
        return OnDisk { lines, ..OnDisk::default() };
    }

    let mut logs = files::list(etcd.join("member/wal"));
    logs.retain(|path| path.extension().is_some_and(|extension| extension == "wal"));
    let snapshots = files::list(snapshots.unwrap_or_else(|| directory.join("snapshots")));
    let config = files::read(etcd.join("config")).unwrap_or_default();

    let lines = vec![
        format!("embedded etcd: {}", files::describe(&etcd.join("member/snap/db"))),
        newest("WAL file", &logs),
        newest("snapshot", &snapshots),
        format!("this member: {}", after(&config, "name:").unwrap_or("unknown")),
    ];
    let urls = after(&config, "listen-metrics-urls:").unwrap_or_default().split(',');
    let mut addresses = urls.filter_map(|url| url.strip_prefix("http://")?.parse::<SocketAddr>().ok());
    OnDisk { lines, is_etcd: true, metrics: addresses.find(|address| address.ip().is_loopback()) }
}

fn newest(kind: &str, paths: &[PathBuf]) -> String {
    match paths.iter().max_by_key(|path| path.metadata().and_then(|file| file.modified()).ok()) {
        Some(path) => format!("newest {kind} of {}: {}", paths.len(), files::describe(path)),
        None => format!("no {kind} on this node"),
    }
}
