//! The state of the whole fleet, as `zeta-bft fleet` shows it. `--json` prints these types, so fields may be added but
//! never renamed.

pub mod table;
pub mod trouble;

use crate::abbreviate_names;
use crate::connection::FleetConnection;
use crate::etcd::EtcdError;
use crate::members::{EtcdHealth, RESTRICTED_ADVICE, RESTRICTED_WARNING};
use crate::slot::{HeldSlot, SlotGroup, UnlockRecord};
use crate::status::{FleetNodeStatus, K3sStatus, NodeHealth, PostStaffing, RepairSummary, StatusRejection};
use crate::switch::FleetSwitch;
use serde::Serialize;
use std::collections::BTreeMap;
use zeta_bft_host::clock;
use zeta_bft_host::dates::rfc3339_ms;

/// How many recent uses of `zeta-bft fleet unlock` are shown.
const MAX_UNLOCKS_SHOWN: usize = 5;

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
pub(crate) struct NodeView {
    pub node: String,
    /// `healthy`, `degraded`, `lost`, `stale` or `unverified`.
    pub health: &'static str,
    pub enrolled: bool,
    pub verified: bool,
    pub stale: bool,
    pub posts: Option<PostStaffing>,
    pub k3s: Option<K3sStatus>,
    pub mode: Option<String>,
    pub version: Option<String>,
    pub last_repair: Option<RepairSummary>,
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
    pub group: SlotGroup,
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
    /// Reads the whole fleet's state from etcd, and judges its overall health.
    pub(crate) async fn read(fleet: &mut FleetConnection) -> Result<Self, EtcdError> {
        let (mut etcd, _) = fleet.store.probe_members(fleet.probe_limit).await;
        let shared = fleet.store.publish_and_read(fleet.settings.node.as_str(), None).await?;
        if etcd.up_count() == 0 {
            // The probe found no member up, yet etcd has just answered a read. The probe must have hit an election or a
            // local stall, so repeat it.
            (etcd, _) = fleet.store.probe_members(fleet.probe_limit).await;
        }

        let mut nodes = read_nodes(fleet).await?;
        if !etcd.active_alarms().is_empty() {
            for node in nodes.iter_mut().filter(|node| node.verified && node.stale) {
                node.note = Some("it cannot report while etcd's alarm is raised".to_owned());
            }
        }
        let mut unlocks = fleet.store.read_unlocks().await?;
        unlocks.sort_by_key(|unlock| std::cmp::Reverse(unlock.at_ms));

        let mut notes: Vec<_> =
            etcd.problems_with_advice().iter().map(|(text, advice)| format!("{text}. {advice}")).collect();
        let is_etcd_healthy = notes.is_empty();
        if etcd.is_restricted {
            notes.push(format!("{RESTRICTED_WARNING}. {RESTRICTED_ADVICE}"));
        }
        notes.extend(outdated_lists_warning(&nodes));
        let uses_tls = fleet.settings.endpoints.iter().any(|endpoint| endpoint.uses_tls);
        if uses_tls && !fleet.store.is_access_restricted().await? {
            notes.push("etcd lets this node write any key; run `zeta-bft fleet authorize`".to_owned());
        }

        let now_ms = clock::unix_ms();
        let view_if_on = |switch: &FleetSwitch| switch.is_on(now_ms).then(|| SwitchView::from_switch(switch));
        let hold = view_if_on(&shared.hold.switch);
        let breaker = view_if_on(&shared.breaker.switch);

        let enrolled = || nodes.iter().filter(|node| node.enrolled);
        let is_quiet = is_etcd_healthy && shared.slots.is_empty() && hold.is_none() && breaker.is_none();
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
            slots: shared.slots.iter().map(|held| SlotView::from_held(held, now_ms)).collect(),
            hold,
            breaker,
            unlocks: unlocks.into_iter().take(MAX_UNLOCKS_SHOWN).map(UnlockView::from_record).collect(),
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
        for node in &mut view.nodes {
            node.age_ms = None;
            node.note = None;
        }
        for slot in &mut view.slots {
            slot.age_ms = None;
        }
        view
    }
}

