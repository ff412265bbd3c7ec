//! Puts the protocol core's facts about one subject into words: what zeta-bft does next, and what would change that.
//!
//! Only the warden has these facts, so it lists the result with the subject's problem. It is one input of
//! [`decide_response`](crate::response::decide_response). The repair and the instruction come from the same case, so
//! they agree.

mod ladder;
mod obstacles;
pub(crate) mod pending;
mod plan;
mod unit_note;

use crate::advice;
use crate::health::{Health, HealthAssessment};
use crate::runbooks::progress;
use crate::site::LocalSetup;
use std::time::Duration;
use zeta_bft_causes::Attention;
use zeta_bft_core::protocol::evidence::Reason;
use zeta_bft_core::protocol::policy::Mode;
use zeta_bft_core::protocol::statement::{ActionOutcome, StateName};
use zeta_bft_core::protocol::types::Timestamp;
use zeta_bft_core::protocol::view::HeldBy;
use zeta_bft_core::protocol::warden::facts::{self, NextAction, PlannedRepair, SetbackKind, SubjectFacts, UndoResult};
use zeta_bft_core::wire::Known;
use zeta_bft_core::wire::v1::prospect::Instruction;
use zeta_bft_core::wire::v1::{QuorumView, SubjectView};
use zeta_bft_outages::OutageSpan;
use zeta_bft_published::own_text::{OwnText, TextReader};

const RECOVER_DATASTORE: &str = "Recover the datastore, and only then start it.";
/// After this long, an outage that a repair has not ended asks for a person if it lasts.
const REPAIR_OVERDUE_AFTER: Duration = Duration::from_mins(5);

/// What zeta-bft will do about a subject's fault, and what the operator can do, in words.
#[derive(Clone, Debug, Default, PartialEq, Eq, serde::Serialize, serde::Deserialize)]
pub struct RepairProspect {
    pub(crate) explanation: Option<FaultExplanation>,
    /// The next repair and its time, or why there is none.
    pub(crate) repair: Option<String>,
    /// `repair` without the subject's own text. `None` if it has none.
    #[serde(default)]
    pub(crate) public_repair: Option<String>,
    /// `None` without the core's facts.
    pub(crate) attention: Option<Attention>,
    /// What the operator can do about the repair.
    pub(crate) instruction: Option<Instruction>,
}

/// What is wrong, if the warden knows that better than the agents.
#[derive(Clone, Debug, PartialEq, Eq, serde::Serialize, serde::Deserialize)]
pub(crate) struct FaultExplanation {
    /// Words that follow the subject's name.
    pub(crate) text: String,
    /// Whether they give the unit's exit status or signal.
    pub(crate) has_exit: bool,
}

fn append_sentence(instruction: Instruction, more: &str) -> Instruction {
    match instruction {
        Instruction::Only(text) => Instruction::Only(format!("{text} {more}")),
        Instruction::AfterCause(text) => Instruction::AfterCause(format!("{text} {more}")),
    }
}

/// One subject as the warden shows it.
#[derive(Clone, Copy)]
pub(crate) struct SubjectContext<'a> {
    pub(crate) view: &'a QuorumView,
    pub(crate) subject: &'a SubjectView,
    pub(crate) assessment: HealthAssessment,
    pub(crate) setup: &'a LocalSetup,
    pub(crate) span: Option<OutageSpan>,
    pub(crate) now: Timestamp,
    pub(crate) now_ms: u64,
}

impl SubjectContext<'_> {
    /// Whether the subject has a fault that its ladder would repair.
    fn needs_repair(self) -> bool {
        self.assessment.health == Health::Failing && self.view.mode == Mode::Act
    }

    /// Whether a repair has run during this outage without ending it. An aborted step does not count, and neither does
    /// a first step whose result is still awaited.
    fn has_failed_repair(self) -> bool {
        let Some(last) = &self.subject.last_action else { return false };
        let Some(span) = self.span else { return false };

        let is_in_span = zeta_bft_host::dates::parse_unix_ms(&last.at).is_some_and(|at| at >= span.start_ms());
        let is_result_awaited = matches!(self.subject.state, Known(StateName::Settling | StateName::Unconfirmed));
        let is_first_step = self.subject.rung == 0 && span.earlier_spells.is_none();

        is_in_span && last.outcome != ActionOutcome::Aborted && !(is_result_awaited && is_first_step)
    }

    fn is_repair_overdue(self) -> bool {
        self.has_failed_repair()
            && self.span.is_some_and(|span| {
                Duration::from_millis(self.now_ms.saturating_sub(span.start_ms())) >= REPAIR_OVERDUE_AFTER
            })
    }
}

