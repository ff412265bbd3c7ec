//! A proposer that calls every method which the kernel offers to proposers, at random.
//!
//! It is greedy: it mostly leaves the votes alone, and asks for an action whenever it can. Its state is that of its thread,
//! so that the simulated nodes can stay ignorant of it.

use std::cell::RefCell;
use std::collections::BTreeMap;
use std::time::Duration;
use testkit::protocol::signatures::Scheme;
use testkit::rng::Rng;
use zeta_bft_core::protocol::episode::{CertifiedFault, EpisodeState};
use zeta_bft_core::protocol::evidence::FaultClass;
use zeta_bft_core::protocol::kernel::{
    Kernel, ModelChoice, ProposalDenial, RunbookProposal, StepKind, VOTABLE_CLASSES,
};
use zeta_bft_core::protocol::runbook::entry::{RunbookEvent, TransactionPhase};
use zeta_bft_core::protocol::statement::{ActionOutcome, StateName};
use zeta_bft_core::protocol::types::{Rung, SubjectName, Timestamp};
use zeta_bft_core::protocol::view::HeldBy;
use zeta_bft_core::protocol::warden::{Warden, WardenEffect, WardenInput};
use zeta_bft_core::protocol::why::StateReason;

struct Proposer {
    rng: Rng,
    /// One in so many turns of a subject gets a call that may discard its votes.
    calm: u64,
    answers: BTreeMap<String, u64>,
}

thread_local! {
    static PROPOSER: RefCell<Proposer> = RefCell::new(Proposer { rng: Rng::new(0), calm: 1, answers: BTreeMap::new() });
}

/// Seeds this thread's proposer. Returns what to call in place of [`Warden::step`].
pub fn start(seed: u64) -> fn(&mut Warden<Scheme>, Timestamp, u64, WardenInput) -> Vec<WardenEffect> {
    PROPOSER.with_borrow_mut(|proposer| {
        proposer.rng = Rng::new(!seed);
        proposer.calm = *proposer.rng.pick(&[4, 30, 200]);
    });
    |warden, now, wall_ms, input| {
        warden.step_with_proposer(now, wall_ms, input, |kernel| PROPOSER.with_borrow_mut(|it| it.propose(kernel)))
    }
}

/// How often the kernel has given each answer in this thread: what it authorised, or the name of its refusal.
pub fn answers() -> BTreeMap<String, u64> {
    PROPOSER.with_borrow(|proposer| proposer.answers.clone())
}

impl Proposer {
    fn propose<P>(&mut self, kernel: &mut Kernel<Scheme, P>) {
        let is_in_doubt = self.rng.chance(1);
        kernel.refill_budgets(|_| is_in_doubt);
        kernel.extend_approvals();
        kernel.save_uptime_if_due();

        for name in &Vec::from_iter(kernel.subjects().keys().cloned()) {
            if self.rng.below(self.calm) == 0 {
                self.meddle(kernel, name);
            }
            let subject = &kernel.subjects()[name];
            let voted = VOTABLE_CLASSES.into_iter().find(|class| !kernel.tally_votes(subject, *class).votes.is_empty());
            if let Some(class) = voted.filter(|_| self.rng.chance(50)) {
                self.propose_step(kernel, name, class);
            }
            if self.rng.chance(70) {
                let state =
                    if self.rng.below(self.calm) == 0 { *self.rng.pick(StateName::ALL) } else { StateName::Healthy };
                kernel.publish_episode(name, state, None);
            }
        }

        if !kernel.runbooks().configured.is_empty() {
            self.propose_runbook(kernel);
        }
    }

    fn count<T>(&mut self, authorised: &str, answer: Result<T, ProposalDenial>) {
        let name = answer.map_or_else(|denial| format!("{denial:?}"), |_| authorised.to_owned());
        *self.answers.entry(name.split('(').next().unwrap().to_owned()).or_default() += 1;
    }

