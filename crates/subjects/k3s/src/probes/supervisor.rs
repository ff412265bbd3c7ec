//! Probes `/ping` on a server whose other probes go to the API server's internal port, which does not have that path.
//!
//! With `bind-address`, k3s's supervisor has also listened on loopback only since 2024. So the probe counts once it has passed.

use super::endpoint::Endpoint;
use super::listener::Listeners;
use super::request;
use super::sample::Probe;
use super::tls::Identity;
use crate::settings::K3sSettings;
use std::net::SocketAddr;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

/// The supervisor of one run of k3s.
pub(super) struct Supervisor {
    endpoint: Endpoint,
    has_passed: AtomicBool,
}

impl Supervisor {
    pub(super) fn new(address: SocketAddr, settings: &K3sSettings) -> Self {
        let endpoint = Endpoint::new(address, settings.listener_uid.map(Listeners::of), settings.patience());
        Self { endpoint, has_passed: AtomicBool::new(false) }
    }

    pub(super) async fn ping(&self, identity: &Result<Arc<Identity>, String>, limit: Duration) -> Probe {
        let probe = request::https(&self.endpoint, identity, "/ping", limit).await;
        let had_passed = self.has_passed.fetch_or(probe.is_ok(), Ordering::Relaxed);

        if had_passed || probe.is_ok() { probe } else { Probe::Off }
    }
}
