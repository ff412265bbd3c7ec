//! The state of the whole fleet, as `zeta-bft fleet` shows it. `--json` prints these types, so fields may be added but
//! never renamed.

pub mod table;
pub mod trouble;

use crate::connection::Fleet;
use crate::etcd::EtcdError;
use crate::members::{EtcdHealth, RESTRICTED, RESTRICTED_ADVICE};
use crate::name_some;
use crate::slot::{Group, Held, Unlock};
use crate::status::{K3s, NodeHealth, Posts, Repair, Status, Unverified};
use crate::switch::Switch;
use serde::Serialize;
use std::collections::BTreeMap;
use zeta_bft_host::clock;
use zeta_bft_host::dates::rfc3339_ms;

/// How many recent uses of `zeta-bft fleet unlock` are shown.
const UNLOCKS: usize = 5;

#[derive(Clone, Debug, PartialEq, Serialize)]
pub(crate) struct FleetView {
    pub cluster: String,
    pub status: NodeHealth,
    pub nodes: Vec<NodeView>,
    /// The repair slots that nodes hold now. Free slots are left out.
    pub slots: Vec<SlotView>,
    pub hold: Option<SwitchView>,
    pub breaker: Option<SwitchView>,
    pub unlocks: Vec<UnlockView>,
    pub notes: Vec<String>,
    pub etcd: EtcdHealth,
}

#[derive(Clone, Debug, Default, PartialEq, Serialize)]
pub struct NodeView {
    pub node: String,
    /// `healthy`, `degraded`, `lost`, `stale` or `unverified`.
    pub health: &'static str,
    pub enrolled: bool,
    pub verified: bool,
    pub stale: bool,
    pub posts: Option<Posts>,
    pub k3s: Option<K3s>,
    pub mode: Option<String>,
    pub version: Option<String>,
    pub last_repair: Option<Repair>,
    pub age_ms: Option<u64>,
    pub note: Option<String>,
    #[serde(skip)]
    pub never_reported: bool,
    #[serde(skip)]
    pub hold_serial: u64,
    /// The serial of the signed node list that this node has applied; `None` if its zeta-bft version does not support
    /// that list.
    #[serde(skip)]
    pub list_serial: Option<u64>,
}

#[derive(Clone, Debug, PartialEq, Serialize)]
pub(crate) struct SlotView {
    pub slot: String,
    pub group: Group,
    /// The node that holds the slot. `None` if the slot's value in etcd is unreadable.
    pub node: Option<String>,
    pub episode: Option<String>,
    pub since: Option<String>,
    pub age_ms: Option<u64>,
}

#[derive(Clone, Debug, PartialEq, Serialize)]
pub(crate) struct SwitchView {
    pub by: String,
    pub reason: String,
    pub since: String,
    pub until: Option<String>,
}

#[derive(Clone, Debug, PartialEq, Serialize)]
pub(crate) struct UnlockView {
    node: String,
    episode: String,
    by: String,
    reason: String,
    at: String,
}

impl FleetView {
    pub(crate) async fn read(fleet: &mut Fleet) -> Result<Self, EtcdError> {
        let (mut etcd, _) = fleet.store.probe(fleet.probe_limit).await;
        let shared = fleet.store.exchange(fleet.settings.node.as_str(), None).await?;
        if etcd.up() == 0 {
            // The probe found no member up, yet etcd has just answered a read. The probe must have hit an election or a
            // local stall, so repeat it.
            (etcd, _) = fleet.store.probe(fleet.probe_limit).await;
        }

        let mut nodes = nodes(fleet).await?;
        for node in nodes.iter_mut().filter(|node| node.verified && node.stale && !etcd.raised().is_empty()) {
            node.note = Some("it cannot report while etcd's alarm is raised".to_owned());
        }
        let mut unlocks = fleet.store.unlocks().await?;
        unlocks.sort_by_key(|unlock| std::cmp::Reverse(unlock.at_ms));

        let mut notes: Vec<_> = etcd.problems().iter().map(|(text, advice)| format!("{text}. {advice}")).collect();
        let is_quiet = notes.is_empty();
        notes.extend(etcd.is_restricted.then(|| format!("{RESTRICTED}. {RESTRICTED_ADVICE}")));
        notes.extend(outdated_lists(&nodes));
        if fleet.settings.endpoints.iter().any(|endpoint| endpoint.tls) && !fleet.store.is_confined().await? {
            notes.push("etcd lets this node write any key; run `zeta-bft fleet authorize`".to_owned());
        }

        let now_ms = clock::unix_ms();
        let switch = |switch: &Switch| switch.is_on(now_ms).then(|| SwitchView::of(switch));
        let hold = switch(&shared.hold.switch);
        let breaker = switch(&shared.breaker.switch);

        let enrolled = || nodes.iter().filter(|node| node.enrolled);
        let is_quiet = is_quiet && shared.slots.is_empty() && hold.is_none() && breaker.is_none();
        let status = if enrolled().any(|node| node.health == NodeHealth::Lost.as_str()) {
            NodeHealth::Lost
        } else if is_quiet && enrolled().count() > 0 && enrolled().all(NodeView::is_healthy) {
            NodeHealth::Healthy
        } else {
            NodeHealth::Degraded
        };

        Ok(Self {
            cluster: fleet.settings.cluster.to_string(),
            status,
            nodes,
            slots: shared.slots.iter().map(|held| SlotView::of(held, now_ms)).collect(),
            hold,
            breaker,
            unlocks: unlocks.into_iter().take(UNLOCKS).map(UnlockView::of).collect(),
            notes,
            etcd,
        })
    }

