//! Converts a [`Finding`] into the class and reason that an agent signs.
//!
//! * The reason encodes the repair step of the rule that produced the finding. The warden runs only a step that matches
//!   the signed reason.
//! * The digest covers only the fault's name, if it has one. Equal digests show the warden that agents found the same
//!   cause, and a new digest that the cause has changed.
//! * If the fault's class allows a repair but its rule has no repair step, the operator is paged instead.
//! * A damaged datastore is reported as ENVIRONMENT while k3s runs or starts, and is backed up only after k3s has
//!   exited. zeta-bft never stops k3s for that backup, because the error may predate the last start and be fixed by
//!   now.

use super::classify::{Finding, Withheld};
use crate::probes::sample::Sample;
use crate::settings::rules::RuleAction;
use zeta_bft_core::protocol::evidence::{
    ExitZero, FaultClass, Reason, ServiceReading, UnitReading, UnitState, Verdict, classify_unit,
};
use zeta_bft_core::protocol::types::{Digest, Timestamp};

/// Converts a finding into the fault class and reason that an agent signs.
pub(crate) fn reading_to_sign(
    finding: &Finding,
    sample: &Sample,
    unit: &UnitState,
    exit_zero: ExitZero,
    now: Timestamp,
) -> ServiceReading {
    let unit_reading = classify_unit(unit, exit_zero, now);
    let class = class_to_sign(finding, unit_reading);
    let is_fault = finding.verdict == Verdict::Down || finding.page;
    let name = if is_fault { finding.fault_name.as_deref() } else { None };

    ServiceReading {
        run: unit.incarnation,
        verdict: finding.verdict,
        class,
        reason: reason_to_sign(finding, class),
        digest: fault_digest(name, sample, unit),
    }
}

/// The reading that requests the trial restart. The warden makes at most one restart for this class and reason.
pub(super) fn trial_restart_reading(finding: &Finding, sample: &Sample, unit: &UnitState) -> ServiceReading {
    ServiceReading {
        run: unit.incarnation,
        verdict: Verdict::Down,
        class: Some(FaultClass::Broken),
        reason: Reason::CannotSee,
        digest: fault_digest(finding.fault_name.as_deref(), sample, unit),
    }
}

/// Hashes the fault's name or, if it has none, the whole sample and the unit's state.
fn fault_digest(fault_name: Option<&str>, sample: &Sample, unit: &UnitState) -> Digest {
    let evidence = fault_name.map_or_else(|| format!("{sample:?} {unit:?}"), |name| format!("fault {name}"));
    Digest::sha256(evidence.as_bytes())
}

/// The finding's class, except that a damaged datastore becomes CRASH once k3s has exited, so that it is backed up.
fn class_to_sign(finding: &Finding, reading: UnitReading) -> Option<FaultClass> {
    match (finding.act, reading) {
        (RuleAction::CopyAside, UnitReading::Crashed(_)) => Some(FaultClass::Crash),
        _ => finding.class,
    }
}

