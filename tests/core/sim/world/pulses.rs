//! Simulates pulses: the files through which agents show that they are alive while they are idle, that is, sending
//! fewer heartbeats.
//!
//! Peers can read a pulse file even if their connection loses messages. A faulty agent's pulse always looks fresh, to
//! keep the other agents idle.

use super::World;
use crate::agents::{AgentProcess, Role};
use crate::network::End;
use crate::schedule;
use zeta_bft_core::protocol::agent::AgentInput;
use zeta_bft_core::protocol::types::SubjectName;

/// As in the agent's `PingSchedule`.
const MIN_ROUND_INTERVALS: u32 = 16;

impl World {
    /// If the agent's timer is due, reads its peers' liveness files (pulses) and writes its own.
    pub(super) fn exchange_pulses(&mut self, index: usize) {
        let now = self.boottime();
        let Some(AgentProcess { pid: me, role: Role::Correct(machine), .. }) = &self.agents[index] else { return };
        if !self.plan.pulses || machine.next_deadline().is_none_or(|due| due > now) {
            return;
        }
        let connected = |peer: &usize| *peer != index && self.network.link(End::Agent(index), End::Agent(*peer)).up;
        let pulse_of = |peer: usize| {
            let agent = self.agents[peer].as_ref()?;
            match &agent.role {
                Role::Liar(_) => (!self.is_silent(peer)).then_some((agent.pid, now, true)),
                Role::Correct(_) => agent.pulse.as_ref().map(|(at, reads)| (agent.pid, *at, reads.contains(me))),
            }
        };
        let pulses: Vec<_> = (0..self.plan.personas).filter(connected).map(|peer| (peer, pulse_of(peer))).collect();
        // Read each peer's list of newest statements directly from its state machine. This is equivalent to reading its
        // pulse file, because the real daemon writes every change of the list to that file.
        let heads_of = |peer: usize| match &self.agents[peer].as_ref()?.role {
            Role::Correct(machine) => Some(machine.newest_heads()),
            Role::Liar(_) => None,
        };
        let heads: Vec<_> = pulses.iter().map(|(peer, _)| heads_of(*peer).unwrap_or_default()).collect();

        let Some(AgentProcess { role: Role::Correct(machine), pulse, .. }) = &mut self.agents[index] else { return };
        let mut reads = Vec::new();
        let mut fetches = Vec::new();
        for ((peer, read), heads) in pulses.iter().zip(&heads) {
            let peer = schedule::persona(*peer);
            if let Some((pid, at, _)) = read.filter(|(_, at, _)| machine.accepts_pulse(now, &peer, *at)) {
                machine.step(now, AgentInput::PulseRead { peer: peer.clone(), at });
                reads.push(pid);
                fetches.extend(machine.compare_heads(&peer, heads));
            }
        }
        let is_read = pulses.iter().all(|(_, read)| read.is_some_and(|(.., reads_me)| reads_me));
        machine.step(now, AgentInput::OwnPulseIsRead(is_read));
        *pulse = Some((now, reads));
        if machine.is_idle(now) {
            *self.states.entry("idle agent").or_default() += 1;
        }
        self.agent_effects(index, fetches);
    }

    /// Whether the agent skips this ping. An idle agent pings an unchanged wrapper only once per round, as
    /// `PingSchedule` does. Also records the ping, for comparison in the next call.
    pub(super) fn skips_ping(&mut self, index: usize, subject: &SubjectName) -> bool {
        let now = self.boottime();
        let Some(wrapper) = self.wrappers.get(subject).filter(|_| self.plan.pulses) else { return false };
        let Some(AgentProcess { role: Role::Correct(machine), pinged, .. }) = &mut self.agents[index] else {
            return false;
        };
        let round = machine.idle_round().max(self.policy.timing.ping * MIN_ROUND_INTERVALS);
        let ping = (now.next_multiple_of(round), wrapper.pid, wrapper.ticks.clone());
        pinged.insert(subject.clone(), ping.clone()) == Some(ping) && machine.is_idle(now)
    }
}
