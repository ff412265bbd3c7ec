//! Re-checks a fault before its repair, with a *challenge*. For HANG, the process must echo a nonce. For BROKEN, the
//! voters must observe the fault again.
//!
//! Rules implemented here:
//! * challenges run one at a time, starting with the subject that has been reported down the longest;
//! * only the process reported as hung can answer. An answer discards the votes and doubles that process's hang
//!   timeout, up to 8×;
//! * the time limit starts when the challenge is sent. The same limit applies to a process that is not connected or
//!   does not read its socket;
//! * a timeout counts only after all received input has been read, and not if the process could not run
//!   ([`crate::protocol::cpu`]) or the warden itself was late. A process that repeatedly cannot run causes a page.

use super::facts::RepairObstacle;
use super::moves::EpisodeMove;
use super::{EpisodeState, Refusal, Subject, VOTABLE_CLASSES, Warden, WardenEvent};
use crate::protocol::codec::StatementCodec;
use crate::protocol::cpu::CpuReading;
use crate::protocol::episode::{NoRepairCause, RunningChallenge};
use crate::protocol::evidence::{EvidenceStrength, FaultClass, UnitReading};
use crate::protocol::policy::SubjectKind;
use crate::protocol::rejection::Rejection;
use crate::protocol::types::{Nonce, SubjectName};
use crate::protocol::why::StateReason;
use std::time::Duration;

/// Page after this many consecutive challenges that the process had no chance to answer.
const MAX_STARVED_CHALLENGES: u32 = 10;

impl Subject {
    /// The unit's `MainPID`, which is 0 if it has no main process. A SysV script has none, but its probe can still
    /// fail.
    fn main_pid(&self) -> u32 {
        self.unit.and_then(|unit| unit.main_pid).unwrap_or_default()
    }
}

impl<C: StatementCodec> Warden<C> {
    /// Whether the subject may be challenged now. Its HANG and BROKEN repairs must not be paused, no other challenge
    /// may be running, and no other subject may have waited longer.
    pub(super) fn may_challenge(&self, subject: &Subject) -> bool {
        let goes_first = |other: &Subject| {
            let has_waited_longer =
                other.name != subject.name && (other.state_since, &other.name) < (subject.state_since, &subject.name);
            matches!(other.state, EpisodeState::Challenged(_))
                || (has_waited_longer && self.is_ready_for_challenge(other))
        };
        self.is_ready_for_challenge(subject) && !self.subjects().any(goes_first)
    }

    /// Whether a quorum has voted HANG or BROKEN, and nothing about the subject itself rules out a challenge.
    fn is_ready_for_challenge(&self, subject: &Subject) -> bool {
        let has_quorum = |class: &FaultClass| {
            class.evidence() == EvidenceStrength::Soft
                && !self.has_recorded_would_act(subject, *class)
                && self.kernel.has_quorum_of_votes(subject, *class)
        };

        subject.state == EpisodeState::Suspect
            && !self.is_frozen(subject)
            && self.now() >= subject.proposer.no_challenge_before
            && Self::may_be_hung_or_broken(subject, self.kernel.unit_reading(subject))
            && (subject.main_pid() != 0 || subject.policy.kind == SubjectKind::Unit)
            && VOTABLE_CLASSES.iter().any(has_quorum)
    }

    /// Starts the re-check of a HANG or BROKEN fault. For HANG, it reads the process's CPU use and sends it a nonce.
    pub(super) fn start_challenge(&mut self, name: &SubjectName, class: FaultClass, detection: Duration) {
        let nonce = self.kernel.next_nonce();
        let subject = self.subject(name);
        let pid = subject.main_pid();
        let timing = self.policy.timing.class(class, &subject.policy.kind);
        let deadline = self.now() + timing.map_or(Duration::ZERO, |timing| timing.challenge);

        if class == FaultClass::Hang {
            self.kernel.request_cpu_reading(pid, nonce, false);
            self.kernel.send_challenge(pid, nonce);
        }
        let challenged = RunningChallenge { class, nonce, pid, deadline, detection, cpu_before: None, silent: false };
        self.enter_state(name, EpisodeState::Challenged(challenged), StateReason::Challenged);
    }

