//! The one quorum counter (rule S1).

use crate::protocol::roster::Roster;
use crate::protocol::types::VendorId;

/// The vendors that may vote on one question.
#[derive(Clone, Copy, Debug)]
pub struct EligibleVendors<'a> {
    roster: &'a Roster,
    excluded: Option<&'a VendorId>,
}

/// How many vendors agree, and how many a quorum needs.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct VendorCount {
    /// The number of distinct eligible vendors.
    pub voted: usize,
    pub required: usize,
}

impl<'a> EligibleVendors<'a> {
    pub fn all(roster: &'a Roster) -> Self {
        Self { roster, excluded: None }
    }

    /// All vendors but `excluded`, the subject's vendor, for a question on which that vendor has no vote.
    pub(crate) fn except(roster: &'a Roster, excluded: Option<&'a VendorId>) -> Self {
        Self { roster, excluded }
    }

    pub fn includes(self, vendor: &VendorId) -> bool {
        self.excluded != Some(vendor)
    }

    /// Counts each eligible vendor in `vendors` once, and pairs that count with the quorum size.
    pub fn count<'v>(self, vendors: impl IntoIterator<Item = &'v VendorId>) -> VendorCount {
        let mut distinct = Vec::new();
        for vendor in vendors {
            if self.includes(vendor) && !distinct.contains(&vendor) {
                distinct.push(vendor);
            }
        }
        VendorCount { voted: distinct.len(), required: self.roster.q() }
    }
}

impl VendorCount {
    pub const fn is_quorum(self) -> bool {
        self.voted >= self.required
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::protocol::roster::fixture::{roster, vendor};

    #[test]
    fn an_excluded_vendor_does_not_complete_a_quorum() {
        let roster = roster();
        let own = vendor("anthropic");
        let other = vendor("openai");
        let votes = [&own, &other, &other];

        assert_eq!(EligibleVendors::all(&roster).count(votes), VendorCount { voted: 2, required: 2 });
        assert_eq!(EligibleVendors::except(&roster, Some(&own)).count(votes), VendorCount { voted: 1, required: 2 });
    }
}
