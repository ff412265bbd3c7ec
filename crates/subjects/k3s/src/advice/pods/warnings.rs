//! Turns a report of failing pods into warnings, and decides which of them page.
//!
//! Each failing workload normally gets its own page. All evictions share one page, and workloads that begin to fail at
//! about the same time share another. Pods that wait for a sandbox share a third. A namespace has one
//! page for the recurring Events of its other objects.

use super::status::{EVICTION_REPORT_SECONDS, PENDING_GRACE};
use super::{
    FailingPod, FailingWorkload, PodFault, PodReadError, PodReport, RecurringWarning, SandboxHealth,
    UnreadableNamespace, Workload,
};
use crate::advice::warning;
use crate::log::sandboxes::{QUIET_PERIOD, SandboxFailures};
use crate::settings::config::ALL_NAMESPACES;
use std::collections::BTreeMap;
use std::time::Duration;
use zeta_bft_core::protocol::types::Timestamp;
use zeta_bft_published::sentence;
use zeta_bft_published::sentence::{Figure, Sentence};
use zeta_bft_published::warnings::Warning;
use zeta_bft_settings::platform::current_platform;

/// The key of the warning about workloads that began to fail together.
pub const BURST_KEY: &str = "several workloads";
const SANDBOXES_KEY: &str = "sandboxes";
/// Within [`BURST_TIME`], at most this many workloads get a page of their own.
const BURST_SIZE: usize = 3;
const BURST_TIME: Duration = Duration::from_mins(10);
/// Maximum number of workloads that are published as undecided.
const MAX_UNDECIDED: usize = 32;
/// How many workloads or namespaces a summary names.
const MAX_NAMED: usize = 4;
/// How long an access error must last before it pages. The probes take some seconds to notice that the API server
/// restarts.
const REFUSAL_GRACE: Duration = Duration::from_secs(20);
/// How long a [`PodReadError::Response`], such as an invalid or truncated reply, must last before it pages.
const RESPONSE_GRACE: Duration = Duration::from_mins(5);

/// Remembers when each workload began to fail, to decide which ones share a page.
#[derive(Debug, Default)]
pub(super) struct WorkloadPager {
    started: Timestamp,
    onsets: BTreeMap<Workload, Onset>,
}

/// When a workload began to fail, and whether so many did at about that time that they share a page.
#[derive(Clone, Copy, Debug)]
struct Onset {
    at: Timestamp,
    in_burst: bool,
}

impl WorkloadPager {
    pub(super) const fn new(started: Timestamp) -> Self {
        Self { started, onsets: BTreeMap::new() }
    }

