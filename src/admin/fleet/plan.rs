//! The plan of a fleet: its etcd members and its nodes. It is kept in `authority/fleet.json`, so a later run only names changes.

use super::{SetupError, at, read};
use crate::config::fleet::Endpoint;
use crate::fleet::slot::Group;
use crate::net::etcd::store::Store;
use crate::net::etcd::{Client, Credential};
use crate::protocol::types::{ClusterId, NodeId};
use serde::{Deserialize, Serialize};
use std::collections::{BTreeMap, BTreeSet};
use std::net::IpAddr;
use std::path::{Path, PathBuf};

/// The client port; peers use the next one. k3s's own etcd uses 2379 to 2382, and 2399 and 2400.
const PORT: u16 = 2479;

/// What `fleet init` was asked for.
#[derive(Clone, Debug, Default)]
pub(crate) struct Changes {
    pub(crate) cluster: Option<String>,
    /// Each is `NAME` or `NAME=ADDRESS`.
    pub(crate) members: Vec<String>,
    pub(crate) port: Option<u16>,
    pub(crate) servers: Vec<String>,
    pub(crate) workers: Vec<String>,
    pub(crate) remove: Vec<String>,
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Plan {
    pub(crate) cluster: String,
    pub(crate) port: u16,
    /// The host of each etcd member, by node name.
    pub(crate) members: BTreeMap<String, String>,
    pub(crate) nodes: BTreeMap<String, Group>,
}

pub(super) fn authority(directory: &Path) -> PathBuf {
    directory.join("authority")
}

pub(super) fn file(directory: &Path) -> PathBuf {
    authority(directory).join("fleet.json")
}

impl Plan {
    pub(crate) fn read(directory: &Path) -> Result<Self, SetupError> {
        let file = file(directory);
        let plan: Self = serde_json::from_str(&read(&file)?).map_err(at(&file))?;
        plan.check().map_err(at(&file))?;
        Ok(plan)
    }

    /// The plan in `directory`, or a new one, with `changes` applied. Nothing is written.
    pub(crate) fn with(directory: &Path, changes: &Changes) -> Result<Self, SetupError> {
        let earlier = file(directory).exists().then(|| Self::read(directory)).transpose()?;
        Self::changed(earlier, changes).map_err(SetupError::Invalid)
    }

    fn changed(earlier: Option<Self>, changes: &Changes) -> Result<Self, String> {
        let mut members = BTreeMap::new();
        for member in &changes.members {
            let (name, host) = member.split_once('=').unwrap_or((member, member));
            if members.insert(name.to_owned(), host.trim_matches(['[', ']']).to_owned()).is_some() {
                return Err(format!("member {name} is named twice"));
            }
        }
        let mut plan = earlier.unwrap_or_else(|| Self {
            cluster: changes.cluster.clone().unwrap_or_else(|| "zeta".to_owned()),
            port: changes.port.unwrap_or(PORT),
            nodes: members.keys().map(|name| (name.clone(), Group::Server)).collect(),
            members: members.clone(),
        });
        if changes.cluster.as_ref().is_some_and(|cluster| *cluster != plan.cluster)
            || changes.port.is_some_and(|port| port != plan.port)
            || (!members.is_empty() && members != plan.members)
        {
            return Err("the cluster name, port and members of a fleet cannot be changed; use a new directory".into());
        }
        if let Some(both) = changes.servers.iter().find(|name| changes.workers.contains(name)) {
            return Err(format!("{both} is named both as a server and as a worker"));
        }
        plan.nodes.extend(changes.servers.iter().map(|name| (name.clone(), Group::Server)));
        plan.nodes.extend(changes.workers.iter().map(|name| (name.clone(), Group::Worker)));
        for name in &changes.remove {
            plan.nodes.remove(name).ok_or_else(|| format!("{name} is not a node of this fleet"))?;
        }
        plan.check()?;
        Ok(plan)
    }

