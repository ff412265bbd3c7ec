//! The state transitions of an episode.
//!
//! [`Warden::next_move`] picks a transition from the time, the unit's state, and the verdicts and votes, without side
//! effects. [`Warden::apply_move`] applies the transition.
//!
//! Transitions caused directly by an input are made where that input is handled: challenge answers and CPU readings in
//! [`super::challenge`], unit restarts and resumes in [`super`], operator commands in [`super::orders`], and the end of
//! a step in [`super::action`].
//!
//! How a repair is judged:
//!
//! * After a repair for CRASH or HANG, a quorum for HANG means that the repair failed. A quorum for BROKEN is a
//!   different fault, and starts a new episode.
//! * A service that runs without passing its probe when `settle` ends is not known to be helped, and its episode ends.
//!   If it crashes or is found BROKEN before a pass, it gets the next step, not the same one again.
//! * A service without a probe that runs when `settle` ends goes on [probation](super::probation).
//! * After a repair for BROKEN, a persona is judged by its next tick, at the latest after `tick_limit`. If its wrapper
//!   stops answering in the meantime, it is challenged as usual. A service has recovered as soon as a quorum sees its
//!   probe pass. Everything else is judged when `settle` ends. That time begins when systemd's job has ended, and a
//!   probe's written `grace` is added to it.
//! * A k3s that was BROKEN, and that a quorum finds in need of the operator when `settle` ends, was not helped.
//! * When Unconfirmed ends without a verdict, the attempt gets a second OUTCOME, `unconfirmed`.
//!
//! All transitions of an episode:
//!
//! | State | Event | Next state |
//! |---|---|---|
//! | Healthy | A DOWN verdict or a vote | Suspect |
//! | Suspect | q votes for CRASH, and systemd tells the warden the same | Certified |
//! | Suspect | q votes for HANG or BROKEN | Challenged |
//! | Challenged | The process answers. The votes are discarded, and its hang timeout doubles. | Healthy |
//! | Challenged | It stays silent (HANG), or q agents see the fault again (BROKEN) | Certified |
//! | Certified | The step needs approval | AwaitingApproval |
//! | Certified | Slot, cool-down and budget allow it. INTENT is synced to disk. | Acting |
//! | Acting | The unit changed since the vote: ABORT | Suspect, next round |
//! | Acting | The step ran: OUTCOME | Settling |
//! | Settling | q UP verdicts | Healthy |
//! | Settling | q DOWN verdicts, or a crash | Next rung |
//! | Settling | A different fault, after the subject has recovered | Healthy; the step counts as having helped |
//! | Settling | Neither, by the deadline | Unconfirmed, then Healthy or the next rung |
//! | Certified | The step cannot change anything | Next rung |
//! | any before Acting | The repair would do harm | Healthy, with the reason `restrained`; it is paged |
//! | any | No rung or budget is left | Held |
//! | Held | A retry is due | Suspect, for one restart; then Held again |
//! | Held | A quorum reports a damaged datastore that has not been copied | Suspect, for the copy |
//! | Held | The subject recovers | Healthy |
//! | any | The warden restarts and finds an INTENT with no outcome | Reconciling; the step is never repeated |

use super::{EpisodeState, Subject, VOTABLE_CLASSES, Warden};
use crate::protocol::codec::StatementCodec;
use crate::protocol::episode::{Attempt, CertifiedFault};
use crate::protocol::evidence::{FaultClass, Remedy, UnitReading};
use crate::protocol::kernel::ledger::BudgetSpent;
use crate::protocol::kernel::vote_keeper::VoteTally;
use crate::protocol::kernel::{RepairCost, StepKind};
use crate::protocol::policy::{Action, Consent, Mode, RungPolicy, SubjectKind};
use crate::protocol::types::{Incarnation, Nonce, Rung, SubjectName, Timestamp};
use crate::protocol::view::HeldBy;
use crate::protocol::why::StateReason;
use std::time::Duration;

