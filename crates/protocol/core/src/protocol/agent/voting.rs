//! Decides when an agent casts, renews and withdraws its votes.
//!
//! * The agent votes APPROVE as soon as it sees a repairable fault in the unit invocation that the episode names. This
//!   needs an open session, and the same roster and policy as the warden. It never votes on its own vendor's agents.
//! * The agent votes again when the episode changes, and every quarter of `vote_ttl` if there is a newer observation.
//!   For a crash or hang there always is one. For failing ticks, the agent must first read the wrapper's tick state
//!   again.
//! * While idle (see `is_idle`), the agent sends these renewals to the warden only. It also renews CRASH and HANG votes
//!   half as often, unless its timers are firing late.
//! * The agent neither casts nor renews a BROKEN vote while a tick runs. When the warden challenges a BROKEN vote, the
//!   agent must read the tick state again before it answers.
//! * The agent sends one WITHDRAW as soon as its verdict differs from its vote.
//! * The agent does not vote while the episode's state is Operator, Held or Acting.

use super::super::codec::StatementCodec;
use super::super::evidence::FaultClass;
use super::super::statement::{EpisodeStatement, StateName, Vote, VoteChoice};
use super::super::types::{EpisodeId, Incarnation, Nonce, Round, Rung, SetEpoch, SubjectName, Timestamp};
use super::observation::{BrokenMark, Observation};
use super::pace::Recipients;
use super::{Agent, AgentEffect, AgentEvent};

/// The content of a vote. Voting again with the same content only renews the vote.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
struct VoteContent {
    episode: EpisodeId,
    round: Round,
    nonce: Nonce,
    set_epoch: SetEpoch,
    incarnation: Incarnation,
    rung: Rung,
    class: FaultClass,
    challenge: Option<Nonce>,
}

/// This agent's current vote on a subject.
#[derive(Clone, Copy, Debug, Hash)]
pub(super) struct OwnVote {
    content: VoteContent,
    signed_at: Timestamp,
    observed_at: Timestamp,
    /// When to renew the vote. `None` if no timer applies, for example because a BROKEN vote is renewed only after a
    /// new observation.
    pub(super) renew_at: Option<Timestamp>,
}

/// The next action for this agent's vote on a subject.
enum VoteDecision {
    /// Cast the vote, or renew it before it expires.
    Approve(VoteContent),
    /// Observe the subject again before voting, to answer the warden's challenge with this nonce.
    ObserveAgain(Nonce),
    /// Send nothing. An earlier vote stays valid until its `vote_ttl` ends.
    Abstain,
}

/// Decides what to do in `episode`, given this agent's observation of the subject and its current `vote`, if any.
fn decide_vote(observation: &Observation, episode: &EpisodeStatement, vote: Option<&OwnVote>) -> VoteDecision {
    let attestation = observation.attestation();
    let Some(class) = attestation.repairable_fault() else {
        return VoteDecision::Abstain;
    };
    let is_other_run = attestation.incarnation != episode.incarnation;
    let is_voting_closed = matches!(episode.state, StateName::Operator | StateName::Held | StateName::Acting);
    let would_interrupt_tick = class == FaultClass::Broken && observation.is_ticking();
    if is_other_run || is_voting_closed || would_interrupt_tick {
        return VoteDecision::Abstain;
    }

    let already_answered = vote
        .filter(|vote| (vote.content.episode, vote.content.nonce) == (episode.id, episode.nonce))
        .and_then(|vote| vote.content.challenge);
    // A challenge is the warden's request to check the fault again. Only a BROKEN vote answers one, and only after a
    // fresh observation.
    let challenge = if class == FaultClass::Broken {
        match episode.challenge {
            Some(challenge) if observation.answered_challenge() == Some(challenge) => Some(challenge),
            Some(challenge) if episode.state == StateName::Challenged => return VoteDecision::ObserveAgain(challenge),
            _ => already_answered,
        }
    } else {
        None
    };

    VoteDecision::Approve(VoteContent {
        episode: episode.id,
        round: episode.round,
        nonce: episode.nonce,
        set_epoch: episode.set_epoch,
        incarnation: episode.incarnation,
        rung: episode.rung,
        class,
        challenge,
    })
}

impl<C: StatementCodec> Agent<C> {
    /// Casts, renews or withdraws votes to match this agent's current verdicts.
    pub(super) fn update_votes(&mut self, now: Timestamp, out: &mut Vec<AgentEffect>) {
        if !self.is_warden_link_open() {
            return;
        }

        let config = self.config.clone();
        let policy = &config.policy;
        let own_vendor = config.roster.member(&config.persona).map(|member| member.vendor.clone());

        for (subject, subject_policy) in &policy.subjects {
            if own_vendor.is_none() || subject_policy.excluded_vendor() == own_vendor.as_ref() {
                continue;
            }
            let Some(observation) = self.observations.get(subject) else { continue };
            if observation.attestation().repairable_fault().is_none() && !self.votes.contains_key(subject) {
                // No fault to vote on, and no vote to withdraw.
                continue;
            }

            let Some(published) = self.episodes.get(subject).filter(|published| published.mismatch.is_none()) else {
                continue;
            };
            let episode = published.statement.clone();
            self.withdraw_unsupported_vote(now, subject, &episode, out);

            let Some(observation) = self.observations.get(subject) else { continue };
            match decide_vote(observation, &episode, self.votes.get(subject)) {
                VoteDecision::Approve(content) => {
                    let ttl = policy.timing.class(content.class, &subject_policy.kind).map(|timing| timing.vote_ttl);
                    let renewal_interval = ttl.unwrap_or_default() / 4;
                    self.cast_or_renew_vote(now, subject, content, renewal_interval, out);
                }
                VoteDecision::ObserveAgain(challenge) => {
                    self.votes.entry(subject.clone()).and_modify(|vote| vote.renew_at = None);
                    let is_new_challenge =
                        self.pending_challenges.insert(subject.clone(), challenge) != Some(challenge);
                    if is_new_challenge {
                        out.push(AgentEffect::Observe { subject: subject.clone(), challenge });
                    }
                }
                VoteDecision::Abstain => {
                    self.votes.entry(subject.clone()).and_modify(|vote| vote.renew_at = None);
                }
            }
        }
    }

