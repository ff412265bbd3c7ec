//! The fleet's certificate authority. Keys are ECDSA P-256. Existing keys are kept, so issuing a certificate again
//! renews it.
//!
//! Release 0.1.0 gave etcd members certificates for only a year. In a fleet from that release, the first `fleet renew`
//! asks the operator to join their nodes again.

use super::{SetupError, file_error, read_file, write_if_changed};
use crate::identity::trust::authority_name;
use crate::list::{NODE_LIST_DOMAIN, NodeList};
use rcgen::{
    BasicConstraints, CertificateParams, DistinguishedName, DnType, ExtendedKeyUsagePurpose, IsCa, Issuer, KeyPair,
    KeyUsagePurpose, SigningKey as _,
};
use std::path::Path;
use zeta_bft_core::protocol::signing::signed_bytes;
use zeta_bft_net::grpc::tls::issue::{CA_LIFE, LEAF_LIFE, Validity, set_validity_and_serial};

pub(super) struct CertificateAuthority {
    issuer: Issuer<'static, KeyPair>,
    /// The CA's certificate, in PEM.
    pub(super) certificate: String,
}

impl CertificateAuthority {
    /// Opens `ca.key` and `ca.crt` in `directory`, or makes them.
    pub(super) fn open(directory: &Path, cluster: &str) -> Result<Self, SetupError> {
        let key_file = directory.join("ca.key");
        let certificate_file = directory.join("ca.crt");
        if certificate_file.exists() && !key_file.exists() {
            return Err(file_error(&key_file)(
                "the key of the fleet's CA is missing; restore it, or start in a new directory",
            ));
        }

        let key = load_or_create_key(&key_file)?;
        let mut params = certificate_params(&authority_name(cluster), Vec::new())?;
        params.is_ca = IsCa::Ca(BasicConstraints::Constrained(0));
        params.key_usages = vec![KeyUsagePurpose::KeyCertSign, KeyUsagePurpose::CrlSign];
        set_validity_and_serial(&mut params, Validity::lasting(CA_LIFE));

        if !certificate_file.exists() {
            write_if_changed(&certificate_file, &params.self_signed(&key)?.pem(), 0o600)?;
        }
        Ok(Self { certificate: read_file(&certificate_file)?, issuer: Issuer::new(params, key) })
    }

    /// Issues the client certificate `STEM.crt` for `STEM.key`. If `hosts` is not empty, the certificate is also valid
    /// for a server at those names and addresses.
    pub(super) fn issue(&self, stem: &Path, common_name: &str, hosts: Vec<String>) -> Result<(), SetupError> {
        let is_server = !hosts.is_empty();
        let mut params = certificate_params(common_name, hosts)?;
        params.key_usages = vec![KeyUsagePurpose::DigitalSignature];
        params.extended_key_usages = vec![ExtendedKeyUsagePurpose::ClientAuth];
        if is_server {
            params.extended_key_usages.push(ExtendedKeyUsagePurpose::ServerAuth);
        }
        // Only etcd members get a server certificate. It lasts as long as the CA, because the fleet process cannot
        // renew it: only root can replace that file.
        set_validity_and_serial(&mut params, Validity::lasting(if is_server { CA_LIFE } else { LEAF_LIFE }));

        let certificate = params.signed_by(&load_or_create_key(&stem.with_extension("key"))?, &self.issuer)?;
        write_if_changed(&stem.with_extension("crt"), &certificate.pem(), 0o600)
    }

    /// Signs the node list with the CA's key. Returns a line with the signature in hex, followed by the list as JSON.
    pub(super) fn sign_list(&self, list: &NodeList) -> Result<String, SetupError> {
        let payload = serde_json::to_string(list).expect("a node list has a JSON form");
        let signature = self.issuer.key().sign(&signed_bytes(NODE_LIST_DOMAIN, payload.as_bytes()))?;
        Ok(format!("{}\n{payload}", data_encoding::HEXLOWER.encode(&signature)))
    }
}

fn certificate_params(common_name: &str, hosts: Vec<String>) -> Result<CertificateParams, SetupError> {
    let mut params = CertificateParams::new(hosts)?;
    params.distinguished_name = DistinguishedName::new();
    params.distinguished_name.push(DnType::CommonName, common_name);
    Ok(params)
}

fn load_or_create_key(file: &Path) -> Result<KeyPair, SetupError> {
    if !file.exists() {
        write_if_changed(file, &KeyPair::generate_for(&rcgen::PKCS_ECDSA_P256_SHA256)?.serialize_pem(), 0o600)?;
    }
    KeyPair::from_pem(&read_file(file)?).map_err(file_error(file))
}
