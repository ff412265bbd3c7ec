//! Checks that each daemon's metrics port is served by that daemon.
//!
//! A daemon whose port is taken keeps running without metrics, and the other process may well answer `200 OK`. So the
//! response must contain a series that only this daemon exports.

use super::accounts::DaemonRole;
use super::finding::ReportSection;
use hyper::Request;
use hyper::header::{CONNECTION, HOST};
use std::net::SocketAddr;
use std::path::Path;
use std::time::Duration;
use tokio::net::TcpStream;
use zeta_bft_host::clock;
use zeta_bft_host::paths::{Paths, ServiceManager};
use zeta_bft_k3s::read_listener_uids;
use zeta_bft_net::http_client::{HttpConnection, MAX_HEAD, ReceivedBody, read_body};
use zeta_bft_settings::platform::current_platform;

/// Time limit for connecting, and again for the response.
const TIMEOUT: Duration = Duration::from_secs(2);
/// The maximum number of response bytes to read.
const MAX_RESPONSE: usize = 4 * 1024 * 1024;

/// Why a daemon's metrics cannot be read.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum ScrapeError {
    /// Another process holds the metrics port.
    #[error("in use by another process")]
    PortTaken,
    #[error("{0}")]
    Failed(String),
}

/// Checks that a running daemon serves its metrics at `address`. `is_bound` says that the daemon is known to have bound
/// that port. Otherwise a bad response is blamed on another process holding the port.
pub(super) async fn scrape(role: &DaemonRole, address: SocketAddr, is_bound: bool) -> Result<(), ScrapeError> {
    let stream = tokio::time::timeout(TIMEOUT, TcpStream::connect(address)).await;
    let stream = stream.map_err(|_| ScrapeError::Failed(timeout_text(TIMEOUT)))?;
    let stream = stream.map_err(|error| ScrapeError::Failed(error.to_string()))?;

    match MetricsPage::fetch(stream, address, TIMEOUT).await {
        Ok(page) if is_page_of_daemon(role, &page, is_bound) => Ok(()),
        Err(why) if is_bound => Err(ScrapeError::Failed(why)),
        _ => Err(ScrapeError::PortTaken),
    }
}

/// The body of the response to `GET /metrics`. Empty if the server does not speak HTTP.
#[derive(Default)]
pub(super) struct MetricsPage(String);

impl MetricsPage {
    /// Sends `GET /metrics` over `stream`, and reads the response within `timeout`.
    pub(super) async fn fetch(stream: TcpStream, address: SocketAddr, timeout: Duration) -> Result<Self, String> {
        let deadline = clock::deadline(timeout);
        let request = Request::get("/metrics").header(HOST, address.to_string()).header(CONNECTION, "close");
        let request = request.body(String::new()).expect("a socket address is a valid header value");

        let mut connection = HttpConnection::open(stream, MAX_HEAD).await.map_err(|error| error.to_string())?;
        let response = match tokio::time::timeout_at(deadline, connection.send(request)).await {
            Ok(Ok(response)) => response,
            Ok(Err(error)) if error.is_parse() || error.is_incomplete_message() => return Ok(Self::default()),
            Ok(Err(error)) => return Err(error.to_string()),
            Err(_) => return Err(timeout_text(timeout)),
        };

        let ReceivedBody { bytes: body, is_complete: is_whole } =
            read_body(response.into_body(), MAX_RESPONSE, deadline).await;
        if !is_whole && clock::is_past(deadline) {
            return Err(timeout_text(timeout));
        }
        Ok(Self(String::from_utf8_lossy(&body).into_owned()))
    }

    /// Whether the page has a series whose name and labels start with `prefix`.
    pub(super) fn has_series(&self, prefix: &str) -> bool {
        self.0.lines().any(|line| line.starts_with(prefix))
    }
}

fn timeout_text(timeout: Duration) -> String {
    format!("no response within {} s", timeout.as_secs())
}

/// Whether `page` has a series that only the daemon of this `role` exports.
fn is_page_of_daemon(role: &DaemonRole, page: &MetricsPage, is_bound: bool) -> bool {
    match role {
        DaemonRole::Wrapper(persona) => page.has_series(&format!("zeta_bft_wrapper_info{{persona=\"{persona}\"}}")),
        // An agent's metrics do not name its persona, so also require that this agent has bound the port.
        DaemonRole::Agent(_) => is_bound && page.has_series("zeta_bft_self_health_score"),
        DaemonRole::Warden | DaemonRole::Page => page.has_series("zeta_bft_quorum_threshold"),
    }
}

