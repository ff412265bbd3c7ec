//! Writes this agent's pulse (a file that shows it is alive), and passes its peers' pulses to the protocol core.

use super::peers::AgentContext;
use std::collections::BTreeMap;
use zeta_bft_core::protocol::agent::{Agent, AgentEffect, AgentInput};
use zeta_bft_core::protocol::codec::StatementCodec;
use zeta_bft_core::protocol::types::{PersonaId, SubjectName, Timestamp};
use zeta_bft_host::clock;
use zeta_bft_net::pulse::{PulseReader, PulseWriter};

struct PeerPulse {
    unit: SubjectName,
    reader: PulseReader,
    /// The statements listed in a peer's pulse file are compared with this agent's, to detect equivocation. If the last
    /// comparison found no conflict, this holds the file's pid and change counter. The comparison is then skipped until
    /// either changes.
    last_agreeing_version: Option<(u32, u64)>,
}

/// Writes this agent's pulse file and reads those of its peers.
pub(super) struct PulseExchange {
    writer: PulseWriter,
    peers: BTreeMap<PersonaId, PeerPulse>,
    pid: u32,
    written_at: Timestamp,
    head_changes: u64,
    /// The pids of the peers whose pulses were accepted in the last exchange.
    accepted_peer_pids: Vec<u32>,
}

impl PulseExchange {
    /// Creates this agent's pulse (its liveness file). Returns `None` if that fails or if agents use TCP. With TCP, a
    /// local file would make a peer look reachable during a network partition.
    pub(super) fn create(context: &AgentContext) -> Option<Self> {
        if context.tcp.is_some() {
            return None;
        }
        let peer_pulse = |peer: &PersonaId| PeerPulse {
            unit: SubjectName::agent(peer),
            reader: PulseReader::new(&context.paths.agent_socket(peer)),
            last_agreeing_version: None,
        };
        let writer = PulseWriter::create(&context.paths.agent_socket(&context.me))?;
        writer.write_heads(&[]);
        Some(Self {
            writer,
            peers: context
                .roster
                .members()
                .map(|member| (member.persona.clone(), peer_pulse(&member.persona)))
                .collect(),
            pid: std::process::id(),
            written_at: Timestamp::ZERO,
            head_changes: 0,
            accepted_peer_pids: Vec::new(),
        })
    }

    /// Reads the pulse files of the `connected` peers, then writes this agent's own. A pulse file also lists the newest
    /// statements that its writer has seen. Returns requests to fetch any that conflict with this agent's copies, since
    /// they may prove an equivocation.
    pub(super) fn exchange<'a, C: StatementCodec>(
        &mut self,
        machine: &mut Agent<C>,
        context: &AgentContext,
        connected: impl Iterator<Item = &'a PersonaId>,
    ) -> Vec<AgentEffect> {
        let mut fetches = Vec::new();
        let mut do_all_peers_read_own_pulse = true;
        self.accepted_peer_pids.clear();

        for name in connected {
            let read = self.peers.get_mut(name).and_then(|peer| {
                let pid = context.units.main_pid(&peer.unit)?;
                Some((pid, peer.reader.read(pid)?, peer))
            });
            do_all_peers_read_own_pulse &= read.as_ref().is_some_and(|(_, pulse, _)| pulse.reads_pulse_of(self.pid));
            let Some((pid, pulse, peer)) = read else { continue };

            let now = clock::now();
            if !machine.accepts_pulse(now, name, pulse.at) {
                continue;
            }
            machine.step(now, AgentInput::PulseRead { peer: name.clone(), at: pulse.at });
            self.accepted_peer_pids.push(pid);

            if peer.last_agreeing_version != Some((pid, pulse.changes))
                && let Some(heads) = peer.reader.read_heads()
            {
                let conflicts = machine.compare_heads(name, &heads);
                peer.last_agreeing_version = conflicts.is_empty().then_some((pid, pulse.changes));
                fetches.extend(conflicts);
            }
        }

        self.written_at = clock::now();
        machine.step(self.written_at, AgentInput::OwnPulseIsRead(do_all_peers_read_own_pulse));
        self.write_own_pulse();
        fetches
    }

    /// Lists the newest statement seen from each peer in this agent's liveness file (its pulse). The file is written at
    /// once, so that peers detect conflicting statements within one heartbeat interval (liveness rule L3).
    pub(super) fn publish_heads<C: StatementCodec>(&mut self, machine: &Agent<C>) {
        self.writer.write_heads(&machine.newest_heads());
        self.head_changes += 1;
        self.write_own_pulse();
    }

    pub(super) fn on_peer_disconnect(&mut self, peer: &PersonaId) {
        if let Some(peer) = self.peers.get_mut(peer) {
            peer.reader.close();
        }
    }

    fn write_own_pulse(&self) {
        self.writer.write(self.written_at, self.head_changes, &self.accepted_peer_pids);
    }
}
