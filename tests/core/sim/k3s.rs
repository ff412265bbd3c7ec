//! A simulated k3s: its faults, how they appear in an agent's sample, and the step that repairs each.
//!
//! systemd's state says little about k3s. Each agent therefore samples k3s itself and reports a reason for the fault.
//! That reason selects the repair step.

use testkit::rng::Rng;
use zeta_bft_core::protocol::evidence::{FaultClass, Reason, Remedy, ServiceReading, UnitState, Verdict};
use zeta_bft_core::protocol::types::Digest;

/// The actual fault of k3s. It persists across restarts.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Default)]
pub enum K3sFault {
    #[default]
    Nothing,
    /// Probes fail until k3s has been started this many times.
    Fails { starts: u32 },
    /// A key file in k3s's `agent` data directory is empty. k3s fails until the file is moved aside.
    EmptyKey,
    /// The datastore is damaged. k3s exits soon after each start, and no step repairs it.
    Datastore,
    /// k3s fails in a way that only an operator can repair.
    WantsHuman,
    /// An environment problem such as a full disk, which is not repaired.
    Environment,
    /// The host's clock or network is suspect, so samples are inconclusive.
    HostInDoubt,
}

impl K3sFault {
    pub fn any(rng: &mut Rng) -> Self {
        match rng.below(9) {
            0..4 => Self::Fails { starts: u32::try_from(rng.below(3)).unwrap_or(0) },
            4 => Self::EmptyKey,
            5 => Self::Datastore,
            6 => Self::WantsHuman,
            7 => Self::Environment,
            _ => Self::HostInDoubt,
        }
    }

    /// The kind of repair that this fault needs. `None` if agents do not vote on this fault.
    pub const fn remedy(self) -> Option<Remedy> {
        match self {
            Self::Nothing | Self::Environment | Self::HostInDoubt => None,
            Self::Fails { .. } => Some(Remedy::Restart),
            Self::EmptyKey => Some(Remedy::MoveAside),
            Self::Datastore => Some(Remedy::CopyAside),
            Self::WantsHuman => Some(Remedy::Human),
        }
    }

    /// Whether k3s exits soon after every start.
    pub const fn ends_each_run(self) -> bool {
        matches!(self, Self::Datastore)
    }

    /// Whether this fault makes a running k3s BROKEN.
    pub const fn breaks(self) -> bool {
        matches!(self, Self::Fails { .. } | Self::EmptyKey | Self::WantsHuman)
    }

    /// The fault that remains after one more start.
    pub const fn started(self) -> Self {
        match self {
            Self::Fails { starts: 0 | 1 } => Self::Nothing,
            Self::Fails { starts } => Self::Fails { starts: starts - 1 },
            other => other,
        }
    }

    /// The sample that an agent would take while the unit is in this state.
    pub fn look(self, unit: &UnitState) -> ServiceReading {
        let down = |class, reason| (Verdict::Down, Some(class), reason);
        let blind = |reason| (Verdict::Unknown, Some(FaultClass::Unknown), reason);
        let (verdict, class, reason) = if unit.job_pending || unit.stop_requested {
            blind(Reason::CannotSee)
        } else if unit.main_pid.is_none() {
            let reason = match self {
                Self::EmptyKey => Reason::EmptyFile,
                Self::Datastore => Reason::Datastore,
                Self::WantsHuman => Reason::CameBack,
                _ => Reason::Killed,
            };
            down(FaultClass::Crash, reason)
        } else {
            match self {
                Self::Nothing => (Verdict::Up, None, Reason::Running),
                Self::Fails { .. } => down(FaultClass::Broken, Reason::ProbeFailed),
                Self::EmptyKey => down(FaultClass::Broken, Reason::EmptyFile),
                Self::WantsHuman => down(FaultClass::Broken, Reason::WantsHuman),
                Self::Datastore => down(FaultClass::Environment, Reason::Datastore),
                Self::Environment => down(FaultClass::Environment, Reason::DiskFull),
                Self::HostInDoubt => blind(Reason::HostInDoubt),
            }
        };

        let cause = if matches!(self, Self::Fails { .. }) { Self::Fails { starts: 0 } } else { self };
        let digest = Digest::sha256(format!("{cause:?}").as_bytes());
        ServiceReading { run: unit.incarnation, verdict, class, reason, digest }
    }
}
