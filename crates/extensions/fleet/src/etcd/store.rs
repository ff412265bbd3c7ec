//! The fleet's data in etcd. A *monitor* is a node that pages for the whole fleet. Values are JSON, below
//! `/zeta-bft/CLUSTER/`:
//!
//! | key | value | read by |
//! |---|---|---|
//! | `status/NODE` | signed [`Status`] | monitors, a node about to restart, `zeta-bft fleet` |
//! | `shared/hold`, `shared/breaker` | [`Switch`] | every node, at every poll |
//! | `shared/slots/GROUP/N` | [`Claim`] | every node, at every poll |
//! | `records/unlocked/NODE` | [`Unlock`] | that node |
//! | `records/acknowledged` | [`Failures`] | any node that reads the statuses |
//! | `authority/nodes` | signed [`NodeList`](crate::list::NodeList) | every node, after a change |
//! | `authority/certificates/NODE` | a client certificate in PEM | that node, after a change |

use super::api::{Compare, KeyValue, TxnResponse};
use super::client::{Client, delete, end_of, get, has_revision, has_value, put, range, stat};
use super::connect::EtcdError;
use crate::breaker::Failures;
use crate::enrolment::Enrolment;
use crate::slot::{Claim, Held, SlotId, Unlock};
use crate::status::Status;
use crate::survey::Survey;
use crate::switch::Switch;
use zeta_bft_host::clock;

/// The most node statuses fetched in one read. This bounds the memory needed to scan a large fleet.
const PAGE: i64 = 128;
/// Writes per transaction. etcd's default limit is 128.
const PUTS: usize = 64;
const LIST: &str = "authority/nodes";

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum SwitchName {
    Hold,
    Breaker,
}

/// A fleet-wide switch (the operator's hold or the circuit breaker) with its etcd revision. A switch that was never set
/// is off and has revision 0.
#[derive(Clone, Debug, Default)]
pub struct Stored {
    pub switch: Switch,
    revision: i64,
}

/// A snapshot of the etcd keys under `shared/`: the fleet hold, the circuit breaker and the repair slots.
#[derive(Clone, Debug, Default)]
pub struct Shared {
    pub revision: i64,
    pub hold: Stored,
    pub breaker: Stored,
    pub slots: Vec<Held>,
    /// The record of the last time that `zeta-bft fleet unlock` freed this node's repair slot by force.
    pub unlock: Option<Unlock>,
    /// The etcd revision at which the node list or this node's certificate ([`Updates`]) last changed; 0 if neither
    /// exists.
    pub updated: i64,
}

/// The node list and certificate published for one node, not yet verified.
#[derive(Debug, Default)]
pub struct Updates {
    pub list: Option<Vec<u8>>,
    pub certificate: Option<Vec<u8>>,
}

#[derive(Debug)]
pub struct Store {
    pub(super) client: Client,
    cluster: String,
}

impl Store {
    pub fn new(client: Client, cluster: &str) -> Self {
        Self { client, cluster: cluster.to_owned() }
    }

    pub(super) fn key(&self, path: &str) -> String {
        format!("/zeta-bft/{}/{path}", self.cluster)
    }

    fn slot_key(&self, slot: SlotId) -> String {
        self.key(&format!("shared/slots/{slot}"))
    }

    fn certificate_key(&self, node: &str) -> String {
        self.key(&format!("authority/certificates/{node}"))
    }

    fn switch_key(&self, name: SwitchName) -> String {
        self.key(if name == SwitchName::Hold { "shared/hold" } else { "shared/breaker" })
    }

