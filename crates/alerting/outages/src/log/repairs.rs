//! Records each repair, and whether it helped. A receipt cannot say that, because it is signed once the step has run.
//!
//! * The core's judgement at the end of a step's recovery time decides.
//! * If a service has not passed its probe by then, its first pass means that the step helped. A crash or a confirmed
//!   fault before that means that it did not. After anything else the result stays unknown.
//! * A service without a probe is judged at the end of its probation.
//! * A step that is followed by another repair in its episode did not help.

use super::super::record::{RecordedRepair, RepairResult, StepId, SubjectHistory};
use super::{OutageLog, SubjectWatch};
use zeta_bft_core::protocol::evidence::FaultClass;
use zeta_bft_core::protocol::statement::{ActionOutcome, StateName};
use zeta_bft_core::protocol::types::Timestamp;
use zeta_bft_core::protocol::warden::WardenEvent;
use zeta_bft_core::protocol::warden::facts::{SubjectFacts, SubjectHealth};
use zeta_bft_core::protocol::why::StateReason;

impl OutageLog {
    /// Adds a repair that has ended, unless it was aborted or abandoned. `step_seq` is the number of a ladder step's
    /// receipt, and `None` for a runbook.
    pub fn add_repair(
        &mut self,
        now_ms: u64,
        subject_name: &str,
        action: &str,
        outcome: ActionOutcome,
        episode: &str,
        step_seq: Option<u64>,
    ) {
        let result = match outcome {
            ActionOutcome::Ok | ActionOutcome::Inferred => RepairResult::Unknown,
            ActionOutcome::Failed => RepairResult::Failed,
            ActionOutcome::WouldAct => RepairResult::NotRun,
            ActionOutcome::Aborted | ActionOutcome::Abandoned | ActionOutcome::Unconfirmed => return,
        };
        let (subject, watch) = self.change_subject(subject_name);
        let last_step = subject.repairs.last().and_then(|last| last.step.as_ref());
        let is_same_episode = last_step.is_some_and(|step| step.episode == episode);
        judge_last_step(subject, watch, if is_same_episode { RepairResult::DidNotHelp } else { RepairResult::Unknown });

        // A command may return after the subject works again, and still belongs to its outage.
        let mut at_ms = now_ms;
        if subject.is_in_outage
            && let Some(outage) = subject.outages.last_mut()
        {
            outage.repair_count = outage.repair_count.saturating_add(1);
            at_ms = outage.end.map_or(now_ms, |end| end.at_ms);
        }

        let step = step_seq.map(|seq| StepId { episode: episode.to_owned(), seq });
        let is_pending = step.is_some() && result == RepairResult::Unknown;
        subject.repairs.push(RecordedRepair { at_ms, action: action.to_owned(), result, step, is_pending });
    }

    /// Takes the result of a subject's last step from a change of its state, or from the end of its probation.
    pub fn on_event(&mut self, now: Timestamp, event: &WardenEvent) {
        use StateName::{Certified, Settling, Unconfirmed};
        use StateReason::{CrashedWhileSettling, NotActive, NotHelped, Probation, ProbeNotPassed, Recovered};

        if let WardenEvent::ProbationEnded { subject, has_helped } = event {
            let result = match has_helped {
                Some(true) => RepairResult::Helped,
                Some(false) => RepairResult::DidNotHelp,
                None => RepairResult::Unknown,
            };
            let (subject, watch) = self.change_subject(subject.as_str());
            return judge_last_step(subject, watch, result);
        }
        let WardenEvent::StateChanged { subject, from, to, reason, .. } = event else { return };

        let awaits_probe = self.watches.get(subject.as_str()).is_some_and(|watch| watch.awaits_probe_since.is_some());
        let result = match (*from, *to, *reason) {
            (Settling, Unconfirmed, _) | (_, _, Probation) => return,
            (Settling | Unconfirmed, _, Recovered) => RepairResult::Helped,
            (Settling | Unconfirmed, _, NotHelped | CrashedWhileSettling | NotActive) => RepairResult::DidNotHelp,
            (Settling | Unconfirmed, ..) => RepairResult::Unknown,
            (_, Certified, _) if awaits_probe => RepairResult::DidNotHelp,
            _ => return,
        };

        let (subject, watch) = self.change_subject(subject.as_str());
        judge_last_step(subject, watch, result);
        watch.awaits_probe_since = (*reason == ProbeNotPassed).then_some(now);
    }

    /// Sets the result of the last run of the runbook that `action` names, unless it has one.
    pub fn judge_runbook(&mut self, subject_name: &str, action: &str, result: RepairResult) {
        let (subject, watch) = self.change_subject(subject_name);
        if let Some(last) = subject.repairs.iter_mut().rfind(|repair| repair.action == action) {
            set_result(last, watch, result);
        }
    }
}

/// Judges a step whose service had not passed its probe by the end of its recovery time, if the facts now allow that.
pub(super) fn judge_by_probe(subject: &mut SubjectHistory, watch: &mut SubjectWatch, facts: &SubjectFacts) {
    let Some(since) = watch.awaits_probe_since else { return };
    let is_later = |at: Option<Timestamp>| at.is_some_and(|at| at > since);

    let has_crashed = facts.fault.is_some_and(|fault| fault.class == Some(FaultClass::Crash))
        && facts.health == SubjectHealth::Down
        && !facts.is_fault_past
        && facts.runs.running_since().is_none();

    if has_crashed || is_later(facts.restarts.and_then(|restarts| restarts.latest)) {
        judge_last_step(subject, watch, RepairResult::DidNotHelp);
    } else if is_later(facts.runs.running_since()) || matches!(facts.health, SubjectHealth::Stopped { .. }) {
        judge_last_step(subject, watch, RepairResult::Unknown);
    } else if facts.health.is_up() {
        judge_last_step(subject, watch, RepairResult::Helped);
    }
}

/// Ends the judgement of the subject's last repair, if that is a ladder step.
fn judge_last_step(subject: &mut SubjectHistory, watch: &mut SubjectWatch, result: RepairResult) {
    watch.awaits_probe_since = None;
    if let Some(last) = subject.repairs.last_mut().filter(|last| last.step.is_some()) {
        set_result(last, watch, result);
    }
}

/// Gives `repair` its result, unless it has one, and counts that for the metrics.
fn set_result(repair: &mut RecordedRepair, watch: &mut SubjectWatch, result: RepairResult) {
    repair.is_pending = false;
    if repair.result == RepairResult::Unknown {
        repair.result = result;
        watch.counts.helped += u64::from(result == RepairResult::Helped);
        watch.counts.did_not_help += u64::from(result == RepairResult::DidNotHelp);
    }
}
