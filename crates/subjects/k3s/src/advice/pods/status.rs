//! Reads a pod's owner and status, and decides whether and when the pod counts as failing.
//!
//! Only the fields declared in this module are parsed. A container's termination message is left out, because it can
//! quote the container's log. The kubelet's other messages are kept only where they cannot hold a Secret's value
//! ([`Waiting::safe_message`]). All times are Unix time in seconds.

pub(super) mod describe;
mod readiness;

use super::{FailingPod, Fault, Workload};
use crate::settings::pods::{is_cron_suffix, is_name, is_word};
use readiness::Unready;
use serde::{Deserialize, Deserializer};
use std::ops::Range;
use zeta_bft_host::dates::unix_ms;
use zeta_bft_published::sentence;
use zeta_bft_published::sentence::{Figure, Sentence};
use zeta_bft_published::warnings::{self, ContainerRun};
use zeta_bft_untrusted as untrusted;

/// A container that runs this long is not in a crash loop. The kubelet resets its back-off after the same time.
const STABLE_RUN: u64 = 10 * 60;
/// How many consecutive restarts count as a crash loop. Five take about three minutes, which tolerates a container that
/// crashes at boot until its dependency is up.
const LOOP_RESTARTS: u32 = 5;
const PULL_GRACE: u64 = 5 * 60;
pub(super) const PENDING_GRACE: u64 = 15 * 60;
/// The workloads whose pods are meant to be ready. A Job's pod need not be.
const SERVING_KINDS: [&str; 3] = ["Deployment", "DaemonSet", "StatefulSet"];
/// The exit statuses after SIGKILL and SIGTERM.
const KILLED: [i32; 2] = [137, 143];
/// How long an eviction is reported, in seconds. The evicted Pod object's lifetime is no guide: it may stay for months,
/// or be deleted at once.
pub(super) const EVICTION_SHOWN: u64 = 30 * 60;
/// Maximum number of containers that are examined per pod.
const MAX_CONTAINERS: usize = 64;
/// The waiting reasons that indicate an image pull failure, from the kubelet's `pkg/kubelet/images/types.go`.
const PULL_ERRORS: [&str; 7] = [
    "ErrImagePull",
    "ImagePullBackOff",
    "ErrImageNeverPull",
    "InvalidImageName",
    "ImageInspectError",
    "RegistryUnavailable",
    "SignatureValidationFailed",
];

#[derive(Clone, Copy, Debug)]
pub(super) struct Times {
    pub(super) now: u64,
    /// When the node booted.
    pub(super) boot: u64,
}

/// A pod as the API server sends it.
#[derive(Default, Deserialize)]
#[serde(default)]
pub(super) struct Object {
    pub(super) metadata: Metadata,
    status: Status,
}

#[derive(Default, Deserialize)]
#[serde(default, rename_all = "camelCase")]
pub(super) struct Metadata {
    pub(super) uid: String,
    pub(super) resource_version: String,
    name: String,
    namespace: String,
    creation_timestamp: Time,
    deletion_timestamp: Option<Time>,
    owner_references: Vec<Owner>,
    labels: Labels,
    annotations: Annotations,
}

#[derive(Default, Deserialize)]
struct Annotations {
    /// The UID that the kubelet has given a static pod.
    #[serde(rename = "kubernetes.io/config.mirror")]
    mirror: Option<String>,
}

#[derive(Default, Deserialize)]
#[serde(default, rename_all = "kebab-case")]
struct Labels {
    pod_template_hash: String,
}

#[derive(Default, Deserialize)]
#[serde(default)]
struct Owner {
    kind: String,
    name: String,
    controller: bool,
}

#[derive(Default, Deserialize)]
#[serde(default, rename_all = "camelCase")]
struct Status {
    phase: String,
    reason: String,
    message: String,
    start_time: Time,
    conditions: Vec<Condition>,
    init_container_statuses: Vec<Container>,
    container_statuses: Vec<Container>,
}

#[derive(Default, Deserialize)]
#[serde(default, rename_all = "camelCase")]
struct Condition {
    r#type: String,
    status: String,
    reason: String,
    message: String,
    last_transition_time: Time,
}

#[derive(Default, Deserialize)]
#[serde(default, rename_all = "camelCase")]
struct Container {
    name: String,
    ready: bool,
    restart_count: u32,
    state: State,
    last_state: State,
}

#[derive(Default, Deserialize)]
#[serde(default)]
struct State {
    waiting: Option<Waiting>,
    running: Option<Run>,
    terminated: Option<Run>,
}

