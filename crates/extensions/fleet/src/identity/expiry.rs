//! Reads when this node's etcd certificates expire, and pages daily as the expiry approaches.

use crate::identity::{self, CA_CERTIFICATE, MEMBER_CERTIFICATE};
use crate::paths::FleetPaths;
use crate::settings::FleetSettings;
use std::path::{Path, PathBuf};
use std::time::Duration;
use zeta_bft_core::protocol::types::Timestamp;
use zeta_bft_core::protocol::warden::gate::FleetCause;
use zeta_bft_host::{clock, files};
use zeta_bft_net::v1::{FleetAlert, FleetReport};
use zeta_bft_settings::manual;

const SECONDS_PER_DAY: u64 = 86_400;
/// `doctor` warns this many days before a certificate expires.
pub const WARN_DAYS: u64 = 30;
/// The fleet process pages this many days before a certificate expires.
const PAGE_DAYS: u64 = 14;
const CHECK_EVERY: Duration = Duration::from_secs(60);
const MAX_BYTES: u64 = 1024 * 1024;

pub fn renewal_advice() -> String {
    format!("run `zeta-bft fleet renew DIR` where you ran `fleet init`; see {}", manual::page_path("fleet.md"))
}

pub struct CertificateExpiry {
    pub file: PathBuf,
    /// The expiry time in Unix seconds, or why the file cannot be used.
    pub expires_at: Result<u64, String>,
}

impl CertificateExpiry {
    /// Returns a warning if the certificate has expired or expires within `days`. An unreadable one gives none.
    pub fn expiry_warning(&self, days: u64, now_unix_secs: u64) -> Option<String> {
        let expires_at = *self.expires_at.as_ref().ok()?;
        match expires_at.checked_sub(now_unix_secs) {
            None => Some(format!("{} has expired", self.file.display())),
            Some(left) if left < days * SECONDS_PER_DAY => {
                Some(format!("{} expires in {} days", self.file.display(), left / SECONDS_PER_DAY))
            }
            Some(_) => None,
        }
    }
}

/// Reads the expiry times of this node's etcd certificates. Empty if every endpoint is plain HTTP.
pub fn read_certificate_expiries(paths: &FleetPaths, settings: &FleetSettings) -> Vec<CertificateExpiry> {
    if !settings.endpoints.iter().any(|endpoint| endpoint.uses_tls) {
        return Vec::new();
    }

    let mut certificates =
        vec![identity::client_certificate_path(paths, settings), paths.public_config_dir().join(CA_CERTIFICATE)];
    let member_certificate = paths.public_config_dir().join(MEMBER_CERTIFICATE);
    if member_certificate.exists() {
        certificates.push(member_certificate);
    }
    certificates.into_iter().map(|file| CertificateExpiry { expires_at: read_expiry_time(&file), file }).collect()
}

/// Reads when the certificates in a PEM file expire, in Unix seconds.
fn read_expiry_time(file: &Path) -> Result<u64, String> {
    let pem = files::read_regular(file, MAX_BYTES).map_err(|error| error.to_string())?;
    let ends = zeta_bft_k3s::collector::certificates::certificate_expiries(&pem).into_iter();

    // For a CA file, use the latest expiry, because the file may still list a retired CA. For a certificate chain, use
    // the earliest, because every certificate in the chain must be valid.
    let end = if file.ends_with(CA_CERTIFICATE) { ends.max() } else { ends.min() };
    end.ok_or_else(|| "it holds no PEM certificate".to_owned())
}

/// Checks certificate expiry once a minute.
#[derive(Default)]
pub(crate) struct ExpiryReminder {
    next_check_at: Timestamp,
    problem: Option<String>,
    /// Whether the last check could read every certificate. If not, the alert is not cleared, because an unreadable
    /// certificate may not have been renewed.
    all_readable: bool,
}

impl ExpiryReminder {
    /// Raises or clears the certificate-expiry alert in a report to the warden.
    pub(crate) fn update_report(
        &mut self,
        report: &mut FleetReport,
        read_expiries: impl FnOnce() -> Vec<CertificateExpiry>,
    ) {
        let now = clock::now();
        if now >= self.next_check_at {
            self.next_check_at = now + CHECK_EVERY;
            let expiries = read_expiries();
            self.all_readable = expiries.iter().all(|expiry| expiry.expires_at.is_ok());
            self.problem = expiries
                .iter()
                .find_map(|expiry| expiry.expiry_warning(PAGE_DAYS, clock::since_unix_epoch().as_secs()));
        }

        match &self.problem {
            None if self.all_readable => report.cleared.push(FleetCause::Credential.to_string()),
            Some(problem) => {
                let text = format!("the fleet certificate {problem}; {}", renewal_advice());
                report.alerts.push(FleetAlert {
                    cause: FleetCause::Credential.to_string(),
                    text,
                    ..FleetAlert::default()
                });
            }
            None => {}
        }
    }
}
