//! The fleet view for the status page. Agents cannot reach etcd, so the fleet process reads it for them, on demand.
//!
//! A client connects to a Unix socket and gets one JSON value: `{"view": ...}` or `{"problem": ...}`. Client input is
//! ignored.

use crate::connection::{FleetConnection, etcd_failure};
use crate::paths::FleetPaths;
use crate::settings::FleetSettings;
use crate::view::{FleetView, trouble};
use serde_json::{Value, json};
use std::time::Duration;
use tokio::io::AsyncWriteExt as _;
use tokio::net::UnixListener;
use zeta_bft_cli::error::Failure;
use zeta_bft_core::protocol::types::Timestamp;
use zeta_bft_host::{clock, socket};

/// How long a view read from etcd is cached.
const CACHE_LIFE: Duration = Duration::from_secs(5);
/// Time limit for reading etcd. It must expire before the agent that serves the status page gives up on this socket.
/// Otherwise that page would blame the fleet process for a slow etcd.
const READ_LIMIT: Duration = Duration::from_millis(1500);
const WRITE_LIMIT: Duration = Duration::from_millis(100);
/// The pause between two clients. It limits the load that local users can cause.
const CLIENT_GAP: Duration = Duration::from_millis(20);
/// The most nodes in one answer. Unhealthy nodes come first.
const MAX_NODES: usize = 50;

/// Answers each client of the view socket with the fleet's state as JSON, which is cached for [`CACHE_LIFE`]. Returns
/// only if the socket cannot be opened; the fleet process then runs without it.
pub(super) async fn serve(paths: FleetPaths, settings: FleetSettings) {
    let listener = match listen(&paths) {
        Ok(listener) => listener,
        Err(error) => return tracing::warn!(%error, "cannot serve the fleet view; the status page will lack it"),
    };

    let mut fleet = None;
    let mut answer = String::new();
    let mut expires = Timestamp::ZERO;
    loop {
        if let Ok((mut client, _)) = listener.accept().await {
            if clock::now() >= expires {
                let view = tokio::time::timeout(READ_LIMIT, read_view_json(&paths, &settings, &mut fleet)).await;
                let view = view.unwrap_or_else(|_| Err(Failure::new("the fleet's etcd did not answer in time")));
                answer = view.unwrap_or_else(|problem| json!({ "problem": problem.to_string() })).to_string();
                expires = clock::now() + CACHE_LIFE;
            }
            let _ = tokio::time::timeout(WRITE_LIMIT, client.write_all(answer.as_bytes())).await;
        }
        tokio::time::sleep(CLIENT_GAP).await;
    }
}

fn listen(paths: &FleetPaths) -> std::io::Result<UnixListener> {
    let path = paths.view_socket();
    if let Some(directory) = path.parent() {
        std::fs::create_dir_all(directory)?;
    }
    socket::listen(&path, 0o666)
}

/// Reads the fleet view from etcd and builds the JSON answer. `fleet` keeps the connection between calls.
async fn read_view_json(
    paths: &FleetPaths,
    settings: &FleetSettings,
    fleet: &mut Option<FleetConnection>,
) -> Result<Value, Failure> {
    let fleet = match fleet {
        Some(fleet) => fleet,
        None => fleet.insert(FleetConnection::open(paths, settings.clone())?),
    };
    fleet.refresh(paths)?;
    let mut view = FleetView::read(fleet).await.map_err(etcd_failure)?;

    let total = view.nodes.len();
    let healthy = view.nodes.iter().filter(|node| node.is_healthy()).count();
    let alert = trouble::silent_nodes_warning(&view, settings.node.as_str());

    view.nodes.sort_by_key(|node| node.is_healthy());
    view.nodes.truncate(MAX_NODES);
    Ok(json!({ "view": view, "total": total, "healthy": healthy, "alert": alert }))
}
