//! Sends and delivers messages, and breaks and reopens connections.

use super::World;
use super::events::{Event, agent_input};
use crate::agents::Via;
use crate::network::End;
use crate::schedule;
use std::time::Duration;
use zeta_bft_core::protocol::agent::AgentInput;
use zeta_bft_core::protocol::warden::WardenInput;

impl World {
    /// Delivers a local input to an agent after a short delay.
    pub(super) fn deliver_to_agent(&mut self, index: usize, input: AgentInput) {
        if let Some(agent) = &self.agents[index] {
            let pid = agent.pid;
            self.soon(10, 2_000, agent_input(pid, input));
        }
    }

    pub(super) fn send_to_agent(&mut self, from: End, index: usize, input: impl Fn() -> AgentInput) {
        let to = End::Agent(index);
        let Some(pid) = self.agents[index].as_ref().map(|agent| agent.pid) else { return };
        let via = Via { from, to, epoch: self.network.link(from, to).epoch };
        for at in self.network.arrivals(&mut self.rng, self.now, from, to) {
            self.at(at, Event::Agent { pid, via: Some(via), input: Box::new(input()) });
        }
    }

    pub(super) fn send_to_warden(&mut self, index: usize, input: impl Fn() -> WardenInput) {
        let Some(run) = self.warden.as_ref().map(|warden| warden.run) else { return };
        let from = End::Agent(index);
        let to = End::Warden;
        let via = Via { from, to, epoch: self.network.link(from, to).epoch };
        for at in self.network.arrivals(&mut self.rng, self.now, from, to) {
            self.at(at, Event::Warden { run, via: Some(via), input: Box::new(input()) });
        }
    }

    pub(super) fn arrives(&self, via: Option<Via>) -> bool {
        via.is_none_or(|via| {
            let link = self.network.link(via.from, via.to);
            link.up && link.epoch == via.epoch && !self.network.is_cut(via.from, via.to)
        })
    }

    /// Returns whether the rate limit lets a message through. Records a violation if a correct agent exceeds the limit.
    pub(super) fn admits(&mut self, via: Option<Via>) -> bool {
        let Some(Via { from: from @ End::Agent(_), to, .. }) = via else { return true };
        let admitted = self.network.admits(from, to, self.now);
        if !admitted {
            match self.actor_at(from) {
                Some(actor) => self.fates.count(actor, "rate_limited"),
                // Agents answer every round, and a random proposer opens rounds at any rate.
                None if !self.checker.judges_proposers => {}
                None => self.checker.broken("L1", format_args!("{from:?} is correct, and says more than it may")),
            }
        }
        admitted
    }

    pub(super) fn dial_warden(&mut self, pid: u32) {
        let Some(index) = self.index_of(pid) else { return };
        self.soon(250_000, 700_000, Event::DialWarden { pid });
        let mine = End::Agent(index);
        let silent = self.is_silent(index);
        let Some(run) = self.warden.as_ref().map(|w| w.run) else { return };
        if silent || self.network.is_cut(mine, End::Warden) {
            return;
        }
        let has_session = self.agents[index].as_ref().is_some_and(|agent| agent.has_session);
        let up = self.network.link(mine, End::Warden).up;
        if up && has_session {
            return;
        }
        let refused = self.agents[index].as_mut().is_some_and(|agent| std::mem::take(&mut agent.refused));
        if up && !refused {
            // The warden did not answer, so reconnect.
            self.network.disconnect(mine, End::Warden);
            self.step_agent(index, AgentInput::WardenLost);
        }
        self.soon(50, 2_000, Event::AskNonce { run, pid });
    }

    pub(super) fn dial_peer(&mut self, pid: u32, peer: usize) {
        let Some(index) = self.index_of(pid) else { return };
        let mine = End::Agent(index);
        let theirs = End::Agent(peer);
        if self.network.link(mine, theirs).up {
            return;
        }
        if self.agents[peer].is_none() || self.is_silent(index) || self.network.is_cut(mine, theirs) {
            return self.soon(100_000, 400_000, Event::DialPeer { pid, peer });
        }
        self.network.connect(mine, theirs);
        self.deliver_to_agent(index, AgentInput::PeerConnected(schedule::persona(peer)));
        self.deliver_to_agent(peer, AgentInput::PeerConnected(schedule::persona(index)));
    }

    pub(super) fn redial(&mut self, from: usize, peer: usize) {
        if let Some(agent) = &self.agents[from] {
            let pid = agent.pid;
            self.soon(20_000, 300_000, Event::DialPeer { pid, peer });
        }
    }

    pub(super) fn break_link(&mut self, a: End, b: End) {
        if !self.network.link(a, b).up {
            return;
        }
        self.network.disconnect(a, b);
        for (one, other) in [(a, b), (b, a)] {
            match (one, other) {
                (End::Agent(index), End::Agent(peer)) => {
                    self.deliver_to_agent(index, AgentInput::PeerLost(schedule::persona(peer)));
                    self.redial(index, peer);
                }
                (End::Agent(index), End::Warden) => {
                    let Some(agent) = &mut self.agents[index] else { continue };
                    agent.has_session = false;
                    // Deliver the disconnect almost at once, so that the agent sees it before it reconnects.
                    let lost = agent_input(agent.pid, AgentInput::WardenLost);
                    self.after(Duration::from_micros(10), lost);
                }
                (End::Warden, _) => {}
            }
        }
    }
}
