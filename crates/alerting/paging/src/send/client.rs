//! One HTTP/1.1 request, with or without TLS. Redirects are not followed, so a token goes to the configured host only.

use crate::notice::{DeliveryError, RetryAdvice};
use crate::url::Url;
use hyper::header::{CONNECTION, CONTENT_TYPE, HOST, RETRY_AFTER, USER_AGENT};
use hyper::{Method, StatusCode};
use rustls::CertificateError;
use rustls::pki_types::pem::PemObject as _;
use rustls::pki_types::{CertificateDer, ServerName};
use serde_json::Value;
use std::io;
use std::path::Path;
use std::sync::Arc;
use std::time::Duration;
use zeta_bft_host::{clock, files};
use zeta_bft_net::grpc::tls::crypto_provider;
use zeta_bft_net::http_client::{HttpConnection, MAX_HEAD, connect, read_body};

const MAX_BUNDLE: u64 = 4 * 1024 * 1024;
/// Maximum bytes of a response's body that are read.
const MAX_BODY: usize = 32 * 1024;
/// Maximum time spent reading a response's body.
const BODY_LIMIT: Duration = Duration::from_secs(1);
/// ntfy's code for an account that has not accepted the server's terms (`server/errors.go`).
const NTFY_TERMS_NOT_ACCEPTED: u32 = 40303;