    /// Restarts the challenge's time limit and takes a new CPU baseline once the challenge is actually sent. The warden
    /// may have been starved of CPU since it decided to challenge, and that delay must not count against the process.
    pub(super) fn handle_challenge_sent(&mut self, pid: u32, nonce: Nonce) {
        let deadline = self.now() + self.policy.timing.hang.challenge;
        let Some(name) = self.find_hang_challenge(pid, nonce) else { return };
        let Some(challenged) = self.kernel.running_challenge_mut(&name) else { return };
        challenged.deadline = deadline;
        challenged.silent = false;
        self.kernel.request_cpu_reading(pid, nonce, false);
    }

    /// The subject whose process `pid` was sent this nonce in a HANG challenge.
    fn find_hang_challenge(&self, pid: u32, nonce: Nonce) -> Option<SubjectName> {
        self.find_challenged_subject(|challenge| {
            challenge.class == FaultClass::Hang && challenge.pid == pid && challenge.nonce == nonce
        })
    }

    fn find_challenged_subject(&self, test: impl Fn(&RunningChallenge) -> bool) -> Option<SubjectName> {
        self.subject_names_where(
            |subject| matches!(&subject.state, EpisodeState::Challenged(challenged) if test(challenged)),
        )
        .pop()
    }

    /// Handles a challenge answer, which shows that the process is not hung. Discards the votes and delays the next
    /// challenge.
    pub(super) fn handle_challenge_answer(&mut self, pid: u32, nonce: Nonce) {
        let Some(name) = self.find_hang_challenge(pid, nonce) else {
            return self.kernel.emit_event(WardenEvent::Rejected { reason: Rejection::UnaskedAnswer, persona: None });
        };
        self.kernel.start_round(&name);
        self.kernel.forget_verdicts_if_unpublished(&name);

        // The subject answered, so it was not hung. Back off before challenging it again: wait 2, 4 and then 8 hang
        // timeouts (`patience`). Subtract one timeout, because the agents already wait that long before they vote.
        let patience = self.policy.timing.hang.patience;
        let now = self.now();
        let proposer = self.proposer_state_mut(&name);
        proposer.answered_challenges = (proposer.answered_challenges + 1).min(3);
        proposer.no_challenge_before = now + patience * ((1 << proposer.answered_challenges) - 1);
        proposer.note_unrepaired_quorum(NoRepairCause::Answer, now);
        if !proposer.needs_good_tick {
            proposer.downtime.down_since = None;
        }

        self.note_obstacle(&name, None);
        self.report_refusal(&name, Refusal::ChallengeAnswered);
        self.enter_state(&name, EpisodeState::Healthy, StateReason::ChallengeAnswered);
    }

    /// Delays the next challenge after an inconclusive challenge.
    pub(super) fn delay_next_challenge(&mut self, name: &SubjectName, wait: Duration) {
        let until = self.now() + wait;
        let proposer = self.proposer_state_mut(name);
        proposer.no_challenge_before = proposer.no_challenge_before.max(until);
    }

    /// Handles a challenge timeout: reads the process's CPU use to see whether it could have answered.
    pub(super) fn handle_challenge_timeout(&mut self, name: &SubjectName) {
        let wait = self.policy.timing.hang.challenge;
        let now = self.now();
        let Some(challenged) = self.kernel.running_challenge_mut(name) else { return };
        challenged.silent = true;
        challenged.deadline = now + wait;
        let pid = challenged.pid;
        let nonce = challenged.nonce;
        self.kernel.request_cpu_reading(pid, nonce, true);
    }

    /// The subject and the pid of the process that let this challenge time out.
    pub fn timed_out_challenge_target(&self, nonce: Nonce) -> Option<(&SubjectName, u32)> {
        self.subjects().find_map(|subject| match &subject.state {
            EpisodeState::Challenged(challenge) if challenge.nonce == nonce && challenge.silent => {
                Some((&subject.name, challenge.pid))
            }
            _ => None,
        })
    }

    /// Cancels a timed-out challenge that the process had no way to answer, because its connection was rejected.
    pub(super) fn dismiss_unanswerable_challenge(&mut self, nonce: Nonce) {
        let Some((name, _)) = self.timed_out_challenge_target(nonce) else { return };
        let name = name.clone();

        self.note_obstacle(&name, Some(RepairObstacle::ConnectionRefused));
        self.dismiss_challenge(&name, Refusal::ConnectionRefused, StateReason::ConnectionRefused);
    }

