//! The fleet's data in etcd. A *monitor* is a node that pages for the whole fleet. Values are JSON, below
//! `/zeta-bft/CLUSTER/`:
//!
//! | key | value | read by |
//! |---|---|---|
//! | `status/NODE` | signed [`FleetNodeStatus`] | monitors, a node about to restart, `zeta-bft fleet` |
//! | `shared/hold`, `shared/breaker` | [`FleetSwitch`] | every node, at every poll |
//! | `shared/slots/GROUP/N` | [`SlotClaim`] | every node, at every poll |
//! | `records/unlocked/NODE` | [`UnlockRecord`] | that node |
//! | `records/acknowledged` | [`FailingNodes`] | any node that reads the statuses |
//! | `authority/nodes` | signed [`NodeList`](crate::list::NodeList) | every node, after a change |
//! | `authority/certificates/NODE` | a client certificate in PEM | that node, after a change |

use super::api::{Compare, KeyValue, TxnResponse};
use super::client::{EtcdClient, delete, get, if_revision_is, if_value_is, prefix_end, put, range, read_revision_op};
use super::connect::EtcdError;
use crate::breaker::FailingNodes;
use crate::enrolment::Enrolment;
use crate::slot::{HeldSlot, SlotClaim, SlotId, UnlockRecord};
use crate::status::FleetNodeStatus;
use crate::survey::FleetSurvey;
use crate::switch::FleetSwitch;
use zeta_bft_host::clock;

/// The most node statuses fetched in one read. This bounds the memory needed to scan a large fleet.
const SCAN_PAGE_SIZE: i64 = 128;
/// Writes per transaction. etcd's default limit is 128.
const PUTS_PER_TRANSACTION: usize = 64;
const NODE_LIST_PATH: &str = "authority/nodes";

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum SwitchName {
    Hold,
    Breaker,
}

/// A fleet-wide switch (the operator's hold or the circuit breaker) with its etcd revision. A switch that was never set
/// is off and has revision 0.
#[derive(Clone, Debug, Default)]
pub struct StoredSwitch {
    pub switch: FleetSwitch,
    revision: i64,
}

/// A snapshot of the etcd keys under `shared/`: the fleet hold, the circuit breaker and the repair slots.
#[derive(Clone, Debug, Default)]
pub struct SharedFleetState {
    pub revision: i64,
    pub hold: StoredSwitch,
    pub breaker: StoredSwitch,
    pub slots: Vec<HeldSlot>,
    /// The record of the last time that `zeta-bft fleet unlock` freed this node's repair slot by force.
    pub last_unlock: Option<UnlockRecord>,
    /// The etcd revision at which the node list or this node's certificate ([`PublishedUpdates`]) last changed; 0 if
    /// neither exists.
    pub update_revision: i64,
}

/// The node list and certificate published for one node, not yet verified.
#[derive(Debug, Default)]
pub(crate) struct PublishedUpdates {
    pub list: Option<Vec<u8>>,
    pub certificate: Option<Vec<u8>>,
}

#[derive(Debug)]
pub struct FleetStore {
    pub(super) client: EtcdClient,
    cluster: String,
}

impl FleetStore {
    pub fn new(client: EtcdClient, cluster: &str) -> Self {
        Self { client, cluster: cluster.to_owned() }
    }

    pub(super) fn full_key(&self, path: &str) -> String {
        format!("/zeta-bft/{}/{path}", self.cluster)
    }

    fn slot_key(&self, slot: SlotId) -> String {
        self.full_key(&format!("shared/slots/{slot}"))
    }

    fn certificate_key(&self, node: &str) -> String {
        self.full_key(&format!("authority/certificates/{node}"))
    }

    fn switch_key(&self, name: SwitchName) -> String {
        self.full_key(if name == SwitchName::Hold { "shared/hold" } else { "shared/breaker" })
    }

