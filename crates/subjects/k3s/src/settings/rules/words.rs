//! The keywords of rule conditions.

use zeta_bft_core::protocol::evidence::{Activity, Reason, UnitReading, UnitState, closed_set};

closed_set!(
    /// A probed health endpoint.
    EndpointWord {
        /// k3s's supervisor endpoint, `/ping`.
        Ping = "ping",
        /// The API server's liveness, excluding its datastore check.
        Livez = "livez",
        /// The API server's readiness.
        Readyz = "readyz",
        /// The kubelet's health port.
        Kubelet = "kubelet",
        /// kube-proxy's health port.
        KubeProxy = "kube_proxy",
    }
);

closed_set!(
    /// A keyword that a rule uses to match a probe's result.
    AnswerWord {
        /// Status 200.
        Ok = "ok",
        /// The server responds, with any HTTP status.
        Answers = "answers",
        /// 401, 403 or 404: the server responds, but its health is unknown.
        Denied = "denied",
        /// The probe got an HTTP status of 500 or above.
        Error = "error",
        /// The port refuses connections.
        Refused = "refused",
        /// No answer in time.
        TimedOut = "timed-out",
        /// Matches any of `error`, `refused` and `timed-out`.
        Fails = "fails",
        /// The server on the port could not be verified as k3s.
        Stranger = "stranger",
        /// The probe could not run.
        Unable = "unable",
        /// The probe is disabled, or k3s does not serve this port in the node's role (server or worker).
        Off = "off",
    }
);

closed_set!(
    /// A keyword with which a rule matches the state of k3s's unit.
    UnitWord {
        Active = "active",
        Activating = "activating",
        /// systemd is waiting to restart the unit.
        AutoRestart = "auto-restart",
        Stopping = "stopping",
        /// The unit exited, and systemd will not restart it.
        Failed = "failed",
        /// An operator stopped the unit.
        Stopped = "stopped",
        Disabled = "disabled",
        Masked = "masked",
        /// The unit file does not exist.
        Missing = "missing",
        /// The unit's cgroup is frozen.
        Frozen = "frozen",
        /// A required unit failed.
        Dependency = "dependency",
    }
);

impl UnitWord {
    /// Whether the process exited without an operator asking for it.
    pub(crate) const fn has_exited(self) -> bool {
        matches!(self, Self::Failed | Self::AutoRestart)
    }

    /// The keyword for a unit in this `state`, which `reading` classifies.
    pub(crate) fn from_state(state: &UnitState, reading: UnitReading) -> Self {
        if let UnitReading::Operator(reason) = reading {
            return match reason {
                Reason::Masked => Self::Masked,
                Reason::NotFound => Self::Missing,
                Reason::Disabled => Self::Disabled,
                Reason::FrozenUnit => Self::Frozen,
                Reason::Dependency => Self::Dependency,
                _ => Self::Stopped,
            };
        }
        match state.activity {
            Activity::Active => Self::Active,
            Activity::Activating => Self::Activating,
            Activity::AutoRestart { .. } => Self::AutoRestart,
            Activity::Deactivating => Self::Stopping,
            // A queued job is about to start the unit.
            Activity::Inactive | Activity::Failed if state.job_pending => Self::Activating,
            Activity::Inactive | Activity::Failed => Self::Failed,
        }
    }
}

closed_set!(
    /// A keyword for the kernel's clock status.
    ClockWord {
        Synchronised = "synchronised",
        Unsynchronised = "unsynchronised",
        Unknown = "unknown",
    }
);

/// A situation that a built-in rule can match by naming it in its `detected` condition.
#[derive(Clone, Copy, Debug, PartialEq, Eq, serde::Deserialize)]
#[serde(rename_all = "kebab-case")]
pub(crate) enum DetectedCondition {
    /// k3s crashed at least five times in the last 30 minutes, whether or not it was healthy between the crashes.
    CrashLoop,
    /// `node.toml` contradicts k3s's own configuration.
    ConfigMismatch,
    /// The API port refuses connections and has not answered since k3s last started.
    ApiNeverAnswered,
    /// The Kubernetes API query for this node's Node object failed.
    ApiQueryFailed,
    /// The time is before the start of one of k3s's certificates, or none can be read.
    ClockMayBeBehind,
    /// The node password file is empty.
    EmptyPassword,
    /// k3s has marked etcd's data as that of a removed member.
    Tombstone,
    /// The datastore compaction by kine (k3s's SQL layer) failed, and has not succeeded for several intervals.
    CompactionStuck,
    /// systemd could not execute the k3s binary (status 203/EXEC), or it crashed before its first log line.
    ExecFailed,
    /// containerd's log shows that one of its databases is damaged.
    ContainerdDamaged,
    /// containerd's log shows why it exited.
    ContainerdExited,
    /// containerd is not ready, and its log shows why. Unlike `ContainerdExited`, this counts only after several
    /// samples have shown it.
    ContainerdNotStarted,
    /// containerd was ready earlier in this run of k3s, but has now been unready for the whole grace period. Does not
    /// apply while Kubernetes reports the node as Ready.
    ContainerdSilent,
    /// containerd is not ready. This is reported only if it was ready earlier in this run of k3s, or if the Node is
    /// NotReady.
    ContainerdNotAnswering,
    /// containerd does not have the pause image, and the kubelet has logged that it could not be pulled.
    PauseImageMissing,
    /// A probe of k3s or containerd timed out while k3s was waiting for a CPU, the disk or a debugger.
    Starved,
    /// A k3s worker has been cut off from its servers for the whole grace period.
    CutOff,
    /// This server's cluster is younger than that of another server.
    NewCluster,
    /// This server may have left its cluster, but the evidence is weaker than for `NewCluster`.
    ClusterUnconfirmed,
    /// A link that flannel created in this run has been missing for the whole grace period.
    LinkLost,
    /// Like `LinkLost`, and nothing is known that would keep k3s from starting again.
    LinkRestorable,
    /// The `kubernetes` Service has stopped answering, and kube-proxy runs.
    ServicesUnreachable,
    /// The `kubernetes` Service has stopped answering, on a node where something else does kube-proxy's job.
    ServicesUnreachableWithoutKubeProxy,
    /// The sample has a fault of the host that names this rule.
    HostFault,
    /// The host is not known to lack an address that k3s's options name.
    NamedAddressesPresent,
    /// Nothing that pods need has stopped working in this run: containerd, the kubelet, kube-proxy or its rules,
    /// flannel's link or a worker's connection.
    PodSupportIntact,
}