/// A transition, chosen by [`Warden::next_move`] and applied by [`Warden::apply_move`].
#[derive(Debug)]
pub(super) enum EpisodeMove {
    /// Enters a state and keeps the votes.
    EnterState(EpisodeState, StateReason),
    /// Enters a state in a new round, which discards the votes.
    NewRound(EpisodeState, StateReason),
    /// Returns to Healthy, because no DOWN verdict or vote remains.
    ClearSuspicion,
    /// Re-checks the fault before a repair. For HANG the process itself must answer; for BROKEN the voters must observe
    /// the fault again.
    Challenge(FaultClass, Duration),
    /// The challenge timed out; check whether the process was starved of CPU.
    ChallengeTimedOut,
    /// Marks the fault as confirmed. The nonce is set only for BROKEN, where it identifies the challenge that asked the
    /// voters to observe the fault again.
    Certify(FaultClass, Option<Nonce>, Duration),
    /// Asks the kernel to start the current step.
    ProposeStep,
    /// Observe mode: records the repair without running it.
    WouldAct,
    /// Passes the current step, which is `page`.
    PassPageStep,
    OutOfBudget(BudgetSpent),
    /// The kernel has to handle a step that has missed its deadline, or that an earlier warden began.
    HandleOverdueStep,
    /// The repair did not help; go to the next step.
    NextStep(StateReason),
    /// Jumps to the repair step that suits the fault. An index past the last step means that no step is suitable.
    GoToStep(usize, StateReason),
    /// Runs this repair step out of order, in a new round. The saved position in the ladder does not change.
    Detour(Rung, StateReason),
    /// The current step cannot change anything; go to the next one.
    SkipFutileStep,
    /// Asks for votes on this restart step, although the ladder or the budget is spent.
    Retry(Rung),
    /// Returns to Held after a retry, or calls one off.
    EndRetry,
    /// The fault is gone after a repair: the episode ends.
    Recover,
    /// The subject has recovered since its repair, and now has a different fault: the episode ends.
    EndJudgement(StateReason),
    /// Makes the steps that an earlier incident has used available again.
    RenewSteps,
    /// The subject hung before a tick showed whether the repair helped. Handle the hang first.
    DeferJudgement,
    /// The unit has kept running and no quorum says that the repair failed, so the episode ends.
    EndUnconfirmed,
}

impl<C: StatementCodec> Warden<C> {
    /// Picks the subject's next transition, if one is due.
    pub(super) fn next_move(&self, subject: &Subject) -> Option<EpisodeMove> {
        let reading = self.kernel.unit_reading(subject);
        if let Some(next) = self.abandon_move(subject, reading) {
            return Some(next);
        }
        if !self.kernel.journal().is_usable() {
            return None;
        }
        if let Some(next) = self.transition_for_new_fault(subject) {
            return Some(next);
        }

        match &subject.state {
            EpisodeState::Healthy | EpisodeState::Operator(_) if subject.is_retrying() => Some(EpisodeMove::EndRetry),
            EpisodeState::Suspect if subject.is_retrying() && !self.quorum_wants_retry(subject) => {
                Some(EpisodeMove::EndRetry)
            }
            EpisodeState::Healthy | EpisodeState::Held(_) if self.awaits_runbook(subject) => None,
            EpisodeState::Suspect if self.awaits_runbook(subject) => {
                Some(EpisodeMove::NewRound(EpisodeState::Healthy, StateReason::Runbook))
            }
            EpisodeState::Healthy => self.healthy_move(subject),
            EpisodeState::Suspect => self.suspect_move(subject, reading),
            EpisodeState::Challenged(challenged) => self.challenged_move(subject, challenged, reading),
            EpisodeState::Certified(certified) => self.certified_move(subject, certified, reading),
            EpisodeState::AwaitingApproval { class, until } => self.approval_move(subject, *class, *until, reading),
            EpisodeState::Acting(_) | EpisodeState::Reconciling { .. } => {
                self.kernel.is_step_overdue(subject).then_some(EpisodeMove::HandleOverdueStep)
            }
            EpisodeState::Settling { class, until, attempt } => {
                self.settling_move(subject, *class, *until, *attempt, reading)
            }
            EpisodeState::Unconfirmed { class, until, incarnation, .. } => {
                self.unconfirmed_move(subject, *class, *until, *incarnation, reading)
            }
            EpisodeState::Held(held_by) => self.held_move(subject, *held_by),
            EpisodeState::Operator(stopped) => self.stopped_move(subject, *stopped, reading),
        }
    }

