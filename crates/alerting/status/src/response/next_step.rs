//! Decides whether a person must act, and the next step. The first case that applies gives both.

use super::{AssessedSituation, remedy, tried};
use crate::health::Health;
use crate::problems::{Problem, slowness};
use zeta_bft_causes::{Attention, Cause};
use zeta_bft_core::protocol::evidence::Reason;
use zeta_bft_core::protocol::policy::{KindName, Mode};
use zeta_bft_core::wire::v1::prospect::Instruction;
use zeta_bft_outages::OutageSpan;

/// What the operator should do next, with the agents' finding that leads to it.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct NextStep {
    /// What the agents have found, without a full stop. It is left out where a headline says it.
    pub finding: Option<String>,
    pub advice: Option<String>,
}

impl NextStep {
    pub fn text(&self) -> Option<String> {
        join_sentences([self.finding.as_ref().map(|finding| format!("{finding}.")), self.advice.clone()])
    }
}

/// Decides whether a person must act, and builds the next step: the agents' finding and its advice, then our own step.
pub(super) fn decide_attention_and_step(assessed: AssessedSituation<'_>) -> (Option<Attention>, NextStep) {
    // The warden's explanation is more exact than a finding.
    let finding = if assessed.situation.prospect.explanation.is_some() { None } else { assessed.relevant_finding() };
    let (attention, step) = choose_step(assessed, finding.is_some());

    let advice = join_sentences([finding.and_then(|finding| finding.advice.clone()), step]);
    let next_step = NextStep { finding: finding.map(|finding| finding.cause.clone()), advice };
    (attention, next_step)
}

/// Whether a person must act, and the step that follows any advice in the agents' finding.
///
/// A frozen unit, a lost quorum, a missing vote, an underlying problem, a full disk or a stopped executor decides both, in that
/// order. Otherwise the step comes from the fault's cause and the repair's prospect.
fn choose_step(assessed: AssessedSituation<'_>, has_finding: bool) -> (Option<Attention>, Option<String>) {
    let AssessedSituation { situation, assessment, .. } = assessed;
    let copy_from = |problem: &Problem| (Some(problem.attention()), problem.next_step.clone());

    if assessed.details.is_frozen && assessment.health == Health::Stopped {
        return (Some(Attention::IfUnintended), remedy::remedy_text(assessed));
    }
    if matches!(assessment.health, Health::Unknown | Health::Failing | Health::Blocked)
        && let Some(no_quorum) = assessed.find_problem(Cause::NoQuorum)
    {
        return copy_from(no_quorum);
    }
    if situation.page.is_some_and(|page| matches!(page.cause, Cause::NoVote | Cause::Equivocation)) {
        return (
            Some(Attention::Needed),
            assessed.missing_vote_problem().and_then(|problem| problem.next_step.clone()),
        );
    }
    if let Some(problem) = assessed.underlying {
        return if has_finding { (Some(problem.attention()), None) } else { copy_from(problem) };
    }
    if let Some(disk) = assessed.details.unwritable_disk() {
        let step = format!("The disk at {}, so a restart may fail. {}", disk.text, disk.next_step);
        return (Some(Attention::Needed), Some(zeta_bft_untrusted::printable_line(&step)));
    }
    if let Some(executor) = assessed.executor_down_problem() {
        return copy_from(executor);
    }

    let usual_step = |instruction| {
        assessed
            .restore_cli_advice()
            .or(assessed.missing_votes_advice())
            .or(join_sentences([remedy::remedy_text(assessed), instruction]))
    };
    let step = match &situation.prospect.instruction {
        Some(Instruction::Only(step)) => Some(step.clone()),
        Some(Instruction::AfterCause(step)) => usual_step(Some(step.clone())),
        None => usual_step(None),
    };
    let is_symptom = assessed.listing.is_some_and(|(kind, _)| kind == Cause::Unknown);
    let step = step.map(|step| if is_symptom { slowness::prepend_load_advice(situation.problems, step) } else { step });

    let attention = needed_attention(assessed, step.is_some() || has_finding);
    let shows_probe = attention != Some(Attention::NotYet) && step.is_some();
    let probe = if shows_probe { assessed.details.probe_command.as_ref() } else { None };
    (attention, join_sentences([step, probe.map(|command| format!("To repeat the probe, run `{command}`."))]))
}

/// Whether a person must act, as the repair's prospect or else the kind of problem says. A page about a subject that is
/// up again, and a hold, take precedence. `None` if the subject has no problem.
fn needed_attention(assessed: AssessedSituation<'_>, has_step: bool) -> Option<Attention> {
    let situation = assessed.situation;
    // If a subject that is up again fails again, no further page follows. So only the resolved notice may say that no
    // action is needed.
    if let Some(raised) = situation.page.and_then(|page| page.outage)
        && assessed.is_up()
        && !has_step
    {
        return Some(if raised.needs_person { Attention::Needed } else { Attention::IfItLasts });
    }

    if assessed.hold_while_down().is_some() {
        return Some(Attention::IfUnintended);
    }

    let (kind, severity) = assessed.listing?;
    Some(situation.prospect.attention.unwrap_or(crate::problems::usual_attention(kind, severity)))
}

impl<'a> AssessedSituation<'a> {
    /// The listed problem of the subject's vote, if it is an agent.
    fn missing_vote_problem(self) -> Option<&'a Problem> {
        let subject = self.situation.subject;
        if subject.kind != KindName::Agent {
            return None;
        }

        let persona = subject.name.strip_suffix("/agent")?;
        self.situation
            .problems
            .iter()
            .find(|problem| problem.cause == Cause::Agent && problem.key.as_deref() == Some(persona))
    }

    /// The step that brings back the agents whose votes the subject's repair lacks.
    fn missing_votes_advice(self) -> Option<String> {
        let lacks_votes = self.needs_repair_step() && self.situation.subject.margin < 0;
        if !lacks_votes {
            return None;
        }
        self.find_problem(Cause::TooFewVotes)?.next_step.clone()
    }

    /// The command that restores a persona's CLI, if zeta-bft will not roll it back.
    fn restore_cli_advice(self) -> Option<String> {
        let subject = self.situation.subject;
        let ticks_fail = self.assessment.health == Health::Failing
            && subject.pid.is_some()
            && self.assessment.reason != Some(Reason::PingSilent);
        if !ticks_fail || !self.is_repair_withheld() {
            return None;
        }

        let step = self.find_problem(Cause::BadUpdate)?.next_step.clone()?;
        let since_ms = self.span().map_or(u64::MAX, OutageSpan::start_ms);
        let receipts = self.details.receipts.as_deref().unwrap_or_default();
        if tried::has_failed_rollback(receipts, since_ms..u64::MAX, self.situation.setup) {
            return Some(format!("First fix what the failed rollback reports, or install the CLI again. {step}"));
        }
        Some(step)
    }

    /// Whether zeta-bft will not repair the subject now: the node only observes, repairs are held, or votes are
    /// missing.
    fn is_repair_withheld(self) -> bool {
        let subject = self.situation.subject;
        self.situation.view.mode == Mode::Observe || subject.held_by.is_some() || subject.margin < 0
    }
}

fn join_sentences<const N: usize>(parts: [Option<String>; N]) -> Option<String> {
    parts.into_iter().flatten().reduce(|all, next| format!("{all} {next}"))
}
