//! Access control, rate limit and security headers for the status page.
//!
//! A web site can point its own DNS name at 127.0.0.1 and then read local ports through a visitor's browser (DNS
//! rebinding). Such a request still carries the site's name in `Host`, so only loopback and configured names are
//! accepted. The port is ignored, because an SSH tunnel changes it.

use axum::extract::{ConnectInfo, Request, State};
use axum::http::header::HOST;
use axum::http::{HeaderValue, StatusCode};
use axum::middleware::Next;
use axum::response::{IntoResponse, Response};
use std::collections::BTreeSet;
use std::net::{IpAddr, SocketAddr};
use std::sync::Arc;
use std::time::Duration;
use tokio::sync::Mutex;
use zeta_bft_config::status_page::canonical_host;

/// The minimum time between requests, across all clients. Excess requests wait instead of being refused. They cannot
/// pile up, because a connection carries one request at a time.
const REQUEST_GAP: Duration = Duration::from_millis(10);

const SECURITY_HEADERS: [(&str, &str); 5] = [
    (
        "content-security-policy",
        "default-src 'none'; script-src 'self'; style-src 'self'; img-src 'self'; connect-src 'self'; base-uri 'none'; \
         form-action 'none'; frame-ancestors 'none'; require-trusted-types-for 'script'",
    ),
    ("cross-origin-resource-policy", "same-origin"),
    ("x-content-type-options", "nosniff"),
    ("referrer-policy", "no-referrer"),
    ("cache-control", "no-store"),
];

const REFUSAL_TEXT: &str = "The status page is not served under this host name or to this client. Open it through an SSH tunnel as \
                       localhost, or add the name to `status_hosts` under [metrics] (NixOS: zeta.bft.metrics.statusHosts).\n";

pub(super) struct AccessGate {
    allowed_hosts: BTreeSet<String>,
    pacing_lock: Mutex<()>,
}

impl AccessGate {
    pub(super) fn new(hosts: BTreeSet<String>) -> Self {
        Self { allowed_hosts: hosts, pacing_lock: Mutex::new(()) }
    }

    /// Whether `client` may open the status page. `authority` is the request's `Host` header. Any client can claim
    /// `localhost`, so a loopback name is accepted only from a loopback address. Otherwise opening this port for
    /// Prometheus would expose the page too.
    fn allows(&self, client: IpAddr, authority: &str) -> bool {
        let with_port = authority.rsplit_once(':').filter(|(_, port)| port.parse::<u16>().is_ok());
        let Some(host) = canonical_host(with_port.map_or(authority, |(host, _)| host)) else { return false };
        let is_local = host == "localhost" || host.parse::<IpAddr>().is_ok_and(|ip| ip.is_loopback());
        (is_local && client.to_canonical().is_loopback()) || self.allowed_hosts.contains(&host)
    }
}

/// Middleware that paces the requests, refuses those that the gate does not allow, and adds the security headers.
pub(super) async fn guard_request(
    State(gate): State<Arc<AccessGate>>,
    ConnectInfo(client): ConnectInfo<SocketAddr>,
    request: Request,
    next: Next,
) -> Response {
    {
        let _turn = gate.pacing_lock.lock().await;
        tokio::time::sleep(REQUEST_GAP).await;
    }

    let hosts = request.headers().get_all(HOST).iter().map(|host| host.to_str().unwrap_or_default());
    let hosts: Vec<_> = hosts.chain(request.uri().authority().map(|authority| authority.as_str())).collect();
    let allowed = !hosts.is_empty() && hosts.iter().all(|host| gate.allows(client.ip(), host));

    let mut response =
        if allowed { next.run(request).await } else { (StatusCode::FORBIDDEN, REFUSAL_TEXT).into_response() };
    for (name, value) in SECURITY_HEADERS {
        response.headers_mut().insert(name, HeaderValue::from_static(value));
    }
    response
}

#[cfg(test)]
mod tests {
    use super::*;
    use proptest::prelude::*;

    #[test]
    fn a_remote_client_is_allowed_only_under_a_configured_host_name() {
        let gate = AccessGate::new(["node-1.lan".to_owned()].into());
        let [local, mapped, remote] = ["127.0.0.1", "::ffff:127.0.0.1", "10.0.0.2"].map(|ip| ip.parse().unwrap());
        for host in ["localhost", "127.0.0.1:9465", "[::1]:80"] {
            assert!(gate.allows(local, host) && gate.allows(mapped, host) && !gate.allows(remote, host), "{host}");
        }
        assert!(gate.allows(remote, "Node-1.lan.:9465"));
    }

    proptest! {
        #[test]
        fn a_host_that_only_contains_a_loopback_name_is_refused(before in "[ -~]{0,8}", after in "\\PC{0,8}") {
            let gate = AccessGate::new(BTreeSet::new());
            for host in [format!("{before}x.localhost{after}"), format!("{before}127.0.0.1{after}x")] {
                prop_assert!(!gate.allows(IpAddr::from([127, 0, 0, 1]), &host), "{}", host);
            }
        }
    }
}
