//! Changes a running fleet: adds, retires or replaces a node, or renews the certificates.
//!
//! All checks run before anything is modified. The change is then applied in this order: to etcd's membership, to the
//! directory that `fleet init` wrote, and last to the access rights and the signed node list. Each step can be
//! repeated, so an interrupted change is finished by running it again.
//!
//! A departing node's repair slot (its permission to restart k3s) is freed only with `--unlock`, and only if that node
//! has stopped reporting and has lost its etcd access.

use super::plan::{self, Change, Plan, Steps};
use super::{SetupError, at, bundle, read};
use crate::enrolment::Enrolment;
use crate::etcd::cluster::Member;
use crate::etcd::store::Store;
use crate::etcd::{EtcdError, PROBE_LIMIT};
use crate::identity::trust::Anchor;
use crate::identity::{CA_CERTIFICATE, CLIENT_CERTIFICATE, SIGNED_LIST, STATUS_KEY};
use crate::members::{self, EtcdHealth};
use crate::name_some;
use crate::slot::{Group, Held, Unlock};
use crate::status::Status;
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

pub struct Done {
    pub steps: Steps,
    pub enrolment: Enrolment,
    pub store: Store,
    /// The repair slots of the departed node that were freed.
    pub unlocked: Vec<Held>,
    pub still_held: Vec<Held>,
}

/// Applies `change` to the running fleet. With `unlock`, also frees any repair slot held by the node being removed. The
/// operator must have made sure that this node is powered off.
pub async fn apply(directory: &Path, change: &Change, unlock: bool) -> Result<Done, ChangeError> {
    let _lock = super::lock(directory)?;
    let before = Plan::read(directory)?;
    let mut steps = before.steps(change).map_err(SetupError::Invalid)?;
    let enrolment = bundle::enrolment(directory, &before, steps.departs.as_deref())?;
    bundle::authority(directory, &before)?;

    let mut store = before.admin_store(directory);
    // Wait until etcd answers. If its leader has just failed, the other members must first elect a new one.
    let deadline = clock::deadline(ELECTION_LIMIT);
    while store.probe(PROBE_LIMIT).await.0.up() == 0 && !clock::is_past(deadline) {
        tokio::time::sleep(RETRY_PAUSE).await;
    }
    let (health, listed) = store.probe(PROBE_LIMIT).await;
    if let Some(alarm) = health.raised().first() {
        return Err(refused(alarm.describe(), members::ALARM_ADVICE.as_str()));
    }
    check_directory(directory, &before, &mut store).await?;
    check_members(&before, &steps, &health, &listed)?;
    if servers(&steps.plan).count() > servers(&before).count() {
        check_versions(&mut store, &before).await?;
    }
    let abandoned = match &steps.departs {
        Some(node) => check_departure(&mut store, &before, &enrolment, node, unlock).await?,
        None => Vec::new(),
    };

    let mut staying = before.clone();
    staying.members.retain(|_, host| Some(&*host) != steps.removes_host.as_ref());
    let mut store = staying.admin_store(directory);
    if let Some(host) = &steps.removes_host {
        patiently(async || store.remove_member(&before.peer_url(host)).await).await?;
    }
    if let Some(name) = &steps.adds_member {
        let peer_url = before.peer_url(&steps.plan.members[name]);
        let id = patiently(async || store.add_member(&peer_url).await).await?;
        steps.plan.added.insert(name.clone(), format!("{id:x}"));
    }

    if let Some(node) = &steps.departs {
        // Delete the departing node's signing key, so that a later node of the same name gets a new one. Otherwise the
        // old machine could still sign statuses or release repair slots under that name.
        let key = bundle::directory_of(directory, node).join(STATUS_KEY);
        files::remove(&key).map_err(at(&key))?;
    }
    let enrolment = bundle::write_all(directory, &mut steps.plan)?;
    let signed = Signed::read(directory, &steps.plan)?;
    patiently(async || signed.publish(&steps.plan, &mut store).await).await?;

    let mut unlocked = Vec::new();
    let mut still_held = Vec::new();
    if let Some(node) = &steps.departs {
        patiently(async || store.forget(node).await).await?;
        for held in patiently(async || slots_of(&mut store, node).await).await? {
            let by = "the fleet's administrator".to_owned();
            let reason = format!("{node} was retired");
            let record = held.claim().map(|claim| Unlock { claim, by, reason, at_ms: clock::unix_ms() });
            let freed = abandoned.contains(&held) && store.release(&held, record.as_ref()).await.unwrap_or(false);
            if freed { &mut unlocked } else { &mut still_held }.push(held);
        }
    }
    Ok(Done { steps, enrolment, store, unlocked, still_held })
}

/// Updates the access rights, node list and certificates in etcd to match `directory`, which `zeta-bft fleet init`
/// created. Returns the nodes that lost access.
pub async fn authorize(directory: &Path, plan: &Plan) -> Result<Vec<String>, ChangeError> {
    let mut store = plan.admin_store(directory);
    check_directory(directory, plan, &mut store).await?;
    Ok(Signed::read(directory, plan)?.publish(plan, &mut store).await?)
}

/// The signed node list and the nodes' certificates.
struct Signed {
    /// The signed node list. `None` if an older zeta-bft version wrote the fleet directory.
    list: Option<String>,
    certificates: Vec<(String, String)>,
}

