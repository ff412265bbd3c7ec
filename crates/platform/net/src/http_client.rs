//! The HTTP/1.1 client for probes and pages. The caller opens the stream, with or without TLS, and sets the time limits.

use http_body_util::BodyExt as _;
use hyper::body::Incoming;
use hyper::client::conn::http1::{self, SendRequest};
use hyper::{Request, Response};
use hyper_util::rt::TokioIo;
use tokio::io::{AsyncRead, AsyncWrite};
use tokio::task::JoinSet;
use tokio::time::{Instant, timeout_at};

/// The usual limit for a response's headers, in bytes.
pub const MAX_HEAD: usize = 64 * 1024;

/// One connection. Dropping it closes the stream.
#[derive(Debug)]
pub struct Connection {
    sender: SendRequest<String>,
    /// The task that drives the connection. Aborted on drop.
    driver: JoinSet<hyper::Result<()>>,
}

impl Connection {
    /// Starts HTTP/1.1 on a stream. Response headers over `max_head` bytes are a parse error.
    pub async fn open(
        stream: impl AsyncRead + AsyncWrite + Unpin + Send + 'static,
        max_head: usize,
    ) -> hyper::Result<Self> {
        let mut builder = http1::Builder::new();
        let (sender, connection) =
            builder.max_buf_size(max_head).title_case_headers(true).handshake(TokioIo::new(stream)).await?;
        Ok(Self { sender, driver: JoinSet::from_iter([connection]) })
    }

    /// Waits until another request can be sent. Fails if the connection has closed.
    pub async fn ready(&mut self) -> hyper::Result<()> {
        self.sender.ready().await
    }

    /// Sends a request and waits for the response headers. Keep the connection until the body has been read.
    pub async fn send(&mut self, request: Request<String>) -> hyper::Result<Response<Incoming>> {
        self.sender.send_request(request).await
    }

    /// Waits for the connection to close, and returns the error that closed it. Call it at most once.
    pub async fn closed(&mut self) -> Option<hyper::Error> {
        self.driver.join_next().await?.ok()?.err()
    }

    pub fn is_closed(&self) -> bool {
        self.sender.is_closed()
    }
}

/// Reads a body until it ends, fails, exceeds `limit` bytes or reaches `deadline`. Returns the bytes received and
/// whether they are the whole body. The result can exceed `limit` by one read.
pub async fn read_body(mut body: Incoming, limit: usize, deadline: Instant) -> (Vec<u8>, bool) {
    let mut bytes = Vec::new();
    while bytes.len() <= limit {
        match timeout_at(deadline, body.frame()).await {
            Ok(Some(Ok(frame))) => bytes.extend_from_slice(&frame.into_data().unwrap_or_default()),
            Ok(None) => return (bytes, true),
            Ok(Some(Err(_))) | Err(_) => break,
        }
    }
    (bytes, false)
}