impl RepairProspect {
    /// Describes the subject's repair from the protocol core's facts: what happens next, the setbacks so far, whether a
    /// person must act, and what to do.
    pub(crate) fn from_facts(context: SubjectContext<'_>, facts: &SubjectFacts) -> Self {
        let whole = Self::for_reader(context, facts, &TextReader::Operator);
        let public_repair = Self::for_reader(context, facts, &TextReader::Anyone).repair;
        Self { public_repair: public_repair.filter(|public| Some(public) != whole.repair.as_ref()), ..whole }
    }

    fn for_reader(context: SubjectContext<'_>, facts: &SubjectFacts, reader: &TextReader) -> Self {
        let is_step_under_way =
            matches!(facts.next_action, NextAction::Step | NextAction::Slot { .. } | NextAction::Votes { .. });
        let Self { explanation, repair, instruction, .. } = match &facts.planned_repair {
            Some(plan) if !is_step_under_way => plan::plan_prospect(context, facts, plan, reader),
            // What systemd shows of the unit says more than the core's next action.
            _ => unit_note::explain_restarting_agent(context, facts)
                .or_else(|| unit_note::explain_slow_stop(context, facts))
                .or_else(|| unit_note::explain_pending_job(context, facts))
                .unwrap_or_else(|| next_action_prospect(context, facts, reader)),
        };

        let was_datastore_copied =
            facts.setbacks.iter().any(|setback| matches!(setback.kind, SetbackKind::Copied { .. }));
        let mut instruction = if was_datastore_copied && !facts.health.is_up() {
            Some(Instruction::Only(RECOVER_DATASTORE.to_owned()))
        } else {
            prioritized_instruction(context, instruction)
        };
        for remark in closing_remarks(facts) {
            instruction = Some(match instruction {
                Some(earlier) => append_sentence(earlier, &remark),
                None => Instruction::AfterCause(remark),
            });
        }

        let setbacks = facts.setbacks.iter().rev().filter_map(|setback| setback_text(facts, &setback.kind, reader));
        let repair = setbacks.chain(repair).reduce(|all, next| format!("{all}; {next}"));
        Self {
            explanation,
            repair,
            public_repair: None,
            attention: Some(needed_attention(context, facts)),
            instruction,
        }
    }

    /// What the view alone shows, for a subject that the warden has not listed with its prospect.
    pub fn from_view(view: &QuorumView, subject: &SubjectView, setup: &LocalSetup) -> Self {
        let assessment = subject.assessment();
        let context = SubjectContext { view, subject, assessment, setup, span: None, now: Timestamp::ZERO, now_ms: 0 };
        let prospect = ladder::prospect_from_view(context);
        Self { instruction: prioritized_instruction(context, prospect.instruction), ..prospect }
    }

    fn from_repair_text(repair: impl Into<String>) -> Self {
        Self { repair: Some(repair.into()), ..Self::default() }
    }

    /// Sets a next step that replaces the advice on the fault's cause.
    fn with_sole_step(self, step: impl Into<String>) -> Self {
        Self { instruction: Some(Instruction::Only(step.into())), ..self }
    }

    /// Sets a next step that follows the advice on the fault's cause.
    fn with_step_after_cause(self, step: impl Into<Option<String>>) -> Self {
        Self { instruction: step.into().map(Instruction::AfterCause), ..self }
    }
}

