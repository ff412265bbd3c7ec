//! What a unit's own state does not show: why it is down, and what a repair of it would do to other units.

use super::{RunResult, StopStage};
use crate::types::{SubjectName, Timestamp};
use std::time::Duration;

/// The circumstances of a unit. Only systemd reports any; under `zeta-bft up` the context is empty.
#[derive(Clone, Debug, Default, PartialEq, Eq, Hash)]
pub struct UnitContext {
    /// Why the unit is down, unless it simply crashed or the operator stopped it.
    pub cause: Option<DownCause>,
    pub note: Option<UnitNote>,
    /// The unit starts at boot, and is down because it was stopped: directly, or along with a unit that is neither a
    /// subject nor disabled.
    pub is_own_stop: bool,
    /// A timer or a path unit starts the unit, and each run ends by itself.
    pub is_job: bool,
    /// The unit is a job, or a socket starts it. It counts as running between its runs.
    pub is_triggered: bool,
    pub job_trouble: Option<JobTrouble>,
    /// When the unit went down without being stopped. Otherwise, when its `job_trouble` began. Both times come from
    /// systemd.
    pub trouble_since: Option<Timestamp>,
    /// The job's timer is meant to repeat, but shows no sign of doing so. Unlike `job_trouble`, this has no grace
    /// period.
    pub is_timer_in_doubt: bool,
    pub pending: Option<PendingWork>,
    /// The last run of this boot has ended with success, and no other has begun.
    pub has_succeeded: bool,
    /// When the unit's own condition skipped its last start, if it did and the unit is not failed.
    pub skipped_at: Option<Timestamp>,
    /// When the last reload that was seen ended.
    pub reloaded_at: Option<Timestamp>,
    /// systemd ended the last run because of `RuntimeMaxSec=`.
    pub ran_out_of_time: bool,
    /// Nothing starts the unit, so systemd may unload it once it is down. A stop of it then leaves no trace.
    pub is_forgotten: bool,
    /// The unit is active without a process, so it stays active whatever happens.
    pub has_no_process: bool,
    /// The units with `PartOf=` this one.
    pub parts: Vec<PartOfUnit>,
    /// The units that are down, and that a repair of this one would start.
    pub would_start: Vec<DownUnit>,
    /// The other subjects that run, and that systemd would restart along with this one.
    pub would_restart: Vec<SubjectName>,
    /// The running units that a start would stop, because of `Conflicts=`.
    pub would_stop: Vec<String>,
}

impl UnitContext {
    /// Whether systemd's start limit has refused the last start.
    pub fn hit_start_limit(&self) -> bool {
        self.note == Some(UnitNote::Failed(RunResult::StartLimitHit))
    }

    /// Describes how starting the unit would undo the operator's work: by starting a stopped unit, or by stopping a
    /// running one. Returns `None` if it would do neither. The operator's holds are not considered.
    pub fn start_side_effect(&self) -> Option<String> {
        if let Some(stopped) = self.would_start.iter().find(|other| other.is_stopped) {
            return Some(format!("it would start {}, which was shut down", stopped.unit));
        }
        self.would_stop.first().map(|running| format!("it would stop {running}"))
    }
}

/// What systemd shows of a unit that is not running, beyond its exit status.
#[derive(Clone, Debug, PartialEq, Eq, Hash, serde::Serialize, serde::Deserialize)]
pub enum UnitNote {
    /// The last run has ended with this result.
    Failed(RunResult),
    /// A stop has been in this stage for a while. `until` is `None` if the stage has no time limit.
    SlowStop { stage: StopStage, until: Option<Timestamp> },
    /// A value that this version does not know, such as `Result=new-name`.
    Unknown(String),
}

/// Why a job that counts as working is not getting its work done.
#[derive(Clone, Debug, PartialEq, Eq, Hash, serde::Serialize, serde::Deserialize)]
pub enum JobTrouble {
    /// This timer is meant to repeat, but has no next run.
    TimerElapsed(String),
    /// This timer is meant to repeat, but waits for a job that stays active because of `RemainAfterExit=`.
    TimerBlocked(String),
    /// A stage of a run has taken longer than [`Self::LONG_RUN`], and the unit does not set this time limit for it.
    LongRun(RunLimit),
}

impl JobTrouble {
    pub const LONG_RUN: Duration = Duration::from_hours(1);
}

/// The setting by which systemd ends a stage of a run.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash, serde::Serialize, serde::Deserialize)]
pub enum RunLimit {
    /// `TimeoutStartSec=`, which covers the whole run of a oneshot.
    Start,
    /// `RuntimeMaxSec=`.
    Runtime,
    /// `TimeoutStopSec=`.
    Stop,
}

/// What systemd has yet to finish for a unit that is neither starting nor stopping.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash, serde::Serialize, serde::Deserialize)]
pub enum PendingWork {
    Reload,
    /// A start, stop or reload that waits for another unit's job.
    QueuedJob,
}

/// A unit that is down, and that a repair of another unit would start.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub struct DownUnit {
    pub unit: String,
    /// Set if the unit is a subject too.
    pub subject: Option<SubjectName>,
    /// Whether the operator stopped it, or may have done so with its own shutdown command.
    pub is_stopped: bool,
}

/// A unit that names another one in `PartOf=`.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub struct PartOfUnit {
    pub unit: String,
    pub is_subject: bool,
}

/// Why a unit is down, other than a plain crash or a stop by the operator.
#[derive(Clone, Debug, PartialEq, Eq, Hash, serde::Serialize, serde::Deserialize)]
pub enum DownCause {
    /// It has not run since the node booted.
    NeverStarted,
    /// It ended without a stop job, and systemd counts the exit as a success.
    CleanExit,
    /// This signal ended it without a stop job, and systemd counts that as a success.
    Signal(i32),
    /// It has crashed while its unit is disabled.
    Disabled,
    /// It reported `STOPPING=1` without a stop job, and then failed.
    AnnouncedStop,
    /// Its exit status or signal is in `RestartPreventExitStatus=`.
    PreventsRestart,
    /// A `Condition...=`, `Assert...=` or `ExecCondition=` refused its start.
    Condition,
    /// This unit failed, which stopped it or kept it from starting.
    FailureOf(String),
    /// It was stopped together with this unit, and was not started again with it.
    StoppedWith(String),
    /// The start of this conflicting unit stopped it.
    DisplacedBy(String),
    /// Either the start of this transient unit stopped it, or the operator did so at the same moment.
    MaybeDisplacedBy(String),
    /// This timer, socket or path unit should start it, but is not active.
    TriggerDown(String),
}
