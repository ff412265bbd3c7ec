//! The plan of a fleet: its etcd members and its nodes. The plan is saved in `authority/fleet.json`, so later commands
//! need only state the changes.

use super::{SetupError, file_error, read_file};
use crate::etcd::store::FleetStore;
use crate::etcd::{EtcdClient, EtcdCredential};
use crate::settings::EtcdEndpoint;
use crate::slot::SlotGroup;
use serde::{Deserialize, Serialize};
use std::collections::{BTreeMap, BTreeSet};
use std::net::IpAddr;
use std::path::{Path, PathBuf};
use zeta_bft_core::protocol::types::{ClusterId, NodeId};

/// The default client port of the fleet's etcd. Peer traffic uses the next port. Both avoid the ports of k3s's own
/// etcd: 2379 to 2382, 2399 and 2400.
const DEFAULT_PORT: u16 = 2479;

/// The arguments of `fleet init`.
#[derive(Clone, Debug, Default)]
pub struct InitOptions {
    pub cluster: Option<String>,
    /// The etcd members, each as `NAME` or `NAME=ADDRESS`.
    pub members: Vec<String>,
    pub port: Option<u16>,
    pub servers: Vec<String>,
    pub workers: Vec<String>,
    pub remove: Vec<String>,
}

#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct FleetPlan {
    pub cluster: String,
    pub port: u16,
    /// The DNS name or IP address of each etcd member, by node name.
    pub members: BTreeMap<String, String>,
    pub nodes: BTreeMap<String, SlotGroup>,
    /// The serial number of the signed node list; 0 if an older zeta-bft version wrote this file.
    #[serde(default)]
    pub serial: u64,
    /// The names of the nodes that were removed from the fleet.
    #[serde(default)]
    pub removed: BTreeSet<String>,
    /// The addresses of former etcd members.
    #[serde(default)]
    pub removed_hosts: BTreeSet<String>,
    /// The etcd member IDs, in hex, of the members that were added after etcd was first set up.
    #[serde(default)]
    pub added: BTreeMap<String, String>,
}

/// A change to a running fleet.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum FleetChange {
    Add { node: String, group: SlotGroup, host: Option<String> },
    Retire { node: String },
    Replace { node: String, new: String, host: Option<String> },
    Renew,
}

/// The steps that carry out a [`FleetChange`].
#[derive(Clone, Debug)]
pub struct ChangeSteps {
    /// The plan after the change.
    pub plan: FleetPlan,
    /// The node that is retired or replaced.
    pub departing_node: Option<String>,
    /// The node that must run `fleet join`.
    pub joining_node: Option<String>,
    /// The address of the etcd member to remove.
    pub removed_member_host: Option<String>,
    /// The name of the node whose etcd member is added.
    pub added_member: Option<String>,
}

/// Splits `NAME` or `NAME=ADDRESS`.
pub fn split_name_and_address(text: &str) -> (String, Option<String>) {
    match text.split_once('=') {
        Some((name, host)) => (name.to_owned(), Some(strip_brackets(host))),
        None => (text.to_owned(), None),
    }
}

fn strip_brackets(host: &str) -> String {
    host.trim_matches(['[', ']']).to_owned()
}

pub(super) fn authority_directory(directory: &Path) -> PathBuf {
    directory.join("authority")
}

pub(super) fn plan_file(directory: &Path) -> PathBuf {
    authority_directory(directory).join("fleet.json")
}

impl FleetPlan {
    pub fn read(directory: &Path) -> Result<Self, SetupError> {
        let file = plan_file(directory);
        let plan: Self = serde_json::from_str(&read_file(&file)?).map_err(file_error(&file))?;
        plan.check().map_err(file_error(&file))?;
        Ok(plan)
    }

    /// Builds the plan for `fleet init`: the one in `directory`, or a new one, with `changes` applied. Nothing is
    /// written.
    pub(crate) fn for_init(directory: &Path, changes: &InitOptions) -> Result<Self, SetupError> {
        let earlier = if plan_file(directory).exists() { Some(Self::read(directory)?) } else { None };
        Self::from_options(earlier, changes).map_err(SetupError::Invalid)
    }

