//! Issues the TLS certificates: the CA's, one per persona in the roster, and one per read-only remote client
//! (inspector).
//!
//! * The CA's key is created once, with mode 0600, beside the operator key, and should be kept offline too. The CA
//!   certificate is renewed near expiry with the same key and name, so issued certificates stay valid.
//! * An agent's certificate is for its key in the roster, and is reissued on every run. The new certificate replaces
//!   the old one atomically, and only if peers would accept it.
//! * An inspector's key is created in a directory that the operator gives to that client. The node keeps a copy of the
//!   certificate, and accepts only inspectors whose certificate it has (pinning).

use super::load_or_generate_key;
use std::io;
use std::path::{Path, PathBuf};
use std::time::Duration;
use zeta_bft_core::protocol::roster::Roster;
use zeta_bft_core::protocol::signing::SigningKey;
use zeta_bft_core::protocol::types::PublicKey;
use zeta_bft_host::files;
use zeta_bft_host::paths::Paths;
use zeta_bft_net::grpc::tls::issue::{CA_LIFE, CertificateAuthority, IssueError, RENEW_BEFORE, Validity};
use zeta_bft_net::grpc::tls::{InspectorName, TlsMaterial, TlsMaterialError, TlsPaths};
use zeta_bft_net::keys::{self, KeyFileError};

