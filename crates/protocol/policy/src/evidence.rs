//! Fault classes, and the reasons for a verdict on a subject.
//!
//! Only `CRASH`, `HANG` and `BROKEN` can be voted on. `ENVIRONMENT`, `OPERATOR` and `UNKNOWN` never lead to a repair
//! step. The `unit` module derives verdicts from systemd's unit state.

mod context;
mod states;
mod unit;

pub use context::{DownCause, DownUnit, JobTrouble, PartOfUnit, PendingWork, RunLimit, UnitContext, UnitNote};
pub use states::{ActiveState, RunResult, StopStage, SubState};
pub use unit::{
    Activity, Enablement, ExitZero, LastExit, UnitReading, UnitState, classify_unit, classify_with_stop_intent,
    is_operator_intent, is_starting,
};

#[macro_export]
macro_rules! closed_set {
    ($(#[$doc:meta])* $type:ident { $($(#[$vdoc:meta])* $variant:ident = $text:literal,)+ }) => {
        $(#[$doc])*
        #[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
        pub enum $type { $($(#[$vdoc])* $variant,)+ }

        impl $type {
            /// All variants, in order, so that metrics can start with every label value present.
            pub const ALL: &'static [Self] = &[$(Self::$variant,)+];

            /// The name used in JSON, logs and metric labels.
            pub const fn as_str(self) -> &'static str {
                match self { $(Self::$variant => $text,)+ }
            }

            /// The inverse of `as_str`.
            pub fn from_word(word: &str) -> Option<Self> {
                Self::ALL.iter().copied().find(|member| member.as_str() == word)
            }
        }

        impl std::fmt::Display for $type {
            fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
                f.write_str(self.as_str())
            }
        }
    };
}
pub use closed_set;

closed_set!(
    /// The kind of fault. A quorum needs votes of the same class.
    #[derive(serde::Serialize, serde::Deserialize)]
    FaultClass {
        /// The process exited or its unit failed, as reported by systemd.
        Crash = "CRASH",
        /// The process runs but does not answer. This fault is inferred, so the warden re-checks it before a repair.
        Hang = "HANG",
        /// The process answers, but its work keeps failing. The warden re-checks this fault before a repair.
        Broken = "BROKEN",
        /// A quota, login, vendor, network or disk problem. It never causes a restart.
        Environment = "ENVIRONMENT",
        /// The operator stopped, disabled, masked or froze the unit. It is left alone.
        Operator = "OPERATOR",
        /// The agent cannot tell, and abstains.
        Unknown = "UNKNOWN",
    }
);

impl FaultClass {
    /// Whether agents may vote to repair a fault of this class.
    pub const fn is_votable(self) -> bool {
        matches!(self, Self::Crash | Self::Hang | Self::Broken)
    }

    /// The strength of the evidence for this class. Only a crash has hard evidence: systemd reports it, so the warden
    /// can confirm it directly.
    pub const fn evidence(self) -> EvidenceStrength {
        match self {
            Self::Crash => EvidenceStrength::Hard,
            _ => EvidenceStrength::Soft,
        }
    }
}

closed_set!(
    /// Whether an observation comes directly from systemd or is inferred.
    EvidenceStrength {
        /// Reported by systemd.
        Hard = "HARD",
        /// Inferred from timeouts or failing work. The warden must re-check the fault with a challenge.
        Soft = "SOFT",
    }
);

closed_set!(
    /// The reason for a verdict. It is an enum so that free text from a peer never reaches logs or decisions.
    #[derive(serde::Serialize, serde::Deserialize)]
    Reason {
        /// The unit is active and answers pings, and no tick is failing.
        Running = "running",
        /// The last tick succeeded.
        TickOk = "tick_ok",
        /// Process exited with a failure.
        Exited = "exited",
        /// Process was killed by a signal.
        Killed = "killed",
        /// systemd gave up after too many starts.
        StartLimit = "start_limit",
        /// The unit is waiting for systemd's automatic restart, or is in a crash loop.
        AutoRestart = "auto_restart",
        Starting = "starting",
        Stopping = "stopping",
        /// A job is queued for the unit.
        JobPending = "job_pending",
        /// Stopped on request, or exited cleanly.
        Stopped = "stopped",
        Disabled = "disabled",
        Masked = "masked",
        /// The unit's definition is gone.
        NotFound = "not_found",
        /// A dependency or start condition failed.
        Dependency = "dependency",
        /// Frozen by the operator (cgroup freezer).
        FrozenUnit = "frozen_unit",
        /// The process did not answer pings before the deadline.
        PingSilent = "ping_silent",
        /// The subject is still in the grace period after a start or a repair.
        Grace = "grace",
        /// Ticks fail repeatedly.
        TickFailed = "tick_failed",
        /// A tick exited with status 0 at once and printed nothing, although earlier ticks took seconds. It probably
        /// did no work.
        TickHollow = "tick_hollow",
        /// Ticks exceed their time limit.
        TickTimeout = "tick_timeout",
        /// The tick command cannot be started.
        TickNotStarted = "tick_not_started",
        /// A tick failed, and a probe shows that its CLI does not start at all.
        CliBroken = "cli_broken",
        /// The vendor's quota is used up.
        Quota = "quota",
        /// Not logged in, or the login expired.
        Auth = "auth",
        /// The CLI needs interactive setup, such as trusting a directory or a first run.
        Setup = "setup",
        /// The vendor's service returns errors.
        VendorDown = "vendor_down",
        /// A tick timed out with no recognised error although its CLI starts, so the vendor is presumed unreachable.
        VendorSilent = "vendor_silent",
        /// No network.
        NetworkDown = "network_down",
        /// No space or no inodes left.
        DiskFull = "disk_full",
        /// The kernel killed a tick because memory ran out.
        OutOfMemory = "out_of_memory",
        /// The subject fails its health probes.
        ProbeFailed = "probe_failed",
        /// The agent cannot read the subject's state.
        CannotSee = "cannot_see",
        /// The agent is overloaded: its own timers fire too late for it to judge other processes.
        SelfUnwell = "self_unwell",
        /// The reply did not come from the unit's main process, or its sender could not be verified.
        WrongPeer = "wrong_peer",
        /// A required key or certificate file is empty.
        EmptyFile = "empty_file",
        /// The k3s datastore is damaged.
        Datastore = "datastore",
        /// A certificate expires soon, and a restart renews it.
        CertificateEnds = "certificate_ends",
        /// The fault recurred after a repair.
        CameBack = "came_back",
        /// The fault may be caused by the host's load, clock or network.
        HostInDoubt = "host_in_doubt",
        /// The cause is unknown or has no automatic repair, so the operator is paged.
        WantsHuman = "wants_human",
    }
);

closed_set!(
    /// The kind of repair that a fault needs. It selects the repair step for k3s, where agents diagnose the fault's
    /// cause.
    Remedy {
        /// Restart, or run the operator's configured command.
        Restart = "restart",
        /// Move k3s's empty key and certificate files aside, then restart. No other kind of step may be used instead.
        MoveAside = "move-aside",
        /// Only make a backup copy of the data, before the operator repairs it.
        CopyAside = "copy-aside",
        /// No repair; page the operator.
        Human = "human",
    }
);

impl Reason {
    /// The kind of repair that a fault with this reason needs.
    pub const fn remedy(self) -> Remedy {
        match self {
            Self::EmptyFile => Remedy::MoveAside,
            Self::Datastore => Remedy::CopyAside,
            Self::CameBack | Self::HostInDoubt | Self::WantsHuman => Remedy::Human,
            _ => Remedy::Restart,
        }
    }

    /// Whether this reason pages the operator even if agents report no fault that can be repaired.
    pub const fn calls_human(self) -> bool {
        matches!(self, Self::WrongPeer | Self::Dependency | Self::HostInDoubt | Self::WantsHuman)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn enum_names_round_trip() {
        for class in FaultClass::ALL {
            assert_eq!(FaultClass::from_word(class.as_str()), Some(*class));
        }
        for reason in Reason::ALL {
            assert_eq!(Reason::from_word(reason.as_str()), Some(*reason));
        }
    }
}
