//! Follows what a saved log shows of k3s's role, and of its starts and exits.

use crate::log::record::LogRecord;
use crate::settings::NodeRole;

/// Text that only a server logs.
const SERVER_ONLY_TEXT: [&str; 5] = [
    "Running kube-apiserver",
    "k3s is up and running",
    "starting kubernetes: ",
    "data store connection",
    "etcdserver/",
];
/// Text that only a worker logs. Port 6444 is a worker's load balancer; on a server it does not serve `/cacerts`.
const WORKER_ONLY_TEXT: [&str; 4] =
    ["k3s agent is up and running", "k3s-agent-load-balancer", "127.0.0.1:6444/cacerts", "127.0.0.1:6444/v1-k3s/"];

/// The last event in the life of the unit.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum LifecyclePhase {
    Starting,
    Up,
    Exited,
    RestartScheduled,
    StartLimitReached,
}

#[derive(Clone, Copy, Debug, Default)]
pub(crate) struct UnitLifecycle {
    /// The role in the last `Starting k3s` line.
    announced_role: Option<NodeRole>,
    /// The role that other lines suggest.
    suggested_role: Option<NodeRole>,
    pub(crate) phase: Option<LifecyclePhase>,
    /// Whether systemd restarted k3s by itself since the last requested stop.
    pub(crate) was_restarted: bool,
    /// Whether k3s was stopped on request, and has not started since.
    pub(crate) is_stopped: bool,
}

impl UnitLifecycle {
    pub(crate) fn role(&self) -> Option<NodeRole> {
        self.announced_role.or(self.suggested_role)
    }

    /// Updates the phase from one of systemd's messages. `Started` does not count as [`LifecyclePhase::Up`], because
    /// with `Type=exec` systemd logs it before k3s has done anything.
    pub(super) fn note_systemd_line(&mut self, line: &str) {
        if line.contains("k3s-agent.service") {
            self.suggested_role = Some(NodeRole::Agent);
        }

        if line.starts_with("Stopping ") {
            self.is_stopped = true;
            self.was_restarted = false;
        } else if line.starts_with("Starting ") || line.starts_with("Started ") {
            self.is_stopped = false;
        } else if line.contains("Scheduled restart job") || line.contains("scheduling restart") {
            self.phase = Some(LifecyclePhase::RestartScheduled);
            self.was_restarted = true;
        } else if line.contains("request repeated too quickly") {
            self.phase = Some(LifecyclePhase::StartLimitReached);
        } else if line.contains(" process exited") && !self.is_stopped {
            self.phase = Some(LifecyclePhase::Exited);
        }
    }

    /// Updates the role and the phase from one of k3s's own lines.
    pub(super) fn note_k3s_line(&mut self, line: &str, record: &LogRecord<'_>) {
        if record.starts_run() {
            let is_worker = record.body.starts_with("Starting k3s agent ");
            self.announced_role = Some(if is_worker { NodeRole::Agent } else { NodeRole::Server });
            self.phase = Some(LifecyclePhase::Starting);
            self.is_stopped = false;
        } else if record.reports_k3s_up() {
            self.phase = Some(LifecyclePhase::Up);
        }

        if self.announced_role.is_some() {
            return;
        }
        if SERVER_ONLY_TEXT.iter().any(|text| line.contains(text)) {
            self.suggested_role = Some(NodeRole::Server);
        } else if WORKER_ONLY_TEXT.iter().any(|text| line.contains(text)) {
            self.suggested_role.get_or_insert(NodeRole::Agent);
        }
    }
}
