//! The TLS client, which opens one connection to a server that is identified by its certificate.

use super::identity::TlsIdentity;
use super::{ExpectedServer, KeyHolder};
use crate::grpc::client::{CONNECT_LIMIT, KEEP_ALIVE, single_use_channel};
use crate::grpc::running::ClosableStream;
use rustls::AlertDescription;
use rustls::pki_types::ServerName;
use std::io;
use std::net::SocketAddr;
use tokio::io::{AsyncBufReadExt as _, BufReader};
use tokio::net::TcpStream;
use tokio_rustls::TlsConnector;
use tonic::transport::Channel;

#[derive(Debug, thiserror::Error)]
pub enum TlsConnectError {
    /// The local TLS files are unusable; the log names the file.
    #[error("the local TLS certificates are unusable; run `zeta-bft doctor`")]
    Unable,
    /// The TCP connection failed.
    #[error("cannot connect to {address}: {source}")]
    Refused { address: SocketAddr, source: io::Error },
    #[error("connecting to {address} timed out after {} s", CONNECT_LIMIT.as_secs())]
    TimedOut { address: SocketAddr },
    /// The server rejected this client's certificate.
    #[error("{address} rejected the client certificate: {alert:?}")]
    Unwelcome {
        address: SocketAddr,
        /// The server's TLS alert.
        alert: AlertDescription,
    },
    /// The server is not the expected one, or it closed the connection.
    #[error("TLS handshake with {address} failed (unexpected certificate, or connection closed): {source}")]
    NotTrusted { address: SocketAddr, source: io::Error },
    #[error("gRPC handshake with {address} failed")]
    Handshake { address: SocketAddr, source: tonic::transport::Error },
}

impl TlsIdentity {
    /// Connects within [`CONNECT_LIMIT`], checks that the server is the expected one, and waits until it accepts this
    /// client. Returns a channel that never reconnects, and the server's identity.
    pub async fn connect(
        &self,
        address: SocketAddr,
        expected_server: ExpectedServer,
    ) -> Result<(Channel, KeyHolder), TlsConnectError> {
        let dialled = tokio::time::timeout(CONNECT_LIMIT, self.dial(address, expected_server));
        dialled.await.unwrap_or(Err(TlsConnectError::TimedOut { address }))
    }

    /// Connects over TCP, does the TLS and HTTP/2 handshakes without a time limit, and returns the channel and the
    /// server's identity. The channel closes if the server's certificate stops being accepted.
    async fn dial(
        &self,
        address: SocketAddr,
        expected_server: ExpectedServer,
    ) -> Result<(Channel, KeyHolder), TlsConnectError> {
        let not_trusted = |source: io::Error| match received_alert(&source) {
            Some(alert) => TlsConnectError::Unwelcome { address, alert },
            None => TlsConnectError::NotTrusted { address, source },
        };
        let tls_config = self.current_config().ok_or(TlsConnectError::Unable)?;
        let config = tls_config.client_config(expected_server).map_err(|error| not_trusted(io::Error::other(error)))?;

        let refused = |source| TlsConnectError::Refused { address, source };
        let tcp = TcpStream::connect(address).await.map_err(refused)?;
        tcp.set_nodelay(true).map_err(refused)?;

        let name = ServerName::IpAddress(address.ip().into());
        let stream = TlsConnector::from(config).connect(name, tcp).await.map_err(not_trusted)?;
        let chain: Vec<_> = stream.get_ref().1.peer_certificates().unwrap_or_default().to_vec();
        let holder =
            tls_config.verified_holder(&chain).ok_or_else(|| not_trusted(io::ErrorKind::PermissionDenied.into()))?;

        // Wait for the server's HTTP/2 preface (RFC 9113, 3.4), which shows that it accepted our certificate. The
        // handshake does not show that, because in TLS 1.3 the client finishes before the server has verified it.
        let mut stream = BufReader::new(stream);
        if stream.fill_buf().await.map_err(not_trusted)?.is_empty() {
            return Err(not_trusted(io::ErrorKind::UnexpectedEof.into()));
        }

        let revoked = self.clone().wait_until_revoked(chain, holder.clone());
        let channel = single_use_channel(ClosableStream::new(stream, (), revoked), Some(KEEP_ALIVE)).await;
        let channel = channel.map_err(|source| TlsConnectError::Handshake { address, source })?;
        Ok((channel, holder))
    }
}

/// The TLS alert with which the server ended the handshake, if any.
fn received_alert(error: &io::Error) -> Option<AlertDescription> {
    match error.get_ref()?.downcast_ref()? {
        rustls::Error::AlertReceived(alert) => Some(*alert),
        _ => None,
    }
}
