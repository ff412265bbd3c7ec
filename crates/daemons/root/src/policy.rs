//! Root's policy: the part of the configuration that the executor and the steps need, compiled to JSON by `zeta-bft`.
//!
//! The [`PolicyStore`] makes sure that the compiled policy matches the configuration files.

mod store;
#[cfg(test)]
mod tests;

pub use store::{PolicyStore, fingerprint, is_saved, keep_saving};

use serde::{Deserialize, Serialize};
use std::path::PathBuf;
use std::time::Duration;
use zeta_bft_policy::action::RungPolicy;
use zeta_bft_policy::evidence::ExitZero;
use zeta_bft_policy::types::SubjectName;

/// The version of the JSON format.
pub const VERSION: u32 = 1;

/// The result of compiling the configuration.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub struct CompiledPolicy {
    pub version: u32,
    /// The [`fingerprint`] of the configuration files, taken before they were read.
    pub inputs: String,
    /// Whether the configuration files say `mode = "observe"` but are otherwise invalid. No repair may run then, even
    /// if the last valid configuration allows repairs.
    pub forbids_repairs: bool,
    /// The policy in force. An error if neither the configuration files nor their last valid copy can be loaded.
    pub policy: Result<RootPolicy, String>,
}

/// The subjects, repair steps and runbooks that root may act on.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub struct RootPolicy {
    /// The digest of the whole policy, in hex. Each action request carries the digest of the policy under which it was
    /// authorised.
    pub digest: String,
    /// Whether repairs are carried out. False in observe mode.
    pub acts: bool,
    pub subjects: Vec<Subject>,
    /// The runbooks, in the same order as the warden's list, because a request names a runbook by its index.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub runbooks: Vec<Runbook>,
}

impl RootPolicy {
    pub(crate) fn subject(&self, name: &SubjectName) -> Option<&Subject> {
        self.subjects.iter().find(|subject| subject.name == *name)
    }
}

/// A runbook's commands and time limits, as root needs them.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub struct Runbook {
    pub name: String,
    pub subject: SubjectName,
    pub check: Vec<String>,
    pub check_limit: Duration,
    pub run: Vec<String>,
    /// The undo command. Empty if the runbook has none.
    pub undo: Vec<String>,
    /// The time limit of the step, and of the undo.
    pub limit: Duration,
    /// Whether each run needs the operator's approval. Some commands, such as `reboot`, are allowed only if this is
    /// true.
    pub needs_operator: bool,
    pub as_persona: bool,
    /// Whether a running unit is restarted afterwards.
    pub restart: bool,
}

impl Runbook {
    /// The systemd instance name, `NAME.run` or `NAME.undo`. It cannot collide with a ladder step's instance name,
    /// which ends in a number.
    pub(crate) fn instance_name(&self, is_undo: bool) -> String {
        format!("{}.{}", self.name, if is_undo { "undo" } else { "run" })
    }

    /// The systemd units of the step and of the undo.
    pub fn unit_names(&self) -> [String; 2] {
        [false, true].map(|is_undo| self.unit_name(is_undo))
    }

    /// The systemd unit in which the runbook's step or undo runs.
    pub(crate) fn unit_name(&self, is_undo: bool) -> String {
        format!(
            "zeta-bft-{}@{}.service",
            if self.as_persona { "user-rung" } else { "runbook" },
            self.instance_name(is_undo)
        )
    }
}

/// A watched unit and its ladder of repair steps, as root needs them.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub struct Subject {
    pub name: SubjectName,
    pub kind: RootSubjectKind,
    pub unit: String,
    /// If the subject is a persona, the user that its repair steps run as.
    pub uid: Option<u32>,
    pub exit_zero: ExitZero,
    /// The k3s data directory, which limits the files that a step may move or copy.
    pub k3s_data: PathBuf,
    pub ladder: Vec<RungPolicy>,
}

/// The kinds of subject that the executor and its repair steps need to tell apart.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum RootSubjectKind {
    Wrapper,
    K3s,
    Other,
}
