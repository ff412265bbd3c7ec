//! The scripted agents. Once a second, each sends a heartbeat and a runbook ballot. If the subject has crashed, each
//! also votes to repair it.

use super::{CODEC, Node};
use std::sync::Arc;
use zeta_bft_core::fixture::said;
use zeta_bft_core::protocol::evidence::{Activity, Attestation, FaultClass, Reason, Verdict};
use zeta_bft_core::protocol::roster::fixture::{PERSONAS, cluster, key, node, persona, subject};
use zeta_bft_core::protocol::runbook::ballot::{BallotReport, BallotRequest, RunbookBallot};
use zeta_bft_core::protocol::runbook::question::ModelAnswer;
use zeta_bft_core::protocol::signing::SigningKey;
use zeta_bft_core::protocol::statement::{
    Codec, Envelope, EpisodeStatement, Header, Heartbeat, Session, SessionRequest, Vote, VoteChoice,
};
use zeta_bft_core::protocol::types::SubjectName;
use zeta_bft_core::protocol::warden::{PeerFacts, PeerUnit, ReplyTo, WardenAnswer, WardenInput};

const LIAR: usize = 2;

#[derive(Clone)]
pub struct Agent {
    /// Serves as both the persona's key and the session key.
    key: Arc<SigningKey>,
    pid: u32,
    header: Header,
}

impl Node {
    pub(super) fn open_sessions(&mut self) {
        self.agents = PERSONAS.map(|(name, _)| self.open_session(name)).into();
    }

    fn open_session(&mut self, name: &str) -> Agent {
        let key = Arc::new(key(name));
        let subject = SubjectName::agent(&persona(name));
        let pid = self.units[&subject].main_pid.unwrap();
        let invocation = self.units[&subject].incarnation.invocation;
        let unit = Some(PeerUnit { subject, main_pid: pid, invocation });
        let peer = PeerFacts { uid: 0, pid, before: unit.clone(), after: unit };

        self.step(WardenInput::NonceWanted { peer: peer.clone(), reply: ReplyTo(0) });
        let Some(WardenAnswer::Nonce(nonce)) = self.reply.take() else { panic!("no nonce") };

        let roster = self.roster.digest();
        let policy = self.setup.policy.digest;
        let session_key = key.public();
        let request = SessionRequest {
            cluster: cluster(),
            node: node(),
            persona: persona(name),
            session_key,
            nonce,
            roster,
            policy,
        };
        self.step(WardenInput::SessionWanted {
            peer,
            request: Envelope::seal(&request, &key, &CODEC),
            reply: ReplyTo(0),
        });
        let Some(WardenAnswer::Session(session)) = self.reply.take() else { panic!("no session") };

        let Session { cluster, node, boot, persona, incarnation, .. } = CODEC.decode(&session.payload).unwrap();
        let roster_epoch = self.roster.epoch();
        let seq = 0;
        let observed_at = self.now;
        let header = Header {
            cluster,
            node,
            boot,
            roster_epoch,
            roster,
            policy,
            persona,
            incarnation,
            session_key,
            seq,
            observed_at,
        };
        Agent { key, pid, header }
    }

    pub(super) fn report(&mut self) {
        self.note_observation();
        for index in if self.truth.is_silent { LIAR } else { 0 }..=LIAR {
            let lies = index == LIAR && self.truth.lies;
            let attestations = self.units.keys().map(|name| self.verdict(name, lies)).collect();
            self.send_heartbeat(index, attestations);
            let verdict = self.verdict(&subject("tunnel"), lies);
            for call in self.warden.0.runbook_overview().calls {
                self.cast_ballot(index, call, lies);
            }
            if verdict.class == Some(FaultClass::Crash) {
                self.vote(index, verdict);
            }
        }
    }

    pub fn send_heartbeat(&mut self, index: usize, attestations: Vec<Attestation>) {
        let header = self.next_header(index);
        let heartbeat = Heartbeat {
            header,
            attestations,
            health: 0,
            heads: Vec::new(),
            receipt: Default::default(),
            interval_ms: 1000,
        };
        self.step(WardenInput::StatementSubmitted(Envelope::seal(&heartbeat, &self.agents[index].key, &CODEC)));
    }

    fn verdict(&self, name: &SubjectName, lies: bool) -> Attestation {
        let class = match (self.real_fault(name), lies) {
            (None, false) if self.units[name].activity == Activity::Failed => Some(FaultClass::Crash),
            (None, true) => self.setup.fault,
            (_, true) => None,
            (fault, false) => fault,
        };
        let plain = said(name.as_str(), if class.is_some() { Verdict::Down } else { Verdict::Up }, class);
        Attestation {
            reason: if class.is_some() && self.truth.has_empty_key { Reason::EmptyFile } else { plain.reason },
            incarnation: self.units[name].incarnation,
            evidence: class.unwrap_or(FaultClass::Unknown).evidence(),
            observed_at: self.now,
            ..plain
        }
    }

    fn next_header(&mut self, index: usize) -> Header {
        let header = &mut self.agents[index].header;
        header.seq += 1;
        header.observed_at = self.now;
        header.clone()
    }

    pub fn vote(&mut self, index: usize, attestation: Attestation) {
        let EpisodeStatement { id: episode, round, nonce, set_epoch, subject, incarnation, rung, challenge, .. } =
            self.episode.clone().unwrap();
        let header = self.next_header(index);
        let class = attestation.class.expect("a vote is for a fault");
        let choice = VoteChoice::Approve;
        let vote = Vote {
            header,
            episode,
            round,
            nonce,
            set_epoch,
            subject,
            incarnation,
            rung,
            class,
            choice,
            challenge,
            attestation,
        };
        self.step(WardenInput::StatementSubmitted(Envelope::seal(&vote, &self.agents[index].key, &CODEC)));
    }

    fn cast_ballot(&mut self, index: usize, call: BallotRequest, lies: bool) {
        if !call.open && !lies && !self.truth.is_broken {
            return;
        }
        let mut ballot =
            RunbookBallot::new(&call, self.setup.policy.digest, &self.verdict(&call.subject, lies), self.now);
        ballot.checks = (0..self.setup.runbooks.len()).map(|at| (at, lies || self.precondition(at))).collect();
        let choice = if lies { Some("r1") } else { self.setup.answers[index] };
        ballot.answer = call.question.zip(choice).map(|(question, choice)| ModelAnswer {
            question: question.digest(),
            runbook: Some(choice.into()),
            why: format!("reason {index}"),
        });
        let Agent { key, pid, header } = &self.agents[index];
        let report = BallotReport { ballot: ballot.sign(&header.persona, key), notes: Vec::new() };
        self.step(WardenInput::BallotCast { pid: *pid, report: Box::new(report), reply: ReplyTo(0) });
        assert!(matches!(self.reply.take(), Some(WardenAnswer::Accepted { .. })));
    }
}