    /// Reads the shared state, and in the same transaction publishes the node's `status` if one is given.
    pub async fn exchange(&mut self, node: &str, status: Option<Vec<u8>>) -> Result<Shared, EtcdError> {
        let prefix = self.key("shared/");
        let unlocked = self.key(&format!("records/unlocked/{node}"));
        let mut ops = vec![range(prefix.clone().into(), end_of(&prefix), 0), get(&unlocked)];
        ops.extend([stat(&self.key(LIST)), stat(&self.certificate_key(node))]);
        ops.extend(status.map(|status| put(&self.key(&format!("status/{node}")), status)));
        let response = self.client.run(ops).await?;
        let mut shared = Shared { revision: response.header.map_or(0, |header| header.revision), ..Shared::default() };
        for KeyValue { key, mod_revision: revision, value } in entries(response) {
            let key = String::from_utf8_lossy(&key);
            match key.strip_prefix(&prefix) {
                Some("hold") => shared.hold = Stored { switch: Switch::parse(&value), revision },
                Some("breaker") => shared.breaker = Stored { switch: Switch::parse(&value), revision },
                Some(other) => {
                    let slot = other.strip_prefix("slots/").and_then(SlotId::parse);
                    shared.slots.extend(slot.map(|slot| Held { slot, revision, value }));
                }
                None if key == unlocked => shared.unlock = serde_json::from_slice(&value).ok(),
                None => shared.updated = shared.updated.max(revision),
            }
        }
        Ok(shared)
    }

    pub async fn updates(&mut self, node: &str) -> Result<Updates, EtcdError> {
        let list = self.key(LIST);
        let mut updates = Updates::default();
        let ops = vec![get(&list), get(&self.certificate_key(node))];
        for entry in entries(self.client.run(ops).await?) {
            let field = if entry.key == list.as_bytes() { &mut updates.list } else { &mut updates.certificate };
            *field = Some(entry.value);
        }
        Ok(updates)
    }

    /// Reads the signed node list without verifying the signature.
    pub async fn list(&mut self) -> Result<Option<Vec<u8>>, EtcdError> {
        let response = self.client.run(vec![get(&self.key(LIST))]).await?;
        Ok(entries(response).next().map(|entry| entry.value))
    }

    /// Writes the nodes' certificates to etcd, and then the fleet's node list. The list goes last, so that a node that
    /// sees the new list also sees its new certificate.
    pub async fn publish(&mut self, list: &str, certificates: &[(String, String)]) -> Result<(), EtcdError> {
        for some in certificates.chunks(PUTS) {
            let ops = some.iter().map(|(node, pem)| put(&self.certificate_key(node), pem.clone().into())).collect();
            self.client.run(ops).await?;
        }
        self.client.run(vec![put(&self.key(LIST), list.into())]).await.map(drop)
    }

    /// Deletes the status of a node that has left the fleet.
    pub async fn forget(&mut self, node: &str) -> Result<(), EtcdError> {
        self.client.run(vec![delete(&self.key(&format!("status/{node}")))]).await.map(drop)
    }

    /// Takes a repair slot, the fleet's permission to restart k3s. Returns `false` if the slot, the fleet-wide hold or
    /// the circuit breaker has changed in etcd since `seen` was read.
    pub async fn take(
        &mut self,
        slot: SlotId,
        replaces: Option<&Held>,
        claim: &Claim,
        seen: &Shared,
    ) -> Result<bool, EtcdError> {
        let key = self.slot_key(slot);
        let mut unchanged = replaces.map_or_else(|| vec![has_revision(&key, 0)], |held| self.unchanged(held));
        unchanged.push(has_revision(&self.switch_key(SwitchName::Hold), seen.hold.revision));
        unchanged.push(has_revision(&self.switch_key(SwitchName::Breaker), seen.breaker.revision));
        self.client.swap(unchanged, vec![put(&key, json(claim))]).await
    }

    /// Frees a repair slot, unless its etcd entry has changed since `held` was read. For `zeta-bft fleet unlock`, the
    /// same transaction stores `unlock`, which tells the former holder not to take the slot again.
    pub async fn release(&mut self, held: &Held, unlock: Option<&Unlock>) -> Result<bool, EtcdError> {
        let mut ops = vec![delete(&self.slot_key(held.slot))];
        ops.extend(
            unlock.map(|unlock| put(&self.key(&format!("records/unlocked/{}", unlock.claim.node)), json(unlock))),
        );
        self.client.swap(self.unchanged(held), ops).await
    }