    /// Abandons the episode if the operator has stopped or held the subject, or if its repair would do harm. A running
    /// action is not interrupted.
    fn abandon_move(&self, subject: &Subject, reading: Option<UnitReading>) -> Option<EpisodeMove> {
        let is_being_judged = matches!(subject.state, EpisodeState::Settling { .. } | EpisodeState::Unconfirmed { .. });
        if subject.state.is_open() || is_being_judged {
            if let Some(UnitReading::Operator(reason)) = reading {
                return Some(EpisodeMove::NewRound(
                    EpisodeState::Operator(subject.episode.incarnation),
                    StateReason::from_operator_reason(reason),
                ));
            }
            if self.kernel.is_held(subject) && subject.state != EpisodeState::Healthy {
                return Some(EpisodeMove::NewRound(EpisodeState::Healthy, StateReason::Hold));
            }
        }
        if subject.state.is_open() && subject.state != EpisodeState::Healthy && self.is_ladder_step_withheld(subject) {
            return Some(EpisodeMove::NewRound(EpisodeState::Healthy, StateReason::Restrained));
        }
        None
    }

    /// Whether the subject's ladder must wait for an open runbook. The copy of a damaged datastore does not wait.
    fn awaits_runbook(&self, subject: &Subject) -> bool {
        self.kernel.runbooks().blocks_ladder(&subject.name) && self.due_datastore_copy(subject).is_none()
    }

    /// Moves a Healthy subject to Suspect once any agent reports a repairable fault, unless its repairs are held back.
    fn healthy_move(&self, subject: &Subject) -> Option<EpisodeMove> {
        let is_held = self.kernel.is_held(subject);
        if is_held || !self.is_reported_down(subject) || self.is_ladder_step_withheld(subject) {
            return None;
        }
        Some(EpisodeMove::EnterState(EpisodeState::Suspect, StateReason::Accused))
    }

    /// Certifies or challenges the fault once a quorum has voted, or returns to Healthy once no agent reports one.
    fn suspect_move(&self, subject: &Subject, reading: Option<UnitReading>) -> Option<EpisodeMove> {
        for class in VOTABLE_CLASSES {
            let tally = self.kernel.tally_votes(subject, class);
            if !tally.is_quorum(self.kernel.roster()) || self.has_recorded_would_act(subject, class) {
                continue;
            }
            let detection = tally.oldest().map_or(Duration::ZERO, |oldest| self.now().saturating_since(oldest));
            match (class, reading) {
                (FaultClass::Crash, Some(UnitReading::Crashed(_))) => {
                    return Some(EpisodeMove::Certify(class, None, detection));
                }
                (FaultClass::Hang | FaultClass::Broken, _) if self.may_challenge(subject) => {
                    return Some(EpisodeMove::Challenge(class, detection));
                }
                _ => {}
            }
        }

        if self.is_reported_down(subject) { None } else { Some(EpisodeMove::ClearSuspicion) }
    }

    /// Takes a confirmed fault towards its repair: checks that it still stands, picks the step, and starts that step
    /// once approval, budget and slots allow it.
    fn certified_move(
        &self,
        subject: &Subject,
        certified: &CertifiedFault,
        reading: Option<UnitReading>,
    ) -> Option<EpisodeMove> {
        let class = certified.class;
        let tally = self.kernel.tally_votes(subject, class);
        let fault_persists = match class {
            FaultClass::Crash => matches!(reading, Some(UnitReading::Crashed(_))),
            _ => Self::may_be_hung_or_broken(subject, reading),
        };
        let agreed = match certified.challenge {
            Some(challenge) => self.is_confirmed_by_voters(&tally, challenge),
            None => tally.is_quorum(self.kernel.roster()),
        };

        // If the quorum is lost but systemd still reports the crash, stay in `Certified` and wait for the votes to
        // return. Otherwise an agent that keeps voting and withdrawing could flip the state a hundred times a second
        // during the cool-down. This does not apply once the repair is queued to run (`place` is set).
        let may_return = class == FaultClass::Crash && certified.place.is_none() && self.now() < certified.deadline;
        if fault_persists && !agreed && may_return {
            return None;
        }
        if !fault_persists || !agreed {
            return Some(EpisodeMove::EnterState(EpisodeState::Suspect, StateReason::VotesGone));
        }
        if class != FaultClass::Crash && self.is_frozen(subject) {
            return Some(EpisodeMove::EnterState(EpisodeState::Suspect, StateReason::Frozen));
        }
        if self.now() >= certified.deadline {
            return Some(EpisodeMove::NewRound(EpisodeState::Suspect, StateReason::WaitedTooLong));
        }

        if subject.is_retrying() {
            let is_wanted = self.quorum_votes_match(&tally, |verdict| subject.is_worth_a_retry(verdict));
            let may_run =
                is_wanted && subject.auto_restart_at().is_none() && self.kernel.check_retry_budgets(subject).is_ok();
            return if may_run { self.start_repair_move(subject, certified) } else { Some(EpisodeMove::EndRetry) };
        }
        if let Some(detour) = self.rollback_move(subject, &tally) {
            return Some(detour);
        }

        // For k3s, the step depends on the cause that the votes name. If the voters disagree, there is no wanted
        // step, and the warden waits for more votes until `certified.deadline`.
        let wanted = self.wanted_step_index(subject, &tally)?;
        if wanted != subject.episode.rung.0 as usize {
            return Some(EpisodeMove::GoToStep(wanted, StateReason::AnotherRungAnswers));
        }
        let Some(rung) = subject.policy.ladder.get(wanted) else {
            return Some(EpisodeMove::NextStep(StateReason::LadderSpent));
        };

        let cooled_down = self.kernel.cool_down_left(subject).is_zero();
        if self.policy.mode == Mode::Observe {
            return cooled_down.then_some(EpisodeMove::WouldAct);
        }
        if class == FaultClass::Broken && subject.proposer.unjudged_step == Some(subject.episode.rung) {
            return Some(EpisodeMove::NextStep(StateReason::NotHelped));
        }
        if self.has_step_failed(subject) {
            return Some(EpisodeMove::NextStep(StateReason::NotHelped));
        }
        if self.is_step_futile(subject, subject.episode.rung, &tally) {
            return Some(EpisodeMove::SkipFutileStep);
        }
        if rung.action == Action::Page {
            return Some(EpisodeMove::PassPageStep);
        }
        if self.copy_awaits_next_run(subject) {
            return None;
        }

        if rung.consent == Consent::QuorumAndOperator && !self.kernel.is_approved(subject, class) {
            let until = self.now() + self.policy.timing.approval;
            return Some(EpisodeMove::EnterState(
                EpisodeState::AwaitingApproval { class, until },
                StateReason::NeedsApproval,
            ));
        }
        let cost = RepairCost::for_step(subject, subject.episode.rung, StepKind::Ladder);
        if let Err(spent) = self.kernel.check_budgets(subject, cost) {
            return Some(EpisodeMove::OutOfBudget(spent));
        }

        self.start_repair_move(subject, certified)
    }

