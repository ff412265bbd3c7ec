//! Checks the health of etcd's members and reads its alarms. This runs only on nodes that host an etcd member and on
//! monitors (nodes that page for the whole fleet). The probes run concurrently with the main loop, so an unresponsive
//! etcd member never delays this node in taking a repair slot, its permission to restart k3s.

use super::alerts;
use crate::etcd::PROBE_LIMIT;
use crate::identity;
use crate::members::EtcdHealth;
use crate::paths::FleetPaths;
use crate::settings::FleetSettings;
use std::collections::BTreeMap;
use std::convert::Infallible;
use std::time::Duration;
use tokio::sync::watch;
use zeta_bft_core::protocol::types::{PublicKey, Timestamp};
use zeta_bft_core::protocol::warden::gate::Alert;
use zeta_bft_host::clock;
use zeta_bft_net::v1::FleetReport;

#[derive(Clone, Debug)]
pub(super) struct Findings {
    /// The latest probe result. Empty on a node that does not probe etcd.
    pub(super) health: EtcdHealth,
    /// When each endpoint went down.
    down_since: BTreeMap<String, Timestamp>,
}

pub(super) async fn run(
    paths: &FleetPaths,
    settings: &FleetSettings,
    own_key: PublicKey,
    findings: watch::Sender<Option<Findings>>,
) -> Infallible {
    let mut down_since = BTreeMap::new();
    loop {
        let enrolment = identity::enrolment(paths, settings, Some(own_key)).ok();
        let is_monitor = enrolment.is_none_or(|enrolment| enrolment.is_monitor(settings.node.as_str()));
        let health = if is_monitor || paths.public().join(identity::MEMBER_CERTIFICATE).exists() {
            identity::store(paths, settings).probe(PROBE_LIMIT).await.0
        } else {
            EtcdHealth { members: Vec::new(), alarms: Some(Vec::new()) }
        };
        let since = |endpoint: &String| down_since.get(endpoint).copied().unwrap_or_else(clock::now);
        down_since = health.down().map(|member| (member.endpoint.clone(), since(&member.endpoint))).collect();
        findings.send_replace(Some(Findings { health, down_since: down_since.clone() }));
        tokio::time::sleep(settings.interval * 2).await;
    }
}

impl Findings {
    /// Raises or clears the etcd alerts in the next report. A fleet hold silences the member-down alert.
    pub(super) fn add_to(&self, report: &mut FleetReport, page_after: Duration, on_hold: bool, now: Timestamp) {
        let is_overdue = |endpoint: &String| {
            self.down_since.get(endpoint).is_some_and(|since| now.saturating_since(*since) >= page_after)
        };
        match self.health.down().find(|member| is_overdue(&member.endpoint)) {
            // Raise the member-down alert only while another member is up. If all are down, `fleet_unreachable` pages
            // instead.
            Some(member) if !on_hold && self.health.up() > 0 => {
                report.alerts.push(alerts::member_down(member, &self.health));
            }
            _ if self.down_since.is_empty() => report.cleared.push(Alert::EtcdMember.to_string()),
            _ => {}
        }
        match self.health.alarms.as_deref() {
            None => {}
            Some([]) => report.cleared.push(Alert::EtcdAlarm.to_string()),
            Some([alarm, ..]) => {
                // Drop the "etcd is unreachable" alert. An alarm makes writes fail, so the same problem would otherwise
                // page twice.
                report.alerts.retain(|alert| alert.cause != Alert::Unreachable.as_str());
                report.alerts.push(alerts::alarm(*alarm));
            }
        }
    }
}
