//! Finds the controllers that cannot create a pod. No pod exists then, so only their Events show it.
//!
//! A controller retries after 5 ms, and doubles that up to 1,000 s (client-go's `DefaultControllerRateLimiter`). So it
//! fails again about 3, 5, 11 and 22 minutes after the first time, and then every 17 minutes.

use super::KubernetesEvent;
use crate::advice::pods::{FailingPod, Fault, Report, Workload};
use crate::settings::pods::is_name;
use std::collections::BTreeMap;
use zeta_bft_untrusted as untrusted;

const WAIT: u64 = 5 * 60;
/// The failure must have recurred this long after its start. A controller that is scaled down just falls silent.
const MIN_SPAN: u64 = 2 * 60;
/// A failure that has not recurred for this long is over.
const SILENCE: u64 = 20 * 60;
/// Maximum number of controllers that are kept for one namespace.
const MAX_CONTROLLERS: usize = 1000;
/// A CronJob reports the same reasons, but about its Jobs.
const POD_CONTROLLERS: [&str; 5] = ["DaemonSet", "Job", "ReplicaSet", "ReplicationController", "StatefulSet"];

#[derive(Clone, Debug)]
struct CreationFailure {
    since: u64,
    last_at: u64,
    /// The kind and name of the object that creates the pods, such as a Deployment's ReplicaSet.
    controller: String,
    message: String,
}

/// The Events of one round of requests.
#[derive(Debug, Default)]
pub(super) struct Listed {
    /// The newest failure of each workload, and the first time of each of its Events.
    failures: BTreeMap<Workload, (CreationFailure, Vec<u64>)>,
    succeeded_at: BTreeMap<Workload, u64>,
}

impl Listed {
    pub(super) fn add_failure(&mut self, event: &KubernetesEvent) {
        let Some(workload) = owning_workload(event) else { return };
        if self.failures.len() >= MAX_CONTROLLERS && !self.failures.contains_key(&workload) {
            return;
        }

        let object = &event.involved_object;
        let failure = CreationFailure {
            since: event.last_at(),
            last_at: event.last_at(),
            controller: format!("{}/{}", object.kind.to_lowercase(), object.name),
            message: untrusted::line(event.text()),
        };
        let (newest, first_times) = self.failures.entry(workload).or_insert_with(|| (failure.clone(), Vec::new()));
        if failure.last_at > newest.last_at {
            *newest = failure;
        }
        first_times.push(event.first_at());
    }

    pub(super) fn add_success(&mut self, event: &KubernetesEvent) {
        let Some(workload) = owning_workload(event) else { return };

        let latest = self.succeeded_at.entry(workload).or_default();
        *latest = event.last_at().max(*latest);
    }
}

fn owning_workload(event: &KubernetesEvent) -> Option<Workload> {
    let object = &event.involved_object;
    if !POD_CONTROLLERS.contains(&object.kind.as_str()) || !is_name(&object.namespace) || !is_name(&object.name) {
        return None;
    }
    Some(Workload::for_controller(&object.namespace, &object.kind, &object.name))
}

#[derive(Debug, Default)]
pub(super) struct CreationWatch {
    failures: BTreeMap<Workload, CreationFailure>,
    /// Since when every request has worked. A controller does not retry while the API server is down.
    readable_since: Option<u64>,
}

impl CreationWatch {
    pub(super) fn has_failures(&self) -> bool {
        !self.failures.is_empty()
    }

    pub(super) const fn note_unreadable(&mut self) {
        self.readable_since = None;
    }

    /// Whether there is a failure that a success could end.
    pub(super) fn needs_successes(&self, listed: &Listed, now: u64) -> bool {
        self.has_failures() || listed.failures.values().any(|(newest, _)| now < newest.last_at + SILENCE)
    }

    pub(super) fn update(&mut self, listed: Listed, now: u64) {
        let readable_since = *self.readable_since.get_or_insert(now);
        let succeeded_at = |workload: &Workload| listed.succeeded_at.get(workload).copied().unwrap_or(0);

        // A failure that a success has followed is over, even if another has begun since.
        self.failures.retain(|workload, known| {
            succeeded_at(workload) <= known.since && now < known.last_at.max(readable_since) + SILENCE
        });

        for (workload, (newest, first_times)) in &listed.failures {
            let success = succeeded_at(workload);
            if success >= newest.last_at {
                self.failures.remove(workload);
            } else if now < newest.last_at + SILENCE {
                // An Event that began before the last success does not tell when this failure began.
                let starts = first_times.iter().copied().filter(|first| *first >= success);
                let known_since = self.failures.get(workload).map(|known| known.since);
                let since = known_since.or(starts.min()).unwrap_or(newest.last_at);
                self.failures.insert(workload.clone(), CreationFailure { since, ..newest.clone() });
            }
        }
    }

    pub(super) fn add_to(&self, report: &mut Report, now: u64) {
        for (workload, failure) in &self.failures {
            if now < failure.since + WAIT || failure.last_at < failure.since + MIN_SPAN {
                report.undecided.push(workload.clone());
                continue;
            }

            let detail = format!("its controller has been failing for over {} min (FailedCreate)", WAIT / 60);
            let pod = FailingPod {
                message: Some(failure.message.clone()),
                ..FailingPod::new(failure.controller.clone(), Fault::NotCreated, detail.into())
            };
            report.add(workload, pod);
        }
    }
}
