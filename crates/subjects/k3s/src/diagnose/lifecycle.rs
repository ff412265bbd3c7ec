//! Follows what a saved log shows of k3s's role, and of its starts and exits.

use crate::log::record::Record;
use crate::settings::Role;

/// Text that only a server logs.
const SERVER: [&str; 5] = [
    "Running kube-apiserver",
    "k3s is up and running",
    "starting kubernetes: ",
    "data store connection",
    "etcdserver/",
];
/// Text that only a worker logs. Port 6444 is a worker's load balancer; on a server it does not serve `/cacerts`.
const WORKER: [&str; 4] =
    ["k3s agent is up and running", "k3s-agent-load-balancer", "127.0.0.1:6444/cacerts", "127.0.0.1:6444/v1-k3s/"];

/// The last event in the life of the unit.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Phase {
    Starting,
    Up,
    Exited,
    RestartScheduled,
    StartLimitReached,
}

#[derive(Clone, Copy, Debug, Default)]
pub(crate) struct Lifecycle {
    /// The role in the last `Starting k3s` line.
    announced: Option<Role>,
    /// The role that other lines suggest.
    suggested: Option<Role>,
    pub(crate) phase: Option<Phase>,
    /// Whether systemd restarted k3s by itself since the last requested stop.
    pub(crate) was_restarted: bool,
    /// Whether k3s was stopped on request, and has not started since.
    pub(crate) is_stopped: bool,
}

impl Lifecycle {
    pub(crate) fn role(&self) -> Option<Role> {
        self.announced.or(self.suggested)
    }

    /// `Started` is not taken for [`Phase::Up`], because with `Type=exec` systemd logs it before k3s has done anything.
    pub(super) fn systemd_line(&mut self, line: &str) {
        if line.contains("k3s-agent.service") {
            self.suggested = Some(Role::Agent);
        }

        if line.starts_with("Stopping ") {
            self.is_stopped = true;
            self.was_restarted = false;
        } else if line.starts_with("Starting ") || line.starts_with("Started ") {
            self.is_stopped = false;
        } else if line.contains("Scheduled restart job") || line.contains("scheduling restart") {
            self.phase = Some(Phase::RestartScheduled);
            self.was_restarted = true;
        } else if line.contains("request repeated too quickly") {
            self.phase = Some(Phase::StartLimitReached);
        } else if line.contains(" process exited") && !self.is_stopped {
            self.phase = Some(Phase::Exited);
        }
    }

    pub(super) fn k3s_line(&mut self, line: &str, record: &Record<'_>) {
        if record.starts_run() {
            let is_worker = record.body.starts_with("Starting k3s agent ");
            self.announced = Some(if is_worker { Role::Agent } else { Role::Server });
            self.phase = Some(Phase::Starting);
            self.is_stopped = false;
        } else if record.is_up() {
            self.phase = Some(Phase::Up);
        }

        if self.announced.is_some() {
            return;
        }
        if SERVER.iter().any(|text| line.contains(text)) {
            self.suggested = Some(Role::Server);
        } else if WORKER.iter().any(|text| line.contains(text)) {
            self.suggested.get_or_insert(Role::Agent);
        }
    }
}
