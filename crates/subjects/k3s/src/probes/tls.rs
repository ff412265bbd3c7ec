//! TLS for the k3s probes: the pinned CA and the client credential, reloaded when their files change.
//!
//! * [`TlsIdentity::connect`] is the only way to reach a server. Its certificate must chain to the pinned CA, name the
//!   address (or `localhost` on loopback) and be unexpired, and the server must hold the key.
//! * An expired but otherwise valid certificate gets its own error, to distinguish it from an unknown server. The
//!   handshake continues until the server has proved that it holds the private key, but no request is sent.
//! * Changes are detected with `stat`. An unreadable or invalid file stops the probes; an older CA or credential is
//!   never used in its place.

use super::sample::ProbeError;
use crate::collector::certificates::{self, Certificate};
use crate::collector::stamp::FileStamp;
use crate::settings::{ApiCredential, K3sSettings};
use hyper::header::HeaderValue;
use rustls::client::danger::{HandshakeSignatureValid, ServerCertVerified, ServerCertVerifier};
use rustls::client::{Resumption, WebPkiServerVerifier};
use rustls::pki_types::pem::PemObject as _;
use rustls::pki_types::{CertificateDer, PrivateKeyDer, ServerName, UnixTime};
use rustls::{AlertDescription, CertificateError, ClientConfig, DigitallySignedStruct, RootCertStore, SignatureScheme};
use std::io;
use std::net::SocketAddr;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Duration;
use tokio::net::TcpStream;
use tokio_rustls::TlsConnector;
use tokio_rustls::client::TlsStream;
use zeroize::Zeroizing;
use zeta_bft_host::files::read_regular;
use zeta_bft_net::grpc::tls::crypto_provider;

/// Maximum size of a CA, certificate, key or token file, in bytes.
const MAX_FILE_BYTES: u64 = 256 * 1024;
/// Maximum length of a bearer token, in bytes.
const MAX_TOKEN_BYTES: usize = 16 * 1024;

/// A loaded CA and credential.
pub(crate) struct TlsIdentity {
    config: Arc<ClientConfig>,
    /// The value of the `Authorization` header.
    pub(crate) bearer: Option<HeaderValue>,
    /// The certificates of the CA file.
    pub(crate) authorities: Vec<Certificate>,
    /// When the CA becomes valid, in seconds of Unix time.
    pub(crate) ca_not_before: Option<u64>,
    /// Whether the credential is a client certificate.
    has_certificate: bool,
    /// When the client certificate expires, in seconds of Unix time.
    pub(crate) certificate_expiry: Option<u64>,
}

/// Why a TLS connection cannot be used.
#[derive(Debug, PartialEq, Eq)]
pub(crate) enum TlsRefusal {
    /// The server's identity could not be verified. Contains its certificate if the only problem is that it has
    /// expired.
    UnverifiedServer(Option<Certificate>),
    /// The server rejects our credential.
    CredentialRejected(ProbeError),
}

impl TlsIdentity {
    /// Performs the handshake and verifies the server. Returns the stream and the server's certificate.
    pub(crate) async fn connect(
        &self,
        tcp: TcpStream,
        address: SocketAddr,
    ) -> Result<(TlsStream<TcpStream>, Certificate), TlsRefusal> {
        let name = ServerName::IpAddress(address.ip().into());
        let refusal = |error: io::Error| {
            self.certificate_rejection(&error)
                .map_or(TlsRefusal::UnverifiedServer(None), TlsRefusal::CredentialRejected)
        };
        let stream = TlsConnector::from(Arc::clone(&self.config)).connect(name, tcp).await.map_err(refusal)?;

        let presented = stream.get_ref().1.peer_certificates().and_then(<[_]>::first);
        let leaf = presented.and_then(|leaf| certificates::parse_der(leaf, &format!("https://{address}")));
        match leaf {
            None => Err(TlsRefusal::UnverifiedServer(None)),
            Some(leaf) if leaf.not_after < zeta_bft_host::clock::since_unix_epoch().as_secs() => {
                Err(TlsRefusal::UnverifiedServer(Some(leaf)))
            }
            Some(leaf) => Ok((stream, leaf)),
        }
    }