    /// Applies the arguments of `fleet init` to the `earlier` plan, or makes the first plan from them.
    fn from_options(earlier: Option<Self>, changes: &InitOptions) -> Result<Self, String> {
        let mut members = BTreeMap::new();
        for member in &changes.members {
            let (name, host) = split_name_and_address(member);
            if members.insert(name.clone(), host.unwrap_or_else(|| name.clone())).is_some() {
                return Err(format!("member {name} is named twice"));
            }
        }
        if earlier.is_none() && ![1, 3, 5].contains(&members.len()) {
            return Err(format!("name three etcd members with --member (or one, or five), not {}", members.len()));
        }

        let mut plan = earlier.unwrap_or_else(|| Self {
            cluster: changes.cluster.clone().unwrap_or_else(|| "zeta".to_owned()),
            port: changes.port.unwrap_or(DEFAULT_PORT),
            nodes: members.keys().map(|name| (name.clone(), SlotGroup::Server)).collect(),
            members: members.clone(),
            ..Self::default()
        });
        let changes_cluster = changes.cluster.as_ref().is_some_and(|cluster| *cluster != plan.cluster);
        let changes_port = changes.port.is_some_and(|port| port != plan.port);
        if changes_cluster || changes_port {
            return Err("the cluster name and port of a fleet cannot be changed; use a new directory".into());
        } else if !members.is_empty() && members != plan.members {
            return Err("the members cannot be changed with `init`; see `zeta-bft fleet replace --help`".into());
        }

        if let Some(both) = changes.servers.iter().find(|name| changes.workers.contains(name)) {
            return Err(format!("{both} is named both as a server and as a worker"));
        }
        plan.nodes.extend(changes.servers.iter().map(|name| (name.clone(), SlotGroup::Server)));
        plan.nodes.extend(changes.workers.iter().map(|name| (name.clone(), SlotGroup::Worker)));
        for name in &changes.remove {
            plan.nodes.remove(name).ok_or_else(|| format!("{name} is not a node of this fleet"))?;
            plan.removed.insert(name.clone());
        }

        plan.prune_and_check()?;
        Ok(plan)
    }

    /// Plans `change` without writing anything. Works also if the change was already made, fully or in part.
    pub(super) fn steps_for(&self, change: &FleetChange) -> Result<ChangeSteps, String> {
        let mut steps = ChangeSteps {
            plan: self.clone(),
            departing_node: None,
            joining_node: None,
            removed_member_host: None,
            added_member: None,
        };
        let plan = &mut steps.plan;

        match change {
            FleetChange::Renew => {}
            FleetChange::Add { node, group, host } => {
                plan.nodes.insert(node.clone(), *group);
                steps.joining_node = Some(node.clone());
                match (host.as_deref().map(strip_brackets), self.members.get(node)) {
                    (Some(host), None) => {
                        plan.members.insert(node.clone(), host);
                        steps.added_member = Some(node.clone());
                    }
                    (Some(host), Some(known)) if host != *known => {
                        return Err(format!(
                            "{node} is the etcd member at {known}; see `zeta-bft fleet replace --help`"
                        ));
                    }
                    _ => {}
                }
            }
            FleetChange::Retire { node } => {
                if plan.nodes.remove(node).is_none() && !self.removed.contains(node) {
                    return Err(format!("{node} is not a node of this fleet"));
                }
                steps.departing_node = Some(node.clone());
                steps.removed_member_host = plan.members.remove(node);
            }
            // An earlier run of the same command has already replaced the member.
            FleetChange::Replace { node, new, .. } if self.removed.contains(node) && self.added.contains_key(new) => {
                steps.departing_node = Some(node.clone());
                steps.joining_node = Some(new.clone());
            }
            FleetChange::Replace { node, new, host } => {
                let Some(old_host) = plan.members.remove(node) else {
                    return Err(format!(
                        "{node} is not an etcd member; a reinstalled node needs only `zeta-bft fleet join`"
                    ));
                };
                let host = match host {
                    Some(host) => host.clone(),
                    None if new == node => old_host.clone(),
                    None => new.clone(),
                };
                let is_another_machine = new != node || host != old_host;
                if is_another_machine {
                    steps.departing_node = Some(node.clone());
                }
                if plan.members.insert(new.clone(), host).is_some() {
                    return Err(format!("{new} is already an etcd member"));
                }

                let group = plan.nodes.remove(node).unwrap_or(SlotGroup::Server);
                plan.nodes.entry(new.clone()).or_insert(group);
                steps.joining_node = Some(new.clone());
                steps.added_member = Some(new.clone());
                steps.removed_member_host = Some(old_host);
            }
        }

        plan.removed.extend(steps.departing_node.clone());
        plan.removed_hosts.extend(steps.removed_member_host.clone());
        plan.prune_and_check()?;
        Ok(steps)
    }

