//! Verifies a peer's certificate: it must chain to the CA and have a pinned key.

use super::{ExpectedServer, KeyHolder};
use rustls::client::danger::{HandshakeSignatureValid, ServerCertVerified, ServerCertVerifier};
use rustls::client::verify_server_cert_signed_by_trust_anchor;
use rustls::crypto::{CryptoProvider, verify_tls13_signature};
use rustls::pki_types::{CertificateDer, ServerName, UnixTime};
use rustls::server::danger::{ClientCertVerified, ClientCertVerifier};
use rustls::server::{ParsedCertificate, WebPkiClientVerifier};
use rustls::{
    CertificateError, DigitallySignedStruct, DistinguishedName, Error, PeerIncompatible, RootCertStore, SignatureScheme,
};
use std::collections::BTreeMap;
use std::sync::{Arc, LazyLock};

/// The crypto provider of all TLS. Between agents only Ed25519 is used, because all pinned keys are of that kind.
#[expect(deprecated, reason = "ring has no post-quantum key exchange, but aws-lc-rs would add a large C build")]
pub fn crypto_provider() -> Arc<CryptoProvider> {
    static PROVIDER: LazyLock<Arc<CryptoProvider>> =
        LazyLock::new(|| Arc::new(rustls::crypto::ring::default_provider()));
    Arc::clone(&PROVIDER)
}

/// A verifier that checks a client certificate against the CA, but not against the pinned keys.
pub(super) fn client_verifier(roots: &Arc<RootCertStore>) -> Result<Arc<dyn ClientCertVerifier>, Error> {
    WebPkiClientVerifier::builder_with_provider(Arc::clone(roots), crypto_provider())
        .build()
        .map_err(|error| Error::General(error.to_string()))
}

/// Verifies that a certificate chains to the CA and has a pinned key. A new verifier is built whenever the TLS files
/// change.
#[derive(Debug)]
pub(super) struct PinnedKeyVerifier {
    pub(super) roots: Arc<RootCertStore>,
    pub(super) clients: Arc<dyn ClientCertVerifier>,
    pub(super) pins: Arc<PinnedKeys>,
}

impl PinnedKeyVerifier {
    /// Verifies a client's certificate chain and returns its holder.
    pub(super) fn verify_client(
        &self,
        leaf: &CertificateDer<'_>,
        intermediates: &[CertificateDer<'_>],
        now: UnixTime,
    ) -> Result<&KeyHolder, Error> {
        self.clients.verify_client_cert(leaf, intermediates, now)?;
        self.pinned_holder(leaf)
    }

    /// Verifies a server's certificate chain and returns its holder.
    fn verify_server(
        &self,
        leaf: &CertificateDer<'_>,
        intermediates: &[CertificateDer<'_>],
        now: UnixTime,
    ) -> Result<&KeyHolder, Error> {
        let parsed = ParsedCertificate::try_from(leaf)?;
        let algorithms = crypto_provider().signature_verification_algorithms.all;
        verify_server_cert_signed_by_trust_anchor(&parsed, &self.roots, intermediates, now, algorithms)?;
        self.pinned_holder(leaf)
    }

    /// The holder of the certificate's public key. Fails if that key is not pinned.
    fn pinned_holder(&self, leaf: &CertificateDer<'_>) -> Result<&KeyHolder, Error> {
        let parsed = ParsedCertificate::try_from(leaf)?;
        self.pins.get(parsed.subject_public_key_info().as_ref()).ok_or(NOT_PINNED)
    }
}

const NOT_PINNED: Error = Error::InvalidCertificate(CertificateError::ApplicationVerificationFailure);

/// The handshake signature checks that the client and server certificate verifiers share. Only TLS 1.3 is accepted.
macro_rules! verify_signature_methods {
    () => {
        fn verify_tls12_signature(
            &self,
            _: &[u8],
            _: &CertificateDer<'_>,
            _: &DigitallySignedStruct,
        ) -> Result<HandshakeSignatureValid, Error> {
            Err(Error::PeerIncompatible(PeerIncompatible::Tls12NotOffered))
        }

        fn verify_tls13_signature(
            &self,
            message: &[u8],
            leaf: &CertificateDer<'_>,
            signed: &DigitallySignedStruct,
        ) -> Result<HandshakeSignatureValid, Error> {
            verify_tls13_signature(message, leaf, signed, &crypto_provider().signature_verification_algorithms)
        }

        fn supported_verify_schemes(&self) -> Vec<SignatureScheme> {
            crypto_provider().signature_verification_algorithms.supported_schemes()
        }
    };
}

/// Accepts any client whose certificate chains to the CA and has a pinned key.
impl ClientCertVerifier for PinnedKeyVerifier {
    fn root_hint_subjects(&self) -> &[DistinguishedName] {
        self.clients.root_hint_subjects()
    }

    fn verify_client_cert(
        &self,
        leaf: &CertificateDer<'_>,
        intermediates: &[CertificateDer<'_>],
        now: UnixTime,
    ) -> Result<ClientCertVerified, Error> {
        self.verify_client(leaf, intermediates, now).map(|_| ClientCertVerified::assertion())
    }

    verify_signature_methods!();
}

/// Accepts only the `wanted` server. Its address and host name are not checked.
#[derive(Debug)]
pub(super) struct ExpectedServerVerifier {
    pub(super) verifier: Arc<PinnedKeyVerifier>,
    pub(super) wanted: ExpectedServer,
}

impl ServerCertVerifier for ExpectedServerVerifier {
    fn verify_server_cert(
        &self,
        leaf: &CertificateDer<'_>,
        intermediates: &[CertificateDer<'_>],
        _: &ServerName<'_>,
        _: &[u8],
        now: UnixTime,
    ) -> Result<ServerCertVerified, Error> {
        let holder = self.verifier.verify_server(leaf, intermediates, now)?;
        if self.wanted.accepts(holder) { Ok(ServerCertVerified::assertion()) } else { Err(NOT_PINNED) }
    }

    verify_signature_methods!();
}

/// Maps each pinned key (as SubjectPublicKeyInfo) to its holder.
pub(super) type PinnedKeys = BTreeMap<Vec<u8>, KeyHolder>;
