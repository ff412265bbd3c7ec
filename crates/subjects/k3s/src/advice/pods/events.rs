//! Reads Kubernetes Events, which often hold the cause of a workload's failure.
//!
//! * A server looks for controllers that cannot create a pod ([`creation`]).
//! * Any node looks for an Event that explains a failing pod ([`explanation`]), but only while one fails.
//! * The right to list Events is optional. Without it, nothing is added to the report.
//!
//! All times are Unix time in seconds.

mod creation;
mod explanation;
#[cfg(test)]
mod tests;

use super::client::list_events;
use super::status::Time;
use super::{ReadError, Report, Workload};
use crate::probes::Target;
use creation::CreationWatch;
use explanation::Explanations;
use futures_util::future::join_all;
use serde::Deserialize;
use std::collections::BTreeSet;
use std::time::Duration;
use tracing::warn;
use zeta_bft_core::protocol::types::Timestamp;
use zeta_bft_host::clock;

/// The time between two lists while something fails.
const INTERVAL: Duration = Duration::from_mins(1);
/// The same while nothing fails. A node's three agents then ask once a minute between them.
const QUIET_INTERVAL: Duration = Duration::from_mins(3);
/// The same until the API server has answered once.
const FIRST_INTERVAL: Duration = Duration::from_secs(10);

#[derive(Default, Deserialize)]
#[serde(default, rename_all = "camelCase")]
pub(super) struct KubernetesEvent {
    metadata: EventMetadata,
    involved_object: InvolvedObject,
    reason: String,
    /// It may hold a Secret's value or a probe's output.
    message: String,
    first_timestamp: Time,
    last_timestamp: Time,
}

#[derive(Default, Deserialize)]
#[serde(default, rename_all = "camelCase")]
struct EventMetadata {
    creation_timestamp: Time,
}

#[derive(Default, Deserialize)]
#[serde(default, rename_all = "camelCase")]
struct InvolvedObject {
    kind: String,
    namespace: String,
    name: String,
    uid: String,
    /// For a container, such as `spec.containers{web}`.
    field_path: String,
}

impl KubernetesEvent {
    /// The time of its first occurrence. A controller reuses the timestamp of an Event that has long expired, so the object's
    /// own age counts too.
    fn first_at(&self) -> u64 {
        self.first_timestamp.0.max(self.metadata.creation_timestamp.0).min(self.last_at())
    }

    /// The time of its last occurrence. An Event that was written through `events.k8s.io` has no timestamps of its own here.
    fn last_at(&self) -> u64 {
        if self.last_timestamp.0 == 0 { self.metadata.creation_timestamp.0 } else { self.last_timestamp.0 }
    }

    /// The message, without the prefix of an Event that stands for many.
    fn text(&self) -> &str {
        self.message.trim_start_matches("(combined from similar events): ")
    }
}

/// One watched namespace of a server.
#[derive(Debug)]
struct ControllerWatch {
    namespace: String,
    creation: CreationWatch,
    due: Timestamp,
    /// Whether the API server has answered, even with a refusal.
    has_answer: bool,
}

#[derive(Debug)]
pub(super) struct EventWatch {
    controllers: Vec<ControllerWatch>,
    explanations: Explanations,
    /// The failing workloads at the last request for their pods' Events, and when the next one is due.
    explained: BTreeSet<Workload>,
    explain_at: Timestamp,
}

impl EventWatch {
    /// Watches the controllers in `namespaces`.
    pub(super) fn new(namespaces: impl Iterator<Item = String>) -> Self {
        let watch = |namespace| ControllerWatch {
            namespace,
            creation: CreationWatch::default(),
            due: Timestamp::ZERO,
            has_answer: false,
        };
        Self {
            controllers: namespaces.map(watch).collect(),
            explanations: Explanations::default(),
            explained: BTreeSet::new(),
            explain_at: Timestamp::ZERO,
        }
    }

    /// Makes the requests that are due. It comes before the warnings, so that the first page has the cause.
    pub(super) async fn refresh(&mut self, target: &Target, report: &Report) {
        let due = self.controllers.iter_mut().filter(|watch| watch.due <= clock::now());
        join_all(due.map(|watch| watch.refresh(target))).await;

        let failing: BTreeSet<_> = explanation::wanted(report).map(|(workload, _)| workload.clone()).collect();
        if failing.is_empty() {
            self.explanations = Explanations::default();
        } else if !failing.is_subset(&self.explained) || self.explain_at <= clock::now() {
            self.explain_at = clock::now() + INTERVAL;
            self.explanations.forget_all_but(report);
            for namespace in failing.iter().map(|workload| &workload.namespace).collect::<BTreeSet<_>>() {
                let on_event = |event| self.explanations.offer(&event, report);
                // After an error, the pods keep the explanations that they have.
                let _ = list_events(target, namespace, "type%3DWarning,involvedObject.kind%3DPod", on_event).await;
            }
        }
        self.explained = failing;
    }

    /// Adds the controllers that cannot create pods, and the Events that explain the pods of `report`.
    pub(super) fn add_to(&self, report: &mut Report, now: u64) {
        self.explanations.apply(report);
        for watch in &self.controllers {
            watch.creation.add_to(report, now);
            report.is_complete &= watch.has_answer;
        }
    }
}

impl ControllerWatch {
    async fn refresh(&mut self, target: &Target) {
        let result = self.read(target).await;
        if let Err(ReadError::Response(error)) = &result {
            warn!(namespace = self.namespace, error, "cannot list Events");
        }
        match result {
            Ok(()) => {}
            Err(ReadError::Forbidden) => self.creation = CreationWatch::default(),
            Err(_) => self.creation.note_unreadable(),
        }

        let is_silent = matches!(result, Err(ReadError::Unreachable | ReadError::NotReady));
        self.has_answer |= !is_silent;
        let interval = if !self.has_answer {
            FIRST_INTERVAL
        } else if is_silent || self.creation.has_failures() {
            INTERVAL
        } else {
            QUIET_INTERVAL
        };
        self.due = clock::now() + interval;
    }

    async fn read(&mut self, target: &Target) -> Result<(), ReadError> {
        let mut listed = creation::Listed::default();
        list_events(target, &self.namespace, "reason%3DFailedCreate", |event| listed.add_failure(&event)).await?;

        let now = clock::unix().as_secs();
        if self.creation.needs_successes(&listed, now) {
            let on_event = |event| listed.add_success(&event);
            list_events(target, &self.namespace, "reason%3DSuccessfulCreate", on_event).await?;
            let on_event = |event| listed.add_scaling(&event);
            list_events(target, &self.namespace, "reason%3DScalingReplicaSet", on_event).await?;
        }
        self.creation.update(listed, now);
        Ok(())
    }
}
