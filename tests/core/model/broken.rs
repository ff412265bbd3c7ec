//! Deliberate defects, each of which disables one rule. The model checker must detect every one.
//!
//! A defect does not change the state machines' code. It alters their inputs, while the checker sees the original
//! inputs. For rules that no defect here covers, tests instead give the state machines a different policy or roster
//! than the checker.

use crate::agents::session_key;
use crate::node::Node;
use crate::scope::{CODEC, Scope};
use zeta_bft_core::protocol::evidence::UnitState;
use zeta_bft_core::protocol::signing::Domain;
use zeta_bft_core::protocol::statement::{Codec, Envelope, EpisodeStatement, Header, Vote, VoteChoice};
use zeta_bft_core::protocol::types::{PersonaId, SubjectName};

/// The rule that is disabled.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Broken {
    /// Votes cannot be withdrawn. The warden receives no WITHDRAW votes, and no heartbeats, which can also cancel a
    /// vote.
    HearsNoWithdraw,
    /// The warden's final check before an action has no effect: it always reports the unit invocation named in the
    /// votes as failed, whatever the unit's real state.
    LooksNoMore,
    /// A restarted agent reuses the key and sequence numbers of its previous run.
    ChoosesIncarnation,
    /// Journal records count as durable before they are synced.
    ActsBeforeJournal,
    /// The warden counts votes that were cast before another persona was repaired. A vote carries the number of such
    /// repairs so far (the set epoch), and this defect rewrites that number to the current one.
    EpochPerSubject,
    /// The warden counts votes from earlier rounds. To simulate this, old votes are rewritten to the current round. A
    /// vote that the warden has already seen is still rejected by its sequence number.
    IgnoresNonce,
    /// Agents copy the votes of others as their own.
    CountsHearsay,
    /// A restarted warden forgets the budgets.
    ForgetsBudgets,
}

impl Broken {
    /// Alters a statement on its way to the warden, to simulate this defect.
    pub fn alter(self, node: &Node, envelope: &Envelope) -> Option<Envelope> {
        match self {
            Self::HearsNoWithdraw if envelope.domain == Domain::Heartbeat => None,
            Self::HearsNoWithdraw => {
                let vote: Vote = CODEC.decode(&envelope.payload).ok()?;
                (vote.choice == VoteChoice::Approve).then(|| envelope.clone())
            }
            Self::EpochPerSubject if envelope.domain == Domain::Vote => {
                let mut vote: Vote = CODEC.decode(&envelope.payload).ok()?;
                let episode = node.episode(&vote.subject)?;
                if vote.set_epoch == episode.set_epoch {
                    return Some(envelope.clone());
                }

                vote.set_epoch = episode.set_epoch;
                Some(node.reseal(vote))
            }
            Self::IgnoresNonce if envelope.domain == Domain::Vote => {
                let mut vote: Vote = CODEC.decode(&envelope.payload).ok()?;
                let episode = node.episode(&vote.subject)?;
                if vote.nonce == episode.nonce || vote.incarnation != episode.incarnation {
                    return Some(envelope.clone());
                }

                vote.episode = episode.id;
                vote.round = episode.round;
                vote.nonce = episode.nonce;
                Some(node.reseal(vote))
            }
            _ => Some(envelope.clone()),
        }
    }

    /// The unit state that the warden reads in its final check before a repair. Normally this is `truth`. With the
    /// injected defect `LooksNoMore`, the unit always appears to be still failed.
    pub fn final_check(self, node: &Node, subject: &SubjectName, truth: UnitState) -> UnitState {
        if self != Self::LooksNoMore {
            return truth;
        }
        // Ignore the real state, and report that the invocation named in the episode has failed.
        let Some(episode) = node.episode(subject) else { return truth };
        let failed = zeta_bft_core::protocol::evidence::Activity::Failed;
        UnitState { incarnation: episode.incarnation, activity: failed, main_pid: None, ..truth }
    }
}

impl Node {
    /// The subject's episode, as the warden last published it.
    pub fn episode(&self, subject: &SubjectName) -> Option<EpisodeStatement> {
        CODEC.decode(&self.published.get(subject)?.payload).ok()
    }

    fn reseal(&self, vote: Vote) -> Envelope {
        let run = self.agents[&vote.header.persona].run;
        Envelope::seal(&vote, &session_key(&vote.header.persona, run), &CODEC)
    }

    /// If `from` is a faulty agent, makes every eligible correct agent repeat that agent's vote as its own.
    pub fn copy_vote(&mut self, scope: &Scope, from: &PersonaId, envelope: &Envelope) {
        if !scope.is_liar(from) || envelope.domain != Domain::Vote {
            return;
        }
        let Ok(vote) = Codec::<Vote>::decode(&CODEC, &envelope.payload) else { return };
        let own = scope.truth.own.get(&vote.subject);
        let honest: Vec<_> = self.agents.values().filter(|g| g.is_honest()).map(|g| g.persona.clone()).collect();
        for persona in honest.iter().filter(|persona| own != Some(&scope.truth.vendors[*persona])) {
            let Some(header) = self.agents[persona].header.clone() else { continue };
            // Offset the sequence number, so that the copied vote cannot collide with one of the honest agent's own
            // statements.
            let seq = vote.header.seq + 2_000_000;
            let header = Header { seq, observed_at: vote.header.observed_at, ..header };
            let copied = self.reseal(Vote { header, ..vote.clone() });
            self.history.delivered(scope, &copied);
            self.step_warden(scope, zeta_bft_core::protocol::warden::WardenInput::StatementSubmitted(copied));
        }
    }
}
