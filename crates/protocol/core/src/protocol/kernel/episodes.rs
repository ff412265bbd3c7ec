//! Each subject's episode: the round, nonce, step and invocation that a vote must name.
//!
//! An episode is published even while its subject is healthy, so that agents can vote as soon as a fault occurs.
//! Proposers choose the state and the step, and may discard the votes. While a step is under way, the kernel ignores
//! those requests.

use super::budgets::{MIN_RETRY_INTERVAL, RunbookCredit, recover_ledger};
use super::vote_keeper::VoteKeeper;
use super::{Kernel, RecoveredJournal, SubjectRecord, TrustedInput, WardenEffect, WardenEvent};
use crate::protocol::codec::StatementCodec;
use crate::protocol::crash_loop::CrashLoopDetector;
use crate::protocol::episode::{CertifiedFault, EpisodeState, RunningChallenge};
use crate::protocol::evidence::{Reason, UnitState};
use crate::protocol::policy::{Action, SubjectKind};
use crate::protocol::statement::{Envelope, EpisodeStatement, StateName};
use crate::protocol::types::{EpisodeId, Incarnation, Nonce, Round, Rung, SetEpoch, SubjectName, Timestamp};
use crate::protocol::view::HeldBy;
use crate::protocol::why::StateReason;
use std::collections::{BTreeMap, BTreeSet};

impl<C: StatementCodec, P> Kernel<C, P> {
    /// Builds a subject's record from the recovered journal, and opens its first episode.
    pub(super) fn recover_subject(
        &mut self,
        name: &SubjectName,
        recovered: &RecoveredJournal,
        proposer_state: P,
    ) -> SubjectRecord<P> {
        let policy = self.policy.subjects[name].clone();
        let ledger = recover_ledger(recovered, Some(name), &policy.budget, self.uptime_at_start);

        let episode = EpisodeStatement {
            cluster: self.roster.cluster().clone(),
            node: self.roster.node().clone(),
            boot: self.boot,
            roster: self.roster.digest(),
            policy: self.policy.digest,
            subject: name.clone(),
            id: self.next_episode_id(),
            round: Round(0),
            nonce: self.next_nonce(),
            set_epoch: self.set_epoch,
            incarnation: Incarnation { boot: self.boot, ..Incarnation::default() },
            rung: ledger.rung,
            state: StateName::Healthy,
            challenge: None,
            budget: ledger.tokens,
        };

        let mut subject = SubjectRecord {
            name: name.clone(),
            policy,
            unit: None,
            crash_loop: CrashLoopDetector::default(),
            is_paused: false,
            episode,
            published: None,
            votes: VoteKeeper::default(),
            verdicts: BTreeMap::new(),
            ballots: None,
            approval: None,
            state: EpisodeState::Healthy,
            state_since: self.now,
            reason: StateReason::Started,
            step_under_way: None,
            ledger,
            used_copy_steps: BTreeSet::new(),
            runbook_credit: RunbookCredit::None,
            failed_steps: 0,
            retry_from: self.now + MIN_RETRY_INTERVAL,
            reserve_used_until: Timestamp::ZERO,
            proposer: proposer_state,
        };
        let has_copied = |step: &Rung| subject.is_datastore_copy(*step) && subject.ledger.has_tried(*step);
        subject.used_copy_steps = subject.step_numbers().filter(has_copied).collect();
        if subject.is_ladder_spent() {
            subject.state = EpisodeState::Held(HeldBy::Ladder);
            subject.reason = StateReason::LadderSpent;
        }
        subject
    }

    /// Stores a unit's state. Returns whether the episode now follows a new invocation, in a new round.
    pub(crate) fn record_unit_state(&mut self, _: TrustedInput, name: &SubjectName, state: Option<UnitState>) -> bool {
        let Some(subject) = self.subjects.get_mut(name) else { return false };
        subject.unit = state;
        let Some(unit) = state else { return false };

        subject.crash_loop.record_unit_state(self.now, &unit, subject.policy.exit_zero);
        if unit.incarnation == subject.episode.incarnation || subject.step_under_way.is_some() {
            return false;
        }

        // Reports of a crash loop are about all its invocations, which may be shorter than a heartbeat.
        let is_looping = subject.policy.kind == SubjectKind::Unit && subject.crash_loop.is_looping(self.now);
        subject.verdicts.retain(|_, latest| is_looping && latest.attestation.reason == Reason::AutoRestart);
        subject.episode.incarnation = unit.incarnation;
        subject.approval = None;
        subject.ledger.inactive();
        self.start_round(name);
        true
    }

    /// The subject, unless it has a step under way.
    fn idle_subject_mut(&mut self, name: &SubjectName) -> Option<&mut SubjectRecord<P>> {
        let subject = self.subject_mut(name);
        if subject.step_under_way.is_some() { None } else { Some(subject) }
    }

    /// Changes the subject's state for a proposer. Does nothing while a step is under way, or if `state` is one that
    /// only such a step may have.
    pub fn propose_state(&mut self, name: &SubjectName, state: EpisodeState, reason: StateReason) {
        if self.idle_subject_mut(name).is_some() && !state.is_committed() {
            self.set_state(name, state, reason);
        }
    }