    /// The warnings about workloads, most important first. `now` is the time since boot.
    ///
    /// Returns `None` (unknown) instead of an empty list if some pods cannot be read or the node has just booted.
    /// Otherwise a reboot would resolve the page for a workload that is about to fail again.
    pub(super) fn workload_warnings(
        &mut self,
        report: &PodReport,
        sandboxes: &SandboxHealth,
        now: Timestamp,
    ) -> Option<Vec<Warning>> {
        let agent_age = now.saturating_since(self.started);

        // Pick an example pod of each workload, and set aside the workloads whose pods only wait for a sandbox.
        let mut broken = Vec::new();
        let mut awaiting_sandbox = Vec::new();
        for failing in &report.failing {
            let pods = || failing.pods.iter().filter(|pod| pod.fault != PodFault::Evicted);
            match pods().find(|pod| !sandboxes.may_explain_pending_pod(&failing.workload.namespace, pod, agent_age)) {
                Some(pod) => broken.push((failing, pod)),
                None => awaiting_sandbox.extend(pods().next().map(|pod| (failing, pod))),
            }
        }

        // If too many workloads have begun to fail recently, the new ones share one page.
        let is_recent = |onset: &Onset| now.saturating_since(onset.at) < BURST_TIME;
        let recent_count =
            broken.iter().filter(|(failing, _)| self.onsets.get(&failing.workload).is_none_or(is_recent)).count();
        let new_onset = Onset { at: now, in_burst: recent_count > BURST_SIZE };
        let onset = |workload: &Workload| (workload.clone(), self.onsets.get(workload).copied().unwrap_or(new_onset));
        self.onsets = broken.iter().map(|(failing, _)| onset(&failing.workload)).collect();

        let (burst, single): (Vec<_>, Vec<_>) =
            broken.into_iter().partition(|(failing, _)| self.onsets[&failing.workload].in_burst);
        let mut warnings = Vec::from_iter(sandboxes.lasting_failures().map(sandbox_warning));
        warnings.extend(eviction_warning(report));
        warnings.extend(burst_warning(&burst));
        for (failing, pod) in &single {
            warnings.push(workload_warning(failing, pod));
        }
        let by_namespace = report.recurring.chunk_by(|one, other| one.object.namespace == other.object.namespace);
        warnings.extend(by_namespace.filter_map(recurring_warning));
        for (failing, pod) in burst.iter().chain(&awaiting_sandbox) {
            warnings.push(Warning { page: false, ..workload_warning(failing, pod) });
        }

        // Wait longer if a pod may yet fail: its time without readiness counts from its own start, not from the boot.
        let settle_seconds = if report.has_upcoming_fault { 2 * PENDING_GRACE } else { PENDING_GRACE };
        let is_settled = now.saturating_since(Timestamp::ZERO) > Duration::from_secs(settle_seconds);
        let can_rule_out_failures = report.is_complete && is_settled;
        if warnings.is_empty() && !can_rule_out_failures { None } else { Some(warnings) }
    }
}

/// The shared warning about the workloads that began to fail together. It quotes an error only if all have the same.
fn burst_warning(burst: &[(&FailingWorkload, &FailingPod)]) -> Option<Warning> {
    let (_, first_pod) = burst.first()?;
    let has_common_error = burst.iter().all(|(_, pod)| pod.message == first_pod.message);
    let error = if has_common_error { first_pod.message.clone() } else { None };

    let names = abridged_list(burst.iter().map(|(failing, _)| failing.workload.to_string()));
    let workloads = counted_noun(burst.len(), "workload");
    let text = sentence![workloads, " failing, after several began to fail together: ", names];
    let next_step = "Run `zeta-bft explain k3s` and `kubectl get pods -A`. Look for a shared cause, such as \
                     the network, storage or a registry.";
    Some(Warning { error, ..warning::paging(BURST_KEY, text, next_step) })
}

/// The one warning about the recurring Events of a namespace. Its advice and its error are about the first.
fn recurring_warning(events: &[RecurringWarning]) -> Option<Warning> {
    let first = events.first()?;
    let Workload { namespace, kind, name } = &first.object;
    let describe = |event: &RecurringWarning| format!("{}/{} ({})", event.object.kind, event.object.name, event.reason);

    let intro = format!("Warning Events have recurred in {namespace} for over 30 min: ");
    let text = sentence![intro, abridged_list(events.iter().map(describe))];
    let next_step =
        format!("Run `kubectl -n {namespace} describe {}/{name}`, and read its events.", kind.to_lowercase());
    Some(Warning { error: first.message.clone(), ..warning::paging(format!("events in {namespace}"), text, next_step) })
}

/// The keys of the warnings that are neither raised nor ruled out.
pub(super) fn undecided_keys(report: &PodReport, sandboxes: &SandboxHealth) -> Vec<String> {
    let mut keys: Vec<_> = report.undecided.iter().take(MAX_UNDECIDED).map(Workload::to_string).collect();
    if report.undecided.len() > BURST_SIZE {
        keys.push(BURST_KEY.to_owned());
    }
    if *sandboxes != SandboxHealth::NoFailures && sandboxes.lasting_failures().is_none() {
        keys.push(SANDBOXES_KEY.to_owned());
    }
    keys
}

