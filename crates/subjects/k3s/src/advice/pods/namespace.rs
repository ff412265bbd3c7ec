//! The known pods of one namespace, and whether that knowledge is current.

use super::status::{Object, Pod, Times};
use super::{ReadError, Report, Unreadable};
use std::collections::BTreeMap;
use std::mem::discriminant;
use std::sync::{Mutex, MutexGuard, PoisonError};
use zeta_bft_core::protocol::types::Timestamp;
use zeta_bft_host::clock;

/// Maximum pods per namespace. Exceeding it is an error, because truncating the list could hide a failing pod.
pub(super) const MAX_PODS: usize = 10_000;
/// Maximum evicted pods that are remembered after their deletion.
const MAX_DELETED: usize = 1000;

/// Pods, keyed by their Kubernetes UID.
#[derive(Debug, Default)]
pub(super) struct Pods(BTreeMap<String, Pod>);

impl Pods {
    fn insert(&mut self, object: &Object, pod: Pod) -> Result<(), ReadError> {
        if self.0.len() >= MAX_PODS && !self.0.contains_key(&object.metadata.uid) {
            return Err(ReadError::Response(format!("over {MAX_PODS} pods there are on this node, or on none")));
        }
        self.0.insert(object.metadata.uid.clone(), pod);
        Ok(())
    }
}

#[derive(Debug)]
pub(super) struct Namespace {
    pub(super) name: String,
    /// True if this tracks the namespace's unscheduled pods, false if it tracks those on this node.
    pub(super) is_unscheduled: bool,
    state: Mutex<State>,
}

#[derive(Debug, Default)]
struct State {
    pods: Pods,
    /// Recently evicted pods that have been deleted. They are kept for reporting, because DaemonSets and StatefulSets
    /// delete evicted pods at once.
    deleted: Vec<Pod>,
    is_watched: bool,
    /// The Unix time at which `pods` was last up to date. While the watch is down, pods are evaluated at this time
    /// instead of now.
    current_at: u64,
    /// The last error, and when errors of its kind began.
    error: Option<(ReadError, Timestamp)>,
}

impl State {
    fn remember(&mut self, gone: impl IntoIterator<Item = Pod>, now: u64) {
        self.deleted.extend(gone);
        self.deleted.retain(|pod| pod.is_evicted(now));
        self.deleted.drain(..self.deleted.len().saturating_sub(MAX_DELETED));
    }
}

impl Namespace {
    pub(super) fn new(name: String) -> Self {
        Self { name, is_unscheduled: false, state: Mutex::default() }
    }

    pub(super) fn unscheduled(name: String) -> Self {
        Self { is_unscheduled: true, ..Self::new(name) }
    }

    pub(super) fn is_watched(&self) -> bool {
        self.state().is_watched
    }

    fn state(&self) -> MutexGuard<'_, State> {
        self.state.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Adds a pod to `list`, which will replace the known pods once the API server's whole pod list has been read.
    pub(super) fn collect(&self, list: &mut Pods, object: &Object, times: Times) -> Result<(), ReadError> {
        list.insert(object, Pod::new(object, self.state().pods.0.get(&object.metadata.uid), times))
    }

    /// Replaces the stored pods with `list`, a full listing of the namespace from the API server.
    pub(super) fn replace(&self, list: Pods, now: u64) {
        let mut state = self.state();
        let mut gone = std::mem::replace(&mut state.pods, list).0;
        gone.retain(|uid, _| !state.pods.0.contains_key(uid));
        state.remember(gone.into_values(), now);
        state.current_at = now;
    }

    pub(super) fn update(&self, object: &Object, times: Times) -> Result<(), ReadError> {
        let pods = &mut self.state().pods;
        let pod = Pod::new(object, pods.0.get(&object.metadata.uid), times);
        pods.insert(object, pod)
    }

    pub(super) fn remove(&self, object: &Object, times: Times) {
        let mut state = self.state();
        state.pods.0.remove(&object.metadata.uid);
        state.remember([Pod::new(object, None, times)], times.now);
    }

    pub(super) fn set_watched(&self) {
        let mut state = self.state();
        state.is_watched = true;
        state.error = None;
    }

    pub(super) fn set_unreadable(&self, error: ReadError, now: u64) {
        let mut state = self.state();
        if std::mem::take(&mut state.is_watched) {
            state.current_at = now;
        }
        let same = state.error.take().filter(|(earlier, _)| discriminant(earlier) == discriminant(&error));
        state.error = Some((error, same.map_or_else(clock::now, |(_, since)| since)));
    }

    pub(super) fn add_to(&self, report: &mut Report, now: u64) {
        let state = self.state();
        let now = if state.is_watched { now } else { state.current_at };
        for pod in state.pods.0.values().chain(&state.deleted) {
            report.may_fail |= pod.may_fail(now);
            if let Some(found) = pod.failing(now) {
                report.add(&pod.workload, found.clone());
            }
        }
        if state.is_watched && !self.is_unscheduled {
            report.watched += state.pods.0.len();
        }
        let is_listed = report.unreadable.iter().any(|other| other.namespace == self.name);
        if let Some((error, since)) = state.error.clone().filter(|_| !is_listed) {
            let lasted = clock::now().saturating_since(since);
            report.unreadable.push(Unreadable { namespace: self.name.clone(), error, lasted });
        }
    }
}
