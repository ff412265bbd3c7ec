//! systemd's names for the states and results of units, from `src/basic/unit-def.c` and `src/core/service.c`.

use crate::closed_set;

closed_set!(
    /// The `ActiveState` of a unit.
    ActiveState {
        Active = "active",
        Reloading = "reloading",
        Refreshing = "refreshing",
        Activating = "activating",
        Deactivating = "deactivating",
        Maintenance = "maintenance",
        Inactive = "inactive",
        Failed = "failed",
    }
);

impl ActiveState {
    /// Whether the unit is running, which includes a reload or a refresh.
    pub const fn is_up(self) -> bool {
        matches!(self, Self::Active | Self::Reloading | Self::Refreshing)
    }

    /// Whether the unit is running, starting, or waiting for systemd to restart it.
    pub const fn is_started(self) -> bool {
        self.is_up() || matches!(self, Self::Activating)
    }

    /// Whether the unit is started or stopping.
    pub const fn is_started_or_stopping(self) -> bool {
        self.is_started() || matches!(self, Self::Deactivating)
    }
}

closed_set!(
    /// The `SubState` of a service or a timer.
    SubState {
        Dead = "dead",
        Condition = "condition",
        StartPre = "start-pre",
        Start = "start",
        StartPost = "start-post",
        Running = "running",
        RunningRevalidating = "running-revalidating",
        Exited = "exited",
        RefreshExtensions = "refresh-extensions",
        RefreshCredentials = "refresh-credentials",
        Mounting = "mounting",
        Reload = "reload",
        ReloadSignal = "reload-signal",
        ReloadNotify = "reload-notify",
        ReloadPost = "reload-post",
        Stop = "stop",
        StopWatchdog = "stop-watchdog",
        StopSigterm = "stop-sigterm",
        StopSigkill = "stop-sigkill",
        StopPost = "stop-post",
        FinalWatchdog = "final-watchdog",
        FinalSigterm = "final-sigterm",
        FinalSigkill = "final-sigkill",
        Failed = "failed",
        DeadBeforeAutoRestart = "dead-before-auto-restart",
        FailedBeforeAutoRestart = "failed-before-auto-restart",
        DeadResourcesPinned = "dead-resources-pinned",
        AutoRestart = "auto-restart",
        AutoRestartQueued = "auto-restart-queued",
        Cleaning = "cleaning",
        Waiting = "waiting",
        Elapsed = "elapsed",
    }
);

/// What a service's stop waits for.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash, serde::Serialize, serde::Deserialize)]
pub enum StopStage {
    /// `ExecStop=`.
    ExecStop,
    /// `ExecStopPost=`.
    Cleanup,
    /// Its processes, after the signal to end or its own `STOPPING=1`.
    Signalled,
    /// Its processes, after the watchdog's signal.
    Aborted,
    /// Its processes, after SIGKILL.
    Killed,
}

impl SubState {
    /// The stage of a stop that this state stands for, or `None` if the service is not stopping.
    pub const fn stop_stage(self) -> Option<StopStage> {
        match self {
            Self::Stop => Some(StopStage::ExecStop),
            Self::StopPost => Some(StopStage::Cleanup),
            Self::StopSigterm | Self::FinalSigterm => Some(StopStage::Signalled),
            Self::StopWatchdog | Self::FinalWatchdog => Some(StopStage::Aborted),
            Self::StopSigkill | Self::FinalSigkill => Some(StopStage::Killed),
            _ => None,
        }
    }
}

closed_set!(
    /// The `Result` of a service. A timer has `success`, `resources` and `start-limit-hit`.
    #[derive(serde::Serialize, serde::Deserialize)]
    RunResult {
        Success = "success",
        Resources = "resources",
        Protocol = "protocol",
        Timeout = "timeout",
        ExitCode = "exit-code",
        Signal = "signal",
        CoreDump = "core-dump",
        Watchdog = "watchdog",
        StartLimitHit = "start-limit-hit",
        OomKill = "oom-kill",
        ExecCondition = "exec-condition",
    }
);
