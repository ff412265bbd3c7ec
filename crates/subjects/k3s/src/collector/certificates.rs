//! Reads the validity of certificates. Unreadable ones are skipped, and trust is not checked.

use rustls::pki_types::CertificateDer;
use rustls::pki_types::pem::PemObject as _;
use serde::{Deserialize, Serialize};
use std::ops::Range;
use std::path::Path;
use x509_cert::der::Decode as _;
use x509_cert::ext::pkix::BasicConstraints;
use zeta_bft_host::files;

/// Maximum certificates read from one file.
const MAX_CERTIFICATES: usize = 32;
/// Certificates that k3s needs to start, relative to its data directory.
const CERTIFICATES_NEEDED_AT_START: [&str; 5] = [
    "server/tls/serving-kube-apiserver.crt",
    "agent/server-ca.crt",
    "agent/client-ca.crt",
    "agent/client-kubelet.crt",
    "agent/serving-kubelet.crt",
];

/// A certificate that k3s uses.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct Certificate {
    /// The certificate's file, or the port that presented it.
    pub place: String,
    pub is_ca: bool,
    /// Expiry, in seconds of Unix time.
    pub not_after: u64,
}

/// Parses one DER certificate. `place` names the file or port that it came from.
pub(crate) fn parse_der(der: &[u8], place: &str) -> Option<Certificate> {
    let certificate = x509_cert::Certificate::from_der(der).ok()?;
    let signed = certificate.tbs_certificate();
    let constraints = signed.get_extension::<BasicConstraints>().ok()?;
    Some(Certificate {
        place: place.to_owned(),
        is_ca: constraints.is_some_and(|(_, constraints)| constraints.ca),
        not_after: signed.validity().not_after.to_unix_duration().as_secs(),
    })
}

/// Parses the certificates of a PEM file and skips its other sections.
pub(crate) fn parse_pem(pem: &[u8], place: &str) -> Vec<Certificate> {
    let sections = CertificateDer::pem_slice_iter(pem).take(MAX_CERTIFICATES);
    sections.filter_map(|der| parse_der(der.ok()?.as_ref(), place)).collect()
}

/// The expiry of each certificate in a PEM file, in seconds of Unix time and in file order.
pub fn certificate_expiries(pem: &[u8]) -> Vec<u64> {
    parse_pem(pem, "").iter().map(|certificate| certificate.not_after).collect()
}

/// When the first certificate of a PEM file is valid, in seconds of Unix time.
pub fn first_validity_period(pem: &[u8]) -> Option<Range<u64>> {
    let der = CertificateDer::from_pem_slice(pem).ok()?;
    let certificate = x509_cert::Certificate::from_der(der.as_ref()).ok()?;
    let validity = certificate.tbs_certificate().validity();
    Some(validity.not_before.to_unix_duration().as_secs()..validity.not_after.to_unix_duration().as_secs())
}

/// Finds when the newest of k3s's certificates becomes valid. It reads them again only if they have changed.
#[derive(Default)]
pub(super) struct NotBeforeWatch {
    files_stamp: Option<u64>,
    latest_not_before: Option<u64>,
}

impl NotBeforeWatch {
    /// The Unix time from which all of [`CERTIFICATES_NEEDED_AT_START`] are valid. `None` if none can be read. The
    /// files are parsed again only if their metadata has changed.
    pub(super) fn latest_not_before(&mut self, data_dir: &Path) -> Option<u64> {
        let paths = CERTIFICATES_NEEDED_AT_START.map(|name| data_dir.join(name));
        let stamp = files::metadata_hash(paths.clone());

        if self.files_stamp.replace(stamp) != Some(stamp) {
            let texts = paths.iter().filter_map(|path| files::read_regular(path, files::SMALL_FILE).ok());
            self.latest_not_before = texts.filter_map(|pem| Some(first_validity_period(&pem)?.start)).max();
        }
        self.latest_not_before
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::probes::tests::authority::{Authority, END};
    use proptest::prelude::*;

    #[test]
    fn a_leaf_certificate_is_distinguished_from_its_ca() {
        let authority = Authority::new();
        let leaf = authority.leaf(&["127.0.0.1"]);
        let pem = format!("{}some words\n{}", leaf.pem, authority.pem);
        let read = parse_pem(pem.as_bytes(), "here");
        assert_eq!(read.iter().map(|certificate| certificate.is_ca).collect::<Vec<_>>(), [false, true]);
        assert!(read.iter().all(|certificate| certificate.not_after == END && certificate.place == "here"));
    }

    #[test]
    fn the_certificates_start_with_the_newest() {
        let data = tempfile::tempdir().unwrap();
        std::fs::create_dir(data.path().join("agent")).unwrap();
        let mut watch = NotBeforeWatch::default();
        assert_eq!(watch.latest_not_before(data.path()), None);

        for (name, year, start) in [("server-ca", 2020, 1_577_836_800), ("client-kubelet", 2030, 1_893_456_000)] {
            let pem = Authority::fixed().leaf_of(&[], (year, 2090)).pem;
            std::fs::write(data.path().join(format!("agent/{name}.crt")), pem).unwrap();
            assert_eq!(watch.latest_not_before(data.path()), Some(start), "{name}");
        }
    }

    proptest! {
        #[test]
        fn random_bytes_are_rejected_without_a_panic(bytes in proptest::collection::vec(any::<u8>(), 0..512)) {
            prop_assert!(parse_der(&bytes, "").is_none());
            let pem = [b"-----BEGIN CERTIFICATE-----\n".as_slice(), &bytes, b"\n-----END CERTIFICATE-----\n"].concat();
            prop_assert!(parse_pem(&pem, "").is_empty());
        }

        #[test]
        fn a_corrupted_certificate_never_panics(at in 0usize..400, byte in any::<u8>()) {
            let mut der = Authority::fixed().der.clone();
            let at = at % der.len();
            der[at] = byte;
            let _ = parse_der(&der, "");
        }
    }
}
