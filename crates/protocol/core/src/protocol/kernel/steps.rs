//! Takes a ladder step from its proposal to its permit. [`super::outcomes`] takes it from there to the next round.

use super::outcomes::StepEnd;
use super::{ActionPermit, Kernel, ProposalDenial, Refusal, SubjectRecord, TrustedInput, WardenEffect, WardenEvent};
use crate::protocol::codec::StatementCodec;
use crate::protocol::episode::{ActionPhase, Attempt, CertifiedFault, EpisodeState, RunningAction};
use crate::protocol::evidence::{Activity, FaultClass, UnitReading, UnitState, classify_unit};
use crate::protocol::policy::{Action, Consent, Mode};
use crate::protocol::statement::{ActionCertificate, ActionOutcome, Receipt, ReceiptKind};
use crate::protocol::types::SubjectName;
use crate::protocol::why::StateReason;
use std::time::Duration;

/// Whether a step runs as part of the ladder or as a retry. That selects the [budgets](super::budgets) that it counts
/// against.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub enum StepKind {
    Ladder,
    /// A restart that needs no approval, and does not move the ladder.
    Retry,
}

impl StepKind {
    /// The `detail` of the step's INTENT receipt. It is stored, so it must not be reworded.
    pub const fn receipt_detail(self) -> &'static str {
        match self {
            Self::Ladder => "",
            Self::Retry => "retry",
        }
    }
}

impl<C: StatementCodec, P> Kernel<C, P> {
    /// Whether fewer than f repairs are under way, where f is the number of faulty vendors tolerated (rule S5).
    pub(crate) fn has_free_repair_slot(&self) -> bool {
        let steps = self.subjects.values().filter(|subject| subject.state.holds_slot(self.now)).count();
        let commands = usize::from(self.runbooks.holds_slot(self.now, self.policy.timing.act_timeout));
        steps + commands < self.roster.f()
    }

    /// Checks the conditions that apply to every action: a step, a runbook or an undo.
    pub(super) fn check_may_act(&self, subject: &SubjectRecord<P>) -> Result<(), ProposalDenial> {
        if !self.journal.is_usable() {
            Err(ProposalDenial::Journal)
        } else if self.policy.mode != Mode::Act {
            Err(ProposalDenial::OtherMode)
        } else if self.is_busy(subject) {
            Err(ProposalDenial::Busy)
        } else {
            Ok(())
        }
    }

    /// Whether the system is shutting down, all slots are taken, or the subject has an action under way.
    pub fn is_busy(&self, subject: &SubjectRecord<P>) -> bool {
        self.is_stopping
            || !self.has_free_repair_slot()
            || subject.step_under_way.is_some()
            || self.runbooks.running_runbook(Some(&subject.name)).is_some()
    }

    /// Checks every condition of the episode's current step, except for the votes.
    fn check_step_allowed(
        &self,
        subject: &SubjectRecord<P>,
        class: FaultClass,
        kind: StepKind,
    ) -> Result<(), ProposalDenial> {
        self.check_may_act(subject)?;
        if self.is_held(subject) {
            return Err(ProposalDenial::Operator);
        }

        let number = subject.episode.rung;
        let step = subject
            .step(number)
            .filter(|step| step.action != Action::Page)
            .ok_or(ProposalDenial::NoSuchStep(number))?;
        let suits_retry = step.action.kind().is_restart() && step.consent == Consent::Quorum;
        if kind == StepKind::Retry && !suits_retry {
            return Err(ProposalDenial::NoSuchStep(number));
        }
        if step.consent == Consent::QuorumAndOperator && !self.is_approved(subject, class) {
            return Err(ProposalDenial::NotApproved);
        }
        self.check_step_budgets(subject, kind)
    }