    /// Starts an authorised repair once its cool-down is over and it has the slots that it needs.
    fn start_repair_move(&self, subject: &Subject, certified: &CertifiedFault) -> Option<EpisodeMove> {
        if !self.kernel.cool_down_left(subject).is_zero() {
            return None;
        }
        if self.is_certified_without_slot(subject) {
            return self.await_slot_move(subject);
        }

        let has_turn = !self.kernel.is_busy(subject) && self.is_next_in_queue(subject, certified);
        has_turn.then_some(EpisodeMove::ProposeStep)
    }

    /// Ends the wait for the operator's approval if the subject has recovered, or the request has expired.
    fn approval_move(
        &self,
        subject: &Subject,
        class: FaultClass,
        until: Timestamp,
        reading: Option<UnitReading>,
    ) -> Option<EpisodeMove> {
        // With many vendors, one quorum may report UP from outdated observations while another reports DOWN. In
        // that case the subject counts as down.
        let is_down =
            matches!(reading, Some(UnitReading::Crashed(_))) || self.kernel.quorum_reports_down(subject, class);
        if !is_down && self.quorum_reports_up(subject, class) {
            Some(EpisodeMove::NewRound(EpisodeState::Healthy, StateReason::Recovered))
        } else if self.now() >= until {
            Some(EpisodeMove::NewRound(EpisodeState::Suspect, StateReason::ApprovalExpired))
        } else {
            None
        }
    }

