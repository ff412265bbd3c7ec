//! Creates the node's CA and issues certificates.
//!
//! All keys are Ed25519. An agent's certificate is issued for the public key in the roster, so renewal needs neither
//! the agent nor its private key. The certificate of an inspector (a read-only client) is valid for client
//! authentication only.

use super::InspectorName;
use rcgen::{
    BasicConstraints, CertificateParams, DnType, ExtendedKeyUsagePurpose, IsCa, Issuer, KeyUsagePurpose, PKCS_ED25519,
    PublicKeyData, SanType, SerialNumber, SignatureAlgorithm, date_time_ymd,
};
use std::time::Duration;
use zeta_bft_core::protocol::signing::SigningKey;
use zeta_bft_core::protocol::types::{ClusterId, NodeId, PersonaId, PublicKey};

/// Lifetime of the CA certificate.
pub const CA_LIFE: Duration = Duration::from_secs(10 * 365 * 24 * 3600);
/// Default lifetime of an agent's or inspector's certificate.
pub const LEAF_LIFE: Duration = Duration::from_secs(365 * 24 * 3600);
/// How long before its expiry a certificate should be renewed.
pub const RENEW_BEFORE: Duration = Duration::from_secs(30 * 24 * 3600);
/// Certificates are backdated by this much, so that a peer whose clock is behind accepts them.
const CLOCK_SKEW: Duration = Duration::from_secs(24 * 3600);

#[derive(Debug, thiserror::Error)]
#[error("cannot create a certificate: {0}")]
pub struct IssueError(#[from] rcgen::Error);

/// A validity period, in Unix time.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Validity {
    pub from: Duration,
    pub to: Duration,
}

impl Validity {
    /// Valid from a day ago until `life` from now.
    pub fn lasting(life: Duration) -> Self {
        let now = zeta_bft_host::clock::since_unix_epoch();
        Self { from: now.saturating_sub(CLOCK_SKEW), to: now + life }
    }
}

/// The node's CA. Issuing a certificate needs only the CA's key, not its certificate, because the issuer name is
/// derived from the cluster and node names.
#[derive(Debug)]
pub struct CertificateAuthority<'a> {
    key: &'a SigningKey,
    cluster: &'a ClusterId,
    node: &'a NodeId,
}

struct LeafKey(PublicKey);

impl PublicKeyData for LeafKey {
    fn der_bytes(&self) -> &[u8] {
        &self.0.0
    }

    fn algorithm(&self) -> &'static SignatureAlgorithm {
        &PKCS_ED25519
    }
}

/// Signs certificates with the CA key. That key signs nothing else, so the signed bytes need no domain-separation
/// prefix.
struct CaKey<'a>(&'a SigningKey, PublicKey);

impl PublicKeyData for CaKey<'_> {
    fn der_bytes(&self) -> &[u8] {
        &self.1.0
    }

    fn algorithm(&self) -> &'static SignatureAlgorithm {
        &PKCS_ED25519
    }
}

impl rcgen::SigningKey for CaKey<'_> {
    fn sign(&self, message: &[u8]) -> Result<Vec<u8>, rcgen::Error> {
        use ed25519_dalek::Signer as _;
        Ok(ed25519_dalek::SigningKey::from_bytes(&self.0.seed()).sign(message).to_bytes().to_vec())
    }
}

impl<'a> CertificateAuthority<'a> {
    pub const fn new(key: &'a SigningKey, cluster: &'a ClusterId, node: &'a NodeId) -> Self {
        Self { key, cluster, node }
    }