#[derive(Default, Deserialize)]
#[serde(default)]
struct Waiting {
    reason: String,
    message: String,
}

impl Waiting {
    /// Returns the message if it is known not to contain a Secret's value, and otherwise "". A Secret can leak when a
    /// message quotes a command or path in which the kubelet has expanded `$(VARIABLE)`.
    fn safe_message(&self) -> &str {
        let names_missing_object = || {
            let rest = ["secret \"", "configmap \""].into_iter().find_map(|start| self.message.strip_prefix(start));
            rest.and_then(|rest| rest.strip_suffix("\" not found")).is_some_and(is_name)
        };
        let is_safe = match self.reason.as_str() {
            "CrashLoopBackOff" => true,
            "CreateContainerConfigError" => names_missing_object(),
            reason => PULL_ERRORS.contains(&reason),
        };
        if is_safe { &self.message } else { "" }
    }
}

#[derive(Default, Deserialize)]
#[serde(default, rename_all = "camelCase")]
struct Run {
    started_at: Time,
    finished_at: Time,
    exit_code: i32,
    reason: String,
}

/// A timestamp in Unix seconds; 0 if it is missing or invalid.
#[derive(Clone, Copy, Default)]
pub(super) struct Time(pub(super) u64);

impl<'de> Deserialize<'de> for Time {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        let text = Option::<String>::deserialize(deserializer)?;
        Ok(Self(text.as_deref().and_then(unix_ms).unwrap_or(0) / 1000))
    }
}

/// A pod's owner, restart counts and faults. The rest of the API object is discarded.
#[derive(Debug)]
pub(super) struct Pod {
    pub(super) workload: Workload,
    /// One entry per container, in the order of the pod's status.
    restarts: Vec<Restarts>,
    unready: Option<Unready>,
    /// The pod's faults in order of priority, each with the range of Unix time during which it is reported. Recomputed
    /// when the pod's status changes.
    faults: Vec<(Range<u64>, FailingPod)>,
}

#[derive(Debug)]
struct Restarts {
    container: String,
    total: u32,
    /// Restarts since the container last ran for [`STABLE_RUN`].
    in_a_row: u32,
}

impl Pod {
    /// Summarises a pod's API object. `before` is the previous state of the same pod, if it is known.
    pub(super) fn new(object: &Object, before: Option<&Self>, times: Times) -> Self {
        let restarts: Vec<_> = object.containers().map(|(container, _)| container.restarts(before, times)).collect();
        let workload = object.metadata.workload();
        let stuck = object.stuck(times);
        let must_serve = stuck.is_none() && SERVING_KINDS.iter().any(|kind| workload.is_a(kind));
        let unready = Unready::of(object, before.and_then(|pod| pod.unready), times).filter(|_| must_serve);
        let not_ready = unready.and_then(|unready| unready.fault(object));

        let faults = match object.status.phase.as_str() {
            "Failed" if object.status.reason == "Evicted" => vec![object.eviction()],
            "Failed" | "Succeeded" => Vec::new(),
            _ if object.metadata.deletion_timestamp.is_some() => Vec::new(),
            _ => object.crash_loop(&restarts).into_iter().chain(stuck).chain(not_ready).collect(),
        };
        Self { workload, restarts, unready, faults }
    }

    pub(super) fn failing(&self, now: u64) -> Option<&FailingPod> {
        self.faults.iter().find(|(period, _)| period.contains(&now)).map(|(_, pod)| pod)
    }

    pub(super) fn may_fail(&self, now: u64) -> bool {
        self.faults.iter().any(|(period, _)| period.start > now)
    }

    pub(super) fn is_evicted(&self, now: u64) -> bool {
        self.failing(now).is_some_and(|pod| pod.fault == Fault::Evicted)
    }
}

impl Object {
    /// Each container, and whether it is an init container.
    fn containers(&self) -> impl Iterator<Item = (&Container, bool)> {
        let init = self.status.init_container_statuses.iter().map(|container| (container, true));
        init.chain(self.status.container_statuses.iter().map(|container| (container, false))).take(MAX_CONTAINERS)
    }

    fn failing(
        &self,
        fault: Fault,
        container: Option<&Container>,
        detail: impl Into<Sentence>,
        message: &str,
    ) -> FailingPod {
        FailingPod {
            name: name(&self.metadata.name),
            uid: self.metadata.kubelets_uid(),
            events_since: None,
            fault,
            container: container.map(|container| name(&container.name)),
            run: container.and_then(|container| self.telling_run(fault, container)),
            detail: detail.into(),
            message: (!message.is_empty()).then(|| untrusted::line(message)),
        }
    }

