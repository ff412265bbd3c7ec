//! Runs the agent processes, correct and faulty: their inputs, effects, timers and pings.

use super::events::{Event, agent_input};
use super::healing::true_fault;
use super::{MS, READ, World};
use crate::actors::{Context, Keys, Liar, Lie, Signer};
use crate::agents::{AgentProcess, Role, Via};
use crate::network::End;
use crate::probes;
use crate::schedule;
use crate::systemd::Responsiveness;
use std::time::Duration;
use zeta_bft_core::protocol::agent::{Agent, AgentConfig, AgentEffect, AgentEvent, AgentInput};
use zeta_bft_core::protocol::signing::{Domain, SigningKey};
use zeta_bft_core::protocol::statement::{Codec, EpisodeStatement, Session};
use zeta_bft_core::protocol::types::{Nonce, PersonaId, SubjectName};
use zeta_bft_core::protocol::warden::WardenInput;
use zeta_bft_core::wire::Proto;

impl World {
    pub(super) fn agent_begins(&mut self, index: usize, pid: u32) {
        let persona = schedule::persona(index);
        let persona_key = schedule::persona_key(index);
        let session_key = SigningKey::from_seed(&self.rng.bytes());

        let role = if self.checker.is_liar(&persona) {
            let roster = self.roster.clone();
            let digest = self.policy.digest;
            let boot = self.systemd.boot;
            self.soon(1_000, 300_000, Event::LiarSpeaks { pid });

            let victim = (index + 1) % self.plan.personas;
            let stolen = (schedule::persona(victim), schedule::persona_key(victim));
            let keys = Keys { persona: persona_key, session: session_key, stolen, codec: self.codec };
            let signer = Signer::new(persona, keys, roster, digest, boot);
            Role::Liar(Box::new(Liar::new(signer, self.plan.guise, &mut self.rng)))
        } else {
            let mut machine = Agent::new(AgentConfig {
                persona,
                persona_key,
                session_key,
                roster: self.roster.clone(),
                policy: self.policy.clone(),
                boot: self.systemd.boot,
                codec: self.codec,
                last_receipt: self.receipts[index].clone(),
            });
            for subject in self.plan.probed.iter().filter(|subject| **subject != schedule::k3s()) {
                machine.step(
                    self.boottime(),
                    AgentInput::ProbeRequired { subject: subject.clone(), max_age: probes::MAX_AGE },
                );
            }
            Role::Correct(Box::new(machine))
        };

        self.agents[index] = Some(AgentProcess::new(pid, role));
        self.notify_all_units(End::Agent(index), READ);

        for peer in (0..self.plan.personas).filter(|peer| *peer != index) {
            self.soon(500, 20_000, Event::DialPeer { pid, peer });
        }
        self.soon(500, 20_000, Event::DialWarden { pid });

        self.soon(1_000, 300_000, Event::Ping { pid });
        for subject in self.plan.probed.clone() {
            self.soon(1_000, 600_000, Event::Probe { pid, subject, challenge: None });
        }
        if !self.plan.probed.contains(&schedule::k3s()) {
            self.soon(1_000, 600_000, Event::LookAtK3s { pid, challenge: None });
        }

        self.rearm_agent(index);
    }

    pub(super) fn agent_ends(&mut self, index: usize) {
        if self.agents[index].take().is_none() {
            return;
        }
        let mine = End::Agent(index);
        self.network.disconnect(mine, End::Warden);
        for peer in 0..self.plan.personas {
            if peer != index && self.network.link(mine, End::Agent(peer)).up {
                self.network.disconnect(mine, End::Agent(peer));
                self.deliver_to_agent(peer, AgentInput::PeerLost(schedule::persona(index)));
                self.redial(peer, index);
            }
        }
    }

    pub(super) fn index_of(&self, pid: u32) -> Option<usize> {
        self.agents.iter().position(|agent| agent.as_ref().is_some_and(|agent| agent.pid == pid))
    }

    pub(super) fn index_of_persona(&self, persona: &PersonaId) -> Option<usize> {
        (0..self.plan.personas).find(|index| schedule::PERSONAS[*index].0 == persona.as_str())
    }

    pub(super) fn is_silent(&self, index: usize) -> bool {
        self.systemd.unit(&schedule::agent(index)).breath != Responsiveness::Well
    }