    fn signer(&self) -> CaKey<'a> {
        CaKey(self.key, self.key.public())
    }

    fn ca_params(&self) -> CertificateParams {
        let mut params = CertificateParams::default();
        params.distinguished_name = rcgen::DistinguishedName::new();
        params.distinguished_name.push(DnType::OrganizationName, format!("zeta-bft {}/{}", self.cluster, self.node));
        params.distinguished_name.push(DnType::CommonName, "zeta-bft CA");
        params.is_ca = IsCa::Ca(BasicConstraints::Constrained(0));
        params.key_usages = vec![KeyUsagePurpose::KeyCertSign, KeyUsagePurpose::CrlSign];
        params
    }

    /// The CA's self-signed certificate, in PEM.
    pub fn certificate(&self, validity: Validity) -> Result<String, IssueError> {
        let mut params = self.ca_params();
        set_validity_and_serial(&mut params, validity);
        Ok(params.self_signed(&self.signer())?.pem())
    }

    /// A certificate for a persona's agent, in PEM.
    pub fn agent(&self, persona: &PersonaId, key: PublicKey, validity: Validity) -> Result<String, IssueError> {
        let uses = [ExtendedKeyUsagePurpose::ServerAuth, ExtendedKeyUsagePurpose::ClientAuth];
        self.issue_leaf("agent", persona.as_str(), key, &uses, validity)
    }

    /// Issues a PEM certificate for an inspector, a remote user with read-only access.
    pub fn inspector(&self, name: &InspectorName, key: PublicKey, validity: Validity) -> Result<String, IssueError> {
        self.issue_leaf("inspector", name.as_str(), key, &[ExtendedKeyUsagePurpose::ClientAuth], validity)
    }

    /// Issues a PEM certificate for `key`. `role` and `name` go into its common name and its `zeta-bft://` URI.
    fn issue_leaf(
        &self,
        role: &str,
        name: &str,
        key: PublicKey,
        uses: &[ExtendedKeyUsagePurpose],
        validity: Validity,
    ) -> Result<String, IssueError> {
        let mut params = CertificateParams::default();
        params.distinguished_name = rcgen::DistinguishedName::new();
        params.distinguished_name.push(DnType::CommonName, format!("{role} {name}"));
        let uri = format!("zeta-bft://{}/{}/{role}/{name}", self.cluster, self.node);
        params.subject_alt_names = vec![SanType::URI(uri.try_into()?)];
        params.key_usages = vec![KeyUsagePurpose::DigitalSignature];
        params.extended_key_usages = uses.to_vec();
        params.use_authority_key_identifier_extension = true;
        set_validity_and_serial(&mut params, validity);
        let issuer = Issuer::new(self.ca_params(), self.signer());
        Ok(params.signed_by(&LeafKey(key), &issuer)?.pem())
    }
}

pub fn set_validity_and_serial(params: &mut CertificateParams, validity: Validity) {
    let epoch = date_time_ymd(1970, 1, 1);
    params.not_before = epoch + validity.from;
    params.not_after = epoch + validity.to;

    // Use a random serial number, so that certificates issued for the same key have different ones. RFC 5280 allows at
    // most 20 bytes, with the first bit clear.
    let mut serial = [0; 16];
    if getrandom::fill(&mut serial).is_ok() {
        serial[0] &= 0x7f;
        params.serial_number = Some(SerialNumber::from_slice(&serial));
    }
}

#[cfg(test)]
mod tests {
    use super::super::files::public_key_info;
    use super::*;
    use rustls::pki_types::CertificateDer;
    use rustls::pki_types::pem::PemObject as _;
    use rustls::server::ParsedCertificate;

    #[test]
    fn a_certificate_has_the_given_key_and_a_unique_serial_number() {
        let ca = SigningKey::from_seed(&[1; 32]);
        let otto = SigningKey::from_seed(&[2; 32]);
        let cluster = ClusterId::new("home").unwrap();
        let node = NodeId::new("n1").unwrap();
        let authority = CertificateAuthority::new(&ca, &cluster, &node);
        let made = || {
            let validity = Validity::lasting(LEAF_LIFE);
            authority.agent(&PersonaId::new("otto").unwrap(), otto.public(), validity).unwrap()
        };
        let pem = made();
        assert_ne!(pem, made());
        let der = CertificateDer::from_pem_slice(pem.as_bytes()).unwrap();
        let spki = ParsedCertificate::try_from(&der).unwrap().subject_public_key_info();
        assert_eq!(spki.as_ref(), public_key_info(&otto.public()));
    }
}