    /// Returns the reason if `error` shows that the server rejected our client certificate, or required one that we
    /// lack.
    ///
    /// The server sends a TLS alert, but a TCP reset can arrive first. So if we presented a certificate, a reset also
    /// counts as a rejection, not as a server fault.
    pub(crate) fn certificate_rejection(&self, error: &(dyn std::error::Error + 'static)) -> Option<ProbeError> {
        let mut source = Some(error);
        while let Some(error) = source {
            if let Some(rustls::Error::AlertReceived(alert)) = error.downcast_ref() {
                return concerns_our_certificate(*alert).then_some(ProbeError::CertificateRejected(*alert));
            }
            let io = error.downcast_ref::<io::Error>();
            let reset = [io::ErrorKind::ConnectionReset, io::ErrorKind::BrokenPipe];
            if self.has_certificate && io.is_some_and(|io| reset.contains(&io.kind())) {
                return Some(ProbeError::ConnectionReset);
            }
            // Use `get_ref` to reach the error inside an `io::Error`, because `io::Error::source` skips it.
            let inner = io.and_then(io::Error::get_ref).map(|inner| inner as &(dyn std::error::Error + 'static));
            source = inner.or_else(|| error.source());
        }
        None
    }
}

/// Whether a TLS alert from the server concerns our client certificate.
fn concerns_our_certificate(alert: AlertDescription) -> bool {
    use AlertDescription as Alert;
    matches!(
        alert,
        Alert::BadCertificate
            | Alert::UnsupportedCertificate
            | Alert::CertificateRevoked
            | Alert::CertificateExpired
            | Alert::CertificateUnknown
            | Alert::UnknownCA
            | Alert::AccessDenied
            | Alert::DecryptError
            | Alert::CertificateRequired
    )
}

/// Loads the pinned CA and the client credential, and reloads them when their files change.
pub(crate) struct IdentityLoader {
    ca: PathBuf,
    credential: ApiCredential,
    stamps: Vec<Option<FileStamp>>,
    current: Result<Arc<TlsIdentity>, String>,
}

impl IdentityLoader {
    pub(crate) fn new(settings: &K3sSettings) -> Self {
        Self {
            ca: settings.ca.clone(),
            credential: settings.credential.clone(),
            stamps: Vec::new(),
            current: Err("the CA file has not been read yet".to_owned()),
        }
    }

    /// The current identity, reloaded if a file changed. Blocks on the file system. The error is a message for the
    /// operator.
    pub(crate) fn refresh(&mut self) -> Result<Arc<TlsIdentity>, String> {
        // Read the files' metadata before their content, so that a file that changes in between is reloaded next time.
        let stamps: Vec<_> = self.source_files().into_iter().map(|file| FileStamp::read(file).ok()).collect();
        if self.current.is_err() || stamps != self.stamps {
            self.current = self.load_identity().map(Arc::new);
            self.stamps = stamps;
        }
        self.current.clone()
    }

    fn source_files(&self) -> Vec<&Path> {
        let mut files = vec![self.ca.as_path()];
        match &self.credential {
            ApiCredential::Nobody => {}
            ApiCredential::Token { file } => files.push(file),
            ApiCredential::Certificate { certificate, key } => files.extend([certificate.as_path(), key]),
        }
        files
    }

    /// Reads the CA and the credential, and builds a TLS client configuration that trusts only that CA.
    fn load_identity(&self) -> Result<TlsIdentity, String> {
        let ca = read_file(&self.ca)?;
        let mut roots = RootCertStore::empty();
        for root in parse_pem_sections::<CertificateDer<'_>>(&ca, &self.ca)? {
            roots.add(root).map_err(|error| file_error(&self.ca, &error))?;
        }
        if roots.is_empty() {
            return Err(file_error(&self.ca, &"the file contains no certificate"));
        }

        let provider = crypto_provider();
        let webpki = WebPkiServerVerifier::builder_with_provider(Arc::new(roots), Arc::clone(&provider)).build();
        let verifier = PinnedVerifier(webpki.map_err(|error| file_error(&self.ca, &error))?);
        let builder = ClientConfig::builder_with_provider(provider)
            .with_protocol_versions(&[&rustls::version::TLS13, &rustls::version::TLS12])
            .map_err(|error| file_error(&self.ca, &error))?
            .dangerous()
            .with_custom_certificate_verifier(Arc::new(verifier));

        let mut bearer = None;
        let mut expires = None;
        let mut config = match &self.credential {
            ApiCredential::Nobody => builder.with_no_client_auth(),
            ApiCredential::Token { file } => {
                bearer = Some(read_bearer_token(file)?);
                builder.with_no_client_auth()
            }
            ApiCredential::Certificate { certificate, key } => {
                let pem = read_file(certificate)?;
                expires = certificates::first_validity_period(&pem).map(|validity| validity.end);
                let chain = parse_pem_sections(&pem, certificate)?;
                let secret =
                    PrivateKeyDer::from_pem_slice(&read_file(key)?).map_err(|error| file_error(key, &error))?;
                builder.with_client_auth_cert(chain, secret).map_err(|error| file_error(certificate, &error))?
            }
        };

        config.alpn_protocols = vec![b"http/1.1".to_vec()];
        // Disable session resumption, because a resumed session would skip verifying the server's current certificate.
        config.resumption = Resumption::disabled();

        let authorities = certificates::parse_pem(&ca, &self.ca.display().to_string());
        let ca_start = certificates::first_validity_period(&ca).map(|validity| validity.start);
        let has_certificate = matches!(self.credential, ApiCredential::Certificate { .. });
        Ok(TlsIdentity {
            config: Arc::new(config),
            bearer,
            authorities,
            ca_not_before: ca_start,
            has_certificate,
            certificate_expiry: expires,
        })
    }
}

fn file_error(path: &Path, error: &dyn std::fmt::Display) -> String {
    format!("{}: {error}; check that the agents can read it and that it is PEM", path.display())
}

fn read_file(path: &Path) -> Result<Zeroizing<Vec<u8>>, String> {
    read_regular(path, MAX_FILE_BYTES).map(Zeroizing::new).map_err(|error| file_error(path, &error))
}

fn parse_pem_sections<'a, T: rustls::pki_types::pem::PemObject + 'a>(
    pem: &'a [u8],
    path: &Path,
) -> Result<Vec<T>, String> {
    T::pem_slice_iter(pem).collect::<Result<_, _>>().map_err(|error| file_error(path, &error))
}

fn read_bearer_token(path: &Path) -> Result<HeaderValue, String> {
    let bytes = read_file(path)?;
    let text = bytes.trim_ascii();
    if text.is_empty() || text.len() > MAX_TOKEN_BYTES || !text.iter().all(u8::is_ascii_graphic) {
        return Err(format!(
            "{}: the token must be one line of 1 to {MAX_TOKEN_BYTES} visible characters",
            path.display()
        ));
    }
    let line = Zeroizing::new([b"Bearer ".as_slice(), text].concat());
    let mut value = HeaderValue::from_bytes(&line).map_err(|error| file_error(path, &error))?;
    value.set_sensitive(true);
    Ok(value)
}

/// Verifies a server against the pinned CA only, for its address or `localhost`.
///
/// An expired but otherwise valid certificate passes, so that the handshake continues and proves that the server holds
/// the key. [`TlsIdentity::connect`] rejects the expired certificate afterwards. Keep this type private, because any
/// other caller would lack that check.
#[derive(Debug)]
struct PinnedVerifier(Arc<WebPkiServerVerifier>);

impl ServerCertVerifier for PinnedVerifier {
    fn verify_server_cert(
        &self,
        leaf: &CertificateDer<'_>,
        intermediates: &[CertificateDer<'_>],
        name: &ServerName<'_>,
        ocsp: &[u8],
        now: UnixTime,
    ) -> Result<ServerCertVerified, rustls::Error> {
        // On loopback, a certificate for `localhost` is accepted too.
        let verify_at = |now| match self.0.verify_server_cert(leaf, intermediates, name, ocsp, now) {
            Err(rustls::Error::InvalidCertificate(
                error @ (CertificateError::NotValidForName | CertificateError::NotValidForNameContext { .. }),
            )) if is_loopback(name) => {
                let localhost = ServerName::try_from("localhost").expect("`localhost` is a host name");
                let result = self.0.verify_server_cert(leaf, intermediates, &localhost, ocsp, now);
                result.map_err(|_| rustls::Error::InvalidCertificate(error))
            }
            result => result,
        };

        // An expired certificate is verified as of its last valid second. `TlsIdentity::connect` rejects it afterwards.
        match verify_at(now) {
            Err(
                expired @ rustls::Error::InvalidCertificate(
                    CertificateError::Expired | CertificateError::ExpiredContext { .. },
                ),
            ) => {
                let expiry =
                    certificates::parse_der(leaf, "").map(|leaf| Duration::from_secs(leaf.not_after)).ok_or(expired)?;
                verify_at(UnixTime::since_unix_epoch(expiry))
            }
            result => result,
        }
    }

    fn verify_tls12_signature(
        &self,
        message: &[u8],
        leaf: &CertificateDer<'_>,
        signature: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, rustls::Error> {
        self.0.verify_tls12_signature(message, leaf, signature)
    }

    fn verify_tls13_signature(
        &self,
        message: &[u8],
        leaf: &CertificateDer<'_>,
        signature: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, rustls::Error> {
        self.0.verify_tls13_signature(message, leaf, signature)
    }

    fn supported_verify_schemes(&self) -> Vec<SignatureScheme> {
        self.0.supported_verify_schemes()
    }
}

fn is_loopback(name: &ServerName<'_>) -> bool {
    matches!(name, ServerName::IpAddress(ip) if std::net::IpAddr::from(*ip).is_loopback())
}
