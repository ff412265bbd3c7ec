//! Steps the real state machines and applies their effects.

use crate::agents::{AgentProcess, Role};
use crate::broken::Broken;
use crate::history::Truth;
use crate::node::{Message, Node, PendingAction};
use crate::scope::{BOOT, CODEC, Scope, key};
use std::collections::{BTreeMap, VecDeque};
use std::sync::Arc;
use std::time::Duration;
use testkit::protocol::signatures::Scheme;
use zeta_bft_core::protocol::agent::{AgentEffect, AgentInput};
use zeta_bft_core::protocol::cpu::{CpuReading, SchedulerState};
use zeta_bft_core::protocol::evidence::UnitState;
use zeta_bft_core::protocol::record::Record;
use zeta_bft_core::protocol::signing::{Domain, VerifyingKey};
use zeta_bft_core::protocol::statement::{Codec, Envelope, Heartbeat, Receipt, Session, SessionRequest};
use zeta_bft_core::protocol::types::{InvocationId, PersonaId, SubjectName};
use zeta_bft_core::protocol::view::HeldBy;
use zeta_bft_core::protocol::warden::facts::{JournalFault, NextAction};
use zeta_bft_core::protocol::warden::{
    PeerFacts, PeerUnit, RecoveredJournal, ReplyTo, Warden, WardenAnswer, WardenConfig, WardenEffect, WardenEvent,
    WardenInput,
};
use zeta_bft_journal::recover;

/// The most messages in flight per agent. Older ones are lost.
const IN_FLIGHT: usize = 3;

/// Starts a warden from a recovered journal.
pub fn boot(scope: &Scope, recovered: RecoveredJournal, run: u8, now: u64) -> (Warden<Scheme>, Vec<WardenEffect>) {
    let config = WardenConfig {
        key: key("warden"),
        roster: scope.roster.clone(),
        policy: scope.policy.clone(),
        boot: BOOT,
        codec: CODEC,
        entropy: [run; 32],
        recovered,
        options: Default::default(),
    };
    let clock = zeta_bft_core::protocol::types::Timestamp::from_nanos(now * 1_000_000_000);
    Warden::new(config, clock, now * 1000)
}

impl Node {
    pub fn step_warden(&mut self, scope: &Scope, input: WardenInput) -> Option<WardenAnswer> {
        let mut inputs = VecDeque::from([input]);
        let mut answer = None;
        while let Some(input) = inputs.pop_front() {
            if Arc::get_mut(&mut self.warden).is_none() {
                self.warden = Arc::new(self.warden.fork());
            }
            let now = self.clock();
            let looked = match &input {
                WardenInput::Reread { state, .. } => Some(*state),
                _ => None,
            };
            let warden = Arc::get_mut(&mut self.warden).expect("it was just made the only one");
            let effects = warden.step(now, self.now * 1000, input);
            self.carry_out(scope, effects, looked, &mut inputs, &mut answer);
        }
        if scope.reaches.iter().any(|path| path.name.starts_with("published ")) {
            self.note_published_facts();
        }
        answer
    }

    /// Notes the facts for which the alerter would page. Collecting them is slow, so few scopes do.
    fn note_published_facts(&mut self) {
        let facts = self.warden.facts();
        let is_paused = |wanted| {
            facts.subjects.iter().any(|it| matches!(it.next_action, NextAction::Paused { by, .. } if by == wanted))
        };
        let published = [
            (is_paused(HeldBy::Budget), "published spent budget"),
            (is_paused(HeldBy::Ladder), "published spent ladder"),
            (facts.is_mass_accused, "published mass accusation"),
            (matches!(facts.journal_fault, Some(JournalFault::Damaged(_))), "published damaged journal"),
        ];
        published.into_iter().filter(|(holds, _)| *holds).for_each(|(_, fact)| self.fact(fact));
    }

