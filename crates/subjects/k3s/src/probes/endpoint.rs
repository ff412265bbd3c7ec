//! Sends HTTP probes to one port. Reuses one connection, and limits each response's time and size.
//!
//! * Requests share one connection. If it stays busy, a temporary second one is opened, so a request that hangs does
//!   not block the probes of other URL paths.
//! * The time limit runs from getting a connection to the last byte. An HTTP status that arrives in time is used even
//!   if the body is incomplete.
//! * A connection closed by the server is replaced at once and is not a fault. A connection is not reused after
//!   [`MAX_REUSE_TIME`], after the CA or credential changed, or after the server's certificate expired.
//! * A port without TLS is probed only if the kernel says that k3s owns the listener. If a TLS handshake stalls, the
//!   same check tells whether the server is k3s. The check runs while connecting, under the same time limit.

use super::listener::{ListenerLookup, ListenerOwner};
use super::sample::{Probe, ProbeError};
use super::tls::{TlsIdentity, TlsRefusal};
use crate::collector::certificates::Certificate;
use hyper::header::{AUTHORIZATION, HOST, USER_AGENT};
use hyper::{Request, http};
use std::io::{self, ErrorKind};
use std::net::SocketAddr;
use std::pin::pin;
use std::sync::atomic::AtomicBool;
use std::sync::{Arc, Mutex, PoisonError};
use std::time::Duration;
use tokio::io::{AsyncRead, AsyncWrite};
use tokio::net::TcpStream;
use tokio::time::{Instant, timeout, timeout_at};
use zeta_bft_core::protocol::types::Timestamp;
use zeta_bft_host::clock;
use zeta_bft_net::http_client::{HttpConnection, ReceivedBody, read_body};

/// Maximum time a connection is reused, so that a renewed server certificate is noticed.
pub(crate) const MAX_REUSE_TIME: Duration = Duration::from_mins(10);
/// Maximum size of a response's headers, in bytes.
const MAX_HEADER_BYTES: usize = 16 * 1024;
/// Maximum bytes of a body that are drained so that the connection can be reused.
const MAX_DRAIN_BYTES: usize = 64 * 1024;

/// A port that is probed repeatedly.
pub(crate) struct Endpoint {
    address: SocketAddr,
    /// Used to check which user listens on the port. `None` skips that check.
    listeners: Option<ListenerLookup>,
    /// How long a request waits for the shared connection before it opens its own.
    shared_connection_wait: Duration,
    shared_connection: tokio::sync::Mutex<Option<ReusableConnection>>,
    server_certificate: Mutex<Option<Certificate>>,
    /// Whether this API server has said that it has no `etcd-readiness` check.
    pub(super) lacks_etcd_readiness: AtomicBool,
}

#[derive(Clone, Copy, Debug)]
pub(crate) struct GetRequest<'a> {
    pub(crate) path: &'a str,
    /// Maximum bytes of the body to keep.
    pub(crate) max_body_bytes: usize,
    /// The time limit. It starts when the request gets a connection, so waiting for one does not count.
    pub(crate) timeout: Duration,
}

#[derive(Debug, PartialEq, Eq)]
pub(crate) struct ProbeResponse {
    pub(crate) code: u16,
    /// The bytes of the body that arrived in time, up to [`GetRequest::max_body_bytes`].
    pub(crate) body: Vec<u8>,
    /// Whether `body` is complete.
    pub(crate) is_body_complete: bool,
}

/// A response, and what became of the connection that carried it.
struct Exchange {
    response: ProbeResponse,
    is_connection_reusable: bool,
}

/// Why a request got no response.
enum RequestFailure {
    TimedOut,
    /// The connection closed. Holds the reason if the server rejected our certificate.
    Closed(Option<ProbeError>),
    NotHttp,
}

impl From<RequestFailure> for Probe {
    fn from(failed: RequestFailure) -> Self {
        match failed {
            RequestFailure::TimedOut | RequestFailure::Closed(None) => Self::TimedOut,
            RequestFailure::Closed(Some(reason)) => Self::Unable(reason),
            RequestFailure::NotHttp => Self::Stranger,
        }
    }
}