/// Checks that a stopped daemon's metrics port is free, or in the warden's case held by systemd. Reads `/proc` instead
/// of connecting, because a connection would socket-activate the warden.
pub(super) fn check_port_free(role: &DaemonRole, address: SocketAddr, paths: &Paths) -> Result<(), ScrapeError> {
    let systemd_holds_it = *role == DaemonRole::Warden && ServiceManager::for_paths(paths) == ServiceManager::Systemd;
    let uids = read_listener_uids(Path::new("/proc/self/net"), address).unwrap_or_default();
    let is_taken = uids.iter().any(|uid| !systemd_holds_it || *uid != 0);
    if is_taken { Err(ScrapeError::PortTaken) } else { Ok(()) }
}

/// Adds a finding if the check of a daemon's metrics port failed.
pub(super) fn report_scrape_failure(
    role: &DaemonRole,
    unit: &str,
    scraped: &(SocketAddr, Result<(), ScrapeError>),
    section: &mut ReportSection,
) {
    let (address, Err(why)) = scraped else { return };
    let who = role.to_string();
    if *why == ScrapeError::PortTaken {
        let setting = match role {
            DaemonRole::Agent(persona) => {
                current_platform().setting_name(&format!("agent_metrics in [personas.{persona}]"), "metrics.agents")
            }
            DaemonRole::Wrapper(persona) => {
                current_platform().setting_name(&format!("wrapper_metrics in [personas.{persona}]"), "metrics.wrappers")
            }
            DaemonRole::Warden | DaemonRole::Page => current_platform()
                .setting_name("`warden` in [metrics] (under systemd: in zeta-bft-warden.socket)", "metrics.warden"),
        };

        let text = format!("metrics address {address} is {why}, so this daemon cannot be scraped");
        let fix = format!("find the process with `ss -ltnp 'sport = :{}'`, or change {setting}", address.port());
        section.error("scrape-port-taken", &who, text, fix);
    } else {
        let text = format!("cannot scrape {address}: {why}");
        section.warning(
            "scrape-silent",
            &who,
            text,
            format!(
                "check the log of {unit}, and {}",
                current_platform().setting_name("[metrics] in node.toml", "metrics")
            ),
        );
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};
    use tokio::net::TcpListener;
    use zeta_bft_core::protocol::types::PersonaId;

    async fn scraped(role: &DaemonRole, body: &str, is_bound: bool) -> Result<(), ScrapeError> {
        let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let serve = async {
            let (mut stream, _) = listener.accept().await.unwrap();
            assert!(stream.read(&mut [0; 1024]).await.unwrap() > 0);
            stream.write_all(format!("HTTP/1.1 200 OK\r\n\r\n{body}\n").as_bytes()).await.unwrap();
        };
        tokio::join!(scrape(role, listener.local_addr().unwrap(), is_bound), serve).0
    }

    #[tokio::test]
    async fn an_http_200_from_another_exporter_or_daemon_is_a_port_clash() {
        let otto = PersonaId::new("otto").unwrap();
        let wrapper = DaemonRole::Wrapper(otto.clone());
        let agent = DaemonRole::Agent(otto);
        let taken = Err(ScrapeError::PortTaken);
        for role in [&wrapper, &agent, &DaemonRole::Warden] {
            assert_eq!(scraped(role, "node_load1 0.5", true).await, taken);
        }
        assert_eq!(scraped(&wrapper, "zeta_bft_wrapper_info{persona=\"otto\"} 1", true).await, Ok(()));
        assert_eq!(scraped(&wrapper, "zeta_bft_wrapper_info{persona=\"lior\"} 1", true).await, taken);
        assert_eq!(scraped(&agent, "zeta_bft_self_health_score 0", true).await, Ok(()));
        assert_eq!(scraped(&agent, "zeta_bft_self_health_score 0", false).await, taken);
    }

    #[tokio::test]
    async fn a_metrics_port_that_never_answers_is_a_port_clash_unless_the_daemon_bound_it() {
        let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let scraped = |is_bound| scrape(&DaemonRole::Warden, listener.local_addr().unwrap(), is_bound);
        let (foreign, own) = tokio::join!(scraped(false), scraped(true));
        assert_eq!(foreign, Err(ScrapeError::PortTaken));
        assert_eq!(own, Err(ScrapeError::Failed("no response within 2 s".into())));
    }
}
