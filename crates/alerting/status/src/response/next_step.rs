//! Decides whether a person must act, and the next step. The first case that applies gives both.

use super::{Case, remedy, tried};
use crate::attention::Attention;
use crate::health::Health;
use crate::problems::{Kind, Problem, slowness};
use crate::span::Span;
use zeta_bft_core::protocol::evidence::Reason;
use zeta_bft_core::protocol::policy::{KindName, Mode};
use zeta_bft_core::protocol::warden::PageCause;
use zeta_bft_core::wire::v1::prospect::Instruction;

#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct NextStep {
    /// What the agents have found, without a full stop. It is left out where a headline says it.
    pub finding: Option<String>,
    pub advice: Option<String>,
}

impl NextStep {
    pub fn text(&self) -> Option<String> {
        sentences([self.finding.as_ref().map(|finding| format!("{finding}.")), self.advice.clone()])
    }
}

pub(super) fn decide(case: Case<'_>) -> (Option<Attention>, NextStep) {
    // The warden's explanation is more exact than a finding.
    let finding = case.finding().filter(|_| case.facts.prospect.explanation.is_none());
    let (attention, step) = choose(case, finding.is_some());

    let advice = sentences([finding.and_then(|finding| finding.advice.clone()), step]);
    let next_step = NextStep { finding: finding.map(|finding| finding.cause.clone()), advice };
    (attention, next_step)
}

fn choose(case: Case<'_>, has_finding: bool) -> (Option<Attention>, Option<String>) {
    let Case { facts, found, .. } = case;
    let of_problem = |problem: &Problem| (Some(problem.attention()), problem.next_step.clone());

    if case.details.is_frozen && found.health == Health::Stopped {
        return (Some(Attention::IfUnintended), remedy::of(case));
    }
    if let Some(no_quorum) = case.listed(Kind::NoQuorum).filter(|_| found.health == Health::Unknown) {
        return of_problem(no_quorum);
    }
    if facts.page.is_some_and(|page| matches!(page.cause, PageCause::NoVote | PageCause::Equivocation)) {
        return (Some(Attention::Needed), case.missing_vote().and_then(|problem| problem.next_step.clone()));
    }
    if let Some(problem) = case.underlying {
        return if has_finding { (Some(problem.attention()), None) } else { of_problem(problem) };
    }
    if let Some(executor) = case.missing_executor() {
        return of_problem(executor);
    }

    let usual = |instruction| case.restore().or(case.more_votes()).or(sentences([remedy::of(case), instruction]));
    let step = match &facts.prospect.instruction {
        Some(Instruction::Only(step)) => Some(step.clone()),
        Some(Instruction::AfterCause(step)) => usual(Some(step.clone())),
        None => usual(None),
    };
    let is_symptom = case.listing.is_some_and(|(kind, _)| kind == Kind::Unknown);
    let step = step.map(|step| if is_symptom { slowness::first_if_slow(facts.problems, step) } else { step });

    let attention = attention(case, step.is_some() || has_finding);
    let probe = case.details.probe_command.as_ref().filter(|_| attention != Some(Attention::NotYet) && step.is_some());
    (attention, sentences([step, probe.map(|command| format!("To repeat the probe, run `{command}`."))]))
}

fn attention(case: Case<'_>, has_step: bool) -> Option<Attention> {
    let facts = case.facts;
    // If it fails again, no further page follows. So only the resolved notice may say that all is well.
    if let Some(raised) = facts.page.and_then(|page| page.outage).filter(|_| case.is_up() && !has_step) {
        return Some(if raised.needs_person { Attention::Needed } else { Attention::IfItLasts });
    }

    if case.hold_while_down().is_some() {
        return Some(Attention::IfUnintended);
    }

    let (kind, severity) = case.listing?;
    Some(facts.prospect.attention.unwrap_or(Attention::usual(kind, severity)))
}

impl<'a> Case<'a> {
    /// The listed problem of the subject's vote, if it is an agent.
    fn missing_vote(self) -> Option<&'a Problem> {
        let subject = self.facts.subject;
        let persona = subject.name.strip_suffix("/agent").filter(|_| subject.kind == KindName::Agent)?;
        self.facts.problems.iter().find(|it| it.kind == Kind::Agent && it.key.as_deref() == Some(persona))
    }

    /// The step that brings back the agents whose votes the subject's repair lacks.
    fn more_votes(self) -> Option<String> {
        self.listed(Kind::TooFewVotes).filter(|_| self.needs_step() && self.facts.subject.margin < 0)?.next_step.clone()
    }

    /// The command that restores a persona's CLI, if zeta-bft will not roll it back.
    fn restore(self) -> Option<String> {
        let subject = self.facts.subject;
        let ticks_fail = self.found.health == Health::Failing
            && subject.pid.is_some()
            && self.found.reason != Some(Reason::PingSilent);
        let step = self.listed(Kind::BadUpdate).filter(|_| ticks_fail && self.is_unattended())?.next_step.clone()?;

        let since_ms = self.span().map_or(u64::MAX, Span::start_ms);
        let receipts = self.details.receipts.as_deref().unwrap_or_default();
        if tried::has_failed_rollback(receipts, since_ms..u64::MAX, self.facts.site) {
            return Some(format!("First fix what the failed rollback reports, or install the CLI again. {step}"));
        }
        Some(step)
    }

    fn is_unattended(self) -> bool {
        let subject = self.facts.subject;
        self.facts.view.mode == Mode::Observe || subject.held_by.is_some() || subject.margin < 0
    }
}

fn sentences<const N: usize>(parts: [Option<String>; N]) -> Option<String> {
    parts.into_iter().flatten().reduce(|all, next| format!("{all} {next}"))
}