    fn check(&self) -> Result<(), String> {
        ClusterId::new(&self.cluster).map_err(|error| error.to_string())?;
        self.nodes.keys().try_for_each(|name| NodeId::new(name).map(drop)).map_err(|error| error.to_string())?;
        if ![1, 3, 5].contains(&self.members.len()) {
            return Err(format!("name three etcd members with --member (or one, or five), not {}", self.members.len()));
        }
        if [0, u16::MAX].contains(&self.port) || [2378..=2382, 2398..=2400].iter().any(|k3s| k3s.contains(&self.port)) {
            return Err(format!("port {} or the next one is invalid or belongs to k3s's etcd", self.port));
        }
        let mut hosts = BTreeSet::new();
        for (name, host) in &self.members {
            if Endpoint::parse(&self.client_url(host).to_string()).is_err() {
                return Err(format!("`{host}` is not a host name or IP address; write --member {name}=ADDRESS"));
            } else if host.parse::<IpAddr>().is_ok_and(|ip| ip.is_unspecified() || ip.is_multicast()) {
                return Err(format!("other nodes cannot connect to {host}; give {name}'s own address"));
            } else if !hosts.insert(host) {
                return Err(format!("two members have the address {host}"));
            } else if !self.nodes.contains_key(name) {
                return Err(format!("{name} is an etcd member and cannot be removed"));
            }
        }
        Ok(())
    }

    pub(super) fn client_url(&self, host: &str) -> Endpoint {
        Endpoint { tls: true, host: host.to_owned(), port: self.port }
    }

    pub(super) fn peer_url(&self, host: &str) -> Endpoint {
        Endpoint { port: self.port + 1, ..self.client_url(host) }
    }

    pub(super) fn endpoints(&self) -> Vec<Endpoint> {
        self.members.values().map(|host| self.client_url(host)).collect()
    }

    /// The fleet's etcd, as its administrator.
    pub(crate) fn admin_store(&self, directory: &Path) -> Store {
        let [ca, certificate, key] = ["ca.crt", "admin.crt", "admin.key"].map(|name| authority(directory).join(name));
        Store::new(Client::new(self.endpoints(), Credential { ca, certificate, key }), &self.cluster)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn names(text: &str) -> Vec<String> {
        text.split_whitespace().map(str::to_owned).collect()
    }

    fn first() -> Changes {
        Changes { members: names("a b=10.0.0.2 c=[fd00::3]"), workers: names("c w"), ..Changes::default() }
    }

    #[test]
    fn a_later_run_names_only_what_changes() {
        let plan = Plan::changed(None, &first()).unwrap();
        let urls: Vec<_> = plan.endpoints().iter().map(ToString::to_string).collect();
        assert_eq!(urls, ["https://a:2479", "https://10.0.0.2:2479", "https://[fd00::3]:2479"]);
        assert_eq!(Plan::changed(Some(plan.clone()), &first()).unwrap(), plan);
        let changes = Changes { servers: names("d"), remove: names("w"), ..Changes::default() };
        let nodes = Plan::changed(Some(plan), &changes).unwrap().nodes;
        let nodes: Vec<_> = nodes.iter().map(|(name, group)| format!("{name} {group}")).collect();
        assert_eq!(nodes, ["a server", "b server", "c worker", "d server"]);
    }

    #[test]
    fn a_plan_that_cannot_work_is_refused() {
        for (changes, expected) in [
            (Changes { members: names("a b"), ..first() }, "not 2"),
            (Changes { members: names("a b a"), ..first() }, "named twice"),
            (Changes { members: names("a b=a c"), ..first() }, "two members have the address a"),
            (Changes { members: names("a b c=10.0.0.3:2479"), ..first() }, "is not a host name or IP address"),
            (Changes { members: names("a b c=0.0.0.0"), ..first() }, "cannot connect to 0.0.0.0"),
            (Changes { members: names("a b c=[::]"), ..first() }, "cannot connect to ::"),
            (Changes { port: Some(2379), ..first() }, "belongs to k3s"),
            (Changes { workers: names("../x"), ..first() }, "../x"),
            (Changes { remove: names("a"), ..first() }, "cannot be removed"),
        ] {
            let error = Plan::changed(None, &changes).unwrap_err();
            assert!(error.contains(expected), "{error}");
        }
        let moved = Changes { members: names("a b c"), ..first() };
        assert!(Plan::changed(Plan::changed(None, &first()).ok(), &moved).unwrap_err().contains("cannot be changed"));
    }
}
