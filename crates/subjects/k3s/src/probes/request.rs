//! Turns HTTP responses into [`Probe`] results, and parses their bodies.

use super::endpoint::{self, Endpoint, GetRequest, ProbeResponse};
use super::node::{self, NodeStatus};
use super::sample::{Probe, Sample};
use super::tls::TlsIdentity;
use std::sync::Arc;
use std::sync::atomic::Ordering::Relaxed;
use std::time::Duration;
use tokio::io::{AsyncRead, AsyncWrite};
use zeta_bft_untrusted::strip_controls;

/// Maximum bytes read from a health endpoint's body.
const MAX_BODY_BYTES: usize = 16 * 1024;
/// Maximum size of a Kubernetes Node object, in bytes. The object can be large, because it lists up to 50 container
/// images.
const MAX_NODE_BYTES: usize = 1024 * 1024;

/// Probes a health endpoint over TLS.
pub(crate) async fn probe_https(
    endpoint: &Endpoint,
    identity: &Result<Arc<TlsIdentity>, String>,
    path: &str,
    timeout: Duration,
) -> Probe {
    match identity {
        Ok(identity) => {
            to_probe(endpoint.get(Some(identity), GetRequest { path, max_body_bytes: MAX_BODY_BYTES, timeout }).await)
        }
        Err(reason) => Probe::Unable(reason.into()),
    }
}

/// Probes an API server's `/readyz`.
///
/// The checks `etcd` and `etcd-readiness` each wait two seconds for a dead datastore, so the probe would time out
/// unless it excluded one. An older server has no `etcd-readiness`, and logs every attempt to exclude it. The exclusion
/// is therefore tried again only after that server has failed to answer, as during an upgrade.
pub(super) async fn probe_readyz(
    api: &Endpoint,
    identity: &Result<Arc<TlsIdentity>, String>,
    timeout: Duration,
) -> Probe {
    let was_lacking = api.lacks_etcd_readiness.load(Relaxed);
    let path = if was_lacking { "/readyz" } else { "/readyz?exclude=etcd-readiness&verbose" };
    let probe = probe_https(api, identity, path, timeout).await;

    let is_lacking = matches!(&probe, Probe::Status { said, .. } if was_lacking || said.contains("cannot be excluded"));
    api.lacks_etcd_readiness.store(is_lacking, Relaxed);
    probe
}

/// Probes a health endpoint without TLS.
pub(crate) async fn probe_http(endpoint: Option<&Endpoint>, path: &str, timeout: Duration) -> Probe {
    match endpoint {
        Some(endpoint) => {
            to_probe(endpoint.get(None, GetRequest { path, max_body_bytes: MAX_BODY_BYTES, timeout }).await)
        }
        None => Probe::Off,
    }
}

/// Probes a health endpoint on an open stream, without TLS. The fuzz target enters here.
pub async fn probe_over<T>(stream: T, path: &str, timeout: Duration) -> Probe
where
    T: AsyncRead + AsyncWrite + Unpin + Send + 'static,
{
    to_probe(endpoint::get_over_stream(stream, GetRequest { path, max_body_bytes: MAX_BODY_BYTES, timeout }).await)
}

fn to_probe(answer: Result<ProbeResponse, Probe>) -> Probe {
    match answer {
        Ok(ProbeResponse { code, body, .. }) => Probe::Status { code, said: printable_body(&body) },
        Err(probe) => probe,
    }
}

/// Prepares a response body for display: removes control characters and cuts it to [`Sample::SAID_MAX`] bytes. If the
/// body is too long, the lines of passing checks are dropped first.
fn printable_body(body: &[u8]) -> String {
    let mut text = strip_controls(&String::from_utf8_lossy(body)).trim().to_owned();
    if text.len() > Sample::SAID_MAX {
        text = text.lines().filter(|line| !line.starts_with("[+]")).collect::<Vec<_>>().join("\n");
    }
    text.truncate(text.floor_char_boundary(Sample::SAID_MAX));
    text
}

/// Requests a Node object. Returns the result of the query, and the Node's status if the response has one.
pub(crate) async fn fetch_node(
    endpoint: &Endpoint,
    identity: &Result<Arc<TlsIdentity>, String>,
    node_name: &str,
    timeout: Duration,
) -> (Probe, Option<NodeStatus>) {
    let identity = match identity {
        Ok(identity) => identity,
        Err(reason) => return (Probe::Unable(reason.into()), None),
    };
    let path = format!("/api/v1/nodes/{node_name}");
    match endpoint.get(Some(identity), GetRequest { path: &path, max_body_bytes: MAX_NODE_BYTES, timeout }).await {
        Ok(ProbeResponse { code, body, is_body_complete: whole }) => {
            let status = if code == 200 && whole { node::parse_status(&body) } else { None };
            (Probe::Status { code, said: String::new() }, status)
        }
        Err(probe) => (probe, None),
    }
}

/// The Ready condition of a Node object. `Unknown`, which means that the kubelet has stopped reporting, counts as not
/// ready.
pub fn ready_condition(object: &[u8]) -> Option<bool> {
    node::is_ready(&node::parse_status(object)?.conditions)
}

#[cfg(test)]
mod tests {
    use super::*;
    use proptest::prelude::*;

    #[test]
    fn a_nodes_ready_condition_is_read_among_others() {
        let node = |status: &str| {
            format!(
                r#"{{"kind":"Node","status":{{"conditions":[{{"type":"DiskPressure","status":"False"}},
                {{"type":"Ready","status":"{status}","reason":"x"}}],"images":[{{"names":["a"]}}]}}}}"#
            )
        };
        assert_eq!(ready_condition(node("True").as_bytes()), Some(true));
        assert_eq!(ready_condition(node("False").as_bytes()), Some(false));
        assert_eq!(ready_condition(node("Unknown").as_bytes()), Some(false));
        assert_eq!(ready_condition(node("perhaps").as_bytes()), None);
        assert_eq!(ready_condition(br#"{"kind":"Status","status":"Failure","code":403}"#), None);
        assert_eq!(ready_condition(br#"{"status":{"conditions":[]}}"#), None);
    }

    #[test]
    fn a_long_body_keeps_its_failed_checks() {
        let well: String = (0..200).map(|n| format!("[+]poststarthook/start-{n} ok\n")).collect();
        let said = printable_body(format!("{well}[-]etcd failed: reason withheld\nreadyz check failed\n").as_bytes());
        assert_eq!(said, "[-]etcd failed: reason withheld\nreadyz check failed");
    }

    proptest! {
        #[test]
        fn any_body_becomes_short_and_printable(body in proptest::collection::vec(any::<u8>(), 0..8192)) {
            let said = printable_body(&body);
            prop_assert!(said.len() <= Sample::SAID_MAX);
            prop_assert!(!said.chars().any(|c| c.is_control() && c != '\n' && c != '\r'));
            let _ = ready_condition(&body);
        }
    }
}