    /// The fault that the proposers have certified, and the votes that are valid for it now (rules S1 and S4).
    fn build_certificate(
        &self,
        subject: &SubjectRecord<P>,
    ) -> Result<(CertifiedFault, ActionCertificate), ProposalDenial> {
        let EpisodeState::Certified(certified) = &subject.state else { return Err(ProposalDenial::NoFault) };
        let tally = self.tally_votes(subject, certified.class);
        let count = self.eligible_voters(subject).count(&tally.vendors);
        if !count.is_quorum() {
            return Err(ProposalDenial::NotEnoughVendors(count));
        }

        // The receipt must verify, so the signed episode must be the one that the votes name.
        let is_current = |id, round, rung| Attempt { episode: id, round, rung } == subject.current_attempt();
        let published = subject.published.as_ref().filter(|(last, _)| is_current(last.id, last.round, last.rung));
        let (_, episode) = published.cloned().ok_or(ProposalDenial::Unpublished)?;

        let session_of = |persona| Some(self.agents.get(persona)?.session()?.envelope().clone());
        let sessions = tally.votes.iter().map(|vote| session_of(&vote.header.persona)).collect::<Option<_>>();
        let sessions = sessions.ok_or(ProposalDenial::NoSession)?;
        let votes = tally.votes.iter().map(|vote| vote.envelope().clone()).collect();
        Ok((certified.clone(), ActionCertificate { episode, votes, sessions }))
    }

    /// Starts the episode's current step: checks the votes and limits, charges the budgets, and appends INTENT. The
    /// subject must be in the state `Certified`, which names the fault.
    pub fn authorise_step(&mut self, name: &SubjectName, kind: StepKind) -> Result<(), ProposalDenial> {
        let subject = &self.subjects[name];
        let (CertifiedFault { class, at: certified_at, detection, .. }, certificate) =
            self.build_certificate(subject)?;
        self.check_step_allowed(subject, class, kind)?;

        let attempt = subject.current_attempt();
        let incarnation = subject.episode.incarnation;
        let on_persona = subject.policy.kind.persona().is_some();
        let longest = subject.step(attempt.rung).map_or(Duration::ZERO, |step| subject.policy.longest(&step.action));
        let time_limit = longest + subject.policy.extra_stop_time(class);
        self.charge_step(name, kind);

        let blank = self.blank_receipt(name, ReceiptKind::Intent, attempt, class, incarnation);
        let detail = kind.receipt_detail().to_owned();
        let intent = self.append_receipt(Receipt { certificate: Some(certificate), detail, ..blank });
        if on_persona {
            self.invalidate_persona_votes();
        }

        let slot_until = self.now + self.policy.timing.act_timeout;
        let acting = RunningAction {
            attempt,
            incarnation,
            class,
            phase: ActionPhase::Intending,
            intent,
            certified_at,
            detection,
            deadline: slot_until + time_limit,
            slot_until,
            charged_at: self.total_uptime(),
            output: None,
        };
        self.set_state(name, EpisodeState::Acting(acting), StateReason::Intent);
        self.subject_mut(name).step_under_way = Some(kind);
        Ok(())
    }

    /// Asks for the unit to be read again, if the subject's INTENT has reached the disk (rule S2).
    pub fn request_unit_reread(&mut self, name: &SubjectName) {
        let synced = self.journal.synced_seq;
        if let EpisodeState::Acting(acting) = &mut self.subject_mut(name).state
            && acting.phase == ActionPhase::Intending
            && acting.intent <= synced
        {
            acting.phase = ActionPhase::Rereading;
            let attempt = acting.attempt;
            self.effects.push(WardenEffect::Reread { attempt, subject: name.clone() });
        }
    }

    /// Finds the subject that is running the step `attempt`, if that step is in this phase.
    pub(crate) fn find_acting_subject(
        &self,
        attempt: Attempt,
        phase: &ActionPhase,
    ) -> Option<(&SubjectRecord<P>, &RunningAction)> {
        self.subjects.values().find_map(|subject| match &subject.state {
            EpisodeState::Acting(acting) if acting.attempt == attempt && acting.phase == *phase => {
                Some((subject, acting))
            }
            _ => None,
        })
    }

