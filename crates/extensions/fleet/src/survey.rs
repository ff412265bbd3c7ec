//! A summary of all nodes' statuses. Statuses are added one at a time and not kept, so a large fleet needs little
//! memory.

use super::abbreviate_names;
use super::breaker::FailingNodes;
use super::enrolment::Enrolment;
use super::slot::SlotGroup;
use super::status::{FleetNodeStatus, K3sStatus, NodeHealth};
use std::collections::{BTreeMap, BTreeSet};

/// A summary of all nodes' statuses: which nodes are silent, failing or restarting.
#[derive(Clone, Debug, Default)]
pub(crate) struct FleetSurvey {
    pub enrolled_count: usize,
    /// Enrolled nodes without a fresh, verified status.
    pub stale: BTreeSet<String>,
    /// The stale nodes that have no status in etcd at all, not even an unverified one.
    pub unreported: BTreeSet<String>,
    /// When each stale node last reported, in Unix milliseconds by its own clock.
    pub last_reported_ms: BTreeMap<String, u64>,
    pub failing: FailingNodes,
    /// The endpoints of the etcd members for which their own nodes page.
    pub members_paged_by_own_node: BTreeSet<String>,
    /// The monitors in order, without those whose warden does not answer.
    monitors: Vec<String>,
    /// The k3s state of every server; `None` if the server's status is stale.
    servers: BTreeMap<String, Option<K3sStatus>>,
    restarting: Vec<(String, SlotGroup)>,
}

impl FleetSurvey {
    /// Creates a survey in which every enrolled node counts as stale until its status is added.
    pub fn new(enrolment: &Enrolment) -> Self {
        let servers = enrolment.0.iter().filter(|(_, node)| node.is_server).map(|(name, _)| (name.clone(), None));
        Self {
            enrolled_count: enrolment.0.len(),
            stale: enrolment.0.keys().cloned().collect(),
            unreported: enrolment.0.keys().cloned().collect(),
            monitors: enrolment.monitors().cloned().collect(),
            servers: servers.collect(),
            ..Self::default()
        }
    }

    /// Adds one node's verified status. From a stale status, only its time and whether the node is a server are used.
    pub(crate) fn add_status(&mut self, status: &FleetNodeStatus, now_ms: u64) {
        let node = &status.node;
        let fresh = !status.is_stale(now_ms);
        match status.k3s.as_ref().filter(|k3s| k3s.group == SlotGroup::Server) {
            Some(k3s) => self.servers.insert(node.clone(), fresh.then(|| k3s.clone())),
            None => self.servers.remove(node),
        };
        if !fresh {
            self.last_reported_ms.insert(node.clone(), status.at_ms);
            return;
        }

        self.stale.remove(node);
        self.members_paged_by_own_node.extend(status.down_member.clone());
        if status.health == NodeHealth::Lost {
            self.monitors.retain(|monitor| monitor != node);
        }

        let Some(k3s) = &status.k3s else { return };
        if let Some(since_ms) = k3s.failing_since_ms {
            self.failing.0.insert(node.clone(), since_ms);
        }
        if k3s.restarting {
            self.restarting.push((node.clone(), k3s.group));
        }
    }

    /// Whether `node` is the first of the monitors that are able to page. True for every node if no monitor is able to.
    pub(crate) fn is_first_monitor(&self, node: &str) -> bool {
        let first_reporting = self.monitors.iter().find(|monitor| !self.stale.contains(*monitor));
        first_reporting.is_none_or(|first| first == node)
    }

    /// The reason why restarting k3s on `node` is unsafe for the fleet, or `None` if it is safe.
    pub(crate) fn restart_objection(
        &self,
        node: &str,
        group: SlotGroup,
        slot_count: u32,
        acknowledged: &FailingNodes,
    ) -> Option<String> {
        // Refuse if other restarting nodes already fill the group's limit. Repair slots normally enforce the limit, but
        // a node can be restarting without a slot after `fleet override` or an etcd restore.
        let restarting = self.restarting.iter().filter(|(other, other_group)| other != node && *other_group == group);
        let restarting: Vec<_> = restarting.map(|(other, _)| other).collect();
        if restarting.len() >= slot_count as usize {
            return Some(format!("k3s is still restarting on {}", abbreviate_names(restarting)));
        }

        if group == SlotGroup::Worker {
            return None;
        }

        // Count a failing server whose k3s still runs as up, once the operator has acknowledged the failure with `fleet
        // resume`. Otherwise two failing servers would each wait forever for the other to recover.
        let is_up = |name: &str, k3s: &K3sStatus| {
            let is_acknowledged = k3s.failing_since_ms.is_some_and(|since| acknowledged.contains_failure(name, since));
            k3s.serving || (k3s.running && is_acknowledged)
        };
        let others = self.servers.iter().filter(|(name, _)| *name != node);
        let (up, down): (Vec<_>, Vec<_>) = others.partition(|(name, k3s)| k3s.as_ref().is_some_and(|k| is_up(name, k)));
        let others = up.len() + down.len();

        // A majority of all servers must stay up while this one restarts. With only one or two servers that is
        // impossible, so require just that every other server is up.
        let servers = others + 1;
        let needed = (servers / 2 + 1).min(others);
        if up.len() >= needed {
            return None;
        }

        let down = abbreviate_names(down.iter().map(|(name, _)| *name));
        Some(format!("{needed} other servers must be up, but {} are (failing or silent: {down})", up.len()))
    }
}
