//! The status that a node publishes: a line with the Ed25519 signature in hex, then the signed JSON.

use super::enrolment::Enrolment;
use super::list::AppliedUpdates;
use super::slot::SlotGroup;
use data_encoding::HEXLOWER;
use serde::{Deserialize, Serialize};
use zeta_bft_core::protocol::evidence::closed_set;
use zeta_bft_core::protocol::signing::{SigningKey, VerifyingKey};
use zeta_bft_core::protocol::types::PublicKey;

const STATUS_DOMAIN: &str = "zeta-bft/v1/fleet-status";
/// The key of [`AppliedUpdates`] in the status JSON.
const APPLIED_KEY: &str = "applied";
/// The size limit of a status. A longer status is not parsed.
const MAX_BYTES: usize = 8 * 1024;
/// A status is stale once its node has missed this many status updates.
pub(crate) const STALE_INTERVALS: u32 = 4;
/// The longest allowed interval between a node's status updates.
pub(crate) const MAX_INTERVAL_MS: u64 = 60_000;

closed_set!(
    /// A node's overall health, as `zeta-bft quorum` shows it. A node whose warden does not answer is `Lost`.
    #[derive(Serialize, Deserialize)]
    #[serde(rename_all = "lowercase")]
    NodeHealth {
        Healthy = "healthy",
        Degraded = "degraded",
        Lost = "lost",
    }
);

/// A node's signed status. Later versions may add fields.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct FleetNodeStatus {
    pub cluster: String,
    pub node: String,
    pub at_ms: u64,
    pub interval_ms: u64,
    pub version: String,
    pub health: NodeHealth,
    pub mode: String,
    /// How many of the node's guard posts are staffed. `None` if `[posts]` is not configured.
    pub posts: Option<PostStaffing>,
    pub k3s: Option<K3sStatus>,
    pub last_repair: Option<RepairSummary>,
    /// The serial number of the latest change to the fleet-wide hold that this node's warden has saved to disk.
    pub hold_serial: u64,
    /// A description of the node's problem, or of the first if there are several.
    pub note: Option<String>,
    /// The endpoint of this node's own etcd member, while it is down. The monitors leave that page to this node.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub down_member: Option<String>,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct PostStaffing {
    pub staffed: u32,
    pub count: u32,
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct K3sStatus {
    pub group: SlotGroup,
    /// The health of k3s, as `zeta-bft quorum` shows it.
    pub health: String,
    /// The k3s process exists.
    pub running: bool,
    /// k3s is healthy, or only due for a certificate renewal.
    pub serving: bool,
    /// When the current failure began; `None` while k3s is not failing. A failure keeps its start time until k3s serves
    /// again.
    pub failing_since_ms: Option<u64>,
    /// Whether a k3s restart is under way, or k3s has not been seen healthy since the last one.
    pub restarting: bool,
    pub waiting_for_slot: bool,
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct RepairSummary {
    pub subject: String,
    pub action: String,
    pub outcome: String,
    /// The time of the repair, in RFC 3339 format.
    pub at: String,
}

/// Why the status that a node published is ignored.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
pub enum StatusRejection {
    #[error("it is not enrolled on this node")]
    NotEnrolled,
    #[error("its status is not signed with the enrolled key")]
    BadSignature,
    #[error("its status was signed for another node or cluster")]
    Misplaced,
    #[error("its status is unreadable")]
    Unreadable,
}

impl FleetNodeStatus {
    /// Encodes this status together with `applied`, and signs it. Returns the value to store in etcd.
    pub fn sign(&self, applied: AppliedUpdates, key: &SigningKey) -> Vec<u8> {
        let mut payload = serde_json::to_value(self).expect("a status has a JSON form");
        payload[APPLIED_KEY] = serde_json::json!(applied);
        let payload = payload.to_string().into_bytes();
        let signature = key.sign_with_tag(STATUS_DOMAIN, &payload);
        [HEXLOWER.encode(&signature).as_bytes(), b"\n", &payload].concat()
    }

    /// Parses a value from etcd, and checks that `node` of `cluster` has signed it with its enrolled key.
    pub fn verify(value: &[u8], cluster: &str, node: &str, enrolment: &Enrolment) -> Result<Self, StatusRejection> {
        let enrolled = enrolment.0.get(node).ok_or(StatusRejection::NotEnrolled)?;
        let (signature, payload) = split_signature(value).ok_or(StatusRejection::Unreadable)?;
        if !is_signed_by(enrolled.key, signature, payload) {
            return Err(StatusRejection::BadSignature);
        }

        let status: Self = serde_json::from_slice(payload).map_err(|_| StatusRejection::Unreadable)?;
        if status.cluster == cluster && status.node == node { Ok(status) } else { Err(StatusRejection::Misplaced) }
    }

    /// Parses a status without verifying its signature, so the result may be forged.
    pub fn parse_unverified(value: &[u8]) -> Option<Self> {
        serde_json::from_slice(split_signature(value)?.1).ok()
    }

    /// Reads which node list and certificates a node has applied, without verifying the signature of its status. `None`
    /// if the status does not say.
    pub(crate) fn parse_applied_unverified(value: &[u8]) -> Option<AppliedUpdates> {
        let payload: serde_json::Value = serde_json::from_slice(split_signature(value)?.1).ok()?;
        AppliedUpdates::deserialize(payload.get(APPLIED_KEY)?).ok()
    }

    /// Whether the status is dated too far in the past or the future. A future date is stale too, because a wrong clock
    /// could otherwise make a dead node look alive.
    pub(crate) fn is_stale(&self, now_ms: u64) -> bool {
        now_ms.abs_diff(self.at_ms) > self.interval_ms.min(MAX_INTERVAL_MS) * u64::from(STALE_INTERVALS)
    }

    /// Whether this status differs from `earlier` in more than `at_ms` and `note`.
    pub(crate) fn has_changed_since(&self, earlier: &Self) -> bool {
        *earlier != Self { at_ms: earlier.at_ms, note: earlier.note.clone(), ..self.clone() }
    }
}

/// Splits a stored status into its signature, in hex, and its JSON. `None` if it is too long or malformed.
fn split_signature(value: &[u8]) -> Option<(&[u8], &[u8])> {
    if value.len() > MAX_BYTES {
        return None;
    }
    // An Ed25519 signature has 64 bytes, which are 128 hex digits.
    let (signature, rest) = value.split_at_checked(128)?;
    Some((signature, rest.strip_prefix(b"\n")?))
}

fn is_signed_by(key: PublicKey, signature: &[u8], payload: &[u8]) -> bool {
    let Ok(signature) = HEXLOWER.decode(signature) else { return false };
    let Ok(signature) = <[u8; 64]>::try_from(signature) else { return false };
    let Ok(key) = VerifyingKey::new(key) else { return false };
    key.verify_with_tag(STATUS_DOMAIN, payload, &signature).is_ok()
}
