//! Checks the health of etcd's members and reads its alarms. This runs only on nodes that host an etcd member and on
//! monitors (nodes that page for the whole fleet). The probes run concurrently with the main loop, so an unresponsive
//! etcd member never delays this node in taking a repair slot, its permission to restart k3s.

use super::alerts;
use crate::etcd::PROBE_LIMIT;
use crate::identity;
use crate::members::{EtcdHealth, RESTRICTED_ADVICE, RESTRICTED_WARNING};
use crate::own_member::{self, MemberDiagnosis};
use crate::paths::FleetPaths;
use crate::settings::FleetSettings;
use crate::status::MAX_INTERVAL_MS;
use std::collections::BTreeMap;
use std::time::Duration;
use tokio::sync::watch;
use zeta_bft_core::protocol::types::{PublicKey, Timestamp};
use zeta_bft_core::protocol::warden::gate::FleetCause;
use zeta_bft_host::clock;
use zeta_bft_net::v1::FleetReport;
use zeta_bft_status::problems::fleet::{MemberDownMarker, MemberFault};

/// How long a published fault stays valid for the warden. This exceeds the longest time between two probes.
const FAULT_LIFE_MS: u64 = 3 * MAX_INTERVAL_MS;

/// What the latest probe found out about etcd's members.
#[derive(Clone, Debug)]
pub(super) struct EtcdFindings {
    /// The latest probe result. Empty on a node that does not probe etcd.
    pub(super) health: EtcdHealth,
    pub(super) is_monitor: bool,
    /// Set while this node's own member is down.
    pub(super) own_member_fault: Option<MemberDiagnosis>,
    /// When each endpoint went down.
    down_since: BTreeMap<String, Timestamp>,
}

/// Probes etcd once every two status intervals, forever, and sends each result to `findings`.
pub(super) async fn run(
    paths: &FleetPaths,
    settings: &FleetSettings,
    own_key: PublicKey,
    findings: watch::Sender<Option<EtcdFindings>>,
) -> ! {
    let mut down_since = BTreeMap::<String, Timestamp>::new();
    let mut was_restricted = false;
    loop {
        let enrolment = identity::enrolment_with_self(paths, settings, Some(own_key)).ok();
        let is_monitor = enrolment.is_none_or(|enrolment| enrolment.is_monitor(settings.node.as_str()));
        let should_probe = is_monitor || paths.public_config_dir().join(identity::MEMBER_CERTIFICATE).exists();
        let health = if should_probe {
            identity::open_store(paths, settings).probe_members(PROBE_LIMIT).await.0
        } else {
            EtcdHealth { alarms: Some(Vec::new()), ..EtcdHealth::default() }
        };
        if health.is_restricted && !was_restricted {
            tracing::warn!("{RESTRICTED_WARNING}. {RESTRICTED_ADVICE}");
        }
        was_restricted = health.is_restricted;

        // A running member can miss one probe during an election, so it counts as down only from the second miss.
        let is_certain = |diagnosis: &MemberDiagnosis| {
            diagnosis.fault != MemberFault::NotServing || down_since.contains_key(&diagnosis.endpoint)
        };
        let own = own_member::diagnose(paths, &health).await.filter(is_certain);
        if let Err(error) = publish_own_fault(paths, own.as_ref()) {
            tracing::warn!(%error, "cannot tell the warden about this node's etcd member");
        }

        let since = |endpoint: &String| down_since.get(endpoint).copied().unwrap_or_else(clock::now);
        down_since = health.down_members().map(|member| (member.endpoint.clone(), since(&member.endpoint))).collect();
        findings.send_replace(Some(EtcdFindings {
            health,
            is_monitor,
            own_member_fault: own,
            down_since: down_since.clone(),
        }));
        tokio::time::sleep(settings.status_interval * 2).await;
    }
}

/// Writes or deletes the file from which the warden lists this node's member as down.
fn publish_own_fault(paths: &FleetPaths, diagnosis: Option<&MemberDiagnosis>) -> std::io::Result<()> {
    let file = MemberDownMarker::file(&paths.0);
    let Some(diagnosis) = diagnosis else { return file.remove() };

    let down = MemberDownMarker { fault: diagnosis.fault, valid_until_ms: clock::unix_ms() + FAULT_LIFE_MS };
    file.write(&down)
}

impl EtcdFindings {
    /// How long the etcd member at `endpoint` has been down; zero if it is up.
    pub(super) fn downtime(&self, endpoint: &str, now: Timestamp) -> Duration {
        self.down_since.get(endpoint).map_or(Duration::ZERO, |since| now.saturating_since(*since))
    }

    /// Raises or clears the alert for etcd's alarms in the next report.
    pub(super) fn update_alarm_alert(&self, report: &mut FleetReport) {
        match self.health.alarms.as_deref() {
            None => {}
            Some([]) => report.cleared.push(FleetCause::EtcdAlarm.to_string()),
            Some([alarm, ..]) => {
                // Drop the "etcd is unreachable" alert. An alarm makes writes fail, so the same problem would otherwise
                // page twice.
                report.alerts.retain(|alert| alert.cause != FleetCause::Unreachable.as_str());
                report.alerts.push(alerts::etcd_alarm(*alarm));
            }
        }
    }
}
