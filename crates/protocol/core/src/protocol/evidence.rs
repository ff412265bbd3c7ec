//! Observations of a subject, and the agents' verdicts on it. Re-exports the policy crate's evidence types, which the
//! root services also use.

pub use zeta_bft_policy::evidence::*;

use super::types::{Digest, Incarnation, SubjectName, Timestamp};
use std::time::Duration;

closed_set!(
    /// An agent's verdict on a subject.
    Verdict {
        /// The subject runs and responds.
        Up = "UP",
        /// The subject has the fault given by the attestation's class.
        Down = "DOWN",
        /// The agent cannot tell, and abstains.
        Unknown = "UNKNOWN",
    }
);

/// One agent's verdict on one subject at one time.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub struct Attestation {
    pub subject: SubjectName,
    /// The invocation of the subject's unit that was observed.
    pub incarnation: Incarnation,
    pub verdict: Verdict,
    /// The fault class. `None` if the subject is UP without any problem.
    pub class: Option<FaultClass>,
    pub evidence: EvidenceStrength,
    pub reason: Reason,
    /// Digest of the observation behind the verdict. For k3s, it is [`ServiceReading::digest`].
    pub observation: Digest,
    /// When the agent made the observation. The fault itself may have begun earlier.
    pub observed_at: Timestamp,
    /// For ENVIRONMENT, the Unix time in seconds at which the vendor allows work again. For BROKEN, only
    /// `markers::CliReport` reads and writes it.
    pub resume_at: Option<u64>,
}

/// The result of sampling a service directly (port probes, last error line), as opposed to its systemd state.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub struct ServiceReading {
    /// The unit invocation that systemd reported both before and after the sample.
    pub run: Incarnation,
    pub verdict: Verdict,
    /// The fault class. `None` if the verdict is UP.
    pub class: Option<FaultClass>,
    pub reason: Reason,
    /// Digest of the evidence: of the fault's cause if that is known, and otherwise of the whole sample. Agents that
    /// found the same cause thus have the same digest.
    pub digest: Digest,
}

impl Attestation {
    /// The fault class, if the verdict is DOWN with a fault that agents can vote on.
    pub fn repairable_fault(&self) -> Option<FaultClass> {
        if self.verdict != Verdict::Down {
            return None;
        }
        self.class.filter(|class| class.is_votable())
    }

    /// Whether the verdict counts as UP when the warden decides if a repair helped. An ENVIRONMENT fault counts as UP,
    /// because the process runs and responds.
    pub(crate) fn counts_as_up(&self) -> bool {
        self.verdict == Verdict::Up || self.class == Some(FaultClass::Environment)
    }
}

/// The result of one tick, as recorded by the persona's wrapper.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub struct TickEnd {
    /// The tick's number, counted from 1 since the wrapper started.
    pub number: u64,
    pub began_at: Timestamp,
    pub duration: Duration,
    /// Exit status; `None` if the tick was killed or could not be started.
    pub exit_code: Option<i32>,
    /// The signal that killed the tick.
    pub signal: Option<i32>,
    /// `None` for a successful tick, otherwise BROKEN or ENVIRONMENT.
    pub fault: Option<FaultClass>,
    pub reason: Reason,
    /// For an ENVIRONMENT fault, the Unix time in seconds at which work can resume, if known. For BROKEN, only
    /// `markers::CliReport` reads and writes it.
    pub resume_at: Option<u64>,
}

/// A wrapper's report on its ticks.
#[derive(Clone, Debug, Default, PartialEq, Eq, Hash)]
pub struct TickState {
    /// Ticks started since the wrapper started.
    pub begun: u64,
    /// The start time of the running tick, if any.
    pub running_since: Option<Timestamp>,
    /// The number of consecutive BROKEN ticks, up to the latest.
    pub broken_in_a_row: u32,
    pub last: Option<TickEnd>,
    /// When the last successful tick ended.
    pub last_good_at: Option<Timestamp>,
    /// The time between two ticks, as configured.
    pub interval: Duration,
}
