//! The built-in runbooks for k3s. Their commands are in `deploy/k3s/runbooks`, one file per entry.

mod symptoms;

use std::time::Duration;
use symptoms::{API, BAD_RELEASE, CONTAINERD, EXITS, NETWORK, NODE, STUCK_START, WRONG_SETTING};
use zeta_bft_causes::Cause;

/// The program that every entry's commands call.
pub const SCRIPT: &str = "/usr/share/zeta-bft/k3s/runbook";
/// The name of the built-in runbook that expands into one runbook per item of its `workloads` setting.
pub(crate) const RESTART_WORKLOAD: &str = "restart-workload";
pub(crate) const RESTORE_TOKEN: &str = "restore-token";
/// This runbook uses the same saved token as [`RESTORE_TOKEN`].
pub(crate) const ROLL_BACK_TOKEN: &str = "roll-back-token";
pub(crate) const PRUNE_IMAGES: &str = "prune-images";
pub(crate) const ROLL_BACK: &str = "roll-back-k3s";
pub(crate) const ROLL_BACK_PREVIOUS: &str = "roll-back-k3s-previous";
pub(crate) const ROLL_BACK_CONFIG: &str = "roll-back-config";
/// This runbook is enabled whenever [`ROLL_BACK_CONFIG`] is.
pub(crate) const ROLL_BACK_ANY_CONFIG: &str = "roll-back-config-any";
/// The (cause, key prefix) that matches a low-disk-space warning. The cause alone would also match memory warnings. A
/// disk warning's key begins with its mount point, hence `/`.
pub(crate) const DISK_WARNING: (Cause, &str) = (Cause::EvictionNear, "/");

pub(crate) const DEFAULT_VERIFY_TIME: Duration = Duration::from_mins(5);

/// A healthy state that is saved for runbooks to restore. Several runbooks can share one.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum SavedCopy {
    Binary,
    Configuration,
    Token,
    NodePassword,
}

/// The description of one built-in runbook.
#[derive(Debug)]
pub struct CatalogueEntry {
    pub name: &'static str,
    pub description: &'static str,
    /// The rules in `faults.toml` that name the fault which this runbook fixes. Their pages suggest it.
    pub rules: &'static [&'static str],
    /// Groups of other rules under which that fault can appear. There the precondition alone identifies it.
    symptom_rules: &'static [&'static [&'static str]],
    /// Ties the runbook to a k3s warning, given as (cause, prefix of the warning's key). If set, the precondition holds
    /// only while such a warning is active.
    pub(crate) warning: Option<(Cause, &'static str)>,
    /// Whether the runbook has an undo command. If not, it must be harmless to repeat.
    pub(crate) has_undo: bool,
    /// What its `remember` command saves, if it has one.
    pub(crate) copy: Option<SavedCopy>,
    pub(crate) restarts_unit: bool,
    /// The default of its key `verify`.
    pub(crate) verify: Duration,
    pub(crate) is_preventive: bool,
    /// Whether a preventive runbook starts as soon as a rule matches that it can fix, before that fault pages or gets a
    /// restart. It is not checked while k3s is healthy.
    pub(crate) is_first_aid: bool,
    /// The warning that stands while the precondition holds. The check's output ends with its text and its next step.
    pub(crate) raises: Option<Cause>,
    pub(crate) needs_operator: bool,
    /// An entry that makes the same repair without the operator. While that applies, this one is not offered.
    pub(crate) yields_to: Option<&'static str>,
    /// Whether `--safe-runbooks` adds it: it loses no data, needs no network, and reverts no edit of the configuration.
    pub is_safe_anywhere: bool,
    /// Whether it is on without a table. Such a runbook only brings back what is already lost, empty or unreadable.
    pub is_default: bool,
}

impl CatalogueEntry {
    /// The names of the rules in `faults.toml` under which this runbook may start on a failing k3s.
    pub fn fixable_rules(&self) -> impl Iterator<Item = &'static str> {
        self.rules.iter().chain(self.symptom_rules.iter().copied().flatten()).copied()
    }

    pub(crate) fn can_fix(&self, fault_rule: &str) -> bool {
        self.fixable_rules().any(|fixable| fixable == fault_rule)
    }
}

/// A bad release can break any part of k3s.
const ANY_PART: &[&[&str]] = &[BAD_RELEASE, EXITS, STUCK_START, API, CONTAINERD, NODE];
const ANY_PART_OR_NETWORK: &[&[&str]] = &[BAD_RELEASE, EXITS, STUCK_START, API, CONTAINERD, NODE, NETWORK];

