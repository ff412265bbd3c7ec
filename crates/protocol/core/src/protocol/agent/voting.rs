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
use super::super::statement::{Choice, EpisodeStatement, StateName, Vote};
use super::super::types::{EpisodeId, Incarnation, Nonce, Round, Rung, SetEpoch, SubjectName, Timestamp};
use super::observation::{KnownBroken, Observation};
use super::pace::Receivers;
use super::{Agent, AgentEffect, AgentEvent};

/// The content of a vote. Voting again with the same content only renews the vote.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
struct Ballot {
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
    ballot: Ballot,
    signed_at: Timestamp,
    observed_at: Timestamp,
    /// When to renew the vote. `None` if no timer applies, for example because a BROKEN vote is renewed only after a
    /// new observation.
    pub(super) renew_at: Option<Timestamp>,
}

/// The next action for this agent's vote on a subject.
enum Decision {
    /// Cast the vote, or renew it before it expires.
    Approve(Ballot),
    /// Observe the subject again before voting, to answer the warden's challenge with this nonce.
    Observe(Nonce),
    /// Send nothing. An earlier vote stays valid until its `vote_ttl` ends.
    Abstain,
}

fn decide(observation: &Observation, episode: &EpisodeStatement, vote: Option<&OwnVote>) -> Decision {
    let attestation = observation.attestation();
    let Some(class) = attestation.repairable_fault() else {
        return Decision::Abstain;
    };
    if attestation.incarnation != episode.incarnation
        || matches!(episode.state, StateName::Operator | StateName::Held | StateName::Acting)
        || (class == FaultClass::Broken && observation.is_ticking())
    {
        return Decision::Abstain;
    }

    let answered = vote
        .filter(|vote| (vote.ballot.episode, vote.ballot.nonce) == (episode.id, episode.nonce))
        .and_then(|vote| vote.ballot.challenge);
    let challenge = match episode.challenge.filter(|_| class == FaultClass::Broken) {
        Some(challenge) if observation.challenge_met() == Some(challenge) => Some(challenge),
        Some(challenge) if episode.state == StateName::Challenged => return Decision::Observe(challenge),
        _ => answered.filter(|_| class == FaultClass::Broken),
    };

    Decision::Approve(Ballot {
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
    pub(super) fn vote(&mut self, now: Timestamp, out: &mut Vec<AgentEffect>) {
        if !self.link_is_open() {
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
            self.withdraw(now, subject, &episode, out);

            let Some(observation) = self.observations.get(subject) else { continue };
            match decide(observation, &episode, self.votes.get(subject)) {
                Decision::Approve(ballot) => {
                    let ttl = policy.timing.class(ballot.class, &subject_policy.kind).map(|timing| timing.vote_ttl);
                    self.approve(now, subject, ballot, ttl.unwrap_or_default() / 4, out);
                }
                Decision::Observe(challenge) => {
                    self.votes.entry(subject.clone()).and_modify(|vote| vote.renew_at = None);
                    if self.observing.insert(subject.clone(), challenge) != Some(challenge) {
                        out.push(AgentEffect::Observe { subject: subject.clone(), challenge });
                    }
                }
                Decision::Abstain => {
                    self.votes.entry(subject.clone()).and_modify(|vote| vote.renew_at = None);
                }
            }
        }
    }

    /// Withdraws this agent's vote on `subject` if its current verdict no longer supports that vote. No WITHDRAW is
    /// sent for a vote from an earlier round, because that vote is already invalid.
    fn withdraw(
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
        let stands = attestation.repairable_fault() == Some(vote.ballot.class)
            && attestation.incarnation == vote.ballot.incarnation;
        if stands {
            return;
        }
        self.votes.remove(subject);
        if (vote.ballot.episode, vote.ballot.round, vote.ballot.nonce) == (episode.id, episode.round, episode.nonce) {
            self.sign_vote(now, subject, vote.ballot, Choice::Withdraw, Receivers::WardenAndPeers, out);
        }
    }

    fn approve(
        &mut self,
        now: Timestamp,
        subject: &SubjectName,
        ballot: Ballot,
        renewal: std::time::Duration,
        out: &mut Vec<AgentEffect>,
    ) {
        let is_idle = self.is_idle(now);
        // While idle (see `is_idle`), renew CRASH and HANG votes half as often, unless this agent's timers are firing
        // late. A late renewal could then arrive after the vote expires.
        let is_relaxed = is_idle && !self.is_slow() && ballot.class != FaultClass::Broken;
        // If `is_relaxed`, align the vote's renewal with a heartbeat, so that the warden wakes once for both.
        let due = |signed: Timestamp| if is_relaxed { signed.next_multiple_of(renewal * 2) } else { signed + renewal };
        let mut receivers = Receivers::WardenAndPeers;

        let Some(observation) = self.observations.get_mut(subject) else { return };
        let observed_at = observation.attestation().observed_at;
        if let Some(vote) = self.votes.get_mut(subject).filter(|vote| vote.ballot == ballot) {
            // Crash and hang votes are renewed on a timer. A BROKEN vote is renewed only when a new reading arrives.
            vote.renew_at = (ballot.class != FaultClass::Broken).then_some(due(vote.signed_at));
            if now < due(vote.signed_at) || observed_at <= vote.observed_at {
                return;
            }
            if is_idle {
                receivers = Receivers::Warden;
            }
        }

        if ballot.class == FaultClass::Broken {
            let voted = KnownBroken { incarnation: ballot.incarnation, repaired_at: None, watched: true };
            let known = observation.broken.filter(|known| KnownBroken { repaired_at: None, ..*known } == voted);
            observation.broken = Some(known.unwrap_or(voted));
        }

        let renew_at = (ballot.class != FaultClass::Broken).then_some(due(now));
        self.votes.insert(subject.clone(), OwnVote { ballot, signed_at: now, observed_at, renew_at });
        self.sign_vote(now, subject, ballot, Choice::Approve, receivers, out);
    }

    fn sign_vote(
        &mut self,
        now: Timestamp,
        subject: &SubjectName,
        ballot: Ballot,
        choice: Choice,
        receivers: Receivers,
        out: &mut Vec<AgentEffect>,
    ) {
        let Some(attestation) = self.observations.get(subject).map(|seen| seen.attestation().clone()) else { return };
        let observed_at = if choice == Choice::Approve { attestation.observed_at } else { now };
        let Some(header) = self.next_header(observed_at) else { return };
        let vote = Vote {
            header,
            episode: ballot.episode,
            round: ballot.round,
            nonce: ballot.nonce,
            set_epoch: ballot.set_epoch,
            subject: subject.clone(),
            incarnation: ballot.incarnation,
            rung: ballot.rung,
            class: ballot.class,
            choice,
            challenge: ballot.challenge,
            attestation,
        };

        let envelope = self.seal(&vote);
        out.push(AgentEffect::ToWarden(envelope.clone()));
        if receivers == Receivers::WardenAndPeers {
            out.push(AgentEffect::Broadcast(envelope));
        }

        out.push(AgentEffect::Event(AgentEvent::Voted {
            subject: subject.clone(),
            episode: ballot.episode,
            kind: choice.as_str(),
        }));
    }
}
