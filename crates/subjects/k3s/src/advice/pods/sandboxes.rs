//! Decides when failed sandboxes are a warning, and which waiting pods that warning stands for.

use super::{FailingPod, PodFault};
use crate::log::RunLog;
use crate::log::sandboxes::{QUIET_PERIOD, SandboxFailures};
use std::time::Duration;

const MIN_FAILURES: u32 = 3;
const MIN_SPAN: Duration = Duration::from_mins(5);
/// Sandboxes fail after each boot, until the CNI plugin runs.
const BOOT_GRACE: Duration = Duration::from_mins(15);
/// How long a new agent waits for the collector's first read of the log.
const LOG_WAIT: Duration = Duration::from_mins(1);

/// What the kubelet's log says about sandboxes.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) enum SandboxHealth {
    /// The log has not been read, or k3s has not run for long enough.
    Unknown,
    NoFailures,
    Failing(SandboxFailures),
}

impl SandboxHealth {
    /// Judges the sandbox failures in `log`. `k3s_uptime` is how long k3s has run.
    pub(crate) fn from_log(log: &RunLog, k3s_uptime: Option<Duration>) -> Self {
        match &log.sandboxes {
            Some(failures) => Self::Failing(failures.clone()),
            None if k3s_uptime >= Some(QUIET_PERIOD) => Self::NoFailures,
            None => Self::Unknown,
        }
    }

    /// The failures, if they are worth a page: enough of them, over a long enough time, and not only just after boot.
    pub(super) fn lasting_failures(&self) -> Option<&SandboxFailures> {
        let Self::Failing(failures) = self else { return None };
        let span = failures.last.saturating_sub(failures.first);
        let has_lasted = failures.count >= MIN_FAILURES && span >= MIN_SPAN && failures.last >= BOOT_GRACE;
        has_lasted.then_some(failures)
    }

    /// Whether a failed sandbox may be why `pod` is pending, so that it needs no page of its own. `agent_age` is how
    /// long this agent has run.
    pub(super) fn may_explain_pending_pod(&self, namespace: &str, pod: &FailingPod, agent_age: Duration) -> bool {
        if pod.fault != PodFault::Pending {
            return false;
        }

        match self {
            Self::Failing(failures) => failures.pods.contains_key(&format!("{namespace}/{}", pod.name)),
            Self::Unknown => agent_age < LOG_WAIT,
            Self::NoFailures => false,
        }
    }
}