    /// The run of `container` whose log may explain `fault`.
    fn telling_run(&self, fault: Fault, container: &Container) -> Option<ContainerRun> {
        let (number, has_failed) = match fault {
            Fault::CrashLoop => {
                // A container that ran out of memory had no chance to log that.
                let exit = container.last_exit().filter(|exit| exit.reason != "OOMKilled")?;
                let number = container.restart_count.saturating_sub(container.state.running.is_some().into());
                (number, exit.exit_code != 0 && !KILLED.contains(&exit.exit_code))
            }
            Fault::NotReady => (container.restart_count, false),
            Fault::ImagePull | Fault::Pending | Fault::NotCreated | Fault::Evicted => return None,
        };

        let container = warnings::Container {
            namespace: name(&self.metadata.namespace),
            pod: name(&self.metadata.name),
            uid: self.metadata.kubelets_uid(),
            name: name(&container.name),
        };
        Some(ContainerRun { container, number, has_failed })
    }

    fn condition(&self, kind: &str) -> Option<&Condition> {
        self.status.conditions.iter().find(|found| found.r#type == kind)
    }

    fn changed_at(&self, condition: &str) -> Option<u64> {
        self.condition(condition).map(|found| found.last_transition_time.0)
    }

    fn eviction(&self) -> (Range<u64>, FailingPod) {
        // Estimate when the pod was evicted from its status conditions. A pod that the kubelet refused to admit has
        // none, so fall back to its start or creation time.
        let changed = self.changed_at("DisruptionTarget").or_else(|| self.changed_at("Ready")).unwrap_or(0);
        let at = changed.max(self.status.start_time.0).max(self.metadata.creation_timestamp.0);
        (0..at + EVICTION_SHOWN, self.failing(Fault::Evicted, None, "evicted", &self.status.message))
    }

    /// Detects a crash loop by counting restarts. `CrashLoopBackOff` is not a reliable sign: it appears after a single
    /// crash, and a looping container is often `running` or `terminated` instead.
    fn crash_loop(&self, restarts: &[Restarts]) -> Option<(Range<u64>, FailingPod)> {
        let looping = self.containers().zip(restarts).filter(|((container, is_init), restarts)| {
            restarts.in_a_row >= LOOP_RESTARTS && !container.has_completed(*is_init)
        });
        let until = |container: &Container| {
            container.state.running.as_ref().map_or(u64::MAX, |run| run.started_at.0 + STABLE_RUN)
        };
        let container = looping.map(|((container, _), _)| container).max_by_key(|container| until(container))?;
        let exit = container.last_exit();
        let exit = exit.map(|exit| format!(", last with status {} ({})", exit.exit_code, word(&exit.reason)));
        let count = Figure::Count(container.restart_count.into());
        let now = if container.ready { "; it is ready now" } else { "" };
        let detail = sentence![
            "container ",
            name(&container.name),
            " restarted ",
            count,
            " times",
            exit.unwrap_or_default(),
            now
        ];
        let message = container.state.waiting.as_ref().map_or("", Waiting::safe_message);
        let pod = self.failing(Fault::CrashLoop, Some(container), detail, message);

        // The kubelet writes at most one Event in five minutes about a pod that has had many.
        let events_since = container.last_exit().map(|exit| exit.finished_at.0.saturating_sub(STABLE_RUN));
        Some((0..until(container), FailingPod { events_since, ..pod }))
    }

    /// Detects a pod that is unscheduled, or has a container that does not start. The `Pending` phase alone is not
    /// enough, because after a reboot such a pod can still be in phase `Running`.
    fn stuck(&self, times: Times) -> Option<(Range<u64>, FailingPod)> {
        let changed = self.changed_at("Ready").or_else(|| self.changed_at("PodScheduled"));
        // Measure the wait from boot at the earliest, so that the node's downtime does not count.
        let since = changed.filter(|at| *at > 0).unwrap_or(self.metadata.creation_timestamp.0).max(times.boot);

        if let Some(unplaced) = self.condition("PodScheduled").filter(|scheduled| scheduled.status == "False") {
            let detail = format!("the scheduler has not placed it on any node ({})", word(&unplaced.reason));
            // The Kubernetes scheduler's message is safe to show: the scheduler reads no Secrets, so it cannot quote
            // one.
            let pod = self.failing(Fault::Pending, None, detail, &unplaced.message);
            // Do not report a pod that a scheduling gate holds back, because that is intentional.
            return (unplaced.reason != "SchedulingGated").then_some((since + PENDING_GRACE..u64::MAX, pod));
        }

        let waiting = || {
            let all =
                self.containers().filter_map(|(container, _)| Some((container, container.state.waiting.as_ref()?)));
            all.filter(|(_, waiting)| waiting.reason != "CrashLoopBackOff")
        };
        let pulling = waiting().find(|(_, waiting)| PULL_ERRORS.contains(&waiting.reason.as_str()));
        let (fault, grace) =
            if pulling.is_some() { (Fault::ImagePull, PULL_GRACE) } else { (Fault::Pending, PENDING_GRACE) };

        // Prefer any other reason to `PodInitializing`, which only means that the container is waiting for an init
        // container.
        let culprit = pulling.or_else(|| waiting().min_by_key(|(_, waiting)| waiting.reason == "PodInitializing"));
        let pod = match culprit {
            Some((container, waiting)) => {
                let detail = format!("container {} is waiting ({})", name(&container.name), word(&waiting.reason));
                self.failing(fault, Some(container), detail, waiting.safe_message())
            }
            None if self.status.phase == "Pending" => self.failing(fault, None, "no container has started", ""),
            None => return None,
        };
        Some((since + grace..u64::MAX, FailingPod { events_since: Some(since), ..pod }))
    }
}

impl Container {
    fn last_exit(&self) -> Option<&Run> {
        self.state.terminated.as_ref().or(self.last_state.terminated.as_ref())
    }

