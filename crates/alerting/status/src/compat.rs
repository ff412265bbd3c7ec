//! The released methods of this crate's types that return released messages. Production never uses them.

use crate::receipts::{self, Receipts};
use zeta_bft_core::compat::wire::{recode, v1};
use zeta_bft_core::protocol::statement::Receipt;
use zeta_bft_core::protocol::types::SubjectName;

impl Receipts {
    /// One entry per action that ended after sequence number `after` and up to `durable`, oldest first.
    pub fn ended(
        &self,
        after: u64,
        durable: u64,
        wanted: impl Fn(&Receipt) -> bool,
    ) -> impl Iterator<Item = v1::HistoryEntry> {
        receipts::ended_entries(self, after, durable, wanted).map(|entry| recode(&entry))
    }

    /// The newest entries of [`Receipts::ended`] that fit into `room` bytes of a message.
    pub fn newest_ended(&self, durable: u64, room: usize, wanted: impl Fn(&Receipt) -> bool) -> Vec<v1::HistoryEntry> {
        receipts::newest_ended_entries(self, durable, room, wanted).iter().map(recode).collect()
    }

    /// A subject's last finished action.
    pub fn last_action(&self, durable: u64, subject: &SubjectName) -> Option<v1::ActionView> {
        receipts::last_action(self, durable, subject).as_ref().map(recode)
    }
}
