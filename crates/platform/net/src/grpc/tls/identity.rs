//! A TLS endpoint's identity: its key, its loaded certificate files, and the verifier that checks peers against those
//! files.

use super::files::{TlsFileContents, TlsMaterial, TlsMaterialError, TlsPaths};
use super::judge::{ExpectedServerVerifier, PinnedKeyVerifier, client_verifier, crypto_provider};
use super::{ALPN, ExpectedServer, KeyHolder, RELOAD_INTERVAL};
use rustls::client::Resumption;
use rustls::pki_types::{CertificateDer, PrivatePkcs8KeyDer, UnixTime};
use rustls::server::NoServerSessionStorage;
use rustls::sign::{CertifiedKey, SingleCertAndKey};
use rustls::{ClientConfig, Error, ServerConfig};
use std::path::Path;
use std::sync::{Arc, Mutex, PoisonError};
use tokio::sync::watch;
use tracing::{error, info, warn};
use zeroize::Zeroizing;
use zeta_bft_core::protocol::signing::SigningKey;
use zeta_bft_core::protocol::types::PublicKey;

/// The prefix of an Ed25519 seed in PKCS#8 version 1 (RFC 8410).
const ED25519_PKCS8: [u8; 16] =
    [0x30, 0x2e, 0x02, 0x01, 0x00, 0x30, 0x05, 0x06, 0x03, 0x2b, 0x65, 0x70, 0x04, 0x22, 0x04, 0x20];

