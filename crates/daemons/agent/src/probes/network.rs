//! HTTP and TCP probes. Each uses a new connection and reads a bounded amount.

use super::outcome::{Failure, Outcome};
use hyper::header::{CONNECTION, HOST, USER_AGENT};
use hyper::{Request, StatusCode};
use std::io::{self, ErrorKind};
use std::net::SocketAddr;
use std::time::Duration;
use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};
use tokio::net::TcpStream;
use zeta_bft_net::http_client::{Connection, MAX_HEAD};

/// How many bytes of a TCP reply are searched for the expected text.
const MAX_REPLY: u64 = 4096;

/// Runs an HTTP probe, which passes if the status is 200 to 399. Redirects are not followed, and the body is ignored.
pub(super) async fn http(address: SocketAddr, host: &str, path: &str, limit: Duration) -> Outcome {
    let request = Request::get(path).header(HOST, host).header(USER_AGENT, "zeta-bft").header(CONNECTION, "close");
    let request = match request.body(String::new()) {
        Ok(request) => request,
        Err(error) => return Outcome::Unable(format!("invalid request: {error}")),
    };
    within(limit, async {
        let stream = TcpStream::connect(address).await?;
        let response = async { Connection::open(stream, MAX_HEAD).await?.send(request).await };
        Ok(match response.await.map(|response| response.status()) {
            Ok(status) if status.is_success() || status.is_redirection() => Outcome::Passed,
            Ok(status @ (StatusCode::UNAUTHORIZED | StatusCode::FORBIDDEN | StatusCode::TOO_MANY_REQUESTS)) => {
                Outcome::Unable(format!("the service rejects the probe with status {status}"))
            }
            Ok(status) => Outcome::Failed(Failure::Unavailable, format!("status {status}")),
            Err(error) => Outcome::Failed(Failure::Silent, format!("no valid HTTP response: {error}")),
        })
    })
    .await
}

/// Runs a TCP probe, which passes once connected. If `expect` is set, the reply must also contain that text.
pub(super) async fn tcp(address: SocketAddr, send: &str, expect: &str, limit: Duration) -> Outcome {
    let mut reply = Vec::new();
    let outcome = within(limit, async {
        let mut stream = TcpStream::connect(address).await?;
        stream.write_all(send.as_bytes()).await?;
        let mut stream = stream.take(MAX_REPLY);
        while !String::from_utf8_lossy(&reply).contains(expect) {
            if stream.read_buf(&mut reply).await? == 0 {
                return Ok(Outcome::Failed(Failure::Silent, "the connection was closed without a reply".into()));
            }
        }
        Ok(Outcome::Passed)
    })
    .await;

    // The expected text may follow other text, so a reply is wrong only once the exchange has ended, however it did.
    if outcome == Outcome::Passed || reply.is_empty() {
        return outcome;
    }
    let reply = String::from_utf8_lossy(&reply);
    Outcome::Failed(Failure::Unavailable, format!("expected {expect:?}, got {:?}", reply.trim_end()))
}

async fn within(limit: Duration, exchange: impl Future<Output = io::Result<Outcome>>) -> Outcome {
    match tokio::time::timeout(limit, exchange).await {
        Ok(outcome) => outcome.unwrap_or_else(|error| of_error(&error)),
        Err(_) => Outcome::timed_out(limit),
    }
}

/// Converts an I/O error to a probe outcome. Only errors caused by the probed service count as `Failed`. The rest are
/// `Unable`, because they come from the agent's own sandbox or lack of resources.
pub(super) fn of_error(error: &io::Error) -> Outcome {
    match error.kind() {
        ErrorKind::ConnectionRefused => Outcome::Failed(Failure::Dead, error.to_string()),
        ErrorKind::TimedOut | ErrorKind::ConnectionReset | ErrorKind::BrokenPipe => {
            Outcome::Failed(Failure::Silent, error.to_string())
        }
        _ => Outcome::Unable(error.to_string()),
    }
}