/// Defaults for a runbook that repairs a failing k3s.
const REPAIR_DEFAULTS: CatalogueEntry = CatalogueEntry {
    name: "",
    description: "",
    rules: &[],
    symptom_rules: &[],
    warning: None,
    has_undo: true,
    copy: None,
    restarts_unit: true,
    verify: DEFAULT_VERIFY_TIME,
    is_preventive: false,
    is_first_aid: false,
    raises: None,
    needs_operator: false,
    yields_to: None,
    is_safe_anywhere: false,
    is_default: false,
};
/// Defaults for a runbook that restores an empty file. It needs no restart, because k3s retries by itself, and has no
/// undo, because emptying the file again could only do harm.
const RESTORE_DEFAULTS: CatalogueEntry = CatalogueEntry { has_undo: false, restarts_unit: false, ..REPAIR_DEFAULTS };
/// Defaults for a preventive runbook, which can run while k3s still works.
const PREVENTIVE_DEFAULTS: CatalogueEntry =
    CatalogueEntry { restarts_unit: false, is_preventive: true, ..REPAIR_DEFAULTS };
/// Defaults for a runbook that writes lost rules or files again. It is judged soon, because it cannot start again until
/// then, and one reload of a firewall often follows another.
const REWRITE_DEFAULTS: CatalogueEntry =
    CatalogueEntry { is_default: true, has_undo: false, verify: Duration::from_secs(20), ..PREVENTIVE_DEFAULTS };

