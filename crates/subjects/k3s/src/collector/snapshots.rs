//! Detects a zeroed or emptied database of containerd's overlayfs snapshotter.
//!
//! containerd then starts and answers, but cannot create a container. Its list of snapshots leaves out the lost ones.
//! So this takes the names of image layers from `meta.db`, and asks for each.

use super::grpc;
use super::report::containerd::DAMAGED_HEADER_ERRORS;
use regex::bytes::Regex;
use std::collections::BTreeMap;
use std::io::{BufRead as _, BufReader, Read as _};
use std::path::Path;
use tonic::metadata::MetadataValue;
use tonic::transport::Channel;
use tonic::{Request, Status};
use zeta_bft_host::files;

const METADATA_DB: &str = "agent/containerd/io.containerd.metadata.v1.bolt/meta.db";
/// How much of `meta.db` is searched, in bytes.
const MAX_SEARCH_BYTES: u64 = 16 * 1024 * 1024;
const MAX_CHECKED_LAYERS: usize = 8;
/// The snapshotter's errors for a name that `meta.db` knows. The error for any other name quotes it after "snapshot".
const LOST_LAYER_ERRORS: [&str; 2] = ["snapshot does not exist", "bucket does not exist"];

#[derive(prost::Message)]
struct StatSnapshotRequest {
    #[prost(string, tag = "1")]
    snapshotter: String,
    #[prost(string, tag = "2")]
    key: String,
}

/// The names of the oldest image layers, found by searching the raw bytes of containerd's `meta.db`. Some may have been
/// deleted, because free pages are searched too.
pub(super) fn read_oldest_layers(data_dir: &Path) -> Vec<String> {
    let Ok(file) = files::open_no_follow(&data_dir.join(METADATA_DB)) else { return Vec::new() };
    let pattern = Regex::new(r"k8s\.io/([0-9]+)/(sha256:[0-9a-f]{64})").expect("a fixed, valid pattern");
    let text = |bytes: &[u8]| String::from_utf8_lossy(bytes).into_owned();

    let mut by_number = BTreeMap::new();
    for chunk in BufReader::new(file.take(MAX_SEARCH_BYTES)).split(b'\n').map_while(Result::ok) {
        for found in pattern.captures_iter(&chunk) {
            by_number.insert(text(&found[1]).parse::<u64>().ok(), text(&found[2]));
        }
    }
    by_number.into_values().take(MAX_CHECKED_LAYERS).collect()
}

/// Asks containerd for each layer. Returns its error if the snapshotter has none of them, and reports at least one as
/// lost or damaged.
pub(super) async fn find_damage(channel: &Channel, layers: &[String]) -> Option<String> {
    let mut damage = None;
    for layer in layers {
        let status = stat_snapshot(channel, layer).await.err()?;
        if LOST_LAYER_ERRORS.iter().chain(&DAMAGED_HEADER_ERRORS).any(|error| status.message().contains(error)) {
            damage = Some(status.message().to_owned());
        }
    }
    damage
}

async fn stat_snapshot(channel: &Channel, key: &str) -> Result<(), Status> {
    let mut request = Request::new(StatSnapshotRequest { snapshotter: "overlayfs".to_owned(), key: key.to_owned() });
    request.metadata_mut().insert("containerd-namespace", MetadataValue::from_static("k8s.io"));
    grpc::call_unary(channel, "/containerd.services.snapshots.v1.Snapshots/Stat", request).await
}