fn sandbox_warning(failures: &SandboxFailures) -> Warning {
    let attempts = Figure::Count(failures.count.into());
    let including = if failures.pods.is_empty() { "" } else { ", including those for " };
    let pods = abridged_list(failures.pods.keys().cloned());
    let minutes = QUIET_PERIOD.as_secs() / 60;

    let text = sentence!["pods cannot start: ", attempts, " attempts to create a sandbox failed", including, pods];
    let next_step = format!(
        "Fix what the error names. `kubectl get events -A --field-selector reason=FailedCreatePodSandBox` lists the \
         pods. This warning ends {minutes} min after the last failure."
    );
    Warning { error: failures.error.clone(), ..warning::paging(SANDBOXES_KEY, text, next_step) }
}

/// Builds the paging warning for a failing workload, with `pod` as the example.
fn workload_warning(FailingWorkload { workload, pods }: &FailingWorkload, pod: &FailingPod) -> Warning {
    let namespace = &workload.namespace;
    let name = &pod.name;
    let next_step = match (pod.fault, &pod.container) {
        (PodFault::CrashLoop, Some(container)) => {
            format!("Run `kubectl -n {namespace} logs --previous {name} -c {container}`.")
        }
        (PodFault::NotCreated, _) => format!("Run `kubectl -n {namespace} describe {name}`, and read its events."),
        _ => format!("Run `kubectl -n {namespace} describe pod {name}`, and read its events."),
    };

    let key = workload.to_string();
    let alike_pods = counted_noun(pods.iter().filter(|other| other.fault == pod.fault).count(), "pod");
    let how_many =
        if pod.fault == PodFault::NotCreated { Sentence::default() } else { sentence![" (", alike_pods, ")"] };
    let text = sentence![headline(&key, pod.fault), how_many, ": ", pod.detail.clone()];
    let is_crash_loop = pod.fault == PodFault::CrashLoop;
    let error = pod.message.clone();
    Warning { key, text, next_step, error, page: true, is_crash_loop, run: pod.run.clone(), ..Warning::default() }
}

fn headline(workload: &str, fault: PodFault) -> String {
    match fault {
        PodFault::CrashLoop => format!("{workload} is in a crash loop"),
        PodFault::ImagePull => format!("{workload} cannot pull an image"),
        PodFault::NotReady => format!("{workload} is not ready"),
        PodFault::NotCreated => format!("{workload} cannot create a pod"),
        PodFault::Pending | PodFault::Evicted => format!("{workload} does not start"),
    }
}

/// The one warning about all recently evicted pods, if there are any. It names the worst-hit workloads first.
fn eviction_warning(report: &PodReport) -> Option<Warning> {
    let is_evicted = |pod: &&FailingPod| pod.fault == PodFault::Evicted;
    let counts = report.failing.iter().map(|failing| (failing, failing.pods.iter().filter(is_evicted).count()));
    let mut counts: Vec<_> = counts.filter(|(_, pods)| *pods > 0).collect();
    counts.sort_by_key(|(_, pods)| std::cmp::Reverse(*pods));
    let example = counts.first()?.0.pods.iter().find(is_evicted)?;

    let pods = counted_noun(counts.iter().map(|(_, pods)| pods).sum(), "pod");
    let names = abridged_list(
        counts
            .iter()
            .map(|(failing, pods)| sentence![failing.workload.to_string(), " (", Figure::Count(*pods as u64), ")"]),
    );
    let workloads = counted_noun(counts.len(), "workload");
    let minutes = EVICTION_REPORT_SECONDS / 60;
    let text = sentence![pods, " of ", workloads, format!(" evicted in the last {minutes} min: "), names];
    let next_step = "Free the resource that the kubelet names, or raise the pod's limit. `kubectl describe node` shows \
                     whether the node is still under pressure.";
    Some(Warning { error: example.message.clone(), ..warning::paging("evictions", text, next_step) })
}

