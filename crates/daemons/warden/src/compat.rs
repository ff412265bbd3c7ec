//! The released methods of this crate's types that take the core's released shapes. Production never uses them.

mod services;

use crate::inspect_socket::{self, InspectSocket};
use crate::journal_thread::{DurableStorage, JournalFailure, JournalThread};
use crate::mailbox::{Mailbox, WardenStopping};
use crate::metrics::WardenMetrics;
use crate::operator_socket::{AllowedOperators, OperatorSocket};
use crate::timeline::Timelines;
use std::sync::Arc;
use tokio::sync::mpsc::UnboundedSender;
use zeta_bft_core::compat::policy::{Policy, current_policy};
use zeta_bft_core::compat::warden::{Answer, Page, WardenEvent, WardenInput, current_event};
use zeta_bft_core::compat::wire::{recode, v1};
use zeta_bft_core::protocol::roster::Roster;
use zeta_bft_core::protocol::types::{EpisodeId, PersonaId, SubjectName};
use zeta_bft_core::protocol::warden::ReplyTo;

/// The settings that are needed, besides the protocol core's state, to build a status view.
#[derive(Clone, Debug)]
pub struct Committee {
    pub roster: Arc<Roster>,
    pub policy: Arc<Policy>,
    pub isolation: bool,
    pub disk_trouble: bool,
}

impl InspectSocket {
    pub fn new(committee: Committee, mailbox: Mailbox) -> Self {
        let Committee { roster, policy, isolation, disk_trouble } = committee;
        let policy = current_policy(&policy);
        Self::for_committee(inspect_socket::Committee { roster, policy, isolation, disk_trouble }, mailbox)
    }
}

impl OperatorSocket {
    pub fn new(operators: AllowedOperators, policy: Arc<Policy>, mailbox: Mailbox) -> Self {
        Self::for_operators(operators, current_policy(&policy), mailbox)
    }
}

impl WardenMetrics {
    pub fn new(policy: &Policy, personas: &[PersonaId], isolation: bool) -> Self {
        Self::for_policy(&current_policy(policy), personas, isolation)
    }

    pub fn on_event(&self, event: &WardenEvent) {
        self.record_event(&current_event(event));
    }

    pub fn set_view(&self, view: &v1::QuorumView) {
        self.set_view_gauges(&recode(view));
    }
}

impl Timelines {
    /// Records an event from the core.
    pub fn on_event(&mut self, wall_ms: u64, event: &WardenEvent) {
        match event {
            WardenEvent::StateChanged { subject, from, to, episode, reason } => {
                self.add_state_change(subject, wall_ms, (*from, *to), *episode, reason);
            }
            other => self.record_event(wall_ms, &current_event(other), None),
        }
    }

    pub fn on_page(&mut self, wall_ms: u64, page: &Page) {
        if let Some(subject) = &page.subject {
            self.add_page(subject, wall_ms, page.cause, &page.text);
        }
    }

    /// A subject's entries, oldest first, optionally limited to one episode.
    pub fn of(&self, subject: &SubjectName, episode: Option<EpisodeId>) -> Vec<v1::TimelineEntry> {
        self.entries(subject, episode).iter().map(recode).collect()
    }
}

impl Mailbox {
    pub async fn statement(&self, input: WardenInput) -> Result<(), WardenStopping> {
        self.submit(input.into()).await
    }

    pub async fn ask(&self, input: impl FnOnce(ReplyTo) -> WardenInput) -> Result<Answer, WardenStopping> {
        self.request(|reply| input(reply).into()).await.map(Into::into)
    }
}

impl JournalThread {
    pub fn start<J: DurableStorage>(
        journal: J,
        synced: UnboundedSender<WardenInput>,
        failed: impl FnOnce(JournalFailure<J::Error>) + Send + 'static,
    ) -> std::io::Result<Self> {
        Self::spawn(journal, move |head| drop(synced.send(WardenInput::Synced(head))), failed)
    }
}