    /// Applies the warden's effects, and appends any immediate results to `inputs`.
    pub fn carry_out(
        &mut self,
        scope: &Scope,
        effects: Vec<WardenEffect>,
        looked: Option<Option<UnitState>>,
        inputs: &mut VecDeque<WardenInput>,
        answer: &mut Option<WardenAnswer>,
    ) {
        for effect in effects {
            match effect {
                WardenEffect::Append { seq, previous, record, encoded } => {
                    if let Err(why) = self.disk.append(seq, previous, encoded) {
                        self.history.broken("S9", why);
                    }
                    if let Record::Receipt(envelope) = &record {
                        let damaged = self.is_damaged();
                        self.history.receipt(scope, envelope, damaged);
                        self.note_receipt(envelope);
                    }
                    if scope.broken == Some(Broken::ActsBeforeJournal) {
                        inputs.push_back(WardenInput::Synced(self.disk.end()));
                    }
                }
                WardenEffect::Publish { subject, episode } => {
                    self.agents.values_mut().for_each(|agent| agent.told(&episode));
                    self.published.insert(subject, episode);
                }
                WardenEffect::PublishReceipt(envelope) => {
                    let seq = Codec::<Receipt>::decode(&CODEC, &envelope.payload).map_or(0, |receipt| receipt.seq);
                    let told_early = seq > self.disk.synced().seq;
                    if told_early && scope.broken == Some(Broken::ActsBeforeJournal) {
                        // Don't publish the unsynced receipt. That would violate a second safety rule, and the test of
                        // `ActsBeforeJournal` expects exactly one violation.
                        continue;
                    }
                    if told_early {
                        self.history.broken("S9", format!("receipt {seq} is told before it is on the disk"));
                    }
                    self.agents.values_mut().for_each(|agent| agent.told(&envelope));
                }
                WardenEffect::ForwardStatement(envelope) => {
                    self.agents.values_mut().for_each(|agent| agent.told(&envelope))
                }
                WardenEffect::Reply { answer: said, .. } => *answer = Some(said),
                WardenEffect::Challenge { pid, nonce } => {
                    self.challenge = Some((pid, nonce));
                    // The model has no send delay, so tell the warden at once that the challenge was sent.
                    inputs.push_back(WardenInput::ChallengeSent { pid, nonce });
                }
                WardenEffect::ReadCpu { nonce, .. } => {
                    let idle =
                        CpuReading { standing: SchedulerState::Still, ran: Duration::ZERO, waited: Duration::ZERO };
                    inputs.push_back(WardenInput::CpuRead { nonce, reading: Some(idle) });
                }
                WardenEffect::Reread { attempt, subject } => self.rereads.push((attempt, subject)),
                WardenEffect::Act(permit) => {
                    self.fact("act");

                    let subject = permit.subject().clone();
                    let damaged = self.is_damaged();
                    let durable = self.disk.synced().seq;
                    let unit = self.units[&subject].state;
                    let truth = Truth { durable, damaged, looked, unit: &unit };
                    self.history.act(scope, &permit, truth);

                    let pending = PendingAction { attempt: permit.attempt(), subject, run: permit.incarnation() };
                    self.pending_actions.push(pending);
                }
                WardenEffect::Event(event) => self.note(scope, event),
            }
        }
    }

    fn note(&mut self, scope: &Scope, event: WardenEvent) {
        match event {
            WardenEvent::StateChanged { to, reason, .. } => {
                self.fact(to.as_str());
                self.fact(reason.as_str());
            }
            WardenEvent::Refused { reason, .. } => self.fact(format!("refused {reason}")),
            WardenEvent::Rejected { reason, .. } => self.fact(format!("rejected {reason}")),
            WardenEvent::Repaired { outcome, .. } => self.fact(format!("outcome {outcome}")),
            WardenEvent::Equivocated { persona } => {
                self.fact("quarantined");
                self.history.accused(scope, &persona);
            }
            WardenEvent::VoteCounted { kind, .. } => self.fact(kind),
            WardenEvent::SessionOpened { .. } | WardenEvent::ProbationEnded { .. } => {}
        }
    }

    fn note_receipt(&mut self, envelope: &Envelope) {
        if let Ok(receipt) = Codec::<Receipt>::decode(&CODEC, &envelope.payload) {
            self.fact(receipt.kind.as_str());
            if let Some(outcome) = receipt.outcome {
                self.fact(format!("outcome {outcome}"));
            }
            if receipt.kind == zeta_bft_core::protocol::statement::ReceiptKind::Abort {
                self.fact(format!("abort {}", receipt.detail));
            }
        }
    }

    pub fn is_damaged(&self) -> bool {
        self.warden.view(self.clock()).journal_damage.is_some()
    }

    /// Crashes the warden and restarts it from the disk. `keep` of the unsynced records survive.
    pub fn warden_dies(&mut self, scope: &Scope, keep: usize) {
        self.disk.loose.truncate(keep);
        self.disk.sync();
        self.history.warden_died(self.disk.synced().seq);

        self.flight = Vec::new();
        self.rereads = Vec::new();
        self.pending_actions = Vec::new();
        self.challenge = None;
        self.published = BTreeMap::new();
        for agent in self.agents.values_mut() {
            agent.connected = false;
            agent.inbox.clear();
        }

        let agents: Vec<_> = self.agents.keys().cloned().collect();
        for persona in &agents {
            if self.agents[persona].is_honest() {
                self.step_agent(scope, persona, AgentInput::WardenLost);
            }
        }

        let records: Vec<_> = self.disk.durable.iter().map(|record| (**record).clone()).collect();
        let key = VerifyingKey::new(scope.roster.statement().warden).expect("a usable key");
        let mut recovered = recover(&records, None, &key, &CODEC);
        if scope.broken == Some(Broken::ForgetsBudgets) {
            recovered.ledgers.clear();
        }

        self.warden_runs += 1;
        let (warden, effects) = boot(scope, recovered, self.warden_runs, self.now);
        self.warden = Arc::new(warden);
        let mut inputs = VecDeque::new();
        let mut answer = None;
        self.carry_out(scope, effects, None, &mut inputs, &mut answer);
        self.disk.sync();
        self.step_warden(scope, WardenInput::Synced(self.disk.synced()));

        let view = self.warden.view(self.clock());
        view.subjects.iter().for_each(|subject| self.fact(subject.state.as_str()));

        let units: Vec<_> = self.units.keys().cloned().collect();
        for subject in &units {
            self.notify_warden(scope, subject);
        }
        for persona in agents.iter().filter(|persona| scope.is_liar(persona)) {
            self.connect(scope, persona);
        }
    }