    pub(super) fn step_agent(&mut self, index: usize, input: AgentInput) {
        let silent = self.is_silent(index);
        let now = self.boottime();
        self.mix_debug_text(&input);
        if !silent {
            self.exchange_pulses(index);
        }

        let Some(agent) = &mut self.agents[index] else { return };
        if silent {
            if agent.backlog.len() < 4096 {
                agent.backlog.push_back(input);
            }
            return;
        }

        match &mut agent.role {
            Role::Correct(machine) => {
                let effects = machine.step(now, input);
                // Look for `SessionOpened` in the agent's effects. Receiving a session as input is not enough: the
                // agent rejects it if the connection has since closed.
                let opened = AgentEffect::Event(AgentEvent::SessionOpened);
                agent.has_session |= effects.contains(&opened);
                self.agent_effects(index, effects);
            }
            Role::Liar(liar) => match input {
                AgentInput::WardenConnected { nonce } => {
                    let request = liar.request(nonce, &mut self.rng);
                    self.agent_effects(index, vec![AgentEffect::RequestSession(request)]);
                }
                AgentInput::SessionOpened(envelope) => {
                    if let Ok(session) = Codec::<Session>::decode(&Proto, &envelope.payload) {
                        liar.signer.session_opened(&session);
                    }
                    agent.has_session = true;
                    agent.own = Some(envelope.clone());
                    self.agent_effects(index, vec![AgentEffect::Broadcast(envelope)]);
                }
                AgentInput::PeerConnected(peer) => {
                    if let Some(session) = agent.own.clone() {
                        self.agent_effects(index, vec![AgentEffect::ToPeer(peer, session)]);
                    }
                }
                AgentInput::FromWarden(envelope) => {
                    if let Ok(episode) = Codec::<EpisodeStatement>::decode(&Proto, &envelope.payload)
                        && envelope.domain == Domain::Episode
                    {
                        liar.signer.published(episode);
                    }
                    liar.signer.remember(envelope, &mut self.rng);
                }
                AgentInput::FromPeer { envelope, .. } => liar.signer.remember(envelope, &mut self.rng),
                _ => {}
            },
        }
    }

    pub(super) fn agent_effects(&mut self, index: usize, effects: Vec<AgentEffect>) {
        self.mix(effects.len() as u64);
        for effect in effects {
            self.mix_debug_text(&effect);
            self.agent_effect(index, effect);
        }
        self.rearm_agent(index);
    }

