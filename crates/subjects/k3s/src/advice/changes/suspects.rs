//! Says which kinds of change can have caused a fault, by its rule's `suspects`. Undoing any other would cost time, and a
//! downgrade risks the datastore.

use super::Kind;
use crate::settings::rules::{Suspects, Table};

impl Kind {
    /// Whether such a change can cause the fault that `rule` reports.
    pub(super) fn may_cause(self, rule: &str) -> bool {
        match Table::built_in().suspects(rule) {
            Suspects::Volume => self == Self::Volume,
            Suspects::Host => matches!(self, Self::Volume | Self::Host),
            Suspects::HostOrSetting => matches!(self, Self::Volume | Self::Host | Self::Setting),
            Suspects::AllButHost => self != Self::Host,
            Suspects::All => true,
        }
    }
}

/// What is said in place of a way back, if no change is a suspect.
pub(super) fn no_way_back(rule: &str) -> &'static str {
    match Table::built_in().suspects(rule) {
        Suspects::Volume => "None. Undoing a change does not repair a damaged datastore.",
        Suspects::Host => "Not needed. The cause lies elsewhere.",
        Suspects::AllButHost => "None. Follow the advice for this error instead.",
        Suspects::HostOrSetting | Suspects::All => "Probably not needed. The error does not point at a change.",
    }
}

#[test]
fn a_server_whose_node_has_an_outdated_address_is_not_told_to_take_that_back() {
    assert!(!Kind::Host.may_cause("node-address-outdated"));
    assert!(Kind::Setting.may_cause("node-address-outdated"), "node-ip may have been edited");
}

#[test]
fn an_edit_that_k3s_has_survived_is_not_ruled_out_if_it_can_cause_the_fault() {
    assert!(no_way_back("token-or-password").starts_with("Probably not needed."));
    assert!(no_way_back("disk-full").starts_with("Not needed."));
}