    pub fn notify_warden(&mut self, scope: &Scope, subject: &SubjectName) {
        let Some(unit) = self.units.get_mut(subject) else { return };
        unit.warden_stale = false;
        let state = Some(unit.state);
        self.step_warden(scope, WardenInput::UnitChanged { subject: subject.clone(), state });
    }

    /// Delivers a message to the warden. A test may inject a defect (`scope.broken`) that alters the warden's copy, but
    /// the checker always records the original.
    pub fn arrives(&mut self, scope: &Scope, from: &PersonaId, message: Message) {
        match message {
            Message::Statement(envelope) => {
                self.history.delivered(scope, &envelope);
                if scope.broken == Some(Broken::CountsHearsay) {
                    self.copy_vote(scope, from, &envelope);
                }
                let heard = match scope.broken {
                    Some(broken) => broken.alter(self, &envelope),
                    None => Some(envelope),
                };
                if let Some(envelope) = heard {
                    self.step_warden(scope, WardenInput::StatementSubmitted(envelope));
                }
            }
            Message::Proof(proof) => {
                self.step_warden(scope, WardenInput::ProofSubmitted(proof));
            }
            Message::Receipt(envelope) => {
                self.step_warden(scope, WardenInput::SavedReceiptSubmitted(envelope.clone()));
                let shown = Codec::<Receipt>::decode(&CODEC, &envelope.payload).map_or(0, |receipt| receipt.seq);
                let kept = self.disk.durable.iter().chain(&self.disk.loose).any(|record| {
                    matches!(Codec::<Record>::decode(&CODEC, &record.encoded), Ok(Record::Receipt(known)) if known == envelope)
                });
                if !kept && !self.is_damaged() {
                    self.history.broken("S9", format!("receipt {shown} is gone from the journal, and nobody notices"));
                }
            }
        }
    }

    pub fn step_agent(&mut self, scope: &Scope, persona: &PersonaId, input: AgentInput) {
        let now = self.clock();
        let Some(Role::Honest(machine)) = self.agents.get_mut(persona).map(|agent| &mut agent.role) else { return };
        if Arc::get_mut(machine).is_none() {
            *machine = Arc::new(machine.fork());
        }
        let effects = Arc::get_mut(machine).expect("it was just made the only one").step(now, input);

        for effect in effects {
            match effect {
                AgentEffect::ToWarden(envelope) => self.send(scope, persona, Message::Statement(envelope)),
                AgentEffect::ProofToWarden(proof) => self.send(scope, persona, Message::Proof(proof)),
                AgentEffect::ReceiptToWarden(envelope) => self.send(scope, persona, Message::Receipt(envelope)),
                AgentEffect::RequestSession(request) => self.ask_session(scope, persona, request),
                AgentEffect::Observe { subject, challenge } => {
                    self.looks.retain(|(who, of, _)| (who, of) != (persona, &subject));
                    self.looks.push((persona.clone(), subject, challenge));
                }
                AgentEffect::KeepReceipt(envelope) => {
                    self.agents.get_mut(persona).expect("it was just stepped").receipt = Some(envelope);
                }
                // The model checker does not simulate messages between agents; see the limits in `main.rs`.
                AgentEffect::Broadcast(_)
                | AgentEffect::BroadcastProof(_)
                | AgentEffect::ProofToPeer(..)
                | AgentEffect::ToPeer(..)
                | AgentEffect::Fetch { .. }
                | AgentEffect::Event(_) => {}
            }
        }
    }

