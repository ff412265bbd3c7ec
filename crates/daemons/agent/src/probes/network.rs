//! HTTP and TCP probes. Each uses a new connection and reads a bounded amount.

use super::outcome::{ProbeFailure, ProbeOutcome};
use hyper::header::{CONNECTION, HOST, USER_AGENT};
use hyper::{Request, StatusCode};
use std::io::{self, ErrorKind};
use std::net::SocketAddr;
use std::time::Duration;
use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};
use tokio::net::TcpStream;
use zeta_bft_net::http_client::{HttpConnection, MAX_HEAD};

/// How many bytes of a TCP reply are searched for the expected text.
const MAX_REPLY_BYTES: u64 = 4096;

/// Runs an HTTP probe, which passes if the status is 200 to 399. Redirects are not followed, and the body is ignored.
pub(super) async fn probe_http(address: SocketAddr, host: &str, path: &str, timeout: Duration) -> ProbeOutcome {
    let request = Request::get(path).header(HOST, host).header(USER_AGENT, "zeta-bft").header(CONNECTION, "close");
    let request = match request.body(String::new()) {
        Ok(request) => request,
        Err(error) => return ProbeOutcome::Unable(format!("invalid request: {error}")),
    };
    run_with_timeout(timeout, async {
        let stream = TcpStream::connect(address).await?;
        let response = async { HttpConnection::open(stream, MAX_HEAD).await?.send(request).await };
        Ok(match response.await.map(|response| response.status()) {
            Ok(status) if status.is_success() || status.is_redirection() => ProbeOutcome::Passed,
            Ok(status @ (StatusCode::UNAUTHORIZED | StatusCode::FORBIDDEN | StatusCode::TOO_MANY_REQUESTS)) => {
                ProbeOutcome::Unable(format!("the service rejects the probe with status {status}"))
            }
            Ok(status) => ProbeOutcome::Failed(ProbeFailure::Unavailable, format!("status {status}")),
            Err(error) => ProbeOutcome::Failed(ProbeFailure::Silent, format!("no valid HTTP response: {error}")),
        })
    })
    .await
}

/// Runs a TCP probe, which passes once connected. If `expect` is set, the reply must also contain that text.
pub(super) async fn probe_tcp(address: SocketAddr, send: &str, expect: &str, timeout: Duration) -> ProbeOutcome {
    let mut reply = Vec::new();
    let outcome = run_with_timeout(timeout, async {
        let mut stream = TcpStream::connect(address).await?;
        stream.write_all(send.as_bytes()).await?;
        let mut stream = stream.take(MAX_REPLY_BYTES);
        while !String::from_utf8_lossy(&reply).contains(expect) {
            if stream.read_buf(&mut reply).await? == 0 {
                return Ok(ProbeOutcome::Failed(
                    ProbeFailure::Silent,
                    "the connection was closed without a reply".into(),
                ));
            }
        }
        Ok(ProbeOutcome::Passed)
    })
    .await;

    // The expected text may follow other text, so a reply is wrong only once the exchange has ended, however it did.
    if outcome == ProbeOutcome::Passed || reply.is_empty() {
        return outcome;
    }
    let reply = String::from_utf8_lossy(&reply);
    ProbeOutcome::Failed(ProbeFailure::Unavailable, format!("expected {expect:?}, got {:?}", reply.trim_end()))
}

async fn run_with_timeout(timeout: Duration, exchange: impl Future<Output = io::Result<ProbeOutcome>>) -> ProbeOutcome {
    match tokio::time::timeout(timeout, exchange).await {
        Ok(outcome) => outcome.unwrap_or_else(|error| classify_io_error(&error)),
        Err(_) => ProbeOutcome::timed_out(timeout),
    }
}

/// Converts an I/O error to a probe outcome. Only errors caused by the probed service count as `Failed`. The rest are
/// `Unable`, because they come from the agent's own sandbox or lack of resources.
pub(super) fn classify_io_error(error: &io::Error) -> ProbeOutcome {
    match error.kind() {
        ErrorKind::ConnectionRefused => ProbeOutcome::Failed(ProbeFailure::Dead, error.to_string()),
        ErrorKind::TimedOut | ErrorKind::ConnectionReset | ErrorKind::BrokenPipe => {
            ProbeOutcome::Failed(ProbeFailure::Silent, error.to_string())
        }
        _ => ProbeOutcome::Unable(error.to_string()),
    }
}
