//! Checks the pages that go out before `page_interval` has passed. Only a subject whose fault has changed may have them.

use std::collections::{BTreeMap, HashSet};
use zeta_bft_core::protocol::evidence::{Attestation, FaultClass, LastExit, Reason, UnitState, Verdict};
use zeta_bft_core::protocol::types::{Digest, SubjectName};

/// The most early pages of a subject within `page_interval`.
const MAX_EARLY: usize = 28;

#[derive(PartialEq, Eq, Hash)]
enum Symptom {
    Verdict(Option<FaultClass>, Reason, Option<Digest>),
    Exit(LastExit),
    CrashLoop,
}

#[derive(Default)]
pub struct EarlyPages {
    /// The symptoms that correct agents and systemd have reported to the warden.
    symptoms: BTreeMap<SubjectName, HashSet<Symptom>>,
    sent: BTreeMap<SubjectName, Vec<u64>>,
}

impl EarlyPages {
    /// Records a correct agent's verdict. Its observation names a cause only for k3s.
    pub fn reported(&mut self, verdict: &Attestation, is_k3s: bool) {
        let repeats_systemd = verdict.class == Some(FaultClass::Crash) && !is_k3s;
        if (verdict.verdict == Verdict::Down || verdict.reason.calls_human()) && !repeats_systemd {
            let cause = is_k3s.then_some(verdict.observation);
            self.add(&verdict.subject, Symptom::Verdict(verdict.class, verdict.reason, cause));
        }
    }

    pub fn unit_changed(&mut self, subject: &SubjectName, unit: &UnitState) {
        if unit.last_exit != LastExit::None {
            self.add(subject, Symptom::Exit(unit.last_exit));
        }
        if unit.restarts >= 3 {
            self.add(subject, Symptom::CrashLoop);
        }
    }

    fn add(&mut self, subject: &SubjectName, symptom: Symptom) {
        self.symptoms.entry(subject.clone()).or_default().insert(symptom);
    }

    /// Records an early page, and returns whether it is allowed. If all agents lie, only the bound holds.
    pub fn allow(&mut self, subject: &SubjectName, world: u64, interval: u64, do_all_lie: bool) -> bool {
        let sent = self.sent.entry(subject.clone()).or_default();
        sent.retain(|at| world - at < interval);
        sent.push(world);

        let has_changed = self.symptoms.get(subject).is_some_and(|symptoms| symptoms.len() > 1);
        sent.len() <= MAX_EARLY && (has_changed || do_all_lie)
    }
}