/// Sends one request without TLS on an open stream. The error is the probe result to report.
pub(crate) async fn get_over_stream<T>(stream: T, get: GetRequest<'_>) -> Result<ProbeResponse, Probe>
where
    T: AsyncRead + AsyncWrite + Unpin + Send + 'static,
{
    let GetRequest { path, max_body_bytes, timeout: limit } = get;
    let deadline = clock::deadline(limit);
    let request = Request::get(path).header(HOST, "127.0.0.1").body(String::new());
    let request = request.map_err(|error| Probe::Unable(format!("cannot request {path:?}: {error}").into()))?;

    let mut connection = ReusableConnection::new(stream, None, None).await?;
    let exchange = connection.send(request, max_body_bytes, deadline).await.map_err(Probe::from)?;
    Ok(exchange.response)
}

impl Endpoint {
    /// Creates an endpoint. `listeners` looks up which user listens on the port. It is ignored unless `address` is
    /// loopback, because the kernel does not know other nodes' sockets.
    pub(crate) fn new(
        address: SocketAddr,
        listeners: Option<ListenerLookup>,
        shared_connection_wait: Duration,
    ) -> Self {
        let listeners = if address.ip().is_loopback() { listeners } else { None };
        Self {
            address,
            listeners,
            shared_connection_wait,
            shared_connection: tokio::sync::Mutex::default(),
            server_certificate: Mutex::default(),
            lacks_etcd_readiness: false.into(),
        }
    }

    pub(super) const fn address(&self) -> SocketAddr {
        self.address
    }

    /// The TLS certificate that the server most recently presented, if the pinned CA signed it. It may have expired.
    pub(crate) fn server_certificate(&self) -> Option<Certificate> {
        self.server_certificate.lock().unwrap_or_else(PoisonError::into_inner).clone()
    }

    fn set_server_certificate(&self, leaf: Option<Certificate>) {
        *self.server_certificate.lock().unwrap_or_else(PoisonError::into_inner) = leaf;
    }

    /// Sends a GET, over TLS if there is an `identity`. It uses the shared connection, or a temporary one if that stays
    /// busy. The error is the probe result to report.
    pub(crate) async fn get(
        &self,
        identity: Option<&Arc<TlsIdentity>>,
        get: GetRequest<'_>,
    ) -> Result<ProbeResponse, Probe> {
        let GetRequest { path, max_body_bytes, timeout: limit } = get;
        let invalid = |error| Probe::Unable(format!("cannot request {path:?}: {error}").into());
        let request = || build_request(self.address, identity, path).map_err(invalid);

        let Ok(mut shared_connection) = timeout(self.shared_connection_wait, self.shared_connection.lock()).await
        else {
            let deadline = clock::deadline(limit);
            let (response, _temporary_connection) =
                self.send_on_new_connection(identity, request()?, max_body_bytes, deadline).await?;
            return Ok(response);
        };

        let deadline = clock::deadline(limit);
        if let Some(mut connection) = shared_connection.take().filter(|connection| connection.is_reusable_for(identity))
        {
            match connection.send(request()?, max_body_bytes, deadline).await {
                Ok(Exchange { response, is_connection_reusable }) => {
                    *shared_connection = is_connection_reusable.then_some(connection);
                    return Ok(response);
                }
                // The server closed the idle connection; retry on a new one.
                Err(RequestFailure::Closed(_)) => {}
                Err(failed) => return Err(failed.into()),
            }
        }

        let (answer, connection) = self.send_on_new_connection(identity, request()?, max_body_bytes, deadline).await?;
        *shared_connection = connection;
        Ok(answer)
    }

    /// Sends the request on a new connection, and returns the connection too if it can be reused. The listener's owner
    /// is looked up while connecting. It must be k3s if there is no TLS, and it tells a hung k3s from another process
    /// if connecting times out.
    async fn send_on_new_connection(
        &self,
        identity: Option<&Arc<TlsIdentity>>,
        request: Request<String>,
        max_body_bytes: usize,
        deadline: Instant,
    ) -> Result<(ProbeResponse, Option<ReusableConnection>), Probe> {
        let mut connecting = pin!(timeout_at(deadline, self.connect(identity)));
        let mut checking = pin!(self.check_owner());
        let mut owner_checked = None;
        let connected = loop {
            tokio::select! {
                biased;
                connected = &mut connecting => break connected,
                result = &mut checking, if owner_checked.is_none() => owner_checked = Some(result),
            }
        };

        let owner_checked = async {
            match owner_checked {
                Some(result) => result,
                // If looking up the port's owner times out, assume that the owner is not k3s. Another user could be
                // hiding a listener in a very long socket table.
                None => timeout_at(deadline, checking).await.unwrap_or(Err(Probe::Stranger)),
            }
        };
        let Ok(connected) = connected else {
            self.set_server_certificate(None);
            return Err(owner_checked.await.err().unwrap_or(Probe::TimedOut));
        };

        let mut connection = connected?;
        if identity.is_none() {
            owner_checked.await?;
        }
        let Exchange { response, is_connection_reusable } =
            connection.send(request, max_body_bytes, deadline).await.map_err(Probe::from)?;
        Ok((response, is_connection_reusable.then_some(connection)))
    }

    /// Opens a connection, over TLS if there is an `identity`, and records the certificate that the server presented.
    async fn connect(&self, identity: Option<&Arc<TlsIdentity>>) -> Result<ReusableConnection, Probe> {
        let tcp = TcpStream::connect(self.address).await.map_err(|error| {
            self.set_server_certificate(None);
            connect_failure(self.address, &error)
        })?;
        let Some(identity) = identity else { return ReusableConnection::new(tcp, None, None).await };
        match identity.connect(tcp, self.address).await {
            Ok((tls, leaf)) => {
                self.set_server_certificate(Some(leaf.clone()));
                ReusableConnection::new(tls, Some(Arc::clone(identity)), Some(leaf.not_after)).await
            }
            Err(TlsRefusal::UnverifiedServer(leaf)) => {
                self.set_server_certificate(leaf);
                Err(Probe::Stranger)
            }
            Err(TlsRefusal::CredentialRejected(reason)) => {
                self.set_server_certificate(None);
                Err(Probe::Unable(reason))
            }
        }
    }

    /// Checks with the kernel that the expected user owns the listening socket.
    async fn check_owner(&self) -> Result<(), Probe> {
        let Some(listeners) = &self.listeners else { return Ok(()) };
        match listeners.find_owner(self.address).await {
            ListenerOwner::Expected => Ok(()),
            // If there are too many sockets to find the owner, assume that the owner is not k3s.
            ListenerOwner::OtherUser(_) | ListenerOwner::TooManyListeners => Err(Probe::Stranger),
            ListenerOwner::Unknown(reason) => {
                Err(Probe::Unable(format!("cannot tell which user listens on {}: {reason}", self.address).into()))
            }
        }
    }
}

/// Builds a GET for the server at `address`, with the bearer token of `identity` if it has one.
pub(crate) fn build_request(
    address: SocketAddr,
    identity: Option<&Arc<TlsIdentity>>,
    path: &str,
) -> http::Result<Request<String>> {
    let mut request = Request::get(path).header(HOST, address.to_string()).header(USER_AGENT, "zeta-bft");
    if let Some(bearer) = identity.and_then(|identity| identity.bearer.clone()) {
        request = request.header(AUTHORIZATION, bearer);
    }
    request.body(String::new())
}

/// The probe result for a failed connect. No route to another node means that the node is down. No route to loopback is
/// a fault of this host, not of k3s.
fn connect_failure(address: SocketAddr, error: &io::Error) -> Probe {
    match error.kind() {
        ErrorKind::ConnectionRefused => Probe::Refused,
        ErrorKind::TimedOut => Probe::TimedOut,
        ErrorKind::HostUnreachable | ErrorKind::NetworkUnreachable if !address.ip().is_loopback() => Probe::TimedOut,
        _ => Probe::Unable(format!("{address}: {error}").into()),
    }
}

/// An open connection, with the CA and credential that were used to open it.
struct ReusableConnection {
    http: HttpConnection,
    identity: Option<Arc<TlsIdentity>>,
    reusable_until: Timestamp,
    server_certificate_expiry: Option<u64>,
}

impl ReusableConnection {
    async fn new<T>(
        stream: T,
        identity: Option<Arc<TlsIdentity>>,
        server_certificate_expiry: Option<u64>,
    ) -> Result<Self, Probe>
    where
        T: AsyncRead + AsyncWrite + Unpin + Send + 'static,
    {
        let http = HttpConnection::open(stream, MAX_HEADER_BYTES).await;
        let http = http.map_err(|error| Probe::Unable(format!("HTTP handshake failed: {error}").into()))?;
        Ok(Self { http, identity, reusable_until: clock::now() + MAX_REUSE_TIME, server_certificate_expiry })
    }

    fn is_reusable_for(&self, identity: Option<&Arc<TlsIdentity>>) -> bool {
        let has_same_identity = match (&self.identity, identity) {
            (None, None) => true,
            (Some(ours), Some(wanted)) => Arc::ptr_eq(ours, wanted),
            _ => false,
        };
        let is_unexpired =
            self.server_certificate_expiry.is_none_or(|expiry| clock::since_unix_epoch().as_secs() <= expiry)
                && clock::now() < self.reusable_until;
        has_same_identity && is_unexpired && !self.http.is_closed()
    }

    /// Sends one request, and reads its response until `deadline`.
    async fn send(
        &mut self,
        request: Request<String>,
        max_body_bytes: usize,
        deadline: Instant,
    ) -> Result<Exchange, RequestFailure> {
        let sending = async {
            self.http.wait_until_ready().await?;
            self.http.send(request).await
        };
        let response = match timeout_at(deadline, sending).await {
            Err(_) => return Err(RequestFailure::TimedOut),
            Ok(Err(error)) if error.is_parse() => return Err(RequestFailure::NotHttp),
            Ok(Err(error)) => {
                return Err(RequestFailure::Closed(self.find_certificate_rejection(&error, deadline).await));
            }
            Ok(Ok(response)) => response,
        };

        let code = response.status().as_u16();
        let ReceivedBody { bytes: mut body, is_complete: has_body_ended } =
            read_body(response.into_body(), max_body_bytes.max(MAX_DRAIN_BYTES), deadline).await;
        let is_body_complete = has_body_ended && body.len() <= max_body_bytes;
        body.truncate(max_body_bytes);
        // After status 101 (Switching Protocols) the connection no longer carries HTTP, so it cannot be reused.
        let is_connection_reusable = has_body_ended && code >= 200;
        Ok(Exchange { response: ProbeResponse { code, body, is_body_complete }, is_connection_reusable })
    }

    /// Looks for a TLS alert that rejects our certificate, both in `error` and in the connection task's error.
    async fn find_certificate_rejection(&mut self, error: &hyper::Error, deadline: Instant) -> Option<ProbeError> {
        let identity = self.identity.clone()?;
        if let Some(reason) = identity.certificate_rejection(error) {
            return Some(reason);
        }
        let task_error = timeout_at(deadline, self.http.wait_until_closed()).await.ok()??;
        identity.certificate_rejection(&task_error)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_server_to_which_there_is_no_route_counts_as_failing() {
        let probe = |address: &str, kind: ErrorKind| connect_failure(address.parse().unwrap(), &kind.into());
        for kind in [ErrorKind::HostUnreachable, ErrorKind::NetworkUnreachable] {
            assert!(probe("10.0.0.2:6443", kind).fails(), "{kind}: another server is down");
            assert!(matches!(probe("127.0.0.1:6443", kind), Probe::Unable(_)), "{kind}: a restart cannot fix that");
        }
        assert!(matches!(probe("10.0.0.2:6443", ErrorKind::PermissionDenied), Probe::Unable(_)));
    }
}
