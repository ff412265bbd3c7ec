//! Something that the pod network needs, and that the host has lost.

use std::time::Duration;

/// A fault of the host that breaks the pod network. It carries all that the decision needs, so a new check only has to
/// add its rule to `faults.toml`.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct HostFault {
    /// The name of its rule, which has `detected = "host-fault"`.
    pub(crate) rule: &'static str,
    pub(crate) evidence: String,
    /// How long the fault must last before a page or restart. Until then, it may be part of a change that is under way.
    pub(crate) wait: Duration,
    pub(crate) lasted: Duration,
    /// Whether a start of k3s is known to restore what is lost.
    pub(crate) is_restored_by_start: bool,
    /// Whether it also breaks a worker's connection to the servers, so that the Node may stop being Ready.
    pub(crate) cuts_off_worker: bool,
}

impl HostFault {
    /// A fault that has just begun, and for which a restart is no known fix.
    pub(crate) const fn new(rule: &'static str, evidence: String, wait: Duration) -> Self {
        Self { rule, evidence, wait, lasted: Duration::ZERO, is_restored_by_start: false, cuts_off_worker: false }
    }

    /// Whether the fault has not yet lasted long enough for a page or a restart.
    pub(crate) fn is_too_recent(&self) -> bool {
        self.lasted < self.wait
    }
}
