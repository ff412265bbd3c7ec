//! One HTTP/1.1 POST, with or without TLS. Redirects are not followed, so a token goes to the configured host only.

use crate::config::page::Url;
use crate::net::http_status;
use crate::sys::files;
use hyper::Request;
use hyper::header::{AUTHORIZATION, CONNECTION, CONTENT_TYPE, HOST, USER_AGENT};
use rustls::CertificateError;
use rustls::pki_types::pem::PemObject as _;
use rustls::pki_types::{CertificateDer, ServerName};
use std::io;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use tokio::net::TcpStream;

/// Debian and NixOS, Fedora, then Alpine and Arch.
const SYSTEM_BUNDLES: [&str; 3] =
    ["/etc/ssl/certs/ca-certificates.crt", "/etc/pki/tls/certs/ca-bundle.crt", "/etc/ssl/cert.pem"];
const MAX_BUNDLE: u64 = 4 * 1024 * 1024;

/// Succeeds on a 2xx status. The error contains no part of `url`.
pub(super) async fn post(
    url: &Url,
    authorization: Option<String>,
    ca: Option<&Path>,
    json: String,
) -> Result<(), String> {
    let mut request = Request::post(format!("{}{}", url.path, url.query))
        .header(HOST, &url.authority)
        .header(USER_AGENT, concat!("zeta-bft/", env!("CARGO_PKG_VERSION")))
        .header(CONTENT_TYPE, "application/json")
        .header(CONNECTION, "close");
    if let Some(authorization) = authorization {
        request = request.header(AUTHORIZATION, authorization);
    }
    let request = request.body(json).map_err(|error| format!("invalid request: {error}"))?;
    let tls = url.tls.then(|| connector(ca)).transpose()?;
    let tcp =
        TcpStream::connect((url.host.as_str(), url.port)).await.map_err(|error| format!("cannot connect: {error}"))?;
    let status = match tls {
        None => http_status::request(tcp, request).await,
        Some(tls) => {
            let name = ServerName::try_from(url.host.clone()).map_err(|error| error.to_string())?;
            http_status::request(tls.connect(name, tcp).await.map_err(|error| handshake_failure(&error))?, request)
                .await
        }
    };
    let status = status.map_err(|error| format!("no valid HTTP response: {error}"))?;
    let advice = match status.as_u16() {
        200..=299 => return Ok(()),
        300..=399 => "; redirects are not followed, so configure the final URL",
        401 | 403 => "; check the token or login",
        404 | 405 => "; check the URL's path",
        _ => "",
    };
    Err(format!("HTTP {status}{advice}"))
}

fn connector(ca: Option<&Path>) -> Result<tokio_rustls::TlsConnector, String> {
    let mut roots = rustls::RootCertStore::empty();
    let mut add = |file: &Path| {
        let pem = files::read_regular(file, MAX_BUNDLE).map_err(|error| error.to_string())?;
        let (added, _) = roots.add_parsable_certificates(CertificateDer::pem_slice_iter(&pem).flatten());
        if added == 0 { Err("it holds no PEM certificate".to_owned()) } else { Ok(()) }
    };
    let mut bundles =
        std::env::var_os("SSL_CERT_FILE").map(PathBuf::from).into_iter().chain(SYSTEM_BUNDLES.map(PathBuf::from));
    let has_bundle = bundles.any(|bundle| add(&bundle).is_ok());
    match ca {
        Some(ca) => add(ca).map_err(|why| format!("cannot use `ca` {}: {why}", ca.display()))?,
        None if !has_bundle => {
            return Err("this system has no CA bundle; install ca-certificates, or set `ca` in [page]".into());
        }
        None => {}
    }
    let config = rustls::ClientConfig::builder_with_provider(Arc::new(rustls::crypto::ring::default_provider()))
        .with_safe_default_protocol_versions()
        .map_err(|error| error.to_string())?;
    Ok(Arc::new(config.with_root_certificates(roots).with_no_client_auth()).into())
}

fn handshake_failure(error: &io::Error) -> String {
    use CertificateError::{NotValidForName, NotValidForNameContext, UnknownIssuer};
    match error.get_ref().and_then(|inner| inner.downcast_ref()) {
        Some(rustls::Error::InvalidCertificate(UnknownIssuer)) => {
            "the server's certificate is from an unknown CA; set `ca` in [page]".to_owned()
        }
        // rustls would name the host.
        Some(rustls::Error::InvalidCertificate(NotValidForName | NotValidForNameContext { .. })) => {
            "the server's certificate is for another host name".to_owned()
        }
        _ => format!("TLS handshake failed: {error}"),
    }
}