    /// Reads the shared state, and in the same transaction publishes the node's `status` if one is given.
    pub async fn publish_and_read(
        &mut self,
        node: &str,
        status: Option<Vec<u8>>,
    ) -> Result<SharedFleetState, EtcdError> {
        let prefix = self.full_key("shared/");
        let unlock_key = self.full_key(&format!("records/unlocked/{node}"));
        let mut ops = vec![range(prefix.clone().into(), prefix_end(&prefix), 0), get(&unlock_key)];
        ops.extend([read_revision_op(&self.full_key(NODE_LIST_PATH)), read_revision_op(&self.certificate_key(node))]);
        if let Some(status) = status {
            ops.push(put(&self.full_key(&format!("status/{node}")), status));
        }
        let response = self.client.run_transaction(ops).await?;

        let mut shared = SharedFleetState {
            revision: response.header.map_or(0, |header| header.revision),
            ..SharedFleetState::default()
        };
        for KeyValue { key, mod_revision: revision, value } in entries(response) {
            let key = String::from_utf8_lossy(&key);
            match key.strip_prefix(&prefix) {
                Some("hold") => shared.hold = StoredSwitch { switch: FleetSwitch::parse(&value), revision },
                Some("breaker") => shared.breaker = StoredSwitch { switch: FleetSwitch::parse(&value), revision },
                Some(other) => {
                    if let Some(slot) = other.strip_prefix("slots/").and_then(SlotId::parse) {
                        shared.slots.push(HeldSlot { slot, revision, value });
                    }
                }
                None if key == unlock_key => shared.last_unlock = serde_json::from_slice(&value).ok(),
                // The remaining keys are the node list and this node's certificate.
                None => shared.update_revision = shared.update_revision.max(revision),
            }
        }
        Ok(shared)
    }

    /// Reads the signed node list and `node`'s client certificate, without verifying them.
    pub(crate) async fn read_updates(&mut self, node: &str) -> Result<PublishedUpdates, EtcdError> {
        let list = self.full_key(NODE_LIST_PATH);
        let mut updates = PublishedUpdates::default();
        let ops = vec![get(&list), get(&self.certificate_key(node))];
        for entry in entries(self.client.run_transaction(ops).await?) {
            let field = if entry.key == list.as_bytes() { &mut updates.list } else { &mut updates.certificate };
            *field = Some(entry.value);
        }
        Ok(updates)
    }

    /// Reads the signed node list without verifying the signature.
    pub(crate) async fn read_node_list(&mut self) -> Result<Option<Vec<u8>>, EtcdError> {
        let response = self.client.run_transaction(vec![get(&self.full_key(NODE_LIST_PATH))]).await?;
        Ok(entries(response).next().map(|entry| entry.value))
    }

    /// Writes the nodes' certificates to etcd, and then the fleet's node list. The list goes last, so that a node that
    /// sees the new list also sees its new certificate.
    pub(crate) async fn publish_node_list(
        &mut self,
        list: &str,
        certificates: &[(String, String)],
    ) -> Result<(), EtcdError> {
        for chunk in certificates.chunks(PUTS_PER_TRANSACTION) {
            let ops = chunk.iter().map(|(node, pem)| put(&self.certificate_key(node), pem.clone().into())).collect();
            self.client.run_transaction(ops).await?;
        }
        self.client.run_transaction(vec![put(&self.full_key(NODE_LIST_PATH), list.into())]).await.map(drop)
    }

    /// Deletes the status of a node that has left the fleet.
    pub(crate) async fn delete_status(&mut self, node: &str) -> Result<(), EtcdError> {
        self.client.run_transaction(vec![delete(&self.full_key(&format!("status/{node}")))]).await.map(drop)
    }

    /// Takes a repair slot, the fleet's permission to restart k3s. Returns `false` if the slot, the fleet-wide hold or
    /// the circuit breaker has changed in etcd since `seen` was read. `replaces` is the slot's expected content, or
    /// `None` if the slot must be free.
    pub(crate) async fn take_slot(
        &mut self,
        slot: SlotId,
        replaces: Option<&HeldSlot>,
        claim: &SlotClaim,
        seen: &SharedFleetState,
    ) -> Result<bool, EtcdError> {
        let key = self.slot_key(slot);
        let mut unchanged = match replaces {
            Some(held) => self.if_slot_unchanged(held),
            None => vec![if_revision_is(&key, 0)],
        };
        unchanged.push(if_revision_is(&self.switch_key(SwitchName::Hold), seen.hold.revision));
        unchanged.push(if_revision_is(&self.switch_key(SwitchName::Breaker), seen.breaker.revision));
        self.client.compare_and_swap(unchanged, vec![put(&key, to_json(claim))]).await
    }

    /// Frees a repair slot, unless its etcd entry has changed since `held` was read. For `zeta-bft fleet unlock`, the
    /// same transaction stores `unlock`, which tells the former holder not to take the slot again.
    pub(crate) async fn release_slot(
        &mut self,
        held: &HeldSlot,
        unlock: Option<&UnlockRecord>,
    ) -> Result<bool, EtcdError> {
        let mut ops = vec![delete(&self.slot_key(held.slot))];
        if let Some(unlock) = unlock {
            ops.push(put(&self.full_key(&format!("records/unlocked/{}", unlock.claim.node)), to_json(unlock)));
        }
        self.client.compare_and_swap(self.if_slot_unchanged(held), ops).await
    }

