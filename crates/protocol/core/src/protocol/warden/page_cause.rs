//! The causes of pages, whether they rest on the core's facts, the problem list, the agents or the fleet process.

use crate::protocol::evidence::closed_set;

closed_set!(
    /// A page's `cause`, which is also the label of `zeta_bft_pages_total`.
    ///
    /// Each has a row in the alerter's table of rules. docs/operations.md describes them.
    PageCause {
        Journal = "journal",
        JournalWaits = "journal_waits",
        ConfigInvalid = "config_invalid",
        JournalLost = "journal_lost",
        WardenDown = "warden_down",
        ExecutorDown = "executor_down",
        CollectorDown = "collector_down",
        DiskFull = "disk_full",
        /// A local file system is nearly full.
        DiskLow = "disk_low",
        /// A local file system was writable, and no longer is.
        DiskReadOnly = "disk_read_only",
        /// Services, mounts or sockets that are no subjects have failed.
        UnitFailed = "unit_failed",
        TooSlow = "too_slow",
        /// The node has booted without a clean shutdown.
        UncleanBoot = "unclean_boot",
        PagesUndelivered = "pages_undelivered",
        /// The agents' credential for the subject fails.
        Credential = "credential",
        /// The agents cannot run the subject's probe.
        CheckFails = "check_fails",
        TicksFail = "ticks_fail",
        Stalled = "stalled",
        CostLimit = "cost_limit",
        Settings = "settings",
        PostsUnstaffed = "posts_unstaffed",
        FewVendors = "few_vendors",
        /// Disk space, memory or process ids are close to the kubelet's eviction threshold, or to zero.
        EvictionNear = "eviction_near",
        /// A condition of the Node object other than Ready reports a problem.
        NodeCondition = "node_condition",
        /// Pods on this node fail.
        Workload = "workload",
        /// The agents cannot list the pods that they should watch, for example because they lack permission.
        PodsUnreadable = "pods_unreadable",
        /// A configuration file of a running k3s no longer parses, or has a key that k3s ignores.
        K3sConfig = "k3s_config",
        K3sConfigRolledBack = "k3s_config_rolled_back",
        /// A runbook has put back an earlier k3s binary.
        K3sRolledBack = "k3s_rolled_back",
        /// The cluster's DNS does not answer this node.
        ClusterDns = "cluster_dns",
        /// A worker's tunnel to a running server fails.
        K3sTunnel = "k3s_tunnel",
        /// Another server fails, cannot be verified, or is in another cluster.
        K3sPeer = "k3s_peer",
        Equivocation = "equivocation",
        NoVote = "no_vote",
        /// An agent keeps reporting a fault in a subject that a quorum sees up.
        Dissent = "dissent",
        MassAccusation = "mass_accusation",
        /// Only releases up to 0.8.0 raise it.
        MutualAccusation = "mutual_accusation",
        CpuTimeUnknown = "cpu_time_unknown",
        KeptFromAnswering = "kept_from_answering",
        NotAsked = "not_asked",
        NoQuorum = "no_quorum",
        Unheard = "unheard",
        Aborted = "aborted",
        ApprovalWanted = "approval_wanted",
        BudgetSpent = "budget_spent",
        LadderPage = "ladder_page",
        LadderSpent = "ladder_spent",
        CrashLoop = "crash_loop",
        /// The unit works, but systemd has often had to restart it.
        CrashesOften = "crashes_often",
        StillDown = "still_down",
        /// An enabled unit stays stopped without a hold.
        StillStopped = "still_stopped",
        Unconfirmed = "unconfirmed",
        Environment = "environment",
        Failing = "failing",
        WantsHuman = "wants_human",
        CopiedAside = "copied_aside",
        LeftStopped = "left_stopped",
        RunbookApproval = "runbook_approval",
        RunbookFailed = "runbook_failed",
        RunbookUndoFailed = "runbook_undo_failed",
        FleetWait = "fleet_wait",
        FleetCertificate = "fleet_certificate",
        FleetProcess = "fleet_process",
        /// etcd does not answer.
        FleetUnreachable = "fleet_unreachable",
        /// The fleet's circuit breaker has tripped, so no running k3s is restarted until `zeta-bft fleet resume`.
        FleetBreaker = "fleet_breaker",
        /// A node has kept its repair slot, the fleet's permission to restart k3s, for too long.
        FleetSlotStuck = "fleet_slot_stuck",
        /// A node of the fleet has stopped reporting.
        FleetStale = "fleet_stale",
        /// One of this node's certificates for etcd expires soon.
        FleetCredential = "fleet_credential",
        /// A member of etcd is down.
        FleetEtcdMember = "fleet_etcd_member",
        /// etcd has raised an alarm.
        FleetEtcdAlarm = "fleet_etcd_alarm",
        /// An error that has no cause of its own.
        Other = "other",
    }
);

impl PageCause {
    /// The causes that an agent may warn of about a subject.
    pub const WARNINGS: &[Self] = &[
        Self::EvictionNear,
        Self::NodeCondition,
        Self::Workload,
        Self::PodsUnreadable,
        Self::Credential,
        Self::CheckFails,
        Self::K3sConfig,
        Self::ClusterDns,
        Self::K3sTunnel,
        Self::K3sPeer,
    ];

    /// The causes that an agent may warn of on any node, apart from its subjects.
    pub const NODE_WARNINGS: &[Self] = &[Self::DiskLow, Self::DiskReadOnly, Self::UnitFailed];

    /// The pages that the fleet process may ask for.
    pub const FLEET_ALERTS: &[Self] = &[
        Self::FleetUnreachable,
        Self::FleetBreaker,
        Self::FleetSlotStuck,
        Self::FleetStale,
        Self::FleetCredential,
        Self::FleetEtcdMember,
        Self::FleetEtcdAlarm,
    ];
}

/// Writes the name. A runbook's precondition can name a cause, and is part of the policy digest.
impl serde::Serialize for PageCause {
    fn serialize<S: serde::Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        serializer.serialize_str(self.as_str())
    }
}