    /// Drops the plan's entries that a change has made obsolete, then validates the plan.
    fn prune_and_check(&mut self) -> Result<(), String> {
        self.removed.retain(|node| !self.nodes.contains_key(node));
        self.removed_hosts.retain(|removed| self.members.values().all(|host| host != removed));
        self.added.retain(|node, _| self.members.contains_key(node));
        self.check()
    }

    /// Validates the names, the port, and the number and addresses of the etcd members.
    fn check(&self) -> Result<(), String> {
        ClusterId::new(&self.cluster).map_err(|error| error.to_string())?;
        self.nodes.keys().try_for_each(|name| NodeId::new(name).map(drop)).map_err(|error| error.to_string())?;
        if !(1..=5).contains(&self.members.len()) {
            return Err(format!("a fleet needs one to five etcd members, not {}", self.members.len()));
        }
        let clashes_with_k3s = [2378..=2382, 2398..=2400].iter().any(|ports| ports.contains(&self.port));
        if [0, u16::MAX].contains(&self.port) || clashes_with_k3s {
            return Err(format!("port {} or the next one is invalid or belongs to k3s's etcd", self.port));
        }

        let mut hosts = BTreeSet::new();
        for (name, host) in &self.members {
            if EtcdEndpoint::parse(&self.client_url(host).to_string()).is_err() {
                return Err(format!("`{host}` is not a host name or IP address; write --member {name}=ADDRESS"));
            } else if host.parse::<IpAddr>().is_ok_and(|ip| ip.is_unspecified() || ip.is_multicast()) {
                return Err(format!("other nodes cannot connect to {host}; give {name}'s own address"));
            } else if !hosts.insert(host) {
                return Err(format!("two members have the address {host}"));
            } else if !self.nodes.contains_key(name) {
                return Err(format!(
                    "{name} is an etcd member and cannot be removed with `init`; use `zeta-bft fleet retire`"
                ));
            }
        }
        Ok(())
    }

    pub(super) fn client_url(&self, host: &str) -> EtcdEndpoint {
        EtcdEndpoint { uses_tls: true, host: host.to_owned(), port: self.port }
    }

    /// The URL at which the etcd member on `host` serves the other members. Its port follows the client port.
    pub(super) fn peer_url(&self, host: &str) -> EtcdEndpoint {
        EtcdEndpoint { port: self.port + 1, ..self.client_url(host) }
    }

    pub(super) fn client_urls(&self) -> Vec<EtcdEndpoint> {
        self.members.values().map(|host| self.client_url(host)).collect()
    }

