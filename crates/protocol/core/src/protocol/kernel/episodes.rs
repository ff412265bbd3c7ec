//! Each subject's episode: the round, nonce, step and invocation that a vote must name.
//!
//! An episode is published even while its subject is healthy, so that agents can vote as soon as a fault occurs.
//! Proposers choose the state and the step, and may discard the votes. While a step is under way, they are ignored.

use super::budgets::{Credit, MIN_RETRY_INTERVAL, recover_ledger};
use super::vote_keeper::VoteKeeper;
use super::{Kernel, Recovered, Subject, Trusted, WardenEffect, WardenEvent};
use crate::protocol::codec::StatementCodec;
use crate::protocol::crash_loop::CrashLoop;
use crate::protocol::episode::{Certified, Challenged, State};
use crate::protocol::evidence::{Reason, UnitState};
use crate::protocol::policy::{Action, SubjectKind};
use crate::protocol::statement::{Envelope, EpisodeStatement, StateName};
use crate::protocol::types::{EpisodeId, Incarnation, Nonce, Round, Rung, SetEpoch, SubjectName, Timestamp};
use crate::protocol::view::HeldBy;
use crate::protocol::why::Why;
use std::collections::{BTreeMap, BTreeSet};

impl<C: StatementCodec, P> Kernel<C, P> {
    pub(super) fn first_episode(&mut self, name: &SubjectName, recovered: &Recovered, plan: P) -> Subject<P> {
        let policy = self.policy.subjects[name].clone();
        let mut ledger = recover_ledger(recovered, Some(name), &policy.budget, self.accumulated_before);
        if self.default_limits.budgets.contains(name) && policy.kind != SubjectKind::K3s {
            ledger.refill_with_uptime();
        }

        let episode = EpisodeStatement {
            cluster: self.roster.cluster().clone(),
            node: self.roster.node().clone(),
            boot: self.boot,
            roster: self.roster.digest(),
            policy: self.policy.digest,
            subject: name.clone(),
            id: self.next_episode(),
            round: Round(0),
            nonce: self.next_nonce(),
            set_epoch: self.set_epoch,
            incarnation: Incarnation { boot: self.boot, ..Incarnation::default() },
            rung: ledger.rung,
            state: StateName::Healthy,
            challenge: None,
            budget: ledger.tokens,
        };

        let mut subject = Subject {
            name: name.clone(),
            policy,
            unit: None,
            crash_loop: CrashLoop::default(),
            episode,
            published: None,
            votes: VoteKeeper::default(),
            words: BTreeMap::new(),
            ballots: None,
            approved: None,
            state: State::Healthy,
            since: self.now,
            reason: Why::Started,
            under_way: None,
            ledger,
            copies: BTreeSet::new(),
            runbook_credit: Credit::None,
            failed_steps: 0,
            retry_from: self.now + MIN_RETRY_INTERVAL,
            reserve_used_until: Timestamp::ZERO,
            plan,
        };
        let has_copied = |step: &Rung| subject.is_datastore_copy(*step) && subject.ledger.has_tried(*step);
        subject.copies = subject.steps().filter(has_copied).collect();
        if subject.is_ladder_spent() {
            subject.state = State::Held(HeldBy::Ladder);
            subject.reason = Why::LadderSpent;
        }
        subject
    }

    /// Stores a unit's state. Returns whether the episode now follows a new invocation, in a new round.
    pub fn set_unit(&mut self, _: Trusted, name: &SubjectName, state: Option<UnitState>) -> bool {
        let Some(subject) = self.subjects.get_mut(name) else { return false };
        subject.unit = state;
        let Some(unit) = state else { return false };

        subject.crash_loop.count(self.now, &unit, subject.policy.exit_zero);
        if unit.incarnation == subject.episode.incarnation || subject.under_way.is_some() {
            return false;
        }

        // Reports of a crash loop are about all its invocations, which may be shorter than a heartbeat.
        let is_looping = subject.policy.kind == SubjectKind::Unit && subject.crash_loop.is_looping(self.now);
        subject.words.retain(|_, latest| is_looping && latest.attestation.reason == Reason::AutoRestart);
        subject.episode.incarnation = unit.incarnation;
        subject.approved = None;
        subject.ledger.inactive();
        self.new_round(name);
        true
    }

    /// The subject, unless it has a step under way.
    fn idle_mut(&mut self, name: &SubjectName) -> Option<&mut Subject<P>> {
        Some(self.subject_mut(name)).filter(|subject| subject.under_way.is_none())
    }

    /// Enters any state but those of a step that is under way.
    pub fn enter(&mut self, name: &SubjectName, state: State, reason: Why) {
        if self.idle_mut(name).is_some() && !state.is_committed() {
            self.set_state(name, state, reason);
        }
    }

