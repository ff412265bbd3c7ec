//! Decides whether this node pages for an etcd member that is down, so that only one node pages for each member.
//!
//! A node pages for its own member, and says so in its status. The first working monitor pages for every other member,
//! such as one whose machine is off.

use super::alerts;
use super::etcd_watch::EtcdFindings;
use crate::members::MemberHealth;
use crate::settings::FleetSettings;
use crate::survey::FleetSurvey;
use std::collections::BTreeMap;
use zeta_bft_core::protocol::types::Timestamp;
use zeta_bft_core::protocol::warden::gate::FleetCause;
use zeta_bft_net::v1::{FleetAlert, FleetReport};

/// A monitor waits this many intervals before it takes over a page. Nodes probe at different moments, so it would
/// otherwise page for a member that has just recovered.
const TAKE_OVER_INTERVALS: u32 = 6;

pub(super) struct DownMemberPager<'a> {
    settings: &'a FleetSettings,
    /// Since when this monitor has been the one to page for each endpoint.
    responsible_since: BTreeMap<String, Timestamp>,
}

impl<'a> DownMemberPager<'a> {
    pub(super) fn new(settings: &'a FleetSettings) -> Self {
        Self { settings, responsible_since: BTreeMap::new() }
    }

    /// Raises or clears the alert for a down etcd member in the next report. A fleet hold silences it.
    pub(super) fn update_report(
        &mut self,
        report: &mut FleetReport,
        findings: &EtcdFindings,
        survey: Option<&FleetSurvey>,
        on_hold: bool,
        now: Timestamp,
    ) {
        let health = &findings.health;
        if health.up_count() == 0 && !health.members.is_empty() {
            // All members are down, which pages as `fleet_unreachable` instead.
            self.responsible_since.clear();
            return;
        }

        let is_paged_by_host = |member: &MemberHealth| {
            survey.is_some_and(|survey| survey.members_paged_by_own_node.contains(&member.endpoint))
        };
        let down_without_page: Vec<_> = health.down_members().filter(|member| !is_paged_by_host(member)).collect();
        if down_without_page.is_empty() && findings.own_member_fault.is_none() {
            report.cleared.push(FleetCause::EtcdMember.to_string());
        }

        // The first monitor takes responsibility for the down members whose own nodes do not page.
        let node = self.settings.node.as_str();
        let is_first_monitor = survey.map_or(findings.is_monitor, |survey| survey.is_first_monitor(node));
        // A member whose node has not joined is covered by the page for that node.
        let awaits_node = survey.is_some_and(|survey| !survey.unreported.is_empty());
        let earlier = std::mem::take(&mut self.responsible_since);
        if is_first_monitor {
            for member in down_without_page.iter().filter(|member| !(member.never_started && awaits_node)) {
                let since = earlier.get(&member.endpoint).copied().unwrap_or(now);
                self.responsible_since.insert(member.endpoint.clone(), since);
            }
        }

        if !on_hold {
            report.alerts.extend(self.own_member_alert(findings, now).or_else(|| self.monitor_alert(findings, now)));
        }
    }

    /// The alert for this node's own etcd member, once it has been down for `page_after`.
    fn own_member_alert(&self, findings: &EtcdFindings, now: Timestamp) -> Option<FleetAlert> {
        let diagnosis = findings.own_member_fault.as_ref()?;
        let down_for = findings.downtime(&diagnosis.endpoint, now);
        if down_for < self.settings.page_after {
            return None;
        }

        let alert = alerts::own_member_down(self.settings.node.as_str(), diagnosis.fault, &findings.health);
        Some(alerts::backdate(alert, down_for))
    }

    /// The alert for the first down member that this monitor is responsible for and whose grace period is over.
    fn monitor_alert(&self, findings: &EtcdFindings, now: Timestamp) -> Option<FleetAlert> {
        let should_page = |member: &&MemberHealth| {
            let Some(since) = self.responsible_since.get(&member.endpoint) else { return false };
            let grace = if member.never_started { self.settings.join_grace() } else { self.settings.page_after };
            now.saturating_since(*since) >= self.settings.status_interval * TAKE_OVER_INTERVALS
                && findings.downtime(&member.endpoint, now) >= grace
        };
        let member = findings.health.down_members().find(should_page)?;
        Some(alerts::backdate(alerts::member_down(member, &findings.health), findings.downtime(&member.endpoint, now)))
    }
}