    pub(super) fn agent_effect(&mut self, index: usize, effect: AgentEffect) {
        let from = End::Agent(index);
        match effect {
            AgentEffect::RequestSession(request) => {
                self.mix_envelope(&request);
                let Some(run) = self.warden.as_ref().map(|w| w.run) else { return };
                let Some(pid) = self.agents[index].as_ref().map(|a| a.pid) else { return };
                let via = Via { from, to: End::Warden, epoch: self.network.link(from, End::Warden).epoch };
                self.soon(50, 2_000, Event::AskSession { run, pid, via, request });
            }
            AgentEffect::ToWarden(envelope) => {
                self.mix_envelope(&envelope);
                self.send_to_warden(index, || WardenInput::StatementSubmitted(envelope.clone()));
            }
            AgentEffect::ProofToWarden(proof) => {
                self.send_to_warden(index, || WardenInput::ProofSubmitted(proof.clone()));
            }
            AgentEffect::ReceiptToWarden(envelope) => {
                self.send_to_warden(index, || WardenInput::SavedReceiptSubmitted(envelope.clone()));
            }
            AgentEffect::Broadcast(envelope) => {
                self.mix_envelope(&envelope);
                for peer in (0..self.plan.personas).filter(|peer| *peer != index) {
                    let from_persona = schedule::persona(index);
                    self.send_to_agent(from, peer, || AgentInput::FromPeer {
                        from: from_persona.clone(),
                        envelope: envelope.clone(),
                    });
                }
            }
            AgentEffect::BroadcastProof(proof) => {
                for peer in (0..self.plan.personas).filter(|peer| *peer != index) {
                    self.send_to_agent(from, peer, || AgentInput::ProofFromPeer(proof.clone()));
                }
            }
            AgentEffect::ProofToPeer(persona, proof) => {
                if let Some(peer) = self.index_of_persona(&persona) {
                    self.send_to_agent(from, peer, || AgentInput::ProofFromPeer(proof.clone()));
                }
            }
            AgentEffect::ToPeer(persona, envelope) => {
                if let Some(peer) = self.index_of_persona(&persona) {
                    let from_persona = schedule::persona(index);
                    self.send_to_agent(from, peer, || AgentInput::FromPeer {
                        from: from_persona.clone(),
                        envelope: envelope.clone(),
                    });
                }
            }
            AgentEffect::Fetch { from: asked, author, session_key, seq } => {
                let Some(asked) = self.index_of_persona(&asked) else { return };
                let to = End::Agent(asked);
                let via = Via { from, to, epoch: self.network.link(from, to).epoch };
                for at in self.network.arrivals(&mut self.rng, self.now, from, to) {
                    self.at(
                        at,
                        Event::Fetch { from: index, asked, via, author: author.clone(), key: session_key, seq },
                    );
                }
            }
            AgentEffect::Observe { subject, challenge } => {
                let Some(agent) = &self.agents[index] else { return };
                let pid = agent.pid;
                if self.plan.probed.contains(&subject) {
                    self.soon(100, 5_000, Event::Probe { pid, subject: subject.clone(), challenge: Some(challenge) });
                } else if subject == schedule::k3s() {
                    self.soon(100, 5_000, Event::LookAtK3s { pid, challenge: Some(challenge) });
                }
                if let Some(wrapper) = self.wrappers.get(&subject)
                    && self.systemd.unit(&subject).breath == Responsiveness::Well
                {
                    let ticks = wrapper.ticks.clone();
                    let process = wrapper.pid;
                    let input = AgentInput::TicksRead { subject, pid: process, ticks, challenge: Some(challenge) };
                    self.soon(100, 5_000, agent_input(pid, input));
                }
            }
            AgentEffect::KeepReceipt(envelope) => self.receipts[index] = Some(envelope),
            AgentEffect::Event(event) => {
                self.note(|| format!("{}: {event:?}", schedule::PERSONAS[index].0));
                if let AgentEvent::Equivocated { persona, .. } = event {
                    self.accused(&persona);
                }
            }
        }
    }

    pub(super) fn rearm_agent(&mut self, index: usize) {
        let booted_at = self.booted_at;
        let Some(agent) = &mut self.agents[index] else { return };
        let Role::Correct(machine) = &agent.role else { return };
        let due = machine.next_deadline().map(|t| t.as_nanos() + booted_at);
        let pid = agent.pid;
        if let Some((due, seq)) = agent.timer.arm(due) {
            let late = self.rng.below(MS);
            self.at(due.max(self.now) + late, Event::AgentTimer { pid, seq });
        }
    }

    pub(super) fn agent_timer(&mut self, pid: u32, seq: u64) {
        let Some(index) = self.index_of(pid) else { return };
        if self.is_silent(index) {
            return;
        }
        let Some(agent) = &mut self.agents[index] else { return };
        if agent.timer.seq != seq {
            return;
        }
        agent.timer.due = None;
        self.step_agent(index, AgentInput::Timer);
        let now = self.now;
        let Some(agent) = &mut self.agents[index] else { return };
        if agent.timer.is_stuck(now) {
            self.checker.broken("L2", format_args!("{}'s deadline stays in the past", schedule::PERSONAS[index].0));
        }
    }

    pub(super) fn ping(&mut self, pid: u32) {
        let Some(index) = self.index_of(pid) else { return };
        if !self.is_silent(index) {
            let wrappers: Vec<_> = (0..self.plan.personas).map(schedule::wrapper).collect();
            for subject in wrappers {
                let unit = self.systemd.unit(&subject);
                let answers = unit.breath == Responsiveness::Well && !unit.state.frozen;
                if answers && self.skips_ping(index, &subject) {
                    continue;
                }

                self.step_agent(index, AgentInput::PingSent { subject: subject.clone() });
                if !answers {
                    if let Some(agent) = &mut self.agents[index] {
                        agent.pinged.remove(&subject);
                    }
                    continue;
                }

                if let Some(wrapper) = self.wrappers.get(&subject) {
                    let process = wrapper.pid;
                    let ticks = wrapper.ticks.clone();
                    let round_trip = self.rng.between(Duration::from_micros(100), Duration::from_millis(30));
                    let answer = AgentInput::PingAnswered { subject: subject.clone(), pid: process, round_trip };
                    self.after(round_trip, agent_input(pid, answer));
                    let read = AgentInput::TicksRead { subject, pid: process, ticks, challenge: None };
                    self.after(round_trip, agent_input(pid, read));
                }
            }
        }

        let every = self.policy.timing.ping;
        let jitter = self.rng.ms(0, 10);
        self.after(every + jitter, Event::Ping { pid });
    }

