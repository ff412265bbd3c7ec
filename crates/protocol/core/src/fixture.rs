//! Test data for other crates: a policy, a healthy status view and receipts, all based on the test roster.

use crate::protocol::evidence::UnitReading;
use crate::protocol::evidence::{Attestation, EvidenceStrength, ExitZero, FaultClass, Reason, Verdict};
use crate::protocol::health::{Health, HealthAssessment, HealthReport};
use crate::protocol::policy::{BudgetPolicy, Mode, Policy, RepairRules, SubjectKind, SubjectPolicy, Timing};
use crate::protocol::roster::fixture::{PERSONAS, cluster, key, node, persona, subject, vendor};
use crate::protocol::statement::{ActionKind, ActionOutcome, Envelope, Receipt, ReceiptKind, StateName};
use crate::protocol::types::{
    BootId, Digest, EpisodeId, Incarnation, Round, Rung, SessionIncarnation, Timestamp, WardenInstance,
};
use crate::protocol::view::{PersonaStatus, SubjectStatus, WardenView};
use crate::protocol::warden::facts::{HealthEvidence, WardenFacts};
use crate::wire::Proto;
use std::collections::BTreeMap;
use std::time::Duration;

pub const SECOND: Duration = Duration::from_secs(1);

pub fn now() -> Timestamp {
    Timestamp::from_nanos(100_000_000_000)
}

pub fn policy() -> Policy {
    let subjects = PERSONAS.map(|(name, of)| {
        let policy = SubjectPolicy {
            kind: SubjectKind::Wrapper(persona(name)),
            vendor: Some(vendor(of)),
            unit: format!("zeta-{name}.service"),
            uid: None,
            exit_zero: ExitZero::Operator,
            ladder: Policy::persona_ladder(),
            budget: CAPPED_BUDGET,
            rules: EAGER_RULES,
        };
        (subject(name), policy)
    });
    Policy {
        digest: Digest::default(),
        mode: Mode::Act,
        subjects: BTreeMap::from(subjects),
        node_per_day: Some(30),
        drill: false,
        timing: quick_timing(),
    }
}

/// The default timing, with checks four times a second.
pub fn quick_timing() -> Timing {
    let interval = Duration::from_millis(250);
    let mut timing = Timing { heartbeat: interval, ping: interval, ..Timing::default() };
    timing.hang.patience = Duration::from_millis(600);
    for class in [&mut timing.crash, &mut timing.hang, &mut timing.broken] {
        class.vote_ttl = Duration::from_secs(2);
    }
    timing
}

pub fn said(name: &str, verdict: Verdict, class: Option<FaultClass>) -> Attestation {
    Attestation {
        subject: subject(name),
        incarnation: Incarnation::default(),
        verdict,
        class,
        evidence: EvidenceStrength::Soft,
        reason: Reason::Running,
        observation: Digest::default(),
        observed_at: now() - Duration::from_millis(120),
        resume_at: None,
    }
}

pub fn healthy(name: &str) -> SubjectStatus {
    SubjectStatus {
        subject: subject(name),
        health: HealthAssessment { health: Health::Ok, reason: Some(Reason::Running), vendors: 2, first_tick: None },
        state: StateName::Healthy,
        held_by: None,
        reason: "",
        episode: EpisodeId::new(WardenInstance(1), 4),
        round: Round(0),
        rung: Rung(0),
        incarnation: Incarnation::default(),
        pid: Some(42),
        class: None,
        verdicts: PERSONAS
            .iter()
            .filter(|(other, _)| *other != name)
            .map(|(other, _)| (persona(other), said(name, Verdict::Up, None)))
            .collect(),
        votes: Vec::new(),
        budget: 5,
        deadline: None,
        margin: 0,
        since: now() - SECOND,
    }
}

fn live(name: &str, of: &str) -> PersonaStatus {
    PersonaStatus {
        persona: persona(name),
        vendor: vendor(of),
        session: Some(SessionIncarnation::new(WardenInstance(1), 2)),
        heartbeat_at: Some(now() - Duration::from_millis(90)),
        live: true,
        quarantined: false,
        health: 0,
        policy_matches: Some(true),
    }
}

