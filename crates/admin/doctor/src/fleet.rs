//! Checks a node with `[fleet]`: its fleet process, certificates, enrolment and etcd.

use super::finding::ReportSection;
use super::metrics::MetricsPage;
use super::runtime::RESPONSE_TIMEOUT;
use zeta_bft_config::ports;
use zeta_bft_fleet::etcd::{EtcdError, PROBE_LIMIT};
use zeta_bft_fleet::identity;
use zeta_bft_fleet::identity::expiry::{self, CertificateExpiry, WARN_DAYS, renewal_advice};
use zeta_bft_fleet::members::{ALARM_ADVICE, RESTRICTED_ADVICE, RESTRICTED_WARNING};
use zeta_bft_fleet::own_member;
use zeta_bft_fleet::paths::FleetPaths;
use zeta_bft_fleet::settings::{FleetSettings, UNIT};
use zeta_bft_host::clock;
use zeta_bft_host::paths::ServiceManager;
use zeta_bft_settings::platform::current_platform;

const SUBJECT: &str = "fleet";
const JOIN: &str = "run `zeta-bft fleet join` with this node's bundle";

/// Checks that the fleet process answers and that its certificates are valid. Also checks this node's enrolment and the
/// fleet's etcd, which on an installed node needs root.
pub(super) async fn check(paths: &FleetPaths, settings: &FleetSettings, section: &mut ReportSection) {
    let committee_runs = !section.findings.iter().any(|finding| finding.id == "not-running");
    if committee_runs && tokio::time::timeout(RESPONSE_TIMEOUT, is_process_answering(paths)).await != Ok(true) {
        let fix = match paths.0.dir() {
            Some(_) => "restart `zeta-bft up`".to_owned(),
            None if current_platform().is_nixos() => {
                format!("check `journalctl -u {UNIT}`, then run `systemctl start {UNIT}`")
            }
            None => format!("check `journalctl -u {UNIT}`, then run `systemctl enable --now {UNIT}`"),
        };
        let text = "the fleet process does not answer, so a running k3s cannot be restarted";
        section.error("fleet-process", SUBJECT, text, fix);
    }

    let mut expiries = expiry::read_certificate_expiries(paths, settings);
    let now = clock::since_unix_epoch().as_secs();
    if ServiceManager::for_paths(&paths.0) == ServiceManager::Systemd && !rustix::process::geteuid().is_root() {
        // Skip the client certificate, because only root can see whether it was renewed.
        expiries.retain(|expiry| !expiry.file.ends_with(identity::CLIENT_CERTIFICATE));
        check_certificates(&expiries, now, section);
        let text = "the client certificate, enrolment and etcd are checked only as root";
        return section.skipped("fleet-unchecked", SUBJECT, text);
    }
    check_certificates(&expiries, now, section);
    check_enrolment(paths, settings, section);

    let mut store = identity::open_store(paths, settings);
    let (etcd, _) = store.probe_members(PROBE_LIMIT).await;
    for alarm in etcd.active_alarms() {
        section.error("fleet-etcd-alarm", SUBJECT, alarm.describe(), ALARM_ADVICE.as_str());
    }
    if etcd.is_restricted {
        section.warning("fleet-etcd-restricted", SUBJECT, RESTRICTED_WARNING, RESTRICTED_ADVICE);
    }

    let local_diagnosis = own_member::diagnose(paths, &etcd).await;
    for member in etcd.down_members() {
        let fix = if let Some(diagnosis) = &local_diagnosis
            && diagnosis.endpoint == member.endpoint
        {
            diagnosis.fault.next_step()
        } else if etcd.up_count() > 0 {
            member.advice()
        } else {
            // No member is up, which the finding `fleet-etcd` below reports once.
            continue;
        };
        section.warning("fleet-etcd-member", SUBJECT, zeta_bft_untrusted::safe_line(&member.describe()), fix);
    }

    if let Err(error) = store.publish_and_read(settings.node.as_str(), None).await {
        let fix = match &error {
            error if error.is_out_of_space() => ALARM_ADVICE.as_str(),
            EtcdError::Credential { .. } => JOIN,
            EtcdError::Unavailable(_) => "check `systemctl status zeta-bft-etcd` on the members, and the firewall",
            EtcdError::Refused { .. } => "run `zeta-bft fleet authorize` where you ran `fleet init`",
        };
        let text = format!("cannot use the fleet's etcd: {}", zeta_bft_untrusted::safe_line(&error.to_string()));
        section.error("fleet-etcd", SUBJECT, text, fix);
    }
}

/// Whether the fleet process answers a request on its metrics port. Connecting is not enough, because the kernel still
/// accepts connections for a suspended process.
async fn is_process_answering(paths: &FleetPaths) -> bool {
    let Some(address) = ports::read_metrics_address(&paths.0, "fleet") else { return false };
    let Ok(stream) = tokio::net::TcpStream::connect(address).await else { return false };
    MetricsPage::fetch(stream, address, RESPONSE_TIMEOUT).await.is_ok_and(|page| page.has_series("zeta_bft_fleet_"))
}

/// Reports each certificate that is unusable, has expired or expires soon. `now` is in seconds since the Unix epoch.
fn check_certificates(expiries: &[CertificateExpiry], now: u64, section: &mut ReportSection) {
    for expiry in expiries {
        match (&expiry.expires_at, expiry.expiry_warning(WARN_DAYS, now)) {
            (Err(why), _) => {
                section.error(
                    "fleet-certificate",
                    SUBJECT,
                    format!("cannot use {}: {why}", expiry.file.display()),
                    JOIN,
                );
            }
            (Ok(expires_at), Some(text)) if *expires_at < now => {
                section.error("fleet-certificate-expired", SUBJECT, text, renewal_advice())
            }
            (Ok(_), Some(text)) => section.warning("fleet-certificate-expires", SUBJECT, text, renewal_advice()),
            (Ok(_), None) => {}
        }
    }
}

/// Checks that the fleet's enrolment file lists this node with the status key that the node has.
fn check_enrolment(paths: &FleetPaths, settings: &FleetSettings, section: &mut ReportSection) {
    let loaded = identity::read_enrolled_nodes(paths, settings).and_then(|all| Ok((all, identity::load_key(paths)?)));
    let (enrolment, key) = match loaded {
        Ok(read) => read,
        Err(error) => return section.error("fleet-enrolment", SUBJECT, error.to_string(), JOIN),
    };

    let node = &settings.node;
    let file = paths.enrolment_file();
    let fix = format!("{JOIN}, or pass the output of `zeta-bft fleet key` to `zeta-bft fleet enroll` on every node");
    match enrolment.0.get(node.as_str()) {
        None => {
            let text = format!("{node} is not in {}; nodes that do not list it ignore its status", file.display());
            section.warning("fleet-not-enrolled", SUBJECT, text, fix);
        }
        Some(enrolled) if key.is_none_or(|key| key.public() != enrolled.key) => {
            let text = format!("{node} does not have the status key that {} lists for it", file.display());
            section.error("fleet-wrong-key", SUBJECT, text, fix);
        }
        Some(_) => {}
    }
}