/// The reason that tells the warden which repair step to run, or to page.
fn reason_to_sign(finding: &Finding, class: Option<FaultClass>) -> Reason {
    let votable = finding.verdict == Verdict::Down && class.is_some_and(FaultClass::is_votable);
    match finding.act {
        RuleAction::MoveAside => Reason::EmptyFile,
        RuleAction::CopyAside => Reason::Datastore,
        RuleAction::PlannedRestart => Reason::CertificateEnds,
        RuleAction::Restart => finding.reason,
        RuleAction::None if matches!(finding.withheld, Some(Withheld::CameBack { .. })) && votable => Reason::CameBack,
        RuleAction::None if votable => Reason::WantsHuman,
        RuleAction::None if finding.page && finding.verdict != Verdict::Down => {
            if finding.frozen {
                Reason::HostInDoubt
            } else if finding.reason.calls_human() {
                finding.reason
            } else {
                Reason::WantsHuman
            }
        }
        // Report `CannotSee` in place of `WrongPeer`. The warden would page for `WrongPeer`, and this finding must not
        // cause a page.
        RuleAction::None if finding.reason == Reason::WrongPeer => Reason::CannotSee,
        RuleAction::None => finding.reason,
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::decision::classify::tests::bench::well;
    use zeta_bft_core::protocol::evidence::{Activity, EvidenceStrength, LastExit, Remedy};
    use zeta_bft_core::protocol::types::Incarnation;

    fn finding(class: Option<FaultClass>, act: RuleAction) -> Finding {
        let mut finding = Finding::unknown();
        finding.class = class;
        finding.verdict = match class {
            None => Verdict::Up,
            Some(FaultClass::Unknown | FaultClass::Operator) => Verdict::Unknown,
            Some(_) => Verdict::Down,
        };
        finding.evidence = EvidenceStrength::Soft;
        finding.act = act;
        finding.reason = Reason::ProbeFailed;
        finding
    }

    fn ended() -> UnitState {
        let activity = Activity::Failed;
        UnitState { activity, last_exit: LastExit::Code(1), ..UnitState::never_started(Incarnation::default()) }
    }

    fn unit(activity: Activity) -> UnitState {
        UnitState { activity, main_pid: Some(7), ..UnitState::never_started(Incarnation::default()) }
    }

    fn signed(finding: &Finding, unit: &UnitState) -> (Option<FaultClass>, Reason) {
        let reading = reading_to_sign(finding, &well(), unit, ExitZero::Operator, Timestamp::ZERO);
        (reading.class, reading.reason)
    }

    #[test]
    fn the_reason_that_an_agent_signs_encodes_the_repair_step_of_the_matched_rule() {
        for (act, remedy) in [
            (RuleAction::Restart, Remedy::Restart),
            (RuleAction::PlannedRestart, Remedy::Restart),
            (RuleAction::MoveAside, Remedy::MoveAside),
            (RuleAction::None, Remedy::Human),
        ] {
            let (class, reason) = signed(&finding(Some(FaultClass::Broken), act), &unit(Activity::Active));
            assert_eq!((class, reason.remedy()), (Some(FaultClass::Broken), remedy), "{act}");
        }
    }

    #[test]
    fn a_damaged_datastore_is_copied_only_after_k3s_has_exited() {
        let damaged = finding(Some(FaultClass::Environment), RuleAction::CopyAside);
        assert_eq!(signed(&damaged, &ended()), (Some(FaultClass::Crash), Reason::Datastore));
        for activity in [Activity::Active, Activity::Activating] {
            assert_eq!(signed(&damaged, &unit(activity)), (Some(FaultClass::Environment), Reason::Datastore));
        }
    }

    #[test]
    fn an_agent_signs_a_reason_that_makes_the_warden_page_only_if_a_page_is_due() {
        let mut stranger = finding(Some(FaultClass::Unknown), RuleAction::None);
        stranger.reason = Reason::WrongPeer;
        assert!(!signed(&stranger, &unit(Activity::Active)).1.calls_human(), "not yet often enough in a row");
        stranger.page = true;
        assert_eq!(signed(&stranger, &unit(Activity::Active)).1, Reason::WrongPeer);
        stranger.frozen = true;
        assert_eq!(signed(&stranger, &unit(Activity::Active)).1, Reason::HostInDoubt);
        let mut well = finding(None, RuleAction::None);
        assert_eq!(signed(&well, &unit(Activity::Active)), (None, Reason::ProbeFailed));
        well.page = true;
        assert_eq!(signed(&well, &unit(Activity::Active)), (None, Reason::WantsHuman));
    }

    #[test]
    fn a_recurring_fault_gets_votes_but_no_repair_step() {
        let mut again = finding(Some(FaultClass::Crash), RuleAction::None);
        again.withheld = Some(Withheld::CameBack { cause: "x".into() });
        again.page = true;
        assert_eq!(signed(&again, &ended()), (Some(FaultClass::Crash), Reason::CameBack));
    }
}
