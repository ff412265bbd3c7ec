//! Decides when failed sandboxes are a warning, and which waiting pods that warning stands for.

use super::{FailingPod, Fault};
use crate::log::RunLog;
use crate::log::sandboxes::{QUIET, SandboxFailures};
use std::time::Duration;

const MIN_FAILURES: u32 = 3;
const MIN_SPAN: Duration = Duration::from_mins(5);
/// Sandboxes fail after each boot, until the CNI plugin runs.
const BOOT_GRACE: Duration = Duration::from_mins(15);
/// How long a new agent waits for the collector's first read of the log.
const LOG_WAIT: Duration = Duration::from_mins(1);

/// What the kubelet's log says about sandboxes.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) enum Sandboxes {
    /// The log has not been read, or k3s has not run for long enough.
    Unknown,
    Quiet,
    Failing(SandboxFailures),
}

impl Sandboxes {
    /// `age` is how long k3s has run.
    pub(crate) fn of(log: &RunLog, age: Option<Duration>) -> Self {
        match &log.sandboxes {
            Some(failures) => Self::Failing(failures.clone()),
            None if age >= Some(QUIET) => Self::Quiet,
            None => Self::Unknown,
        }
    }

    /// The failures, if they are worth a page.
    pub(super) fn lasting(&self) -> Option<&SandboxFailures> {
        let Self::Failing(failures) = self else { return None };
        let span = failures.last.saturating_sub(failures.first);
        (failures.count >= MIN_FAILURES && span >= MIN_SPAN && failures.last >= BOOT_GRACE).then_some(failures)
    }

    /// Whether `pod` needs no page of its own. `agent_age` is how long this agent has run.
    pub(super) fn may_explain(&self, namespace: &str, pod: &FailingPod, agent_age: Duration) -> bool {
        match self {
            _ if pod.fault != Fault::Pending => false,
            Self::Failing(failures) => failures.pods.contains_key(&format!("{namespace}/{}", pod.name)),
            Self::Unknown => agent_age < LOG_WAIT,
            Self::Quiet => false,
        }
    }
}