    fn send(&mut self, scope: &Scope, persona: &PersonaId, message: Message) {
        let is_heartbeat =
            |message: &Message| matches!(message, Message::Statement(envelope) if envelope.domain == Domain::Heartbeat);
        if scope.broken == Some(Broken::CountsHearsay)
            && let Message::Statement(envelope) = &message
            && let Ok(beat) = Codec::<Heartbeat>::decode(&CODEC, &envelope.payload)
            && let Some(agent) = self.agents.get_mut(persona)
        {
            agent.header = Some(beat.header);
        }
        if is_heartbeat(&message) {
            // A new heartbeat supersedes the older ones.
            self.flight.retain(|(from, older)| from != persona || !is_heartbeat(older));
        }
        self.flight.push((persona.clone(), message));
        if self.flight.iter().filter(|(from, _)| from == persona).count() > IN_FLIGHT
            && let Some(oldest) = self.flight.iter().position(|(from, _)| from == persona)
        {
            self.flight.remove(oldest);
        }
    }

    fn facts_of(persona: &PersonaId, run: u8) -> PeerFacts {
        let number = persona.as_str().bytes().fold(run, |sum, byte| sum.wrapping_add(byte));
        let pid = 1000 + u32::from(number);
        let unit =
            PeerUnit { subject: SubjectName::agent(persona), main_pid: pid, invocation: InvocationId([number; 16]) };
        PeerFacts { uid: 1000, pid, before: Some(unit.clone()), after: Some(unit) }
    }

    /// Connects an agent to the warden, opens a session, and queues the published episodes.
    pub fn connect(&mut self, scope: &Scope, persona: &PersonaId) {
        let Some(agent) = self.agents.get(persona) else { return };
        let peer = Self::facts_of(persona, agent.run);
        let honest = agent.is_honest();
        let session_key = agent.session_key().public();

        let asked = self.step_warden(scope, WardenInput::NonceWanted { peer, reply: ReplyTo(0) });
        let Some(WardenAnswer::Nonce(nonce)) = asked else { return };
        if honest {
            self.step_agent(scope, persona, AgentInput::WardenConnected { nonce });
        } else {
            let request = SessionRequest {
                cluster: scope.roster.cluster().clone(),
                node: scope.roster.node().clone(),
                persona: persona.clone(),
                session_key,
                nonce,
                roster: scope.roster.digest(),
                policy: scope.policy.digest,
            };
            self.ask_session(scope, persona, Envelope::seal(&request, &key(persona.as_str()), &CODEC));
        }

        let published: Vec<_> = self.published.values().cloned().collect();
        if let Some(agent) = self.agents.get_mut(persona) {
            published.iter().for_each(|episode| agent.told(episode));
        }
    }

    fn ask_session(&mut self, scope: &Scope, persona: &PersonaId, request: Envelope) {
        let peer = Self::facts_of(persona, self.agents[persona].run);
        let answer = self.step_warden(scope, WardenInput::SessionWanted { peer, request, reply: ReplyTo(0) });
        let Some(WardenAnswer::Session(envelope)) = answer else { return };
        let Some(agent) = self.agents.get_mut(persona) else { return };
        agent.connected = true;
        match &mut agent.role {
            Role::Liar(liar) => {
                if let Ok(session) = Codec::<Session>::decode(&CODEC, &envelope.payload) {
                    liar.session = session.incarnation;
                }
                agent.session = Some(envelope);
            }
            Role::Honest(_) => self.step_agent(scope, persona, AgentInput::SessionOpened(envelope)),
        }
    }

    /// Restarts an agent with a new session key, its saved receipt, and the current state of every unit.
    pub fn agent_dies(&mut self, scope: &Scope, persona: &PersonaId) {
        let Some(old) = self.agents.get(persona) else { return };
        // Give the restarted agent a new session key. Only the deliberate defect `ChoosesIncarnation` reuses the old
        // key.
        let run = if scope.broken == Some(Broken::ChoosesIncarnation) { old.run } else { old.run + 1 };
        let receipt = old.receipt.clone();
        self.agents.insert(persona.clone(), AgentProcess::new(scope, persona, run, receipt));
        self.flight.retain(|(from, _)| from != persona);
        self.looks.retain(|(who, ..)| who != persona);
        let units: Vec<_> = self.units.keys().cloned().collect();
        for subject in &units {
            self.notify_agent(scope, persona, subject);
        }
        self.connect(scope, persona);
    }

    pub fn notify_agent(&mut self, scope: &Scope, persona: &PersonaId, subject: &SubjectName) {
        if let Some(agent) = self.agents.get_mut(persona) {
            agent.stale.remove(subject);
        }
        let state = Some(self.units[subject].state);
        self.step_agent(scope, persona, AgentInput::UnitChanged { subject: subject.clone(), state });
    }

    pub fn deliver_inbox(&mut self, scope: &Scope, persona: &PersonaId) {
        let Some(agent) = self.agents.get_mut(persona) else { return };
        for envelope in std::mem::take(&mut agent.inbox) {
            self.step_agent(scope, persona, AgentInput::FromWarden(envelope));
        }
    }
}
