//! Tests the observer against well-behaved and hostile servers on loopback.

pub(crate) mod authority;
mod peers;
mod pods;
mod samples;
mod server;
mod trust;
mod unfriendly;

use super::endpoint::Endpoint;
use super::listener::ListenerLookup;
use super::sample::Probe;
use super::tls::{IdentityLoader, TlsIdentity};
use super::{K3sObserver, request};
use crate::settings::{ApiCredential, K3sSettings, NodeRole};
use authority::Authority;
use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;

/// A generous time limit, which is reached only if the server never responds.
const PATIENT: Duration = Duration::from_secs(10);
/// A time limit for tests that expect a timeout.
const SHORT: Duration = Duration::from_secs(2);

fn me() -> u32 {
    rustix::process::getuid().as_raw()
}

/// A directory with a CA file, and settings that use it.
struct Place {
    dir: tempfile::TempDir,
    settings: K3sSettings,
}

impl Place {
    fn of(authority: &Authority) -> Self {
        let dir = tempfile::tempdir().unwrap();
        let mut settings = K3sSettings::new(NodeRole::Server);
        settings.ca = dir.path().join("ca.crt");
        settings.certificates = Vec::new();
        settings.agent_folder = dir.path().to_owned();
        settings.mounts = vec![dir.path().to_owned()];
        settings.listener_uid = Some(me());
        settings.kubelet = None;
        settings.kube_proxy = None;
        settings.clock = false;
        let place = Self { dir, settings };
        place.write("ca.crt", &authority.pem);
        place
    }

    /// Replaces a file atomically.
    fn write(&self, name: &str, text: &str) -> std::path::PathBuf {
        let new = self.dir.path().join("new");
        let path = self.dir.path().join(name);
        std::fs::write(&new, text).unwrap();
        std::fs::rename(&new, &path).unwrap();
        path
    }

    fn with(mut self, credential: ApiCredential) -> Self {
        self.settings.credential = credential;
        self
    }

    fn observer(&self) -> K3sObserver {
        K3sObserver::start(self.settings.clone(), None, None).unwrap()
    }

    fn identity(&self) -> Result<Arc<TlsIdentity>, String> {
        IdentityLoader::new(&self.settings).refresh()
    }
}

fn endpoint(address: SocketAddr) -> Endpoint {
    Endpoint::new(address, Some(ListenerLookup::expecting_uid(me())), PATIENT)
}

fn status(code: u16, said: &str) -> Probe {
    Probe::Status { code, said: said.to_owned() }
}

async fn livez(endpoint: &Endpoint, place: &Place, limit: Duration) -> Probe {
    request::probe_https(endpoint, &place.identity(), "/livez", limit).await
}
