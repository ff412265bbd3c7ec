//! Loads an endpoint's TLS files: its certificate, the CA and the pinned keys.

use super::judge::PinnedKeys;
use super::{InspectorName, KeyHolder};
use crate::roster::{self, RosterFileError};
use rustls::RootCertStore;
use rustls::pki_types::CertificateDer;
use rustls::pki_types::pem::PemObject as _;
use rustls::server::ParsedCertificate;
use std::collections::BTreeMap;
use std::io;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use x509_cert::der::Decode as _;
use zeta_bft_core::protocol::types::{PersonaId, PublicKey};
use zeta_bft_core::wire::{Proto, decode_envelope};
use zeta_bft_host::paths::Paths;

/// Maximum size of a certificate or other TLS file, in bytes.
const MAX_BYTES: u64 = 128 * 1024;
const MAX_INSPECTORS: usize = 64;
/// The DER bytes that precede a 32-byte Ed25519 public key in a SubjectPublicKeyInfo (RFC 8410).
const ED25519_SPKI: [u8; 12] = [0x30, 0x2a, 0x30, 0x05, 0x06, 0x03, 0x2b, 0x65, 0x70, 0x03, 0x21, 0x00];

/// The paths of one endpoint's TLS files.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct TlsPaths {
    ca: PathBuf,
    certificate: PathBuf,
    roster: PathBuf,
    inspectors: Option<PathBuf>,
}

impl TlsPaths {
    /// The paths of the TLS files that a persona's agent uses.
    pub fn for_agent(paths: &Paths, persona: &PersonaId) -> Self {
        Self {
            ca: paths.tls_ca(),
            certificate: paths.tls_certificate(persona.as_str()),
            roster: paths.roster(),
            inspectors: Some(paths.tls_inspectors()),
        }
    }

    /// The files in a directory made by `zeta-bft certify --inspector`.
    pub fn for_inspector(directory: &Path) -> Self {
        let file = |name| directory.join(name);
        Self { ca: file("ca.crt"), certificate: file("inspector.crt"), roster: file("roster"), inspectors: None }
    }
}

/// Why the TLS files are unusable.
#[derive(Debug, thiserror::Error)]
pub enum TlsMaterialError {
    #[error("cannot read {}: {source}", path.display())]
    Unreadable { path: PathBuf, source: io::Error },
    #[error("{} is not a valid PEM certificate: {why}", path.display())]
    Malformed { path: PathBuf, why: String },
    /// The roster's signature or content is invalid.
    #[error(transparent)]
    Roster(#[from] RosterFileError),
    /// The roster file cannot be decoded.
    #[error("{} is not a valid roster", path.display())]
    NoRoster { path: PathBuf },
    /// The public key in this endpoint's certificate is not the endpoint's own key.
    #[error("certificate {} does not match its owner's key; reissue it with `zeta-bft certify`", path.display())]
    OtherKey { path: PathBuf },
    /// Two certificate holders share a public key.
    #[error("{}: {first} and {second} share a key; each needs its own", path.display())]
    DuplicateKey {
        /// The certificate file of the second holder of the key.
        path: PathBuf,
        first: String,
        second: String,
    },
    /// An inspector's file name is not a valid inspector name.
    #[error("{}: {why}", path.display())]
    BadName { path: PathBuf, why: String },
}

impl TlsMaterialError {
    /// The affected file, if there is one.
    pub fn path(&self) -> Option<&Path> {
        match self {
            Self::Unreadable { path, .. }
            | Self::Malformed { path, .. }
            | Self::NoRoster { path }
            | Self::OtherKey { path }
            | Self::DuplicateKey { path, .. }
            | Self::BadName { path, .. } => Some(path),
            Self::Roster(_) => None,
        }
    }
}

/// The files' raw contents, compared to detect changes.
#[derive(Debug, PartialEq, Eq)]
pub(super) struct TlsFileContents {
    ca: Vec<u8>,
    certificate: Vec<u8>,
    roster: Vec<u8>,
    inspectors: BTreeMap<PathBuf, InspectorFile>,
}

/// The content of the certificate file of an inspector (a read-only remote client), or the error from reading it. An
/// error locks out only that inspector.
type InspectorFile = Result<Vec<u8>, (io::ErrorKind, String)>;

impl TlsFileContents {
    /// Reads the CA, this endpoint's certificate, the roster and the inspectors' certificates. This is blocking I/O.
    pub(super) fn read(tls_paths: &TlsPaths) -> Result<Self, TlsMaterialError> {
        Self::with_certificate(read_required_file(&tls_paths.certificate)?, tls_paths)
    }