    /// Changes the subject's state without any check, and emits an event if the state's name has changed.
    pub(super) fn set_state(&mut self, name: &SubjectName, state: EpisodeState, reason: StateReason) {
        let now = self.now;
        let subject = self.subject_mut(name);
        let from = subject.state.name();
        let to = state.name();
        if state == EpisodeState::Healthy {
            // An approval covers only one fault.
            subject.approval = None;
        }

        subject.state = state;
        subject.reason = reason;
        if from != to {
            subject.state_since = now;
            let episode = subject.episode.id;
            self.emit_event(WardenEvent::StateChanged { subject: name.clone(), from, to, episode, reason });
        }
    }

    pub(crate) fn running_challenge_mut(&mut self, name: &SubjectName) -> Option<&mut RunningChallenge> {
        let EpisodeState::Challenged(challenged) = &mut self.subject_mut(name).state else { return None };
        Some(challenged)
    }

    pub(crate) fn certified_fault_mut(&mut self, name: &SubjectName) -> Option<&mut CertifiedFault> {
        let EpisodeState::Certified(certified) = &mut self.subject_mut(name).state else { return None };
        Some(certified)
    }

    /// Starts the next round of this episode, with a fresh nonce and no votes.
    pub fn start_round(&mut self, name: &SubjectName) {
        let nonce = self.next_nonce();
        let Some(subject) = self.idle_subject_mut(name) else { return };
        subject.episode.round = Round(subject.episode.round.0.saturating_add(1));
        subject.episode.nonce = nonce;
        subject.votes.clear();
    }

    /// Gives the subject a new episode ID, at round 0 and at its saved position in the ladder. Does not change a
    /// subject whose step is under way.
    pub fn start_episode(&mut self, name: &SubjectName) {
        self.start_round(name);
        let id = self.next_episode_id();
        let Some(subject) = self.idle_subject_mut(name) else { return };
        subject.episode.id = id;
        subject.episode.round = Round(0);
        subject.episode.rung = subject.ledger.rung;
        subject.approval = None;
    }

    fn next_episode_id(&mut self) -> EpisodeId {
        self.episodes_opened += 1;
        EpisodeId::new(self.instance, self.episodes_opened)
    }

    /// Drops the agents' verdicts, unless the current round is already published. From then on, the verdicts are needed
    /// to reject a late vote.
    pub fn forget_verdicts_if_unpublished(&mut self, name: &SubjectName) {
        let subject = self.subject_mut(name);
        let is_published = subject.published.as_ref().is_some_and(|(last, _)| last.nonce == subject.episode.nonce);
        if !is_published {
            subject.verdicts.clear();
        }
    }

    /// Increases the [`SetEpoch`] counter. Every vote names the counter's value, so this at once invalidates all
    /// earlier HANG and BROKEN votes on personas.
    pub(super) fn invalidate_persona_votes(&mut self) {
        self.set_epoch = SetEpoch(self.set_epoch.0 + 1);
        for subject in self.subjects.values_mut() {
            subject.episode.set_epoch = self.set_epoch;
        }
    }

    /// Asks for votes on this step. The saved position in the ladder does not change.
    pub fn request_votes_on_step(&mut self, name: &SubjectName, step: Rung) {
        let Some(subject) = self.idle_subject_mut(name) else { return };
        subject.episode.rung = step;
        subject.approval = None;
    }

    /// Asks for votes on this step, and saves it as the position in the ladder. It may be past the end.
    pub fn go_to_step(&mut self, name: &SubjectName, step: Rung) {
        self.request_votes_on_step(name, step);
        let Some(subject) = self.idle_subject_mut(name) else { return };
        subject.ledger.rung = step;
        subject.ledger.exhausted = subject.step(step).is_none();
        self.save_ledger(name);
    }

    /// Returns the subject to the first step of its ladder, and keeps the cool-down.
    pub fn restart_ladder(&mut self, name: &SubjectName) {
        let Some(subject) = self.idle_subject_mut(name) else { return };
        subject.note_failed_steps();
        subject.ledger.reset_steps();
        subject.episode.rung = subject.ledger.rung;
        self.save_ledger(name);
    }

    /// Counts the current step as tried, if it is a page. Any other step counts once it is authorised.
    pub fn mark_page_step_tried(&mut self, name: &SubjectName) {
        let subject = self.subject_mut(name);
        if subject.step(subject.episode.rung).is_some_and(|step| step.action == Action::Page) {
            subject.ledger.try_rung(subject.episode.rung);
        }
    }

    pub fn mark_steps_untried(&mut self, name: &SubjectName, steps: &[Rung]) {
        let subject = self.subject_mut(name);
        steps.iter().for_each(|step| subject.ledger.untry_rung(*step));
        self.save_ledger(name);
    }

    /// Signs and sends the subject's episode, if it has changed. `state` and `challenge` only inform the agents.
    pub fn publish_episode(&mut self, name: &SubjectName, state: StateName, challenge: Option<Nonce>) {
        let subject = &self.subjects[name];
        let statement = EpisodeStatement { state, challenge, budget: subject.ledger.tokens, ..subject.episode.clone() };
        let is_unchanged = subject.published.as_ref().is_some_and(|(last, _)| *last == statement);
        if !self.journal.is_usable() || is_unchanged {
            return;
        }

        let envelope = Envelope::seal(&statement, &self.key, &self.codec);
        self.subject_mut(name).published = Some((statement, envelope.clone()));
        self.effects.push(WardenEffect::Publish { subject: name.clone(), episode: envelope });
    }
}
