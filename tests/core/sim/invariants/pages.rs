//! Checks the pages that go out before `page_interval` has passed. Only a subject whose fault has changed may have them.

use std::collections::{BTreeMap, BTreeSet};
use zeta_bft_core::protocol::evidence::{Attestation, FaultClass, Reason, Verdict};
use zeta_bft_core::protocol::types::{Digest, SubjectName};

/// The most early pages of a subject within `page_interval`.
const MAX_EARLY: usize = 28;

#[derive(Default)]
pub struct EarlyPages {
    /// The symptoms that correct agents have reported to the warden.
    symptoms: BTreeMap<SubjectName, BTreeSet<(Option<FaultClass>, Reason, Option<Digest>)>>,
    sent: BTreeMap<SubjectName, Vec<u64>>,
}

impl EarlyPages {
    /// Records a correct agent's verdict. Its observation names a cause only for k3s.
    pub fn reported(&mut self, verdict: &Attestation, is_k3s: bool) {
        if verdict.verdict == Verdict::Down || verdict.reason.calls_human() || verdict.reason == Reason::AutoRestart {
            let cause = is_k3s.then_some(verdict.observation);
            let symptoms = self.symptoms.entry(verdict.subject.clone()).or_default();
            symptoms.insert((verdict.class, verdict.reason, cause));
        }
    }

    /// Records an early page, and returns whether it is allowed.
    pub fn allow(&mut self, subject: &SubjectName, world: u64, interval: u64) -> bool {
        let sent = self.sent.entry(subject.clone()).or_default();
        sent.retain(|at| world - at < interval);
        sent.push(world);
        sent.len() <= MAX_EARLY && self.symptoms.get(subject).is_some_and(|symptoms| symptoms.len() > 1)
    }
}
