//! The one quorum counter (rule S1).

use crate::protocol::roster::Roster;
use crate::protocol::types::VendorId;

/// The vendors that may vote on one question.
#[derive(Clone, Copy, Debug)]
pub struct Voters<'a> {
    roster: &'a Roster,
    excluded: Option<&'a VendorId>,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Count {
    /// The number of distinct eligible vendors.
    pub voted: usize,
    pub required: usize,
}

impl<'a> Voters<'a> {
    pub fn all(roster: &'a Roster) -> Self {
        Self { roster, excluded: None }
    }

    /// All but the subject's own vendor, for a question on which it has no vote.
    pub fn except(roster: &'a Roster, own: Option<&'a VendorId>) -> Self {
        Self { roster, excluded: own }
    }

    pub fn includes(self, vendor: &VendorId) -> bool {
        self.excluded != Some(vendor)
    }

    /// Counts each eligible vendor once.
    pub fn count<'v>(self, vendors: impl IntoIterator<Item = &'v VendorId>) -> Count {
        let mut distinct = Vec::new();
        for vendor in vendors {
            if self.includes(vendor) && !distinct.contains(&vendor) {
                distinct.push(vendor);
            }
        }
        Count { voted: distinct.len(), required: self.roster.q() }
    }
}

impl Count {
    pub const fn is_quorum(self) -> bool {
        self.voted >= self.required
    }
}
