//! Says which kinds of change can have caused a fault, by its rule's `suspects`. Undoing any other would cost time, and
//! a downgrade risks the datastore.

use super::ChangeKind;
use crate::settings::rules::{RuleTable, SuspectedChanges};

impl ChangeKind {
    /// Whether such a change can cause the fault that `rule` reports.
    pub(super) fn may_cause(self, rule: &str) -> bool {
        match RuleTable::built_in().suspected_changes(rule) {
            SuspectedChanges::Volume => self == Self::Volume,
            SuspectedChanges::Host => matches!(self, Self::Volume | Self::Host),
            SuspectedChanges::HostOrSetting => matches!(self, Self::Volume | Self::Host | Self::Setting),
            SuspectedChanges::AllButHost => self != Self::Host,
            SuspectedChanges::All => true,
        }
    }
}

/// The text that replaces the undo steps if no change can have caused the fault of `rule`.
pub(super) fn nothing_to_undo_text(rule: &str) -> &'static str {
    match RuleTable::built_in().suspected_changes(rule) {
        SuspectedChanges::Volume => "None. Undoing a change does not repair a damaged datastore.",
        SuspectedChanges::Host => "Not needed. The cause lies elsewhere.",
        SuspectedChanges::AllButHost => "None. Follow the advice for this error instead.",
        SuspectedChanges::HostOrSetting | SuspectedChanges::All => {
            "Probably not needed. The error does not point at a change."
        }
    }
}

#[test]
fn a_server_whose_node_has_an_outdated_address_is_not_told_to_take_that_back() {
    assert!(!ChangeKind::Host.may_cause("node-address-outdated"));
    assert!(ChangeKind::Setting.may_cause("node-address-outdated"), "node-ip may have been edited");
}

#[test]
fn an_edit_that_k3s_has_survived_is_not_ruled_out_if_it_can_cause_the_fault() {
    assert!(nothing_to_undo_text("token-or-password").starts_with("Probably not needed."));
    assert!(nothing_to_undo_text("disk-full").starts_with("Not needed."));
}
