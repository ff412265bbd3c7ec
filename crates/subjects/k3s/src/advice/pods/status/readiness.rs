//! Detects a pod that runs without being ready. Times are Unix seconds.

use super::{ClockTimes, FailingPod, PodFault, PodObject, sanitised_name};
use std::ops::Range;

const GRACE: u64 = 15 * 60;
/// How long a pod must be ready for that to count. A restart of the kubelet renews the time of its Ready condition.
const MIN_READY_SECONDS: u64 = 60;

/// A pod's latest time without readiness. It outlasts restarts of the containers and of the kubelet.
#[derive(Clone, Copy, Debug)]
pub(super) struct UnreadyPeriod {
    since: u64,
    ready_at: Option<u64>,
}

impl UnreadyPeriod {
    /// Continues the period `previous` with the pod's new status, or begins a new one. Returns `None` if the pod has
    /// not been seen running without being ready.
    pub(super) fn from_status(pod: &PodObject, previous: Option<Self>, times: ClockTimes) -> Option<Self> {
        let ready = pod.condition("Ready")?;
        let changed_at = ready.last_transition_time.0;
        if ready.status == "True" {
            return previous.map(|previous| Self { ready_at: previous.ready_at.or(Some(changed_at)), ..previous });
        }

        let container_starts = pod
            .containers_with_init_flag()
            .filter_map(|(container, _)| Some(container.state.running.as_ref()?.started_at.0));
        // A short spell of readiness does not end the previous period.
        let since = match previous {
            Some(previous) if previous.ready_at.is_none_or(|at| changed_at < at + MIN_READY_SECONDS) => previous.since,
            _ => container_starts.max()?.max(changed_at).max(times.boot),
        };
        Some(Self { since, ready_at: None })
    }

    /// The `NotReady` fault and the period during which it is reported. `None` if the pod was ready within [`GRACE`].
    pub(super) fn not_ready_fault(self, pod: &PodObject) -> Option<(Range<u64>, FailingPod)> {
        let from = self.since + GRACE;
        let until = match self.ready_at {
            Some(at) if at < from => return None,
            Some(at) => at + MIN_READY_SECONDS,
            None => u64::MAX,
        };

        let culprit = pod
            .containers_with_init_flag()
            .find(|(container, is_init)| !container.ready && !container.has_completed(*is_init))
            .map(|(container, _)| container);
        let subject = culprit
            .map_or_else(|| "it".to_owned(), |container| format!("container {}", sanitised_name(&container.name)));
        let ready_note = if self.ready_at.is_some() { "; it is ready now" } else { "" };
        let detail = format!("{subject} has run for over {} min without being ready{ready_note}", GRACE / 60);
        let failing = pod.to_failing_pod(PodFault::NotReady, culprit, detail, "");
        Some((from..until, FailingPod { events_since: Some(self.since), ..failing }))
    }
}
