//! Counts the kubelet's failures to create a pod's sandbox, which leave the Node Ready.
//!
//! The kubelet logs [`SANDBOX_FAILURE_MESSAGE`] once for each attempt, since v1.21 (`SyncPod` in
//! `kuberuntime_manager.go`). A sandbox gets neither a container's command nor its environment, so the error cannot
//! quote a Secret.

use crate::settings::pods::{PodSettings, is_object_name};
use regex::{Captures, Regex};
use serde::{Deserialize, Serialize};
use serde_json::Value;
use std::collections::BTreeMap;
use std::sync::LazyLock;
use std::time::Duration;
use zeta_bft_untrusted::MAX_LINE;
use zeta_bft_untrusted::quote::{self, AlwaysQuote};

const SANDBOX_FAILURE_MESSAGE: &str = "CreatePodSandbox for pod failed";
/// A success is not logged, so the failures are over after this long without one.
pub(crate) const QUIET_PERIOD: Duration = Duration::from_mins(10);
/// More than twice the kubelet's default `maxPods`.
const MAX_PODS: usize = 256;

fn fixed_regex(text: &str) -> Regex {
    Regex::new(text).expect("a fixed, valid pattern")
}

/// What an error says before its cause: gRPC's wrapper, and the sandbox's id.
static ERROR_BOILERPLATE: LazyLock<Regex> =
    LazyLock::new(|| fixed_regex("rpc error: code = Unknown desc = | [0-9a-f]{64}"));
static OBJECT_NAME_PATTERN: LazyLock<Regex> = LazyLock::new(|| fixed_regex("[A-Za-z0-9]+([-.]+[A-Za-z0-9]+)*"));

/// A series of failures with no pause of [`QUIET_PERIOD`]. Times are since boot.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct SandboxFailures {
    pub count: u32,
    pub first: Duration,
    pub last: Duration,
    /// The latest error.
    pub error: Option<String>,
    /// The last failure of each pod in a watched namespace, by `NAMESPACE/NAME`.
    pub pods: BTreeMap<String, Duration>,
}

#[derive(Clone, Debug, Default)]
pub(super) struct SandboxLog {
    settings: PodSettings,
    /// The current series of failures. Its error is not masked yet.
    failures: Option<SandboxFailures>,
}

impl SandboxLog {
    pub(super) const fn new(settings: PodSettings) -> Self {
        Self { settings, failures: None }
    }

    /// Counts `line` if it reports a failed sandbox of a pod that is not ignored. `body` is `line` without its header.
    pub(super) fn add_line(&mut self, line: &str, body: &str, at: Duration) {
        let Some(FailedAttempt { pod, error }) = FailedAttempt::parse(line, body) else { return };
        let is_ignored = pod.as_ref().is_some_and(|pod| self.settings.ignores_pod(&pod.namespace, &pod.name));
        if is_ignored || !self.settings.warns_of_sandboxes {
            return;
        }

        self.failures.take_if(|failures| at.saturating_sub(failures.last) >= QUIET_PERIOD);
        let failures = self.failures.get_or_insert_with(|| SandboxFailures { first: at, ..SandboxFailures::default() });
        failures.count = failures.count.saturating_add(1);
        failures.last = at;
        failures.pods.retain(|_, last| at.saturating_sub(*last) < QUIET_PERIOD);

        match pod {
            Some(PodName { namespace, name }) if self.settings.watches_namespace(&namespace) => {
                failures.error = Some(error);
                failures.pods.insert(format!("{namespace}/{name}"), at);
                if failures.pods.len() > MAX_PODS {
                    failures.pods.pop_last();
                }
            }
            Some(pod) => failures.error = Some(pod.redact_from(&error)),
            // The line was cut before the pod's name, so that cannot be removed from the error.
            None => {}
        }
    }

    /// The current failures, with secrets masked so that any local user may read them.
    pub(super) fn summary(&self, now: Duration) -> Option<SandboxFailures> {
        let failures = self.failures.clone().filter(|failures| now.saturating_sub(failures.last) < QUIET_PERIOD)?;
        let error = failures.error.as_deref().and_then(|error| {
            let unquoted = zeta_bft_untrusted::mask::mask(error).replace(['\\', '"'], "");
            quote::error_excerpt(&ERROR_BOILERPLATE.replace_all(&unquoted, ""), AlwaysQuote::LastLine, MAX_LINE)
        });
        Some(SandboxFailures { error, ..failures })
    }
}

struct FailedAttempt {
    pod: Option<PodName>,
    error: String,
}

impl FailedAttempt {
    /// Parses a line that reports a failed sandbox. The message must begin the record, because other records quote a
    /// pod's own text.
    fn parse(line: &str, body: &str) -> Option<Self> {
        let fields = body.trim_start_matches('"').strip_prefix(SANDBOX_FAILURE_MESSAGE)?.strip_prefix('"')?;
        Some(if line.starts_with('{') { Self::from_json_line(line) } else { Self::from_text_fields(fields) })
    }

    /// Parses the ` err="..." pod="NAMESPACE/NAME"` fields of a klog text line.
    fn from_text_fields(fields: &str) -> Self {
        let (error, rest) = fields.rsplit_once(" pod=\"").unwrap_or((fields, ""));
        let pod = rest.split_once('"').and_then(|(pod, _)| pod.split_once('/'));
        Self {
            pod: pod.and_then(|(namespace, name)| PodName::new(namespace, name)),
            error: error.trim_start_matches(" err=").replace("\\n", " "),
        }
    }

    fn from_json_line(line: &str) -> Self {
        let record: Value = serde_json::from_str(line).unwrap_or_default();
        let text = |pointer| record.pointer(pointer).and_then(Value::as_str).unwrap_or_default();
        Self { pod: PodName::new(text("/pod/namespace"), text("/pod/name")), error: text("/err").to_owned() }
    }
}

struct PodName {
    namespace: String,
    name: String,
}

impl PodName {
    fn new(namespace: &str, name: &str) -> Option<Self> {
        if !is_object_name(namespace) || !is_object_name(name) {
            return None;
        }
        Some(Self { namespace: namespace.into(), name: name.into() })
    }

    /// Replaces this pod's name and namespace in `error` with placeholders. CNI plugins and containerd repeat them in
    /// some errors.
    fn redact_from(&self, error: &str) -> String {
        let hide = |found: &Captures<'_>| match &found[0] {
            word if word == self.name => "POD".to_owned(),
            // Keep the word `default`: every cluster has that namespace, and errors also speak of a default route.
            word if word == self.namespace && word != "default" => "NAMESPACE".to_owned(),
            word => word.to_owned(),
        };
        OBJECT_NAME_PATTERN.replace_all(error, hide).into_owned()
    }
}

#[cfg(test)]
mod tests;