    pub(super) fn run_actor(&mut self, pid: u32) {
        let Some(index) = self.index_of(pid) else { return };
        if !self.is_silent(index) {
            let now = self.boottime();
            let truth = |subject: &SubjectName| {
                true_fault(&self.systemd, &self.work, &self.clis, self.ailment, &self.wrappers, subject)
            };

            let Some(agent) = &mut self.agents[index] else { return };
            if let Role::Liar(liar) = &mut agent.role {
                let context = Context { now, personas: self.plan.personas, truth: &truth };
                let lies = liar.messages(&context, &mut self.rng);
                if liar.signer.has_session() {
                    self.fates.count(liar.name(), "turns");
                }
                if !liar.signer.twice.is_empty() {
                    self.checker.equivocators.insert(liar.signer.persona.clone());
                }

                for lie in &lies {
                    self.mix_debug_text(lie);
                    self.carry(index, lie);
                }
                if lies.len() > 24 {
                    // Pause after a flood, to keep the run time bounded.
                    return self.soon(800_000, 1_500_000, Event::LiarSpeaks { pid });
                }
            }
        }

        self.soon(200_000, 600_000, Event::LiarSpeaks { pid });
    }

    /// Makes a correct agent sample k3s. The result arrives after a delay, so k3s may have restarted by then.
    pub(super) fn sample_k3s(&mut self, pid: u32, challenge: Option<Nonce>) {
        let Some(index) = self.index_of(pid) else { return };
        let subject = schedule::k3s();
        if !self.is_silent(index) && self.rng.chance(97) {
            let reading = self.ailment.look(&self.systemd.unit(&subject).state);
            self.soon(500, 40_000, agent_input(pid, AgentInput::ServiceRead { subject, reading, challenge }));
        }
        if challenge.is_none() {
            self.soon(500_000, 700_000, Event::LookAtK3s { pid, challenge });
        }
    }

    /// Sends a faulty agent's message.
    fn carry(&mut self, index: usize, lie: &Lie) {
        let from = End::Agent(index);
        let me = schedule::persona(index);

        match lie {
            Lie::ToWarden(envelope) => {
                self.mix_envelope(envelope);
                self.send_to_warden(index, || WardenInput::StatementSubmitted(envelope.clone()));
            }
            Lie::ProofToWarden(proof) => {
                self.send_to_warden(index, || WardenInput::ProofSubmitted(proof.clone()));
            }
            Lie::ReceiptToWarden(envelope) => {
                self.send_to_warden(index, || WardenInput::SavedReceiptSubmitted(envelope.clone()));
            }
            Lie::ToPeer(peer, envelope) if *peer != index => {
                self.mix_envelope(envelope);
                self.send_to_agent(from, *peer, || AgentInput::FromPeer {
                    from: me.clone(),
                    envelope: envelope.clone(),
                });
            }
            Lie::ProofToPeer(peer, proof) if *peer != index => {
                self.send_to_agent(from, *peer, || AgentInput::ProofFromPeer(proof.clone()));
            }
            Lie::ToPeer(..) | Lie::ProofToPeer(..) => {}
            Lie::HangUp => self.break_link(from, End::Warden),
        }
    }

    /// Records that a persona was caught equivocating.
    pub(super) fn accused(&mut self, persona: &PersonaId) {
        self.checker.accused(persona);
        let index = self.index_of_persona(persona);
        if let Some(actor) = index.and_then(|index| self.actor_at(End::Agent(index))) {
            self.fates.count(actor, "proven");
        }
    }

    /// The name of the attack that the agent at `end` performs. `None` if the agent is not faulty.
    pub(super) fn actor_at(&self, end: End) -> Option<&'static str> {
        let End::Agent(index) = end else { return None };
        match &self.agents[index].as_ref()?.role {
            Role::Liar(liar) => Some(liar.name()),
            Role::Correct(_) => None,
        }
    }
}