    /// Whether the container has finished successfully. False for a non-init container that exited with status 0 twice
    /// in a row, because it is being restarted in a loop.
    fn has_completed(&self, is_init: bool) -> bool {
        let succeeded = |state: &State| state.terminated.as_ref().is_some_and(|run| run.exit_code == 0);
        succeeded(&self.state) && (is_init || !succeeded(&self.last_state))
    }

    fn restarts(&self, before: Option<&Pod>, times: Times) -> Restarts {
        let container = name(&self.name);
        let total = self.restart_count;
        // Count a start time of 0 (1970-01-01) as a short run, because containerd reports it for a container that could
        // not start.
        let was_short = |run: &Run| run.started_at.0 == 0 || run.finished_at.0 < run.started_at.0 + STABLE_RUN;
        let before = before.map(|pod| pod.restarts.iter().find(|known| known.container == container));
        let in_a_row = match (self.last_exit().map(was_short), before) {
            (Some(false), _) => 0,
            (_, Some(Some(known))) => known.in_a_row.saturating_add(total.saturating_sub(known.total)),
            (_, Some(None)) => total,
            // This pod is new to us and its last run was short, so assume that all its restarts were consecutive. Skip
            // this just after boot: a single crash is common then, and reboots have added to the total.
            (Some(true), None) if times.now >= times.boot + STABLE_RUN => total,
            (_, None) => 0,
        };
        Restarts { container, total, in_a_row }
    }
}

impl Metadata {
    fn kubelets_uid(&self) -> String {
        name(self.annotations.mirror.as_ref().unwrap_or(&self.uid))
    }

    /// The workload that owns the pod. A Deployment or CronJob is inferred from the name of the ReplicaSet or Job, so
    /// the agent needs no permission to read those objects.
    fn workload(&self) -> Workload {
        // Ignore a Node as owner, so that a static pod counts as its own workload.
        let owner = self.owner_references.iter().find(|owner| owner.controller && owner.kind != "Node");
        let owner = owner.filter(|owner| is_name(&owner.name) && is_word(&owner.kind));
        let (kind, own) = match owner.map(|owner| (owner.kind.as_str(), &owner.name, owner.name.rsplit_once('-'))) {
            Some(("ReplicaSet", _, Some((stem, hash)))) if hash == self.labels.pod_template_hash => {
                ("Deployment", stem)
            }
            Some(("Job", _, Some((stem, minutes)))) if is_cron_suffix(minutes) => ("CronJob", stem),
            Some((kind, own, _)) => (kind, own.as_str()),
            None => ("Pod", self.name.as_str()),
        };
        Workload { namespace: name(&self.namespace), kind: kind.to_owned(), name: name(own) }
    }
}

fn name(text: &str) -> String {
    if is_name(text) { text } else { "invalid-name" }.to_owned()
}

fn word(text: &str) -> &str {
    if is_word(text) { text } else { "no reason" }
}
