//! The HTTP/1.1 client for probes and pages. The caller opens the stream, with or without TLS, and sets the time
//! limits.

use http_body_util::BodyExt as _;
use hyper::body::Incoming;
use hyper::client::conn::http1::{self, SendRequest};
use hyper::{Request, Response, Uri};
use hyper_util::client::legacy::connect::HttpConnector;
use hyper_util::rt::TokioIo;
use std::error::Error as _;
use tokio::io::{AsyncRead, AsyncWrite};
use tokio::net::TcpStream;
use tokio::task::JoinSet;
use tokio::time::{Instant, timeout_at};
use tower::ServiceExt as _;

/// The usual limit for a response's headers, in bytes.
pub const MAX_HEAD: usize = 64 * 1024;

/// Opens a TCP stream to a host name or an IP address without brackets. The error does not name the host.
///
/// If the host has both IPv6 and IPv4 addresses, the second family is tried after 300 ms (RFC 6555).
pub async fn connect(host: &str, port: u16) -> Result<TcpStream, String> {
    let uri = if host.contains(':') { format!("http://[{host}]:{port}") } else { format!("http://{host}:{port}") };
    let uri = Uri::try_from(uri).map_err(|error| error.to_string())?;

    match HttpConnector::new().oneshot(uri).await {
        Ok(stream) => Ok(stream.into_inner()),
        Err(error) => Err(error.source().unwrap_or(&error).to_string()),
    }
}

/// One connection. Dropping it closes the stream.
#[derive(Debug)]
pub struct HttpConnection {
    sender: SendRequest<String>,
    /// The task that drives the connection. Aborted on drop.
    driver: JoinSet<hyper::Result<()>>,
}

impl HttpConnection {
    /// Starts HTTP/1.1 on a stream. Response headers over `max_header_bytes` bytes are a parse error.
    pub async fn open(
        stream: impl AsyncRead + AsyncWrite + Unpin + Send + 'static,
        max_header_bytes: usize,
    ) -> hyper::Result<Self> {
        let mut builder = http1::Builder::new();
        let (sender, connection) =
            builder.max_buf_size(max_header_bytes).title_case_headers(true).handshake(TokioIo::new(stream)).await?;
        Ok(Self { sender, driver: JoinSet::from_iter([connection]) })
    }

    /// Waits until another request can be sent. Fails if the connection has closed.
    pub async fn wait_until_ready(&mut self) -> hyper::Result<()> {
        self.sender.ready().await
    }

    /// Sends a request and waits for the response headers. Keep the connection until the body has been read.
    pub async fn send(&mut self, request: Request<String>) -> hyper::Result<Response<Incoming>> {
        self.sender.send_request(request).await
    }

    /// Waits for the connection to close, and returns the error that closed it. Call it at most once.
    pub async fn wait_until_closed(&mut self) -> Option<hyper::Error> {
        self.driver.join_next().await?.ok()?.err()
    }

    pub fn is_closed(&self) -> bool {
        self.sender.is_closed()
    }
}

/// The bytes that were received of a response's body.
#[derive(Debug)]
pub struct ReceivedBody {
    pub bytes: Vec<u8>,
    pub is_complete: bool,
}

/// Reads a body until it ends, fails, exceeds `max_bytes` or reaches `deadline`. The result can exceed `max_bytes` by
/// one read.
pub async fn read_body(mut body: Incoming, max_bytes: usize, deadline: Instant) -> ReceivedBody {
    let mut bytes = Vec::new();
    while bytes.len() <= max_bytes {
        match timeout_at(deadline, body.frame()).await {
            Ok(Some(Ok(frame))) => bytes.extend_from_slice(&frame.into_data().unwrap_or_default()),
            Ok(None) => return ReceivedBody { bytes, is_complete: true },
            Ok(Some(Err(_))) | Err(_) => break,
        }
    }
    ReceivedBody { bytes, is_complete: false }
}
