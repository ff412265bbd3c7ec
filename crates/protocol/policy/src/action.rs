//! Repair actions, and the approval that each repair step needs.

use crate::evidence::{FaultClass, Remedy, closed_set};
use std::time::Duration;

/// The action of a repair step.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Action {
    /// Kill any hung processes, then start the unit again.
    Restart,
    /// Clear systemd's failure count, then restart.
    ResetFailed,
    /// Run a command, without a shell.
    Run {
        /// Program and arguments.
        argv: Vec<String>,
        /// Time limit for the command.
        limit: Duration,
    },
    /// Run a command as the persona's user, without a shell.
    RunAsPersona { program: String, args: Vec<String>, limit: Duration },
    /// Restore the last-known-good copy of the persona's CLI, as the persona's user.
    Rollback { limit: Duration },
    /// Stop the unit.
    Stop,
    /// Move the file at `path` aside, then restart. If `path` is k3s's agent directory, only its empty key and
    /// certificate files are moved.
    MoveAside { path: String },
    /// Make a backup copy of a file or of k3s's datastore directory.
    CopyAside { path: String },
    /// Only page the operator.
    Page,
}

impl Action {
    pub const ROLLBACK_NAME: &str = "rollback";

    /// The action's name in the configuration and in text for the operator.
    pub const fn name(&self) -> &'static str {
        if self.is_rollback() { Self::ROLLBACK_NAME } else { self.kind().as_str() }
    }

    pub const fn is_rollback(&self) -> bool {
        matches!(self, Self::Rollback { .. })
    }

    /// The program and arguments that the operator configured, if the action has any.
    pub fn command(&self) -> Option<Vec<String>> {
        match self {
            Self::Run { argv, .. } => Some(argv.clone()),
            Self::RunAsPersona { program, args, .. } => Some([std::slice::from_ref(program), args].concat()),
            Self::Restart
            | Self::ResetFailed
            | Self::Rollback { .. }
            | Self::Stop
            | Self::MoveAside { .. }
            | Self::CopyAside { .. }
            | Self::Page => None,
        }
    }

    /// The kind in receipts, JSON and metrics, where a rollback counts as `run`.
    pub const fn kind(&self) -> ActionKind {
        match self {
            Self::Restart => ActionKind::Restart,
            Self::ResetFailed => ActionKind::ResetFailed,
            Self::Run { .. } | Self::RunAsPersona { .. } | Self::Rollback { .. } => ActionKind::Run,
            Self::Stop => ActionKind::Stop,
            Self::MoveAside { .. } => ActionKind::MoveAside,
            Self::CopyAside { .. } => ActionKind::CopyAside,
            Self::Page => ActionKind::Page,
        }
    }

    /// The extra time that this action may take, on top of the general repair time limit `act_timeout`. Zero for a
    /// restart, a stop or a page.
    pub const fn extra_time_limit(&self) -> Duration {
        match self {
            Self::Run { limit, .. } | Self::RunAsPersona { limit, .. } | Self::Rollback { limit } => *limit,
            Self::MoveAside { .. } => Duration::from_secs(120),
            // Allow more time for a copy, because the file may be a whole datastore.
            Self::CopyAside { .. } => Duration::from_secs(600),
            Self::Restart | Self::ResetFailed | Self::Stop | Self::Page => Duration::ZERO,
        }
    }

    /// Whether this action provides `remedy`, the kind of repair that a k3s fault needs. A page is acceptable for every
    /// remedy.
    pub const fn provides_remedy(&self, remedy: Remedy) -> bool {
        match self {
            Self::Restart
            | Self::ResetFailed
            | Self::Run { .. }
            | Self::RunAsPersona { .. }
            | Self::Rollback { .. }
            | Self::Stop => matches!(remedy, Remedy::Restart),
            Self::MoveAside { .. } => matches!(remedy, Remedy::MoveAside),
            Self::CopyAside { .. } => matches!(remedy, Remedy::CopyAside),
            Self::Page => true,
        }
    }

    /// Whether the action starts a new process for this fault. See [`ActionKind::starts_anew`].
    pub const fn starts_anew(&self, class: FaultClass) -> bool {
        self.kind().starts_anew(class)
    }
}

/// The approval that a repair step needs.
#[derive(Clone, Copy, Debug, PartialEq, Eq, serde::Serialize, serde::Deserialize)]
pub enum Consent {
    /// A quorum of agents.
    Quorum,
    /// A quorum of agents, and then the operator.
    QuorumAndOperator,
}

/// One step in a subject's ladder, the ordered list of repairs to try.
#[derive(Clone, Debug, PartialEq, Eq, serde::Serialize, serde::Deserialize)]
pub struct RungPolicy {
    pub action: Action,
    pub consent: Consent,
}

closed_set!(
    /// The kinds of repair. Their commands and paths come only from root-owned configuration, never from a message
    /// (rule S7 in docs/protocol.md).
    #[derive(serde::Serialize, serde::Deserialize)]
    ActionKind {
        /// Stop any remaining processes and start the unit again.
        Restart = "restart",
        /// Clear systemd's failure count, then restart.
        ResetFailed = "reset-failed",
        /// Run a configured command.
        Run = "run",
        Stop = "stop",
        /// Move a configured file aside, then restart.
        MoveAside = "move-aside",
        /// Make a backup copy of a configured file.
        CopyAside = "copy-aside",
        /// Page the operator.
        Page = "page",
    }
);

impl ActionKind {
    /// Whether the action's only observable effect is a new process.
    pub const fn is_restart(self) -> bool {
        matches!(self, Self::Restart | Self::ResetFailed)
    }

    /// Whether the action starts a new process for this fault.
    ///
    /// A `run` step starts the unit only after a crash. After any other fault the process is left running, because the
    /// command's fix may work without a restart, and a hung process may have recovered.
    pub const fn starts_anew(self, class: FaultClass) -> bool {
        match self {
            Self::Restart | Self::ResetFailed | Self::MoveAside => true,
            Self::Run => matches!(class, FaultClass::Crash),
            Self::Stop | Self::CopyAside | Self::Page => false,
        }
    }
}