/// Describes what the protocol core will do next for the subject.
fn next_action_prospect(context: SubjectContext<'_>, facts: &SubjectFacts, reader: &TextReader) -> RepairProspect {
    let name = &facts.name;
    match &facts.next_action {
        NextAction::Nothing => no_repair_prospect(context, facts),
        NextAction::Step => ladder::step_prospect(context, facts.cool_down_left),
        NextAction::Approval(_) => ladder::approval_prospect(context),
        NextAction::Paused { by, outlook } => ladder::pause_prospect(context, facts, *by, *outlook),
        NextAction::Votes { lacks_voters: true, .. } => ladder::state_prospect(context),
        NextAction::Votes { .. } => ladder::state_prospect(context).with_sole_step(format!(
            "If this lasts, repair it yourself. Compare the agents' reports in `zeta-bft explain {name}`."
        )),
        NextAction::Unconfirmed => ladder::state_prospect(context)
            .with_sole_step(format!("See the agents' reports in `zeta-bft explain {name}`.")),
        NextAction::Slot { blocker } => {
            let is_certificate_renewal = facts.fault.is_some_and(|fault| fault.reason == Reason::CertificateEnds);
            let what = if is_certificate_renewal {
                "a certificate expires soon, and the restart that renews it"
            } else {
                "its repair"
            };
            let why = blocker.as_deref().unwrap_or("the fleet process has given no reason");
            RepairProspect::from_repair_text(format!("{what} is waiting for a fleet slot: {why}")).with_sole_step(
                "See `zeta-bft fleet`. To restart without a slot, run `zeta-bft fleet override --reason TEXT`.",
            )
        }
        NextAction::Runbook if facts.health.is_up() || progress::is_runbook_under_way(context.subject) => {
            ladder::state_prospect(context)
        }
        NextAction::Runbook => {
            let coming = progress::activity_text(&context.setup.runbooks, context.subject);
            RepairProspect::from_repair_text(coming.unwrap_or_else(|| "a runbook is being chosen".to_owned()))
                .with_sole_step(progress::history_hint(name.as_str()))
        }
        NextAction::RunbookApproval { names, because, quoted } => {
            runbook_offer_prospect(context, names, because.as_deref(), quoted, reader)
        }
        NextAction::NoRepair(obstacle) => obstacles::obstacle_prospect(context, obstacle),
    }
}

/// Describes a subject for which zeta-bft plans nothing: systemd's own restarts in a crash loop, or else its repair
/// state. A subject that was stopped without a hold gets advice on keeping it down.
fn no_repair_prospect(context: SubjectContext<'_>, facts: &SubjectFacts) -> RepairProspect {
    if let Some(restarts) = facts.restarts.filter(|restarts| restarts.is_crash_loop) {
        return RepairProspect::from_repair_text(format!("systemd has restarted it {} times", restarts.count));
    }

    let is_own_stop = facts.health == (facts::SubjectHealth::Stopped { is_own_stop: true }) && !facts.is_held;
    let keep_down = is_own_stop.then(|| "If it should stay down for over an hour, hold it or disable its unit.".into());
    ladder::state_prospect(context).with_step_after_cause(keep_down)
}

/// Describes the runbooks that apply but need the operator's approval.
fn runbook_offer_prospect(
    context: SubjectContext<'_>,
    names: &[String],
    because: Option<&str>,
    quoted: &OwnText,
    reader: &TextReader,
) -> RepairProspect {
    let runbooks = names.join(" or ");
    let mut because = because.map(|because| format!(". {because}")).unwrap_or_default();
    if !quoted.is_empty() {
        because = format!("{because} {}", quoted.for_reader(reader, &context.subject.name));
    }

    if context.view.mode == Mode::Observe {
        return RepairProspect::from_repair_text(format!(
            "runbook {runbooks} applies, but this node is in observe mode{because}"
        ));
    }

    let commands: Vec<_> = names.iter().map(|name| format!("`zeta-bft runbooks run {name}`")).collect();
    RepairProspect::from_repair_text(format!("runbook {runbooks} needs approval{because}"))
        .with_sole_step(format!("To approve, run {}. Add --dry-run to see the commands first.", commands.join(" or ")))
}