/// Returns a single warning about namespaces whose pods cannot be read, or an empty list if there are none. `None` if
/// no read has failed so far but some namespaces have not been tried yet.
pub(super) fn unreadable_warnings(report: &PodReport) -> Option<Vec<Warning>> {
    let should_page = |unreadable: &UnreadableNamespace| match unreadable.error {
        // Do not page for an unreachable API server or a failing credential. The health probes already report those,
        // and they know whether the operator stopped k3s.
        PodReadError::Unreachable | PodReadError::NotReady | PodReadError::Credential(_) => false,
        PodReadError::Response(_) => unreadable.lasted >= RESPONSE_GRACE,
        _ => unreadable.lasted >= REFUSAL_GRACE,
    };
    let Some(worst) = report.unreadable.iter().min_by_key(|unreadable| !should_page(unreadable)) else {
        return report.is_complete.then(Vec::new);
    };

    let alike = report.unreadable.iter().filter(|other| other.error == worst.error);
    let names = abridged_list(alike.map(|other| other.namespace.replace(ALL_NAMESPACES, "all namespaces")));
    let text = sentence!["pods in ", names, " are not watched: ", worst.error.to_string()];
    Some(vec![Warning {
        key: "pods".to_owned(),
        text,
        next_step: unreadable_remedy(worst),
        page: should_page(worst),
        ..Warning::default()
    }])
}

/// Tells the operator how to make the namespace's pods readable again.
fn unreadable_remedy(UnreadableNamespace { namespace, error, .. }: &UnreadableNamespace) -> String {
    const BINDING: &str = "zeta-bft-pods --clusterrole zeta-bft-pods --group zeta-bft";
    let grant_rights = format!("On a server, {}", current_platform().grant_pod_rights_advice());

    match (error, namespace.as_str()) {
        // The NixOS module creates a role binding in every listed namespace.
        (PodReadError::Forbidden, _) if current_platform().is_nixos() => format!("{grant_rights}."),
        (PodReadError::Forbidden, "kube-system") => format!("{grant_rights}."),
        (PodReadError::Forbidden, ALL_NAMESPACES) => {
            format!("{grant_rights}, then run `kubectl create clusterrolebinding {BINDING}`.")
        }
        (PodReadError::Forbidden, _) => {
            format!("Run `kubectl -n {namespace} create rolebinding {BINDING}`, or correct `pod_namespaces`.")
        }
        (PodReadError::Credential(_), _) => "Replace the agents' credential; `zeta-bft status` says how.".to_owned(),
        (PodReadError::NoNodeName, _) => {
            format!(
                "Set `node_name` for k3s in {}, then {}.",
                current_platform().where_to_edit("subjects.k3s"),
                current_platform().apply_config_advice()
            )
        }
        (PodReadError::Unreachable | PodReadError::NotReady | PodReadError::Response(_), _) => {
            "Run `zeta-bft explain k3s`.".to_owned()
        }
    }
}

/// A number and its noun, such as "1 pod" or "2 pods".
fn counted_noun(number: usize, noun: &str) -> Sentence {
    sentence![Figure::Count(number as u64), " ", noun, if number == 1 { "" } else { "s" }]
}

/// Joins the first `MAX_NAMED` names, and appends "and N more" for the rest.
fn abridged_list(mut names: impl Iterator<Item = impl Into<Sentence>>) -> Sentence {
    let named = names.by_ref().take(MAX_NAMED).map(Into::<Sentence>::into);
    let first = named.reduce(|all, name| sentence![all, ", ", name]).unwrap_or_default();
    match names.count() {
        0 => first,
        more => sentence![first, " and ", Figure::Count(more as u64), " more"],
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_the_warning_about_a_crash_loop_is_recognised_as_one() {
        let workload = Workload { namespace: "shop".into(), kind: "Deployment".into(), name: "web".into() };
        let misleading = headline(&workload.to_string(), PodFault::CrashLoop);
        let failing = FailingWorkload { workload, pods: Vec::new() };

        for &fault in PodFault::ALL {
            let pod = FailingPod::new("web-1".into(), fault, misleading.clone().into());
            let warning = workload_warning(&failing, &pod);
            assert_eq!(warning.is_crash_loop, fault == PodFault::CrashLoop, "{fault}");
        }
    }
}