    /// Withdraws this agent's vote on `subject` if its current verdict no longer supports that vote. No WITHDRAW is
    /// sent for a vote from an earlier round, because that vote is already invalid.
    fn withdraw_unsupported_vote(
        &mut self,
        now: Timestamp,
        subject: &SubjectName,
        episode: &EpisodeStatement,
        out: &mut Vec<AgentEffect>,
    ) {
        let (Some(vote), Some(observation)) = (self.votes.get(subject).copied(), self.observations.get(subject)) else {
            return;
        };
        let attestation = observation.attestation();
        let is_supported = attestation.repairable_fault() == Some(vote.content.class)
            && attestation.incarnation == vote.content.incarnation;
        if is_supported {
            return;
        }

        self.votes.remove(subject);
        let is_current_round = (vote.content.episode, vote.content.round, vote.content.nonce)
            == (episode.id, episode.round, episode.nonce);
        if is_current_round {
            self.send_vote(now, subject, vote.content, VoteChoice::Withdraw, Recipients::WardenAndPeers, out);
        }
    }

    /// Sends an APPROVE vote. If the same vote was sent before, renews it only once its `renewal` interval has passed
    /// and there is a newer observation.
    fn cast_or_renew_vote(
        &mut self,
        now: Timestamp,
        subject: &SubjectName,
        content: VoteContent,
        renewal: std::time::Duration,
        out: &mut Vec<AgentEffect>,
    ) {
        let is_idle = self.is_idle(now);
        // While idle (see `is_idle`), renew CRASH and HANG votes half as often, unless this agent's timers are firing
        // late. A late renewal could then arrive after the vote expires.
        let is_relaxed = is_idle && !self.is_slow() && content.class != FaultClass::Broken;
        // If `is_relaxed`, align the vote's renewal with a heartbeat, so that the warden wakes once for both.
        let renewal_due =
            |signed: Timestamp| if is_relaxed { signed.next_multiple_of(renewal * 2) } else { signed + renewal };
        let mut recipients = Recipients::WardenAndPeers;

        let Some(observation) = self.observations.get_mut(subject) else { return };
        let observed_at = observation.attestation().observed_at;
        if let Some(vote) = self.votes.get_mut(subject).filter(|vote| vote.content == content) {
            // Crash and hang votes are renewed on a timer. A BROKEN vote is renewed only when a new reading arrives.
            vote.renew_at = (content.class != FaultClass::Broken).then_some(renewal_due(vote.signed_at));
            if now < renewal_due(vote.signed_at) || observed_at <= vote.observed_at {
                return;
            }
            if is_idle {
                recipients = Recipients::Warden;
            }
        }

        if content.class == FaultClass::Broken {
            // Mark the subject as broken, so that one more failed tick is enough for DOWN. Keep an existing mark for
            // the same run, because it may hold the time of a repair.
            let is_marked = observation
                .broken_mark
                .is_some_and(|mark| mark.incarnation == content.incarnation && mark.has_seen_every_tick);
            if !is_marked {
                observation.broken_mark =
                    Some(BrokenMark { incarnation: content.incarnation, repaired_at: None, has_seen_every_tick: true });
            }
        }

        let renew_at = (content.class != FaultClass::Broken).then_some(renewal_due(now));
        self.send_vote(now, subject, content, VoteChoice::Approve, recipients, out);
        self.votes.insert(subject.clone(), OwnVote { content, signed_at: now, observed_at, renew_at });
    }

    /// Signs a vote that carries this agent's current attestation, and sends it.
    fn send_vote(
        &mut self,
        now: Timestamp,
        subject: &SubjectName,
        content: VoteContent,
        choice: VoteChoice,
        recipients: Recipients,
        out: &mut Vec<AgentEffect>,
    ) {
        let Some(attestation) = self.observations.get(subject).map(|observation| observation.attestation().clone())
        else {
            return;
        };
        let observed_at = if choice == VoteChoice::Approve { attestation.observed_at } else { now };
        let Some(header) = self.next_header(observed_at) else { return };
        let vote = Vote {
            header,
            episode: content.episode,
            round: content.round,
            nonce: content.nonce,
            set_epoch: content.set_epoch,
            subject: subject.clone(),
            incarnation: content.incarnation,
            rung: content.rung,
            class: content.class,
            choice,
            challenge: content.challenge,
            attestation,
        };

        let envelope = self.seal_and_store(&vote);
        out.push(AgentEffect::ToWarden(envelope.clone()));
        if recipients == Recipients::WardenAndPeers {
            out.push(AgentEffect::Broadcast(envelope));
        }

        out.push(AgentEffect::Event(AgentEvent::Voted {
            subject: subject.clone(),
            episode: content.episode,
            kind: choice.as_str(),
            is_renewal: self.votes.get(subject).is_some_and(|last| last.content == content),
        }));
    }
}