pub const ENTRIES: &[CatalogueEntry] = &[
    CatalogueEntry {
        name: ROLL_BACK,
        is_safe_anywhere: true,
        description: "Go back to the last healthy k3s binary, within one minor version.",
        symptom_rules: ANY_PART,
        copy: Some(SavedCopy::Binary),
        ..REPAIR_DEFAULTS
    },
    CatalogueEntry {
        name: "roll-back-k3s-minor",
        is_safe_anywhere: true,
        description: "Go back to the last healthy k3s binary, from another minor or an unknown version.",
        rules: &["binary-cannot-run"],
        symptom_rules: ANY_PART_OR_NETWORK,
        copy: Some(SavedCopy::Binary),
        needs_operator: true,
        ..REPAIR_DEFAULTS
    },
    CatalogueEntry {
        name: ROLL_BACK_PREVIOUS,
        is_safe_anywhere: true,
        description: "Go back to the k3s binary before this one, even if this one has been healthy.",
        symptom_rules: ANY_PART_OR_NETWORK,
        copy: Some(SavedCopy::Binary),
        needs_operator: true,
        yields_to: Some(ROLL_BACK),
        ..REPAIR_DEFAULTS
    },
    CatalogueEntry {
        name: ROLL_BACK_CONFIG,
        description: "Go back to the last healthy configuration, if k3s refuses a harmless edit.",
        rules: &["configuration-refused", "registries-invalid"],
        symptom_rules: &[EXITS, &["kubelet-cannot-start"]],
        copy: Some(SavedCopy::Configuration),
        ..REPAIR_DEFAULTS
    },
    CatalogueEntry {
        name: ROLL_BACK_ANY_CONFIG,
        description: "Go back to the last healthy configuration, whatever was edited.",
        symptom_rules: &[BAD_RELEASE, EXITS, STUCK_START, API, CONTAINERD, NODE, NETWORK, WRONG_SETTING],
        copy: Some(SavedCopy::Configuration),
        needs_operator: true,
        yields_to: Some(ROLL_BACK_CONFIG),
        ..REPAIR_DEFAULTS
    },
    CatalogueEntry {
        name: "reset-containerd",
        description: "Set containerd's state aside if its database is damaged. Images are pulled again.",
        rules: &["containerd-database-damaged"],
        symptom_rules: &[EXITS, STUCK_START, CONTAINERD],
        ..REPAIR_DEFAULTS
    },
    CatalogueEntry {
        name: RESTORE_TOKEN,
        is_default: true,
        description: "Restore an empty server token.",
        rules: &["token-malformed"],
        copy: Some(SavedCopy::Token),
        // k3s takes a file of zero bytes for a token, with which it cannot decrypt its datastore.
        symptom_rules: &[EXITS, &["bootstrap-differs"]],
        ..RESTORE_DEFAULTS
    },
    CatalogueEntry {
        name: ROLL_BACK_TOKEN,
        is_safe_anywhere: true,
        description: "Go back to the last healthy server token. First remove a wrong one from k3s's configuration.",
        rules: &["bootstrap-differs"],
        copy: Some(SavedCopy::Token),
        needs_operator: true,
        ..REPAIR_DEFAULTS
    },
    CatalogueEntry {
        name: "restore-node-password",
        is_default: true,
        description: "Restore an empty node password.",
        rules: &["empty-node-password"],
        copy: Some(SavedCopy::NodePassword),
        ..RESTORE_DEFAULTS
    },
    CatalogueEntry {
        name: "reset-certificate-cache",
        is_default: true,
        description: "Set a damaged dynamic-cert.json aside. k3s creates it again.",
        rules: &["certificate-cache-damaged"],
        symptom_rules: &[EXITS, STUCK_START, API],
        ..REPAIR_DEFAULTS
    },
    CatalogueEntry {
        name: "reset-kubelet-state",
        description: "Set an empty or damaged CPU or memory state file of the kubelet aside.",
        rules: &["kubelet-checkpoint"],
        symptom_rules: &[EXITS, &["kubelet-cannot-start"]],
        has_undo: false,
        ..REPAIR_DEFAULTS
    },
    CatalogueEntry {
        name: "delete-flannel-link",
        is_safe_anywhere: true,
        description: "Delete a stale flannel.1 link. k3s creates it again.",
        rules: &["flannel-link-stale"],
        ..REPAIR_DEFAULTS
    },
    CatalogueEntry {
        name: "resync-kube-proxy",
        description: "Have kube-proxy write its rules again, after iptables was flushed.",
        rules: &["services-unreachable"],
        is_first_aid: true,
        ..REWRITE_DEFAULTS
    },
    CatalogueEntry {
        name: "restore-host-ports",
        description: "Write the lost iptables rules for pods' host ports again.",
        symptom_rules: &[&["services-unreachable"]],
        raises: Some(Cause::HostPorts),
        ..REWRITE_DEFAULTS
    },
    CatalogueEntry {
        name: "restore-cni-config",
        description: "Restore flannel's lost CNI configuration.",
        symptom_rules: &[&["cni-not-ready", "node-not-ready"]],
        is_first_aid: true,
        ..REWRITE_DEFAULTS
    },
    CatalogueEntry {
        name: "clear-cni-cache",
        is_safe_anywhere: true,
        description: "Set aside empty CNI cache files, which leave pods stuck.",
        symptom_rules: &[NODE],
        ..PREVENTIVE_DEFAULTS
    },
    CatalogueEntry {
        name: "raise-inotify-limits",
        is_safe_anywhere: true,
        description: "Double an inotify limit that is nearly used up, until the next reboot.",
        rules: &["inotify-limit", "inotify-instances"],
        symptom_rules: &[EXITS, CONTAINERD, NODE],
        ..PREVENTIVE_DEFAULTS
    },
    CatalogueEntry {
        name: PRUNE_IMAGES,
        description: "Delete unused images that a registry still has, when the disk fills up.",
        rules: &["disk-full", "inodes-used-up"],
        symptom_rules: &[&["disk-was-full"], NODE],
        warning: Some(DISK_WARNING),
        has_undo: false,
        ..PREVENTIVE_DEFAULTS
    },
    CatalogueEntry {
        name: "vacuum-journal",
        description: "Shrink systemd's archived journal to 256 MiB, when the disk fills up.",
        rules: &["disk-full"],
        symptom_rules: &[&["disk-was-full"], NODE],
        warning: Some(DISK_WARNING),
        has_undo: false,
        ..PREVENTIVE_DEFAULTS
    },
    CatalogueEntry {
        name: RESTART_WORKLOAD,
        description: "Delete a listed workload's crash-looping pods on this node.",
        symptom_rules: &[&["cni-not-ready", "node-not-ready"]],
        warning: Some((Cause::Workload, "")),
        has_undo: false,
        ..PREVENTIVE_DEFAULTS
    },
];

/// The parts of a Kubernetes workload's `NAMESPACE/KIND/NAME`.
pub(crate) struct WorkloadName<'a> {
    pub(crate) namespace: &'a str,
    pub(crate) kind: &'a str,
    pub(crate) name: &'a str,
}

/// Splits `NAMESPACE/KIND/NAME`. Returns `None` if a name is invalid, or if `KIND` is not one of the controllers that
/// replace deleted pods: Deployment, DaemonSet or StatefulSet.
pub(crate) fn split_workload(text: &str) -> Option<WorkloadName<'_>> {
    let is_name = |name: &str| {
        name.len() <= 253
            && name.starts_with(|first: char| first.is_ascii_alphanumeric())
            && name.bytes().all(|byte| matches!(byte, b'a'..=b'z' | b'0'..=b'9' | b'-' | b'.'))
    };
    let [namespace, kind, name] = text.split('/').collect::<Vec<_>>()[..] else { return None };

    let replaces_pods = matches!(kind, "Deployment" | "DaemonSet" | "StatefulSet");
    let is_valid = is_name(namespace) && replaces_pods && is_name(name);
    is_valid.then_some(WorkloadName { namespace, kind, name })
}
