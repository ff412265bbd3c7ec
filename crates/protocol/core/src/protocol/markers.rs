//! Encodes and decodes the facts that released messages carry as a reserved value of another field.
//!
//! A new field would change what agents hash and sign, or break older readers. Only this module knows the values.

use super::evidence::{Attestation, FaultClass, Reason, TickEnd};

pub use zeta_bft_policy::encoding::ROLLBACK_OUTPUT;

/// The `resume_at` of a BROKEN report about a CLI on trial. Older releases ignore that field for BROKEN.
const CLI_ON_TRIAL_MARKER: u64 = 0;
/// The `resume_at` of an `auth` verdict about a persona that has never worked.
const FIRST_LOGIN_MARKER: u64 = 0;
/// The `uid` of a fleet-wide hold. No real user has it.
const FLEET_UID: u32 = u32::MAX;
/// The exit status of an agent that must restart to load a new roster or configuration: `EX_TEMPFAIL` of sysexits.h.
pub const AGENT_RELOAD_STATUS: i32 = 75;

/// Whether an update of a persona's CLI may have broken its ticks (docs/vendor-clis.md).
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum CliSuspicion {
    NotSuspected,
    /// The CLI has changed since its last successful tick, so a rollback may help.
    OnTrial,
}

impl CliSuspicion {
    /// Reads the marker from the `resume_at` field of a report.
    fn decode(fault: Option<FaultClass>, resume_at: Option<u64>) -> Self {
        match (fault, resume_at) {
            (Some(FaultClass::Broken), Some(CLI_ON_TRIAL_MARKER)) => Self::OnTrial,
            _ => Self::NotSuspected,
        }
    }

    /// Writes the marker to `resume_at`, if the report is of a BROKEN fault.
    fn encode(self, fault: Option<FaultClass>, resume_at: &mut Option<u64>) {
        if fault == Some(FaultClass::Broken) {
            *resume_at = (self == Self::OnTrial).then_some(CLI_ON_TRIAL_MARKER);
        }
    }
}

/// A tick result or verdict that can say that an update of the persona's CLI may have broken its ticks.
pub trait CliReport {
    /// Whether this report suspects an update of the CLI.
    fn cli(&self) -> CliSuspicion;

    /// Records whether an update of the CLI is suspected. Has no effect unless the report is of a BROKEN fault.
    fn set_cli(&mut self, cli: CliSuspicion);

    /// Whether this report says that the CLI is on trial, so that a rollback may help.
    fn blames_update(&self) -> bool {
        self.cli() == CliSuspicion::OnTrial
    }
}

impl CliReport for TickEnd {
    fn cli(&self) -> CliSuspicion {
        CliSuspicion::decode(self.fault, self.resume_at)
    }

    fn set_cli(&mut self, cli: CliSuspicion) {
        cli.encode(self.fault, &mut self.resume_at);
    }
}

impl CliReport for Attestation {
    fn cli(&self) -> CliSuspicion {
        CliSuspicion::decode(self.class, self.resume_at)
    }

    fn set_cli(&mut self, cli: CliSuspicion) {
        cli.encode(self.class, &mut self.resume_at);
    }
}

impl Attestation {
    /// Whether the subject is a persona that is not logged in, and has never worked.
    pub(crate) fn awaits_first_login(&self) -> bool {
        self.reason == Reason::Auth && self.resume_at == Some(FIRST_LOGIN_MARKER)
    }

    /// Records whether the persona is waiting for its first login. Has no effect unless the reason is `auth`. It
    /// overwrites `resume_at`, so a wrapper cannot set this marker itself.
    pub(crate) fn set_awaits_first_login(&mut self, is_first: bool) {
        if self.reason == Reason::Auth {
            self.resume_at = is_first.then_some(FIRST_LOGIN_MARKER);
        }
    }
}

/// When the subject of an ENVIRONMENT verdict can work again, in Unix seconds. `None` if that is unknown, or if
/// `resume_at` only holds the marker for a first login.
pub fn resume_time(verdict: &Attestation) -> Option<u64> {
    if verdict.awaits_first_login() { None } else { verdict.resume_at }
}

/// Who placed a hold.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub enum HoldOwner {
    User { uid: u32 },
    Fleet,
}

impl HoldOwner {
    /// Reads the `uid` field of a hold in a status view.
    pub const fn decode(uid: u32) -> Self {
        match uid {
            FLEET_UID => Self::Fleet,
            uid => Self::User { uid },
        }
    }

    /// The value for the `uid` field of a hold in a status view.
    pub const fn encode(self) -> u32 {
        match self {
            Self::User { uid } => uid,
            Self::Fleet => FLEET_UID,
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_a_broken_report_carries_the_trial_marker() {
        let mut resume_at = Some(7);
        CliSuspicion::OnTrial.encode(Some(FaultClass::Environment), &mut resume_at);
        assert_eq!(resume_at, Some(7));

        CliSuspicion::OnTrial.encode(Some(FaultClass::Broken), &mut resume_at);
        assert_eq!(resume_at, Some(0));
        assert_eq!(CliSuspicion::decode(Some(FaultClass::Broken), resume_at), CliSuspicion::OnTrial);
        assert_eq!(CliSuspicion::decode(Some(FaultClass::Environment), resume_at), CliSuspicion::NotSuspected);
    }

    #[test]
    fn holders_keep_their_released_uids() {
        for (holder, uid) in [(HoldOwner::Fleet, 4_294_967_295), (HoldOwner::User { uid: 0 }, 0)] {
            assert_eq!(holder.encode(), uid);
            assert_eq!(HoldOwner::decode(uid), holder);
        }
    }
}
