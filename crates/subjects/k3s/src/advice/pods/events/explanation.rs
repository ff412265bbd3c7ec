//! Adds to a failing pod its newest Warning Event from this fault, if that says more than the kubelet's status.
//!
//! A message can hold an expanded Secret or a probe's output, so only those of [`QUOTED_REASONS`] are kept, and masked.

use super::KubernetesEvent;
use crate::advice::pods::{FailingPod, PodFault, PodReport, Workload};
use crate::settings::pods::is_alphanumeric_word;
use std::collections::BTreeMap;
use zeta_bft_published::sentence;
use zeta_bft_untrusted as untrusted;

/// The reasons whose messages are safe to quote. They name volumes, Secrets or a network plugin's error, and the
/// kubelet has expanded no variable in them.
pub(super) const QUOTED_REASONS: [&str; 6] = [
    "FailedAttachVolume",
    "FailedCreatePodSandBox",
    "FailedMapVolume",
    "FailedMount",
    "FailedToRetrieveImagePullSecret",
    "NetworkNotReady",
];
/// The reasons of Events that only repeat the pod's status, or that do not keep a pod from running.
const UNINFORMATIVE_REASONS: [&str; 8] = [
    "BackOff",
    "DNSConfigForming",
    "ErrImageNeverPull",
    "Failed",
    "FailedScheduling",
    "InspectFailed",
    "NodeNotReady",
    "ProbeWarning",
];
/// How the kubelet's `Unhealthy` messages begin.
const PROBE_KINDS: [&str; 3] = ["Liveness", "Readiness", "Startup"];

#[derive(Clone, Debug)]
struct PodExplanation {
    at: u64,
    /// What is added to the pod's description.
    clause: String,
    message: Option<String>,
}

/// The explanations, by the pod's UID.
#[derive(Debug, Default)]
pub(super) struct Explanations(BTreeMap<String, PodExplanation>);

/// The failing pods that an Event may explain.
pub(super) fn explainable_pods(report: &PodReport) -> impl Iterator<Item = (&Workload, &FailingPod)> {
    let pods = report.failing.iter().flat_map(|failing| failing.pods.iter().map(|pod| (&failing.workload, pod)));
    pods.filter(|(_, pod)| pod.events_since.is_some())
}

impl Explanations {
    /// Keeps `event` if it is the newest that explains one of the failing pods.
    pub(super) fn keep_if_newest(&mut self, event: &KubernetesEvent, report: &PodReport) {
        let Some((_, pod)) = explainable_pods(report).find(|(_, pod)| pod.uid == event.involved_object.uid) else {
            return;
        };
        let Some(explanation) = explanation_from_event(event, pod) else { return };

        if self.0.get(&pod.uid).is_none_or(|known| known.at <= explanation.at) {
            self.0.insert(pod.uid.clone(), explanation);
        }
    }

    pub(super) fn retain_failing_pods(&mut self, report: &PodReport) {
        self.0.retain(|uid, _| explainable_pods(report).any(|(_, pod)| pod.uid == *uid));
    }

    /// Adds to each failing pod in `report` its explanation, unless that predates the pod's current fault.
    pub(super) fn annotate_pods(&self, report: &mut PodReport) {
        for pod in report.failing.iter_mut().flat_map(|failing| &mut failing.pods) {
            let Some(explanation) = self.0.get(&pod.uid) else { continue };
            if pod.events_since.is_none_or(|since| explanation.at < since) {
                continue;
            }

            pod.detail = sentence![pod.detail.clone(), "; ", explanation.clause.clone()];
            if explanation.message.is_some() {
                pod.message.clone_from(&explanation.message);
            }
        }
    }
}

/// What `event` adds to the description of `pod`. `None` if it is about an earlier or another fault, or adds nothing.
fn explanation_from_event(event: &KubernetesEvent, pod: &FailingPod) -> Option<PodExplanation> {
    let at = event.last_occurred_at();
    if at < pod.events_since? || !is_about_fault(event, pod) {
        return None;
    }

    let reason = event.reason.as_str();
    if reason == "Unhealthy" {
        let probe = PROBE_KINDS.into_iter().find(|probe| event.text().starts_with(probe))?;
        // A container that keeps crashing is never ready, and is not restarted for that.
        if probe == "Readiness" && pod.fault != PodFault::NotReady {
            return None;
        }
        return Some(PodExplanation {
            at,
            clause: format!("it failed its {} probe", probe.to_lowercase()),
            message: None,
        });
    }

    // Older kubelets leave the error out of the status while they back off.
    let lacks_pull_error =
        pod.message.as_ref().is_some_and(|text| text.starts_with("Back-off pulling") && text.ends_with('"'));
    let is_pull_error = lacks_pull_error && reason == "Failed" && event.text().starts_with("Failed to pull image ");
    if !is_alphanumeric_word(reason) || (UNINFORMATIVE_REASONS.contains(&reason) && !is_pull_error) {
        return None;
    }

    let is_quoted = is_pull_error || QUOTED_REASONS.contains(&reason);
    let message = is_quoted.then(|| untrusted::safe_line_with_end(event.text()));
    Some(PodExplanation { at, clause: format!("its last Event is {reason}"), message })
}

/// Whether `event` concerns the part of `pod` that fails. Once a container has run, the pod's volumes and sandbox are
/// no longer the cause, and neither is another container.
fn is_about_fault(event: &KubernetesEvent, pod: &FailingPod) -> bool {
    let path = &event.involved_object.field_path;
    if path.is_empty() {
        return matches!(pod.fault, PodFault::Pending | PodFault::ImagePull);
    }
    pod.container.as_ref().is_some_and(|name| path.ends_with(&format!("{{{name}}}")))
}
