//! Probes `/ping` on a server whose other probes go to the API server's internal port, which does not have that path.
//!
//! Before 2024, k3s's supervisor did not listen on loopback if `bind-address` was set. A failure therefore counts only
//! after the probe has passed once.

use super::endpoint::Endpoint;
use super::listener::ListenerLookup;
use super::request;
use super::sample::Probe;
use super::tls::TlsIdentity;
use crate::settings::K3sSettings;
use std::net::SocketAddr;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

/// Probes the supervisor of one run of k3s.
pub(super) struct SupervisorProber {
    endpoint: Endpoint,
    has_passed: AtomicBool,
}

impl SupervisorProber {
    pub(super) fn new(address: SocketAddr, settings: &K3sSettings) -> Self {
        let endpoint = Endpoint::new(
            address,
            settings.listener_uid.map(ListenerLookup::expecting_uid),
            settings.shared_connection_wait(),
        );
        Self { endpoint, has_passed: AtomicBool::new(false) }
    }

    /// Probes `/ping`. The result is [`Probe::Off`] until the probe has passed once.
    pub(super) async fn ping(&self, identity: &Result<Arc<TlsIdentity>, String>, timeout: Duration) -> Probe {
        let probe = request::probe_https(&self.endpoint, identity, "/ping", timeout).await;
        let had_passed = self.has_passed.fetch_or(probe.is_ok(), Ordering::Relaxed);

        if had_passed || probe.is_ok() { probe } else { Probe::Off }
    }
}
