//! Watches this node's pods, and reports the failing ones by the workload that owns them.
//!
//! * The result is reported as warnings. It is not part of a [`crate::probes::sample::Sample`], so it cannot cause a
//!   repair of k3s. Only a preventive runbook can act on it.
//! * Each namespace is listed once and then watched, so a quiet node costs the API server almost nothing.
//! * Unscheduled pods belong to no node. Only k3s servers watch them, so that one such pod does not make every worker
//!   page.
//! * A pod's specification can hold secrets. It is skipped while parsing, and only one pod is in memory as JSON at a
//!   time.
//! * A namespace that cannot be read is reported as such, and its last known failures stay listed.
//! * Kubernetes's [`events`] add the cause, and the controllers that cannot create a pod at all.
//! * Failed [`sandboxes`] are known from the kubelet's log, so they are reported even if no namespace is watched.

mod client;
mod events;
mod namespace;
mod sandboxes;
mod splitter;
mod status;
mod warnings;

pub(crate) use client::{describe_failing_pods, list_objects, may_list_events};
pub(crate) use sandboxes::SandboxHealth;
pub(crate) use status::UnixSeconds;
pub(crate) use status::describe::PodDescription;
pub use warnings::BURST_KEY;

use crate::probes::ApiTarget;
use crate::settings::NodeRole;
use crate::settings::pods::{PodSettings, Workload};
use events::EventWatch;
use futures_util::future::join_all;
use namespace::NamespaceCache;
use std::time::Duration;
use tokio::sync::watch;
use warnings::WorkloadPager;
use zeta_bft_causes::Cause;
use zeta_bft_core::protocol::evidence::closed_set;
use zeta_bft_host::clock;
use zeta_bft_published::sentence::Sentence;
use zeta_bft_published::warnings::{ContainerRun, WarningBoard};

/// Tells the operator which faults go unnoticed if pods are not watched.
pub const UNWATCHED_TEXT: &str =
    "pods are not watched, so a Ready node on which pods crash or stay Pending counts as healthy";
/// How often the report of failing pods is rebuilt and published.
const REPORT_INTERVAL: Duration = Duration::from_secs(2);

closed_set!(
    /// Why a pod is failing.
    PodFault {
        /// A container keeps exiting soon after it starts.
        CrashLoop = "crash_loop",
        ImagePull = "image_pull",
        /// For too long, the pod has been unscheduled or one of its containers has been waiting to start. Waiting for
        /// an image pull does not count.
        Pending = "pending",
        /// A pod of a Deployment, DaemonSet or StatefulSet has run for too long without being ready.
        NotReady = "not_ready",
        /// The workload's controller cannot create the pod.
        NotCreated = "not_created",
        /// The kubelet recently evicted the pod, or refused it for lack of a resource.
        Evicted = "evicted",
    }
);

#[derive(Clone, Debug, PartialEq, Eq)]
pub struct FailingPod {
    /// For a pod that was not created, its controller, as `KIND/NAME`.
    pub name: String,
    /// The UID by which the kubelet's Events name the pod.
    uid: String,
    /// The Unix time from which an Event belongs to this fault. `None` if no Event can add to it.
    events_since: Option<u64>,
    pub fault: PodFault,
    pub container: Option<String>,
    /// The run whose log may give the reason.
    pub run: Option<ContainerRun>,
    /// A description of the fault. Unlike `message`, it contains no untrusted text: only numbers and validated names
    /// are taken from the pod.
    pub detail: Sentence,
    /// Kubernetes's own message, as untrusted text. Omitted if it might contain a Secret's value.
    pub message: Option<String>,
}

impl FailingPod {
    const fn new(name: String, fault: PodFault, detail: Sentence) -> Self {
        Self { name, uid: String::new(), events_since: None, fault, container: None, run: None, detail, message: None }
    }
}

/// A workload with at least one failing pod that is on this node or not yet scheduled.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct FailingWorkload {
    pub workload: Workload,
    /// Sorted by fault, then by name.
    pub pods: Vec<FailingPod>,
}

/// A Warning Event that keeps recurring.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct RecurringWarning {
    object: Workload,
    reason: String,
    /// Untrusted text. Omitted if it might contain a Secret's value.
    message: Option<String>,
}

/// Why pods cannot be read.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum PodReadError {
    #[error("the agents' credential has no right to list and watch them (HTTP 403)")]
    Forbidden,
    /// The CA or the credential cannot be loaded, or the API server rejects the credential.
    #[error("{0}")]
    Credential(String),
    #[error("the name of this node's Node object is unknown")]
    NoNodeName,
    #[error("the API server does not answer")]
    Unreachable,
    #[error("the API server is not ready")]
    NotReady,
    #[error("{0}")]
    Response(String),
}

/// A namespace whose pods cannot be read now.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct UnreadableNamespace {
    pub namespace: String,
    pub error: PodReadError,
    /// How long this kind of error has lasted.
    pub lasted: Duration,
}