    pub(crate) fn exit_code(&self) -> u8 {
        match self.status {
            NodeHealth::Healthy => 0,
            NodeHealth::Degraded => 1,
            NodeHealth::Lost => 2,
        }
    }

    /// A copy without the ages and the nodes' notes, which can change just because time passes.
    pub(crate) fn without_ages(&self) -> Self {
        let mut view = self.clone();
        view.nodes.iter_mut().for_each(|node| (node.age_ms, node.note) = (None, None));
        view.slots.iter_mut().for_each(|slot| slot.age_ms = None);
        view
    }
}

/// Each node keeps its own copy of the fleet's node list. Returns a warning that names the nodes whose copy is
/// outdated, because they do not know about newly added servers.
fn outdated_lists(nodes: &[NodeView]) -> Option<String> {
    let reporting = || nodes.iter().filter(|node| node.verified && !node.stale);
    let newest = reporting().filter_map(|node| node.list_serial).max().filter(|serial| *serial > 0)?;
    let behind: Vec<_> = reporting().filter(|node| node.list_serial < Some(newest)).map(|node| &node.node).collect();
    let advice = "upgrade zeta-bft there, or run `zeta-bft fleet renew DIR` for the reason";
    (!behind.is_empty()).then(|| format!("the newest node list is not confirmed by {}; {advice}", name_some(behind)))
}

/// Every node that is enrolled or has a status, by name.
pub async fn nodes(fleet: &mut Fleet) -> Result<Vec<NodeView>, EtcdError> {
    let Fleet { settings, enrolment, store, .. } = fleet;
    let mut nodes = BTreeMap::new();
    let add = |name: &str, value: &[u8]| {
        let checked = Status::verify(value, settings.cluster.as_str(), name, enrolment);
        nodes.insert(name.to_owned(), NodeView::of(name, checked, value));
    };
    store.statuses(add).await?;
    for name in enrolment.0.keys() {
        nodes.entry(name.clone()).or_insert_with(|| NodeView {
            node: name.clone(),
            health: "stale",
            enrolled: true,
            stale: true,
            note: Some("it has never reported; run `zeta-bft fleet join` there".to_owned()),
            never_reported: true,
            ..NodeView::default()
        });
    }
    Ok(nodes.into_values().collect())
}

impl NodeView {
    fn of(name: &str, checked: Result<Status, Unverified>, value: &[u8]) -> Self {
        let doubt = checked.as_ref().err().copied();
        let unread = Self {
            node: name.to_owned(),
            health: "unverified",
            enrolled: doubt != Some(Unverified::NotEnrolled),
            verified: doubt.is_none(),
            stale: true,
            note: doubt.map(|doubt| doubt.to_string()),
            ..Self::default()
        };
        let Some(status) = checked.ok().or_else(|| Status::peek(value)) else { return unread };

        let now_ms = clock::unix_ms();
        let stale = status.is_stale(now_ms);
        let (health, note) = match doubt {
            Some(_) => (unread.health, unread.note.clone()),
            None if stale && status.at_ms > now_ms => ("stale", Some("its clock is ahead of this node's".to_owned())),
            None if stale => ("stale", Some(format!("silent; it last reported {}", status.health.as_str()))),
            None => (status.health.as_str(), status.note),
        };

        Self {
            health,
            note,
            stale,
            posts: status.posts,
            k3s: status.k3s,
            mode: Some(status.mode),
            version: Some(status.version),
            last_repair: status.last_repair,
            age_ms: Some(now_ms.saturating_sub(status.at_ms)),
            hold_serial: status.hold_serial,
            list_serial: Status::peek_applied(value).map(|applied| applied.list_serial),
            ..unread
        }
    }

    pub fn is_healthy(&self) -> bool {
        self.health == NodeHealth::Healthy.as_str()
    }
}

impl SlotView {
    fn of(held: &Held, now_ms: u64) -> Self {
        let claim = held.claim();
        let since_ms = claim.as_ref().map(|claim| claim.since_ms);
        let (node, episode) = claim.map(|claim| (claim.node, claim.episode)).unzip();
        let (since, age_ms) = since_ms.map(|since| (rfc3339_ms(since), now_ms.saturating_sub(since))).unzip();
        Self { slot: held.slot.to_string(), group: held.slot.group, node, episode, since, age_ms }
    }
}

impl SwitchView {
    fn of(switch: &Switch) -> Self {
        let since = rfc3339_ms(switch.at_ms);
        let until = switch.until_ms.map(rfc3339_ms);
        Self { by: switch.by.clone(), reason: switch.reason.clone(), since, until }
    }
}

impl UnlockView {
    fn of(Unlock { claim, by, reason, at_ms }: Unlock) -> Self {
        Self { node: claim.node, episode: claim.episode, by, reason, at: rfc3339_ms(at_ms) }
    }
}
