//! The protocol on the service manager socket of `zeta-bft up`. Client and server both use this file.
//!
//! Each connection carries one request, as newline-delimited JSON. The client writes one [`UpRequest`] line; the server
//! writes one [`UpAnswer`] line and closes. Only [`UpRequest::Watch`] stays open: it gets [`UpAnswer::Units`] with all
//! units, then one [`UpAnswer::Unit`] per change. After [`UpAnswer::Stopping`] no unit is started. That answer is also
//! the reply to an action that the stop has cut short, and whose result is therefore unknown.
//!
//! Any process that can open the socket may read. [`UpRequest::Act`] is accepted only from the
//! process that the server started as the warden, identified by `SO_PEERCRED`.

pub use zeta_bft_host::socket::{LINE_MAX, LineError, read_line, write_line};

use serde::{Deserialize, Serialize};
use std::time::Duration;
use zeta_bft_core::protocol::evidence::{Activity, Enablement, FaultClass, LastExit, UnitState};
use zeta_bft_core::protocol::types::{BootId, Incarnation, InvocationId, SubjectName, Timestamp};
use zeta_bft_core::protocol::warden::{ActionPermit, PeerUnit};
use zeta_bft_policy::encoding::EncodedAction;

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case", deny_unknown_fields)]
pub enum UpRequest {
    /// Subscribes to all units: their current states, then every change.
    Watch,
    /// Reads one unit's state.
    Read { subject: String },
    /// Looks up the unit that a process belongs to.
    UnitOf { pid: u32 },
    /// Acts on a unit. Only the warden may send it.
    Act(SerialisedPermit),
}

/// The serialised form of an [`ActionPermit`].
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct SerialisedPermit {
    pub subject: String,
    /// The boot ID, in hex, of the unit invocation that the agents voted to repair.
    pub boot: String,
    /// The ID, in hex, of the unit invocation that the agents voted to repair.
    pub invocation: String,
    /// The fault class that the quorum voted for.
    pub class: String,
    pub action: SerialisedAction,
}

/// The serialised form of an `Action`.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case", deny_unknown_fields)]
pub enum SerialisedAction {
    Restart,
    /// Resets systemd's start rate limit, as `systemctl reset-failed` does, then restarts the unit.
    ResetFailed,
    Run {
        argv: Vec<String>,
        limit_ms: u64,
    },
    Stop,
    /// Moves a file aside, then restarts.
    MoveAside {
        path: String,
    },
    CopyAside {
        path: String,
    },
    /// A ladder step that pages the operator. There is nothing to execute, because the pager sends the page.
    Page,
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case", deny_unknown_fields)]
pub enum UpAnswer {
    Units(Vec<UnitReport>),
    Unit(UnitReport),
    /// `up` is shutting down.
    Stopping,
    /// The reply to [`UpRequest::UnitOf`].
    Owner(Option<OwnerReport>),
    Done {
        /// The tail of the command's output.
        output: String,
    },
    Refused {
        why: String,
    },
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct UnitReport {
    pub subject: String,
    boot: String,
    invocation: String,
    activity: ActivityReport,
    main_pid: Option<u32>,
    #[serde(with = "ExitReport")]
    exit: LastExit,
    job_pending: bool,
    stop_requested: bool,
    active_since_ns: Option<u64>,
    restarts: u32,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case", deny_unknown_fields)]
enum ActivityReport {
    Active,
    Activating,
    AutoRestart { due_ns: u64, wait_ms: u64 },
    Deactivating,
    Inactive,
    Failed,
}

#[derive(Serialize, Deserialize)]
#[serde(remote = "LastExit", rename_all = "snake_case", deny_unknown_fields)]
enum ExitReport {
    None,
    Code(i32),
    Signal(i32),
    StartLimit,
    Dependency,
}

/// The unit that a process belongs to.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct OwnerReport {
    subject: String,
    main_pid: u32,
    invocation: String,
}

impl UnitReport {
    pub fn new(subject: &SubjectName, state: &UnitState) -> Self {
        Self {
            subject: subject.to_string(),
            boot: state.incarnation.boot.to_string(),
            invocation: state.incarnation.invocation.to_string(),
            activity: match state.activity {
                Activity::Active => ActivityReport::Active,
                Activity::Activating => ActivityReport::Activating,
                Activity::AutoRestart { due, wait } => ActivityReport::AutoRestart {
                    due_ns: due.as_nanos(),
                    wait_ms: u64::try_from(wait.as_millis()).unwrap_or(u64::MAX),
                },
                Activity::Deactivating => ActivityReport::Deactivating,
                Activity::Inactive => ActivityReport::Inactive,
                Activity::Failed => ActivityReport::Failed,
            },
            main_pid: state.main_pid,
            exit: state.last_exit,
            job_pending: state.job_pending,
            stop_requested: state.stop_requested,
            active_since_ns: state.active_since.map(Timestamp::as_nanos),
            restarts: state.restarts,
        }
    }