impl Signed {
    fn read(directory: &Path, plan: &Plan) -> Result<Self, SetupError> {
        let file = plan::authority(directory).join(SIGNED_LIST);
        let certificate = |node: &String| {
            Some((node.clone(), read(&bundle::directory_of(directory, node).join(CLIENT_CERTIFICATE)).ok()?))
        };
        let list = (plan.serial > 0).then(|| read(&file)).transpose()?;
        Ok(Self { list, certificates: plan.nodes.keys().filter_map(certificate).collect() })
    }

    async fn publish(&self, plan: &Plan, store: &mut Store) -> Result<Vec<String>, EtcdError> {
        let removed = store.authorize(&plan.nodes.keys().cloned().collect::<Vec<_>>()).await?;
        if let Some(list) = &self.list {
            store.publish(list, &self.certificates).await?;
        }
        Ok(removed)
    }
}

/// Refuses an outdated copy of the fleet directory. Using it would drop nodes added since and bring back retired ones.
async fn check_directory(directory: &Path, plan: &Plan, store: &mut Store) -> Result<(), ChangeError> {
    let anchor = Anchor::read(&plan::authority(directory).join(CA_CERTIFICATE), &plan.cluster);
    let published = store.list().await?.zip(anchor).and_then(|(value, anchor)| anchor.list(&value));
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

fn check_members(before: &Plan, steps: &Steps, health: &EtcdHealth, listed: &[Member]) -> Result<(), ChangeError> {
    let added = steps.adds_member.as_ref().map(|name| &steps.plan.members[name]);
    let changing: Vec<&String> = steps.removes_host.iter().chain(added).collect();
    if changing.is_empty() {
        return Ok(());
    } else if listed.is_empty() {
        return Err(refused("etcd did not list its members in time", "try again"));
    }
    let is_up = |host: &String| health.is_up(&before.client_url(host).to_string());
    if let Some(host) = added.filter(|host| is_up(host)) {
        return Err(refused(
            format!("the etcd member at {host} is healthy"),
            "`zeta-bft fleet` shows which one is down",
        ));
    }
    let is_at = |member: &Member, host: &String| member.has_peer_url(&before.peer_url(host));
    let staying: Vec<_> = listed.iter().filter(|member| !changing.iter().any(|host| is_at(member, host))).collect();
    let up = staying.iter().filter(|member| before.members.values().any(|host| is_at(member, host) && is_up(host)));
    members::check_change(staying.len(), up.count(), added.is_some())
        .map_err(|refusal| refused(refusal, "`zeta-bft fleet` shows each member's health"))
}

fn servers(plan: &Plan) -> impl Iterator<Item = &String> {
    plan.nodes.iter().filter(|(_, group)| **group == Group::Server).map(|(node, _)| node)
}

/// Refuses to add a server while an existing server runs an older zeta-bft. The older version would not know the new
/// server, and might restart its own k3s while the new server is down.
async fn check_versions(store: &mut Store, plan: &Plan) -> Result<(), ChangeError> {
    let mut older = Vec::new();
    let visit = |node: &str, value: &[u8]| {
        if plan.nodes.get(node) == Some(&Group::Server) && Status::peek_applied(value).is_none() {
            older.push(node.to_owned());
        }
    };
    store.statuses(visit).await?;
    if older.is_empty() {
        return Ok(());
    }
    Err(refused(
        format!("an older version runs on {}, which would not count a new server", name_some(&older)),
        "upgrade zeta-bft there first, or retire a server that is gone",
    ))
}

/// Checks that the node may leave the fleet. Returns the repair slots that it still holds. The caller frees them after
/// revoking the node's access to etcd.
async fn check_departure(
    store: &mut Store,
    plan: &Plan,
    enrolment: &Enrolment,
    node: &str,
    unlock: bool,
) -> Result<Vec<Held>, ChangeError> {
    let mut fresh = None;
    let find = |name: &str, value: &[u8]| {
        if name == node {
            let status = Status::verify(value, &plan.cluster, node, enrolment).ok().or_else(|| Status::peek(value));
            fresh = status.filter(|status| !status.is_stale(clock::unix_ms()));
        }
    };
    store.statuses(find).await?;

    let slots = slots_of(store, node).await?;
    if fresh.is_some_and(|status| !slots.is_empty() || status.k3s.is_some_and(|k3s| k3s.restarting)) {
        let hint = "wait until its k3s is healthy, or turn the machine off and pass --unlock";
        return Err(refused(format!("{node} is running and is restarting its k3s"), hint));
    }

    match slots.first().filter(|_| !unlock) {
        None => Ok(slots),
        Some(held) => Err(refused(
            format!("{}, and may only be cut off", untrusted::line(&held.describe(clock::unix_ms()))),
            "make sure that the machine is off, then run this again with --unlock",
        )),
    }
}

async fn slots_of(store: &mut Store, node: &str) -> Result<Vec<Held>, EtcdError> {
    let mut slots = store.exchange(node, None).await?.slots;
    slots.retain(|held| held.claim().is_some_and(|claim| claim.node == node));
    Ok(slots)
}

async fn patiently<T>(mut step: impl AsyncFnMut() -> Result<T, EtcdError>) -> Result<T, ChangeError> {
    let deadline = clock::deadline(RETRY_FOR);
    loop {
        match step().await {
            Err(_) if !clock::is_past(deadline) => tokio::time::sleep(RETRY_PAUSE).await,
            result => return result.map_err(ChangeError::Interrupted),
        }
    }
}