/// A warning that names the nodes whose copy of the fleet's node list is outdated, if there are any. Such nodes do not
/// know about newly added servers.
fn outdated_lists_warning(nodes: &[NodeView]) -> Option<String> {
    let reporting = || nodes.iter().filter(|node| node.verified && !node.stale);
    let newest = reporting().filter_map(|node| node.list_serial).max().filter(|serial| *serial > 0)?;
    let behind: Vec<_> = reporting().filter(|node| node.list_serial < Some(newest)).map(|node| &node.node).collect();
    if behind.is_empty() {
        return None;
    }

    let advice = "upgrade zeta-bft there, or run `zeta-bft fleet renew DIR` for the reason";
    Some(format!("the newest node list is not confirmed by {}; {advice}", abbreviate_names(behind)))
}

/// Reads the view of every node that is enrolled or has a status in etcd, sorted by name.
pub(crate) async fn read_nodes(fleet: &mut FleetConnection) -> Result<Vec<NodeView>, EtcdError> {
    let FleetConnection { settings, enrolment, store, .. } = fleet;
    let mut nodes = BTreeMap::new();
    let add = |name: &str, value: &[u8]| {
        let checked = FleetNodeStatus::verify(value, settings.cluster.as_str(), name, enrolment);
        nodes.insert(name.to_owned(), NodeView::from_status(name, checked, value));
    };
    store.for_each_status(add).await?;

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
    /// Builds a node's view from its stored status `value`. `checked` is the result of verifying that value. If it was
    /// rejected, its content is still shown, but marked as unverified.
    fn from_status(name: &str, checked: Result<FleetNodeStatus, StatusRejection>, value: &[u8]) -> Self {
        let rejection = checked.as_ref().err().copied();
        let base = Self {
            node: name.to_owned(),
            health: "unverified",
            enrolled: rejection != Some(StatusRejection::NotEnrolled),
            verified: rejection.is_none(),
            stale: true,
            note: rejection.map(|rejection| rejection.to_string()),
            ..Self::default()
        };
        let Some(status) = checked.ok().or_else(|| FleetNodeStatus::parse_unverified(value)) else { return base };

        let now_ms = clock::unix_ms();
        let stale = status.is_stale(now_ms);
        let (health, note) = match rejection {
            Some(_) => (base.health, base.note.clone()),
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
            list_serial: FleetNodeStatus::parse_applied_unverified(value).map(|applied| applied.list_serial),
            ..base
        }
    }

    pub fn is_healthy(&self) -> bool {
        self.health == NodeHealth::Healthy.as_str()
    }
}

impl SlotView {
    fn from_held(held: &HeldSlot, now_ms: u64) -> Self {
        let claim = held.parse_claim();
        let since_ms = claim.as_ref().map(|claim| claim.since_ms);
        Self {
            slot: held.slot.to_string(),
            group: held.slot.group,
            node: claim.as_ref().map(|claim| claim.node.clone()),
            episode: claim.map(|claim| claim.episode),
            since: since_ms.map(rfc3339_ms),
            age_ms: since_ms.map(|since_ms| now_ms.saturating_sub(since_ms)),
        }
    }
}

impl SwitchView {
    fn from_switch(switch: &FleetSwitch) -> Self {
        let since = rfc3339_ms(switch.at_ms);
        let until = switch.until_ms.map(rfc3339_ms);
        Self { by: switch.by.clone(), reason: switch.reason.clone(), since, until }
    }
}

impl UnlockView {
    fn from_record(UnlockRecord { claim, by, reason, at_ms }: UnlockRecord) -> Self {
        Self { node: claim.node, episode: claim.episode, by, reason, at: rfc3339_ms(at_ms) }
    }
}
