//! Detects a pod that runs without being ready. Times are Unix seconds.

use super::{ClockTimes, FailingPod, PodFault, PodObject, sanitised_name};
use std::ops::Range;

const GRACE: u64 = 15 * 60;
/// How long a pod must be ready for that to count. A restart of the kubelet renews the time of its Ready condition.
const STEADY: u64 = 60;

/// A pod's latest time without readiness. It outlasts restarts of the containers and of the kubelet.
#[derive(Clone, Copy, Debug)]
pub(super) struct UnreadyPeriod {
    since: u64,
    ready_at: Option<u64>,
}

impl UnreadyPeriod {
    /// Continues the period `before` with the pod's new status, or begins a new one. Returns `None` if the pod has not
    /// been seen running without being ready.
    pub(super) fn from_status(pod: &PodObject, before: Option<Self>, times: ClockTimes) -> Option<Self> {
        let ready = pod.condition("Ready")?;
        let changed_at = ready.last_transition_time.0;
        if ready.status == "True" {
            return before.map(|before| Self { ready_at: before.ready_at.or(Some(changed_at)), ..before });
        }

        let starts = pod.containers().filter_map(|(container, _)| Some(container.state.running.as_ref()?.started_at.0));
        let since = match before {
            Some(before) if before.ready_at.is_none_or(|at| changed_at < at + STEADY) => before.since,
            _ => starts.max()?.max(changed_at).max(times.boot),
        };
        Some(Self { since, ready_at: None })
    }

    /// The `NotReady` fault and the period during which it is reported. `None` if the pod was ready within [`GRACE`].
    pub(super) fn fault(self, pod: &PodObject) -> Option<(Range<u64>, FailingPod)> {
        let from = self.since + GRACE;
        let until = match self.ready_at {
            Some(at) if at < from => return None,
            Some(at) => at + STEADY,
            None => u64::MAX,
        };

        let culprit = pod
            .containers()
            .find(|(container, is_init)| !container.ready && !container.has_completed(*is_init))
            .map(|(container, _)| container);
        let what = culprit
            .map_or_else(|| "it".to_owned(), |container| format!("container {}", sanitised_name(&container.name)));
        let now = if self.ready_at.is_some() { "; it is ready now" } else { "" };
        let detail = format!("{what} has run for over {} min without being ready{now}", GRACE / 60);
        let failing = pod.to_failing_pod(PodFault::NotReady, culprit, detail, "");
        Some((from..until, FailingPod { events_since: Some(self.since), ..failing }))
    }
}