/// Returns `proposed`, unless a runbook, a hold or the journal needs attention first. An instruction about the ladder
/// would then have no effect. A sole step is always kept.
fn prioritized_instruction(context: SubjectContext<'_>, proposed: Option<Instruction>) -> Option<Instruction> {
    let SubjectContext { view, subject, setup, .. } = context;
    if let Some(Instruction::Only(_)) = proposed {
        return proposed;
    }
    if let Some(step) = progress::next_step(&setup.runbooks, view, subject) {
        return Some(Instruction::Only(step));
    }

    match subject.held_by {
        Some(Known(HeldBy::Journal)) if context.needs_repair() => {
            Some(Instruction::Only("Run `zeta-bft status` for the journal's recovery steps.".to_owned()))
        }
        Some(Known(HeldBy::Operator)) if context.needs_repair() => {
            let holds = view.holds.iter().filter(|hold| hold.subject.as_ref().is_none_or(|held| *held == subject.name));
            let commands = Vec::from_iter(holds.map(advice::release_command)).join(" and ");
            Some(Instruction::AfterCause(format!("A hold prevents its repair. When the work is done, run {commands}.")))
        }
        _ => proposed,
    }
}

/// Sentences that end the next step, whatever else it says.
fn closing_remarks(facts: &SubjectFacts) -> Vec<String> {
    let awaits_job = facts.runs.awaits_good_run() && facts.outage.is_some() && facts.needs_person();
    let has_failed_runbook =
        facts.setbacks.iter().any(|setback| matches!(setback.kind, SetbackKind::RunbookFailed { .. }));

    let mut remarks = Vec::from_iter(unit_note::run_result_remark(facts));
    if awaits_job {
        remarks.push("Only a successful run of the job closes its page; a reboot does not.".to_owned());
    }
    if has_failed_runbook {
        remarks.push(format!("For the runbook's output, see `zeta-bft history {}`.", facts.name));
    }
    remarks
}

fn setback_text(facts: &SubjectFacts, setback: &SetbackKind, reader: &TextReader) -> Option<String> {
    let shown = |text: &OwnText| text.for_reader(reader, facts.name.as_str());
    Some(match setback {
        SetbackKind::PageStep => "its ladder has reached a page step".to_owned(),
        // The unit's state already shows the stop.
        SetbackKind::Stopped => return None,
        SetbackKind::Copied { outcome: ActionOutcome::Ok, detail } => {
            format!("its datastore was copied: {}", shown(detail))
        }
        SetbackKind::Copied { outcome: ActionOutcome::Unconfirmed, detail } => {
            format!("its datastore may not have been copied: {}", shown(detail))
        }
        SetbackKind::Copied { detail, .. } => format!("copying its datastore failed: {}", shown(detail)),
        SetbackKind::RunbookFailed { name, why, undo } => {
            let result = match undo {
                UndoResult::Done => "It was undone".to_owned(),
                UndoResult::Skipped(because) => format!("It was not undone, because {because}"),
                UndoResult::Interrupted(because) => {
                    format!("Its undo was interrupted, and is not run again because {because}")
                }
                UndoResult::Failed(error) => format!("Its undo failed, so {} is held: {}", facts.name, shown(error)),
            };
            format!("runbook {name} did not help: {why}. {result}")
        }
    })
}

/// Decides whether a person must act on the subject, from its health and what the protocol core does next.
fn needed_attention(context: SubjectContext<'_>, facts: &SubjectFacts) -> Attention {
    if facts.needs_person() {
        return Attention::Needed;
    }
    if facts.planned_repair.as_ref().is_some_and(PlannedRepair::is_known_fix) {
        return Attention::NotYet;
    }

    match (&facts.next_action, facts.health) {
        (NextAction::Runbook, _) => Attention::NotYet,
        (NextAction::Nothing | NextAction::Step | NextAction::Paused { .. }, health) if health.is_up() => {
            Attention::NotNeeded
        }
        (NextAction::Step, _) if !context.is_repair_overdue() => Attention::NotYet,
        (_, facts::SubjectHealth::Stopped { .. }) => Attention::IfUnintended,
        _ => Attention::IfItLasts,
    }
}
