//! Changes a running fleet: adds, retires or replaces a node, or renews the certificates.
//!
//! All checks run before anything is modified. The change is then applied in this order: to etcd's membership, to the
//! directory that `fleet init` wrote, and last to the access rights and the signed node list. Each step can be
//! repeated, so an interrupted change is finished by running it again.
//!
//! A departing node's repair slot (its permission to restart k3s) is freed only with `--unlock`, and only if that node
//! has stopped reporting and has lost its etcd access.

use super::plan::{self, ChangeSteps, FleetChange, FleetPlan};
use super::{SetupError, bundle, file_error, read_file};
use crate::enrolment::Enrolment;
use crate::etcd::cluster::Member;
use crate::etcd::store::FleetStore;
use crate::etcd::{EtcdError, PROBE_LIMIT};
use crate::identity::trust::TrustAnchor;
use crate::identity::{CA_CERTIFICATE, CLIENT_CERTIFICATE, SIGNED_LIST, STATUS_KEY};
use crate::members::{self, EtcdHealth};
use crate::slot::{HeldSlot, UnlockRecord};
use crate::status::FleetNodeStatus;
use std::path::Path;
use std::time::Duration;
use zeta_bft_host::{clock, files};
use zeta_bft_untrusted as untrusted;

const ELECTION_LIMIT: Duration = Duration::from_secs(15);
/// How long a failed step is retried. Retries are needed because etcd refuses a change of membership during an
/// election, and until its members have been connected for 5 s.
const RETRY_FOR: Duration = Duration::from_secs(30);
const RETRY_PAUSE: Duration = Duration::from_secs(1);

