//! Writes this agent's pulse and gives its peers' pulses to the guardian.

use super::peers::Gossip;
use crate::net::pulse::{PulseReader, PulseWriter};
use crate::protocol::codec::StatementCodec;
use crate::protocol::guardian::Guardian;
use crate::protocol::types::{PersonaId, SubjectName};
use crate::sys::clock;
use std::collections::BTreeMap;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};

/// Whether the guardian was idle at its last step.
#[derive(Clone, Debug, Default)]
pub(super) struct Idle(Arc<AtomicBool>);

impl Idle {
    pub(super) fn get(&self) -> bool {
        self.0.load(Ordering::Relaxed)
    }

    pub(super) fn set(&self, idle: bool) {
        self.0.store(idle, Ordering::Relaxed);
    }
}

pub(super) struct Pulses {
    writer: PulseWriter,
    readers: BTreeMap<PersonaId, (SubjectName, PulseReader)>,
    pid: u32,
}

impl Pulses {
    /// `None` for agents that talk over TCP: a pulse would hide a network partition.
    pub(super) fn create(gossip: &Gossip) -> Option<Self> {
        if gossip.tcp.is_some() {
            return None;
        }
        let reader = |peer: &PersonaId| (SubjectName::agent(peer), PulseReader::new(&gossip.paths.agent_socket(peer)));
        Some(Self {
            writer: PulseWriter::create(&gossip.paths.agent_socket(&gossip.me))?,
            readers: gossip.roster.members().map(|member| (member.persona.clone(), reader(&member.persona))).collect(),
            pid: std::process::id(),
        })
    }

    /// Reads the pulses of the `connected` peers, then writes this agent's.
    pub(super) fn exchange<'a, C: StatementCodec>(
        &mut self,
        guardian: &mut Guardian<C>,
        gossip: &Gossip,
        connected: impl Iterator<Item = &'a PersonaId>,
    ) {
        let (mut reads, mut is_read) = (Vec::new(), true);
        for peer in connected {
            let read = self.readers.get_mut(peer).and_then(|(unit, reader)| {
                let pid = gossip.units.main_pid(unit)?;
                Some((pid, reader.read(pid)?))
            });
            is_read &= read.is_some_and(|(_, pulse)| pulse.reads(self.pid));
            if let Some((pid, pulse)) = read
                && guardian.take_pulse(clock::now(), peer, pulse.at)
            {
                reads.push(pid);
            }
        }
        let now = clock::now();
        guardian.set_pulse_is_read(now, is_read);
        self.writer.write(now, 0, &reads);
    }
}