    /// Judges a repair during its recovery time.
    fn settling_move(
        &self,
        subject: &Subject,
        class: FaultClass,
        until: Timestamp,
        attempt: Attempt,
        reading: Option<UnitReading>,
    ) -> Option<EpisodeMove> {
        let is_due = self.now() >= until;
        if matches!(reading, Some(UnitReading::Crashed(_))) {
            let may_be_unrelated = !is_due && self.awaits_new_fault(subject);
            return if may_be_unrelated {
                None
            } else {
                Some(EpisodeMove::NextStep(StateReason::CrashedWhileSettling))
            };
        }

        // A BROKEN persona's repair can be judged as soon as a tick ends. Other repairs first get their
        // recovery time (`settle`). The check for "not helped" below ignores BROKEN verdicts from just after the
        // step. They may be stale: if the step started no new process, agents repeat them until they learn that
        // the step has ended.
        let is_judged_by_tick = class == FaultClass::Broken && matches!(subject.policy.kind, SubjectKind::Wrapper(_));
        let can_judge = is_due || is_judged_by_tick;

        // For a service with a health probe, accept the repair as soon as the probe passes. A failing probe
        // counts against the repair only once the recovery time is over.
        let probed = class == FaultClass::Broken && subject.policy.kind == SubjectKind::Unit;

        if ((can_judge || probed) && self.quorum_reports_up(subject, class))
            || (is_due && self.quorum_reports_unproven(subject))
        {
            Some(EpisodeMove::Recover)
        } else if can_judge && self.is_hung_after_broken_repair(subject, class) {
            Some(EpisodeMove::DeferJudgement)
        } else if can_judge
            && self.quorum_reports_not_helped(subject, class, subject.state_since + self.kernel.verdict_ttl())
        {
            Some(EpisodeMove::NextStep(StateReason::NotHelped))
        } else if is_due {
            let state = EpisodeState::Unconfirmed {
                attempt,
                class,
                until: self.now() + self.policy.timing.unconfirmed_max,
                incarnation: subject.episode.incarnation,
            };
            Some(EpisodeMove::EnterState(state, StateReason::NoQuorumOfVerdicts))
        } else {
            None
        }
    }

    /// Judges a repair on which no quorum agreed within its recovery time.
    fn unconfirmed_move(
        &self,
        subject: &Subject,
        class: FaultClass,
        until: Timestamp,
        incarnation: Incarnation,
        reading: Option<UnitReading>,
    ) -> Option<EpisodeMove> {
        if matches!(reading, Some(UnitReading::Crashed(_))) {
            Some(EpisodeMove::NextStep(StateReason::CrashedWhileSettling))
        } else if self.quorum_reports_up(subject, class) || self.quorum_reports_unproven(subject) {
            Some(EpisodeMove::Recover)
        } else if self.is_hung_after_broken_repair(subject, class) {
            Some(EpisodeMove::DeferJudgement)
        } else if self.quorum_reports_not_helped(subject, class, Timestamp::ZERO) {
            Some(EpisodeMove::NextStep(StateReason::NotHelped))
        } else if self.now() < until || reading.is_none() {
            None
        } else if reading == Some(UnitReading::Running) && subject.episode.incarnation == incarnation {
            Some(EpisodeMove::EndUnconfirmed)
        } else {
            Some(EpisodeMove::NextStep(StateReason::NotActive))
        }
    }

    /// The next transition of a subject whose ladder or budget is spent: a datastore copy, a return to Healthy, a
    /// rollback or a retry.
    fn held_move(&self, subject: &Subject, held_by: HeldBy) -> Option<EpisodeMove> {
        if let Some(copy) = self.datastore_copy_move(subject) {
            return Some(copy);
        }

        match held_by {
            HeldBy::Budget if self.check_ladder_budgets(subject).is_ok() => {
                Some(EpisodeMove::NewRound(EpisodeState::Healthy, StateReason::BudgetRefilled))
            }
            HeldBy::Budget => self.retry_move(subject),
            HeldBy::Ladder | HeldBy::Operator | HeldBy::Journal => {
                if subject.is_ladder_spent() {
                    self.late_rollback_move(subject).or_else(|| self.retry_move(subject))
                } else {
                    Some(EpisodeMove::NewRound(EpisodeState::Healthy, StateReason::WellAgain))
                }
            }
        }
    }

    /// Resumes guarding a unit that was left alone, once it has started again or needs a repair after all.
    fn stopped_move(
        &self,
        subject: &Subject,
        stopped: Incarnation,
        reading: Option<UnitReading>,
    ) -> Option<EpisodeMove> {
        if subject.episode.incarnation == stopped && self.has_become_a_crash(subject) {
            return Some(EpisodeMove::NewRound(EpisodeState::Healthy, StateReason::NotStopped));
        }

        let restarted = subject.episode.incarnation != stopped;
        let running = matches!(reading, Some(UnitReading::Running));
        let stopped_or_unknown = matches!(reading, Some(UnitReading::Operator(_)) | None);
        let has_started_again = running || (restarted && !stopped_or_unknown);
        has_started_again.then_some(EpisodeMove::NewRound(EpisodeState::Healthy, StateReason::StartedAgain))
    }

