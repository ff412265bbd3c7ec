//! Says which kinds of change can have caused a fault. Undoing any other would cost time, and a downgrade risks the
//! datastore. A rule that is not listed here rules out no change.

use super::Kind;
use crate::settings::rules::is_damage;

/// The rules that find the cause in the host, a damaged file, the cluster or the operator's choice.
const OUTSIDE: &[&str] = &[
    "certificate-cache-damaged",
    "clock-behind",
    "containerd-database-damaged",
    "disk-full",
    "disk-read-only",
    "disk-was-full",
    "empty-key",
    "empty-key-ended",
    "empty-key-fails",
    "empty-node-password",
    "etcd-join-refused",
    "etcd-member-removed",
    "inodes-used-up",
    "inotify-instances",
    "inotify-limit",
    "ip-forwarding-off",
    "left-alone",
    "node-address-changed",
    "node-address-lost",
    "webhook-blocks-node",
];

/// The rules that blame a peer, a port, a path or a secret. An edit may have named the wrong one.
const OUTSIDE_OR_SETTING: &[&str] = &[
    "api-unreachable",
    "bootstrap-differs",
    "bootstrap-missing",
    "certificate-refused",
    "cluster-reset-left-on",
    "cluster-unconfirmed",
    "data-directory-missing",
    "database-refuses",
    "database-unreachable",
    "datastore-fails-too",
    "datastore-refuses",
    "datastore-unavailable",
    "etcd-membership",
    "etcd-quota-used-up",
    "flannel-port-taken",
    "key-unreadable",
    "kms-away",
    "new-cluster",
    "node-status-failing",
    "port-taken",
    "preflight-refused",
    "registries-invalid",
    "servers-unreachable",
    "token-malformed",
    "token-or-password",
    "tunnel-broken",
];

impl Kind {
    /// Whether such a change can cause the fault that `rule` reports.
    pub(super) fn may_cause(self, rule: &str) -> bool {
        match self {
            // The real datastore may be intact on another file system.
            Self::Volume => true,
            _ if is_damage(rule) => false,
            Self::Host => true,
            Self::Setting => !OUTSIDE.contains(&rule),
            Self::Binary | Self::Kernel => !OUTSIDE.contains(&rule) && !OUTSIDE_OR_SETTING.contains(&rule),
        }
    }
}

/// What is said in place of a way back, if no change is a suspect.
pub(super) fn no_way_back(rule: &str) -> &'static str {
    if is_damage(rule) {
        "None. Undoing a change does not repair a damaged datastore."
    } else if Kind::Setting.may_cause(rule) {
        "Probably not needed. The error does not point at a change."
    } else {
        "Not needed. The cause lies elsewhere."
    }
}

#[test]
fn an_edit_that_k3s_has_survived_is_not_ruled_out_if_it_can_cause_the_fault() {
    assert!(no_way_back("token-or-password").starts_with("Probably not needed."));
    assert!(no_way_back("disk-full").starts_with("Not needed."));
}

#[test]
fn every_listed_rule_exists() {
    let table = crate::settings::rules::Table::built_in();
    for rule in OUTSIDE.iter().chain(OUTSIDE_OR_SETTING) {
        assert!(table.row(rule).is_some(), "{rule}");
    }
}