    /// Reads the TLS files, but uses `certificate` in place of the endpoint's own certificate file.
    fn with_certificate(certificate: Vec<u8>, tls_paths: &TlsPaths) -> Result<Self, TlsMaterialError> {
        Ok(Self {
            ca: read_required_file(&tls_paths.ca)?,
            certificate,
            roster: read_required_file(&tls_paths.roster)?,
            inspectors: tls_paths.inspectors.as_deref().map(read_certificates).unwrap_or_default(),
        })
    }
}

/// One endpoint's certificate, trusted CA and pinned keys.
#[derive(Debug)]
pub struct TlsMaterial {
    pub(super) roots: Arc<RootCertStore>,
    pub(super) chain: Vec<CertificateDer<'static>>,
    pub(super) pins: Arc<PinnedKeys>,
    inspector_errors: Vec<TlsMaterialError>,
    /// The expiry of the endpoint's own certificate, in Unix seconds.
    own_expiry: u64,
    /// The earliest expiry among the CA certificates, in Unix seconds.
    ca_expiry: u64,
}

impl TlsMaterial {
    /// Reads and parses the files. Blocks on the file system. An expired certificate is not an error here, but peers
    /// will reject it.
    pub fn read(tls_paths: &TlsPaths) -> Result<Self, TlsMaterialError> {
        Self::parse(&TlsFileContents::read(tls_paths)?, tls_paths)
    }

    /// As [`Self::read`], with `pem` in place of the endpoint's own certificate file.
    pub fn with(pem: &str, tls_paths: &TlsPaths) -> Result<Self, TlsMaterialError> {
        Self::parse(&TlsFileContents::with_certificate(pem.into(), tls_paths)?, tls_paths)
    }

    /// Parses the CA, this endpoint's certificate and the roster, and pins the keys of the agents and inspectors. An
    /// invalid inspector file is only recorded. `tls_paths` names the files in errors.
    pub(super) fn parse(files: &TlsFileContents, tls_paths: &TlsPaths) -> Result<Self, TlsMaterialError> {
        let mut roots = RootCertStore::empty();
        let authorities = parse_chain(&files.ca, &tls_paths.ca)?;
        for authority in &authorities {
            roots.add(authority.clone()).map_err(|error| malformed_error(&tls_paths.ca, error))?;
        }

        let chain = parse_chain(&files.certificate, &tls_paths.certificate)?;
        let own_expiry = earliest_expiry(&chain, &tls_paths.certificate)?;
        let ca_expiry = earliest_expiry(&authorities, &tls_paths.ca)?;

        let envelope = decode_envelope(&files.roster)
            .map_err(|_| TlsMaterialError::NoRoster { path: tls_paths.roster.clone() })?;
        let roster = roster::verify_envelope(&envelope, &Proto)?;
        let agents =
            roster.members().map(|member| (public_key_info(&member.key), KeyHolder::Agent(member.persona.clone())));
        let mut pins: PinnedKeys = agents.collect();

        let mut inspector_errors = Vec::new();
        for (path, found) in &files.inspectors {
            if let Err(error) = pin_inspector(&mut pins, path, found) {
                inspector_errors.push(error);
            }
        }
        Ok(Self { roots: Arc::new(roots), chain, pins: Arc::new(pins), inspector_errors, own_expiry, ca_expiry })
    }

    /// Whether the first certificate in a file is for `key`.
    pub fn is_for(path: &Path, key: &PublicKey) -> Result<bool, TlsMaterialError> {
        let certificates = parse_chain(&read_required_file(path)?, path)?;
        Ok(certificate_key(certificates.first(), path)? == public_key_info(key))
    }

    /// The earliest expiry among the certificates in a file, in Unix seconds.
    pub fn end_in(path: &Path) -> Result<u64, TlsMaterialError> {
        let certificates = parse_chain(&read_required_file(path)?, path)?;
        earliest_expiry(&certificates, path)
    }

    /// Checks that the endpoint's own certificate is for `key`.
    pub fn check_own(&self, key: &PublicKey, tls_paths: &TlsPaths) -> Result<(), TlsMaterialError> {
        let same = certificate_key(self.chain.first(), &tls_paths.certificate)? == public_key_info(key);
        if same { Ok(()) } else { Err(TlsMaterialError::OtherKey { path: tls_paths.certificate.clone() }) }
    }

    /// Verifies the endpoint's own certificate against the CA, as a peer would.
    pub fn check_vouched(&self) -> Result<(), rustls::Error> {
        let clients = super::judge::client_verifier(&self.roots)?;
        let leaf = self.chain.first().ok_or(rustls::Error::NoCertificatesPresented)?;
        let now = rustls::pki_types::UnixTime::since_unix_epoch(zeta_bft_host::clock::since_unix_epoch());
        clients.verify_client_cert(leaf, self.chain.get(1..).unwrap_or_default(), now).map(drop)
    }

    /// The expiry of the endpoint's own certificate, in Unix seconds.
    pub fn own_end(&self) -> u64 {
        self.own_expiry
    }

    /// The earliest expiry among the CA certificates, in Unix seconds.
    pub fn ca_end(&self) -> u64 {
        self.ca_expiry
    }

