//! Verifies the node list and the renewed client certificates that the fleet's CA distributes through etcd.

use crate::enrolment::Enrolment;
use crate::list::{NODE_LIST_DOMAIN, NodeList};
use rustls::pki_types::pem::PemObject as _;
use rustls::pki_types::{CertificateDer, UnixTime};
use std::path::Path;
use std::sync::Arc;
use x509_cert::Certificate;
use x509_cert::der::Decode as _;
use zeta_bft_core::protocol::signing::signed_bytes;
use zeta_bft_host::files;
use zeta_bft_net::grpc::tls::crypto_provider;

/// The common name of the CA that `fleet init` makes.
pub(crate) fn authority_name(cluster: &str) -> String {
    format!("zeta-bft fleet {cluster}")
}

/// The CA that verifies the fleet's node lists and renewed certificates. Only a CA that `fleet init` created is trusted
/// for this. The CA of a pre-existing etcd is not, because its private key may be on etcd's hosts.
pub(crate) struct TrustAnchor {
    cluster: String,
    der: CertificateDer<'static>,
    key: Vec<u8>,
}

impl TrustAnchor {
    /// Reads the CA's certificate. `None` if it is unreadable, or is not the CA that `fleet init` makes for `cluster`.
    pub(crate) fn read(ca_file: &Path, cluster: &str) -> Option<Self> {
        let (der, parsed) = first_certificate(&files::read_regular(ca_file, files::SMALL_FILE).ok()?)?;
        let ca = parsed.tbs_certificate();
        let key = ca.subject_public_key_info().subject_public_key.raw_bytes().to_vec();
        let is_ours = ca.subject().to_string() == format!("CN={}", authority_name(cluster));
        is_ours.then(|| Self { cluster: cluster.to_owned(), der, key })
    }

    /// Parses a signed node list. `None` unless this CA has signed it for this cluster.
    pub(crate) fn verify_list(&self, value: &[u8]) -> Option<NodeList> {
        let (signature, payload) = std::str::from_utf8(value).ok()?.split_once('\n')?;
        let signature = data_encoding::HEXLOWER.decode(signature.as_bytes()).ok()?;

        let schemes = crypto_provider().signature_verification_algorithms.mapping;
        let (_, ecdsa) = schemes.iter().find(|(name, _)| *name == rustls::SignatureScheme::ECDSA_NISTP256_SHA256)?;
        ecdsa
            .first()?
            .verify_signature(&self.key, &signed_bytes(NODE_LIST_DOMAIN, payload.as_bytes()), &signature)
            .ok()?;

        let list: NodeList = serde_json::from_str(payload).ok()?;
        let is_usable = list.cluster == self.cluster && Enrolment::parse(&list.nodes).is_ok();
        is_usable.then_some(list)
    }

    /// Whether `new` is a renewal of the certificate `old`: valid, issued by this CA, with the same name and key, and a
    /// later expiry.
    pub(crate) fn is_renewal(&self, new: &[u8], old: &[u8]) -> bool {
        let Some((der, parsed)) = first_certificate(new) else { return false };
        let Some((_, old)) = first_certificate(old) else { return false };

        // The file must hold exactly one certificate. Only the first is checked here, but a TLS handshake would send
        // all of them.
        let is_alone = CertificateDer::pem_slice_iter(new).count() == 1;
        let new = parsed.tbs_certificate();
        let old = old.tbs_certificate();
        is_alone
            && new.subject() == old.subject()
            && new.subject_public_key_info() == old.subject_public_key_info()
            && new.validity().not_after.to_unix_duration() > old.validity().not_after.to_unix_duration()
            && self.verify_client_certificate(&der).is_some()
    }

    /// Checks that this CA issued `certificate` for a client, and that it is valid now. `None` if the check fails.
    fn verify_client_certificate(&self, certificate: &CertificateDer<'_>) -> Option<()> {
        let mut roots = rustls::RootCertStore::empty();
        roots.add(self.der.clone()).ok()?;
        let provider = crypto_provider();
        let verifier =
            rustls::server::WebPkiClientVerifier::builder_with_provider(Arc::new(roots), provider).build().ok()?;
        let now = UnixTime::since_unix_epoch(zeta_bft_host::clock::since_unix_epoch());
        verifier.verify_client_cert(certificate, &[], now).ok().map(drop)
    }
}

fn first_certificate(pem: &[u8]) -> Option<(CertificateDer<'static>, Certificate)> {
    let der = CertificateDer::from_pem_slice(pem).ok()?;
    let parsed = Certificate::from_der(&der).ok()?;
    Some((der, parsed))
}