/// One agent's view of this node's pods.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct PodReport {
    /// The failing workloads, sorted by workload. For a namespace that cannot be read now, the last known failures are
    /// kept.
    pub failing: Vec<FailingWorkload>,
    /// The workloads whose controllers fail, but are not known to have done so for long enough.
    pub undecided: Vec<Workload>,
    /// The Events of other objects, sorted by object within each namespace.
    pub recurring: Vec<RecurringWarning>,
    pub unreadable: Vec<UnreadableNamespace>,
    /// Whether every Kubernetes API watch is running.
    pub is_complete: bool,
    /// Whether a pod will count as failing if it stays as it is.
    pub has_upcoming_fault: bool,
    /// The number of this node's pods in the namespaces that are being watched right now.
    pub watched_pod_count: usize,
}

impl PodReport {
    /// The number of workloads with this fault. `None` if none was found but some pods cannot be read.
    pub fn count_failing_workloads(&self, fault: PodFault) -> Option<usize> {
        let count = self.failing.iter().filter(|failing| failing.pods.iter().any(|pod| pod.fault == fault)).count();
        if count == 0 && !self.is_complete { None } else { Some(count) }
    }

    fn remove_ignored(&mut self, settings: &PodSettings) {
        self.failing.retain(|failing| !settings.ignores_workload(&failing.workload));
        self.recurring.retain(|warning| !settings.ignores_workload(&warning.object));
        self.undecided.retain(|workload| !settings.ignores_workload(workload));
    }

    /// Adds `pod` under its workload, and keeps both lists sorted.
    fn add_failing_pod(&mut self, workload: &Workload, pod: FailingPod) {
        let index = self.failing.partition_point(|failing| failing.workload < *workload);
        if self.failing.get(index).is_none_or(|failing| failing.workload != *workload) {
            self.failing.insert(index, FailingWorkload { workload: workload.clone(), pods: Vec::new() });
        }

        let pods = &mut self.failing[index].pods;
        let position = pods.partition_point(|other| (other.fault, &other.name) <= (pod.fault, &pod.name));
        pods.insert(position, pod);
    }

    /// Builds a report from the known pods of `namespaces`. `now` is Unix time in seconds.
    fn from_namespaces(namespaces: &[NamespaceCache], now: u64) -> Self {
        let mut report = Self::default();
        for namespace in namespaces {
            namespace.add_to_report(&mut report, now);
        }
        report.is_complete = namespaces.iter().all(NamespaceCache::is_watched);
        report
    }
}

/// Watches the pods of one k3s subject. [`crate::sampler::K3sSampler::pod_watcher`] creates it.
pub struct PodWatcher {
    namespaces: Vec<NamespaceCache>,
    events: EventWatch,
    settings: PodSettings,
    target: watch::Receiver<Option<ApiTarget>>,
    sandboxes: watch::Receiver<SandboxHealth>,
}

impl PodWatcher {
    pub(crate) fn new(
        settings: PodSettings,
        role: NodeRole,
        target: watch::Receiver<Option<ApiTarget>>,
        sandboxes: watch::Receiver<SandboxHealth>,
    ) -> Self {
        let names = || settings.namespaces.iter().cloned();
        let on_servers = || names().filter(|_| role == NodeRole::Server);
        let namespaces =
            names().map(NamespaceCache::new).chain(on_servers().map(NamespaceCache::for_unscheduled_pods)).collect();
        let events = EventWatch::new(on_servers());
        Self { namespaces, events, settings, target, sandboxes }
    }

    /// Watches the pods until this future is dropped. Every two seconds it updates the pod warnings on `board` and,
    /// if any namespace is watched, passes a new report to `publish`.
    pub async fn run(mut self, board: WarningBoard, publish: impl Fn(PodReport)) {
        board.set(Cause::Workload, None);
        board.set(Cause::PodsUnreadable, (!self.settings.watches_any_namespace()).then(Vec::new));
        let reporting = async {
            let mut pager = WorkloadPager::new(clock::now());
            loop {
                tokio::time::sleep(REPORT_INTERVAL).await;
                let mut report = PodReport::from_namespaces(&self.namespaces, clock::since_unix_epoch().as_secs());
                report.remove_ignored(&self.settings);

                let target = self.target.borrow().clone();
                if let Some(target) = target {
                    self.events.refresh(&target, &report).await;
                }
                self.events.add_to_report(&mut report, clock::since_unix_epoch().as_secs());
                report.remove_ignored(&self.settings);

                let sandboxes = if self.settings.warns_of_sandboxes {
                    self.sandboxes.borrow().clone()
                } else {
                    SandboxHealth::NoFailures
                };

                board.set_unchecked_keys(Cause::Workload, warnings::undecided_keys(&report, &sandboxes));
                board.set(Cause::Workload, pager.workload_warnings(&report, &sandboxes, clock::now()));
                board.set(Cause::PodsUnreadable, warnings::unreadable_warnings(&report));
                if self.settings.watches_any_namespace() {
                    publish(report);
                }
            }
        };
        let watching =
            join_all(self.namespaces.iter().map(|namespace| client::keep_pods_current(namespace, &self.target)));
        tokio::join!(reporting, watching);
    }
}

#[cfg(test)]
mod tests;