    /// One error for each invalid, and therefore ignored, file of an inspector (a remote user with read-only access).
    pub fn pins_nobody(&self) -> &[TlsMaterialError] {
        &self.inspector_errors
    }

    /// The owners of all pinned keys.
    pub fn holders(&self) -> impl Iterator<Item = &KeyHolder> {
        self.pins.values()
    }
}

/// Adds an inspector's public key to the accepted keys in `pins`. Fails if the file is invalid or the key already
/// belongs to another holder.
fn pin_inspector(pins: &mut PinnedKeys, path: &Path, file: &InspectorFile) -> Result<(), TlsMaterialError> {
    let pem = file.as_ref().map_err(|(kind, message)| TlsMaterialError::Unreadable {
        path: path.to_owned(),
        source: io::Error::new(*kind, message.clone()),
    })?;
    let stem = path.file_stem().and_then(|stem| stem.to_str()).unwrap_or_default();
    let name = InspectorName::new(stem).map_err(|why| TlsMaterialError::BadName { path: path.to_owned(), why })?;
    let holder = KeyHolder::Inspector(name);

    let key = certificate_key(parse_chain(pem, path)?.first(), path)?;
    if let Some(first) = pins.get(&key) {
        let first = first.to_string();
        let second = holder.to_string();
        return Err(TlsMaterialError::DuplicateKey { path: path.to_owned(), first, second });
    }
    pins.insert(key, holder);
    Ok(())
}

/// The SubjectPublicKeyInfo of an Ed25519 key.
pub(super) fn public_key_info(key: &PublicKey) -> Vec<u8> {
    [ED25519_SPKI.as_slice(), &key.0].concat()
}

/// The certificate's public key, as a SubjectPublicKeyInfo. `path` names its file in errors.
fn certificate_key(leaf: Option<&CertificateDer<'_>>, path: &Path) -> Result<Vec<u8>, TlsMaterialError> {
    let leaf = leaf.ok_or_else(|| malformed_error(path, "no certificate found"))?;
    let parsed = ParsedCertificate::try_from(leaf).map_err(|error| malformed_error(path, error))?;
    Ok(parsed.subject_public_key_info().to_vec())
}

fn parse_chain(pem: &[u8], path: &Path) -> Result<Vec<CertificateDer<'static>>, TlsMaterialError> {
    let chain: Vec<_> =
        CertificateDer::pem_slice_iter(pem).collect::<Result<_, _>>().map_err(|error| malformed_error(path, error))?;
    if chain.is_empty() { Err(malformed_error(path, "no certificate found")) } else { Ok(chain) }
}

/// The earliest expiry in `chain`, in Unix seconds.
fn earliest_expiry(chain: &[CertificateDer<'_>], path: &Path) -> Result<u64, TlsMaterialError> {
    let mut earliest = u64::MAX;
    for certificate in chain {
        let parsed = x509_cert::Certificate::from_der(certificate).map_err(|error| malformed_error(path, error))?;
        earliest = earliest.min(parsed.tbs_certificate().validity().not_after.to_unix_duration().as_secs());
    }
    Ok(earliest)
}

fn malformed_error(path: &Path, why: impl std::fmt::Display) -> TlsMaterialError {
    TlsMaterialError::Malformed { path: path.to_owned(), why: why.to_string() }
}

fn read_required_file(path: &Path) -> Result<Vec<u8>, TlsMaterialError> {
    read_tls_file(path).map_err(|source| TlsMaterialError::Unreadable { path: path.to_owned(), source })
}

fn read_tls_file(path: &Path) -> io::Result<Vec<u8>> {
    zeta_bft_host::files::read_limited(zeta_bft_host::files::open_no_follow(path)?, MAX_BYTES)
}

/// Reads the `.crt` files in a directory, each to its content or its error. The result is empty if the directory does
/// not exist. If it cannot be listed, the result is one error under the directory's own path.
fn read_certificates(directory: &Path) -> BTreeMap<PathBuf, InspectorFile> {
    let to_entry = |read: io::Result<Vec<u8>>| read.map_err(|error| (error.kind(), error.to_string()));
    match list_certificates(directory) {
        Ok(paths) => paths.iter().map(|path| (path.clone(), to_entry(read_tls_file(path)))).collect(),
        Err(error) if error.kind() == io::ErrorKind::NotFound => BTreeMap::new(),
        Err(error) => [(directory.to_owned(), to_entry(Err(error)))].into(),
    }
}

fn list_certificates(directory: &Path) -> io::Result<Vec<PathBuf>> {
    let mut paths = Vec::new();
    for entry in std::fs::read_dir(directory)? {
        let path = entry?.path();
        if path.extension().is_some_and(|extension| extension == "crt") {
            paths.push(path);
        }
        if paths.len() > MAX_INSPECTORS {
            return Err(io::Error::other(format!("it contains more than {MAX_INSPECTORS} certificates")));
        }
    }
    Ok(paths)
}