#[derive(Debug, thiserror::Error)]
pub enum ChangeError {
    #[error(transparent)]
    Setup(#[from] SetupError),
    #[error(transparent)]
    Etcd(#[from] EtcdError),
    #[error("{problem}; nothing was changed")]
    Refused { problem: String, hint: String },
    #[error("the change is not complete: {0}")]
    Interrupted(EtcdError),
}

fn refused(problem: impl ToString, hint: impl Into<String>) -> ChangeError {
    ChangeError::Refused { problem: problem.to_string(), hint: hint.into() }
}

/// The result of a change that was applied to the fleet.
pub struct AppliedChange {
    pub steps: ChangeSteps,
    pub enrolment: Enrolment,
    pub store: FleetStore,
    /// The repair slots of the departed node that were freed.
    pub freed_slots: Vec<HeldSlot>,
    pub still_held_slots: Vec<HeldSlot>,
}

/// Applies `change` to the running fleet. With `unlock`, also frees any repair slot held by the node being removed. The
/// operator must have made sure that this node is powered off.
pub async fn apply(directory: &Path, change: &FleetChange, unlock: bool) -> Result<AppliedChange, ChangeError> {
    let _lock = super::lock_directory(directory)?;
    let before = FleetPlan::read(directory)?;
    let mut steps = before.steps_for(change).map_err(SetupError::Invalid)?;
    let enrolment = bundle::read_enrolment(directory, &before, steps.departing_node.as_deref())?;
    bundle::open_authority(directory, &before)?;

    let mut store = before.admin_store(directory);
    // Wait until etcd answers. If its leader has just failed, the other members must first elect a new one.
    let deadline = clock::deadline(ELECTION_LIMIT);
    while store.probe_members(PROBE_LIMIT).await.0.up_count() == 0 && !clock::is_past(deadline) {
        tokio::time::sleep(RETRY_PAUSE).await;
    }

    let (health, listed) = store.probe_members(PROBE_LIMIT).await;
    if let Some(alarm) = health.active_alarms().first() {
        return Err(refused(alarm.describe(), members::ALARM_ADVICE.as_str()));
    }
    check_directory_is_current(directory, &before, &mut store).await?;
    check_member_change(&before, &steps, &health, &listed)?;
    let abandoned_slots = match &steps.departing_node {
        Some(node) => check_departure(&mut store, &before, &enrolment, node, unlock).await?,
        None => Vec::new(),
    };

    // From here on, talk only to the etcd members that stay.
    let mut staying = before.clone();
    staying.members.retain(|_, host| Some(&*host) != steps.removed_member_host.as_ref());
    let mut store = staying.admin_store(directory);
    if let Some(host) = &steps.removed_member_host {
        with_retries(async || store.remove_member(&before.peer_url(host)).await).await?;
    }
    if let Some(name) = &steps.added_member {
        let peer_url = before.peer_url(&steps.plan.members[name]);
        let id = with_retries(async || store.add_member(&peer_url).await).await?;
        steps.plan.added.insert(name.clone(), format!("{id:x}"));
    }

    if let Some(node) = &steps.departing_node {
        // Delete the departing node's signing key, so that a later node of the same name gets a new one. Otherwise the
        // old machine could still sign statuses or release repair slots under that name.
        let key = bundle::bundle_directory(directory, node).join(STATUS_KEY);
        files::remove(&key).map_err(file_error(&key))?;
    }
    let enrolment = bundle::write_fleet_directory(directory, &mut steps.plan)?;
    let publication = NodeListPublication::read(directory, &steps.plan)?;
    with_retries(async || publication.publish(&steps.plan, &mut store).await).await?;

    let mut unlocked = Vec::new();
    let mut still_held = Vec::new();
    if let Some(node) = &steps.departing_node {
        with_retries(async || store.delete_status(node).await).await?;
        for held in with_retries(async || slots_held_by(&mut store, node).await).await? {
            let by = "the fleet's administrator".to_owned();
            let reason = format!("{node} was retired");
            let record = held.parse_claim().map(|claim| UnlockRecord { claim, by, reason, at_ms: clock::unix_ms() });
            let freed =
                abandoned_slots.contains(&held) && store.release_slot(&held, record.as_ref()).await.unwrap_or(false);
            if freed {
                unlocked.push(held);
            } else {
                still_held.push(held);
            }
        }
    }
    Ok(AppliedChange { steps, enrolment, store, freed_slots: unlocked, still_held_slots: still_held })
}

/// Updates the access rights, node list and certificates in etcd to match `directory`, which `zeta-bft fleet init`
/// created. Returns the nodes that lost access.
pub async fn authorize(directory: &Path, plan: &FleetPlan) -> Result<Vec<String>, ChangeError> {
    let mut store = plan.admin_store(directory);
    check_directory_is_current(directory, plan, &mut store).await?;
    Ok(NodeListPublication::read(directory, plan)?.publish(plan, &mut store).await?)
}

/// The signed node list and the nodes' certificates, as read from the fleet directory to be published in etcd.
struct NodeListPublication {
    /// The signed node list. `None` if an older zeta-bft version wrote the fleet directory.
    list: Option<String>,
    certificates: Vec<(String, String)>,
}

impl NodeListPublication {
    fn read(directory: &Path, plan: &FleetPlan) -> Result<Self, SetupError> {
        let file = plan::authority_directory(directory).join(SIGNED_LIST);
        let list = if plan.serial > 0 { Some(read_file(&file)?) } else { None };

        let mut certificates = Vec::new();
        for node in plan.nodes.keys() {
            if let Ok(certificate) = read_file(&bundle::bundle_directory(directory, node).join(CLIENT_CERTIFICATE)) {
                certificates.push((node.clone(), certificate));
            }
        }
        Ok(Self { list, certificates })
    }

    /// Gives exactly the plan's nodes access to etcd, and writes the list and the certificates there. Returns the nodes
    /// that lost access.
    async fn publish(&self, plan: &FleetPlan, store: &mut FleetStore) -> Result<Vec<String>, EtcdError> {
        let removed = store.authorize(&plan.nodes.keys().cloned().collect::<Vec<_>>()).await?;
        if let Some(list) = &self.list {
            store.publish_node_list(list, &self.certificates).await?;
        }
        Ok(removed)
    }
}

/// Refuses an outdated copy of the fleet directory. Using it would drop nodes added since and bring back retired ones.
async fn check_directory_is_current(
    directory: &Path,
    plan: &FleetPlan,
    store: &mut FleetStore,
) -> Result<(), ChangeError> {
    let anchor = TrustAnchor::read(&plan::authority_directory(directory).join(CA_CERTIFICATE), &plan.cluster);
    let signed_list = store.read_node_list().await?;
    let published = signed_list.zip(anchor).and_then(|(value, anchor)| anchor.verify_list(&value));
    if published.is_none_or(|list| list.serial <= plan.serial) {
        return Ok(());
    }

    let shown = directory.display();
    Err(refused(
        format!("the fleet was changed from a newer copy of {shown}"),
        format!(
            "use that copy; if it is lost, `zeta-bft fleet init {shown}` makes this one, with its nodes, the newest"
        ),
    ))
}

/// Refuses a change of etcd's members that would endanger the quorum, or that would replace a healthy member.
fn check_member_change(
    before: &FleetPlan,
    steps: &ChangeSteps,
    health: &EtcdHealth,
    listed: &[Member],
) -> Result<(), ChangeError> {
    let added_host = steps.added_member.as_ref().map(|name| &steps.plan.members[name]);
    let changing_hosts: Vec<&String> = steps.removed_member_host.iter().chain(added_host).collect();
    if changing_hosts.is_empty() {
        return Ok(());
    }
    if listed.is_empty() {
        return Err(refused("etcd did not list its members in time", "try again"));
    }

    let is_up = |host: &String| health.is_up(&before.client_url(host).to_string());
    if let Some(host) = added_host.filter(|host| is_up(host)) {
        return Err(refused(
            format!("the etcd member at {host} is healthy"),
            "`zeta-bft fleet` shows which one is down",
        ));
    }

    let is_at = |member: &Member, host: &String| member.has_peer_url(&before.peer_url(host));
    let is_changing = |member: &Member| changing_hosts.iter().any(|host| is_at(member, host));
    let is_member_up = |member: &Member| before.members.values().any(|host| is_at(member, host) && is_up(host));
    let staying: Vec<_> = listed.iter().filter(|member| !is_changing(member)).collect();
    let staying_up = staying.iter().filter(|member| is_member_up(member)).count();
    members::check_quorum_after_change(staying.len(), staying_up, added_host.is_some())
        .map_err(|refusal| refused(refusal, "`zeta-bft fleet` shows each member's health"))
}

/// Checks that the node may leave the fleet. Returns the repair slots that it still holds. The caller frees them after
/// revoking the node's access to etcd.
async fn check_departure(
    store: &mut FleetStore,
    plan: &FleetPlan,
    enrolment: &Enrolment,
    node: &str,
    unlock: bool,
) -> Result<Vec<HeldSlot>, ChangeError> {
    let mut fresh_status = None;
    let find = |name: &str, value: &[u8]| {
        if name == node {
            let status = FleetNodeStatus::verify(value, &plan.cluster, node, enrolment)
                .ok()
                .or_else(|| FleetNodeStatus::parse_unverified(value));
            fresh_status = status.filter(|status| !status.is_stale(clock::unix_ms()));
        }
    };
    store.for_each_status(find).await?;

    let slots = slots_held_by(store, node).await?;
    if let Some(status) = fresh_status
        && (!slots.is_empty() || status.k3s.is_some_and(|k3s| k3s.restarting))
    {
        let hint = "wait until its k3s is healthy, or turn the machine off and pass --unlock";
        return Err(refused(format!("{node} is running and is restarting its k3s"), hint));
    }

    if !unlock && let Some(held) = slots.first() {
        return Err(refused(
            format!("{}, and may only be cut off", untrusted::safe_line(&held.describe(clock::unix_ms()))),
            "make sure that the machine is off, then run this again with --unlock",
        ));
    }
    Ok(slots)
}

async fn slots_held_by(store: &mut FleetStore, node: &str) -> Result<Vec<HeldSlot>, EtcdError> {
    let mut slots = store.publish_and_read(node, None).await?.slots;
    slots.retain(|held| held.parse_claim().is_some_and(|claim| claim.node == node));
    Ok(slots)
}

/// Runs `step` until it succeeds, or until [`RETRY_FOR`] has passed.
async fn with_retries<T>(mut step: impl AsyncFnMut() -> Result<T, EtcdError>) -> Result<T, ChangeError> {
    let deadline = clock::deadline(RETRY_FOR);
    loop {
        match step().await {
            Err(_) if !clock::is_past(deadline) => tokio::time::sleep(RETRY_PAUSE).await,
            result => return result.map_err(ChangeError::Interrupted),
        }
    }
}
