//! Listens for and connects to peers over TCP with mutual TLS, where configured.
//!
//! * TCP is used only for agents with a `[tcp.NAME]` table. Such a peer is dialled only at that address, with no
//!   fallback to its Unix socket.
//! * TCP serves the same gRPC services as the Unix socket. A certificate identifies the caller instead of peer
//!   credentials. Inspectors have read-only access.

use super::AgentError;
use crate::metrics::AgentMetrics;
use std::collections::BTreeMap;
use std::net::SocketAddr;
use std::time::Duration;
use tonic::service::Routes;
use tracing::warn;
use zeta_bft_config::Settings;
use zeta_bft_core::protocol::signing::SigningKey;
use zeta_bft_core::protocol::types::{PersonaId, Timestamp};
use zeta_bft_host::clock;
use zeta_bft_net::grpc::tls::issue::RENEW_BEFORE;
use zeta_bft_net::grpc::tls::{TcpServer, TlsIdentity, TlsMaterial, TlsPaths, serve};
use zeta_bft_net::v1::inspect_service_server::SERVICE_NAME as INSPECT;
use zeta_bft_net::v1::peer_service_server::SERVICE_NAME as PEER;

/// Time between warnings about an expiring certificate.
const EXPIRY_WARNING_INTERVAL: Duration = Duration::from_secs(24 * 3600);

/// This agent's TCP settings.
#[derive(Clone, Debug)]
pub(super) struct TcpTransport {
    pub(super) identity: TlsIdentity,
    listen: Option<SocketAddr>,
    addresses: BTreeMap<PersonaId, SocketAddr>,
}

impl TcpTransport {
    /// Loads this agent's TCP settings. Returns `None` if no agent is configured for TCP.
    pub(super) fn load(settings: &Settings, me: &PersonaId, key: &SigningKey) -> Result<Option<Self>, AgentError> {
        if settings.tcp.is_empty() {
            return Ok(None);
        }
        Ok(Some(Self {
            identity: TlsIdentity::new(TlsPaths::for_agent(&settings.paths, me), key)?,
            listen: settings.tcp.get(me).map(|tcp| tcp.listen),
            addresses: settings.tcp.iter().map(|(persona, tcp)| (persona.clone(), tcp.address)).collect(),
        }))
    }

    pub(super) fn address(&self, peer: &PersonaId) -> Option<SocketAddr> {
        self.addresses.get(peer).copied()
    }

    /// Starts the TCP server, if this agent has a listen address.
    pub(super) fn serve(&self, routes: Routes, metrics: AgentMetrics) -> Result<Option<TcpServer>, AgentError> {
        let Some(listen) = self.listen else { return Ok(None) };
        let on_handshake = move |outcome| metrics.count_tls_handshake(outcome);
        Ok(Some(serve(listen, &[PEER, INSPECT], routes, self.identity.clone(), on_handshake)?))
    }

    /// Reloads the certificates when they change, and warns before one expires. Never returns.
    pub(super) async fn watch_certificates(self, metrics: AgentMetrics) {
        let mut warned_at: Option<Timestamp> = None;
        let on_material = move |material: Option<&TlsMaterial>| {
            metrics.record_certificate_expiry(material);
            let Some(material) = material else { return };

            let now = clock::now();
            let earliest_expiry = material.own_end().min(material.ca_end());
            let expires_soon = earliest_expiry < (clock::since_unix_epoch() + RENEW_BEFORE).as_secs();
            if expires_soon && warned_at.is_none_or(|at| now.saturating_since(at) >= EXPIRY_WARNING_INTERVAL) {
                warned_at = Some(now);
                warn!(
                    ends = earliest_expiry,
                    "a TLS certificate has expired or expires soon; renew it with `zeta-bft certify`"
                );
            }
        };
        self.identity.follow(on_material).await;
    }
}
