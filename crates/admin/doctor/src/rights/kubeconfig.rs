//! Finds copies of the cluster's admin kubeconfig. A copy keeps working after the original is made private or renewed.

use crate::accounts::{Account, Accounts, may_read};
use crate::finding::ReportSection;
use data_encoding::BASE64;
use rustls::pki_types::CertificateDer;
use rustls::pki_types::pem::PemObject as _;
use std::path::{Path, PathBuf};
use zeta_bft_host::ownership::{FileReadError, FileSystemView};
use zeta_bft_host::users::PasswdEntry;

/// The Kubernetes group that bypasses RBAC.
const ADMIN_GROUP: &[u8] = b"system:masters";

/// The user's `~/.kube/config`, which kubectl reads if `KUBECONFIG` is not set.
pub(super) fn default_path(file_system: &FileSystemView, account: &Account) -> Option<PathBuf> {
    let home = if file_system.is_this() {
        PasswdEntry::for_uid(account.uid)?.home
    } else {
        let passwd = file_system.read("/etc/passwd").ok()?;
        passwd.lines().find(|line| line.split(':').next() == Some(account.name.as_str()))?.split(':').nth(5)?.into()
    };
    Some(home.join(".kube/config"))
}

/// Reports a kubeconfig that the user can read and that embeds an administrator's certificate.
pub fn check(
    file_system: &FileSystemView,
    account: &Account,
    accounts: &Accounts,
    path: &Path,
    section: &mut ReportSection,
) {
    // Skip k3s's original kubeconfig and links to it, because `check_users` reports that file separately.
    let resolved = |path: &Path| file_system.look(path).ok().map(|file| file.path);
    if resolved(path).is_some_and(|file| Some(file) == resolved(Path::new(super::KUBECONFIG))) {
        return;
    }

    let place = path.display().to_string();
    let gives_admin_rights = match may_read(file_system, accounts, account, path) {
        Ok(true) => file_system.read(path).map(|text| has_admin_certificate(&text)),
        denied_or_unknown => denied_or_unknown,
    };
    match gives_admin_rights {
        Ok(true) => {
            let text = format!("{} {}", account.name, super::READS_KUBECONFIG);
            let fix = format!(
                "if the persona can work without admin rights, move {place} to a directory that only root can read; {}",
                super::READ_ONLY_KUBECONFIG
            );
            section.warning("kubeconfig-readable", &place, text, fix);
        }
        Ok(false) | Err(FileReadError::Absent) => {}
        Err(error) => section.skipped("kubeconfig-readable", &place, error.to_string()),
    }
}

/// Whether `kubeconfig` (YAML or JSON) embeds a cluster administrator's certificate. A persona may have written the
/// file, so it is untrusted and is only searched as text, never given to a YAML parser.
fn has_admin_certificate(kubeconfig: &str) -> bool {
    kubeconfig.split("client-certificate-data").skip(1).any(|rest| {
        let mut words = rest.split(|c: char| c.is_whitespace() || "\"':,}".contains(c));
        let data = words.find(|word| !word.is_empty()).unwrap_or_default();
        let pem = BASE64.decode(data.as_bytes()).unwrap_or_default();
        CertificateDer::from_pem_slice(&pem)
            .is_ok_and(|der| der.windows(ADMIN_GROUP.len()).any(|bytes| bytes == ADMIN_GROUP))
    })
}