    pub(super) fn set_state(&mut self, name: &SubjectName, state: State, reason: Why) {
        let now = self.now;
        let subject = self.subject_mut(name);
        let from = subject.state.name();
        let to = state.name();
        if state == State::Healthy {
            // An approval covers only one fault.
            subject.approved = None;
        }

        subject.state = state;
        subject.reason = reason;
        if from != to {
            subject.since = now;
            let episode = subject.episode.id;
            self.report(WardenEvent::StateChanged { subject: name.clone(), from, to, episode, reason });
        }
    }

    pub fn challenged_mut(&mut self, name: &SubjectName) -> Option<&mut Challenged> {
        let State::Challenged(challenged) = &mut self.subject_mut(name).state else { return None };
        Some(challenged)
    }

    pub fn certified_mut(&mut self, name: &SubjectName) -> Option<&mut Certified> {
        let State::Certified(certified) = &mut self.subject_mut(name).state else { return None };
        Some(certified)
    }

    /// Starts the next round of this episode, with a fresh nonce and no votes.
    pub fn new_round(&mut self, name: &SubjectName) {
        let nonce = self.next_nonce();
        let Some(subject) = self.idle_mut(name) else { return };
        subject.episode.round = Round(subject.episode.round.0.saturating_add(1));
        subject.episode.nonce = nonce;
        subject.votes.clear();
    }

    pub fn new_episode(&mut self, name: &SubjectName) {
        self.new_round(name);
        let id = self.next_episode();
        let Some(subject) = self.idle_mut(name) else { return };
        subject.episode.id = id;
        subject.episode.round = Round(0);
        subject.episode.rung = subject.ledger.rung;
        subject.approved = None;
    }

    fn next_episode(&mut self) -> EpisodeId {
        self.episodes_opened += 1;
        EpisodeId::new(self.instance, self.episodes_opened)
    }

    /// Drops the verdicts, if the round has not been published yet. After that, they are needed to reject a late vote.
    pub fn forget_verdicts(&mut self, name: &SubjectName) {
        let subject = self.subject_mut(name);
        if subject.published.as_ref().is_none_or(|(published, _)| published.nonce != subject.episode.nonce) {
            subject.words.clear();
        }
    }

    /// Increases the [`SetEpoch`] counter. Every vote names the counter's value, so this at once invalidates all
    /// earlier HANG and BROKEN votes on personas.
    pub(super) fn raise_set_epoch(&mut self) {
        self.set_epoch = SetEpoch(self.set_epoch.0 + 1);
        for subject in self.subjects.values_mut() {
            subject.episode.set_epoch = self.set_epoch;
        }
    }

    /// Asks for votes on this step. The saved position in the ladder does not change.
    pub fn ask_for_step(&mut self, name: &SubjectName, step: Rung) {
        let Some(subject) = self.idle_mut(name) else { return };
        subject.episode.rung = step;
        subject.approved = None;
    }

    /// Asks for votes on this step, and saves it as the position in the ladder. It may be past the end.
    pub fn go_to_step(&mut self, name: &SubjectName, step: Rung) {
        self.ask_for_step(name, step);
        let Some(subject) = self.idle_mut(name) else { return };
        subject.ledger.rung = step;
        subject.ledger.exhausted = subject.step(step).is_none();
        self.save_ledger(name);
    }

    /// Returns to the first step. The cool-down stays.
    pub fn restart_ladder(&mut self, name: &SubjectName) {
        let Some(subject) = self.idle_mut(name) else { return };
        subject.note_failed_steps();
        subject.ledger.renew_steps();
        subject.episode.rung = subject.ledger.rung;
        self.save_ledger(name);
    }

    /// Counts the current step as tried, if it is a page. Any other step counts once it is authorised.
    pub fn pass_page_step(&mut self, name: &SubjectName) {
        let subject = self.subject_mut(name);
        if subject.step(subject.episode.rung).is_some_and(|step| step.action == Action::Page) {
            subject.ledger.try_rung(subject.episode.rung);
        }
    }

    pub fn forget_steps(&mut self, name: &SubjectName, steps: &[Rung]) {
        let subject = self.subject_mut(name);
        steps.iter().for_each(|step| subject.ledger.untry_rung(*step));
        self.save_ledger(name);
    }

    /// Signs and sends the subject's episode, if it has changed. `state` and `challenge` only inform the agents.
    pub fn publish(&mut self, name: &SubjectName, state: StateName, challenge: Option<Nonce>) {
        let subject = &self.subjects[name];
        let statement = EpisodeStatement { state, challenge, budget: subject.ledger.tokens, ..subject.episode.clone() };
        if !self.journal.is_usable() || subject.published.as_ref().is_some_and(|(last, _)| *last == statement) {
            return;
        }

        let envelope = Envelope::seal(&statement, &self.key, &self.codec);
        self.subject_mut(name).published = Some((statement, envelope.clone()));
        self.out.push(WardenEffect::Publish { subject: name.clone(), episode: envelope });
    }
}