    /// Parses the report. Fails with [`LineError::Field`] if a name or ID is malformed.
    pub fn read(&self) -> Result<(SubjectName, UnitState), LineError> {
        let state = UnitState {
            incarnation: parse_incarnation(&self.boot, &self.invocation)?,
            activity: match self.activity {
                ActivityReport::Active => Activity::Active,
                ActivityReport::Activating => Activity::Activating,
                ActivityReport::AutoRestart { due_ns, wait_ms } => {
                    Activity::AutoRestart { due: Timestamp::from_nanos(due_ns), wait: Duration::from_millis(wait_ms) }
                }
                ActivityReport::Deactivating => Activity::Deactivating,
                ActivityReport::Inactive => Activity::Inactive,
                ActivityReport::Failed => Activity::Failed,
            },
            main_pid: self.main_pid,
            last_exit: self.exit,
            enablement: Enablement::Enabled,
            job_pending: self.job_pending,
            stop_requested: self.stop_requested,
            frozen: false,
            active_since: self.active_since_ns.map(Timestamp::from_nanos),
            // Under `up` a unit is active as soon as it starts.
            began_at: self.active_since_ns.map(Timestamp::from_nanos),
            restarts: self.restarts,
        };
        Ok((parse_subject(&self.subject)?, state))
    }
}

impl From<&PeerUnit> for OwnerReport {
    fn from(unit: &PeerUnit) -> Self {
        Self { subject: unit.subject.to_string(), main_pid: unit.main_pid, invocation: unit.invocation.to_string() }
    }
}

impl OwnerReport {
    /// Parses the report. Fails with [`LineError::Field`] if a name or ID is malformed.
    pub fn read(&self) -> Result<PeerUnit, LineError> {
        let invocation = parse_invocation(&self.invocation)?;
        Ok(PeerUnit { subject: parse_subject(&self.subject)?, main_pid: self.main_pid, invocation })
    }
}

impl From<&ActionPermit> for SerialisedPermit {
    fn from(permit: &ActionPermit) -> Self {
        Self {
            subject: permit.subject().to_string(),
            boot: permit.incarnation().boot.to_string(),
            invocation: permit.incarnation().invocation.to_string(),
            class: permit.class().to_string(),
            action: match permit.action().clone().into() {
                EncodedAction::Restart => SerialisedAction::Restart,
                EncodedAction::ResetFailed => SerialisedAction::ResetFailed,
                EncodedAction::Run { argv, limit } => {
                    SerialisedAction::Run { argv, limit_ms: u64::try_from(limit.as_millis()).unwrap_or(u64::MAX) }
                }
                EncodedAction::Stop => SerialisedAction::Stop,
                EncodedAction::MoveAside { path } => SerialisedAction::MoveAside { path },
                EncodedAction::CopyAside { path } => SerialisedAction::CopyAside { path },
                EncodedAction::Page => SerialisedAction::Page,
            },
        }
    }
}

impl SerialisedPermit {
    /// Parses the boot ID and invocation ID, which identify the unit invocation that the agents voted to repair.
    pub fn incarnation(&self) -> Result<Incarnation, LineError> {
        parse_incarnation(&self.boot, &self.invocation)
    }

    pub fn class(&self) -> Result<FaultClass, LineError> {
        FaultClass::from_word(&self.class).ok_or(LineError::Field("class"))
    }
}

pub fn parse_subject(name: &str) -> Result<SubjectName, LineError> {
    SubjectName::new(name).map_err(|_| LineError::Field("subject"))
}

fn parse_incarnation(boot: &str, invocation: &str) -> Result<Incarnation, LineError> {
    let boot = decode_hex(boot).and_then(|bytes| BootId::from_slice(&bytes)).ok_or(LineError::Field("boot"))?;
    Ok(Incarnation { boot, invocation: parse_invocation(invocation)? })
}

fn parse_invocation(text: &str) -> Result<InvocationId, LineError> {
    decode_hex(text).and_then(|bytes| InvocationId::from_slice(&bytes)).ok_or(LineError::Field("invocation"))
}

fn decode_hex(text: &str) -> Option<Vec<u8>> {
    data_encoding::HEXLOWER.decode(text.as_bytes()).ok()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_unit_state_round_trips_through_the_protocol() {
        let incarnation = Incarnation { boot: BootId([7; 16]), invocation: InvocationId([9; 16]) };
        let waits = Activity::AutoRestart { due: Timestamp::from_nanos(123_456_789), wait: Duration::from_millis(200) };
        for activity in [Activity::Active, Activity::Activating, waits, Activity::Failed, Activity::Inactive] {
            let state = UnitState {
                activity,
                main_pid: Some(17),
                last_exit: LastExit::Signal(9),
                active_since: Some(Timestamp::from_nanos(5)),
                began_at: Some(Timestamp::from_nanos(5)),
                restarts: 3,
                job_pending: true,
                ..UnitState::never_started(incarnation)
            };
            let subject = SubjectName::new("otto/agent").unwrap();
            let line = serde_json::to_string(&UpAnswer::Unit(UnitReport::new(&subject, &state))).unwrap();
            let UpAnswer::Unit(report) = serde_json::from_str(&line).unwrap() else { panic!("{line}") };
            assert_eq!(report.read().unwrap(), (subject, state));
        }
    }
}