    /// Handles a CPU reading. A reading from before the challenge is stored as the baseline. A reading from after the
    /// timeout decides whether the process is hung.
    pub(super) fn handle_cpu_reading(&mut self, nonce: Nonce, reading: Option<CpuReading>) {
        let challenge_duration = self.policy.timing.hang.challenge;
        let Some(name) = self.find_challenged_subject(|challenged| challenged.nonce == nonce) else { return };
        let Some(challenged) = self.kernel.running_challenge_mut(&name) else { return };

        if !challenged.silent {
            challenged.cpu_before = reading;
            return;
        }

        let class = challenged.class;
        let detection = challenged.detection;
        let Some((before, after)) = challenged.cpu_before.zip(reading) else {
            self.note_obstacle(&name, Some(RepairObstacle::CpuTimeUnknown));
            return self.dismiss_challenge(&name, Refusal::CpuTimeUnknown, StateReason::CpuTimeUnknown);
        };

        match after.kept_since(before, challenge_duration) {
            // The process could have answered, so the hang is real.
            None => {
                self.proposer_state_mut(&name).starved_challenges = 0;
                self.note_obstacle(&name, None);
                let subject = self.subject(&name);
                if self.kernel.has_quorum_of_votes(subject, class) {
                    self.apply_move(&name, EpisodeMove::Certify(class, None, detection));
                }
            }
            Some(excuse) => {
                let proposer = self.proposer_state_mut(&name);
                proposer.starved_challenges = proposer.starved_challenges.saturating_add(1);
                if proposer.starved_challenges >= MAX_STARVED_CHALLENGES {
                    self.note_obstacle(&name, Some(RepairObstacle::KeptFromAnswering(excuse)));
                }
                self.dismiss_challenge(&name, excuse.into(), excuse.into());
            }
        }
    }

    /// Ends an inconclusive challenge: discards the votes and delays the next challenge.
    fn dismiss_challenge(&mut self, name: &SubjectName, refusal: Refusal, reason: StateReason) {
        self.report_refusal(name, refusal);
        self.kernel.start_round(name);
        self.delay_next_challenge(name, self.policy.timing.hang.patience);
        self.proposer_state_mut(name).accusation = None;
        self.enter_state(name, EpisodeState::Suspect, reason);
    }

    /// The next transition of a subject whose challenge is running. It returns to Suspect if its unit or the votes have
    /// changed. Otherwise BROKEN is certified once the voters have seen it again, and HANG waits for its timeout.
    pub(super) fn challenged_move(
        &self,
        subject: &Subject,
        challenged: &RunningChallenge,
        reading: Option<UnitReading>,
    ) -> Option<EpisodeMove> {
        let RunningChallenge { class, nonce, deadline, detection, silent, pid, .. } = challenged;
        if !Self::may_be_hung_or_broken(subject, reading) || subject.main_pid() != *pid {
            return Some(EpisodeMove::EnterState(EpisodeState::Suspect, StateReason::UnitChanged));
        }
        if self.is_frozen(subject) {
            return Some(EpisodeMove::EnterState(EpisodeState::Suspect, StateReason::Frozen));
        }

        let tally = self.kernel.tally_votes(subject, *class);
        if !tally.is_quorum(self.kernel.roster()) {
            return Some(EpisodeMove::EnterState(EpisodeState::Suspect, StateReason::VotesGone));
        }

        if *class == FaultClass::Broken {
            if self.is_confirmed_by_voters(&tally, *nonce) {
                return Some(EpisodeMove::Certify(*class, Some(*nonce), *detection));
            }
            return (self.now() >= *deadline)
                .then_some(EpisodeMove::EnterState(EpisodeState::Suspect, StateReason::NotObservedAgain));
        }

        if self.now() < *deadline {
            None
        } else if *silent {
            // The CPU reading that follows the timeout has not arrived in time.
            Some(EpisodeMove::EnterState(EpisodeState::Suspect, StateReason::CpuTimeUnknown))
        } else if self.now().saturating_since(*deadline) > self.policy.timing.hang.challenge / 2 {
            // The warden itself is running late, so an answer may have arrived in time and still be unread. Ignore the
            // timeout.
            Some(EpisodeMove::EnterState(EpisodeState::Suspect, StateReason::WardenLate))
        } else {
            Some(EpisodeMove::ChallengeTimedOut)
        }
    }
}
