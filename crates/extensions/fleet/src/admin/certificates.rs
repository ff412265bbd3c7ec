//! The fleet's certificate authority. Keys are ECDSA P-256. Existing keys are kept, so issuing a certificate again
//! renews it.
//!
//! Release 0.1.0 gave etcd members certificates for only a year. In a fleet from that release, the first `fleet renew`
//! asks the operator to join their nodes again.

use super::{SetupError, at, read, write};
use crate::identity::trust::authority_name;
use crate::list::{DOMAIN, NodeList};
use rcgen::{
    BasicConstraints, CertificateParams, DistinguishedName, DnType, ExtendedKeyUsagePurpose, IsCa, Issuer, KeyPair,
    KeyUsagePurpose, SigningKey as _,
};
use std::path::Path;
use zeta_bft_core::protocol::signing::signed_bytes;
use zeta_bft_net::grpc::tls::issue::{CA_LIFE, LEAF_LIFE, Validity, limit};

pub(super) struct Authority {
    issuer: Issuer<'static, KeyPair>,
    /// The CA's certificate, in PEM.
    pub(super) certificate: String,
}

impl Authority {
    /// Opens `ca.key` and `ca.crt` in `directory`, or makes them.
    pub(super) fn open(directory: &Path, cluster: &str) -> Result<Self, SetupError> {
        let key_file = directory.join("ca.key");
        let file = directory.join("ca.crt");
        if file.exists() && !key_file.exists() {
            return Err(at(&key_file)("the key of the fleet's CA is missing; restore it, or start in a new directory"));
        }
        let key = key(&key_file)?;
        let mut params = named(&authority_name(cluster), Vec::new())?;
        params.is_ca = IsCa::Ca(BasicConstraints::Constrained(0));
        params.key_usages = vec![KeyUsagePurpose::KeyCertSign, KeyUsagePurpose::CrlSign];
        limit(&mut params, Validity::lasting(CA_LIFE));
        if !file.exists() {
            write(&file, &params.self_signed(&key)?.pem(), 0o600)?;
        }
        Ok(Self { certificate: read(&file)?, issuer: Issuer::new(params, key) })
    }

    /// Issues the client certificate `STEM.crt` for `STEM.key`. If `hosts` is not empty, the certificate is also valid
    /// for a server at those names and addresses.
    pub(super) fn issue(&self, stem: &Path, common_name: &str, hosts: Vec<String>) -> Result<(), SetupError> {
        let serves = !hosts.is_empty();
        let mut params = named(common_name, hosts)?;
        params.key_usages = vec![KeyUsagePurpose::DigitalSignature];
        params.extended_key_usages = vec![ExtendedKeyUsagePurpose::ClientAuth];
        params.extended_key_usages.extend(serves.then_some(ExtendedKeyUsagePurpose::ServerAuth));
        // Only etcd members get a server certificate. It lasts as long as the CA, because the fleet process cannot
        // renew it: only root can replace that file.
        limit(&mut params, Validity::lasting(if serves { CA_LIFE } else { LEAF_LIFE }));
        let certificate = params.signed_by(&key(&stem.with_extension("key"))?, &self.issuer)?;
        write(&stem.with_extension("crt"), &certificate.pem(), 0o600)
    }

    pub(super) fn sign(&self, list: &NodeList) -> Result<String, SetupError> {
        let payload = serde_json::to_string(list).expect("a node list has a JSON form");
        let signature = self.issuer.key().sign(&signed_bytes(DOMAIN, payload.as_bytes()))?;
        Ok(format!("{}\n{payload}", data_encoding::HEXLOWER.encode(&signature)))
    }
}

fn named(common_name: &str, hosts: Vec<String>) -> Result<CertificateParams, SetupError> {
    let mut params = CertificateParams::new(hosts)?;
    params.distinguished_name = DistinguishedName::new();
    params.distinguished_name.push(DnType::CommonName, common_name);
    Ok(params)
}

fn key(file: &Path) -> Result<KeyPair, SetupError> {
    if !file.exists() {
        write(file, &KeyPair::generate()?.serialize_pem(), 0o600)?;
    }
    KeyPair::from_pem(&read(file)?).map_err(at(file))
}