pub fn all_well() -> WardenView {
    WardenView {
        instance: WardenInstance(1),
        personas: PERSONAS.iter().map(|(name, of)| live(name, of)).collect(),
        subjects: PERSONAS.iter().map(|(name, _)| healthy(name)).collect(),
        vendors_live: 3,
        holds: Vec::new(),
        journal_damage: None,
        frozen_until: None,
    }
}

/// A signed receipt about `otto`.
pub fn receipt(seq: u64, kind: ReceiptKind, intent: Option<u64>) -> Envelope {
    detailed_receipt(seq, kind, intent, "")
}

pub fn detailed_receipt(seq: u64, kind: ReceiptKind, intent: Option<u64>, detail: &str) -> Envelope {
    let receipt = Receipt {
        cluster: cluster(),
        node: node(),
        boot: BootId::default(),
        warden: WardenInstance(1),
        seq,
        previous: Digest::default(),
        kind,
        episode: EpisodeId::new(WardenInstance(1), 4),
        round: Round(0),
        rung: Rung(0),
        subject: subject("otto"),
        action: ActionKind::Restart,
        class: FaultClass::Crash,
        before: Incarnation::default(),
        after: None,
        outcome: (kind == ReceiptKind::Outcome).then_some(ActionOutcome::Ok),
        detail: detail.to_owned(),
        certificate: None,
        intent,
        at: now(),
        wall_ms: 1_800_000_000_123,
    };
    Envelope::seal(&receipt, &key("warden"), &Proto)
}

/// Rules under which every fault is repaired at once.
pub const EAGER_RULES: RepairRules = RepairRules {
    has_exit_zero_rule: true,
    reruns_failed_job: true,
    has_probe: true,
    restarts_on_error: true,
    max_silence: std::time::Duration::ZERO,
    slow_start: std::time::Duration::ZERO,
    grace: std::time::Duration::ZERO,
};

/// A persona's default budget, as a limit on every repair.
pub const CAPPED_BUDGET: BudgetPolicy =
    BudgetPolicy { is_hard_cap: true, counts_preventive_runs: true, ..Policy::PERSONA_BUDGET };

/// Lets the budgets work as the default ones do, and removes the node's limit.
pub fn lift_caps(policy: &mut Policy) {
    policy.node_per_day = None;
    for subject in policy.subjects.values_mut() {
        subject.budget.is_hard_cap = subject.kind == SubjectKind::K3s;
        subject.budget.counts_preventive_runs = false;
    }
}

/// Gives each subject the health that the verdicts of the live agents add up to.
pub fn assessed(view: &WardenView, policy: &Policy) -> WardenView {
    let assess = |status: &SubjectStatus| {
        let report = |(persona, verdict): &(_, Attestation)| {
            let voter = view.personas.iter().find(|voter| voter.persona == *persona)?;
            let counts = voter.live && !voter.quarantined && voter.policy_matches != Some(false);
            let report =
                HealthReport::new(&voter.vendor, policy.subject(&status.subject)?, verdict, status.pid.is_some());
            (counts && verdict.incarnation == status.incarnation).then_some(report)
        };
        let reports: Vec<_> = status.verdicts.iter().filter_map(report).collect();
        SubjectStatus { health: HealthAssessment::tally(&reports, 2), ..status.clone() }
    };
    WardenView { subjects: view.subjects.iter().map(assess).collect(), ..view.clone() }
}

/// Like [`assessed`], but each subject that has `facts` is shown as the warden shows it. Its unit has crashed if it is
/// down without a process, unless the agents say that it is left to the operator.
pub fn shown(view: &WardenView, policy: &Policy, facts: &WardenFacts) -> WardenView {
    let mut view = assessed(view, policy);
    for status in &mut view.subjects {
        let Some(facts) = facts.subject(status.subject.as_str()) else { continue };
        let has_process = status.pid.is_some();
        let unit = match status.verdicts.first() {
            Some((_, verdict)) if verdict.class == Some(FaultClass::Operator) => UnitReading::Operator(verdict.reason),
            _ if has_process => UnitReading::Running,
            _ => UnitReading::Crashed(Reason::Exited),
        };
        status.health = facts.shown_health(HealthEvidence {
            reported: status.health,
            unit: Some(unit),
            has_process,
            is_crash_looping: facts.restarts.is_some_and(|restarts| restarts.is_crash_loop),
        });
    }
    view
}
