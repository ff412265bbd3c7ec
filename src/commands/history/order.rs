//! The record of an operator's command, which `history --operator` prints and `verify` reads.

use crate::commands::ask::replace_controls;
use serde::{Deserialize, Serialize};
use zeta_bft_core::protocol::record::{OperatorOrder, Record};
use zeta_bft_host::dates::rfc3339_s;
use zeta_bft_net::v1::TimelineEntry;
use zeta_bft_status::person::user_name;
use zeta_bft_untrusted::mask::mask;

#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(rename_all = "UPPERCASE")]
pub(super) enum OrderKind {
    Hold,
    Release,
    Approve,
    Readmit,
}

/// One operator command. Unlike a receipt, it is not signed.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub(crate) struct OrderEntry {
    pub(crate) seq: u64,
    pub(super) kind: OrderKind,
    pub(super) at: String,
    /// `None` for a hold or release of all subjects, and for an approval.
    pub(super) subject: Option<String>,
    episode: Option<String>,
    until: Option<String>,
    uid: u32,
    /// The reason as it is in the journal. Earlier releases stored it unmasked.
    reason: String,
}

impl OrderEntry {
    /// Converts a journal record. Returns `None` if it is not an operator command.
    pub(crate) fn from_record(seq: u64, record: Record) -> Option<Self> {
        let Record::Operator { uid, order, reason, wall, .. } = record else { return None };
        let (kind, subject, episode, until) = match order {
            OperatorOrder::Hold { subject, until } => {
                (OrderKind::Hold, subject.map(|name| name.to_string()), None, until)
            }
            OperatorOrder::Release { subject } => {
                (OrderKind::Release, subject.map(|name| name.to_string()), None, None)
            }
            OperatorOrder::Approve { episode } => (OrderKind::Approve, None, Some(episode.to_string()), None),
            OperatorOrder::Readmit { persona } => (OrderKind::Readmit, Some(persona.to_string()), None, None),
        };
        Some(Self { seq, kind, at: rfc3339_s(wall), subject, episode, until: until.map(rfc3339_s), uid, reason })
    }

    /// If this command is an approval, returns the approved episode and an entry for the timeline of `explain`.
    pub(crate) fn into_approval(self) -> Option<(String, TimelineEntry)> {
        let text = format!("approved by {}: {}", user_name(self.uid), mask(&self.reason));
        Some((self.episode?, TimelineEntry { at: self.at, text }))
    }

    /// Formats the command as one line.
    pub(super) fn to_line(&self) -> String {
        let Self { seq, at, uid, reason, .. } = self;
        let subject = self.subject.as_deref().unwrap_or("all subjects");
        let command = match self.kind {
            OrderKind::Hold => format!("hold on {subject} until {}", self.until.as_deref().unwrap_or("released")),
            OrderKind::Release => format!("release of {subject}"),
            OrderKind::Approve => format!("approval of episode {}", self.episode.as_deref().unwrap_or_default()),
            OrderKind::Readmit => format!("readmission of {subject}"),
        };
        let separator = if reason.is_empty() { "" } else { ": " };
        replace_controls(&format!("{seq}  {at}  {command} ({}){separator}{}", user_name(*uid), mask(reason)))
    }
}
