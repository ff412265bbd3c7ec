//! Follows the tunnels that k3s opens to each server, through which `kubectl logs` and `exec` reach the kubelet.
//!
//! The messages are those of k3s's `pkg/agent/tunnel`. Before 2024, k3s logged neither a success nor a failure's URL.

use super::fatal::mask_and_truncate;
use super::record::readable_message;
use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;
use std::net::SocketAddr;
use std::time::Duration;

/// A failing tunnel logs at least this often. If packets are dropped, Linux gives up an attempt after 127 s.
pub(crate) const QUIET_PERIOD: Duration = Duration::from_mins(3);
const MAX_SERVERS: usize = 16;

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct FailingTunnel {
    pub server: SocketAddr,
    /// For how long it is known to have failed.
    pub lasted: Duration,
    /// The latest error, masked.
    pub error: String,
}

#[derive(Clone, Debug)]
struct TunnelFailures {
    first: Duration,
    last: Duration,
    line: String,
    /// Whether this version of k3s logs it when the tunnel connects again.
    logs_success: bool,
}

#[derive(Clone, Debug, Default)]
pub(super) struct TunnelLog(BTreeMap<SocketAddr, TunnelFailures>);

impl TunnelLog {
    /// Notes a tunnel's failure or its end, if `line` reports one. `body` is `line` without its header. The message
    /// must begin the body, because other records quote a pod's own text.
    pub(super) fn add_line(&mut self, line: &str, body: &str, at: Duration) {
        if body.starts_with("Remotedialer proxy error") {
            self.add_failure(line, at);
        } else if let Some(server) = server_no_longer_failing(body) {
            self.0.remove(&server);
        }
    }

    /// Records a failure of the tunnel to the server that `line` names. A version of k3s that names the URL also logs
    /// the tunnel's recovery.
    fn add_failure(&mut self, line: &str, at: Duration) {
        let in_url = address_after("wss://", line);
        let Some(server) = in_url.or_else(|| address_after("dial tcp ", line)) else { return };
        self.0.retain(|_, failures| at.saturating_sub(failures.last) < QUIET_PERIOD);

        let first = self.0.remove(&server).map_or(at, |failures| failures.first);
        if self.0.len() < MAX_SERVERS {
            self.0.insert(
                server,
                TunnelFailures { first, last: at, line: line.to_owned(), logs_success: in_url.is_some() },
            );
        }
    }

    /// The tunnels whose last failure was within [`QUIET_PERIOD`]. If k3s would have logged a recovery, a tunnel counts
    /// as failing until `now`, and otherwise until its last failure.
    pub(super) fn summary(&self, now: Duration) -> Vec<FailingTunnel> {
        let current = self.0.iter().filter(|(_, failures)| now.saturating_sub(failures.last) < QUIET_PERIOD);
        let describe = |(server, failures): (&SocketAddr, &TunnelFailures)| {
            let until = if failures.logs_success { now } else { failures.last };
            let error = readable_message(&mask_and_truncate(&failures.line));
            FailingTunnel { server: *server, lasted: until.saturating_sub(failures.first), error }
        };
        current.map(describe).collect()
    }
}

/// The server whose tunnel this message reports as connected or given up.
fn server_no_longer_failing(body: &str) -> Option<SocketAddr> {
    match body.strip_prefix("Stopped tunnel to ") {
        Some(rest) => leading_address(rest),
        None => address_after("wss://", body.strip_prefix("Remotedialer connected to proxy")?),
    }
}

fn address_after(marker: &str, text: &str) -> Option<SocketAddr> {
    leading_address(text.rsplit_once(marker)?.1)
}

fn leading_address(text: &str) -> Option<SocketAddr> {
    text.split(['/', '"', ' ']).next()?.trim_end_matches(':').parse().ok()
}