/// The signing key cannot be used for TLS. This never happens with a key that was made from a seed.
#[derive(Debug, thiserror::Error)]
#[error("the key cannot be used for TLS: {0}")]
pub struct TlsKeyError(#[source] Error);

/// This process's TLS key and certificates, used both as a server and as a client. Clones share the loaded files.
#[derive(Clone, Debug)]
pub struct TlsIdentity {
    tls_paths: Arc<TlsPaths>,
    key: Arc<dyn rustls::sign::SigningKey>,
    public_key: PublicKey,
    /// The files as last read, or the read error.
    last_read: Arc<Mutex<Option<Result<TlsFileContents, String>>>>,
    versions: watch::Sender<ConfigVersions>,
}

impl TlsIdentity {
    /// Loads the files once; [`Self::follow`] reloads them. Blocks on the file system.
    ///
    /// Invalid files are logged rather than returned as an error, and all connections are refused until they are fixed.
    pub fn new(tls_paths: TlsPaths, key: &SigningKey) -> Result<Self, TlsKeyError> {
        let pkcs8 = Zeroizing::new([ED25519_PKCS8.as_slice(), key.seed().as_slice()].concat());
        let private = PrivatePkcs8KeyDer::from(pkcs8.as_slice());
        let identity = Self {
            tls_paths: Arc::new(tls_paths),
            key: rustls::crypto::ring::sign::any_eddsa_type(&private).map_err(TlsKeyError)?,
            public_key: key.public(),
            last_read: Arc::default(),
            versions: watch::Sender::default(),
        };
        identity.apply_files(TlsFileContents::read(&identity.tls_paths));
        Ok(identity)
    }

    /// Reloads the files every second, forever. Passes the loaded certificates and keys to `report`, or `None` while
    /// the files are invalid.
    pub async fn follow(self, mut report: impl FnMut(Option<&TlsMaterial>)) {
        loop {
            report(self.current_config().as_deref().map(|loaded| &loaded.material));
            tokio::time::sleep(RELOAD_INTERVAL).await;
            let tls_paths = Arc::clone(&self.tls_paths);
            // Read on a blocking thread, so that a hung disk cannot block the agent.
            if let Ok(read) = tokio::task::spawn_blocking(move || TlsFileContents::read(&tls_paths)).await {
                self.apply_files(read);
            }
        }
    }

    /// Rebuilds the TLS configuration if the files have changed, and logs the result. If they are invalid, there is no
    /// current configuration, and the last valid one is kept for the open connections.
    fn apply_files(&self, read: Result<TlsFileContents, TlsMaterialError>) {
        let read = read.map_err(|error| error.to_string());
        let mut last_read = self.last_read.lock().unwrap_or_else(PoisonError::into_inner);
        if last_read.as_ref() == Some(&read) {
            return;
        }

        let config = match &read {
            Ok(files) => self.build_config(files),
            Err(error) => Err(error.clone()),
        };
        match &config {
            Ok(loaded) => {
                info!(
                    ends = loaded.material.own_end(),
                    pinned = loaded.material.holders().count(),
                    "certificates loaded"
                );
            }
            Err(error) => {
                error!(%error, "TCP connections are disabled until the certificates are fixed; run `zeta-bft doctor`")
            }
        }
        for error in config.iter().flat_map(|loaded| loaded.material.pins_nobody()) {
            let file = error.path().unwrap_or(Path::new("it")).display();
            warn!(%error, "ignoring an invalid inspector file; move {file} out of its directory, or reissue it with `zeta-bft certify --inspector`");
        }

        self.versions.send_modify(|versions| {
            versions.current = config.ok().map(Arc::new);
            if versions.current.is_some() {
                versions.last_valid.clone_from(&versions.current);
            }
        });
        *last_read = Some(read);
    }

    /// Parses the files, checks that the certificate is for this endpoint's key, and builds the TLS configuration.
    fn build_config(&self, files: &TlsFileContents) -> Result<TlsConfig, String> {
        let material = TlsMaterial::parse(files, &self.tls_paths).map_err(|error| error.to_string())?;
        material.check_own(&self.public_key, &self.tls_paths).map_err(|error| error.to_string())?;
        TlsConfig::new(material, &self.key).map_err(|error| error.to_string())
    }

    /// The current TLS configuration; `None` while the files are invalid.
    pub(super) fn current_config(&self) -> Option<Arc<TlsConfig>> {
        self.versions.borrow().current.clone()
    }

    /// Completes once the certificate `chain` no longer authenticates `holder`, so that the connection can be closed.
    /// If the TLS files on disk become invalid, it checks against the last valid ones, and so still notices an expired
    /// certificate.
    pub(super) async fn wait_until_revoked(self, chain: Vec<CertificateDer<'static>>, holder: KeyHolder) {
        let mut changes = self.versions.subscribe();
        loop {
            let last_valid = changes.borrow_and_update().last_valid.clone();
            if let Some(loaded) = last_valid
                && loaded.verified_holder(&chain).as_ref() != Some(&holder)
            {
                info!(%holder, "closed a connection whose certificate is no longer valid");
                return;
            }
            // Recheck periodically, because a certificate can expire without any file changing.
            let _ = tokio::time::timeout(RELOAD_INTERVAL * 10, changes.changed()).await;
        }
    }
}

/// The current TLS configuration and the last valid one.
#[derive(Debug, Default)]
struct ConfigVersions {
    current: Option<Arc<TlsConfig>>,
    last_valid: Option<Arc<TlsConfig>>,
}

/// The TLS configuration built from valid files.
#[derive(Debug)]
pub(crate) struct TlsConfig {
    pub material: TlsMaterial,
    pub(super) server: Arc<ServerConfig>,
    certified: Arc<CertifiedKey>,
    verifier: Arc<PinnedKeyVerifier>,
}

impl TlsConfig {
    /// Builds a TLS 1.3 configuration that presents our certificate, and accepts only clients that the CA has signed
    /// and whose key is pinned.
    fn new(material: TlsMaterial, key: &Arc<dyn rustls::sign::SigningKey>) -> Result<Self, Error> {
        let certified = Arc::new(CertifiedKey::new(material.chain.clone(), Arc::clone(key)));
        let verifier = Arc::new(PinnedKeyVerifier {
            clients: client_verifier(&material.roots)?,
            roots: Arc::clone(&material.roots),
            pins: Arc::clone(&material.pins),
        });
        let mut server = ServerConfig::builder_with_provider(crypto_provider())
            .with_protocol_versions(&[&rustls::version::TLS13])?
            .with_client_cert_verifier(Arc::<PinnedKeyVerifier>::clone(&verifier))
            .with_cert_resolver(Arc::new(SingleCertAndKey::from(Arc::clone(&certified))));
        server.alpn_protocols = vec![ALPN.to_vec()];
        // No session resumption: every connection is verified against the current files.
        server.session_storage = Arc::new(NoServerSessionStorage {});
        server.send_tls13_tickets = 0;
        Ok(Self { material, server: Arc::new(server), certified, verifier })
    }

    /// A client configuration that accepts only the `wanted` server.
    pub(super) fn client_config(&self, wanted: ExpectedServer) -> Result<Arc<ClientConfig>, Error> {
        let mut client = ClientConfig::builder_with_provider(crypto_provider())
            .with_protocol_versions(&[&rustls::version::TLS13])?
            .dangerous()
            .with_custom_certificate_verifier(Arc::new(ExpectedServerVerifier {
                verifier: Arc::clone(&self.verifier),
                wanted,
            }))
            .with_client_cert_resolver(Arc::new(SingleCertAndKey::from(Arc::clone(&self.certified))));
        client.alpn_protocols = vec![ALPN.to_vec()];
        client.resumption = Resumption::disabled();
        client.enable_sni = false;
        Ok(Arc::new(client))
    }

    /// The holder of a certificate chain, if the chain is accepted now.
    pub(super) fn verified_holder(&self, chain: &[CertificateDer<'_>]) -> Option<KeyHolder> {
        let (leaf, rest) = chain.split_first()?;
        let now = UnixTime::since_unix_epoch(zeta_bft_host::clock::since_unix_epoch());
        self.verifier.verify_client(leaf, rest, now).ok().cloned()
    }
}