    fn unchanged(&self, held: &Held) -> Vec<Compare> {
        let key = self.slot_key(held.slot);
        vec![has_revision(&key, held.revision), has_value(&key, held.value.clone())]
    }

    /// Writes a fleet-wide switch (the hold or the circuit breaker). Returns false, and writes nothing, if it has
    /// changed since it was read as `seen`. The same transaction stores `acknowledged`: the node failures that must no
    /// longer trip the breaker.
    pub async fn set(
        &mut self,
        name: SwitchName,
        seen: &Stored,
        switch: &Switch,
        acknowledged: Option<&Failures>,
    ) -> Result<bool, EtcdError> {
        let key = self.switch_key(name);
        let mut ops = vec![put(&key, json(switch))];
        ops.extend(acknowledged.map(|failures| put(&self.key("records/acknowledged"), json(failures))));
        self.client.swap(vec![has_revision(&key, seen.revision)], ops).await
    }

    /// The k3s failures that the operator acknowledged with the latest `fleet resume`.
    pub async fn acknowledged(&mut self) -> Result<Failures, EtcdError> {
        let response = self.client.run(vec![get(&self.key("records/acknowledged"))]).await?;
        Ok(entries(response).find_map(|entry| serde_json::from_slice(&entry.value).ok()).unwrap_or_default())
    }

    /// The latest `fleet unlock` record of each node. The operator runs that command to free a node's repair slot (its
    /// turn to restart k3s).
    pub async fn unlocks(&mut self) -> Result<Vec<Unlock>, EtcdError> {
        let mut unlocks = Vec::new();
        self.scan("records/unlocked/", |_, value| unlocks.extend(serde_json::from_slice::<Unlock>(value).ok())).await?;
        Ok(unlocks)
    }

    /// Calls `visit` for each node status in etcd, with the node's name and the status's bytes. Signatures are not
    /// verified.
    pub(crate) async fn statuses(&mut self, visit: impl FnMut(&str, &[u8])) -> Result<(), EtcdError> {
        self.scan("status/", visit).await
    }

    /// Reads all node statuses and summarises those with a valid signature.
    pub async fn survey(&mut self, enrolment: &Enrolment) -> Result<Survey, EtcdError> {
        let mut survey = Survey::new(enrolment);
        let cluster = self.cluster.clone();
        let add = |node: &str, value: &[u8]| {
            survey.unreported.remove(node);
            if let Ok(status) = Status::verify(value, &cluster, node, enrolment) {
                survey.add(&status, clock::unix_ms());
            }
        };
        self.statuses(add).await?;
        Ok(survey)
    }

    async fn scan(&mut self, path: &str, mut visit: impl FnMut(&str, &[u8])) -> Result<(), EtcdError> {
        let prefix = self.key(path);
        let mut from = prefix.clone().into_bytes();
        loop {
            let response = self.client.run(vec![range(from, end_of(&prefix), PAGE)]).await?;
            let page = response.responses.into_iter().find_map(|response| response.range).unwrap_or_default();
            for entry in &page.kvs {
                visit(&String::from_utf8_lossy(entry.key.get(prefix.len()..).unwrap_or_default()), &entry.value);
            }
            match page.kvs.last().filter(|_| page.more) {
                Some(last) => from = [&last.key[..], &[0]].concat(),
                None => return Ok(()),
            }
        }
    }
}

fn entries(response: TxnResponse) -> impl Iterator<Item = KeyValue> {
    response.responses.into_iter().filter_map(|response| response.range).flat_map(|range| range.kvs)
}

fn json(value: &impl serde::Serialize) -> Vec<u8> {
    serde_json::to_vec(value).expect("fleet records have a JSON form")
}