    /// Returns a client for the fleet's etcd, with the administrator's credential.
    pub(crate) fn admin_store(&self, directory: &Path) -> FleetStore {
        let [ca, certificate, key] =
            ["ca.crt", "admin.crt", "admin.key"].map(|name| authority_directory(directory).join(name));
        FleetStore::new(EtcdClient::new(self.client_urls(), EtcdCredential { ca, certificate, key }), &self.cluster)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn names(text: &str) -> Vec<String> {
        text.split_whitespace().map(str::to_owned).collect()
    }

    fn first() -> InitOptions {
        InitOptions { members: names("a b=10.0.0.2 c=[fd00::3]"), workers: names("c w"), ..InitOptions::default() }
    }

    #[test]
    fn a_repeated_fleet_init_needs_to_list_only_the_changed_nodes() {
        let plan = FleetPlan::from_options(None, &first()).unwrap();
        let urls: Vec<_> = plan.client_urls().iter().map(ToString::to_string).collect();
        assert_eq!(urls, ["https://a:2479", "https://10.0.0.2:2479", "https://[fd00::3]:2479"]);
        assert_eq!(FleetPlan::from_options(Some(plan.clone()), &first()).unwrap(), plan);
        let changes = InitOptions { servers: names("d"), remove: names("w"), ..InitOptions::default() };
        let nodes = FleetPlan::from_options(Some(plan), &changes).unwrap().nodes;
        let nodes: Vec<_> = nodes.iter().map(|(name, group)| format!("{name} {group}")).collect();
        assert_eq!(nodes, ["a server", "b server", "c worker", "d server"]);
    }

    #[test]
    fn replacing_a_node_retires_the_old_machine_unless_name_and_address_are_unchanged() {
        let plan = FleetPlan::from_options(None, &first()).unwrap();
        let replace = |with: &str| {
            let (new, host) = split_name_and_address(with);
            plan.steps_for(&FleetChange::Replace { node: "c".into(), new, host })
        };
        let same = replace("c").unwrap();
        assert_eq!(
            (same.plan, same.departing_node, same.removed_member_host),
            (plan.clone(), None, Some("fd00::3".into()))
        );
        let moved = replace("c=10.0.0.9").unwrap();
        assert_eq!(
            (moved.departing_node, moved.plan.removed.len(), moved.plan.removed_hosts.len()),
            (Some("c".into()), 0, 1)
        );
        let other = replace("d").unwrap().plan;
        assert_eq!(
            (other.nodes["d"], &*other.members["d"], other.removed.contains("c")),
            (SlotGroup::Worker, "d", true)
        );
        assert!(replace("a").unwrap_err().contains("already an etcd member"));
        assert!(replace("d=a").unwrap_err().contains("two members have the address a"));
        assert!(replace("../x").unwrap_err().contains("../x"));
    }

    #[test]
    fn a_plan_file_from_an_older_version_is_read() {
        let text = r#"{"cluster": "zeta", "port": 2479, "members": {"a": "a"}, "nodes": {"a": "server"}}"#;
        let expected =
            FleetPlan::from_options(None, &InitOptions { members: names("a"), ..InitOptions::default() }).unwrap();
        assert_eq!(serde_json::from_str::<FleetPlan>(text).unwrap(), expected);
    }

    #[test]
    fn invalid_fleet_init_arguments_are_rejected() {
        for (changes, expected) in [
            (InitOptions { members: names("a b"), ..first() }, "not 2"),
            (InitOptions { members: names("a b a"), ..first() }, "named twice"),
            (InitOptions { members: names("a b=a c"), ..first() }, "two members have the address a"),
            (InitOptions { members: names("a b c=10.0.0.3:2479"), ..first() }, "is not a host name or IP address"),
            (InitOptions { members: names("a b c=0.0.0.0"), ..first() }, "cannot connect to 0.0.0.0"),
            (InitOptions { members: names("a b c=[::]"), ..first() }, "cannot connect to ::"),
            (InitOptions { port: Some(2379), ..first() }, "belongs to k3s"),
            (InitOptions { workers: names("../x"), ..first() }, "../x"),
            (InitOptions { remove: names("a"), ..first() }, "cannot be removed"),
        ] {
            let error = FleetPlan::from_options(None, &changes).unwrap_err();
            assert!(error.contains(expected), "{error}");
        }
        let moved = InitOptions { members: names("a b c"), ..first() };
        assert!(
            FleetPlan::from_options(FleetPlan::from_options(None, &first()).ok(), &moved)
                .unwrap_err()
                .contains("cannot be changed")
        );
    }
}