#[derive(Debug, thiserror::Error)]
pub enum CertifyError {
    #[error(transparent)]
    Key(#[from] KeyFileError),
    /// The given key does not match the existing CA certificate.
    #[error("the key {} does not belong to the CA certificate {}", key.display(), certificate.display())]
    NotTheCa { key: PathBuf, certificate: PathBuf },
    /// A certificate does not verify against the CA, for example because the CA is another node's.
    #[error("a certificate failed verification against the CA {}: {source}", certificate.display())]
    NotVouched { certificate: PathBuf, source: rustls::Error },
    #[error(transparent)]
    Issue(#[from] IssueError),
    #[error(transparent)]
    Material(#[from] TlsMaterialError),
    #[error("cannot write {}", path.display())]
    Io { path: PathBuf, source: io::Error },
}

/// The node's certificate authority, which issues the certificates of agents and inspectors.
#[derive(Debug)]
pub struct Ca {
    key: SigningKey,
}

pub type WrittenFiles = Vec<PathBuf>;

impl Ca {
    /// Loads the node's CA, or creates its key and certificate. Renews a certificate that is about to expire.
    ///
    /// # Errors
    /// [`KeyFileError::Missing`] if the CA certificate exists but its key does not.
    pub fn load_or_create(
        paths: &Paths,
        roster: &Roster,
        key_file: &Path,
    ) -> Result<(Self, WrittenFiles), CertifyError> {
        let certificate = paths.tls_ca();
        let mut written = Vec::new();
        create_directory(&paths.tls(), 0o755)?;
        let key =
            if certificate.exists() { keys::load(key_file)? } else { load_or_generate_key(key_file, &mut written)? };
        let ca = Self { key };

        let exists = certificate.exists();
        if exists && !TlsMaterial::is_for(&certificate, &ca.key.public())? {
            return Err(CertifyError::NotTheCa { key: key_file.to_owned(), certificate });
        }

        let needs_certificate = !exists
            || TlsMaterial::end_in(&certificate)? < (zeta_bft_host::clock::since_unix_epoch() + RENEW_BEFORE).as_secs();
        if needs_certificate {
            let pem = ca.authority(roster).certificate(Validity::lasting(CA_LIFE))?;
            write_and_record(certificate, pem.as_bytes(), &mut written)?;
        }
        Ok((ca, written))
    }

    /// The issuer that signs with this CA's key, named after the roster's cluster and node.
    fn authority<'a>(&'a self, roster: &'a Roster) -> CertificateAuthority<'a> {
        let statement = roster.statement();
        CertificateAuthority::new(&self.key, &statement.cluster, &statement.node)
    }

    /// Issues a new certificate, valid for `validity`, to each persona in the roster.
    pub fn certify_agents(
        &self,
        paths: &Paths,
        roster: &Roster,
        validity: Duration,
    ) -> Result<WrittenFiles, CertifyError> {
        let mut written = Vec::new();
        for member in roster.members() {
            let pem = self.authority(roster).agent(&member.persona, member.key, Validity::lasting(validity))?;
            let tls_paths = TlsPaths::for_agent(paths, &member.persona);
            check_certificate(&TlsMaterial::with(&pem, &tls_paths)?, &member.key, &tls_paths, paths)?;
            write_and_record(paths.tls_certificate(member.persona.as_str()), pem.as_bytes(), &mut written)?;
        }
        Ok(written)
    }

    /// Writes the key and certificate of an inspector (a read-only remote client) into `inspector_directory`, with the
    /// CA certificate and roster that it needs to verify agents. Also adds the certificate to those that this node
    /// accepts. An existing key is reused.
    pub fn certify_inspector(
        &self,
        paths: &Paths,
        roster: &Roster,
        name: &InspectorName,
        inspector_directory: &Path,
        validity: Duration,
    ) -> Result<WrittenFiles, CertifyError> {
        create_directory(inspector_directory, 0o700)?;
        let mut written = Vec::new();
        let key = load_or_generate_key(&inspector_directory.join("inspector.pem"), &mut written)?;
        let pem = self.authority(roster).inspector(name, key.public(), Validity::lasting(validity))?;

        for (from, name) in [(paths.tls_ca(), "ca.crt"), (paths.roster(), "roster")] {
            let bytes = files::read_regular(&from, zeta_bft_config::roster::MAX_BYTES).map_err(|error| {
                let source = io::Error::new(error.kind(), format!("cannot read {}: {error}", from.display()));
                CertifyError::Io { path: inspector_directory.join(name), source }
            })?;
            write_and_record(inspector_directory.join(name), &bytes, &mut written)?;
        }

        let tls_paths = TlsPaths::for_inspector(inspector_directory);
        check_certificate(&TlsMaterial::with(&pem, &tls_paths)?, &key.public(), &tls_paths, paths)?;
        write_and_record(inspector_directory.join("inspector.crt"), pem.as_bytes(), &mut written)?;

        // Registering the certificate on this node grants the inspector access. Do it last, once all of the inspector's
        // files are written.
        create_directory(&paths.tls_inspectors(), 0o755)?;
        write_and_record(paths.tls_inspectors().join(format!("{name}.crt")), pem.as_bytes(), &mut written)?;
        Ok(written)
    }
}

/// Checks that every persona in the roster has a certificate for its key, signed by the CA. Stops at the first failure.
pub fn check_agents(paths: &Paths, roster: &Roster) -> Result<(), CertifyError> {
    roster.members().try_for_each(|member| {
        let tls_paths = TlsPaths::for_agent(paths, &member.persona);
        check_certificate(&TlsMaterial::read(&tls_paths)?, &member.key, &tls_paths, paths)
    })
}

/// Checks that the certificate in `material` is for `key`, and that the CA has signed it.
fn check_certificate(
    material: &TlsMaterial,
    key: &PublicKey,
    tls_paths: &TlsPaths,
    paths: &Paths,
) -> Result<(), CertifyError> {
    material.check_own(key, tls_paths)?;
    material.check_vouched().map_err(|source| CertifyError::NotVouched { certificate: paths.tls_ca(), source })
}

fn create_directory(path: &Path, mode: u32) -> Result<(), CertifyError> {
    let made = files::create_directories(path, mode);
    made.map_err(|source| CertifyError::Io { path: path.to_owned(), source })
}

/// Replaces the file at `path` with a world-readable one that holds `bytes`, and adds its path to `written`.
fn write_and_record(path: PathBuf, bytes: &[u8], written: &mut WrittenFiles) -> Result<(), CertifyError> {
    files::replace(&path, bytes, 0o644).map_err(|source| CertifyError::Io { path: path.clone(), source })?;
    written.push(path);
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::{self as setup, succession};
    use std::os::unix::fs::PermissionsExt as _;
    use std::sync::Arc;
    use zeta_bft_config::default_up_toml;
    use zeta_bft_core::protocol::types::{NodeId, PersonaId};
    use zeta_bft_net::grpc::tls::issue::LEAF_LIFE;

    fn node() -> (tempfile::TempDir, Paths, Arc<Roster>) {
        let dir = tempfile::tempdir().unwrap();
        let paths = Paths::below(dir.path());
        let made = setup::initialise(&paths, &default_up_toml(false)).unwrap();
        (dir, paths, made.roster)
    }

    fn mode(path: &Path) -> u32 {
        std::fs::metadata(path).unwrap().permissions().mode() & 0o777
    }

    #[test]
    fn the_ca_is_created_once_and_only_its_owner_can_read_the_key() {
        let (_dir, paths, roster) = node();
        let (ca, written) = Ca::load_or_create(&paths, &roster, &paths.ca_key()).unwrap();
        assert_eq!(written, [paths.ca_key(), paths.tls_ca()]);
        assert_eq!((mode(&paths.ca_key()), mode(&paths.tls_ca())), (0o600, 0o644));
        assert_eq!(ca.certify_agents(&paths, &roster, LEAF_LIFE).unwrap().len(), 3);
        let (again, written) = Ca::load_or_create(&paths, &roster, &paths.ca_key()).unwrap();
        assert!(written.is_empty());
        again.certify_agents(&paths, &roster, LEAF_LIFE).unwrap();
    }

    #[test]
    fn a_missing_or_wrong_ca_key_is_refused() {
        let (dir, paths, roster) = node();
        Ca::load_or_create(&paths, &roster, &paths.ca_key()).unwrap();
        std::fs::rename(paths.ca_key(), dir.path().join("offline")).unwrap();
        let error = Ca::load_or_create(&paths, &roster, &paths.ca_key()).unwrap_err();
        assert!(matches!(error, CertifyError::Key(KeyFileError::Missing { .. })), "{error}");
        let error = Ca::load_or_create(&paths, &roster, &paths.operator_key()).unwrap_err();
        assert!(matches!(error, CertifyError::NotTheCa { .. }), "{error}");
        Ca::load_or_create(&paths, &roster, &dir.path().join("offline")).unwrap();
    }

    #[test]
    fn a_certificate_that_fails_verification_does_not_replace_the_old_one() {
        let (dir, paths, roster) = node();
        let (ca, _) = Ca::load_or_create(&paths, &roster, &paths.ca_key()).unwrap();
        ca.certify_agents(&paths, &roster, LEAF_LIFE).unwrap();
        let name = InspectorName::new("laptop").unwrap();
        let into = dir.path().join("laptop");
        ca.certify_inspector(&paths, &roster, &name, &into, LEAF_LIFE).unwrap();
        let exists = || {
            let agents = roster.members().map(|member| paths.tls_certificate(member.persona.as_str()));
            let all = agents.chain([into.join("inspector.crt"), paths.tls_inspectors().join("laptop.crt")]);
            all.map(|path| std::fs::read(path).unwrap()).collect::<Vec<_>>()
        };
        let before = exists();
        // Create a CA certificate with the node's former name, as if the node had been renamed.
        let cluster = roster.cluster().clone();
        let former = NodeId::new("former").unwrap();
        let pem =
            CertificateAuthority::new(&ca.key, &cluster, &former).certificate(Validity::lasting(CA_LIFE)).unwrap();
        std::fs::write(paths.tls_ca(), pem).unwrap();
        let error = ca.certify_agents(&paths, &roster, LEAF_LIFE).unwrap_err();
        assert!(matches!(error, CertifyError::NotVouched { .. }), "{error}");
        let error = ca.certify_inspector(&paths, &roster, &name, &into, LEAF_LIFE).unwrap_err();
        assert!(matches!(error, CertifyError::NotVouched { .. }), "{error}");
        assert!(exists() == before);
    }

    #[test]
    fn an_expiring_ca_is_renewed_and_its_certificates_stay_valid() {
        let (_dir, paths, roster) = node();
        let (ca, _) = Ca::load_or_create(&paths, &roster, &paths.ca_key()).unwrap();
        let month = Validity::lasting(RENEW_BEFORE - Duration::from_secs(60));
        std::fs::write(paths.tls_ca(), ca.authority(&roster).certificate(month).unwrap()).unwrap();
        ca.certify_agents(&paths, &roster, LEAF_LIFE).unwrap();
        let (_, written) = Ca::load_or_create(&paths, &roster, &paths.ca_key()).unwrap();
        assert_eq!(written, [paths.tls_ca()]);
        check_agents(&paths, &roster).unwrap();
        let (_, written) = Ca::load_or_create(&paths, &roster, &paths.ca_key()).unwrap();
        assert!(written.is_empty(), "the renewed CA is kept");
    }

    #[test]
    fn an_agents_certificate_can_be_reissued_after_its_key_changes() {
        let (_dir, paths, roster) = node();
        let (ca, _) = Ca::load_or_create(&paths, &roster, &paths.ca_key()).unwrap();
        ca.certify_agents(&paths, &roster, LEAF_LIFE).unwrap();
        let vera = PersonaId::new("vera").unwrap();
        std::fs::remove_file(paths.persona_key(&vera)).unwrap();
        keys::save(&paths.persona_key(&vera), &keys::generate()).unwrap();
        let settings = zeta_bft_config::load(&paths).unwrap();
        let operator = keys::load(&paths.operator_key()).unwrap();
        let next = succession::sign_next(&settings, &operator, false).unwrap().after;
        let place = TlsPaths::for_agent(&paths, &vera);
        let key = next.member(&vera).unwrap().key;
        let stale = TlsMaterial::read(&place).unwrap();
        assert!(matches!(stale.check_own(&key, &place), Err(TlsMaterialError::OtherKey { .. })));
        ca.certify_agents(&paths, &next, LEAF_LIFE).unwrap();
        TlsMaterial::read(&place).unwrap().check_own(&key, &place).unwrap();
    }

    #[test]
    fn an_inspectors_directory_is_complete_and_private_and_its_certificate_is_pinned() {
        let (dir, paths, roster) = node();
        let (ca, _) = Ca::load_or_create(&paths, &roster, &paths.ca_key()).unwrap();
        let name = InspectorName::new("laptop").unwrap();
        let into = dir.path().join("laptop");
        let written = ca.certify_inspector(&paths, &roster, &name, &into, LEAF_LIFE).unwrap();
        assert_eq!(written.len(), 5, "{written:?}");
        assert_eq!((mode(&into), mode(&into.join("inspector.pem"))), (0o700, 0o600));
        let key = keys::load(&into.join("inspector.pem")).unwrap().public();
        ca.certify_inspector(&paths, &roster, &name, &into, LEAF_LIFE).unwrap();
        assert_eq!(keys::load(&into.join("inspector.pem")).unwrap().public(), key, "renewed, not replaced");
        ca.certify_agents(&paths, &roster, LEAF_LIFE).unwrap();
        let otto = PersonaId::new("otto").unwrap();
        let seen = TlsMaterial::read(&TlsPaths::for_agent(&paths, &otto)).unwrap();
        assert_eq!(seen.holders().filter(|holder| holder.to_string() == "inspector laptop").count(), 1);
    }

    #[test]
    fn an_invalid_inspector_file_does_not_block_agent_certificates() {
        let (_dir, paths, roster) = node();
        let (ca, _) = Ca::load_or_create(&paths, &roster, &paths.ca_key()).unwrap();
        std::fs::create_dir_all(paths.tls_inspectors()).unwrap();
        std::fs::write(paths.tls_inspectors().join("bob.crt"), "").unwrap();
        assert_eq!(ca.certify_agents(&paths, &roster, LEAF_LIFE).unwrap().len(), 3);
    }
}