pub(super) struct HttpRequest {
    pub(super) url: Url,
    pub(super) headers: Vec<(&'static str, String)>,
    pub(super) body: RequestBody,
    /// The topic to which ntfy must say that it has published.
    pub(super) ntfy_topic: Option<String>,
}

pub(super) enum RequestBody {
    /// No body: a heartbeat, sent as a GET.
    None,
    Text(String),
    Json(Value),
}

/// Sends a page, or a heartbeat to an external monitor. A 2xx status means success, except that Healthchecks.io reports
/// some errors in the body of a 200. Error messages never include any part of the URL.
pub(super) async fn send(
    HttpRequest { url, headers, body, ntfy_topic }: HttpRequest,
    ca: Option<&Path>,
) -> Result<(), DeliveryError> {
    let (method, content_type, body) = match body {
        RequestBody::None => (Method::GET, None, String::new()),
        RequestBody::Text(text) => (Method::POST, Some("text/plain; charset=utf-8"), text),
        RequestBody::Json(json) => (Method::POST, Some("application/json"), json.to_string()),
    };
    let is_heartbeat = method == Method::GET;

    let mut request = hyper::Request::builder()
        .method(method)
        .uri(format!("{}{}", url.path, url.query))
        .header(HOST, &url.authority)
        .header(USER_AGENT, concat!("zeta-bft/", env!("CARGO_PKG_VERSION")))
        .header(CONNECTION, "close");
    if let Some(content_type) = content_type {
        request = request.header(CONTENT_TYPE, content_type);
    }
    let request = headers.into_iter().fold(request, |request, (name, value)| request.header(name, value));
    let request = request.body(body).map_err(|error| format!("invalid request: {error}"))?;

    let tls = if url.is_https { Some(tls_connector(ca)?) } else { None };
    let tcp = connect(&url.host, url.port).await.map_err(|error| format!("cannot connect: {error}"))?;
    let connection = match tls {
        None => HttpConnection::open(tcp, MAX_HEAD).await,
        Some(tls) => {
            let name = ServerName::try_from(url.host.clone()).map_err(|error| error.to_string())?;
            HttpConnection::open(
                tls.connect(name, tcp).await.map_err(|error| describe_handshake_error(&error))?,
                MAX_HEAD,
            )
            .await
        }
    };

    let invalid = |error| format!("no valid HTTP response: {error}");
    let mut connection = connection.map_err(invalid)?;
    let (head, body) = connection.send(request).await.map_err(invalid)?.into_parts();

    let needs_body = is_heartbeat || ntfy_topic.is_some() || head.status == StatusCode::TOO_MANY_REQUESTS;
    let body = if needs_body { read_body(body, MAX_BODY, clock::deadline(BODY_LIMIT)).await.bytes } else { Vec::new() };
    check_response(head.status, head.headers.get(RETRY_AFTER).and_then(|value| value.to_str().ok()), &body)?;
    ntfy_topic.map_or(Ok(()), |topic| check_ntfy_topic(&topic, &body))
}

/// ntfy takes the first part of a longer path for the topic, and reports success.
pub(super) fn check_ntfy_topic(expected: &str, body: &[u8]) -> Result<(), DeliveryError> {
    let answer: Value = serde_json::from_slice(body).unwrap_or_default();
    if answer["topic"].as_str().is_none_or(|topic| topic == expected) {
        return Ok(());
    }
    let reason = "ntfy has published it to another topic than the URL ends with; the path must be only the topic";
    Err(DeliveryError { reason: reason.into(), retry: RetryAdvice::Rejected })
}

/// Decides whether a response means success. If not, the error has advice for the operator, and says how to retry.
pub(super) fn check_response(status: StatusCode, retry_after: Option<&str>, body: &[u8]) -> Result<(), DeliveryError> {
    let advice = match status.as_u16() {
        // The Healthchecks.io monitor returns these two errors with status 200.
        200 if body.trim_ascii() == b"OK (not found)" => "; but the monitor does not know this check",
        200 if body.trim_ascii() == b"OK (rate limited)" => "; but the monitor ignored it. Raise `heartbeat_interval`",
        200..=299 => return Ok(()),
        300..=399 => "; redirects are not followed, so configure the final URL",
        400 => "; check the URL and the token",
        403 if is_about_ntfy_terms(body) => "; log in to ntfy's web app, and accept its terms of service",
        401 | 403 => "; check the token or login",
        404 | 405 | 410 => "; check the URL's path",
        _ => "",
    };
    // Request Timeout, Too Early and Too Many Requests.
    let is_transient = [408, 425, 429].contains(&status.as_u16());
    let retry = match requested_pause(retry_after, body) {
        Some(pause) => RetryAdvice::after(pause),
        None if status.is_client_error() && !is_transient => RetryAdvice::Rejected,
        None => RetryAdvice::Soon,
    };
    Err(DeliveryError { reason: format!("HTTP {status}{advice}"), retry })
}

fn is_about_ntfy_terms(body: &[u8]) -> bool {
    serde_json::from_slice::<Value>(body).is_ok_and(|answer| answer["code"] == NTFY_TERMS_NOT_ACCEPTED)
}

/// The retry delay that the server asks for, rounded up to whole seconds. It comes from a Discord or Telegram body, or
/// else from the `Retry-After` header (RFC 9110).
fn requested_pause(header: Option<&str>, body: &[u8]) -> Option<Duration> {
    let seconds = |seconds: f64| Duration::try_from_secs_f64(seconds.ceil()).ok();
    let time_until = |date: &str| {
        let at = jiff::fmt::rfc2822::DateTimeParser::new().parse_timestamp(date).ok()?;
        Some(Duration::from_secs(
            u64::try_from(at.as_second()).ok()?.saturating_sub(clock::since_unix_epoch().as_secs()),
        ))
    };
    let in_header = header.and_then(|value| match value.parse::<f64>() {
        Ok(number) => seconds(number),
        Err(_) => time_until(value),
    });

    let json: Value = serde_json::from_slice(body).unwrap_or_default();
    let in_body = json["retry_after"].as_f64().or_else(|| json["parameters"]["retry_after"].as_f64());
    in_body.and_then(seconds).or(in_header)
}

/// Builds a connector that trusts the system's CAs, and also the file `ca`.
fn tls_connector(ca: Option<&Path>) -> Result<tokio_rustls::TlsConnector, String> {
    let mut roots = rustls::RootCertStore::empty();
    let system = rustls_native_certs::load_native_certs();
    roots.add_parsable_certificates(system.certs);
    match ca {
        Some(ca) => add_ca_file(&mut roots, ca).map_err(|why| format!("cannot use `ca` {}: {why}", ca.display()))?,
        None if roots.is_empty() => {
            let why = system.errors.first().map(|error| format!(" ({error})")).unwrap_or_default();
            return Err(format!(
                "found no CA bundle{why}; install ca-certificates, check SSL_CERT_FILE and SSL_CERT_DIR, or set `ca` in [page]"
            ));
        }
        None => {}
    }

    let config = rustls::ClientConfig::builder_with_provider(crypto_provider())
        .with_safe_default_protocol_versions()
        .map_err(|error| error.to_string())?;
    Ok(Arc::new(config.with_root_certificates(roots).with_no_client_auth()).into())
}

fn add_ca_file(roots: &mut rustls::RootCertStore, file: &Path) -> Result<(), String> {
    let pem = files::read_regular(file, MAX_BUNDLE).map_err(|error| error.to_string())?;
    let (added, _) = roots.add_parsable_certificates(CertificateDer::pem_slice_iter(&pem).flatten());
    if added == 0 { Err("it holds no PEM certificate".to_owned()) } else { Ok(()) }
}

fn describe_handshake_error(error: &io::Error) -> String {
    use CertificateError::{NotValidForName, NotValidForNameContext, Other, UnknownIssuer};
    match error.get_ref().and_then(|inner| inner.downcast_ref()) {
        Some(rustls::Error::InvalidCertificate(UnknownIssuer)) => {
            "the server's certificate is from an unknown CA; set `ca` in [page]".to_owned()
        }
        // Use a fixed message. The one from rustls includes the host name, and the destination's URL may be a secret.
        Some(rustls::Error::InvalidCertificate(NotValidForName | NotValidForNameContext { .. })) => {
            "the server's certificate is for another host name; its subjectAltName must have the URL's host".to_owned()
        }
        // rustls has no variant of its own for this error.
        Some(rustls::Error::InvalidCertificate(Other(why))) if why.to_string() == "CaUsedAsEndEntity" => {
            "the server's certificate is marked as a CA. Make a new one with `openssl req -x509 ... \
             -addext basicConstraints=CA:FALSE -addext subjectAltName=DNS:HOST` (or IP:ADDRESS), and set `ca` in [page] to it"
                .to_owned()
        }
        _ => format!("TLS handshake failed: {error}"),
    }
}
