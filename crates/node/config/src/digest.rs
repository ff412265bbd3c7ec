//! The policy digest, which covers subjects, ladders, budgets, probes and runbooks. An agent abstains if its digest
//! differs from the warden's.
//!
//! The hashed fields are listed here in a fixed order, so that adding a field to a policy type does not change the
//! digest. The digest does not cover the mode, f and q (which are in the roster), protocol timeouts, a subject's `rules`,
//! hard caps, drill settings or addresses.

use super::probe::Probe;
use serde::Serialize;
use std::collections::BTreeMap;
use std::time::Duration;
use zeta_bft_core::protocol::evidence::ExitZero;
use zeta_bft_core::protocol::policy::{Action, Consent, SubjectPolicy};
use zeta_bft_core::protocol::types::{Digest, SubjectName};
use zeta_bft_policy::encoding::EncodedAction;
use zeta_bft_runbooks::settings::RunbookSettings;

/// What version 1 of the digest has for `node_per_day` if the node has no limit.
const NO_NODE_LIMIT: u32 = 30;

#[derive(Serialize)]
struct CanonicalPolicy<'a> {
    version: u32,
    node_per_day: u32,
    subjects: BTreeMap<&'a str, CanonicalSubject<'a>>,
    /// Omitted when empty, so that a configuration without probes keeps the digest that earlier versions computed.
    #[serde(skip_serializing_if = "BTreeMap::is_empty")]
    probes: BTreeMap<&'a str, &'a Probe>,
    #[serde(skip_serializing_if = "<[_]>::is_empty")]
    runbooks: &'a [RunbookSettings],
}

#[derive(Serialize)]
struct CanonicalSubject<'a> {
    kind: &'static str,
    vendor: Option<&'a str>,
    unit: &'a str,
    uid: Option<u32>,
    exit0_is_a_fault: bool,
    ladder: Vec<CanonicalStep>,
    capacity: u32,
    refill_ms: u128,
    per_day: u32,
}

#[derive(Serialize)]
struct CanonicalStep {
    action: &'static str,
    argv: Vec<String>,
    limit_ms: u128,
    path: String,
    operator: bool,
}

/// The policy digest: the SHA-256 hash of these settings as canonical JSON.
pub(super) fn policy_digest(
    subjects: &BTreeMap<SubjectName, SubjectPolicy>,
    node_per_day: Option<u32>,
    probes: &BTreeMap<SubjectName, Probe>,
    runbooks: &[RunbookSettings],
) -> Digest {
    let subjects = subjects.iter().map(|(name, policy)| (name.as_str(), canonical_subject(policy))).collect();
    let probes = probes.iter().map(|(name, probe)| (name.as_str(), probe)).collect();
    let node_per_day = node_per_day.unwrap_or(NO_NODE_LIMIT);
    let canonical = CanonicalPolicy { version: 1, node_per_day, subjects, probes, runbooks };
    Digest::sha256(&serde_json::to_vec(&canonical).expect("maps with text keys always serialise"))
}

fn canonical_subject(policy: &SubjectPolicy) -> CanonicalSubject<'_> {
    let rung = |action: &Action, consent| {
        let (argv, limit, path) = match action.clone().into() {
            EncodedAction::Run { argv, limit } => (argv, limit, String::new()),
            EncodedAction::MoveAside { path } | EncodedAction::CopyAside { path } => (Vec::new(), Duration::ZERO, path),
            EncodedAction::Restart | EncodedAction::ResetFailed | EncodedAction::Stop | EncodedAction::Page => {
                Default::default()
            }
        };
        let operator = consent == Consent::QuorumAndOperator;
        CanonicalStep { action: action.kind().as_str(), argv, limit_ms: limit.as_millis(), path, operator }
    };
    CanonicalSubject {
        kind: policy.kind.as_str(),
        vendor: policy.vendor.as_ref().map(|vendor| vendor.as_str()),
        unit: &policy.unit,
        uid: policy.uid,
        exit0_is_a_fault: policy.exit_zero == ExitZero::Fault,
        ladder: policy.ladder.iter().map(|step| rung(&step.action, step.consent)).collect(),
        capacity: policy.budget.capacity,
        refill_ms: policy.budget.refill.as_millis(),
        per_day: policy.budget.per_day,
    }
}
