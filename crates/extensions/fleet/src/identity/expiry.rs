//! Reads when this node's etcd certificates expire, and pages daily as the expiry approaches.

use crate::identity::{self, CA_CERTIFICATE, MEMBER_CERTIFICATE};
use crate::paths::FleetPaths;
use crate::settings::FleetSettings;
use std::path::PathBuf;
use std::time::Duration;
use zeta_bft_core::protocol::types::Timestamp;
use zeta_bft_core::protocol::warden::PageCause;
use zeta_bft_host::{clock, files};
use zeta_bft_net::v1::{FleetAlert, FleetReport};
use zeta_bft_settings::manual;

const DAY: u64 = 86_400;
/// `doctor` warns this many days before a certificate expires.
pub const WARN_DAYS: u64 = 30;
/// The fleet process pages this many days before a certificate expires.
const PAGE_DAYS: u64 = 14;
const CHECK_EVERY: Duration = Duration::from_secs(60);
const MAX_BYTES: u64 = 1024 * 1024;

pub fn renewal_advice() -> String {
    format!("run `zeta-bft fleet renew DIR` where you ran `fleet init`; see {}", manual::page("fleet.md"))
}

pub struct Expiry {
    pub file: PathBuf,
    /// The expiry time in Unix seconds, or why the file cannot be used.
    pub ends: Result<u64, String>,
}

impl Expiry {
    /// Returns a warning if the certificate has expired or expires within `days`.
    pub fn within(&self, days: u64, now: u64) -> Option<String> {
        let ends = *self.ends.as_ref().ok()?;
        match ends.checked_sub(now) {
            None => Some(format!("{} has expired", self.file.display())),
            Some(left) if left < days * DAY => Some(format!("{} expires in {} days", self.file.display(), left / DAY)),
            Some(_) => None,
        }
    }
}

/// Reads the expiry times of this node's etcd certificates. Empty if every endpoint is plain HTTP.
pub fn read(paths: &FleetPaths, settings: &FleetSettings) -> Vec<Expiry> {
    if !settings.endpoints.iter().any(|endpoint| endpoint.tls) {
        return Vec::new();
    }
    let member = Some(paths.public().join(MEMBER_CERTIFICATE)).filter(|file| file.exists());
    let expiry = |file: PathBuf| {
        let ends = files::read_regular(&file, MAX_BYTES).map_err(|error| error.to_string()).and_then(|pem| {
            let ends = zeta_bft_k3s::collector::certificates::ends_of(&pem).into_iter();
            // For a CA file, use the latest expiry, because the file may still list a retired CA. For a certificate
            // chain, use the earliest, because every certificate in the chain must be valid.
            let end = if file.ends_with(CA_CERTIFICATE) { ends.max() } else { ends.min() };
            end.ok_or_else(|| "it holds no PEM certificate".to_owned())
        });
        Expiry { file, ends }
    };
    [identity::client_certificate(paths, settings), paths.public().join(CA_CERTIFICATE)]
        .into_iter()
        .chain(member)
        .map(expiry)
        .collect()
}

/// Checks certificate expiry once a minute.
#[derive(Default)]
pub(crate) struct Reminder {
    check_at: Timestamp,
    problem: Option<String>,
    /// An unreadable certificate is no evidence of a renewal.
    all_readable: bool,
}

impl Reminder {
    /// Raises or clears the certificate-expiry alert in a report to the warden.
    pub(crate) fn add_to(&mut self, report: &mut FleetReport, read: impl FnOnce() -> Vec<Expiry>) {
        let now = clock::now();
        if now >= self.check_at {
            self.check_at = now + CHECK_EVERY;
            let expiries = read();
            self.all_readable = expiries.iter().all(|expiry| expiry.ends.is_ok());
            self.problem = expiries.iter().find_map(|expiry| expiry.within(PAGE_DAYS, clock::unix().as_secs()));
        }
        match &self.problem {
            None if self.all_readable => report.cleared.push(PageCause::FleetCredential.to_string()),
            Some(problem) => {
                let text = format!("the fleet certificate {problem}; {}", renewal_advice());
                report.alerts.push(FleetAlert {
                    cause: PageCause::FleetCredential.to_string(),
                    text,
                    ..FleetAlert::default()
                });
            }
            None => {}
        }
    }
}