    /// Makes the final check with the unit state just read, and then issues the permit. If the check fails, or a
    /// proposer has set `is_vetoed`, aborts the step and returns its end.
    ///
    /// The state is not stored, because systemd's signals may already have delivered a newer one.
    pub(crate) fn permit_or_abort_step(
        &mut self,
        _: TrustedInput,
        attempt: Attempt,
        state: Option<UnitState>,
        is_vetoed: bool,
    ) -> Option<StepEnd> {
        let (subject, acting) = self.find_acting_subject(attempt, &ActionPhase::Rereading)?;
        let name = subject.name.clone();
        let permit = match self.check_unchanged_since_vote(subject, acting, state, is_vetoed) {
            Ok(action) => ActionPermit::for_step(acting, subject, action),
            Err(why) => return self.abort_step(&name, why, why.as_str()),
        };

        self.running_action_mut(&name)?.phase = ActionPhase::Executing;
        self.effects.push(WardenEffect::Act(permit));
        None
    }

    /// Returns the action, unless anything has changed since the vote (rule S3).
    fn check_unchanged_since_vote(
        &self,
        subject: &SubjectRecord<P>,
        acting: &RunningAction,
        state: Option<UnitState>,
        is_vetoed: bool,
    ) -> Result<Action, Refusal> {
        let unit = state.ok_or(Refusal::UnitUnseen)?;
        let reading = classify_unit(&unit, subject.policy.exit_zero, self.now);
        let still_shows_fault = match acting.class {
            FaultClass::Crash => matches!(reading, UnitReading::Crashed(_)),
            _ => subject.policy.may_be_unwell(&unit, reading),
        };
        // A pending systemd job blocks the repair, except for the start job of a unit that hangs while starting.
        let is_hung_start = unit.activity == Activity::Activating && still_shows_fault;

        if self.journal.damage.is_some() {
            Err(Refusal::Journal)
        } else if self.is_stopping {
            Err(Refusal::SystemStopping)
        } else if self.is_held(subject) {
            Err(Refusal::Hold)
        } else if unit.incarnation != acting.incarnation {
            Err(Refusal::OtherIncarnation)
        } else if unit.job_pending && !is_hung_start {
            Err(Refusal::JobPending)
        } else if let UnitReading::Operator(reason) = reading {
            Err(Refusal::from_operator_reason(reason))
        } else if !still_shows_fault || is_vetoed {
            Err(Refusal::StateChanged)
        } else {
            match subject.step(acting.attempt.rung) {
                Some(step) if self.now < acting.slot_until => Ok(step.action.clone()),
                _ => Err(Refusal::TooLate),
            }
        }
    }

    pub(super) fn running_action_mut(&mut self, name: &SubjectName) -> Option<&mut RunningAction> {
        let EpisodeState::Acting(acting) = &mut self.subject_mut(name).state else { return None };
        Some(acting)
    }

    /// Observe mode: records the step that would have run, and starts a new round. Returns the fault's class.
    pub fn record_would_act(&mut self, name: &SubjectName) -> Result<FaultClass, ProposalDenial> {
        let subject = &self.subjects[name];
        let (CertifiedFault { class, detection, .. }, certificate) = self.build_certificate(subject)?;
        if !self.journal.is_usable() {
            return Err(ProposalDenial::Journal);
        }
        if self.policy.mode != Mode::Observe {
            return Err(ProposalDenial::OtherMode);
        }

        let outcome = ActionOutcome::WouldAct;
        let blank = self.blank_receipt(
            name,
            ReceiptKind::WouldAct,
            subject.current_attempt(),
            class,
            subject.episode.incarnation,
        );
        let action = blank.action;
        self.append_receipt(Receipt { outcome: Some(outcome), certificate: Some(certificate), ..blank });
        self.emit_event(WardenEvent::Repaired {
            subject: name.clone(),
            action,
            outcome,
            took: Duration::ZERO,
            detection,
        });

        // WOULD_ACT receipts are written no more often than real repairs could run.
        self.lengthen_cool_down(name);
        self.start_round(name);
        Ok(class)
    }
}