    fn propose_step<P>(&mut self, kernel: &mut Kernel<Scheme, P>, name: &SubjectName, class: FaultClass) {
        let (kind, why, reason) = *self
            .rng
            .pick(&[(StepKind::Ladder, StateReason::Quorum, "step"), (StepKind::Retry, StateReason::Retry, "retry")]);
        let now = kernel.now();
        let deadline = now + Duration::from_secs(5);
        let certified = CertifiedFault {
            class,
            at: now,
            order: 0,
            place: None,
            challenge: None,
            detection: Duration::ZERO,
            deadline,
        };

        // The checker learns of a retry from these two changes of state.
        kernel.propose_state(name, EpisodeState::Held(HeldBy::Ladder), StateReason::Accused);
        if self.rng.chance(95) {
            kernel.propose_state(name, EpisodeState::Certified(certified), why);
        }

        let answer = kernel.authorise_step(name, kind);
        self.count(reason, answer);
        if self.rng.chance(10) {
            self.count("would act", kernel.record_would_act(name));
        }
        if answer == Err(ProposalDenial::NotApproved) {
            kernel.propose_state(name, EpisodeState::AwaitingApproval { class, until: deadline }, StateReason::Accused);
        }
    }

    fn meddle<P>(&mut self, kernel: &mut Kernel<Scheme, P>, name: &SubjectName) {
        let subject = &kernel.subjects()[name];
        let step = Rung(self.rng.below(subject.policy.ladder.len() as u64 + 1) as u32);
        let class = *self.rng.pick(FaultClass::ALL);
        let attempt = subject.current_attempt();
        let incarnation = subject.episode.incarnation;
        let until = kernel.now();

        match self.rng.below(16) {
            0 => kernel.start_round(name),
            1 => kernel.start_episode(name),
            2 => kernel.request_votes_on_step(name, step),
            3 => kernel.go_to_step(name, step),
            4 => kernel.restart_ladder(name),
            5 => kernel.mark_steps_untried(name, &[step]),
            6 => kernel.mark_page_step_tried(name),
            7 => kernel.forget_verdicts_if_unpublished(name),
            8 => kernel.request_unit_reread(name),
            9 => _ = kernel.start_round_after_step(name),
            10 => _ = kernel.end_step_if_complete(name),
            11 => _ = kernel.handle_overdue_step(name),
            12 => self.propose_step(kernel, name, class),
            13 => {
                kernel.propose_state(
                    name,
                    EpisodeState::Unconfirmed { attempt, class, until, incarnation },
                    StateReason::Accused,
                );
                kernel.record_unconfirmed_outcome(name);
            }
            _ => {
                // Another subject's state may be one of a step that is under way.
                let states = Vec::from_iter(kernel.subjects().values().map(|other| other.state.clone()));
                kernel.propose_state(name, self.rng.pick(&states).clone(), StateReason::Accused);
            }
        }
    }

    fn propose_runbook<P>(&mut self, kernel: &mut Kernel<Scheme, P>) {
        let index = self.rng.index(kernel.runbooks().configured.len());
        let runbook = kernel.runbooks().configured[index].clone();
        let name = Some(runbook.name.as_str());
        let class = *self.rng.pick(FaultClass::ALL);
        let personas = kernel.agents().keys().map(ToString::to_string).collect();
        let choice = self.rng.chance(10).then(|| ModelChoice { question: "made up".into(), personas });
        let proposal = RunbookProposal { index, class, choice };

        self.count("runbook", kernel.authorise_runbook(&proposal, Vec::new()));
        match self.rng.below(24) {
            0..=3 => self.count("undo", kernel.authorise_undo(index, class)),
            4..=7 => self.count("order", kernel.authorise_runbook_order(class, Vec::new())),
            8 => self.count("would run", kernel.record_would_run(&proposal)),
            9..=11 => {
                let phases = [
                    TransactionPhase::Running,
                    TransactionPhase::Verifying,
                    TransactionPhase::UndoDue,
                    TransactionPhase::Undoing,
                    TransactionPhase::UndoLost,
                ];
                kernel.record_runbook_judgement(&runbook.name, *self.rng.pick(&phases), None);
            }
            // The judge learns from the event that the transaction has ended.
            12 if kernel.journal().is_usable() && kernel.close_runbook(&runbook.name).is_some() => {
                kernel.record_runbook_event(&runbook.subject, name, RunbookEvent::Left, ActionOutcome::Unconfirmed, "");
            }
            13 => _ = kernel.permit_or_abort_command(),
            14 => _ = kernel.end_command_if_overdue(),
            15 => kernel.runbook_marks_mut().clear(),
            16 => kernel.healthy_before_mut(&runbook.name).into_iter().for_each(Vec::clear),
            17 => kernel.save_runbooks(),
            18 if self.rng.chance(20) => kernel.reset_ballot_box(&runbook.subject),
            20 => kernel.refund_ladder(&runbook.subject),
            19 if self.rng.chance(20) => kernel.drop_runbook_order(),
            _ => {}
        }
    }
}