    /// Applies the transition that [`Self::next_move`] picked.
    pub(super) fn apply_move(&mut self, name: &SubjectName, next: EpisodeMove) {
        match next {
            EpisodeMove::EnterState(state, reason) => {
                if matches!(self.subject(name).state, EpisodeState::Challenged(_)) {
                    self.delay_next_challenge(name, self.policy.timing.broken.challenge);
                }
                if let EpisodeState::AwaitingApproval { class, .. } = state {
                    self.assign_approval_episode(name, class);
                }
                self.enter_state(name, state, reason);
            }
            EpisodeMove::NewRound(state, reason) => {
                if matches!(state, EpisodeState::Healthy | EpisodeState::Operator(_))
                    && self.subject(name).proposer.has_acted
                {
                    self.start_episode(name);
                } else {
                    self.kernel.start_round(name);
                }
                self.enter_state(name, state, reason);
            }
            EpisodeMove::ClearSuspicion => {
                // Start a new episode only if a repair ran in this one. Otherwise keep the episode ID.
                if self.subject(name).proposer.has_acted {
                    self.start_episode(name);
                }
                self.enter_state(name, EpisodeState::Healthy, StateReason::Quiet);
            }
            EpisodeMove::Challenge(class, detection) => self.start_challenge(name, class, detection),
            EpisodeMove::ChallengeTimedOut => self.handle_challenge_timeout(name),
            EpisodeMove::Certify(class, challenge, detection) => self.certify_fault(name, class, challenge, detection),
            EpisodeMove::ProposeStep => self.propose_step(name),
            EpisodeMove::WouldAct => self.record_would_act(name),
            EpisodeMove::PassPageStep => self.pass_page_step(name),
            EpisodeMove::OutOfBudget(spent) => {
                self.report_refusal(name, spent.into());
                self.enter_state(name, EpisodeState::Held(HeldBy::Budget), spent.into());
            }
            EpisodeMove::HandleOverdueStep => {
                let end = self.kernel.handle_overdue_step(name);
                self.handle_step_end(end);
            }
            EpisodeMove::NextStep(reason) => self.advance_ladder(name, reason),
            EpisodeMove::GoToStep(rung, reason) => self.go_to_step(name, rung, reason),
            EpisodeMove::Detour(rung, reason) => self.start_out_of_order_step(name, rung, reason),
            EpisodeMove::SkipFutileStep => self.advance_ladder(name, StateReason::FutileStep),
            EpisodeMove::Retry(step) => self.start_retry(name, step),
            EpisodeMove::EndRetry => self.end_retry(name, StateReason::RetryEnded),
            EpisodeMove::Recover => self.end_recovered_episode(name),
            EpisodeMove::EndJudgement(reason) => self.end_repair_judgement(name, reason),
            EpisodeMove::RenewSteps => self.renew_steps(name),
            EpisodeMove::DeferJudgement => {
                self.proposer_state_mut(name).unjudged_step = Some(self.subject(name).episode.rung);
                self.kernel.start_round(name);
                self.enter_state(name, EpisodeState::Suspect, StateReason::SilentWhileSettling);
            }
            EpisodeMove::EndUnconfirmed => self.end_unconfirmed_episode(name),
        }
    }

    /// Whether the unit is in a state in which it can be reported as HANG or BROKEN.
    pub(super) fn may_be_hung_or_broken(subject: &Subject, reading: Option<UnitReading>) -> bool {
        match (&subject.unit, reading) {
            (Some(unit), Some(reading)) => subject.policy.may_be_unwell(unit, reading),
            _ => false,
        }
    }

    /// The index of the repair step that suits the fault (rule S7 in `docs/protocol.md`). For any subject other than
    /// k3s, this is the episode's current step.
    ///
    /// For k3s, the reasons in the votes determine a remedy, and the first untried step with that remedy is chosen.
    /// Returns `None` until a quorum agrees on the remedy, so that no single vendor can choose or skip a step.
    pub(super) fn wanted_step_index(&self, subject: &Subject, tally: &VoteTally<'_>) -> Option<usize> {
        if subject.policy.kind != SubjectKind::K3s {
            return Some(subject.episode.rung.0 as usize);
        }

        let is_agreed =
            |remedy: &&Remedy| self.quorum_votes_match(tally, |verdict| verdict.reason.remedy() == **remedy);
        let remedy = Remedy::ALL.iter().find(is_agreed)?;

        let ladder = &subject.policy.ladder;
        let is_useful = |(number, step): (Rung, &RungPolicy)| {
            step.action.provides_remedy(*remedy)
                && !subject.ledger.has_tried(number)
                && !self.is_step_futile(subject, number, tally)
        };
        Some(subject.step_numbers().zip(ladder).position(is_useful).unwrap_or(ladder.len()))
    }
}