    /// The transaction conditions that hold while the slot's entry in etcd is still `held`.
    fn if_slot_unchanged(&self, held: &HeldSlot) -> Vec<Compare> {
        let key = self.slot_key(held.slot);
        vec![if_revision_is(&key, held.revision), if_value_is(&key, held.value.clone())]
    }

    /// Writes a fleet-wide switch (the hold or the circuit breaker). Returns false, and writes nothing, if it has
    /// changed since it was read as `seen`. The same transaction stores `acknowledged`: the node failures that must no
    /// longer trip the breaker.
    pub(crate) async fn write_switch(
        &mut self,
        name: SwitchName,
        seen: &StoredSwitch,
        switch: &FleetSwitch,
        acknowledged: Option<&FailingNodes>,
    ) -> Result<bool, EtcdError> {
        let key = self.switch_key(name);
        let mut ops = vec![put(&key, to_json(switch))];
        if let Some(failures) = acknowledged {
            ops.push(put(&self.full_key("records/acknowledged"), to_json(failures)));
        }
        self.client.compare_and_swap(vec![if_revision_is(&key, seen.revision)], ops).await
    }

    /// The k3s failures that the operator acknowledged with the latest `fleet resume`.
    pub(crate) async fn read_acknowledged_failures(&mut self) -> Result<FailingNodes, EtcdError> {
        let response = self.client.run_transaction(vec![get(&self.full_key("records/acknowledged"))]).await?;
        Ok(entries(response).find_map(|entry| serde_json::from_slice(&entry.value).ok()).unwrap_or_default())
    }

    /// The latest `fleet unlock` record of each node. The operator runs that command to free a node's repair slot (its
    /// turn to restart k3s).
    pub(crate) async fn read_unlocks(&mut self) -> Result<Vec<UnlockRecord>, EtcdError> {
        let mut unlocks = Vec::new();
        self.scan("records/unlocked/", |_, value| unlocks.extend(serde_json::from_slice::<UnlockRecord>(value).ok()))
            .await?;
        Ok(unlocks)
    }

    /// Calls `visit` for each node status in etcd, with the node's name and the status's bytes. Signatures are not
    /// verified.
    pub(crate) async fn for_each_status(&mut self, visit: impl FnMut(&str, &[u8])) -> Result<(), EtcdError> {
        self.scan("status/", visit).await
    }

    /// Reads all node statuses and summarises those with a valid signature.
    pub(crate) async fn survey_nodes(&mut self, enrolment: &Enrolment) -> Result<FleetSurvey, EtcdError> {
        let mut survey = FleetSurvey::new(enrolment);
        let cluster = self.cluster.clone();
        let add = |node: &str, value: &[u8]| {
            survey.unreported.remove(node);
            if let Ok(status) = FleetNodeStatus::verify(value, &cluster, node, enrolment) {
                survey.add_status(&status, clock::unix_ms());
            }
        };
        self.for_each_status(add).await?;
        Ok(survey)
    }

    /// Calls `visit` with the rest of the key and the value of each entry below `path`, reading one page at a time.
    async fn scan(&mut self, path: &str, mut visit: impl FnMut(&str, &[u8])) -> Result<(), EtcdError> {
        let prefix = self.full_key(path);
        let mut from = prefix.clone().into_bytes();
        loop {
            let response = self.client.run_transaction(vec![range(from, prefix_end(&prefix), SCAN_PAGE_SIZE)]).await?;
            let page = response.responses.into_iter().find_map(|response| response.range).unwrap_or_default();
            for entry in &page.kvs {
                visit(&String::from_utf8_lossy(entry.key.get(prefix.len()..).unwrap_or_default()), &entry.value);
            }

            match page.kvs.last() {
                // The next page starts at the smallest key after the last one.
                Some(last) if page.more => from = [&last.key[..], &[0]].concat(),
                _ => return Ok(()),
            }
        }
    }
}

/// The key-value pairs that all reads of a transaction returned.
fn entries(response: TxnResponse) -> impl Iterator<Item = KeyValue> {
    response.responses.into_iter().filter_map(|response| response.range).flat_map(|range| range.kvs)
}

fn to_json(value: &impl serde::Serialize) -> Vec<u8> {
    serde_json::to_vec(value).expect("fleet records have a JSON form")
}
